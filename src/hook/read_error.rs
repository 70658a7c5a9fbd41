//! The errors of both APIs, as hooks tell them apart.

use crate::client::{self, v3};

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
