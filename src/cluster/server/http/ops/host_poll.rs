//! The poll of `/v2/leader` by a worker or standby, which is the one liveness check of its host.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::HeaderMap;
use tokio::sync::Mutex;
use tokio::time::timeout;

use oxetcd_system::net::liveness::{
    Freshness, MEMBERS_HEADER, MINIMAL_RESPONSE, QUORUM_HEADER, QUORUM_WAIT_MAX,
};

use crate::http::ApiState;
use crate::http::http1::body::Body;
use crate::http::reply::Reply;
use crate::service::Service;

/// The time for which the polls of all hosts share one read barrier.
const REUSE_FOR: Duration = Duration::from_secs(1);

/// The time at which a read barrier last confirmed the quorum. It is locked while the next barrier runs.
#[derive(Default)]
pub(in crate::http) struct LastQuorum(Mutex<Option<Instant>>);

impl LastQuorum {
    /// Returns the age of a confirmation; none without a quorum.
    async fn confirm(&self, service: &Service, may_reuse: bool) -> Option<Duration> {
        let mut last = self.0.lock().await;
        if may_reuse
            && let Some(time) = *last
            && time.elapsed() < REUSE_FOR
        {
            return Some(time.elapsed());
        }

        service.barrier().await.ok()?;
        *last = Some(Instant::now());
        Some(Duration::ZERO)
    }
}

/// Adds the state of this member to the response of `/v2/leader`, if the request asks for it.
pub(in crate::http) async fn complete(
    api: &ApiState,
    request: &HeaderMap,
    mut reply: Reply,
) -> Reply {
    let Some(freshness) = request.get(QUORUM_HEADER) else {
        return reply;
    };
    if request.contains_key(MINIMAL_RESPONSE.0) {
        *reply.body_mut() = Body::whole(Bytes::new());
    }

    let has_leader = reply.status().is_success();
    let headers = reply.headers_mut();
    headers.insert(MEMBERS_HEADER, digest_members(&api.service).into());
    if !has_leader {
        return reply;
    }

    let may_reuse = freshness != Freshness::Current.as_str();
    let confirming = api.last_quorum.confirm(&api.service, may_reuse);
    let mut stop = api.policy.stop.clone();
    let age = tokio::select! {
        age = timeout(QUORUM_WAIT_MAX, confirming) => age.ok().flatten(),
        _ = stop.wait_for(|stop| *stop) => None,
    };

    if let Some(age) = age {
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        headers.insert(QUORUM_HEADER, age_ms.into());
        headers.insert("x-etcd-index", api.index().into());
    }
    reply
}

/// Returns a number that changes when a host must fetch the member list or the CAs again.
fn digest_members(service: &Service) -> u64 {
    let mut hasher = DefaultHasher::new();
    for ca in service.cas() {
        ca.0.hash(&mut hasher);
    }
    for member in service.applied().store.members() {
        (member.id, &member.client_url, &member.peer_url).hash(&mut hasher);
    }
    hasher.finish()
}
