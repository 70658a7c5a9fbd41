//! Defines the records of the audit log, with their retention classes and size limits.

use std::collections::BTreeSet;

use oxetcd_base::access::{Author, Principal};
use oxetcd_base::api::Api;
use oxetcd_fleet::change_details::{EventStatus, Omissions};
use oxetcd_fleet::history::{ByteString, KeyDiff, SITE_BYTES_MAX, WantedKeys};

use crate::encoding::hash;

/// Maximum total size of the keys and values in one record.
pub(super) const RECORD_BYTES_MAX: usize = 16 << 20;

/// Maximum total size of the keys and values in the record of an apply, from cluster version 8 on.
/// It has room for the old and the new version of the largest site.
pub(super) const LARGE_RECORD_BYTES_MAX: usize = 2 * SITE_BYTES_MAX + (4 << 20);

/// A category of audit records. Each category has its own retention limits, so that a flood of
/// ordinary records cannot evict the records of more privileged actions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum RecordClass {
    #[default]
    Keys,
    Administration,
    /// Administrative actions that do not require root:
    ///
    /// - Enrolling or rebooting a host.
    /// - Adding a key prefix to the audit log through `etcdctl apply`.
    Routine,
}

/// A change of keys, or an administrative action.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AuditRecord {
    pub(super) class: RecordClass,
    pub(super) id: u64,
    pub(super) author: Author,
    pub(super) action: String,
    /// The target of `action`, such as a role, a host, or a directory whose TTL was set.
    pub(super) subject: String,
    pub(super) message: String,
    pub(super) file: String,
    pub(super) api: Api,
    pub(super) index: u64,
    pub(super) undoes: Option<u64>,
    /// The key prefixes that an `etcdctl apply` covers. The record of an undo has the same prefixes
    /// as the change that it reverts. An apply of a single key has none.
    pub(super) prefixes: Vec<String>,
    /// Whether some changed keys were left out to keep the record within [`RECORD_BYTES_MAX`].
    pub(super) is_truncated: bool,
    pub(super) keys: Vec<KeyDiff>,
    /// The v2 index or v3 revision just before this change of keys. It is stored from cluster
    /// version 6 on.
    pub(super) since: Option<u64>,
    /// The principal whose permissions are used to undo the change automatically if its rollout fails.
    pub(super) undo_as: Option<Principal>,
    /// The keys whose previous value was written by an authenticated author.
    ///
    /// Hosts accept a hook definition only from such an author. An undo uses this set to decide
    /// which of the restored values can count as authenticated.
    pub(super) proven_before: BTreeSet<ByteString>,
    /// The host that tries the change first. It is stored from cluster version 7 on.
    pub(super) first: Option<String>,
    /// The topmost v2 directory that the write of a single key has created. An undo removes it again,
    /// unless it has other keys by then.
    pub(super) created_directory: Option<String>,
    /// The keys that an undo of this write cannot restore, or that this undo has not restored. Empty
    /// below cluster version 11.
    pub(super) omissions: Omissions,
    /// The results of the event hooks that a client has waited for, sorted by host and hook. Empty
    /// below cluster version 11.
    pub(super) events: Vec<EventStatus>,
}

impl RecordClass {
    pub(super) const ALL: [Self; 3] = [Self::Keys, Self::Administration, Self::Routine];

    /// Returns the size that the records of this class may have together. The largest change of keys
    /// has `record_bytes_max`, and is kept beside its undo.
    pub(super) fn bytes_max(self, record_bytes_max: usize) -> usize {
        match self {
            Self::Keys => 2 * record_bytes_max,
            Self::Administration | Self::Routine => 4 << 20,
        }
    }
}

impl AuditRecord {
    /// The action of the record of the permanent keys that have expired with their directory.
    pub(super) const EXPIRY: &str = "expire";

    /// Returns a digest of the keyspace and the names of the keys.
    pub(super) fn digest_keys(&self) -> u64 {
        self.keys.iter().fold(self.api as u64, |digest, diff| {
            hash::numbers([digest, hash::bytes(&diff.key)])
        })
    }

    pub(super) fn is_apply(&self) -> bool {
        self.action == "apply"
    }

    /// Returns whether no further write belongs to this change. A single key whose writer does not
    /// wait may be one of several in a script.
    pub(super) fn is_whole(&self) -> bool {
        let has_all_keys = !self.prefixes.is_empty() || self.file == WantedKeys::AWAITED;
        self.undoes.is_some() || self.is_apply() && has_all_keys
    }

    /// Returns whether the record omits some of the change's keys or values.
    pub(super) fn is_partial(&self) -> bool {
        self.is_truncated || !self.keys.iter().all(has_values)
    }
}

pub(super) fn has_values(diff: &KeyDiff) -> bool {
    diff.before.is_some() || diff.after.is_some()
}

/// Returns the size of one key's change, as counted against [`RECORD_BYTES_MAX`].
pub(super) fn weigh(diff: &KeyDiff) -> usize {
    let values = diff.before.iter().chain(&diff.after);
    16 + diff.key.len() + values.map(|value| value.len()).sum::<usize>()
}
