//! Locks and elections, with the keys of etcd's client library, so that they also exclude its client-side ones.
//!
//! Both are a queue of the keys `NAME/LEASE` by create revision. The first one holds the lock, or leads.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::{Header, Service, V3Error, WatchResponse, Watches};
use crate::access::Caller;
use crate::service::Refused;
use crate::store::mvcc::{
    Compare, Delete, KeyRange, KeyValue, LeaseId, Op, OpResult, Operand, Put, Range, Relation,
    Revision, SortOrder, SortTarget, Txn, WatchSpec,
};

/// The TTL of the lease that a call without one gets, in seconds, as in etcd.
const DEFAULT_TTL: i64 = 60;

/// The attempts to remove the key of a waiter that has left, and the delay between them. Then it lasts as long as its lease.
const REMOVALS_MAX: usize = 12;
const REMOVAL_PAUSE: Duration = Duration::from_millis(500);

/// The first key of a queue, and the state in which it was the first.
pub(crate) type First = (Arc<KeyValue>, Header);

impl Service {
    /// Enters the queue `name`, and waits to be its first. Returns `None` if the key was removed before, as at the end of its
    /// lease. If the wait fails or is dropped, the key is removed.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        caller: &Caller,
        name: &[u8],
        lease: LeaseId,
        value: Bytes,
    ) -> Result<Option<First>, V3Error> {
        let (queue, lease) = (to_queue(name), self.lease_or_new(caller, lease).await?);
        let sign = if lease < 0 { "-" } else { "" };
        let id = format!("{sign}{:x}", lease.unsigned_abs());
        let put = Put {
            key: [&queue.key, id.as_bytes()].concat().into(),
            value,
            lease,
            ..Put::default()
        };
        // In a task, so that a write whose caller has left still yields the waiter that undoes it.
        let entering = tokio::spawn(self.clone().enter(caller.clone(), queue.clone(), put));
        let (mut waiter, mut header) = entering.await.map_err(|_| Refused::Stopping)??;
        let own = KeyRange::single(waiter.own.key.clone());
        while waiter.is_waiting {
            let before = Range {
                max_create_revision: waiter.own.create_revision - 1,
                ..by_age(queue.clone(), SortOrder::Descend)
            };
            let reads = vec![Op::Range(first_of(own.clone())), Op::Range(before)];
            let (current, before);
            ([current, before], header) = self.find(caller, reads).await?;
            if current.is_none_or(|current| current.create_revision != waiter.own.create_revision) {
                waiter.is_waiting = false;
                return Ok(None);
            }
            match before {
                Some(before) => {
                    let ranges = [own.clone(), KeyRange::single(before.key.clone())];
                    let mut watches = self.watch_after(caller, ranges, header, true).await?;
                    // After any response, the next read tells what has happened.
                    watches.next().await;
                }
                None => waiter.is_waiting = false,
            }
        }
        Ok(Some((waiter.own.clone(), header)))
    }

    /// Writes the key of a waiter. A key that exists keeps its place, and is written again: so an earlier call with the same
    /// lease, which the client has given up, cannot remove it once this call holds the lock.
    async fn enter(
        self: Arc<Self>,
        caller: Caller,
        queue: KeyRange,
        put: Put,
    ) -> Result<(Waiter, Header), V3Error> {
        let own = first_of(KeyRange::single(put.key.clone()));
        let ops = vec![Op::Put(put), Op::Range(own), Op::Range(first_of(queue))];
        let ([Some(own), Some(first)], header) = self.find(&caller, ops).await? else {
            unreachable!("a transaction reads the key that it has written");
        };
        let waiter = Waiter {
            is_waiting: first.create_revision != own.create_revision,
            service: self,
            own,
        };
        Ok((waiter, header))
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
        let (OpResult::Txn { results, .. }, header) = self.execute(caller, Op::Txn(txn)).await?
        else {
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
        Ok((std::array::from_fn(|index| found[index].take()), header))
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

/// The key of one call in a queue. Dropped while it waits, it leaves the queue.
struct Waiter {
    service: Arc<Service>,
    /// The version that this call wrote.
    own: Arc<KeyValue>,
    is_waiting: bool,
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let (true, Ok(runtime)) = (self.is_waiting, tokio::runtime::Handle::try_current()) else {
            return;
        };
        let (service, key) = (self.service.clone(), &self.own.key);
        let written = Operand::Mod(self.own.mod_revision);
        let removal = only_if(key.clone(), written, delete(key.clone()));
        runtime.spawn(async move {
            for _ in 0..REMOVALS_MAX {
                // The caller's token or rights may have ended, and it was allowed to write this key.
                match service.execute(&Caller::Root, removal.clone()).await {
                    Err(V3Error::Unavailable(_)) => tokio::time::sleep(REMOVAL_PAUSE).await,
                    Ok(_) | Err(V3Error::Store(_)) => return,
                }
            }
        });
    }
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
            if let (WatchResponse::Events(_, events), header) = watches.next().await {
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
            if let (WatchResponse::Events(_, events), header) = watches.next().await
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
fn first_of(range: KeyRange) -> Range {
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

fn delete(key: Bytes) -> Op {
    Op::Delete(Delete {
        range: KeyRange::single(key),
        prev_kv: false,
    })
}

/// Returns a transaction that carries out `op` if a field of `key` equals `operand`.
fn only_if(key: Bytes, operand: Operand, op: Op) -> Op {
    let compare = Compare {
        range: KeyRange::single(key),
        relation: Relation::Equal,
        operand,
    };
    Op::Txn(Txn {
        compare: vec![compare],
        success: vec![op],
        failure: Vec::new(),
    })
}
