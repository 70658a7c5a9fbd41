//! Keeps the files that last succeeded on all hosts of a rollout, as a rollback target.
//!
//! Files that have passed verification on one host may still fail later, so the host keeps an older
//! version too. At its next turn, the host learns which version is *proven*, meaning that it has
//! succeeded on all hosts. The host then discards the older version if no rollback needs it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The maximum number of versions of the keys that are remembered for one set of rendered files.
/// Several versions can produce identical files.
const VERSIONS_MAX: usize = 16;

/// The content of each file, in base64.
pub(crate) type Contents = BTreeMap<PathBuf, String>;

/// The versions of the keys that produce a hook's last good files, and optionally one older set of
/// files to roll back to.
///
/// Releases older than 0.4.0 ignore this data, and drop it when they save.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// The digest of each version of the keys that renders to the last good files, newest first.
    values: Vec<String>,
    earlier: Option<EarlierFiles>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct EarlierFiles {
    values: Vec<String>,
    contents: Contents,
}

impl Lineage {
    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Records that the last good files were replaced. Keeps their old `contents` for a later
    /// rollback, unless an even earlier version is already kept.
    pub(crate) fn replace_files(&mut self, contents: Contents) {
        let values = std::mem::take(&mut self.values);
        if self.earlier.is_none() && !values.is_empty() {
            self.earlier = Some(EarlierFiles { values, contents });
        }
    }

    /// Records another version of the keys that renders to the last good files. `state` is the
    /// digest of that version.
    pub(crate) fn add_state(&mut self, state: &str) {
        let values = to_values(state);
        self.values.retain(|known| *known != values);
        self.values.insert(0, values);
        self.values.truncate(VERSIONS_MAX);
    }

    /// Discards `self.earlier`, an older set of rendered files, unless a rollback needs them.
    ///
    /// A rollback may have to restore the version of the keys that last succeeded on all hosts.
    /// `state` is the digest of that version. The older files are needed if they match that
    /// version, and this host's last good files do not.
    pub(crate) fn keep_proven(&mut self, state: Option<&str>) {
        let is_proven =
            |values: &[String]| state.is_some_and(|state| values.contains(&to_values(state)));

        let has_proven_predecessor = self
            .earlier
            .as_ref()
            .is_some_and(|earlier| is_proven(&earlier.values));
        if is_proven(&self.values) || !has_proven_predecessor {
            self.earlier = None;
        }
    }

    /// Returns the older set of files that was kept for a rollback, with a `Lineage` that records
    /// which versions of the keys produce those files. Returns `None` if no older set was kept.
    pub(crate) fn into_earlier(self) -> Option<(Self, Contents)> {
        let EarlierFiles { values, contents } = self.earlier?;
        Some((
            Self {
                values,
                earlier: None,
            },
            contents,
        ))
    }
}

/// Returns the first of the two digests in a `View::state` string. Unlike the second digest, it
/// ignores empty directories, about which hosts may disagree. See `View::has_values_of`.
fn to_values(state: &str) -> String {
    state.split('+').next().unwrap_or_default().to_owned()
}
