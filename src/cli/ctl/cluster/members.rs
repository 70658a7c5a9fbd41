//! The list of members with names and URLs, from the endpoint that the server has for it.

use std::time::Duration;

use serde::Deserialize;

use oxetcd_base::cluster::Address;
use oxetcd_base::cluster::address::PEER_PORT;
use oxetcd_client::{Answer, ApiError, Error, Get, Request};

use crate::Exit;
use crate::frame::session::Session;

/// The timeout for the request that identifies a peer port.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Member {
    /// The id; empty in 0.4, which has no ids.
    pub(crate) id: String,
    /// The name.
    pub(crate) name: String,
    /// The URLs of the client port.
    #[serde(rename = "clientURLs")]
    pub(crate) client_urls: Vec<String>,
    /// The URLs of the peer port.
    #[serde(rename = "peerURLs")]
    pub(crate) peer_urls: Vec<String>,
    /// Whether it is the leader, as far as known.
    #[serde(skip)]
    pub(crate) is_leader: bool,
}

/// The members of a cluster, with the states that `member add` creates.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberList {
    /// Those that have joined.
    pub(crate) members: Vec<Member>,
    /// Those that were added and have not joined.
    #[serde(default)]
    pub(crate) unstarted: Vec<Member>,
    /// The ids of those that stay learners until they are promoted.
    #[serde(default)]
    pub(crate) learners: Vec<String>,
    /// Whether the cluster was formed from etcd 3's options or data.
    #[serde(default)]
    pub(crate) is_etcd3: bool,
}

/// All members, sorted by name.
///
/// # Errors
///
/// No member can be reached, or none returns a list of members.
pub(crate) async fn list(session: &Session) -> Result<Vec<Member>, Exit> {
    Ok(read_list(session).await?.members)
}

/// Reads the members as [`list`] does, with their states.
///
/// # Errors
///
/// Returns the errors of [`list`].
pub(crate) async fn read_list(session: &Session) -> Result<MemberList, Exit> {
    let answer = session.fetch("/v2/members").await?;
    let list = serde_json::from_slice::<MemberList>(&answer.body);
    let mut list = match list.ok().filter(|_| answer.is_success()) {
        Some(list) => list,
        None => MemberList {
            members: list_of_0_4(session).await?,
            ..MemberList::default()
        },
    };
    let leader = find_leader(session).await?;
    for member in &mut list.members {
        member.is_leader = leader
            .as_ref()
            .is_some_and(|leader| *leader == member.id || member.peer_urls.contains(leader));
    }
    list.members.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(list)
}

/// The members in the tree of etcd 0.4.
async fn list_of_0_4(session: &Session) -> Result<Vec<Member>, Exit> {
    let get = Get::default().request("/_etcd/machines");
    let (_, event) = session.send(&get).await?;
    let to_member = |node: &oxetcd_client::Node| {
        let value = node.value.as_deref().unwrap_or_default();
        let url = |wanted: &str| {
            form_urlencoded::parse(value.as_bytes())
                .filter(|(name, _)| name == wanted)
                .map(|(_, url)| url.into_owned())
                .collect()
        };
        Member {
            id: String::new(),
            name: node.key.rsplit('/').next().map_or_default(String::from),
            client_urls: url("etcd"),
            peer_urls: url("raft"),
            is_leader: false,
        }
    };
    Ok(event.node.nodes.iter().map(to_member).collect())
}

/// The leader's id or peer URL; none if there is no leader, or no endpoint that names it.
async fn find_leader(session: &Session) -> Result<Option<String>, Exit> {
    let answer = session.fetch("/v2/members/leader").await?;
    let member = serde_json::from_slice::<Member>(&answer.body);
    if let Ok(member) = member
        && answer.is_success()
        && !member.id.is_empty()
    {
        return Ok(Some(member.id));
    }
    let answer = session.fetch("/v2/leader").await?;
    let text = String::from_utf8_lossy(&answer.body);
    let url = Some(text.trim()).filter(|text| answer.is_success() && text.contains("://"));
    Ok(url.map(String::from))
}

/// Returns whether the server does not have the endpoint of a request.
pub(crate) fn is_unsupported(answer: &Answer) -> bool {
    answer.status == 404 && serde_json::from_slice::<ApiError>(&answer.body).is_err()
}

/// Sends a request for an endpoint below `/v2/admin`, through the connection that the operator gave if that accepts
/// it, otherwise to the peer ports of `members`. It is sent again only after a refusal that certainly changed nothing.
///
/// # Errors
///
/// No member can be reached, or one received the request and did not respond.
pub(crate) async fn send_admin(
    session: &Session,
    members: &[Member],
    request: &Request,
) -> Result<Answer, Exit> {
    let is_final = |answer: &Answer| !is_unsupported(answer) && !matches!(answer.status, 401 | 403);
    let at_client_port = Request {
        target: request.target.replacen("/v2/admin/", "/v2/cluster/", 1),
        ..request.clone()
    };
    let mut answer = session.client.send(&at_client_port).await?;
    if answer.member.is_socket() && is_unsupported(&answer) {
        answer = session.client.send(request).await?;
    }
    if answer.member.is_socket() || is_final(&answer) {
        return Ok(answer);
    }
    let probe = Request {
        timeout: Some(PROBE_TIMEOUT),
        ..Request::page("/version")
    };
    let (mut unreachable, mut has_responded) = (Vec::new(), !is_unsupported(&answer));
    let urls = members.iter().flat_map(|member| &member.peer_urls);
    for peer in urls.filter_map(|url| Address::parse_with_port(url, PEER_PORT).ok()) {
        let client = session.client_of(vec![peer]);
        // A change is sent only to a port that responds, and never to another cluster.
        if let Err(Error::NoMember(causes)) = client.send(&probe).await {
            unreachable.extend(causes);
        } else if client
            .cluster_id()
            .is_none_or(|id| Some(id) == session.client.cluster_id())
        {
            let next = client.send(request).await?;
            has_responded = true;
            if is_final(&next) {
                return Ok(next);
            }
            if is_unsupported(&answer) {
                answer = next;
            }
        }
    }
    // etcd 2 and 3 send a cluster id, and have no such endpoints on any port.
    let needs_peer_port = answer.is_oxetcd || session.client.cluster_id().is_none();
    if needs_peer_port && !has_responded {
        return Err(Error::NoMember(unreachable).into());
    }
    Ok(answer)
}
