//! The endpoints for monitoring: `/metrics`, `/livez`, `/readyz` and `/health`. Members, standbys and servers that are
//! starting have them, on the client port and on that of `-metrics-addr`.

use hyper::Request;

use super::health::{self, Check, EtcdCheck};
use super::metrics;
use crate::http::reply::Reply;
use crate::http::{ApiState, ConnectionPolicy};

/// An endpoint for monitoring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MonitoringRoute {
    /// The metrics.
    Metrics,
    /// Whether the process lives.
    Live,
    /// Whether it can serve, check by check.
    Ready,
    /// The same as JSON.
    Health,
    /// The one check below etcd's `/livez`.
    LiveCheck,
    /// A check below etcd's `/readyz`.
    ReadyCheck(EtcdCheck),
}

impl MonitoringRoute {
    /// Returns the endpoint at a clean path.
    pub(crate) fn parse(path: &str) -> Option<Self> {
        match path {
            "/metrics" => Some(Self::Metrics),
            "/livez" => Some(Self::Live),
            "/readyz" => Some(Self::Ready),
            "/health" => Some(Self::Health),
            "/livez/serializable_read" => Some(Self::LiveCheck),
            _ => {
                let name = path.strip_prefix("/readyz/")?;
                let mut checks = EtcdCheck::ALL.into_iter();
                checks
                    .find(|check| check.name() == name)
                    .map(Self::ReadyCheck)
            }
        }
    }
}

/// Handles a request to a member.
pub(crate) async fn member<B>(
    api: &ApiState,
    endpoint: MonitoringRoute,
    request: &Request<B>,
) -> Reply {
    let query = request.uri().query();
    match endpoint {
        MonitoringRoute::Metrics => metrics::member(api, request.headers()).await,
        MonitoringRoute::Live => health::live(api, query).await,
        MonitoringRoute::Ready => health::ready(api, query).await,
        MonitoringRoute::Health => health::health(api, query).await,
        MonitoringRoute::LiveCheck => {
            health::run_etcd_checks(api, "livez", &[EtcdCheck::SerializableRead], query).await
        }
        MonitoringRoute::ReadyCheck(check) => {
            health::run_etcd_checks(api, "readyz", &[check], query).await
        }
    }
}

/// Handles a request to a server that is not a member, and whose readiness is this check.
pub(crate) async fn server<B>(
    policy: &ConnectionPolicy,
    endpoint: MonitoringRoute,
    request: &Request<B>,
    ready: Check,
) -> Reply {
    let query = request.uri().query();
    match endpoint {
        MonitoringRoute::Metrics => metrics::server(&policy.metrics, request.headers()).await,
        MonitoringRoute::Live | MonitoringRoute::LiveCheck => health::to_reply("livez", &[], query),
        MonitoringRoute::Ready | MonitoringRoute::ReadyCheck(_) | MonitoringRoute::Health => {
            health::to_reply("readyz", &[ready], query)
        }
    }
}
