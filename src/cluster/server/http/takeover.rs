//! The endpoint of the peer port at which the hosts of a former etcd cluster read each other's state.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;

use oxetcd_lifecycle::membership::api::TAKEOVER_PATH;

use super::reply::{self, Reply};
use super::{ConnectionPolicy, Endpoint, PeerPages, Port};

/// Returns the handler of a peer port while its host waits for the others.
pub(crate) fn taking_over(policy: ConnectionPolicy, state: watch::Receiver<Bytes>) -> Endpoint {
    Endpoint::Service(
        Arc::new(policy),
        Arc::new(move |_, request| {
            let response = match request.uri().path() {
                TAKEOVER_PATH => reply::json(state.borrow().clone()),
                _ => reply::leaderless(0),
            };
            Box::pin(async { response })
        }),
    )
}

/// Returns the response of a member, if it has come from etcd.
pub(super) fn respond(port: &Port) -> Reply {
    let state = match port {
        Port::Peer(PeerPages::Member(membership)) => membership.takeover.as_ref(),
        Port::Peer(PeerPages::Standby) | Port::Client | Port::Monitoring => None,
    };
    state.map_or_else(reply::not_found, |state| {
        reply::json(state.borrow().clone())
    })
}
