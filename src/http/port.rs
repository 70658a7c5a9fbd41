//! The ports of a member.

use super::admin::peer::PeerPages;

/// Which port a listener serves.
#[derive(Clone)]
pub enum Port {
    /// The client API.
    Client,
    /// Administration, and the pages for members.
    Peer(PeerPages),
    /// Metrics and health checks only.
    Monitoring,
}
