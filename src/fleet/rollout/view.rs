//! The types that identify a rollout and a version of its keys.

use serde::{Deserialize, Serialize};

use crate::api::Api;

/// The identity of a rollout: hosts whose hooks have the same name and key take turns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) api: Api,
    pub(crate) key: String,
    pub(crate) hook: String,
}

impl Group {
    /// Formats the rollout's key for display.
    pub(crate) fn label(&self) -> String {
        self.api.label(&self.key)
    }
}

/// A version of a hook's keys, identified by digests of what one host read and rendered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct View {
    /// The store index at which the keys were read. Hosts may read identical values at different indices.
    pub(crate) index: u64,
    /// Two digests: one of the keys and values, and one that also covers directories. See [`View::to_state`].
    pub(crate) state: String,
    /// The digest of the rendered files, which may differ between hosts.
    pub(crate) content: String,
    /// The part of the keys that the host lacks permission to read. The member that receives the
    /// request checks this field and then clears it, so it is never replicated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) gap: Option<Gap>,
}

/// The part of a hook's keys that a host lacks permission to read or watch. The host's digest then
/// differs from that of other hosts, and must not be mistaken for a newer version of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Gap {
    /// The watched v3 key itself is unreadable.
    Key,
    /// Some or all of the keys below the watched key are unreadable.
    Below,
    /// The host has read keys that it cannot watch, so it would not notice their deletion.
    Stale,
}

impl View {
    /// The placeholder digest for a host that has applied no keys from this cluster.
    pub(crate) const NONE: &str = "none";

    /// Returns the placeholder for a host that has applied no keys from this cluster. Its index is
    /// 0, so reporting it neither completes a rollout nor ends a halt.
    pub(crate) fn none() -> Self {
        let [state, content] = [Self::NONE; 2].map(String::from);
        Self {
            state,
            content,
            ..Self::default()
        }
    }

    /// Builds [`View::state`] from two digests: `values` covers the keys that have values, and
    /// `listing` also covers directories. Both are truncated, because a stored digest may have at
    /// most 64 bytes.
    pub(crate) fn to_state(values: &str, listing: &str) -> String {
        format!("{values:.32}+{listing:.31}")
    }

    /// Returns whether both views have the same keys and values. Empty directories are ignored: hosts may disagree
    /// about them, because writing a hidden v2 key creates directories without an event.
    pub(crate) fn has_values_of(&self, other: &Self) -> bool {
        self.state.split('+').next() == other.state.split('+').next()
    }

    /// Returns whether both views have the same values and render the same files.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.has_values_of(other) && self.content == other.content
    }
}
