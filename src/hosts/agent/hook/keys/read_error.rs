//! A common error type for v2 and v3 reads, classified by how a hook should react.

use oxetcd_client::{Fault, v3};
use oxetcd_template::watched::subject::Subject;

#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Client(#[from] oxetcd_client::Error),
    /// A v3-specific error. [`v3::Error::Client`] is converted to [`Self::Client`] instead.
    #[error(transparent)]
    V3(v3::Error),
    #[error("the keys change too fast to be read from one state")]
    Unsettled,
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
    /// Formats the error. For missing v3 credentials or permissions, adds advice on how to fix it.
    pub fn explain(&self, subject: &Subject) -> String {
        let (kind, key, flag) = if subject.recursive {
            let prefix = format!("{}/", subject.key.trim_end_matches('/'));
            ("prefix", prefix, " --prefix")
        } else {
            ("key", subject.key.clone(), "")
        };

        match self {
            Self::V3(error) if error.is_without_user() => format!(
                "{error}; set ETCDCTL_USERNAME and ETCDCTL_PASSWORD_FILE to a user who may read the {kind} {key:?}"
            ),
            Self::V3(error) if error.is_permission_denied() => {
                // Use a placeholder unless the key is shell-safe, because the operator may paste the suggested command.
                let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
                let is_word = key.chars().all(is_plain) && !key.starts_with('-');
                let word = if is_word { key.as_str() } else { "KEY" };
                format!(
                    "{error} for the {kind} {key:?}; grant it with `etcdctl v3 role grant-permission ROLE read {word}{flag}`"
                )
            }
            Self::Client(error) if error.is_unauthorized() => {
                format!("{error} for {}", subject.key)
            }
            Self::Client(_) | Self::V3(_) | Self::Unsettled => self.to_string(),
        }
    }

    /// Returns whether the event history is no longer available, so that the hook must reread all keys.
    pub(crate) fn needs_listing(&self) -> bool {
        match self {
            Self::Client(error) => error.is_history_cleared(),
            Self::V3(error) => error.is_compacted() || matches!(error, v3::Error::Replaced(_)),
            Self::Unsettled => false,
        }
    }

    /// Returns the oldest index or revision in the member's event history, if the error includes
    /// it.
    pub(crate) fn oldest_index(&self) -> Option<u64> {
        match self {
            Self::Client(error @ oxetcd_client::Error::Api(api)) if error.is_history_cleared() => {
                // Parse the index from the error's cause, which ends with `[OLDEST/REQUESTED]`.
                let (_, indices) = api.cause.rsplit_once('[')?;
                indices.split_once('/')?.0.parse().ok()
            }
            Self::V3(v3::Error::Compacted(revision)) => (*revision).try_into().ok(),
            Self::Client(_) | Self::V3(_) | Self::Unsettled => None,
        }
    }

    pub(crate) fn is_unauthorized(&self) -> bool {
        match self {
            Self::Client(error) => error.is_unauthorized(),
            Self::V3(error) => error.is_unauthorized(),
            Self::Unsettled => false,
        }
    }

    /// Returns whether the error means that the cluster is temporarily unavailable.
    pub(crate) fn is_unavailable(&self) -> bool {
        match self {
            Self::Client(error) => error.fault() == Fault::Unavailable,
            Self::V3(error) => error.is_transient(),
            Self::Unsettled => false,
        }
    }

    /// Returns whether a member has rejected the request, as opposed to a failure such as a lost
    /// connection.
    pub(super) fn is_refusal(&self) -> bool {
        match self {
            Self::Client(error) => matches!(error, oxetcd_client::Error::Api(_)),
            Self::V3(error) => !error.is_transient(),
            Self::Unsettled => false,
        }
    }
}
