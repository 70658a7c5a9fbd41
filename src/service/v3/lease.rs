//! Leases. Renewals go through the log, so a deposed leader cannot confirm one.

use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;

use super::{Header, Service, V3Error};
use crate::access::Caller;
use crate::store::mvcc::{Error, LeaseId, Operation, Permission, Reply};

/// A lease as a client sees it.
pub(crate) struct LeaseStatus {
    /// Whole seconds until its deadline.
    pub(crate) remaining: i64,
    pub(crate) granted: i64,
    /// Its keys, if they were requested.
    pub(crate) keys: Vec<Bytes>,
}

impl Service {
    /// Creates a lease, with a random id if `id` is 0. Returns its id and TTL.
    pub(crate) async fn grant(
        &self,
        caller: &Caller,
        mut id: LeaseId,
        ttl: i64,
    ) -> Result<((LeaseId, i64), Header), V3Error> {
        while id == 0 {
            id = (RandomState::new().hash_one(0) >> 1).cast_signed();
        }
        let (reply, header) = self.submit(caller, &Operation::Grant { id, ttl }).await?;
        Ok(((id, ttl_of(&reply)), header))
    }

    /// Renews a lease. Returns its TTL; 0 if it has ended.
    pub(crate) async fn renew(
        &self,
        caller: &Caller,
        id: LeaseId,
    ) -> Result<(i64, Header), V3Error> {
        match self.submit(caller, &Operation::Renew(id)).await {
            Ok((reply, header)) => Ok((ttl_of(&reply), header)),
            Err(V3Error::Store(Error::LeaseNotFound)) => Ok((0, self.header())),
            Err(error) => Err(error),
        }
    }

    /// Returns the status of a lease; `None` if it has ended.
    pub(crate) async fn lease(
        &self,
        caller: &Caller,
        id: LeaseId,
        with_keys: bool,
    ) -> Result<(Option<LeaseStatus>, Header), V3Error> {
        self.barrier().await?;
        self.inspect(|applied| {
            let (store, now) = (&applied.store, applied.now());
            let rights = store.rights(caller)?;
            if with_keys && !store.permits_lease(&rights, Permission::Read, id) {
                return Err(Error::PermissionDenied);
            }
            let keys = store.leases().keys(id).take_while(|_| with_keys);
            Ok(store.leases().get(id).map(|lease| LeaseStatus {
                remaining: (lease.deadline.since(now).as_secs().cast_signed()).min(lease.ttl),
                granted: lease.ttl,
                keys: keys.cloned().collect(),
            }))
        })
    }

    /// Returns the ids of all leases. The caller must be allowed to read their keys.
    pub(crate) async fn leases(&self, caller: &Caller) -> Result<(Vec<LeaseId>, Header), V3Error> {
        self.try_barrier().await;
        let (store, header) = self.inspect(|applied| Ok(applied.store.clone()))?;
        let rights = store.rights(caller)?;
        let ids: Vec<LeaseId> = store.leases().all().map(|(id, _)| id).collect();
        if !(ids.iter()).all(|id| store.permits_lease(&rights, Permission::Read, *id)) {
            return Err(Error::PermissionDenied.into());
        }
        Ok((ids, header))
    }
}

fn ttl_of(reply: &Reply) -> i64 {
    match reply {
        Reply::Ttl(ttl) => *ttl,
        Reply::Kv(_) | Reply::Done => unreachable!("a grant and a renewal have a TTL"),
    }
}
