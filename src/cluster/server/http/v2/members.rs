//! The `/v2/members` endpoints of 2.x, which later clients use.

use bytes::{BufMut, BytesMut};
use hyper::Method;
use serde_json::{Value, json};

use oxetcd_base::cluster::{Member, MemberId, Refusal};
use oxetcd_store::Store;

use super::about::member_by_id;
use super::json;
use crate::http::ApiState;
use crate::http::reply::{self, Reply};

/// Returns all members.
pub(crate) fn list(api: &ApiState) -> Reply {
    let (members, additions) = {
        let store = &api.service.applied().store;
        let members: Vec<_> = store.members().cloned().collect();
        (members, list_additions(store))
    };
    let mut out = BytesMut::from("{\"members\":[");
    for (position, member) in members.iter().enumerate() {
        if position > 0 {
            out.put_u8(b',');
        }
        write_member(&mut out, member);
    }
    out.put_u8(b']');
    for (name, value) in additions {
        out.extend_from_slice(format!(",\"{name}\":{value}").as_bytes());
    }
    out.extend_from_slice(b"}\n");
    reply::json(out.freeze())
}

/// Lists the fields that describe the membership of cluster version 4, without those that are empty or false.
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
    let leader = {
        let view = api.service.applied();
        view.raft_status
            .leader
            .and_then(|id| member_by_id(&view, id))
    };
    match leader {
        Some(leader) => {
            let mut out = BytesMut::new();
            write_member(&mut out, &leader);
            out.put_u8(b'\n');
            reply::json(out.freeze())
        }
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

/// Writes a member as 2.x does.
fn write_member(out: &mut BytesMut, member: &Member) {
    let id = member.id.to_short();
    for (before, text) in [
        ("{\"id\":", id.as_str()),
        (",\"name\":", &member.name),
        (",\"peerURLs\":[", &member.peer_url),
        ("],\"clientURLs\":[", &member.client_url),
    ] {
        out.extend_from_slice(before.as_bytes());
        json::string(out, text.as_bytes());
    }
    out.extend_from_slice(b"]}");
}
