//! Records ordinary writes (not `apply` or `undo`) in the audit log, if their keys are below a
//! prefix that the audit log tracks.
//!
//! A member attaches the author to a write only if the write may change a tracked key, so other
//! writes have no overhead. If a prefix becomes tracked while a write is in flight, the author is
//! missing. The store then refuses the write, and the member proposes it again with the author.

use std::sync::Arc;

use oxetcd_base::access::Author;
use oxetcd_base::api::Api;
use oxetcd_fleet::history::{ByteString, KeyDiff};

use super::keys::{StoredKey, compare};
use super::proofs::{Authorship, WrittenKey};
use super::record::{AuditRecord, RECORD_BYTES_MAX, weigh};
use crate::mvcc::{self, Op, Operation, Reply};
use crate::tree::reserved;
use crate::{Command, CommandId, Error, Event, Outcome, Path, Stamped, Store};

impl Store {
    /// Returns whether a v2 command might write to a key that the audit log tracks.
    #[inline]
    pub fn is_tracked_command(&self, command: &Command) -> bool {
        !self.audit.tracked(Api::V2).is_empty() && self.reaches_tracked_path(command)
    }

    fn reaches_tracked_path(&self, mut command: &Command) -> bool {
        let tracked = self.audit.tracked(Api::V2);
        let is_within = |path: &Path| tracked.contains(path.text().as_bytes());
        // Test whether `path` is inside a tracked prefix, or is an ancestor of one. This also
        // treats `/a` as an ancestor of `/ab`. Such a false positive is harmless: it only adds the
        // command's author to the Raft entry.
        let overlaps = |path: &Path| {
            let key = path.text().as_bytes();
            is_within(path)
                || tracked
                    .find_start_after(key)
                    .is_some_and(|start| start.starts_with(key))
        };

        while let Command::Once { command: inner, .. } | Command::Checked { command: inner, .. } =
            command
        {
            command = inner;
        }
        if let Command::Transaction(transaction) = command {
            return (transaction.operations()).any(|step| !step.is_read() && overlaps(step.path()));
        }

        let reaches_below = matches!(
            command,
            Command::Delete { .. }
                | Command::CreateInOrder { .. }
                | Command::Update { ttl: Some(_), .. }
                | Command::Refresh { ttl: Some(_), .. }
        );
        match command.path() {
            Some(path) if reaches_below => overlaps(path),
            Some(path) => is_within(path),
            // Count `Expire` as a possible change of tracked keys. Keys with a TTL are not tracked,
            // but an expiring directory also removes the permanent keys inside it.
            None => matches!(command, Command::Expire),
        }
    }

    /// Returns whether a v3 operation may change a key that the audit log tracks. Leased keys are
    /// ignored, unless the operation turns a permanent key into a leased one, or the reverse.
    #[inline]
    pub fn is_tracked_operation(&self, operation: &Operation) -> bool {
        !self.audit.tracked(Api::V3).is_empty()
            && matches!(operation, Operation::Kv(op) if self.reaches_tracked_key(op))
    }

    fn reaches_tracked_key(&self, op: &Op) -> bool {
        let tracked = self.audit.tracked(Api::V3);
        let is_within = |key: &[u8]| tracked.contains(key);
        let is_permanent = |key: &[u8]| {
            self.find_stored(Api::V3, key)
                .is_some_and(|stored| !stored.is_temporary)
        };

        match op {
            Op::Range(_) => false,
            Op::Put(put) => {
                let puts_without_lease = put.lease == 0 && !put.ignore_lease;
                is_within(&put.key) && (puts_without_lease || is_permanent(&put.key))
            }
            Op::Delete(mvcc::Delete { range, .. }) if range.end.is_empty() => {
                is_within(&range.key) && is_permanent(&range.key)
            }
            Op::Delete(mvcc::Delete { range, .. }) => {
                is_within(&range.key)
                    || tracked
                        .find_start_after(&range.key)
                        .is_some_and(|start| range.contains(start))
            }
            Op::Txn(txn) => {
                (txn.success.iter().chain(&txn.failure)).any(|op| self.reaches_tracked_key(op))
            }
        }
    }

    /// Applies a v2 command, and records its changes in the audit log. Used for commands that may
    /// change an audited key.
    #[inline(never)]
    pub(crate) fn apply_tracked_command(
        &mut self,
        entry: &Stamped,
        author: Option<&Author>,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<Option<Outcome>, Error> {
        let command = &entry.command;
        if author.is_none() && matches!(command, Command::Checked { .. }) {
            return Err(self.rules_changed_error());
        }

        // Save the old state, so that the audit record can show what changed.
        let old_node = command.path().and_then(|path| self.tree.get(path)).cloned();
        let is_single =
            command.path().is_some() && !old_node.as_ref().is_some_and(|node| node.is_directory());
        // Clone the tree only if several keys can change. The tree is copy-on-write, so holding a
        // clone forces the write to copy parts of it.
        let earlier = (!is_single).then(|| self.tree.nodes().clone());
        let first = events.len();
        let since = self.index;
        let outcome = self.apply_command(command, events)?;

        let was_permanent_directory = old_node
            .as_ref()
            .is_some_and(|node| node.is_directory() && node.deadline.is_none());
        if was_permanent_directory
            && let Some(directory) = command.path()
            && self
                .tree
                .get(directory)
                .is_some_and(|node| node.deadline.is_some())
        {
            let record = self.describe_directory_ttl(directory);
            self.append_write(record, since, author, entry.id);
            return Ok(outcome);
        }

        let changed = events[first..].iter();
        let changed = changed.flat_map(|event| event.removed.iter().chain([&event.node.path]));
        let tracked = self.audit.tracked(Api::V2);
        // Add the command's path too, because changing only a TTL produces no event.
        let mut paths: Vec<&Path> = (changed.chain(command.path()))
            .filter(|path| tracked.contains(path.text().as_bytes()))
            .filter(|path| !reserved::is_internal(path))
            .collect();
        paths.sort_by(|left, right| left.text().cmp(right.text()));
        paths.dedup();

        let written = paths.into_iter().map(|path| {
            let before = (earlier.as_ref()).map_or(old_node.as_ref(), |nodes| nodes.get(path));
            let [before, after] =
                [before, self.tree.get(path)].map(|node| node.and_then(StoredKey::from_node));
            WrittenKey {
                key: path.text().into(),
                before,
                after,
            }
        });
        let written = written.collect();

        let is_expiry = matches!(command, Command::Expire);
        let action = if is_expiry { "expire" } else { "write" };
        let record = self.settle_write(Api::V2, action, written, find_authorship(command));
        self.append_write(record, since, author, entry.id);
        Ok(outcome)
    }

    /// Builds the audit record for setting a TTL on `directory`. The record lists the keys that
    /// will expire with the directory, if the audit log tracks them.
    ///
    /// The record is made now rather than at expiry, so that it can name the user who set the TTL.
    fn describe_directory_ttl(&self, directory: &Path) -> AuditRecord {
        let tracked = self.audit.tracked(Api::V2);
        let below = self.tree.below(directory);
        let mut diffs = below.iter().filter_map(|path| {
            if !tracked.contains(path.text().as_bytes()) {
                return None;
            }

            let before = StoredKey::from_node(self.tree.get(path)?)?;
            let after = StoredKey {
                is_temporary: true,
                ..before.clone()
            };
            compare(path.text().into(), Some(before), Some(after))
        });

        AuditRecord {
            subject: directory.text().to_owned(),
            ..collect_record(Api::V2, "directory ttl", &mut diffs)
        }
    }

    /// Executes a v3 operation that may change audited keys, and records those changes in the audit
    /// log.
    #[inline(never)]
    pub(crate) fn execute_tracked_operation(
        &mut self,
        operation: &Operation,
        author: Option<&Author>,
        id: Option<CommandId>,
    ) -> Result<Reply, mvcc::Error> {
        if author.is_none() {
            return Err(mvcc::Error::PermissionDenied);
        }

        let earlier = self.keyspace().revision();
        let reply = self.execute_v3(operation)?;

        let keyspace = self.keyspace();
        let tracked = self.audit.tracked(Api::V3);
        let changed = keyspace.list_changes_at(earlier + 1).iter();
        let mut keys: Vec<_> = (changed.map(|version| &version.key))
            .filter(|key| tracked.contains(key))
            .collect();
        keys.sort();
        keys.dedup();

        let written = keys.into_iter().map(|key| {
            let [before, after] = [earlier, earlier + 1]
                .map(|revision| keyspace.find_at(key, revision).map(StoredKey::from_version));
            WrittenKey {
                key: ByteString(key.clone()),
                before,
                after,
            }
        });
        let written = written.collect();

        let authorship = if matches!(operation, Operation::Kv(Op::Put(put)) if !put.ignore_value) {
            Authorship::AllValues
        } else {
            Authorship::ChangedValues
        };
        let record = self.settle_write(Api::V3, "write", written, authorship);
        self.append_write(record, earlier.unsigned_abs(), author, id);
        Ok(reply)
    }

    /// Returns an audit record of the keys in `written` that changed. Also notes in the store which
    /// values came from an authenticated user.
    fn settle_write(
        &mut self,
        api: Api,
        action: &str,
        written: Vec<WrittenKey>,
        authorship: Authorship,
    ) -> AuditRecord {
        // Record authorship, because hosts run a hook that is defined in a key only if its author
        // was authenticated.
        let proven_before = self.prove_write(api, &written, authorship);
        self.note_written_assignments(api, &written);

        let mut diffs = written
            .into_iter()
            .filter_map(|WrittenKey { key, before, after }| compare(key, before, after));

        AuditRecord {
            proven_before,
            ..collect_record(api, action, &mut diffs)
        }
    }

    fn append_write(
        &mut self,
        record: AuditRecord,
        since: u64,
        author: Option<&Author>,
        id: Option<CommandId>,
    ) {
        if !record.keys.is_empty() {
            let author = self.resolve_author(author, id);
            self.append_record(AuditRecord {
                author,
                since: Some(since),
                ..record
            });
        }
    }
}

fn find_authorship(command: &Command) -> Authorship {
    let Command::Checked { command, .. } = command else {
        return Authorship::None;
    };

    let write = if let Command::Once { command, .. } = &**command {
        command
    } else {
        command
    };
    if matches!(
        **write,
        Command::Set { .. } | Command::CompareAndSwap { .. }
    ) {
        Authorship::AllValues
    } else {
        Authorship::ChangedValues
    }
}

/// Builds an audit record from `diffs`. When the record nears [`RECORD_BYTES_MAX`], keys are listed
/// without their values. At that limit, the remaining keys are dropped.
fn collect_record(api: Api, action: &str, diffs: &mut dyn Iterator<Item = KeyDiff>) -> AuditRecord {
    let mut record = AuditRecord {
        api,
        action: action.to_owned(),
        ..AuditRecord::default()
    };

    let mut bytes = 0;
    for mut diff in diffs {
        // Omit values that would fill the record beyond three quarters, to leave room for the names
        // of the remaining keys.
        if bytes + weigh(&diff) > RECORD_BYTES_MAX / 4 * 3 {
            diff.before = None;
            diff.after = None;
        }
        bytes += weigh(&diff);
        if bytes > RECORD_BYTES_MAX {
            record.is_truncated = true;
            break;
        }
        record.keys.push(diff);
    }
    record
}
