//! Lets the rollout coordinator query the audit log for key changes, and automatically undo a
//! change whose rollout failed.

use std::sync::Arc;

use bytes::Bytes;

use oxetcd_base::access::Principal;
use oxetcd_base::api::Api;
use oxetcd_fleet::history::{ByteString, ChangeRefusal, KeyDiff, UndoRequest};
use oxetcd_fleet::rollout::KeyScope;
use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange, UndoObjection, ValueChange};
use oxetcd_fleet::rollout::placement::Reassignment;
use oxetcd_fleet::site_names::FORCED_LINE;

use super::codec::decode_record;
use super::keys::to_path;
use super::log::RETAINED;
use super::record::{AuditRecord, RecordClass, has_values};
use super::unrecorded::Compared;
use crate::encoding::hash;
use crate::migrate::Rule;
use crate::{Event, Interest, Path, SCAN_MAX, Store};

/// The number of records in which a whole change is sought. A hook asks right after the change, and
/// only acts a little later if that is missed.
const WHOLE_SEARCH_MAX: usize = 64;

impl ChangeHistory for Store {
    fn list_changes(&self, after: u64) -> Box<dyn Iterator<Item = KeyChange> + '_> {
        Box::new(
            self.list_key_records(after)
                .map(|record| to_change(&record)),
        )
    }

    fn find_change(&self, id: u64) -> Option<KeyChange> {
        let record = self
            .audit
            .find(id)
            .filter(|record| record.class == RecordClass::Keys)?;
        Some(to_change(&record))
    }

    fn has_untracked_change(&self, scope: &KeyScope, after: u64) -> bool {
        let recorded = self.audit.recorded(scope.api);
        let is_untracked = |key: &[u8]| {
            !recorded.contains(key) && scope.watches(scope.api, &String::from_utf8_lossy(key))
        };

        let mut roots = scope
            .keys
            .iter()
            .filter(|key| recorded.tracked.prefixes().find(key.as_bytes()).is_none());
        roots.any(|root| match scope.api {
            Api::V2 => to_path(root.as_bytes()).is_some_and(|root| {
                self.has_written_node(&root, after, &is_untracked)
                    || self.has_removed_node(root, after, &is_untracked)
            }),
            Api::V3 => self
                .keyspace()
                .list_unleased_changes(root.trim_end_matches('/').as_bytes(), after.cast_signed())
                .iter()
                .any(|key| is_untracked(key)),
        })
    }

    fn list_unrecorded_keys(&self, scope: &KeyScope, after: u64, until: u64) -> Vec<String> {
        self.search_unrecorded(scope, after, until, Compared::AllValues)
    }

    fn has_unrecorded_permanent_change(&self, scope: &KeyScope, after: u64, until: u64) -> bool {
        let keys = self.search_unrecorded(scope, after, until, Compared::PermanentValues);
        !keys.is_empty()
    }

    fn may_have_dropped_removal(&self, scope: &KeyScope, after: u64) -> bool {
        self.search_dropped_removals(scope, after)
    }

    fn list_reassignments(&self, id: u64) -> Vec<Reassignment> {
        let record = self.audit.find(id).unwrap_or_default();
        self.compare_assignments(&record)
    }

    fn check_undo(&self, id: u64) -> Result<(), UndoObjection> {
        let Err(refusal) = self.plan_automatic_undo(id) else {
            return Ok(());
        };

        // Leave key names out of the reason, because it is shown to callers who may not be allowed to read all of the keys.
        let reason = if matches!(
            refusal,
            ChangeRefusal::Unknown(_) | ChangeRefusal::UndoDenied(_)
        ) {
            "its author may no longer read and write its keys"
        } else if matches!(refusal, ChangeRefusal::NoSpace(_)) {
            "the cluster refuses writes"
        } else {
            "its keys can no longer be restored"
        };
        Err(UndoObjection(reason))
    }
}

impl Store {
    /// Returns the ID of the newest audit record that changed keys, or 0 if there is none.
    pub fn last_key_change_id(&self) -> u64 {
        self.key_queue().next().map_or(0, |(id, _)| *id)
    }

    /// Returns whether a whole change has written a key in `scope` since index `after`.
    pub fn has_whole_change(&self, scope: &KeyScope, after: u64) -> bool {
        let is_watched = |diff: &KeyDiff| scope.watches(scope.api, &diff.key.to_text());
        self.list_key_records(0)
            .take(WHOLE_SEARCH_MAX)
            .filter(|record| record.api == scope.api)
            .take_while(|record| record.index > after)
            .any(|record| record.is_whole() && record.keys.iter().any(is_watched))
    }

    /// Returns whether the history lacks the values to undo change `id`, or that change is itself an
    /// undo. To undo an undo would bring back the values that had failed before.
    pub fn is_undo_futile(&self, id: u64) -> bool {
        let record = self.audit.find(id);
        record.is_none_or(|record| record.undoes.is_some() || record.is_partial())
    }

    /// Undoes a change on behalf of its author. Returns false, and changes nothing, if the undo is refused.
    ///
    /// `decided_at` is the leader's Unix time, if the log entry has it.
    pub(crate) fn undo_automatically(
        &mut self,
        id: u64,
        decided_at: Option<u64>,
        events: &mut Vec<Arc<Event>>,
    ) -> bool {
        let Ok((mut record, author)) = self.plan_automatic_undo(id) else {
            return false;
        };

        // The store's own clock can lag by seconds, and the members' clocks can differ. So take the
        // leader's time, but none before that of the change.
        let changed_at = record.author.time;
        record.author.time = match decided_at {
            Some(time) if self.follows(Rule::UndoHasLeadersTime) => time.max(changed_at),
            Some(_) | None => self.read_wall_clock() / 1_000_000_000,
        };

        self.write_keys(&mut record, &author, events);
        self.append_record(record);
        self.refresh_sites();
        true
    }

    /// Lists the audit records of key changes, newest first. Stops at the record with ID `after`,
    /// which is excluded.
    pub(super) fn list_key_records(&self, after: u64) -> impl Iterator<Item = AuditRecord> {
        self.key_queue()
            .take_while(move |(id, _)| *id > after)
            .filter_map(|(_, encoded)| decode_record(encoded).ok())
    }

    fn key_queue(&self) -> impl Iterator<Item = &(u64, Bytes)> {
        let retained = &self.audit.queues[RETAINED].records;
        let window = &self.audit.queues[RecordClass::Keys as usize].records;
        window.iter().rev().chain(retained.iter().rev())
    }

    /// Plans the undo of change `id`. Returns the undo's audit record, and the principal whose permissions the undo uses.
    fn plan_automatic_undo(&self, id: u64) -> Result<(AuditRecord, Principal), ChangeRefusal> {
        let undone = self.audit.find(id).ok_or(ChangeRefusal::Outdated)?;
        let is_partial = undone.is_partial();
        let author = undone.undo_as.ok_or(ChangeRefusal::UndoDenied(id))?;
        let request = UndoRequest {
            id,
            // Without `force`, an undo is refused if it would remove all keys of a prefix. Removing
            // them is safe here, because the hosts ran without those keys before the change.
            force: true,
            message: String::from("automatic undo after a failure"),
        };

        let record = self.plan_undo(&author, &request)?;
        // Only a person can decide to restore a part of a change.
        if is_partial {
            return Err(ChangeRefusal::Outdated);
        }
        self.check_space_for(&record)?;
        let record = AuditRecord {
            author: undone.author,
            ..record
        };
        Ok((record, author))
    }

    /// Returns whether any v2 key at or below `root` was written after the index `after`. Considers
    /// only keys that do not expire and that satisfy `is_wanted`.
    fn has_written_node(&self, root: &Path, after: u64, is_wanted: &dyn Fn(&[u8]) -> bool) -> bool {
        let mut pending = Vec::from_iter(self.tree.get(root).map(|node| (root, node)));

        while let Some((path, node)) = pending.pop() {
            if node.deadline.is_some() {
                continue;
            }
            if node.is_directory() {
                pending.extend(self.tree.children(path));
            } else if node.modified > after && is_wanted(path.text().as_bytes()) {
                return true;
            }
        }
        false
    }

    /// Returns whether a v2 key at or below `root` was removed after the index `after`. Considers
    /// only keys that had no TTL and that satisfy `is_wanted`. Misses a removal that is no longer
    /// in the event history.
    fn has_removed_node(&self, root: Path, after: u64, is_wanted: &dyn Fn(&[u8]) -> bool) -> bool {
        let is_wanted_removal = |event: &Event| {
            let Some(before) = event
                .prev_node
                .as_ref()
                .filter(|before| before.deadline.is_none())
            else {
                return false;
            };

            if before.directory {
                event
                    .removed
                    .iter()
                    .any(|path| is_wanted(path.text().as_bytes()))
            } else {
                event.node.value.is_none() && is_wanted(before.path.text().as_bytes())
            }
        };

        let interest = Interest {
            path: root,
            recursive: true,
        };
        let first = after.max(self.history.dropped()) + 1;
        (first..=self.index)
            .step_by(SCAN_MAX)
            .filter_map(|start| self.history_since(&interest, start, SCAN_MAX).ok())
            .any(|window| window.events.iter().any(|event| is_wanted_removal(event)))
    }
}

pub(super) fn to_change(record: &AuditRecord) -> KeyChange {
    let estimated_writes = match record.api {
        Api::V2 => record.keys.len() as u64,
        Api::V3 => 1,
    };
    let digest = |value: &Option<ByteString>| value.as_ref().map(|value| hash::bytes(value));

    // The keys of a directory with a TTL are facts, so their expiry is no release and no suspect.
    let is_expiry = record.action == AuditRecord::EXPIRY;
    let diffs = if is_expiry { &[] } else { &record.keys[..] };

    // Skip a key that kept its value and only gained or lost a TTL. Hooks do not see such a change.
    let keys = diffs
        .iter()
        .filter(|diff| diff.before != diff.after || diff.is_rewrite() || !has_values(diff))
        .map(|diff| {
            let values = ValueChange {
                before: digest(&diff.before),
                after: digest(&diff.after),
            };
            (diff.key.to_text().into_owned(), values)
        });

    KeyChange {
        id: record.id,
        api: record.api,
        since: record
            .since
            .unwrap_or(record.index.saturating_sub(estimated_writes)),
        time: record.author.time,
        is_legacy: record.since.is_none(),
        is_write: !record.is_apply() && record.undoes.is_none(),
        undo_on_failure: record.undo_as.is_some(),
        is_forced: record.message.lines().any(|line| line == FORCED_LINE),
        undoes: record.undoes,
        first: record.first.clone(),
        keys: keys.collect(),
        keys_digest: Some(record.digest_keys()),
    }
}
