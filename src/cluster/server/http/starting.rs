//! The handlers of the monitoring port and of the unix socket before a member or a standby serves.

use std::sync::Arc;

use hyper::Request;
use hyper::body::Incoming;

use oxetcd_base::cluster::Refusal;

use super::ops::health::Check;
use super::ops::monitoring::{self, MonitoringRoute};
use super::reply::{self, Reply};
use super::{ConnectionPolicy, Endpoint, route};

/// Returns the handler of the monitoring port until there is a member or a standby.
pub(crate) fn starting(policy: ConnectionPolicy) -> Endpoint {
    let shared = policy.clone();
    Endpoint::Service(
        Arc::new(policy),
        Arc::new(move |_, request| Box::pin(handle(shared.clone(), request))),
    )
}

/// Returns the endpoint that refuses every request, because the member migrates its data.
pub(crate) fn migrating(policy: ConnectionPolicy) -> Endpoint {
    Endpoint::Service(
        Arc::new(policy),
        Arc::new(|_, _| {
            let response = reply::refused_change(&Refusal::migrating(), "", 0);
            Box::pin(async { response })
        }),
    )
}

async fn handle(policy: ConnectionPolicy, request: &Request<Incoming>) -> Reply {
    let path = route::clean(request.uri().path());
    match path.ok().and_then(|path| MonitoringRoute::parse(&path)) {
        Some(endpoint) => {
            let check = Check::new("start", Some("the member is starting"));
            monitoring::server(&policy, endpoint, request, check).await
        }
        None => reply::not_found(),
    }
}
