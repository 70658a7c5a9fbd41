//! A version of the watched keys, and one host's confirmation of it.

use oxetcd_fleet::rollout::{ListedHalt, ListedHost, Phase};

/// The watched keys at one store index.
#[derive(Clone, Debug, Default)]
pub struct KeysVersion {
    /// An index from which on the keys had these values.
    pub index: u64,
    /// The digests of the values, in each form in which hooks compute them.
    pub digests: Vec<String>,
}

/// A host's answer to a probe. Only its first answer counts, so that later changes do not prolong the wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Confirmation {
    /// The host has read the keys, and has applied them once its applied index reaches this one.
    Read(u64),
    Applied,
}

impl KeysVersion {
    /// Returns whether `halt` is about these values, or about later ones.
    pub(super) fn is_covered_by(&self, halt: &ListedHalt) -> bool {
        self.digests.contains(&halt.state) || halt.index >= self.index
    }
}

impl Confirmation {
    /// Returns the confirmation of a `host` that has answered the probe.
    pub(super) fn advance(earlier: Option<Self>, host: &ListedHost) -> Self {
        // After an edit of the hook file, the host may have to apply the same index again.
        let unapplied = host.applied_index.map_or(0, |applied| applied + 1);
        let Self::Read(index) = earlier.unwrap_or(Self::Read(host.index.max(unapplied))) else {
            return Self::Applied;
        };

        let has_applied = is_settled(host) || host.applied_index >= Some(index);
        if has_applied && !host.is_held() {
            Self::Applied
        } else {
            Self::Read(index)
        }
    }
}

/// Returns whether `host` has applied its latest change, and neither holds nor waits for a turn.
pub(super) fn is_settled(host: &ListedHost) -> bool {
    // Check `has_turn` too, because `Applied` can be stale after a restore from backup. The cluster
    // then sets `has_turn` until the host reports again.
    host.phase == Phase::Applied && !host.has_turn && host.waits_for.is_none()
}
