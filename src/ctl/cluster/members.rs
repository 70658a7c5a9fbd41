//! The list of members with names and URLs, from the page that the server has for it.

use serde::Deserialize;

use crate::client::{Answer, Error, Get, Request};
use crate::cluster::Address;
use crate::ctl::Exit;
use crate::ctl::session::Session;

/// The port of a peer URL without one: the peer port of etcd 0.4.
const PEER_PORT: u16 = 7001;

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

#[derive(Deserialize)]
struct Page {
    members: Vec<Member>,
}

/// All members, sorted by name.
///
/// # Errors
///
/// No member can be reached, or none returns a list of members.
pub(crate) async fn list(session: &Session) -> Result<Vec<Member>, Exit> {
    let answer = session.client.send(&Request::page("/v2/members")).await?;
    let page = serde_json::from_slice::<Page>(&answer.body);
    let mut members = match page.ok().filter(|_| answer.is_success()) {
        Some(page) => page.members,
        None => list_of_0_4(session).await?,
    };
    let leader = find_leader(session).await?;
    for member in &mut members {
        member.is_leader = leader
            .as_ref()
            .is_some_and(|leader| *leader == member.id || member.peer_urls.contains(leader));
    }
    members.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(members)
}

/// The members in the tree of etcd 0.4.
async fn list_of_0_4(session: &Session) -> Result<Vec<Member>, Exit> {
    let get = Get::default().request("/_etcd/machines");
    let (_, event) = session.send(&get).await?;
    let to_member = |node: &crate::client::Node| {
        let value = node.value.as_deref().unwrap_or_default();
        let url = |wanted: &str| {
            form_urlencoded::parse(value.as_bytes())
                .filter(|(name, _)| name == wanted)
                .map(|(_, url)| url.into_owned())
                .collect()
        };
        Member {
            id: String::new(),
            name: node
                .key
                .rsplit('/')
                .next()
                .map_or_else(String::new, String::from),
            client_urls: url("etcd"),
            peer_urls: url("raft"),
            is_leader: false,
        }
    };
    Ok(event.node.nodes.iter().map(to_member).collect())
}

/// The leader's id or peer URL; none if there is no leader, or no page that names it.
async fn find_leader(session: &Session) -> Result<Option<String>, Exit> {
    let answer = session
        .client
        .send(&Request::page("/v2/members/leader"))
        .await?;
    let member = serde_json::from_slice::<Member>(&answer.body);
    if let Ok(member) = member
        && answer.is_success()
        && !member.id.is_empty()
    {
        return Ok(Some(member.id));
    }
    let answer = session.client.send(&Request::page("/v2/leader")).await?;
    let text = String::from_utf8_lossy(&answer.body);
    let url = Some(text.trim()).filter(|text| answer.is_success() && text.contains("://"));
    Ok(url.map(String::from))
}

/// Send a request to an administration page: through the unix socket if that is used, else to the peer ports of
/// `members`, the leader's first. Only a member on this host may accept it, so the others are tried until one does.
///
/// # Errors
///
/// None of them has a valid peer URL, or none can be reached.
pub(crate) async fn send_admin(
    session: &Session,
    members: &[Member],
    request: &Request,
) -> Result<Answer, Exit> {
    if session.client.members().iter().any(Address::is_socket) {
        return Ok(session.client.send(request).await?);
    }
    let mut members: Vec<&Member> = members.iter().collect();
    members.sort_by_key(|member| !member.is_leader);
    let urls = members.iter().flat_map(|member| &member.peer_urls);
    let peers = urls.filter_map(|url| Address::parse_with_port(url, PEER_PORT).ok());
    let mut last = Err(Exit::refused("no member has a valid peer URL"));
    for peer in peers {
        match session.client_of(vec![peer]).send(request).await {
            Ok(answer) if matches!(answer.status, 401 | 403) => last = Ok(answer),
            Ok(answer) => return Ok(answer),
            Err(error @ Error::NoMember(_)) if last.is_err() => last = Err(error.into()),
            Err(Error::NoMember(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    last
}
