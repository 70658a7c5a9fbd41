//! Defines `Subject`, the key or subtree that a hook watches, and normalizes user-supplied keys.
//! This module does no I/O.

use std::fmt;

use oxetcd_base::api::Api;

/// The key or subtree that a watch follows. A watch's state file cannot be reused with a different
/// `Subject`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    pub api: Api,
    pub key: String,
    pub recursive: bool,
}

impl Subject {
    /// Returns `self`, followed by a `Subject` for each key in `more`. All have the same `api` and
    /// `recursive` settings.
    pub fn with_keys(&self, more: &[String]) -> Vec<Self> {
        let keys = [&self.key].into_iter().chain(more).cloned();
        keys.map(|key| Self { key, ..*self }).collect()
    }

    /// Returns whether `key` is among the watched keys. In v2, a recursive watch excludes hidden
    /// descendants, whose names start with `_`. `key` must be normalized.
    pub fn has_key(&self, key: &str) -> bool {
        self.api.watches(&self.key, self.recursive, key)
    }

    /// Returns the watched key for display, with the prefix `v3:` if it is a v3 key.
    pub fn label(&self) -> String {
        self.api.label(&self.key)
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let below = if self.recursive { " (recursive)" } else { "" };
        write!(f, "{}{below}", self.label())
    }
}
