//! Implements the v3 KV service: range reads, writes, transactions and compaction.

use std::time::{Duration, Instant};

use oxetcd_base::access::Principal;
use oxetcd_replication::consensus::Refused;
use oxetcd_store::mvcc::{Chunk, Op, OpResult, Operation, Progress, RangeCursor, Reply, Revision};

use super::{Header, Service, V3Error};

/// The interval at which a call checks whether a compaction has finished freeing old versions.
const SWEEP_POLL: Duration = Duration::from_millis(10);
/// The maximum wait for a compaction to finish freeing old key versions.
const SWEEP_WAIT_MAX: Duration = Duration::from_secs(120);

impl Service {
    /// Executes a v3 operation on keys. A read-only operation does not go through the Raft log. It
    /// is still linearizable, unless the client asked for a serializable read of every range.
    pub(crate) async fn execute(
        &self,
        caller: &Principal,
        op: Op,
    ) -> Result<(OpResult, Header), V3Error> {
        op.validate(self.limits.txn_ops)?;

        if op.is_read_only() {
            if !op.is_serializable() {
                self.barrier().await?;
            }

            return self.inspect(|applied| {
                let counts = &applied.metrics.operations;
                let started = Instant::now();
                let result = applied.store.read_v3(caller, &op);
                if matches!(op, Op::Range(_)) {
                    counts.add_range_duration(result.is_ok(), started.elapsed());
                }
                let result = result?;
                counts.count(&result);
                Ok(result)
            });
        }

        match self.submit(caller, &Operation::Kv(op)).await? {
            (Reply::Kv(result), header) => Ok((result, header)),
            (Reply::Ttl(_) | Reply::Done, _) => unreachable!("an operation on keys has a result"),
        }
    }

    /// Fills `chunk` with the next keys of `cursor`, and returns whether they are the last. The thread serves other
    /// requests between the steps.
    pub(crate) async fn read_chunk(
        &self,
        caller: &Principal,
        cursor: &mut RangeCursor,
        chunk: &mut Chunk,
    ) -> Result<bool, V3Error> {
        loop {
            let (progress, _) =
                self.inspect(|applied| cursor.step(&applied.store, caller, chunk))?;
            match progress {
                Progress::Paused => tokio::task::yield_now().await,
                Progress::Full => return Ok(false),
                Progress::Ended => return Ok(true),
            }
        }
    }

    /// Compacts the v3 history up to `revision`. If `physical` is set, also waits until this member
    /// has freed the old key versions.
    pub(crate) async fn compact(
        &self,
        caller: &Principal,
        revision: Revision,
        physical: bool,
    ) -> Result<Header, V3Error> {
        let (_, header) = self.submit(caller, &Operation::Compact(revision)).await?;
        if physical {
            self.wait_for_sweep(revision).await?;
        }
        Ok(header)
    }

    /// Waits until compaction has freed the key versions older than `revision` from memory.
    pub(crate) async fn wait_for_sweep(&self, revision: Revision) -> Result<(), Refused> {
        let swept = async {
            while !self.applied().store.keyspace().is_swept_to(revision) {
                tokio::time::sleep(SWEEP_POLL).await;
            }
        };
        let waited = tokio::time::timeout(SWEEP_WAIT_MAX, swept).await;
        waited.map_err(|_| Refused::Unanswered)
    }
}
