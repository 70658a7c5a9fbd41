//! Metrics and health of any member through this one, for clients that reach only one member: at the unix socket,
//! through a tunnel, or behind NAT.

use std::error::Error;
use std::time::Duration;

use http_body_util::Full;
use hyper::{Request, Uri};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use oxetcd_base::cluster::{Member, MemberId, peer_address};
use oxetcd_replication::transport::http::{self, Answer};

use super::monitoring::{self, MonitoringRoute};
use crate::http::reply::{self, Reply};
use crate::http::{ApiState, Source};

/// The time for a relayed request, in addition to one election timeout.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Relayed requests in progress; more of them wait. Each takes a connection of a peer port.
static IN_PROGRESS: Semaphore = Semaphore::const_new(8);

/// Returns the member id and the endpoint in `/v2/members/ID/metrics` or `/v2/members/ID/health`.
pub(crate) fn parse(path: &str) -> Option<(MemberId, MonitoringRoute)> {
    let (id, endpoint) = path.strip_prefix("/v2/members/")?.split_once('/')?;
    let id = MemberId::new(u64::from_str_radix(id, 16).ok()?)?;
    match endpoint {
        "metrics" => Some((id, MonitoringRoute::Metrics)),
        "health" => Some((id, MonitoringRoute::Health)),
        _ => None,
    }
}

/// Returns the endpoint that another member requests at the peer port. What TLS protects at the client port needs a
/// peer certificate here.
pub(crate) fn parse_at_peer_port(
    api: &ApiState,
    source: &Source,
    path: &str,
) -> Option<MonitoringRoute> {
    let (id, endpoint) = parse(path)?;
    let mut ports = api.policy.metrics.certificates.iter();
    let is_open = !ports.any(|(port, _)| *port == "client");
    let has_certificate = matches!(
        source,
        Source::Tcp {
            certificate: Some(_),
            ..
        }
    );
    (id == api.member.id && (is_open || has_certificate)).then_some(endpoint)
}

/// Responds with an endpoint of the member `id`.
pub(crate) async fn respond<B>(
    api: &ApiState,
    id: MemberId,
    endpoint: MonitoringRoute,
    request: &Request<B>,
) -> Reply {
    if id == api.member.id {
        return monitoring::member(api, endpoint, request).await;
    }
    let member = api.service.applied().store.member(id).cloned();
    let Some(member) = member else {
        return reply::not_found();
    };
    let response = match fetch(api, &member, endpoint).await {
        Ok(response) => response,
        Err(error) => {
            let address = peer_address(&member.peer_url).ok();
            let expired = address.and_then(|address| api.member.tls.failures.last_expiry(&address));
            return reply::bad_gateway(format!("{}: {error}", member.peer_url), expired);
        }
    };
    let own = api.member.cluster.to_short();
    let cluster = response.headers.get("x-etcd-cluster-id");
    match cluster.and_then(|id| id.to_str().ok()) {
        Some(other) if other != own => {
            let url = &member.peer_url;
            reply::refused_member_change(&format!("{url} belongs to cluster {other}, not to {own}"))
        }
        Some(_) => reply::relayed(response),
        None => reply::bad_gateway(format!("{}: not a member yet", member.peer_url), None),
    }
}

pub(super) async fn fetch(
    api: &ApiState,
    member: &Member,
    endpoint: MonitoringRoute,
) -> Result<Answer, Box<dyn Error + Send + Sync>> {
    let address = peer_address(&member.peer_url)?;
    api.member.tls.failures.forget(&address);
    let name = if endpoint == MonitoringRoute::Metrics {
        "metrics"
    } else {
        "health"
    };
    let path = format!("/v2/members/{}/{name}", member.id);
    let mut request = Request::new(Full::default());
    *request.uri_mut() = Uri::try_from(path)?;
    let limit = TIMEOUT + api.policy.metrics.election_timeout;
    let permit = timeout(limit, IN_PROGRESS.acquire()).await;
    let _permit = permit.map_err(|_| "too many requests for other members are in progress")?;
    Ok(http::request(&api.member.tls, &address, request, limit).await?)
}
