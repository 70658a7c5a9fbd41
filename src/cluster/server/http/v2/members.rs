//! The `/v2/members` endpoints of 2.x, which later clients use.

use bytes::BytesMut;
use hyper::Method;
use serde::Serialize;
use serde_json::{Value, json};

use oxetcd_base::cluster::{Member, MemberId, Refusal};
use oxetcd_store::Store;

use super::about::find_leader;
use super::json;
use crate::http::ApiState;
use crate::http::reply::{self, Reply};

/// A member in the form of etcd 2.
#[derive(Serialize)]
struct MemberJson {
    id: String,
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: [String; 1],
    #[serde(rename = "clientURLs")]
    client_urls: [String; 1],
}

/// Returns all members.
pub(crate) fn list(api: &ApiState) -> Reply {
    let (members, additions) = {
        let store = &api.service.applied().store;
        let members: Vec<_> = store.members().cloned().map(describe).collect();
        (members, list_additions(store))
    };
    let mut out = BytesMut::from("{\"members\":");
    out.extend(json::encode(&members));
    for (name, value) in additions {
        out.extend_from_slice(format!(",\"{name}\":{value}").as_bytes());
    }
    out.extend_from_slice(b"}\n");
    reply::json(out.freeze())
}

/// Lists the fields that describe the membership, without those that are empty or false.
fn list_additions(store: &Store) -> Vec<(&'static str, Value)> {
    let unstarted = store.unused_permits().map(|permit| {
        json!({"id": permit.id.to_short(), "name": permit.name, "peerURLs": permit.peer_urls})
    });
    let learners = store
        .members()
        .filter(|member| store.stays_learner(member.id));
    let mut fields = vec![
        ("unstarted", unstarted.collect()),
        (
            "learners",
            learners.map(|member| member.id.to_short()).collect(),
        ),
        ("isEtcd3", Value::from(store.is_etcd3())),
    ];
    fields.retain(|(_, value)| *value != json!([]) && *value != json!(false));
    fields
}

/// Returns the leader.
pub(crate) fn leader(api: &ApiState) -> Reply {
    let leader = find_leader(&api.service.applied());
    match leader {
        Some(leader) => reply::json_line(&describe(leader)),
        None => {
            let election = Refusal::Unavailable("During election".to_owned());
            reply::refused_member(&election, "")
        }
    }
}

/// Refuses to add a member: a host joins by itself, and is asked for its address and key.
pub(crate) fn refuse_addition() -> Reply {
    reply::refused_member_change(
        "members are not added in advance: start etcd on the new host with -peers and -peer-secret-file, and it joins",
    )
}

/// Changes or removes a member by its id.
pub(crate) async fn change(api: &ApiState, method: &Method, id: &str) -> Reply {
    match *method {
        Method::PUT => reply::refused_member_change(
            "a member announces its own addresses: restart it with another -peer-addr, and the others follow",
        ),
        _ => remove(api, id).await,
    }
}

/// Removes a member by its id.
async fn remove(api: &ApiState, id: &str) -> Reply {
    let number = u64::from_str_radix(id, 16).ok();
    let removed = match number.and_then(MemberId::new) {
        Some(id) => api.administration.remove_id(id).await,
        None => Err(Refusal::UnknownMember),
    };
    match removed {
        Ok(()) => reply::done(),
        Err(refusal) => reply::refused_member(&refusal, id),
    }
}

fn describe(member: Member) -> MemberJson {
    MemberJson {
        id: member.id.to_short(),
        name: member.name,
        peer_urls: [member.peer_url],
        client_urls: [member.client_url],
    }
}
