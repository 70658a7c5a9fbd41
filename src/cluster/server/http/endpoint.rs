//! The handler of a port: it changes when a member becomes a standby, or a standby a member.

use std::pin::Pin;
use std::sync::Arc;

use hyper::body::Incoming;
use hyper::{Request, Response};

use oxetcd_base::cluster::ClusterId;

use super::conn::policy::ConnectionPolicy;
use super::http1::body::Body;
use super::port::Port;
use super::proxy::ProxyApi;
use super::reply::{self, Reply};
use super::{ApiState, Source, StandbyPages};

/// The handler of a service that is not a member.
pub type ServicePages =
    Arc<dyn for<'a> Fn(&'a Source, &'a mut Request<Incoming>) -> ResponseFuture<'a> + Send + Sync>;

/// A response that is being made.
type ResponseFuture<'a> = Pin<Box<dyn Future<Output = Response<Body>> + Send + 'a>>;

/// The current handler of a port.
#[derive(Clone)]
pub enum Endpoint {
    /// A member's endpoints.
    Member(Port, Arc<ApiState>),
    /// A standby's endpoints.
    Standby(Port, Arc<StandbyPages>),
    /// No endpoints yet, because the host has no cluster. Each request gets an error that clients retry.
    Joining(Arc<ConnectionPolicy>),
    /// The endpoints of another service.
    Service(Arc<ConnectionPolicy>, ServicePages),
}

impl Endpoint {
    /// Returns the handler of a port while its host asks to join a cluster.
    pub fn joining(policy: ConnectionPolicy) -> Self {
        Self::Joining(Arc::new(policy))
    }

    /// Returns the handler of a proxy's client port or monitoring port.
    pub(crate) fn of_proxy(api: &Arc<ProxyApi>, port: &Port) -> Self {
        let (api, forwards) = (api.clone(), matches!(port, Port::Client));
        Self::Service(
            Arc::new(api.policy.clone()),
            Arc::new(move |source, request| {
                let api = api.clone();
                Box::pin(async move { api.respond(forwards, source, request).await })
            }),
        )
    }

    /// Returns the policy for its connections.
    pub(super) fn policy(&self) -> &ConnectionPolicy {
        match self {
            Self::Member(_, api) => &api.policy,
            Self::Standby(_, api) => api.policy(),
            Self::Joining(policy) | Self::Service(policy, _) => policy,
        }
    }

    /// Returns whether it is that of a client port.
    pub(super) fn is_client_port(&self) -> bool {
        match self {
            Self::Member(port, _) | Self::Standby(port, _) => matches!(port, Port::Client),
            Self::Joining(_) | Self::Service(..) => false,
        }
    }

    /// Returns whether connections of HTTP/2 are closed. Clients of gRPC then use another endpoint; they would not repeat a
    /// write that has failed.
    pub(super) fn refuses_http2(&self) -> bool {
        matches!(self, Self::Standby(_, standby) if standby.find_v3_fault().is_some())
    }

    /// Returns whether access control is enabled, so that passwords are verified.
    pub(super) fn has_users(&self) -> bool {
        match self {
            Self::Member(_, api) => api.service.has_access_control(),
            Self::Standby(..) | Self::Joining(_) | Self::Service(..) => false,
        }
    }

    /// Returns the store's index; 0 without a store.
    pub(super) fn index(&self) -> u64 {
        match self {
            Self::Member(_, api) => api.index(),
            Self::Standby(..) | Self::Joining(_) | Self::Service(..) => 0,
        }
    }

    /// Returns the id of the cluster; none for a service that is not part of one.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        match self {
            Self::Member(_, api) => Some(api.member.cluster),
            Self::Standby(_, api) => Some(api.cluster()),
            Self::Joining(_) | Self::Service(..) => None,
        }
    }

    /// Handles one request from `source`, which no web page sent; not OPTIONS, which needs no endpoint.
    pub async fn answer(&self, source: &Source, request: &mut Request<Incoming>) -> Reply {
        match self {
            Self::Member(port, api) => api.handle(port, source, request).await,
            Self::Standby(port, api) => Box::pin(api.handle(port, source, request)).await,
            Self::Joining(_) => reply::leaderless(0),
            Self::Service(_, handler) => handler(source, request).await,
        }
    }
}
