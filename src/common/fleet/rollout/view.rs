//! The types that identify a rollout and a version of its keys.

use serde::{Deserialize, Serialize};

use oxetcd_base::access::site_layout;
use oxetcd_base::api::Api;

/// The end of a state that [`View::mark_replacement`] has marked. It stands in for the digest of directories.
const REPLACEMENT_MARK: &str = "+replaced";

/// The identifier of a rollout. Hosts take part in the same rollout if their hooks have the same
/// name and key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Group {
    pub api: Api,
    pub key: String,
    pub hook: String,
}

impl Group {
    pub fn new(api: Api, key: &str, hook: &str) -> Self {
        Self {
            api,
            key: key.to_owned(),
            hook: hook.to_owned(),
        }
    }

    /// Returns the rollout of a site's service.
    pub fn of_service(site: &str, service: &str) -> Self {
        Self {
            api: Api::V2,
            key: site_layout::service_prefix(site, service),
            hook: service.to_owned(),
        }
    }

    /// Returns the name of a site if this rollout has the key and the name of one of its services.
    pub fn to_site(&self) -> Option<&str> {
        let (site, service) = site_layout::parse_service_prefix(&self.key)?;
        (self.api == Api::V2 && service == self.hook).then_some(site)
    }

    /// Returns the rollout's key for display, prefixed with `v3:` if it is a v3 key.
    pub fn label(&self) -> String {
        self.api.label(&self.key)
    }
}

/// A version of a hook's keys as one host saw it, identified by digests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The store index at which the keys were read. Hosts may read identical values at different indices.
    pub index: u64,
    /// Two digests of the keys and their values, joined by `+`. The first ignores directories, and
    /// the second includes their names.
    pub state: String,
    /// The digest of the rendered files and of the hook settings that can make a run fail, such as
    /// the command and its timeout. It can differ between hosts that have read the same keys.
    pub content: String,
    /// The part of the keys that the host lacks permission to read. The member that receives the
    /// host's request checks this field and then clears it, so it is never replicated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gap: Option<Gap>,
}

/// The part of a hook's keys that a host lacks permission to read or watch.
///
/// A host with a gap computes a different digest of the keys than other hosts do. It reports the
/// gap, so that the cluster does not mistake that digest for a new change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Gap {
    /// The watched v3 key itself is unreadable.
    Key,
    /// Some or all of the keys below the watched key are unreadable.
    Below,
    /// The host's copy of the keys could be outdated, for one of two reasons:
    ///
    /// - The host keeps old values of keys that it is no longer allowed to read.
    /// - The host can read only part of the watched directory, so it gets no event if the whole
    ///   directory is deleted.
    Stale,
}

impl View {
    /// The placeholder that a host reports instead of a digest if it has applied no keys from this
    /// cluster.
    pub const NONE: &str = "none";

    /// The placeholder for the keys of a change that began before its hook took turns. It matches no
    /// real keys.
    pub const UNKNOWN: &str = "unknown";

    /// Returns the placeholder for a host that has applied no keys from this cluster. Its index is
    /// 0, so reporting it neither completes a rollout nor ends a halt.
    pub fn none() -> Self {
        let [state, content] = [Self::NONE; 2].map(String::from);
        Self {
            state,
            content,
            ..Self::default()
        }
    }

    /// Returns whether this is the version of a change that began before its hook took turns.
    pub fn predates_turns(&self) -> bool {
        self.state == Self::UNKNOWN
    }

    /// Builds [`View::state`] from two digests of the watched keys, one computed without
    /// directories (`values`) and one with them (`listing`). Truncates both, because the cluster
    /// limits the result to 64 bytes.
    pub fn to_state(values: &str, listing: &str) -> String {
        format!("{values:.32}+{listing:.31}")
    }

    /// Marks a version in which a key with a TTL or a lease has replaced a permanent one. The state then
    /// equals that without the key, but says nothing about the new value.
    pub fn mark_replacement(&mut self) {
        let values = self.state.split('+').next().unwrap_or_default();
        self.state = format!("{values}{REPLACEMENT_MARK}");
    }

    pub fn has_replacement(&self) -> bool {
        self.state.ends_with(REPLACEMENT_MARK)
    }

    /// Returns whether both versions have the same keys and values, ignoring empty directories.
    pub fn has_values_of(&self, other: &Self) -> bool {
        // Skip the digest after `+`, which covers directories. A host can miss a new directory:
        // writing a hidden v2 key such as `/a/_b` creates `/a` without a watch event.
        self.state.split('+').next() == other.state.split('+').next()
    }

    /// Returns whether both versions have the same values, rendered files and hook settings.
    pub fn is_like(&self, other: &Self) -> bool {
        self.has_values_of(other) && self.content == other.content
    }
}
