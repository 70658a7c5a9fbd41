//! Keeps the files that last succeeded on a whole rollout, as a rollback target.
//!
//! A host's last good files were verified only on that host, and may still fail later. So the host also keeps the previous
//! set of files.
//! At the host's next turn, the cluster tells it which set is *proven*, meaning that it succeeded on all hosts.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The number of versions of the keys that are remembered for one set of files.
const VERSIONS_MAX: usize = 16;

/// The content of each file, in base64.
pub(crate) type Contents = BTreeMap<PathBuf, String>;

/// The history of the last good files: the key versions that they were rendered from, and the files that they replaced.
/// Releases before 0.4.0 ignore this history, and drop it when they save.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// The digests of the key values from which the last good files were rendered, newest first.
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

    /// Records that new files have become the last good files. The replaced `contents` are stored
    /// in `earlier`, unless that field is already set.
    pub(crate) fn replace_files(&mut self, contents: Contents) {
        let values = std::mem::take(&mut self.values);
        if self.earlier.is_none() && !values.is_empty() {
            self.earlier = Some(EarlierFiles { values, contents });
        }
    }

    /// Records `state` as a version of the keys from which the last good files are rendered.
    pub(crate) fn add_state(&mut self, state: &str) {
        let values = to_values(state);
        self.values.retain(|known| *known != values);
        self.values.insert(0, values);
        self.values.truncate(VERSIONS_MAX);
    }

    /// Keeps `earlier` only if it is needed to roll back to `state`, the keys that last succeeded
    /// on all hosts. It is not needed if the last good files match `state` too.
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

    /// Returns the lineage and the contents of the files that preceded the last good files, if they were kept.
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

/// Extracts the digest of the key values from a rollout state. All hosts agree on this part; see `View::has_values_of`.
fn to_values(state: &str) -> String {
    state.split('+').next().unwrap_or_default().to_owned()
}
