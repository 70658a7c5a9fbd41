//! One record of the audit log.

use std::collections::BTreeSet;

use crate::access::{Author, Principal};
use crate::api::Api;
use crate::fleet::history::{ByteString, KeyDiff};

/// The size of the keys and values of one record.
pub(super) const RECORD_BYTES_MAX: usize = 16 << 20;

/// A kind of records with bounds of its own, so that no caller can push out the records of one with more rights.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum RecordClass {
    #[default]
    Keys,
    Administration,
    /// Administration that needs less than root: enrolments, reboots, and the tracking that an apply begins.
    Routine,
}

/// A change of keys, or an administrative action.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AuditRecord {
    pub(super) class: RecordClass,
    pub(super) id: u64,
    pub(super) author: Author,
    pub(super) action: String,
    /// The object of an administrative action, or the directory that has got a TTL.
    pub(super) subject: String,
    pub(super) message: String,
    pub(super) file: String,
    pub(super) api: Api,
    pub(super) index: u64,
    pub(super) undoes: Option<u64>,
    /// The prefixes of an apply, or of the apply that an undo takes back.
    pub(super) prefixes: Vec<String>,
    /// Whether keys are missing, because of [`RECORD_BYTES_MAX`].
    pub(super) is_truncated: bool,
    pub(super) keys: Vec<KeyDiff>,
    /// The index or revision before a change of keys. It is stored from cluster version 6 on.
    pub(super) since: Option<u64>,
    /// The caller with whose rights the change is undone if it fails.
    pub(super) undo_as: Option<Principal>,
    /// The keys whose earlier values had a proof of their author, which an undo restores.
    pub(super) proven_before: BTreeSet<ByteString>,
}

impl RecordClass {
    pub(super) const ALL: [Self; 3] = [Self::Keys, Self::Administration, Self::Routine];

    pub(super) fn bytes_max(self) -> usize {
        match self {
            Self::Keys => 2 * RECORD_BYTES_MAX,
            Self::Administration | Self::Routine => 4 << 20,
        }
    }
}

impl AuditRecord {
    pub(super) fn is_apply(&self) -> bool {
        self.action == "apply"
    }

    /// Returns whether keys or values are missing.
    pub(super) fn is_partial(&self) -> bool {
        self.is_truncated || !self.keys.iter().all(has_values)
    }
}

pub(super) fn has_values(diff: &KeyDiff) -> bool {
    diff.before.is_some() || diff.after.is_some()
}

/// Returns the bytes that a key counts for in a record.
pub(super) fn weigh(diff: &KeyDiff) -> usize {
    let values = diff.before.iter().chain(&diff.after);
    16 + diff.key.len() + values.map(|value| value.len()).sum::<usize>()
}
