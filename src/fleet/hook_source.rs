//! The state of a host that takes hooks from keys.

use serde::{Deserialize, Serialize};

use crate::api::Api;

/// The name under which reports and outcomes list the loading of hooks from keys.
pub(crate) const SOURCE_NAME: &str = "hooks-from";

/// The state of a host's `hooks-from`, as the host reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HookSource {
    pub(crate) api: Api,
    /// The prefixes, without a final slash.
    pub(crate) prefixes: Vec<String>,
    /// The index up to which the hooks in the same report reflect the keys.
    pub(crate) index: u64,
    /// The reason why the host takes no further change of the keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fault: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) rejected: Vec<RejectedHook>,
}

/// A key whose present value a host does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RejectedHook {
    pub(crate) key: String,
    /// The index or revision of its last write.
    pub(crate) index: u64,
    pub(crate) kind: Rejection,
    /// The details, without the key. For a shadowed hook, the path of the local one.
    pub(crate) reason: String,
}

/// The cause of a [`RejectedHook`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Rejection {
    Invalid,
    /// Another key has a hook of the same name.
    Duplicate,
    /// The host has a local hook of the same name.
    Shadowed,
    /// Its author is not proven, or the cause is one of a later release.
    #[serde(other)]
    Refused,
}

impl RejectedHook {
    /// Returns a text such as `invalid hook: line 3: unknown key`.
    pub(crate) fn explain(&self) -> String {
        let verdict = match self.kind {
            Rejection::Invalid => "invalid hook",
            Rejection::Duplicate => "duplicate hook",
            Rejection::Shadowed => "shadowed by a local hook",
            Rejection::Refused => "refused",
        };
        format!("{verdict}: {}", self.reason)
    }
}
