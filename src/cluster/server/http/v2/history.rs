//! `/v2/history`: the history, and atomic changes of prefixes, in both keyspaces.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Method, Request};
use serde::Serialize;
use serde::de::DeserializeOwned;

use oxetcd_base::access::{Need, Principal};
use oxetcd_base::api::Api;
use oxetcd_fleet::history::{
    ApplyRequest, ChangeRefusal, HISTORY_PATH, HistoryQuery, SecretKey, TrackedPrefix, WantedKeys,
};
use oxetcd_fleet::hook_keys::HookPrefixes;
use oxetcd_fleet::rollout::ChangeQueueQuery;
use oxetcd_store::{HistoryOperation, Path};

use super::params::Rejection;
use super::{idempotency, json};
use crate::http::auth::own_host;
use crate::http::http1::body;
use crate::http::reply::{self, Reply};
use crate::http::{ApiState, Source};
use crate::service::Refused;
use crate::service::authorship::find_author_or_member;
use crate::service::keys::history::HistoryFailure;

/// The extension of a request at an address where the v2 API is off.
#[derive(Clone)]
pub(in crate::http) struct HiddenV2;

/// An endpoint of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HistoryRoute {
    List,
    HookKeys,
    Diff,
    Queue,
    Apply,
    Undo,
    Track,
    Untrack,
    MarkSecret,
}

impl HistoryRoute {
    /// Returns the endpoint at a clean path.
    pub(crate) fn parse(path: &str) -> Option<Self> {
        Some(match path.strip_prefix(HISTORY_PATH)? {
            "" => Self::List,
            "/hooks" => Self::HookKeys,
            "/diff" => Self::Diff,
            "/queue" => Self::Queue,
            "/apply" => Self::Apply,
            "/undo" => Self::Undo,
            "/track" => Self::Track,
            "/untrack" => Self::Untrack,
            "/secret" => Self::MarkSecret,
            _ => return None,
        })
    }

    /// Returns the permission that it needs; `None` if the keys decide.
    pub(crate) fn need(self) -> Option<Need> {
        matches!(self, Self::Track | Self::Untrack).then_some(Need::ChangeCluster)
    }

    /// Returns whether it serves a method, and the methods that it does.
    pub(crate) fn serves(self, method: &Method) -> (bool, &'static str) {
        if matches!(self, Self::List | Self::HookKeys) {
            (method == Method::GET, "GET, OPTIONS")
        } else {
            (method == Method::POST, "POST, OPTIONS")
        }
    }
}

/// Handles a request, whose body was read.
pub(crate) async fn handle(
    api: &ApiState,
    route: HistoryRoute,
    (source, caller): (&Source, Principal),
    (request, body): (&Request<Incoming>, Bytes),
) -> Reply {
    let key = match idempotency::read_key(request.headers()) {
        Ok(key) => key,
        Err(rejection) => return reply::rejected(rejection, api.index()),
    };
    if request.method() == Method::POST && !body::is_json(request.headers()) {
        return reply::rejected(Rejection::NotJson, api.index());
    }

    if route == HistoryRoute::HookKeys
        && let Some(site) = request
            .uri()
            .query()
            .and_then(|query| query.strip_prefix("site="))
    {
        let host = match own_host::identify(api, source, request) {
            Ok(host) => host,
            Err(denied) => return reply::denied_message(&denied),
        };
        return to_reply(list_site_hooks(api, caller, site, host, request).await);
    }
    to_reply(respond(api, route, caller, (request, body), key).await)
}

pub(crate) fn to_reply(result: Result<Bytes, HistoryFailure>) -> Reply {
    match result {
        Ok(json) => reply::json(json),
        Err(HistoryFailure::Refused(refusal)) => reply::refused_history(refusal),
        Err(HistoryFailure::Unavailable(refused)) => reply::refused_message(refused),
    }
}

async fn list_site_hooks(
    api: &ApiState,
    caller: Principal,
    site: &str,
    host: String,
    request: &Request<Incoming>,
) -> Result<Bytes, HistoryFailure> {
    let service = &api.service;
    check_keyspace(api.hides_v2_keys(&caller, request).then_some(Api::V2))?;
    service.check_peers(&api.member.name, &api.member.tls)?;
    encode(
        service
            .read_site_hooks(caller, site.to_owned(), host)
            .await?,
    )
    .await
}

async fn respond(
    api: &ApiState,
    route: HistoryRoute,
    caller: Principal,
    (request, body): (&Request<Incoming>, Bytes),
    key: Option<Bytes>,
) -> Result<Bytes, HistoryFailure> {
    let service = &api.service;
    let hides_v2 = api.hides_v2_keys(&caller, request);
    let order = match route {
        HistoryRoute::List => {
            let query = HistoryQuery::parse(request.uri().query().unwrap_or_default())?;
            let mut page = service.read_history(caller, query, hides_v2).await?;
            page.caller = find_author_or_member().by;
            return encode(page).await;
        }
        HistoryRoute::HookKeys => {
            let query = HookPrefixes::parse(request.uri().query().unwrap_or_default());
            let query = query.ok_or_else(|| {
                ChangeRefusal::Invalid("the query takes api, and at least one prefix".to_owned())
            })?;
            check_keyspace(hides_v2.then_some(query.api))?;
            service.check_peers(&api.member.name, &api.member.tls)?;
            return encode(service.read_hook_keys(caller, query).await?).await;
        }
        HistoryRoute::Diff => {
            let wanted: WantedKeys = parse(body).await?;
            check_keyspace(hides_v2.then_some(wanted.api))?;
            check_values(api, &wanted)?;
            return encode(service.diff_keys(caller, wanted).await?).await;
        }
        HistoryRoute::Queue => {
            let query: ChangeQueueQuery = parse(body).await?;
            check_keyspace(hides_v2.then_some(query.api))?;
            let reports = api.administration.reports.clone();
            return encode(service.read_change_queue(caller, reports, query).await?).await;
        }
        HistoryRoute::Apply => {
            let mut order: ApplyRequest = parse(body).await?;
            order.after = parse_after(request.uri().query().unwrap_or_default())?;
            check_values(api, &order.wanted)?;
            HistoryOperation::Apply(order)
        }
        HistoryRoute::Undo => HistoryOperation::Undo(parse(body).await?),
        HistoryRoute::Track => HistoryOperation::Track(trim(parse(body).await?)),
        HistoryRoute::Untrack => HistoryOperation::Untrack(trim(parse(body).await?)),
        HistoryRoute::MarkSecret => HistoryOperation::MarkSecret(clean(parse(body).await?)),
    };
    if hides_v2 {
        check_keyspace(service.find_changed_keyspace(&order))?;
    }
    encode(service.commit_order(caller, order, key.as_deref()).await?).await
}

fn parse_after(query: &str) -> Result<Option<u64>, ChangeRefusal> {
    let text = query
        .split('&')
        .find_map(|pair| pair.strip_prefix("after="));
    text.map(str::parse)
        .transpose()
        .map_err(|_| ChangeRefusal::Invalid("after must be the ID of a change".to_owned()))
}

/// Fails if the keyspace that a request uses at an address without the v2 API is that of v2.
pub(super) fn check_keyspace(used: Option<Api>) -> Result<(), ChangeRefusal> {
    if used == Some(Api::V2) {
        return Err(ChangeRefusal::Invalid(
            "the v2 keys are off at this address (see enable-v2): choose the keys of etcd 3 with 'api: v3' in a file, or with \
             --api v3; or use the unix socket"
                .to_owned(),
        ));
    }
    Ok(())
}

/// Fails if this member would refuse a value in a write of its own.
fn check_values(api: &ApiState, wanted: &WantedKeys) -> Result<(), ChangeRefusal> {
    let max = match wanted.api {
        Api::V2 => api.policy.limits.value_bytes,
        Api::V3 => api.service.limits.request_bytes,
    };
    match wanted.keys.iter().find(|(_, value)| value.len() > max) {
        Some((key, _)) => Err(ChangeRefusal::InvalidKey {
            key: key.clone(),
            reason: format!("the value is longer than the member's limit of {max} bytes"),
        }),
        None => Ok(()),
    }
}

/// Spells a v2 key as a write to it does.
fn clean(mut secret: SecretKey) -> SecretKey {
    if secret.api == Api::V2 {
        secret.key = Path::clean(&secret.key);
    }
    secret
}

fn trim(mut tracked: TrackedPrefix) -> TrackedPrefix {
    tracked.prefix = tracked.prefix.trim_end_matches('/').to_owned();
    tracked
}

/// Parses a body on another thread, since it may have megabytes.
async fn parse<T: DeserializeOwned + Send + 'static>(body: Bytes) -> Result<T, HistoryFailure> {
    let parsed = body::parse_elsewhere(move || Ok(serde_json::from_slice::<T>(&body))).await;
    let parsed = parsed.map_err(|_| Refused::Stopping)?;
    Ok(parsed.map_err(|error| ChangeRefusal::Invalid(format!("invalid body: {error}")))?)
}

pub(super) async fn encode(
    value: impl Serialize + Send + 'static,
) -> Result<Bytes, HistoryFailure> {
    let encoded = tokio::task::spawn_blocking(move || json::encode_line(&value)).await;
    Ok(encoded.map_err(|_| Refused::Stopping)?)
}
