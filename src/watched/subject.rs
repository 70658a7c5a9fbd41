//! Defines `Subject`, the key or subtree that a hook watches, and normalizes user-supplied keys.
//! This module does no I/O.

use std::fmt;

pub(crate) use crate::api::Api;

/// The maximum number of path segments in a key, as in the v2 tree.
pub(crate) const DEPTH_MAX: usize = 128;

/// The key or subtree that a watch follows. A watch's state file cannot be reused with a different
/// `Subject`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject {
    pub(crate) api: Api,
    pub(crate) key: String,
    pub(crate) recursive: bool,
}

impl Subject {
    /// Returns `self`, followed by a `Subject` for each key in `more`. All have the same `api` and
    /// `recursive` settings.
    pub(crate) fn with_keys(&self, more: &[String]) -> Vec<Self> {
        let keys = [&self.key].into_iter().chain(more).cloned();
        keys.map(|key| Self { key, ..*self }).collect()
    }

    /// Returns whether `key` is among the watched keys. In v2, a recursive watch excludes hidden
    /// descendants, whose names start with `_`. `key` must be normalized.
    pub(crate) fn has_key(&self, key: &str) -> bool {
        let below = key.strip_prefix(self.key.trim_end_matches('/'));
        let is_visible =
            |rest: &str| rest.starts_with('/') && (self.api == Api::V3 || !rest.contains("/_"));
        key == self.key || self.recursive && below.is_some_and(is_visible)
    }

    /// Returns the watched key for display, with the prefix `v3:` if it is a v3 key.
    pub(crate) fn label(&self) -> String {
        self.api.label(&self.key)
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let below = if self.recursive { " (recursive)" } else { "" };
        write!(f, "{}{below}", self.label())
    }
}

impl Api {
    /// Normalizes a user-supplied key, removing trailing slashes. Returns `None` for a v3 key that
    /// is not a valid path, such as `a//b` or `a/../b`.
    ///
    /// Only v2 keys gain a leading slash, because `a` and `/a` are different keys in v3.
    pub(crate) fn to_key(self, text: &str) -> Option<String> {
        match (self, text.trim_end_matches('/')) {
            (Self::V2, _) | (Self::V3, "") => Some(format!("/{}", text.trim_matches('/'))),
            (Self::V3, key) => is_clean(key).then(|| key.to_owned()),
        }
    }

    /// Returns whether a user-supplied key is a v3 prefix, which is marked by a trailing slash.
    /// Always false in v2.
    pub(crate) fn is_prefix(self, text: &str) -> bool {
        self == Self::V3 && text.ends_with('/')
    }
}

/// Returns whether `key` is a clean path: no NUL, no empty, `.` or `..` segment, and at most `DEPTH_MAX` segments.
/// The leading slash is optional.
pub(crate) fn is_clean(key: &str) -> bool {
    let mut names = key.strip_prefix('/').unwrap_or(key).split('/');
    !key.contains('\0')
        && names.clone().count() <= DEPTH_MAX
        && names.all(|name| !matches!(name, "" | "." | ".."))
}
