//! The peer port's endpoints for operators: this member's name and addresses, and the administration of members and
//! settings.

pub(crate) mod peer;

use bytes::Bytes;
use hyper::Method;
use serde::Serialize;

use oxetcd_base::cluster::Refusal;
use oxetcd_lifecycle::membership::api::PeerPage;

use super::ops::status;
use super::reply::{self, Reply};
use super::v2::about::list_members;
use super::{ApiState, Port};

/// A member in the form of etcd 0.4.
#[derive(Serialize)]
struct MachineJson {
    name: String,
    state: &'static str,
    #[serde(rename = "clientURL")]
    client_url: String,
    #[serde(rename = "peerURL")]
    peer_url: String,
}

/// Handles a request for an endpoint of the peer port, with the body of a `PUT`.
pub(super) async fn handle(
    api: &ApiState,
    port: &Port,
    route: PeerPage<'_>,
    method: &Method,
    body: Bytes,
) -> Reply {
    match route {
        PeerPage::Name => reply::text(api.member.name.clone()),
        PeerPage::Version => version(),
        PeerPage::VersionCheck(version) => version_check(version),
        PeerPage::ClientUrl => reply::text(api.member.client_url.clone()),
        PeerPage::Settings => settings(api, method, body).await,
        PeerPage::Members => reply::json_line(&list_machines(api)),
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

/// Returns or removes one member.
async fn member(api: &ApiState, name: &str, method: &Method) -> Reply {
    if *method == Method::DELETE {
        return remove(api, name).await;
    }
    match list_machines(api).iter().find(|member| member.name == name) {
        Some(member) => reply::json_line(member),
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
    reply::json(format!(
        "{{\"index\":{},\"etcdIndex\":{},\"hash\":\"{hash:016x}\"}}\n",
        position.raft_index, position.index
    ))
}

fn list_machines(api: &ApiState) -> Vec<MachineJson> {
    let (members, leader) = list_members(api);
    let machines = members.into_iter().map(|member| MachineJson {
        name: member.name,
        state: if leader == Some(member.id) {
            "leader"
        } else {
            "follower"
        },
        client_url: member.client_url,
        peer_url: member.peer_url,
    });
    machines.collect()
}

/// Returns the member's key in the tree.
fn key(name: &str) -> String {
    format!("/_etcd/machines/{name}")
}
