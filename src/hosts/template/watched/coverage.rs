//! Tracks which of a hook's watched keys its etcd user may read, so that unreadable keys are not
//! mistaken for deleted keys.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use oxetcd_client::error_code::{NOT_A_DIRECTORY, NOT_FOUND};
use oxetcd_client::{Client, Error, Get};
use oxetcd_fleet::rollout::Gap;

use super::subject::Subject;

/// The part of a hook's keys that a listing covers, given the user's read permissions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Coverage {
    #[default]
    Whole,
    /// The descendants of the watched v3 key are readable, but the key itself is not. This is
    /// normal for a user whose permission is for the prefix `key/`.
    Prefix,
    /// The watched v3 key and its descendants are both readable, but the hook reads only the
    /// descendants.
    ///
    /// A hook reads a single byte range. A range that covers both `/a` and `/a/...` would also
    /// cover siblings such as `/a-b`, which the user is not allowed to read.
    Below,
    /// Only the watched v3 key is readable, without its descendants.
    Own,
    /// Some descendants of the watched v2 key may be unreadable.
    Part,
}

impl Coverage {
    /// Returns whether to warn that the hook cannot read all of its keys. `Prefix` needs no
    /// warning, because it is normal for a v3 permission to cover `key/` but not `key` itself.
    pub fn is_partial(self) -> bool {
        !matches!(self, Self::Whole | Self::Prefix)
    }

    /// Returns which keys the hook may be missing because of its read permissions: the watched key
    /// itself, or keys below it. Returns `None` if the hook reads them all.
    pub(crate) fn to_gap(self) -> Option<Gap> {
        match self {
            Self::Whole => None,
            Self::Prefix | Self::Below => Some(Gap::Key),
            Self::Own | Self::Part => Some(Gap::Below),
        }
    }

    /// Returns a warning that says which watched keys are hidden from the hook for lack of read
    /// permission. Returns `None` for the normal cases, `Whole` and `Prefix`.
    pub fn describe(self, subject: &Subject) -> Option<String> {
        let key = &subject.key;
        let left_out = match self {
            Self::Whole | Self::Prefix => return None,
            Self::Below => "the value of",
            Self::Own => "every key below",
            Self::Part => {
                let directory = key.trim_end_matches('/');
                return Some(format!(
                    "keys below {key} may be left out: the user may not read all of {directory}/*"
                ));
            }
        };
        Some(format!(
            "{left_out} {key} is left out: the user may not read the whole prefix {key}"
        ))
    }

    /// Filters `missing`, the keys absent from a listing, down to those that the user may not read.
    /// These keys may still exist.
    ///
    /// # Errors
    ///
    /// No member responds.
    pub async fn find_unreadable(
        self,
        client: &Client,
        subject: &Subject,
        mut missing: BTreeSet<String>,
    ) -> Result<BTreeSet<String>, Error> {
        match self {
            Self::Whole => missing.clear(),
            Self::Prefix | Self::Below => missing.retain(|key| *key == subject.key),
            Self::Own => missing.retain(|key| *key != subject.key),
            Self::Part => {
                let mut gone = BTreeSet::new();
                for key in &missing {
                    let mut above = key.match_indices('/').map(|(end, _)| &key[..end]);
                    if above.any(|directory| gone.contains(directory))
                        || is_gone(client, key).await?
                    {
                        gone.insert(key.clone());
                    }
                }
                missing.retain(|key| !gone.contains(key));
            }
        }
        Ok(missing)
    }
}

/// Returns true only if a linearizable read confirms that the v2 key does not exist.
async fn is_gone(client: &Client, key: &str) -> Result<bool, Error> {
    let get = Get {
        quorum: true,
        ..Get::default()
    };
    match client.get(key, &get).await {
        Err(Error::Api(error)) if [NOT_FOUND, NOT_A_DIRECTORY].contains(&error.error_code) => {
            Ok(true)
        }
        Err(error) if !error.is_unauthorized() => Err(error),
        Ok(_) | Err(_) => Ok(false),
    }
}
