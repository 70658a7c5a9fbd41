//! Keeps the files that last succeeded on all hosts of a rollout, as a rollback target.
//!
//! A host's most recent good files were verified only on that host, and may still fail later. So
//! the host also keeps the previous set of files. At the host's next turn, the cluster tells it
//! which of the two sets has succeeded on all hosts. That set is called *proven*.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The maximum number of key versions remembered as having rendered the same files.
const VERSIONS_MAX: usize = 16;

/// The content of each file, in base64.
pub(crate) type Contents = BTreeMap<PathBuf, String>;

/// The history of the last good files: the key versions that they were rendered from, and the files
/// that they replaced. Releases older than 0.4.0 ignore this history, and drop it when they save.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// A digest for each version of the keys that rendered to the last good files, newest first.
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

    /// Records that the keys with the digest `state` render the last good files.
    pub(crate) fn add_state(&mut self, state: &str) {
        let values = to_values(state);
        self.values.retain(|known| *known != values);
        self.values.insert(0, values);
        self.values.truncate(VERSIONS_MAX);
    }

    /// Drops the older set of files in `earlier`, unless a rollback to `state` needs it. `state` is
    /// the digest of the keys that last succeeded on all hosts.
    ///
    /// The older files are needed only if they were rendered from `state` and the last good files
    /// were not.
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

    /// Returns the history and contents of the set of files that the last good files replaced, or
    /// `None` if that set was not kept.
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

/// Returns the first of the two digests in a `View::state` string. It covers only keys with values,
/// so all hosts agree on it; see `View::has_values_of`.
fn to_values(state: &str) -> String {
    state.split('+').next().unwrap_or_default().to_owned()
}
