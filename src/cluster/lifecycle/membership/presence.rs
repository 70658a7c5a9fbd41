//! The requests about enrolled hosts that a follower sends to the leader, which alone decides whether a host is silent.
//!
//! ```text
//! request   16 · 0 (these hosts have checked in) or 1 (are these hosts silent?) · key ids, 32 each
//! response  true or false, as JSON
//! ```

use std::sync::Arc;

use oxetcd_base::access::hosts::KeyId;
use oxetcd_base::cluster::Refusal;

use super::Administration;
use super::admin::Leader;
use super::client::FORWARD_TIMEOUT;
use super::requests::decode_response;

/// The first byte of such a request on an administration link.
pub(super) const PRESENCE: u8 = 16;

/// The most keys in one request; a request on a link has at most 64 KiB.
pub const KEYS_MAX: usize = 2000;

/// A request about enrolled hosts.
pub enum Presence {
    /// The hosts with these keys have checked in.
    Heard(Vec<KeyId>),
    /// Has the host with this key been silent for long enough to lose its name?
    IsSilent(KeyId),
}

/// The leader's handler of these requests. It returns whether the host is silent.
pub type PresenceHandler = Arc<dyn Fn(&Presence) -> bool + Send + Sync>;

impl Presence {
    fn encode(&self) -> Vec<u8> {
        let (kind, keys) = match self {
            Self::Heard(keys) => (0, &keys[..]),
            Self::IsSilent(key) => (1, std::slice::from_ref(key)),
        };
        let keys = keys.iter().flat_map(|key| key.0);
        [PRESENCE, kind].into_iter().chain(keys).collect()
    }

    /// Decodes what follows [`PRESENCE`].
    pub(super) fn decode(body: &[u8]) -> Option<Self> {
        let (kind, keys) = body.split_first()?;
        match (kind, keys.as_chunks()) {
            (0, (keys, [])) => Some(Self::Heard(keys.iter().copied().map(KeyId).collect())),
            (1, ([key], [])) => Some(Self::IsSilent(KeyId(*key))),
            _ => None,
        }
    }
}

impl Administration {
    /// Sends a request to the leader, and returns its response; none if this member leads.
    pub async fn send_presence(&self, request: &Presence) -> Result<Option<bool>, Refusal> {
        let Leader::Other(leader) = self.find_leader(false)? else {
            return Ok(None);
        };
        let unavailable = || Refusal::Unavailable(format!("leader {} unavailable", leader.name));

        let request = request.encode();
        let links = &self.reports.links;
        // Boxed: a link takes kilobytes.
        let asking = Box::pin(links.ask(&self.local, &leader, &request, FORWARD_TIMEOUT));
        let (response, _) = asking.await.ok_or_else(unavailable)?;

        let (json, _) = decode_response(&response).ok_or_else(unavailable)?;
        Ok(Some(json? == b"true"))
    }
}
