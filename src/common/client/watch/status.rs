//! The small requests beside a watch: whether its member responds, and how far its store has got.

use tokio::time::timeout;

use oxetcd_base::cluster::Address;
use oxetcd_system::net::liveness::{LIVENESS_TARGET, QUORUM_HEADER};
use oxetcd_system::net::watch::{PEEK_PARAMETER, UNFILTERED_HEADER};

use super::WatchSubject;
use crate::error::Cause;
use crate::liveness::{HEARTBEAT_TIMEOUT, Verdict};
use crate::response::{Response, read_number};
use crate::{Client, Error, Request};

/// A small endpoint of every server, with the store's index.
const STATUS_PATH: &str = "/v2/keys/_etcd";

/// The status of a member that responds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// The member, after redirects.
    pub(super) member: Address,
    /// The index of its store.
    pub index: u64,
    /// Its Raft index and term, if it sends them.
    pub(super) raft: (Option<u64>, Option<u64>),
    /// Whether it is a server of this project, and not behind a proxy that may hold its streams back.
    pub is_oxetcd: bool,
}

/// Checks that a member still responds, and that one of this project has a quorum.
pub(super) async fn check(client: &Client, known: &MemberStatus) -> Verdict {
    let status = if known.is_oxetcd {
        fetch(client, &known.member, LIVENESS_TARGET).await?
    } else {
        fetch_status(client, &known.member).await?
    };

    refresh_members(client).await;
    Ok(Some(status.index))
}

/// Asks a worker for the result of its own check. Returns none if the server makes no such check for its clients.
pub(crate) async fn ask_worker(client: &Client, server: &Address) -> Option<Verdict> {
    let asking = client.transport.probe(server, LIVENESS_TARGET);
    let response = match timeout(HEARTBEAT_TIMEOUT, asking).await {
        Ok(Ok(response)) => response,
        Ok(Err(cause)) => return Some(Err(cause)),
        Err(_) => return Some(Err(Cause::Timeout(HEARTBEAT_TIMEOUT))),
    };
    if response.status == 503 {
        return Some(Err(Cause::Status(503)));
    }
    response.headers.get(QUORUM_HEADER)?;

    refresh_members(client).await;
    Some(Ok(read_number(&response.headers, "x-etcd-index")))
}

/// Fetches the list of members if it is due. After a failure, the watches go on with the members that they know.
pub(crate) async fn refresh_members(client: &Client) {
    if timeout(HEARTBEAT_TIMEOUT, client.sync_again())
        .await
        .is_err()
    {
        client.prefer_next();
    }
}

/// The status of a member.
///
/// # Errors
///
/// The cause why it sent no usable response.
pub async fn fetch_status(client: &Client, member: &Address) -> Result<MemberStatus, Cause> {
    fetch(client, member, STATUS_PATH).await
}

/// The status of a member that has a quorum. Other servers than this project's write such a read to the log.
///
/// # Errors
///
/// The cause why it sent no usable response; [`Cause::Api`] if it has no quorum.
pub(super) async fn fetch_status_with_quorum(
    client: &Client,
    member: &Address,
) -> Result<MemberStatus, Cause> {
    fetch(client, member, &format!("{STATUS_PATH}?quorum=true")).await
}

async fn fetch(client: &Client, member: &Address, path: &str) -> Result<MemberStatus, Cause> {
    let request = Request {
        timeout: Some(HEARTBEAT_TIMEOUT),
        ..Request::page(path)
    };
    // The timeout of the client may be longer.
    let answer = match timeout(HEARTBEAT_TIMEOUT, client.send_to(member, &request)).await {
        Ok(answer) => answer.map_err(|failure| failure.cause)?,
        Err(_) => return Err(Cause::Timeout(HEARTBEAT_TIMEOUT)),
    };
    match answer.index {
        Some(index) if answer.status < 500 => Ok(MemberStatus {
            raft: (answer.raft_index, answer.raft_term),
            is_oxetcd: answer.is_oxetcd && !client.is_proxy(&answer.member),
            member: answer.member,
            index,
        }),
        Some(_) => Err(match answer.event() {
            Err(Error::Api(error)) => Cause::Api(error),
            Ok(_) | Err(_) => Cause::Status(answer.status),
        }),
        None if answer.is_unavailable() => Err(Cause::Status(answer.status)),
        None => Err(Cause::NotTheApi),
    }
}

/// Returns the index up to which there are no changes from `subject.since` on, if it is known.
pub async fn fetch_progress(
    client: &Client,
    member: &Address,
    subject: &WatchSubject,
) -> Option<u64> {
    to_progress(&peek(client, member, subject).await?)
}

/// Does the same as [`fetch_progress`], unless the caller has lost the right to some of the events.
pub async fn fetch_unfiltered_progress(
    client: &Client,
    member: &Address,
    subject: &WatchSubject,
) -> Option<u64> {
    let response = peek(client, member, subject).await?;
    response.headers.get(UNFILTERED_HEADER)?;
    to_progress(&response)
}

/// Asks for the first event of a subject, and does not wait for one.
async fn peek(client: &Client, member: &Address, subject: &WatchSubject) -> Option<Response> {
    let mut request = Request::watch(&subject.key, subject.recursive, subject.since);
    request.target = format!("{}&{PEEK_PARAMETER}", request.target);

    let asking = async {
        let response = client.transport.peek(member, &request).await.ok()?;
        if response.status != 401 {
            return Some(response);
        }
        client
            .transport
            .peek(member, &request.for_directory()?)
            .await
            .ok()
    };
    timeout(HEARTBEAT_TIMEOUT, asking).await.ok()?
}

fn to_progress(response: &Response) -> Option<u64> {
    if response.status != 204 {
        return None;
    }
    read_number(&response.headers, "x-etcd-index")
}
