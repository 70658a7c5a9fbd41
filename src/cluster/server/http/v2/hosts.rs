//! `/v2/enrolment`, `/v2/hosts`, `/v2/ca` and `/v2/tokens`: the hosts of managed TLS.

use std::collections::{BTreeMap, BTreeSet};

use hyper::body::Incoming;
use hyper::{Method, Request};
use tracing::info;

use oxetcd_base::access::Author;
use oxetcd_base::access::hosts::{HostChange, HostRefusal, Hosts, KeyId};
use oxetcd_base::cluster::Address;
use oxetcd_base::cluster::join_token::{P256Key, ShortId};
use oxetcd_base::cluster::secret::SECRETS_MAX;
use oxetcd_fleet::report::view::Presence;
use oxetcd_lifecycle::membership::enrolment::{
    CheckIn, HostList, Issued, ListedHost, ListedToken, NewClient, Verdict, to_timestamp,
};

use super::{params, secrets};
use crate::http::auth::caller::is_via_proxy;
use crate::http::auth::denied::Denied;
use crate::http::auth::enrolled::EnrolledHost;
use crate::http::http1::body;
use crate::http::reply::{self, Reply};
use crate::http::{ApiState, Source};
use crate::service::authorship::AUTHOR;
use crate::service::enrolment::hosts::{Application, CATCH_UP_TIMEOUT, HostError};
use crate::service::unix_time;

/// The size limit of a check-in, which needs no rights.
const CHECK_IN_BYTES_MAX: usize = 4096;

/// An endpoint for administrators, or that of the CAs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HostRoute<'a> {
    List,
    /// The certificates of the CAs.
    Ca,
    /// The host with this name.
    Host(&'a str),
    /// The revocation of the host with this name.
    Revocation(&'a str),
    /// The revocation of the token with this id.
    TokenRevocation(ShortId),
    /// The secrets of the members.
    Secrets,
    /// The secret that all members are to accept beside theirs.
    NextSecret,
    /// The only secret that members are to accept.
    CurrentSecret,
}

impl<'a> HostRoute<'a> {
    /// Returns the endpoint at a clean path.
    pub(crate) fn parse(path: &'a str) -> Option<Self> {
        let parts: Vec<&str> = path.strip_prefix("/v2/")?.splitn(4, '/').collect();
        match parts[..] {
            ["hosts"] | ["hosts", ""] => Some(Self::List),
            ["secrets"] => Some(Self::Secrets),
            ["secrets", "next"] => Some(Self::NextSecret),
            ["secrets", "current"] => Some(Self::CurrentSecret),
            ["ca"] => Some(Self::Ca),
            ["hosts", name] => Some(Self::Host(name)),
            ["hosts", name, "revoked"] => Some(Self::Revocation(name)),
            ["tokens", id, "revoked"] => ShortId::parse(id).map(Self::TokenRevocation),
            _ => None,
        }
    }
}

/// Handles a request of an administrator.
pub(crate) async fn handle(
    api: &ApiState,
    route: HostRoute<'_>,
    method: &Method,
    query: Option<&str>,
    body: &[u8],
) -> Reply {
    let handled = match route {
        HostRoute::List => Ok(list(api).await),
        HostRoute::Ca => export_cas(api),
        HostRoute::Secrets => secrets::list(api).await,
        HostRoute::NextSecret => secrets::add(api, body).await,
        HostRoute::CurrentSecret => secrets::make_current(api, body).await,
        HostRoute::Host(name) if method == Method::PUT => add_client(api, name, body).await,
        HostRoute::Host(name) => forget(api, name, params::has_pair(query, "force=true")).await,
        HostRoute::Revocation(name) => revoke(api, name).await,
        HostRoute::TokenRevocation(id) => revoke_token(api, id).await,
    };
    handled.unwrap_or_else(|error| reply::refused_host(&error))
}

async fn revoke(api: &ApiState, name: &str) -> Result<Reply, HostError> {
    let change = HostChange::Revoke(name.to_owned());
    api.service.change_hosts(&change).await?;
    info!(name, "host revoked");

    let view = api.administration.reports.local_view();
    Ok(match api.service.evict(name, &view).await {
        Ok(_) => reply::done(),
        Err(error) => reply::refused_record(&error),
    })
}

async fn revoke_token(api: &ApiState, id: ShortId) -> Result<Reply, HostError> {
    api.service
        .change_hosts(&HostChange::RevokeToken(id))
        .await?;
    info!(token = %id, "join token revoked");
    Ok(reply::done())
}

/// Removes the records, the enrolment and the report of a host, and its seat if it is a member that is gone. A member that
/// runs loses only its records.
async fn forget(api: &ApiState, name: &str, is_forced: bool) -> Result<Reply, HostError> {
    if !is_forced {
        api.service.check_forgettable(name)?;
    }

    let reports = &api.administration.reports;
    let view = reports.gather_view().await;
    let host = view.host(name);
    let is_enrolled = api.service.hosts().get(name).is_some();

    let is_member = host.is_some_and(|host| host.role.is_member());
    let is_gone = host.is_some_and(|host| host.state == Presence::Silent)
        && view.unreached.iter().any(|member| member == name);
    if is_member
        && is_gone
        && !is_enrolled
        && let Err(refusal) = api.administration.remove(name, false).await
    {
        return Ok(reply::refused_member(&refusal, name));
    }

    let had_records = match api.service.evict(name, &view).await {
        Ok(had_records) => had_records,
        Err(error) => return Ok(reply::refused_record(&error)),
    };
    if is_enrolled {
        let change = HostChange::Forget(name.to_owned());
        api.service.change_hosts(&change).await?;
    } else if is_member && !is_gone && !had_records {
        return Ok(reply::refused_member_change(&format!(
            "{name} is a member that has just reported: stop it first, or remove it with etcdctl member remove"
        )));
    } else if host.is_none() && !had_records {
        return Err(HostRefusal::UnknownHost(name.to_owned()).into());
    }
    reports.forget(name);
    info!(name, "host forgotten");
    Ok(reply::done())
}

/// Handles a check-in on a connection that has passed the gate.
pub(crate) async fn check_in_again(
    api: &ApiState,
    source: &Source,
    request: &mut Request<Incoming>,
) -> Reply {
    let host = request.extensions().get::<EnrolledHost>();
    // The callers of a worker must not act with its key.
    match host.filter(|_| !is_via_proxy(request.headers())) {
        Some(host) => check_in(api, host.identity.key, source, request).await,
        None => reply::denied_message(&Denied::Enrolment(
            "a worker enrols with its own key, at a member with -tls managed".to_owned(),
        )),
    }
}

/// Handles the check-in of a host that has proved `key`.
pub(crate) async fn check_in(
    api: &ApiState,
    key: KeyId,
    source: &Source,
    request: &mut Request<Incoming>,
) -> Reply {
    let body = body::read_message(request, CHECK_IN_BYTES_MAX).await;
    let Some(application) = body.ok().and_then(|body| parse_check_in(key, &body)) else {
        return reply::invalid_message("expected a JSON object with name, token and cas");
    };
    let author = Author {
        by: source.to_string(),
        ..Author::of_member(unix_time())
    };
    let result = AUTHOR
        .scope(author, api.service.check_in(&application))
        .await;
    super::fleet::note_check_in(api, source, &application, result.as_ref().err());
    match result {
        Ok(warning) => reply::json_line(&Verdict {
            cas: api.service.cas().iter().map(P256Key::to_string).collect(),
            endorsements: api.service.endorse(key),
            message: warning.as_ref().map(HostError::to_string),
        }),
        Err(error) => {
            Denied::Enrolment(error.to_string()).log(source, request);
            reply::refused_host(&error)
        }
    }
}

fn parse_check_in(key: KeyId, body: &[u8]) -> Option<Application> {
    let CheckIn {
        name,
        token,
        cas,
        endorsements,
    } = serde_json::from_slice(body).ok()?;
    if !(1..=SECRETS_MAX).contains(&cas.len()) {
        return None;
    }
    let cas = cas
        .iter()
        .map(|id| ShortId::parse(id))
        .collect::<Option<_>>()?;
    Some(Application {
        key,
        name,
        token,
        cas,
        endorsements,
    })
}

async fn add_client(api: &ApiState, name: &str, body: &[u8]) -> Result<Reply, HostError> {
    let client = serde_json::from_slice(body).ok();
    let client = client.and_then(|NewClient { role, key, ttl }| match key {
        Some(key) => Some((role, Some(P256Key::parse(&key)?), ttl)),
        None => Some((role, None, ttl)),
    });
    let Some((role, key, ttl)) = client else {
        return Ok(reply::invalid_message(
            "expected a JSON object with role, and a P-256 public key in hex as key; ttl is in seconds",
        ));
    };
    let mut issued = api.service.add_client(name, role.clone(), key, ttl).await?;
    info!(name, role, ttl, "client enrolled");

    if let Some(shared) = &api.member.shared_name {
        issued.endpoints = replace_hosts(&issued.endpoints, shared);
        issued.v3_endpoints = replace_hosts(&issued.v3_endpoints, shared);
    }
    Ok(reply::json_line(&issued))
}

/// Returns one URL with the host `name` for each port of `urls`.
fn replace_hosts(urls: &[String], name: &str) -> Vec<String> {
    let addresses = urls.iter().flat_map(|url| Address::parse(url));
    let renamed = addresses.map(|old| Address::new(name.to_owned(), old.port, old.tls).url());
    Vec::from_iter(BTreeSet::from_iter(renamed))
}

fn export_cas(api: &ApiState) -> Result<Reply, HostError> {
    Ok(reply::json_line(&Issued {
        ca: api.service.export_cas()?,
        ..Issued::default()
    }))
}

async fn list(api: &ApiState) -> Reply {
    // `host add` chooses its key by this list, and `doctor` needs it without a leader too.
    let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, api.service.try_barrier()).await;
    reply::json_line(&list_known(api))
}

/// Lists the enrolled hosts as this member knows them.
pub(in crate::http) fn list_known(api: &ApiState) -> HostList {
    let (hosts, now) = (api.service.hosts(), unix_time());
    let cas = api.service.cas().iter().map(P256Key::id).collect();
    let listed = hosts.iter().map(|(name, host)| ListedHost {
        lacks_ca: host.lacks_ca(&cas),
        last_used: api.service.find_last_use(host).and_then(to_timestamp),
        ..ListedHost::new(name, host, now)
    });
    HostList {
        hosts: listed.collect(),
        tokens: list_tokens(api, hosts.clone()),
        dropped_cas: hosts.cas.dropped.iter().map(ShortId::to_string).collect(),
        revoked_keys: hosts.revoked_keys.iter().map(|key| key.to_hex()).collect(),
        revoked_tokens: hosts
            .revoked_tokens
            .iter()
            .map(ShortId::to_string)
            .collect(),
    }
}

/// Lists the tokens that were used or revoked.
fn list_tokens(api: &ApiState, mut hosts: Hosts) -> Vec<ListedToken> {
    hosts.record_earlier_tokens();
    let ids = hosts.used_tokens.keys().chain(&hosts.revoked_tokens);
    let mut names: BTreeMap<_, _> = ids.map(|id| (*id, Vec::new())).collect();
    for (name, host) in hosts.iter() {
        if let Some(id) = host.enrolment.token {
            names.entry(id).or_default().push(name.clone());
        }
    }
    let listed = names.into_iter().map(|(id, names)| {
        let used = hosts.used_tokens.get(&id);
        ListedToken {
            id: id.to_string(),
            role: used.map(|used| used.role.clone()),
            state: api.service.rate_token(&hosts, id),
            expiry: used.and_then(|used| to_timestamp(used.validity?.expiry?)),
            hosts: names,
        }
    });
    listed.collect()
}
