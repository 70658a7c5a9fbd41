//! The peer port's endpoints for operators: this member's name and addresses, and the administration of members and
//! settings.

pub mod peer;

use bytes::{BufMut, Bytes, BytesMut};
use hyper::Method;

use oxetcd_base::cluster::{Member, MemberId, Refusal};
use oxetcd_lifecycle::membership::api::PeerPage;

use super::ops::status;
use super::reply::{self, Reply};
use super::v2::json;
use super::{ApiState, Port};

/// Handles a request for an endpoint of the peer port, with the body of a `PUT`.
pub(super) async fn handle(
    api: &ApiState,
    port: &Port,
    route: PeerPage<'_>,
    method: &Method,
    body: Bytes,
) -> Reply {
    match route {
        PeerPage::Name => name(api),
        PeerPage::Version => version(),
        PeerPage::VersionCheck(version) => version_check(version),
        PeerPage::ClientUrl => client_url(api),
        PeerPage::Settings => settings(api, method, body).await,
        PeerPage::Members => members(api),
        PeerPage::Member(name) => member(api, name, method).await,
        PeerPage::Remove(name) => remove(api, name).await,
        PeerPage::Hash => hash(api),
        PeerPage::Status => status::member(api),
        PeerPage::MemberList => match port {
            Port::Client | Port::Monitoring => reply::not_found(),
            Port::Peer(peer) => peer.member_list(),
        },
    }
}

/// This member's name.
fn name(api: &ApiState) -> Reply {
    reply::text(api.member.name.clone())
}

/// Returns the version of 0.4's peer protocol, which tools ask for.
fn version() -> Reply {
    reply::text("2")
}

/// Returns whether this member speaks that version of 0.4's peer protocol.
fn version_check(version: &str) -> Reply {
    match version.parse::<u64>() {
        Ok(2) => reply::empty(),
        Ok(_) => reply::forbidden(),
        Err(_) => reply::not_found(),
    }
}

/// Returns the URL of this member's client port.
fn client_url(api: &ApiState) -> Reply {
    reply::text(api.member.client_url.clone())
}

/// Returns the cluster's settings, after a change if the request asks for one.
async fn settings(api: &ApiState, method: &Method, json: Bytes) -> Reply {
    let settings = if *method == Method::PUT {
        match api.administration.configure(json, false).await {
            Ok(settings) => settings,
            Err(refusal) => {
                return reply::refused_change(&refusal, "/_etcd/config", api.index());
            }
        }
    } else {
        api.service.applied().settings()
    };
    reply::json(format!("{settings}\n"))
}

/// Returns all members.
fn members(api: &ApiState) -> Reply {
    let (mut members, leader) = members_and_leader(api);
    members.sort_by(|one, other| one.name.cmp(&other.name));
    let mut out = BytesMut::with_capacity(256);
    out.put_u8(b'[');
    for (position, member) in members.iter().enumerate() {
        if position > 0 {
            out.put_u8(b',');
        }
        write_member(&mut out, member, leader);
    }
    out.extend_from_slice(b"]\n");
    reply::json(out.freeze())
}

/// Returns or removes one member.
async fn member(api: &ApiState, name: &str, method: &Method) -> Reply {
    if *method == Method::DELETE {
        return remove(api, name).await;
    }
    let (members, leader) = members_and_leader(api);
    match members.iter().find(|member| member.name == name) {
        Some(member) => {
            let mut out = BytesMut::with_capacity(256);
            write_member(&mut out, member, leader);
            out.put_u8(b'\n');
            reply::json(out.freeze())
        }
        None => reply::refused_change(&Refusal::UnknownMember, &key(name), api.index()),
    }
}

/// Removes a member.
async fn remove(api: &ApiState, name: &str) -> Reply {
    match api.administration.remove(name, false).await {
        Ok(()) => reply::empty(),
        Err(refusal) => reply::refused_change(&refusal, &key(name), api.index()),
    }
}

/// Returns the store's hash, and the index of the last applied entry: members at the same index have the same hash.
fn hash(api: &ApiState) -> Reply {
    let (store, position) = {
        let view = api.service.applied();
        (view.store.clone(), view.position())
    };
    let hash = store.hash();
    let mut out = BytesMut::new();
    out.extend_from_slice(b"{\"index\":");
    json::integer(&mut out, position.raft_index);
    out.extend_from_slice(b",\"etcdIndex\":");
    json::integer(&mut out, position.index);
    out.extend_from_slice(b",\"hash\":");
    json::string(&mut out, format!("{hash:016x}").as_bytes());
    out.extend_from_slice(b"}\n");
    reply::json(out.freeze())
}

fn members_and_leader(api: &ApiState) -> (Vec<Member>, Option<MemberId>) {
    let view = api.service.applied();
    (
        view.store.members().cloned().collect(),
        view.raft_status.leader,
    )
}

fn write_member(out: &mut BytesMut, member: &Member, leader: Option<MemberId>) {
    let state = if leader == Some(member.id) {
        "leader"
    } else {
        "follower"
    };
    for (before, text) in [
        ("{\"name\":", member.name.as_str()),
        (",\"state\":", state),
        (",\"clientURL\":", &member.client_url),
        (",\"peerURL\":", &member.peer_url),
    ] {
        out.extend_from_slice(before.as_bytes());
        json::string(out, text.as_bytes());
    }
    out.put_u8(b'}');
}

/// Returns the member's key in the tree.
fn key(name: &str) -> String {
    format!("/_etcd/machines/{name}")
}
