//! Locks and elections, with the keys of etcd's client library, so that they also exclude its client-side ones.
//!
//! Both are a queue of the keys `NAME/LEASE` by create revision. The first one holds the lock, or leads.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::claim::Claim;
use super::{Header, Service, V3Error, WatchResponse, Watches};
use crate::access::Caller;
use crate::service::Refused;
use crate::store::mvcc::{
    Compare, Delete, KeyRange, KeyValue, LeaseId, Op, OpResult, Operand, Put, Range, Relation,
    Revision, SortOrder, SortTarget, Txn, WatchSpec,
};

/// The TTL of the lease that a call without one gets, in seconds, as in etcd.
const DEFAULT_TTL: i64 = 60;

/// The first key of a queue, and the state in which it was the first.
pub(crate) type First = (Arc<KeyValue>, Header);

impl Service {
    /// Enters the queue `name`, and waits to be its first. Returns `None` if the key was removed before, as at the end of its
    /// lease. If the call fails or is dropped, it withdraws its [`Claim`].
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        caller: &Caller,
        name: &[u8],
        lease: LeaseId,
        value: Bytes,
    ) -> Result<Option<First>, V3Error> {
        let (range, lease) = (to_queue(name), self.lease_or_new(caller, lease).await?);
        let sign = if lease < 0 { "-" } else { "" };
        let id = format!("{sign}{:x}", lease.unsigned_abs());
        let put = Put {
            key: [&range.key, id.as_bytes()].concat().into(),
            value,
            lease,
            ..Put::default()
        };
        let service = self.clone();
        Claim::new(Queue { service, range }, put).wait(caller).await
    }

    /// Sets the value of a key that still has this create revision. Returns `None` if it has not.
    pub(crate) async fn proclaim(
        &self,
        caller: &Caller,
        mut put: Put,
        created: Revision,
    ) -> Result<Option<Header>, V3Error> {
        put.lease = self.lease_or_new(caller, put.lease).await?;
        let op = only_if(put.key.clone(), Operand::Create(created), Op::Put(put));
        let (result, header) = self.execute(caller, op).await?;
        Ok(matches!(result, OpResult::Txn { succeeded, .. } if succeeded).then_some(header))
    }

    /// Removes a key if it still has this create revision.
    pub(crate) async fn resign(
        &self,
        caller: &Caller,
        key: Bytes,
        created: Revision,
    ) -> Result<Header, V3Error> {
        let op = only_if(key.clone(), Operand::Create(created), delete(key));
        Ok(self.execute(caller, op).await?.1)
    }

    /// Removes the key of a lock.
    pub(crate) async fn unlock(&self, caller: &Caller, key: Bytes) -> Result<Header, V3Error> {
        Ok(self.execute(caller, delete(key)).await?.1)
    }

    /// Returns the first key of the queue `name`.
    pub(crate) async fn first_in_queue(
        &self,
        caller: &Caller,
        name: &[u8],
    ) -> Result<(Option<Arc<KeyValue>>, Header), V3Error> {
        let read = Op::Range(first_of(to_queue(name)));
        let ([first], header) = self.find(caller, vec![read]).await?;
        Ok((first, header))
    }

    async fn lease_or_new(&self, caller: &Caller, lease: LeaseId) -> Result<LeaseId, V3Error> {
        if lease != 0 {
            return Ok(lease);
        }
        let ((id, _), _) = self.grant(caller, 0, DEFAULT_TTL).await?;
        Ok(id)
    }

    /// Carries out operations as one transaction, and returns the first key of each of its `N` ranges.
    async fn find<const N: usize>(
        &self,
        caller: &Caller,
        success: Vec<Op>,
    ) -> Result<([Option<Arc<KeyValue>>; N], Header), V3Error> {
        let txn = Txn {
            success,
            ..Txn::default()
        };
        let (result, header) = self.execute(caller, Op::Txn(txn)).await?;
        Ok((read_firsts(result).await?, header))
    }

    /// Watches ranges from the revision after a header.
    async fn watch_after(
        self: &Arc<Self>,
        caller: &Caller,
        ranges: impl IntoIterator<Item = KeyRange>,
        header: Header,
        no_put: bool,
    ) -> Result<Watches, V3Error> {
        let mut watches = self.open_stream(caller.clone());
        for range in ranges {
            let spec = WatchSpec {
                range,
                start: header.revision + 1,
                no_put,
                ..WatchSpec::default()
            };
            if let (Err(error), _) = watches.create(spec).await? {
                unreachable!("a key or a prefix is watched from a positive revision: {error}");
            }
        }
        Ok(watches)
    }
}

/// The keys of one lock or election.
#[derive(Clone)]
pub(super) struct Queue {
    pub(super) service: Arc<Service>,
    pub(super) range: KeyRange,
}

/// A key, and the one before it in its queue.
pub(super) struct Position {
    pub(super) own: Arc<KeyValue>,
    pub(super) before: Option<Arc<KeyValue>>,
    pub(super) header: Header,
}

impl Queue {
    /// Returns the current position of a key; `None` if it was removed since that version.
    pub(super) async fn locate(
        &self,
        caller: &Caller,
        key: &KeyValue,
    ) -> Result<Option<Position>, V3Error> {
        let before = Range {
            max_create_revision: key.create_revision - 1,
            ..by_age(self.range.clone(), SortOrder::Descend)
        };
        let reads = [first_of(KeyRange::single(key.key.clone())), before];
        let ([own, before], header) = self
            .service
            .find(caller, reads.map(Op::Range).into())
            .await?;
        let own = own.filter(|own| own.create_revision == key.create_revision);
        Ok(own.map(|own| Position {
            own,
            before,
            header,
        }))
    }

    /// Waits until the key or the one before it may have changed; with `no_put`, only for a deletion.
    pub(super) async fn wait_for_change(
        &self,
        caller: &Caller,
        position: Position,
        no_put: bool,
    ) -> Result<(), V3Error> {
        let keys = [Some(position.own), position.before].into_iter().flatten();
        let ranges: Vec<_> = keys.map(|kv| KeyRange::single(kv.key.clone())).collect();
        let watches = (self.service).watch_after(caller, ranges, position.header, no_put);
        // After any response or failure, the next read tells what has happened.
        let _ = watches.await?.next().await;
        Ok(())
    }
}

/// Returns the first key of each range in the result of a transaction, and `None` for the rest of the `N`.
pub(super) async fn read_firsts<const N: usize>(
    result: OpResult,
) -> Result<[Option<Arc<KeyValue>>; N], Refused> {
    let OpResult::Txn { results, .. } = result else {
        unreachable!("an operation has a result of its kind");
    };
    let mut found = Vec::new();
    for result in results {
        let is_long = result.is_long();
        let OpResult::Range(view) = result else {
            continue;
        };
        let mut read = if is_long {
            let reading = tokio::task::spawn_blocking(move || view.read());
            reading.await.map_err(|_| Refused::Stopping)?
        } else {
            view.read()
        };
        found.push(read.kvs.pop());
    }
    let mut found = found.into_iter();
    Ok(std::array::from_fn(|_| found.next().flatten()))
}

/// The leaders of an election and their values, in order.
pub(crate) struct Observer {
    service: Arc<Service>,
    caller: Caller,
    name: Bytes,
    /// The watch of the leader's key; none while the leader is to be read.
    watches: Option<Watches>,
    /// The values of one response of that watch.
    pending: VecDeque<First>,
}

impl Observer {
    pub(crate) fn new(service: Arc<Service>, caller: Caller, name: Bytes) -> Self {
        Self {
            service,
            caller,
            name,
            watches: None,
            pending: VecDeque::new(),
        }
    }

    /// Waits for the next leader, or the next value of the current one.
    pub(crate) async fn next(&mut self) -> Result<First, V3Error> {
        loop {
            if let Some(first) = self.pending.pop_front() {
                return Ok(first);
            }
            let Some(mut watches) = self.watches.take() else {
                let (leader, header) = self.wait_for_leader().await?;
                let key = [KeyRange::single(leader.key.clone())];
                let watching = self.service.watch_after(&self.caller, key, header, false);
                self.watches = Some(watching.await?);
                return Ok((leader, header));
            };
            // After a deletion, a compaction or a loss of rights, the leader is read again.
            if let (WatchResponse::Events(_, events), header) = watches.next().await? {
                let values = events.iter().take_while(|event| !event.kv.is_tombstone());
                (self.pending).extend(values.map(|event| as_written(&event.kv, header)));
                self.watches = (self.pending.len() == events.len()).then_some(watches);
            }
        }
    }

    async fn wait_for_leader(&self) -> Result<First, V3Error> {
        let (service, caller) = (&self.service, &self.caller);
        loop {
            let header = match service.first_in_queue(caller, &self.name).await? {
                (Some(leader), header) => return Ok((leader, header)),
                (None, header) => header,
            };
            let queue = [to_queue(&self.name)];
            let mut watches = service.watch_after(caller, queue, header, false).await?;
            // The first event of an empty queue is a put.
            if let (WatchResponse::Events(_, events), header) = watches.next().await?
                && let Some(event) = events.first()
            {
                return Ok(as_written(&event.kv, header));
            }
        }
    }
}

/// Returns a version with the header of its own revision.
fn as_written(kv: &Arc<KeyValue>, header: Header) -> First {
    let revision = kv.mod_revision;
    (kv.clone(), Header { revision, ..header })
}

fn to_queue(name: &[u8]) -> KeyRange {
    KeyRange::prefix(&[name, b"/"].concat())
}

/// Returns the read of the oldest key of a range.
pub(super) fn first_of(range: KeyRange) -> Range {
    by_age(range, SortOrder::Ascend)
}

fn by_age(range: KeyRange, sort_order: SortOrder) -> Range {
    Range {
        range,
        limit: 1,
        sort_order,
        sort_target: SortTarget::Create,
        ..Range::default()
    }
}

pub(super) fn delete(key: Bytes) -> Op {
    Op::Delete(Delete {
        range: KeyRange::single(key),
        prev_kv: false,
    })
}

/// Returns a transaction that carries out `op` if a field of `key` equals `operand`.
pub(super) fn only_if(key: Bytes, operand: Operand, op: Op) -> Op {
    branch(key, operand, vec![op], Vec::new())
}

/// Returns a transaction that carries out `success` if a field of `key` equals `operand`, and `failure` otherwise.
pub(super) fn branch(key: Bytes, operand: Operand, success: Vec<Op>, failure: Vec<Op>) -> Op {
    let compare = Compare {
        range: KeyRange::single(key),
        relation: Relation::Equal,
        operand,
    };
    Op::Txn(Txn {
        compare: vec![compare],
        success,
        failure,
    })
}
