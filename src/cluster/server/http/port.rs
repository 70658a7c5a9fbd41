//! The ports of a member.

use super::admin::peer::PeerPages;

/// The port that a listener serves.
#[derive(Clone)]
pub enum Port {
    /// The client API.
    Client,
    /// Administration, and the endpoints for members.
    Peer(PeerPages),
    /// Metrics and health checks only.
    Monitoring,
}
