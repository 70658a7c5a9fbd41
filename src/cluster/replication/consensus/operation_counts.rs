//! Counts and durations of v3 operations, for the metrics that mirror etcd's.

use std::time::{Duration, Instant};

use oxetcd_base::metrics::{Histogram, Number, Sample};
use oxetcd_store::mvcc::{Op, OpResult, Operation};

/// The v3 operations whose duration is measured, under the names that etcd uses.
const TIMED: [&str; 6] = [
    "Put",
    "DeleteRange",
    "Txn",
    "Compaction",
    "LeaseGrant",
    "LeaseRevoke",
];

/// The sampling interval for put durations: only one in this many puts is timed.
const PUTS_PER_MEASUREMENT: u8 = 16;

/// A stopwatch for v3 operations. To save clock reads, it times only a sample of the puts, which
/// are frequent and take similar times. The other puts reuse the last measured duration.
#[derive(Debug, Default)]
pub(super) struct ApplyTimer {
    puts_to_skip: u8,
    last_put: Duration,
}

impl ApplyTimer {
    /// Starts timing `operation`. Returns `None` for most puts, which reuse the last measured
    /// duration to avoid reading the clock.
    pub(super) fn start(&mut self, operation: &Operation) -> Option<Instant> {
        if self.puts_to_skip > 0 && matches!(operation, Operation::Kv(Op::Put(_))) {
            self.puts_to_skip -= 1;
            return None;
        }
        Some(Instant::now())
    }

    /// Returns how long the operation took. `started` is the result of `start`. For a put that was
    /// not timed, returns the duration of the last timed put.
    pub(super) fn stop(&mut self, operation: &Operation, started: Option<Instant>) -> Duration {
        let Some(started) = started else {
            return self.last_put;
        };

        let took = started.elapsed();
        if matches!(operation, Operation::Kv(Op::Put(_))) {
            self.puts_to_skip = PUTS_PER_MEASUREMENT - 1;
            self.last_put = took;
        }
        took
    }
}

#[derive(Debug, Default)]
pub struct OperationCounts {
    ranges: Number,
    puts: Number,
    pub(super) deletes: Number,
    transactions: Number,
    /// The time taken to apply each kind of operation in [`TIMED`]. The first histogram is for
    /// failures, and the second for successes.
    durations: [[Histogram; 2]; TIMED.len()],
    /// The durations of failed and of successful Range calls.
    range_durations: [Histogram; 2],
}

impl OperationCounts {
    /// Increments the counter for each range read, put and delete in `result`. A transaction is
    /// counted only if it ran more than one such operation.
    pub fn count(&self, result: &OpResult) {
        if self.count_each(result) > 1 {
            self.transactions.add(1);
        }
    }

    fn count_each(&self, result: &OpResult) -> usize {
        match result {
            OpResult::Range(_) => self.ranges.add(1),
            OpResult::Put { .. } => self.puts.add(1),
            OpResult::Delete { .. } => self.deletes.add(1),
            OpResult::Txn { results, .. } => {
                return results.iter().map(|nested| self.count_each(nested)).sum();
            }
        }
        1
    }

    pub(super) fn add_duration(&self, operation: &Operation, is_success: bool, took: Duration) {
        let [put, delete, txn, compact, grant, revoke] = &self.durations;
        let durations = match operation {
            Operation::Kv(Op::Put(_)) => put,
            Operation::Kv(Op::Delete(_)) => delete,
            Operation::Kv(Op::Txn(_)) => txn,
            Operation::Compact(_) => compact,
            Operation::Grant { .. } => grant,
            Operation::Revoke(_) => revoke,
            Operation::Kv(Op::Range(_))
            | Operation::Renew(_)
            | Operation::SetPermission { .. }
            | Operation::Announce { .. }
            | Operation::Maintain
            | Operation::Expire { .. } => return,
        };

        durations[usize::from(is_success)].add(took);
    }

    pub fn add_range_duration(&self, is_success: bool, took: Duration) {
        self.range_durations[usize::from(is_success)].add(took);
    }

    pub fn sample(&self, sample: &mut Sample) {
        sample.set("etcd_mvcc_range_total", self.ranges.get());
        sample.set("etcd_mvcc_put_total", self.puts.get());
        sample.set("etcd_mvcc_delete_total", self.deletes.get());
        sample.set("etcd_mvcc_txn_total", self.transactions.get());

        for (success, durations) in ["false", "true"].into_iter().zip(&self.range_durations) {
            sample.set_durations_for(
                "etcd_server_range_duration_seconds",
                [success],
                durations.read(),
            );
        }

        for (name, [failed, succeeded]) in TIMED.into_iter().zip(&self.durations) {
            for (success, durations) in [("false", failed.read()), ("true", succeeded.read())] {
                if durations.count() > 0 {
                    sample.set_durations_for(
                        "etcd_server_apply_duration_seconds",
                        [name, success, "v3"],
                        durations,
                    );
                }
            }
        }
    }
}
