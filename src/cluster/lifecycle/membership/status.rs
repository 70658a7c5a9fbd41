//! The status of one member, and how another member requests it.

use std::time::Duration;

use http_body_util::Full;
use hyper::{Request, Uri};
use serde::{Deserialize, Serialize};

use oxetcd_base::cluster::{InvalidAddress, peer_address};
use oxetcd_replication::transport::http::{self, Failure};
use oxetcd_system::net::tls::Connector;

use super::api::PeerPage;

/// Timeout for the response of a member.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The status of a member, as that member reports it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Its name.
    pub name: String,
    /// Its id, in hex.
    pub id: String,
    /// Its version of oxetcd.
    pub version: String,
    /// Its role in Raft: `leader`, `follower` or `candidate`.
    pub state: String,
    /// False for a learner.
    pub votes: bool,
    /// The name of the leader that it follows; empty without one.
    pub leader: String,
    /// Its term.
    pub term: u64,
    /// The index of the last entry of the log that it has applied.
    pub raft_index: u64,
    /// The index of the last change of its tree.
    pub etcd_index: u64,
    /// Whether its store was found to differ from another member's at the same index.
    pub diverged: bool,
    /// The seconds since it started.
    pub uptime: u64,
}

/// A failed request for a member's status.
#[derive(Debug, thiserror::Error)]
pub enum StatusError {
    /// Its peer URL is not valid.
    #[error("the peer URL {0}")]
    Address(InvalidAddress),
    /// It could not be reached, or sent no HTTP response.
    #[error("{0}")]
    Request(Failure),
    /// The response has this error status.
    #[error("unexpected answer with status {0}")]
    Refused(u16),
    /// Its response is not a status.
    #[error("not a valid status: {0}")]
    Malformed(serde_json::Error),
}

/// Requests the status of the member at `peer_url`.
///
/// # Errors
///
/// [`StatusError`]: the member did not send its status within a second.
pub async fn request_status(tls: &Connector, peer_url: &str) -> Result<MemberStatus, StatusError> {
    let address = peer_address(peer_url).map_err(StatusError::Address)?;
    let mut request = Request::new(Full::default());
    *request.uri_mut() = Uri::from_static(PeerPage::STATUS_PATH);
    let response = http::request(tls, &address, request, TIMEOUT).await;
    let response = response.map_err(StatusError::Request)?;
    if !response.status.is_success() {
        return Err(StatusError::Refused(response.status.as_u16()));
    }
    serde_json::from_slice(&response.body).map_err(StatusError::Malformed)
}
