//! Predicts whether a log entry takes long to apply, so that the caller can apply it in the background.

use oxetcd_base::access::ranges::KeyRange;

use crate::mvcc::{LeaseId, Op, Operation};
use crate::{ClusterTime, Command, EXPIRE_MAX, LogEntry, Path, Store};

impl Store {
    /// Returns whether applying `entry` may compare, delete or free more than `limit` keys. The
    /// check itself visits about that many keys at most.
    ///
    /// The size of an entry bounds the work of every other command.
    pub fn is_long_entry(&self, entry: &LogEntry, limit: usize) -> bool {
        let mut budget = Budget {
            store: self,
            left: limit + 1,
        };
        match entry.split_author().1 {
            LogEntry::Command(stamped) => budget.spend_on_command(&stamped.command, stamped.stamp),
            LogEntry::V3 { stamp, command, .. } => {
                budget.spend_on_operation(&command.operation, *stamp)
            }
            LogEntry::Raise { .. }
            | LogEntry::Renewals { .. }
            | LogEntry::KeyRenewals { .. }
            | LogEntry::Permits { .. }
            | LogEntry::Hosts { .. }
            | LogEntry::Records { .. }
            | LogEntry::Decision { .. }
            | LogEntry::History { .. }
            | LogEntry::Authored { .. }
            | LogEntry::Capacity { .. }
            | LogEntry::ClientUrls { .. } => {}
        }
        budget.left == 0
    }
}

/// A countdown of the keys that an entry visits. It stops at zero.
struct Budget<'a> {
    store: &'a Store,
    left: usize,
}

impl Budget<'_> {
    fn spend<T>(&mut self, keys: impl Iterator<Item = T>) {
        self.left -= keys.take(self.left).count();
    }

    fn spend_on_command(&mut self, command: &Command, stamp: ClusterTime) {
        if let Command::Once { command, .. } | Command::Checked { command, .. } = command {
            self.spend_on_command(command, stamp);
        } else if let Command::Delete {
            path,
            recursive: true,
            ..
        } = command
        {
            self.spend_on_directory(path);
        } else if matches!(command, Command::Expire) {
            let due = self.store.tree.list_due(stamp.max(self.store.clock));
            (due.take(EXPIRE_MAX)).for_each(|path| self.spend_on_directory(path));
        }
    }

    fn spend_on_directory(&mut self, path: &Path) {
        if self.store.is_directory(path) {
            self.left -= self.store.tree.count_below(path, self.left);
        }
    }

    fn spend_on_operation(&mut self, operation: &Operation, stamp: ClusterTime) {
        match operation {
            Operation::Kv(op) => self.spend_on_op(op),
            Operation::Revoke(lease) => self.spend_on_lease(*lease),
            Operation::Expire { leases, .. } => {
                leases.iter().for_each(|lease| self.spend_on_lease(*lease));
            }
            Operation::Maintain => {
                self.spend_on_due_leases(stamp.max(self.store.clock));
                let swept = self.store.keyspace().count_next_sweep();
                self.left = self.left.saturating_sub(swept);
            }
            Operation::Grant { .. }
            | Operation::Renew(_)
            | Operation::Compact(_)
            | Operation::SetPermission { .. }
            | Operation::Announce { .. } => {}
        }
    }

    fn spend_on_due_leases(&mut self, now: ClusterTime) {
        if self.store.automatic_expiry(now).is_none() {
            return;
        }

        let due = self
            .store
            .leases()
            .deadlines_between(ClusterTime::ZERO, now);
        (due.take(EXPIRE_MAX)).for_each(|(_, lease)| self.spend_on_lease(lease));
    }

    fn spend_on_lease(&mut self, lease: LeaseId) {
        self.spend(self.store.leases().keys(lease));
    }

    fn spend_on_op(&mut self, op: &Op) {
        match op {
            Op::Delete(delete) => self.spend_on_range(&delete.range),
            Op::Txn(txn) => {
                (txn.compare.iter()).for_each(|compare| self.spend_on_range(&compare.range));
                (txn.success.iter().chain(&txn.failure)).for_each(|op| self.spend_on_op(op));
            }
            // Applying a range only takes a view, which the caller reads later.
            Op::Range(_) | Op::Put(_) => {}
        }
    }

    fn spend_on_range(&mut self, range: &KeyRange) {
        let is_single_key = range.end.is_empty();
        if !is_single_key {
            self.spend(self.store.keyspace().list_current(range));
        }
    }
}
