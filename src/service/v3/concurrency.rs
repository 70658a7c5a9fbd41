//! Locks and elections, with the keys of etcd's client library, so that they also exclude its client-side ones.
//!
//! Both are a queue of the keys `NAME/LEASE` by create revision. The first one holds the lock, or leads.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::claim::Claim;
use super::queue::{First, Queue, delete, first_of, only_if};
use super::{Header, Service, V3Error, WatchResponse, Watches};
use crate::access::Principal;
use crate::store::mvcc::{KeyRange, KeyValue, LeaseId, Op, OpResult, Operand, Put, Revision};

/// The TTL of the lease that a call without one gets, in seconds, as in etcd.
const DEFAULT_TTL: i64 = 60;

impl Service {
    /// Enters the queue `name`, and waits to be its first. Returns `None` if the key was removed before, as at the end of its
    /// lease. If the call fails or is dropped, it withdraws its [`Claim`].
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        caller: &Principal,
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
        caller: &Principal,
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
        caller: &Principal,
        key: Bytes,
        created: Revision,
    ) -> Result<Header, V3Error> {
        let op = only_if(key.clone(), Operand::Create(created), delete(key));
        Ok(self.execute(caller, op).await?.1)
    }

    /// Removes the key of a lock.
    pub(crate) async fn unlock(&self, caller: &Principal, key: Bytes) -> Result<Header, V3Error> {
        Ok(self.execute(caller, delete(key)).await?.1)
    }

    /// Returns the first key of the queue `name`.
    pub(crate) async fn first_in_queue(
        &self,
        caller: &Principal,
        name: &[u8],
    ) -> Result<(Option<Arc<KeyValue>>, Header), V3Error> {
        let read = Op::Range(first_of(to_queue(name)));
        let ([first], header) = self.find(caller, vec![read]).await?;
        Ok((first, header))
    }

    async fn lease_or_new(&self, caller: &Principal, lease: LeaseId) -> Result<LeaseId, V3Error> {
        if lease != 0 {
            return Ok(lease);
        }
        let ((id, _), _) = self.grant(caller, 0, DEFAULT_TTL).await?;
        Ok(id)
    }
}

/// The leaders of an election and their values, in order.
pub(crate) struct Observer {
    service: Arc<Service>,
    caller: Principal,
    name: Bytes,
    /// The watch of the leader's key; none while the leader is to be read.
    watches: Option<Watches>,
    /// The values of one response of that watch.
    pending: VecDeque<First>,
}

impl Observer {
    pub(crate) fn new(service: Arc<Service>, caller: Principal, name: Bytes) -> Self {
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
