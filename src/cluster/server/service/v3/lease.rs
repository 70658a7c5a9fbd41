//! Grants, renews and lists v3 leases.
//!
//! The first renewal of a lease in each term goes through the Raft log. From cluster version 11 on,
//! the leader accepts further renewals in memory, so only the leader knows that lease's deadline.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use futures_util::{StreamExt, stream};

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission;
use oxetcd_replication::consensus::message::LeaseRequest;
use oxetcd_store::ClusterTime;
use oxetcd_store::mvcc::{Error, Lease, LeaseId, Operation, Renewals, Reply};

use super::{Header, Service, V3Error};

/// The maximum number of individual lease renewals in flight for one request. Leases are normally
/// renewed in one batch, and individually if the store refuses the batch.
const SINGLE_RENEWALS_MAX: usize = 64;

/// The maximum number of leases whose deadlines are requested from the leader in one query.
const INSPECTED_MAX: usize = 4096;

/// The TTL and response header for each renewed lease. The TTL is 0 if the lease no longer exists.
pub(crate) type Renewed = HashMap<LeaseId, (i64, Header)>;

/// The result of a v3 `LeaseTimeToLive` request.
pub(crate) struct LeaseStatus {
    /// The whole seconds until the lease expires.
    pub(crate) remaining: i64,
    pub(crate) granted: i64,
    /// The keys attached to the lease. Empty if the client did not ask for them.
    pub(crate) keys: Vec<Bytes>,
}

impl Service {
    /// Creates a lease, with a random id if `id` is 0. Returns its id and TTL.
    pub(crate) async fn grant(
        &self,
        caller: &Principal,
        mut id: LeaseId,
        ttl: i64,
    ) -> Result<((LeaseId, i64), Header), V3Error> {
        while id == 0 {
            id = (RandomState::new().hash_one(0) >> 1).cast_signed();
        }
        let (reply, header) = self.submit(caller, &Operation::Grant { id, ttl }).await?;
        Ok(((id, ttl_of(&reply)), header))
    }

    /// Renews the leases in `ids`, without the Raft log if possible. Duplicate ids are ignored.
    ///
    /// Returns the renewed leases, and the first error if there is one. The error belongs to the
    /// first lease in `ids` that is not returned.
    pub(crate) async fn renew_all(
        &self,
        caller: &Principal,
        ids: &[LeaseId],
    ) -> (Renewed, Result<(), V3Error>) {
        let mut seen = HashSet::new();
        let mut ids: Vec<LeaseId> = ids.iter().copied().filter(|id| seen.insert(*id)).collect();
        drop(seen);

        let mut renewed = match self.renew_in_memory(caller, &ids).await {
            Ok(renewed) => renewed,
            Err(error) => return (Renewed::new(), Err(error)),
        };
        ids.retain(|id| !renewed.contains_key(id));

        let (logged, result) = self.renew_in_log(caller, ids).await;
        renewed.extend(logged);
        (renewed, result)
    }

    /// Renews the leases that need no log entry, and returns only those.
    async fn renew_in_memory(
        &self,
        caller: &Principal,
        ids: &[LeaseId],
    ) -> Result<Renewed, V3Error> {
        let (kept, _) = self.inspect(|applied| {
            let leases = applied.store.leases();
            let is_kept = |id: &LeaseId| leases.get(*id).is_some_and(Lease::is_kept_by_leader);
            Ok(Vec::from_iter(ids.iter().copied().filter(is_kept)))
        })?;
        if kept.is_empty() {
            return Ok(Renewed::new());
        }

        let request = LeaseRequest::Renew(Renewals {
            caller: caller.clone(),
            leases: kept.clone(),
        });
        let response = self.handle.query_leases(request).await?;

        let header = Header {
            revision: response.revision,
            term: response.term,
        };
        let results = kept.into_iter().zip(response.leases);
        let renewed = results.filter_map(|(id, countdown)| Some((id, (countdown?.ttl, header))));
        Ok(renewed.collect())
    }

    /// Renews leases through the Raft log, in one entry if possible. After an error, returns only
    /// the leases that come before the failed one in `ids`.
    async fn renew_in_log(
        &self,
        caller: &Principal,
        ids: Vec<LeaseId>,
    ) -> (Renewed, Result<(), V3Error>) {
        if ids.len() > 1 {
            let renewals = Renewals {
                caller: caller.clone(),
                leases: ids.clone(),
            };
            match self.renew_together(&renewals).await {
                Ok(renewed) => return (renewed, Ok(())),
                // The store refuses a batch if the caller lacks
                // permission for any of the leases. Fall back to renewing the leases individually,
                // stopping at the first error.
                Err(V3Error::Store(_)) => {}
                Err(error) => return (Renewed::new(), Err(error)),
            }
        }

        let mut renewed = Renewed::new();
        let renew = |id: LeaseId| async move { (id, self.renew(caller, id).await) };
        let mut renewals = stream::iter(ids).map(renew).buffered(SINGLE_RENEWALS_MAX);
        while let Some((id, result)) = renewals.next().await {
            match result {
                Ok(renewal) => renewed.insert(id, renewal),
                Err(error) => return (renewed, Err(error)),
            };
        }
        (renewed, Ok(()))
    }

    async fn renew_together(&self, renewals: &Renewals) -> Result<Renewed, V3Error> {
        self.inspect(|applied| applied.store.authorize_renewals(renewals))?;
        self.handle
            .write_v3(renewals.encode(), None)
            .await?
            .result?;

        // Report each lease's full TTL as its remaining time, because the TTL has just restarted.
        // Report 0 for a lease that does not exist.
        let (leases, header) = self.inspect(|applied| Ok(applied.store.leases().clone()))?;
        let read_ttl = |id| leases.get(id).map_or(0, |lease| lease.ttl);
        let ids = renewals.leases.iter();
        Ok(ids.map(|id| (*id, (read_ttl(*id), header))).collect())
    }

    async fn renew(&self, caller: &Principal, id: LeaseId) -> Result<(i64, Header), V3Error> {
        match self.submit(caller, &Operation::Renew(id)).await {
            Ok((reply, header)) => Ok((ttl_of(&reply), header)),
            Err(V3Error::Store(Error::LeaseNotFound)) => Ok((0, self.header())),
            Err(error) => Err(error),
        }
    }

    /// Returns the status of a lease, or `None` if it has expired or was revoked.
    pub(crate) async fn lease(
        &self,
        caller: &Principal,
        id: LeaseId,
        with_keys: bool,
    ) -> Result<(Option<LeaseStatus>, Header), V3Error> {
        self.barrier().await?;
        let ((lease, keys), header) = self.inspect(|applied| {
            let store = &applied.store;
            let rights = store.rights(caller)?;
            if with_keys && !store.permits_lease(&rights, Permission::Read, id) {
                return Err(Error::PermissionDenied);
            }

            let keys = store.leases().keys(id).take_while(|_| with_keys);
            Ok((store.leases().get(id), keys.cloned().collect()))
        })?;
        let Some(lease) = lease else {
            return Ok((None, header));
        };

        let deadline = self.find_deadlines(vec![(id, lease)]).await?.pop();
        let now = self.applied().now();
        let status = deadline.map(|(deadline, _)| LeaseStatus {
            remaining: (deadline.since(now).as_secs().cast_signed()).min(lease.ttl),
            granted: lease.ttl,
            keys,
        });
        Ok((status, header))
    }

    /// Returns the deadline of each lease, in any order. Asks the leader for the deadlines that it
    /// keeps, and leaves out a lease that has ended there in the meantime.
    async fn find_deadlines(
        &self,
        leases: Vec<(LeaseId, Lease)>,
    ) -> Result<Vec<(ClusterTime, LeaseId)>, V3Error> {
        let mut deadlines = Vec::new();
        let mut kept = Vec::new();
        for (id, lease) in leases {
            if lease.is_kept_by_leader() {
                kept.push(id);
            } else {
                deadlines.push((lease.deadline, id));
            }
        }

        for ids in kept.chunks(INSPECTED_MAX) {
            let request = LeaseRequest::Inspect(ids.to_vec());
            let response = self.handle.query_leases(request).await?;
            let results = ids.iter().zip(response.leases);
            deadlines
                .extend(results.filter_map(|(id, countdown)| Some((countdown?.deadline, *id))));
        }
        Ok(deadlines)
    }

    /// Returns the ids of all leases, sorted by expiry. Fails unless `caller` may read all keys
    /// that are attached to the leases.
    pub(crate) async fn leases(
        &self,
        caller: &Principal,
    ) -> Result<(Vec<LeaseId>, Header), V3Error> {
        let has_quorum = self.try_barrier().await?;
        let (store, header) = self.inspect(|applied| Ok(applied.store.clone()))?;
        let rights = store.rights(caller)?;

        let leases = Vec::from_iter(store.leases().all());
        let may_read_all = leases
            .iter()
            .all(|(id, _)| store.permits_lease(&rights, Permission::Read, *id));
        if !may_read_all {
            return Err(Error::PermissionDenied.into());
        }
        // Release the copy before waiting for the leader, because it keeps deleted keys in memory.
        drop(rights);
        drop(store);

        let mut deadlines = if has_quorum {
            self.find_deadlines(leases).await?
        } else {
            let recorded = leases.iter().map(|(id, lease)| (lease.deadline, *id));
            recorded.collect()
        };
        deadlines.sort_unstable();
        Ok((deadlines.into_iter().map(|(_, id)| id).collect(), header))
    }
}

fn ttl_of(reply: &Reply) -> i64 {
    match reply {
        Reply::Ttl(ttl) => *ttl,
        Reply::Kv(_) | Reply::Done => {
            unreachable!("a grant and a renewal have a TTL")
        }
    }
}
