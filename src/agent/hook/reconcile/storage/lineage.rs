//! Keeps an older set of a hook's rendered files, so that a rollback can restore the version that
//! last succeeded on all hosts. That version is called *proven*.
//!
//! This host's last good files are not enough, because they may still fail later in the rollout. At
//! its next turn, the host learns which version is proven, and discards the older set unless a
//! rollback needs it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The maximum number of versions of the keys that are remembered for one set of rendered files.
/// Several versions can produce identical files.
const VERSIONS_MAX: usize = 16;

/// The content of each file, in base64.
pub(crate) type Contents = BTreeMap<PathBuf, String>;

/// The data that lets a hook roll back to the files that last succeeded on all hosts. Those may be
/// older than this host's last good files, so one older set of files can be kept. Each set is
/// identified by the versions of the keys that render to it.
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

    /// Records that a successful change has replaced the last good files. Saves the replaced files'
    /// `contents` in `self.earlier`, unless that is already set. A rollback may need them, because
    /// the new files may have succeeded only on this host.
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

    /// Discards `self.earlier`, the rendered files from before this host's last good files, unless
    /// a rollback may need them.
    ///
    /// A rollback may have to restore the key values that last succeeded on all hosts, whose digest
    /// is `state`. So `self.earlier` is kept if it matches those values and the last good files do
    /// not.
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

    /// Returns the files that preceded the hook's last good files, or `None` if they were not kept
    /// for a rollback. The returned `Lineage` lists the versions of the keys that produce the
    /// returned files.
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

/// Extracts the digest of the keys and values from a `View::state` string, which has the form
/// `<values>+<listing>`. The `<listing>` digest is dropped because it also covers empty
/// directories, about which hosts may disagree. See `View::has_values_of`.
fn to_values(state: &str) -> String {
    state.split('+').next().unwrap_or_default().to_owned()
}
