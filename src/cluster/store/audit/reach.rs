//! Decides whether an ordinary write may change a key that the audit log records.
//!
//! A member attaches the author only to such a write, so other writes have no overhead. If a key
//! becomes recorded while a write is in flight, the author is missing. The store then refuses the
//! write, and the member proposes it again with the author.

use oxetcd_base::api::Api;

use crate::mvcc::{self, Op, Operation};
use crate::{Command, Path, Store};

impl Store {
    /// Returns whether a v2 command might write to a key that the audit log records.
    #[inline]
    pub fn is_tracked_command(&self, command: &Command) -> bool {
        !self.audit.recorded(Api::V2).is_empty() && self.reaches_recorded_path(command)
    }

    /// Returns whether a v3 operation may change a key that the audit log records. Leased keys are
    /// ignored, unless the operation turns a permanent key into a leased one, or the reverse.
    #[inline]
    pub fn is_tracked_operation(&self, operation: &Operation) -> bool {
        !self.audit.recorded(Api::V3).is_empty()
            && matches!(operation, Operation::Kv(op) if self.reaches_recorded_key(op))
    }

    /// Returns whether a v2 key lies in a directory with a TTL, and so expires even without one of its own.
    pub(super) fn is_in_expiring_directory(&self, path: &Path) -> bool {
        self.tree.next_deadline().is_some()
            && path.ancestors_and_self().any(|ancestor| {
                let node = self.tree.get(&ancestor);
                node.is_some_and(|node| node.is_directory() && node.deadline.is_some())
            })
    }

    fn reaches_recorded_path(&self, mut command: &Command) -> bool {
        let recorded = self.audit.recorded(Api::V2);
        // Test whether `path` is inside a recorded prefix, or is an ancestor of one. This also
        // treats `/a` as an ancestor of `/ab`. Such a false positive is harmless: it only adds the
        // command's author to the Raft entry.
        let overlaps = |path: &Path| {
            let key = path.text().as_bytes();
            recorded.may_contain(key)
                || recorded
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

        // Count `Expire` as a possible change. Keys with a TTL are not recorded, but an expiring
        // directory also removes the permanent keys inside it.
        let Some(path) = command.path() else {
            return matches!(command, Command::Expire);
        };

        // Rights and proofs depend on every write of a tracked key, but a watched heartbeat needs no work.
        let key = path.text().as_bytes();
        if recorded.tracked.contains(key) {
            return true;
        }
        if recorded.contains(key) {
            return !self.changes_only_expiring_key(command, path);
        }

        let reaches_below = matches!(
            command,
            Command::Delete { .. }
                | Command::CreateInOrder { .. }
                | Command::Update { ttl: Some(_), .. }
                | Command::Refresh { ttl: Some(_), .. }
        );
        reaches_below && overlaps(path)
    }

    /// Returns whether `command` finds no directory, and neither finds nor leaves a permanent key at `path`.
    fn changes_only_expiring_key(&self, command: &Command, path: &Path) -> bool {
        let node = self.tree.get(path);
        if node.is_some_and(|node| node.is_directory()) {
            return false;
        }

        let leaves_no_permanent_key = matches!(
            command,
            Command::Set { ttl: Some(_), .. }
                | Command::Create { ttl: Some(_), .. }
                | Command::Update { ttl: Some(_), .. }
                | Command::Refresh { ttl: Some(_), .. }
                | Command::CompareAndSwap { ttl: Some(_), .. }
                | Command::Delete { .. }
                | Command::CompareAndDelete { .. }
        );
        if leaves_no_permanent_key && node.is_none_or(|node| node.deadline.is_some()) {
            return true;
        }

        // An in-order key is created below `path`, where it may be tracked.
        !matches!(command, Command::CreateInOrder { .. }) && self.is_in_expiring_directory(path)
    }

    fn reaches_recorded_key(&self, op: &Op) -> bool {
        let recorded = self.audit.recorded(Api::V3);
        let is_permanent = |key: &[u8]| {
            self.find_stored(Api::V3, key)
                .is_some_and(|stored| !stored.is_temporary)
        };

        match op {
            Op::Range(_) => false,
            Op::Put(put) => {
                let puts_without_lease = put.lease == 0 && !put.ignore_lease;
                recorded.contains(&put.key) && (puts_without_lease || is_permanent(&put.key))
            }
            Op::Delete(mvcc::Delete { range, .. }) if range.end.is_empty() => {
                recorded.contains(&range.key) && is_permanent(&range.key)
            }
            Op::Delete(mvcc::Delete { range, .. }) => {
                recorded.may_contain(&range.key)
                    || recorded
                        .find_start_after(&range.key)
                        .is_some_and(|start| range.contains(start))
            }
            Op::Txn(txn) => {
                (txn.success.iter().chain(&txn.failure)).any(|op| self.reaches_recorded_key(op))
            }
        }
    }
}
