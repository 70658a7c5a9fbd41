//! The choice between the v2 and the v3 API, and the form of their keys.

use serde::{Deserialize, Serialize};

/// The maximum number of path segments in a key, as in the v2 tree.
pub const DEPTH_MAX: usize = 128;

/// The API, and with it the keyspace, of a hook or an announcer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Api {
    #[default]
    V2,
    V3,
}

impl Api {
    /// The names that users write.
    pub const NAMES: [&str; 2] = ["v2", "v3"];

    /// Returns the API of this name.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "v2" => Some(Self::V2),
            "v3" => Some(Self::V3),
            _ => None,
        }
    }

    /// Returns its name.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    /// Returns a key as messages and tables show it.
    pub fn label(self, key: &str) -> String {
        match self {
            Self::V2 => key.to_owned(),
            Self::V3 => format!("v3:{key}"),
        }
    }

    /// Normalizes a user-supplied key, removing trailing slashes. Returns `None` for a v3 key that
    /// is not a valid path, such as `a//b` or `a/../b`.
    ///
    /// Only v2 keys gain a leading slash, because `a` and `/a` are different keys in v3.
    pub fn to_key(self, text: &str) -> Option<String> {
        match (self, text.trim_end_matches('/')) {
            (Self::V2, _) | (Self::V3, "") => Some(format!("/{}", text.trim_matches('/'))),
            (Self::V3, key) => is_clean(key).then(|| key.to_owned()),
        }
    }

    /// Returns whether a user-supplied key is a v3 prefix, which is marked by a trailing slash.
    /// Always false in v2.
    pub fn is_prefix(self, text: &str) -> bool {
        self == Self::V3 && text.ends_with('/')
    }

    /// Returns whether a watch of `watched` sees `key`. In v2, a recursive watch excludes hidden
    /// descendants, whose names start with `_`. `key` must be normalized.
    pub fn watches(self, watched: &str, is_recursive: bool, key: &str) -> bool {
        let below = key.strip_prefix(watched.trim_end_matches('/'));
        let is_visible =
            |rest: &str| rest.starts_with('/') && (self == Self::V3 || !rest.contains("/_"));
        key == watched || is_recursive && below.is_some_and(is_visible)
    }
}

/// Returns whether `key` is a clean path: no NUL, no empty, `.` or `..` segment, and at most `DEPTH_MAX` segments.
/// The leading slash is optional.
pub fn is_clean(key: &str) -> bool {
    let mut names = key.trim_prefix('/').split('/');
    !key.contains('\0')
        && names.clone().count() <= DEPTH_MAX
        && names.all(|name| !matches!(name, "" | "." | ".."))
}
