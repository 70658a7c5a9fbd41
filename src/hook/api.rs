//! The API, and so the keyspace, that a hook follows.

use super::v3::is_clean;
use crate::client::{self, v3};

/// The API of a hook.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Api {
    #[default]
    V2,
    V3,
}

impl Api {
    /// The names that users write.
    pub(crate) const NAMES: [&str; 2] = ["v2", "v3"];

    /// Returns the API of this name.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        match name {
            "v2" => Some(Self::V2),
            "v3" => Some(Self::V3),
            _ => None,
        }
    }

    /// Returns the key that a user has named, without a trailing slash; none if it is a v3 key and not a clean path. In v3,
    /// `a` and `/a` are different keys.
    pub(crate) fn to_key(self, text: &str) -> Option<String> {
        match (self, text.trim_end_matches('/')) {
            (Self::V2, _) | (Self::V3, "") => Some(format!("/{}", text.trim_matches('/'))),
            (Self::V3, key) => is_clean(key).then(|| key.to_owned()),
        }
    }

    /// Returns a key as messages and tables show it.
    pub(crate) fn label(self, key: &str) -> String {
        match self {
            Self::V2 => key.to_owned(),
            Self::V3 => format!("v3:{key}"),
        }
    }
}

/// An error of reading or watching keys.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Client(#[from] client::Error),
    /// Never [`v3::Error::Client`].
    #[error(transparent)]
    V3(v3::Error),
}

impl From<v3::Error> for ReadError {
    fn from(error: v3::Error) -> Self {
        if let v3::Error::Client(error) = error {
            return Self::Client(error);
        }
        Self::V3(error)
    }
}

impl ReadError {
    /// Returns whether events are gone, so that the keys must be listed.
    pub(super) fn needs_listing(&self) -> bool {
        match self {
            Self::Client(error) => error.is_history_cleared(),
            Self::V3(error) => error.is_compacted() || matches!(error, v3::Error::Replaced(_)),
        }
    }

    /// Returns whether the API refused the caller.
    pub(super) fn is_unauthorized(&self) -> bool {
        match self {
            Self::Client(error) => error.is_unauthorized(),
            Self::V3(error) => error.is_unauthorized(),
        }
    }

    /// Returns whether no member can serve the request at present.
    pub(super) fn is_unavailable(&self) -> bool {
        match self {
            Self::Client(error) => matches!(
                error,
                client::Error::NoMember(_) | client::Error::NoResponse { .. }
            ),
            Self::V3(error) => error.is_transient(),
        }
    }

    /// Returns whether the API has refused the request.
    pub(super) fn is_refusal(&self) -> bool {
        match self {
            Self::Client(error) => matches!(error, client::Error::Api(_)),
            Self::V3(error) => !error.is_transient(),
        }
    }
}
