//! Implements v3 locks and elections. They use the same keys as etcd's client library, so they
//! interoperate with its client-side locks.
//!
//! A lock or election is a queue of `NAME/LEASE` keys, ordered by create revision. The owner of the
//! oldest key holds the lock or wins the election.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::KeyRange;
use oxetcd_store::mvcc::{KeyValue, LeaseId, Op, OpResult, Operand, Put, Revision};

use super::claim::Claim;
use super::queue::{First, Queue, delete, first_of, only_if};
use super::{Header, Service, V3Error, WatchResponse, Watches};

/// The TTL in seconds of the lease that is created when a call supplies none. It matches etcd's.
const DEFAULT_TTL: i64 = 60;

impl Service {
    /// Adds a key to the queue of the lock or election `name`, and waits until the key is first.
    /// Returns `None` if the key is deleted before then, for example because its lease expires.
    ///
    /// If this call fails or is cancelled, it gives up its place in the queue.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        caller: &Principal,
        name: &[u8],
        lease: LeaseId,
        value: Bytes,
    ) -> Result<Option<First>, V3Error> {
        let range = to_queue(name);
        let lease = self.lease_or_new(caller, lease).await?;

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

    /// Sets the value that an election's leader publishes.
    ///
    /// `created` is the create revision of the leader's key. Returns `None` without writing if that
    /// key has since been deleted or recreated.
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

    /// Withdraws from an election by deleting `key`, but only if the key's create revision is still
    /// `created`.
    pub(crate) async fn resign(
        &self,
        caller: &Principal,
        key: Bytes,
        created: Revision,
    ) -> Result<Header, V3Error> {
        let op = only_if(key.clone(), Operand::Create(created), delete(key));
        Ok(self.execute(caller, op).await?.1)
    }

    pub(crate) async fn unlock(&self, caller: &Principal, key: Bytes) -> Result<Header, V3Error> {
        Ok(self.execute(caller, delete(key)).await?.1)
    }

    /// Returns the key at the head of the queue for the lock or election `name`.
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

/// The stream behind the v3 election API's `Observe` call. It yields each new leader of an
/// election, and each value that the leader proclaims.
pub(crate) struct Observer {
    service: Arc<Service>,
    caller: Principal,
    name: Bytes,
    /// The watch on the election leader's key, or `None` if the leader must be looked up first.
    watches: Option<Watches>,
    /// The values that the election's leader has proclaimed, and that `next` has yet to return.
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

    /// Waits until the election has a new leader, or its leader publishes a new value. Returns the
    /// leader's key.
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

            if let (WatchResponse::Events(_, events), header) = watches.next().await? {
                let values = events.iter().take_while(|event| !event.kv.is_tombstone());
                (self.pending).extend(values.map(|event| as_written(&event.kv, header)));
                let is_still_leader = self.pending.len() == events.len();
                // Keep the watch only while the leader's key exists. Without a watch, the loop
                // looks up the leader again.
                if is_still_leader {
                    self.watches = Some(watches);
                }
            }
        }
    }

    async fn wait_for_leader(&self) -> Result<First, V3Error> {
        let service = &self.service;
        let caller = &self.caller;

        loop {
            let header = match service.first_in_queue(caller, &self.name).await? {
                (Some(leader), header) => return Ok((leader, header)),
                (None, header) => header,
            };

            let queue = [to_queue(&self.name)];
            let mut watches = service.watch_after(caller, queue, header, false).await?;
            // The election had no candidates, so the first event must create a candidate's key.
            // Return that candidate as the leader.
            if let (WatchResponse::Events(_, events), header) = watches.next().await?
                && let Some(event) = events.first()
            {
                return Ok(as_written(&event.kv, header));
            }
        }
    }
}

/// Pairs `kv` with a response header that reports the revision at which `kv` was written.
fn as_written(kv: &Arc<KeyValue>, header: Header) -> First {
    let revision = kv.mod_revision;
    (kv.clone(), Header { revision, ..header })
}

fn to_queue(name: &[u8]) -> KeyRange {
    KeyRange::prefix(&[name, b"/"].concat())
}
