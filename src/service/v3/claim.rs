//! One call's place in the queue of a lock or an election. `withdrawal` has the rules that its writes serve.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;

use super::concurrency::{Queue, branch, first_of, read_firsts};
use super::{First, Header, V3Error};
use crate::access::Caller;
use crate::store::mvcc::{self, KeyRange, KeyValue, Op, Operand, Operation, Put, Reply, Txn};

/// The part of one call in a key of a queue. Dropped before it is granted, it is withdrawn.
pub(super) struct Claim {
    queue: Queue,
    put: Put,
    writes: Writes,
}

/// The writes of one call since its key was created.
#[derive(Default)]
pub(super) struct Writes {
    pub(super) done: Vec<Written>,
    /// The write whose result has not arrived. It yields none if the key was gone.
    pending: Option<BoxFuture<'static, Result<Option<Written>, V3Error>>>,
}

/// A version that a call wrote.
#[derive(Clone)]
pub(super) struct Written {
    pub(super) own: Arc<KeyValue>,
    /// Whether the key was first in its queue at that revision.
    pub(super) is_first: bool,
    header: Header,
}

impl Claim {
    pub(super) fn new(queue: Queue, put: Put) -> Self {
        let writes = Writes::default();
        Self { queue, put, writes }
    }

    /// Enters the queue, and waits to be its first. Returns `None` if a client or the end of the lease removed the key.
    pub(super) async fn wait(mut self, caller: &Caller) -> Result<Option<First>, V3Error> {
        loop {
            let Some(entered) = self.write(caller, self.to_entry()).await? else {
                unreachable!("a transaction reads the key that it has written");
            };
            let key = entered.own.clone();
            let first = self.wait_for_turn(caller, entered).await?;
            self.writes.done.clear();
            // A call whose member was too slow to take its turn starts again at the end of the queue.
            if first.is_some() || !self.queue.was_unclaimed(&key) {
                return Ok(first);
            }
        }
    }

    /// Returns the write that enters the queue. A key that exists keeps its place, and for now its value: this call may be
    /// a late one that its client has given up.
    fn to_entry(&self) -> Op {
        let keep = Put {
            value: Bytes::new(),
            ignore_value: true,
            ..self.put.clone()
        };
        let [create, keep] = [self.put.clone(), keep].map(|put| vec![Op::Put(put)]);
        let entry = branch(self.put.key.clone(), Operand::Create(0), create, keep);
        Op::Txn(Txn {
            success: self.with_reads(entry),
            ..Txn::default()
        })
    }

    /// Returns `write`, followed by the reads of the key and of the first key of the queue.
    fn with_reads(&self, write: Op) -> Vec<Op> {
        let own = KeyRange::single(self.put.key.clone());
        let [own, first] = [own, self.queue.range.clone()].map(|range| Op::Range(first_of(range)));
        vec![write, own, first]
    }

    async fn wait_for_turn(
        &mut self,
        caller: &Caller,
        mut last: Written,
    ) -> Result<Option<First>, V3Error> {
        loop {
            let has_value = last.own.value == self.put.value;
            if has_value && last.is_first {
                return Ok(Some((last.own, last.header)));
            }
            if has_value {
                let Some(position) = self.queue.locate(caller, &last.own).await? else {
                    return Ok(None);
                };
                if position.before.is_some() {
                    self.queue.wait_for_change(caller, position, true).await?;
                    continue;
                } else if position.own.version == 1 {
                    return Ok(Some((position.own, position.header)));
                }
            }
            let created = Operand::Create(last.own.create_revision);
            let ops = self.with_reads(Op::Put(self.put.clone()));
            let again = branch(self.put.key.clone(), created, ops, Vec::new());
            match self.write(caller, again).await? {
                Some(written) => last = written,
                None => return Ok(None),
            }
        }
    }

    /// Commits a transaction that ends with [`Claim::with_reads`]. If this is dropped or times out, the write stays pending.
    async fn write(&mut self, caller: &Caller, op: Op) -> Result<Option<Written>, V3Error> {
        op.validate()?;
        let operation = Operation::Kv(op);
        let check = (self.queue.service).check(|store| store.authorize(caller, &operation));
        check.await?;
        let (report, mut overdue) = mpsc::channel(1);
        let command = mvcc::encode(caller, &operation);
        let writing = self.queue.service.handle.write_v3(command, Some(report));
        self.writes.pending = Some(Box::pin(async {
            let written = writing.await?;
            let (revision, term) = (written.revision, written.term);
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
        if (writes.pending.is_some() || !writes.done.is_empty())
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(self.queue.clone().withdraw(writes));
        }
    }
}

impl Writes {
    /// Waits for the result of the pending write, if there is one. It is safe to cancel.
    pub(super) async fn finish(&mut self) -> Result<Option<Written>, V3Error> {
        let Some(pending) = &mut self.pending else {
            return Ok(None);
        };
        let result = pending.await;
        self.pending = None;
        self.done.extend(result.iter().flatten().cloned());
        result
    }
}
