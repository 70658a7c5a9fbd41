//! `/v2/enrolment`, `/v2/hosts` and `/v2/tokens`: the hosts of managed TLS.

use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Method, Request};
use serde::Serialize;
use tracing::info;

use super::json;
use crate::access::hosts::{HostChange, HostRefusal, KeyId};
use crate::cluster::join_token::{P256Key, ShortId};
use crate::cluster::secret::SECRETS_MAX;
use crate::http::auth::caller::is_via_proxy;
use crate::http::auth::denied::Denied;
use crate::http::auth::enrolled::EnrolledHost;
use crate::http::http1::body;
use crate::http::reply::{self, Reply};
use crate::http::{ApiState, Limits, Source};
use crate::membership::enrolment::{CheckIn, HostList, Issued, ListedHost, NewClient, Verdict};
use crate::service::hosts::{Application, HostError};

/// The limits of a check-in, which needs no rights.
const CHECK_IN_LIMITS: Limits = Limits {
    read: Duration::from_secs(10),
    write: Duration::ZERO,
    value_bytes: 4096,
};

/// An endpoint for administrators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HostRoute<'a> {
    List,
    /// The host with this name.
    Host(&'a str),
    /// The revocation of the host with this name.
    Revocation(&'a str),
    /// The revocation of the token with this id.
    TokenRevocation(ShortId),
}

impl<'a> HostRoute<'a> {
    /// Returns the endpoint at a clean path.
    pub(crate) fn parse(path: &'a str) -> Option<Self> {
        let parts: Vec<&str> = path.strip_prefix("/v2/")?.splitn(4, '/').collect();
        match parts[..] {
            ["hosts"] | ["hosts", ""] => Some(Self::List),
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
    body: &[u8],
) -> Reply {
    let change = match route {
        HostRoute::List => return list(api),
        HostRoute::Host(name) if method == Method::PUT => return add_client(api, name, body).await,
        HostRoute::Host(name) => return forget(api, name).await,
        HostRoute::Revocation(name) => HostChange::Revoke(name.to_owned()),
        HostRoute::TokenRevocation(id) => HostChange::RevokeToken(id),
    };
    if let Err(error) = api.service.change_hosts(&change).await {
        return reply::refused_host(&error);
    }
    match route {
        HostRoute::Revocation(name) => info!(name, "host revoked"),
        HostRoute::TokenRevocation(id) => info!(token = %id, "join token revoked"),
        HostRoute::List | HostRoute::Host(_) => {}
    }
    reply::done()
}

/// Removes the records, the enrolment and the report of a host. A member loses only its records.
async fn forget(api: &ApiState, name: &str) -> Reply {
    let reports = &api.administration.reports;
    let view = reports.gather_view().await;
    let had_records = match api.service.forget_records(name).await {
        Ok(had_records) => had_records,
        Err(error) => return reply::refused_record(&error),
    };
    let result = match view.host(name) {
        Some(host) if host.role.is_member() && !had_records => {
            return reply::refused_member_change(&format!(
                "{name} is a member: remove it with etcdctl member remove"
            ));
        }
        _ if api.service.hosts().get(name).is_some() => {
            let change = HostChange::Forget(name.to_owned());
            api.service.change_hosts(&change).await
        }
        None if !had_records => Err(HostRefusal::UnknownHost(name.to_owned()).into()),
        Some(_) | None => Ok(()),
    };
    if let Err(error) = result {
        return reply::refused_host(&error);
    }
    reports.forget(name);
    info!(name, "host forgotten");
    reply::done()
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
    let body = body::whole(request, &CHECK_IN_LIMITS).await;
    let Some(application) = body.ok().and_then(|body| parse_check_in(key, &body)) else {
        return reply::invalid_message("expected a JSON object with name, token and cas");
    };
    match api.service.check_in(&application).await {
        Ok(warning) => respond(&Verdict {
            cas: api.service.cas().iter().map(P256Key::to_string).collect(),
            message: warning.as_ref().map(HostError::to_string),
        }),
        Err(error) => {
            Denied::Enrolment(error.to_string()).log(source, request);
            reply::refused_host(&error)
        }
    }
}

fn parse_check_in(key: KeyId, body: &[u8]) -> Option<Application> {
    let CheckIn { name, token, cas } = serde_json::from_slice(body).ok()?;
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
    })
}

async fn add_client(api: &ApiState, name: &str, body: &[u8]) -> Reply {
    let client = serde_json::from_slice(body).ok();
    let client = client.and_then(|NewClient { role, key }| Some((role, P256Key::parse(&key)?)));
    let Some((role, key)) = client else {
        return reply::invalid_message(
            "expected a JSON object with role, and a P-256 public key in hex as key",
        );
    };
    match api.service.add_client(name, role, &key).await {
        Ok((certificate, ca)) => {
            info!(name, "client enrolled");
            respond(&Issued { certificate, ca })
        }
        Err(error) => reply::refused_host(&error),
    }
}

fn list(api: &ApiState) -> Reply {
    let hosts = api.service.hosts();
    let listed = hosts.iter().map(|(name, host)| ListedHost {
        name: name.clone(),
        role: host.enrolment.identity.role.clone(),
        token: host.enrolment.token.map(|id| id.to_string()),
        cas: host.enrolment.cas.iter().map(ShortId::to_string).collect(),
        revoked: host.is_revoked,
    });
    respond(&HostList {
        hosts: listed.collect(),
        revoked_tokens: hosts
            .revoked_tokens
            .iter()
            .map(ShortId::to_string)
            .collect(),
    })
}

fn respond(value: &impl Serialize) -> Reply {
    let mut json = json::encode(value);
    json.extend_from_slice(b"\n");
    reply::json(json)
}
