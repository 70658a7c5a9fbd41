//! Adds one v3 lock or election request to its queue, and waits until the request is first.
//!
//! Requests with the same lease share one key in the queue. Each request writes that key, so each
//! version of the key identifies one request. The `withdrawal` module uses the versions to remove
//! an abandoned request without affecting the others.

use bytes::Bytes;
use tokio::sync::mpsc;

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::KeyRange;
use oxetcd_store::mvcc::{self, KeyValue, Op, Operand, Operation, Put, Reply, Txn};

use super::queue::{First, Queue, branch, first_of, read_firsts};
use super::withdrawal::{Writes, Written};
use super::{Header, V3Error};

/// One pending `Lock` or `Campaign` request in the queue of a lock or election. Requests with the
/// same lease share one key in the queue. Dropping the claim before it is granted withdraws the
/// request.
pub(super) struct Claim {
    queue: Queue,
    put: Put,
    writes: Writes,
}

impl Claim {
    pub(super) fn new(queue: Queue, put: Put) -> Self {
        let writes = Writes {
            stop_delay: Some(queue.service.handle.delay_stop()),
            ..Writes::default()
        };
        Self { queue, put, writes }
    }

    /// Joins the lock or election queue, and waits to become first. Returns `None` if this call's
    /// key is deleted, by a client or because the key's lease has ended.
    pub(super) async fn wait(mut self, caller: &Principal) -> Result<Option<First>, V3Error> {
        loop {
            let Some(entered) = self.write(caller, self.to_entry()).await? else {
                unreachable!("a transaction reads the key that it has written");
            };

            let key = entered.own.clone();
            let queue = self.queue.clone();
            let first = tokio::select! {
                biased;
                first = self.wait_for_turn(caller, entered) => first?,
                never = queue.record_waiting(&key) => match never {},
            };

            self.writes.done.clear();
            // Return, unless this request was so slow to claim the lock or leadership that its key
            // was deleted as abandoned. In that case, join the queue again.
            if first.is_some() || !self.queue.was_unclaimed(&key) {
                return Ok(first);
            }
        }
    }

    /// Builds the transaction that adds the caller's key to the lock or election queue.
    ///
    /// Another request with the same lease may already have added the key. The key then keeps its
    /// position and its value, so that a delayed, abandoned request cannot overwrite a newer value.
    fn to_entry(&self) -> Op {
        let create = vec![Op::Put(self.put.clone())];
        let keep = vec![Op::Put(self.to_touch())];
        let entry = branch(self.put.key.clone(), Operand::Create(0), create, keep);
        Op::Txn(Txn {
            success: self.with_reads(entry),
            ..Txn::default()
        })
    }

    /// Adds reads after `write`, so that the same transaction shows whether this request is first
    /// in the queue.
    fn with_reads(&self, write: Op) -> Vec<Op> {
        let read_own_key = Op::Range(first_of(KeyRange::single(self.put.key.clone())));
        let read_head = Op::Range(first_of(self.queue.range.clone()));
        vec![write, read_own_key, read_head]
    }

    /// Builds a put that increments the version of this request's key, but keeps the value.
    ///
    /// A cancelled request with the same lease can share the key. The new version prevents that
    /// request's cleanup from deleting the key.
    fn to_touch(&self) -> Put {
        Put {
            value: Bytes::new(),
            ignore_value: true,
            ..self.put.clone()
        }
    }

    async fn wait_for_turn(
        &mut self,
        caller: &Principal,
        entered: Written,
    ) -> Result<Option<First>, V3Error> {
        let key = entered.own.clone();
        let mut last = Some(entered);
        if key.value != self.put.value {
            last = self.rewrite(caller, &key, self.put.clone()).await?;
        }

        while let Some(written) = &last {
            if written.is_first {
                return Ok(Some((written.own.clone(), written.header)));
            }

            let Some(position) = self.queue.locate(caller, &key).await? else {
                break;
            };
            if position.before.is_some() {
                self.queue.wait_for_change(caller, position, true).await?;
            } else if position.own.version == 1 {
                return Ok(Some((position.own, position.header)));
            } else {
                // The key is first in the queue, but a cancelled request with the same lease might
                // be about to delete it. Write the key again, because that deletion succeeds only
                // if the key is unmodified.
                //
                // Keep the value, which an election's `Proclaim` call might have updated.
                last = self.rewrite(caller, &key, self.to_touch()).await?;
            }
        }
        Ok(None)
    }

    /// Applies `put` to `key`, this request's existing entry in the lock or election queue. Returns
    /// `None` without writing if `key` has since been deleted or recreated.
    async fn rewrite(
        &mut self,
        caller: &Principal,
        key: &KeyValue,
        put: Put,
    ) -> Result<Option<Written>, V3Error> {
        let created = Operand::Create(key.create_revision);
        let ops = self.with_reads(Op::Put(put));
        let again = branch(key.key.clone(), created, ops, Vec::new());
        self.write(caller, again).await
    }

    /// Commits a transaction that writes this request's key in the lock or election queue. `op`
    /// must be built with [`Claim::with_reads`].
    async fn write(&mut self, caller: &Principal, op: Op) -> Result<Option<Written>, V3Error> {
        op.validate(self.queue.service.limits.txn_ops)?;
        let operation = Operation::Kv(op);
        let check = (self.queue.service).check(|store| super::admit(store, caller, &operation));
        super::require_author(check.await?.0)?;

        let (report, mut overdue) = mpsc::channel(1);
        let command = mvcc::encode(caller, &operation);
        let writing = self.queue.service.handle.write_v3(command, Some(report));
        // Store the future in `self`, because the write can still be applied after the client's
        // request is cancelled or times out. `drop` needs the future to withdraw that request from
        // the lock or election queue.
        self.writes.pending = Some(Box::pin(async {
            let written = writing.await?;
            let revision = written.revision;
            let term = written.term;
            let Reply::Kv(result) = written.result? else {
                unreachable!("an operation on keys has a result");
            };
            let [own, first] = read_firsts(result).await?;
            Ok(own.zip(first).map(|(own, first)| Written {
                is_first: first.create_revision == own.create_revision,
                own,
                header: Header { revision, term },
            }))
        }));

        tokio::select! {
            biased;
            written = self.writes.finish() => written,
            Some(refused) = overdue.recv() => Err(refused.into()),
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let writes = std::mem::take(&mut self.writes);
        let may_have_written = writes.pending.is_some() || !writes.done.is_empty();
        if may_have_written && let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(self.queue.clone().withdraw(writes));
        }
    }
}
