//! Endpoints about the member and its cluster: version, leader, and client URLs.

use bytes::{BufMut, BytesMut};
use hyper::{Method, Request};

use oxetcd_base::cluster::{ClusterVersion, Member, MemberId};
use oxetcd_replication::consensus::AppliedState;
use oxetcd_system::net::watch::UPTIME_HEADER;

use crate::http::ApiState;
use crate::http::http1::{body, head};
use crate::http::reply::{self, Reply};

/// Returns the version of the API, which clients parse.
pub(crate) fn version() -> Reply {
    reply::text("etcd 0.4.6")
}

/// Returns the cluster version and the highest one that this member supports. `PUT` raises it first.
pub(crate) async fn cluster_version(api: &ApiState, method: &Method) -> Reply {
    if *method == Method::PUT
        && let Err(refusal) = api.administration.raise_version().await
    {
        return reply::refused_change(&refusal, "", api.index());
    }
    let (version, supported) = (
        api.service.applied().store.version(),
        ClusterVersion::LATEST,
    );
    let mut reply = reply::json(format!(
        "{{\"version\":{version},\"supported\":{supported}}}\n"
    ));

    // Our clients rule out a restore by the uptime.
    let uptime = u64::try_from(api.service.started.elapsed().as_millis()).unwrap_or(0);
    reply.headers_mut().insert(UPTIME_HEADER, uptime.into());
    reply
}

/// Returns the leader's peer URL.
pub(crate) fn leader(api: &ApiState) -> Reply {
    let leader = find_leader(&api.service.applied());
    match leader {
        Some(leader) => reply::text(leader.peer_url),
        None => reply::leaderless(api.index()),
    }
}

/// Returns the client URLs of all members, on one line, the leader's first.
pub(crate) fn machines(api: &ApiState) -> Reply {
    let (mut members, leader) = list_members(api);
    members.sort_by_key(|member| Some(member.id) != leader);
    let urls: Vec<_> = members
        .into_iter()
        .map(|member| member.client_url)
        .collect();
    reply::text(urls.join(", "))
}

/// Returns the members in the order of their names, and the id of the leader.
pub(crate) fn list_members(api: &ApiState) -> (Vec<Member>, Option<MemberId>) {
    let view = api.service.applied();
    let mut members = Vec::from_iter(view.store.members().cloned());
    members.sort_by(|one, other| one.name.cmp(&other.name));
    (members, view.raft_status.leader)
}

/// Returns the leader, if there is one and it is in the store.
pub(crate) fn find_leader(view: &AppliedState) -> Option<Member> {
    view.store.member(view.raft_status.leader?).cloned()
}

/// Returns `url` with the path and query of `request`.
pub(crate) fn with_target<B>(url: &str, request: &Request<B>) -> String {
    let mut target = BytesMut::from(url.trim_end_matches('/'));
    target.extend_from_slice(request.uri().path().as_bytes());
    if let Some(query) = body::query(request) {
        target.put_u8(b'?');
        head::escape_into(&mut target, &query);
    }
    String::from_utf8_lossy(&target).into_owned()
}
