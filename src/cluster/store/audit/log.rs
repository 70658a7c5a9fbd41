//! Stores the audit log: its records, and the key prefixes whose changes it records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdSet, Vector};

use oxetcd_base::access::Author;
use oxetcd_base::api::Api;
use oxetcd_fleet::history::{AppliedChange, KeyDiff};

use super::codec;
use super::prefixes::{PrefixSet, is_at_or_below, list_ancestors};
use super::proofs::Proofs;
use super::record::{AuditRecord, LARGE_RECORD_BYTES_MAX, RECORD_BYTES_MAX, RecordClass};
use super::removals::DroppedRemovals;
use super::tracked::Tracked;
use super::uploads::Uploads;
use super::watched::{Recorded, Watched};
use crate::encoding::hash;
use crate::migrate::{Feature, Rule};
use crate::{CommandId, Store};

/// The position in [`AuditLog::queues`] of the changes of keys that have outlasted their window.
pub(super) const RETAINED: usize = RecordClass::ALL.len();

/// The maximum number of prefixes that the audit log tracks in each keyspace.
///
/// The log also records which `etcdctl apply` file manages each prefix. Those records have the same
/// limit, and so have the keys that it tracks singly.
pub(super) const PREFIXES_MAX: usize = 4096;

/// The number of recent `HistoryCommand`s, such as applies and undos, whose results are kept so
/// that a retry is not executed again.
const RESULTS_MAX: usize = 4096;

/// Audit records of one `RecordClass`, ordered by ID. They are stored encoded, so that the
/// log's size limit also bounds their memory use.
#[derive(Clone, Default)]
pub(super) struct RecordQueue {
    pub(super) records: Vector<(u64, Bytes)>,
    pub(super) bytes: usize,
    pub(super) hash: u64,
}

/// The keys file that was last applied to a prefix, and the index or revision right after it was applied.
#[derive(Clone)]
pub(super) struct PrefixOwner {
    pub(super) file: String,
    pub(super) index: u64,
}

/// The audit log's per-prefix settings for one keyspace: whether changes are recorded, whether
/// values are secret, and which keys file was last applied.
#[derive(Clone, Default)]
pub(super) struct KnownPrefixes {
    pub(super) tracked: Tracked,
    pub(super) owners: BTreeMap<String, PrefixOwner>,
    /// The prefixes to which a keys file with `secret: true` has been applied, and the keys that
    /// were written with `--secret`.
    pub(super) secret: PrefixSet,
}

/// The audit settings of key prefixes, and the results of recent commands. The results are kept to
/// recognize retries.
#[derive(Clone, Default)]
pub(super) struct AuditHead {
    /// The audit settings of key prefixes, such as whether their changes are recorded. There is one
    /// element per keyspace, indexed by [`Api`].
    pub(super) prefixes: [KnownPrefixes; 2],
    /// The idempotency tokens and results of recent commands, oldest first.
    pub(super) results: Vector<([u64; 2], AppliedChange)>,
    /// The sites whose assignments were last written or removed by an apply or an undo, later than
    /// any restore. Empty below cluster version 7.
    pub(super) deliberate_sites: BTreeSet<String>,
}

/// The replicated history of who changed keys and cluster settings. A clone is cheap.
#[derive(Clone, Default)]
pub(crate) struct AuditLog {
    pub(super) last_id: u64,
    pub(super) head: Arc<AuditHead>,
    /// The audit records: the window of each [`RecordClass`], and then the retained changes. Each
    /// queue has its own limits.
    pub(super) queues: Arc<[RecordQueue; 4]>,
    /// The ID of the newest change that was ever retained, or 0. All changes of keys in the window
    /// have higher IDs.
    pub(super) last_retained: u64,
    /// The digest of the keys and the ID of each change of keys in `queues`, from which it is derived.
    pub(super) changes_by_keys: OrdSet<(u64, u64)>,
    /// The keys that state hooks watch, indexed by [`Api`]. Empty below cluster version 11.
    pub(super) watched: Arc<[Watched; 2]>,
    /// The removals in the dropped changes, indexed by [`Api`]. Empty below cluster version 10.
    pub(super) dropped_removals: Arc<[DroppedRemovals; 2]>,
    /// The keys whose values were written by an authenticated caller. There is one set per
    /// keyspace, at index `api as usize`.
    pub(super) proofs: [Proofs; 2],
    pub(super) uploads: Uploads,
}

impl RecordQueue {
    pub(super) fn pop(&mut self) -> Option<(u64, Bytes)> {
        let (id, oldest) = self.records.pop_front()?;
        self.subtract(&oldest);
        Some((id, oldest))
    }

    /// Removes the records whose ID does not satisfy `is_kept`.
    pub(super) fn retain(&mut self, is_kept: impl Fn(u64) -> bool) {
        for (id, encoded) in std::mem::take(&mut self.records) {
            if is_kept(id) {
                self.records.push_back((id, encoded));
            } else {
                self.subtract(&encoded);
            }
        }
    }

    fn add(&mut self, encoded: &[u8]) {
        self.bytes += encoded.len();
        self.hash = self.hash.wrapping_add(hash::bytes(encoded));
    }

    fn subtract(&mut self, encoded: &[u8]) {
        self.bytes -= encoded.len();
        self.hash = self.hash.wrapping_sub(hash::bytes(encoded));
    }
}

impl AuditLog {
    #[inline]
    pub(super) fn tracked(&self, api: Api) -> &Tracked {
        &self.head.prefixes[api as usize].tracked
    }

    /// Returns whether `key`, or a prefix of it, is marked as secret.
    pub(super) fn is_marked(&self, api: Api, key: &[u8]) -> bool {
        let secret = &self.head.prefixes[api as usize].secret;
        secret.find(&[key, b"/"].concat()).is_some()
    }

    #[inline]
    pub(super) fn recorded(&self, api: Api) -> Recorded<'_> {
        Recorded {
            tracked: self.tracked(api),
            watched: &self.watched[api as usize],
        }
    }

    pub(super) fn watched_mut(&mut self, api: Api) -> &mut Watched {
        &mut Arc::make_mut(&mut self.watched)[api as usize]
    }

    pub(super) fn prefixes_mut(&mut self, api: Api) -> &mut KnownPrefixes {
        &mut Arc::make_mut(&mut self.head).prefixes[api as usize]
    }

    /// Returns whether a record was ever added. Until then, the audit log is left out of snapshots
    /// and of the store's hash.
    pub(super) fn is_used(&self) -> bool {
        self.last_id > 0
    }

    /// Adds a new record, together with its encoding.
    pub(super) fn insert(&mut self, record: &AuditRecord, encoded: Bytes) {
        if record.class == RecordClass::Keys {
            self.changes_by_keys
                .insert((record.digest_keys(), record.id));
        }
        self.push(record.class, record.id, encoded);
    }

    /// Replaces the stored record that has the ID of `record`. Its keys must have the same names.
    pub(super) fn replace(&mut self, record: &AuditRecord) {
        for queue in Arc::make_mut(&mut self.queues) {
            let found = queue
                .records
                .binary_search_by_key(&record.id, |(id, _)| *id);
            if let Ok(position) = found {
                let encoded = codec::encode_record(record);
                queue.add(&encoded);
                let (_, old) = queue.records.set(position, (record.id, encoded));
                queue.subtract(&old);
            }
        }
    }

    /// Appends an encoded record to the window of `class`, or to the retained changes if its ID
    /// belongs there.
    pub(super) fn push(&mut self, class: RecordClass, id: u64, encoded: Bytes) {
        let position = if class == RecordClass::Keys && id <= self.last_retained {
            RETAINED
        } else {
            class as usize
        };

        let queue = &mut Arc::make_mut(&mut self.queues)[position];
        queue.add(&encoded);
        queue.records.push_back((id, encoded));
    }

    /// Returns the encoded records whose ID is higher than `after`, oldest first.
    pub(super) fn list_after(&self, after: u64) -> Vec<&(u64, Bytes)> {
        let newest_first = self.queues.iter().map(|queue| queue.records.iter().rev());
        let mut found: Vec<_> = newest_first
            .flat_map(|records| records.take_while(move |(id, _)| *id > after))
            .collect();
        found.sort_by_key(|(id, _)| *id);
        found
    }

    pub(super) fn find(&self, id: u64) -> Option<AuditRecord> {
        self.queues.iter().find_map(|RecordQueue { records, .. }| {
            let position = records.binary_search_by_key(&id, |(id, _)| *id).ok()?;
            codec::decode_record(&records.get(position)?.1).ok()
        })
    }

    /// Stops auditing the keys at and below `prefix`, and erases their values from all audit
    /// records.
    pub(super) fn untrack(&mut self, api: Api, prefix: &str) {
        let known = self.prefixes_mut(api);
        known.tracked.remove_within(prefix);
        known.remove_owners(prefix);
        self.watched_mut(api).exclude(prefix);

        let class = RecordClass::Keys;
        let queues = Arc::make_mut(&mut self.queues);
        let retained = std::mem::take(&mut queues[RETAINED]);
        let window = std::mem::take(&mut queues[class as usize]);
        for (id, mut encoded) in retained.records.into_iter().chain(window.records) {
            let is_affected = |diff: &KeyDiff| is_at_or_below(&diff.key, prefix);
            if let Ok(mut record) = codec::decode_record(&encoded)
                && record.api == api
                && record.keys.iter().any(is_affected)
            {
                for diff in record.keys.iter_mut().filter(|diff| is_affected(diff)) {
                    diff.before = None;
                    diff.after = None;
                }
                encoded = codec::encode_record(&record);
            }
            self.push(class, id, encoded);
        }
    }

    pub(super) fn keep_result(&mut self, token: [u64; 2], result: AppliedChange) {
        let results = &mut Arc::make_mut(&mut self.head).results;
        results.push_back((token, result));
        if results.len() > RESULTS_MAX {
            results.pop_front();
        }
    }
}

impl KnownPrefixes {
    /// Returns the name of the keys file that `etcdctl apply` last applied to a prefix of `key`.
    ///
    /// `modified` is the index of the key's last write. Returns `None` if that write came after the
    /// apply.
    pub(super) fn find_file(&self, key: &str, modified: u64) -> Option<&str> {
        let owner = list_ancestors(key).find_map(|prefix| self.owners.get(prefix))?;
        (modified <= owner.index).then_some(owner.file.as_str())
    }

    /// Records that `owner`, a file given to `etcdctl apply`, manages the keys below `prefixes`.
    /// Owners are remembered for at most [`PREFIXES_MAX`] prefixes, and the oldest are dropped
    /// first.
    pub(super) fn set_owner(&mut self, prefixes: &[String], owner: &PrefixOwner) {
        for prefix in prefixes {
            self.remove_owners(prefix);
            self.owners.insert(prefix.clone(), owner.clone());
        }

        if self.owners.len() > PREFIXES_MAX {
            let mut owners: Vec<_> = std::mem::take(&mut self.owners).into_iter().collect();
            owners.sort_by_key(|(_, owner)| owner.index);
            self.owners = owners.into_iter().rev().take(PREFIXES_MAX).collect();
        }
    }

    fn remove_owners(&mut self, prefix: &str) {
        // Select the entries that start with `<prefix>/`. The range ends at `<prefix>0`, because
        // `0` follows `/` in ASCII.
        let within = (self.owners).range(format!("{prefix}/")..format!("{prefix}0"));
        let within: Vec<String> = within.map(|(inner, _)| inner.clone()).collect();
        for inner in within.iter().map(String::as_str).chain([prefix]) {
            self.owners.remove(inner);
        }
    }
}

impl Store {
    /// Returns the ID of the newest audit record, or 0 if there is none.
    pub fn last_change_id(&self) -> u64 {
        self.audit.last_id
    }

    pub fn count_audit_bytes(&self) -> usize {
        self.audit.queues.iter().map(|queue| queue.bytes).sum()
    }

    /// Returns the maximum total size of the keys and values in the record of an apply.
    pub(super) fn record_bytes_max(&self) -> usize {
        if self.accepts(Feature::LargeApplies) {
            LARGE_RECORD_BYTES_MAX
        } else {
            RECORD_BYTES_MAX
        }
    }

    /// Appends a record to the audit log, and returns its new ID. Stamps the record with the
    /// current index or revision.
    pub(super) fn append_record(&mut self, mut record: AuditRecord) -> u64 {
        if !self.audit.is_used() {
            self.audit.last_id = self.count_ids_before_recovery();
        }
        self.audit.last_id += 1;

        record.id = self.audit.last_id;
        record.index = self.position_in(record.api);
        if !self.follows(Rule::RecordsKeepSince) {
            record.since = None;
        }

        let encoded = codec::encode_record(&record);
        self.audit.insert(&record, encoded);
        self.evict_records(record.class);
        record.id
    }

    /// Returns the author for a command's audit record. If `author` is missing or has no name, uses
    /// the member that proposed the command, or `cluster` if that member is unknown.
    pub(super) fn resolve_author(&self, author: Option<&Author>, id: Option<CommandId>) -> Author {
        let now = || Author::of_member(self.read_wall_clock() / 1_000_000_000);
        let mut author = author.map_or_else(now, Author::clone);
        if author.by.is_empty() {
            author.by = match id.and_then(|id| self.member(id.member)) {
                Some(member) => format!("member {}", member.name),
                None => "cluster".to_owned(),
            };
        }
        author
    }
}
