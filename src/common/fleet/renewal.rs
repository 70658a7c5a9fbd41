//! The messages that batch the TTL renewals of a host's announcers into one request.

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;

/// The endpoint to which an announcer sends one [`Renewal`]. The daemon on the announcer's host
/// serves it.
pub const OWN_RENEWAL_PATH: &str = "/v2/self/renewal";

/// The member's endpoint to which a daemon sends a batch of TTL renewals.
pub const RENEWALS_PATH: &str = "/v2/renewals";

/// The maximum number of renewals in one request, and so in one log entry.
pub const RENEWALS_MAX: usize = 128;

/// A request to reset the TTL of an announced key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    pub api: Api,
    pub key: String,
    /// The `modifiedIndex` or `mod_revision` that the key must have.
    pub index: u64,
    /// The new TTL of a v2 key, in seconds. A v3 key is renewed with the TTL of its lease instead.
    pub ttl: u32,
}

/// A member's response to a batch request that renews the TTLs or leases of announced keys.
#[derive(Debug, Serialize, Deserialize)]
pub struct RenewalResults {
    /// Each key's `modifiedIndex` (v2) or `mod_revision` (v3) after the renewal, in request order.
    /// An item is `None` if its key was not renewed.
    pub indices: Vec<Option<u64>>,
    /// A revision number that increases whenever any host's drain changes.
    ///
    /// The number can be stale if no key was renewed. A member with nothing to renew responds from
    /// its local state, without going through Raft.
    pub drains: u64,
}

/// The local daemon's response to an announcer whose key it has renewed. If the renewal fails, the
/// daemon sends JSON `null` instead.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RenewalReceipt {
    /// The key's index after the renewal.
    pub index: u64,
    /// A revision number that increases whenever any host's drain changes. The announcer then
    /// checks whether its own host is drained.
    pub drains: u64,
    /// The time until the announcer should send its next renewal.
    pub next_ms: u64,
}
