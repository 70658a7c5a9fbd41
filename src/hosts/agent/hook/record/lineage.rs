//! Keeps an older set of a hook's rendered files, so that a rollback can restore the version that
//! last succeeded on all hosts. That version is called *proven*.
//!
//! The files that last succeeded on this host are not always proven, because the same change may
//! still fail on another host. At its next turn, this host learns which version is proven, and
//! discards the older set unless a rollback needs it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The maximum number of versions of the keys that are remembered for one set of rendered files.
/// Several versions can produce identical files.
const VERSIONS_MAX: usize = 16;

/// The content of each file, in base64.
pub(crate) type Contents = BTreeMap<PathBuf, String>;

/// The data that lets a hook roll back to the files that last succeeded on all hosts.
///
/// A change that has succeeded on this host can still fail on another, so `earlier` keeps the older
/// files for that case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// Digests of the key values that produced the last good files, newest first. There can be
    /// several (up to `VERSIONS_MAX`), because a key change may leave the rendered files unchanged.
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

    /// Records that a change has succeeded on this host. `contents` holds the files as they were
    /// before the change. A rollback needs them if the change later fails on another host.
    pub(crate) fn replace_files(&mut self, contents: Contents) {
        let values = std::mem::take(&mut self.values);
        // Do not overwrite files saved by an earlier change. A rollback must return to the version
        // that last succeeded on all hosts, not just on this one.
        if self.earlier.is_none() && !values.is_empty() {
            self.earlier = Some(EarlierFiles { values, contents });
        }
    }

    /// Records that the last good files can be rendered from the key values whose digest is
    /// `state`.
    ///
    /// The digest is later used to tell whether those files belong to a change that succeeded on
    /// all hosts.
    pub(crate) fn add_state(&mut self, state: &str) {
        let values = to_values(state);
        self.values.retain(|known| *known != values);
        self.values.insert(0, values);
        self.values.truncate(VERSIONS_MAX);
    }

    /// Keeps `self.earlier` only if a rollback needs those files to return to `state`.
    ///
    /// `state` is the digest of the key values that last succeeded on all hosts.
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

    /// Returns the older files that were kept for a rollback, if any. The returned `Lineage`
    /// identifies the key values from which they were rendered.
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

/// Returns the digest of the keys and values, which is the part of `state` before the `+`. The part
/// after the `+` also covers empty directories, on which hosts can disagree.
fn to_values(state: &str) -> String {
    state.split('+').next().unwrap_or_default().to_owned()
}
