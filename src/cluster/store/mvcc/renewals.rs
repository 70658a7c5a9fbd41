//! Renews v3 leases through the log: by ID, in batches or by key. `keeper` has the renewals without the log.
//!
//! - A batch renews many leases in one log entry, and needs cluster version 4 or later.
//! - A renewal by key renews the lease that the key is attached to.

use bytes::Bytes;

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission;
use oxetcd_fleet::renewal::Renewal;

use super::codec::{caller, lease_ids, put_caller, put_lease_ids};
use super::lease::LeaseState;
use super::{Error, LeaseId, Renewals, Reply};
use crate::encoding::binary::{Malformed, Reader};
use crate::encoding::kind;
use crate::migrate::{Feature, Rule};
use crate::{ClusterTime, CommandId, Store};

impl Renewals {
    /// Encodes the batch of renewals as the body of a log entry.
    pub fn encode(&self) -> Bytes {
        let mut body = vec![kind::RENEW_LEASES];
        put_caller(&mut body, &self.caller);
        put_lease_ids(&mut body, &self.leases);
        body.into()
    }

    /// Decodes a batch of renewals. `fields` is the log entry's body without its leading type tag.
    pub fn decode(fields: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(fields);
        let caller = caller(&mut reader)?;
        let leases = lease_ids(&mut reader)?;
        reader.end()?;
        Ok(Self { caller, leases })
    }
}

impl Store {
    /// Records a renewal of a lease, and returns its TTL.
    pub(super) fn renew_lease(&mut self, id: LeaseId) -> Result<i64, Error> {
        let state = if self.follows(Rule::LeaderKeepsDeadlines) {
            LeaseState::KeptByLeader
        } else {
            LeaseState::Recorded
        };
        self.v3.leases.renew(id, self.clock, state)
    }

    /// Restarts the TTL of each lease that the leader may have renewed without the log until `now`.
    /// Call this only on a copy for a backup, because it is not part of applying the log.
    pub fn assume_renewals(&mut self, now: ClusterTime) {
        self.v3.leases.assume_renewals(now);
    }

    /// Fails unless the cluster version supports batched renewals and the caller may renew all of the leases.
    pub fn authorize_renewals(&self, renewals: &Renewals) -> Result<(), Error> {
        if !self.accepts(Feature::LeaseRenewals) {
            return Err(Error::NotEnabled);
        }

        let rights = self.rights(&renewals.caller)?;
        let mut leases = renewals.leases.iter();
        let is_permitted = leases.all(|id| self.permits_lease(&rights, Permission::Write, *id));
        if !is_permitted {
            return Err(Error::PermissionDenied);
        }
        Ok(())
    }

    /// Returns the lease attached to `renewal.key`. Returns `None` if the key has changed since
    /// `renewal.index`, or if `caller` lacks permission to read the key or to renew the lease.
    pub fn find_renewable_lease(&self, caller: &Principal, renewal: &Renewal) -> Option<LeaseId> {
        let rights = self.rights(caller).ok()?;
        let keyspace = self.keyspace();
        let key = keyspace.find_at(renewal.key.as_bytes(), keyspace.revision())?;

        let is_renewable = key.lease != 0
            && key.mod_revision.cast_unsigned() == renewal.index
            && rights.permits_key(Permission::Read, &key.key)
            && self.permits_lease(&rights, Permission::Write, key.lease);
        is_renewable.then_some(key.lease)
    }

    /// Renews the lease of `renewal.key`, while applying a log entry of Raft term `term`. Returns
    /// the lease's TTL, or `None` if it was not renewed.
    pub(crate) fn renew_lease_of_key(
        &mut self,
        caller: &Principal,
        renewal: &Renewal,
        term: u64,
    ) -> Option<i64> {
        let lease = self.find_renewable_lease(caller, renewal)?;
        // Call `enter_term` first. An election restarts a lease's TTL, but only once per renewal.
        // In the opposite order, an election that is already over would count against this renewal,
        // and the next election would not restart the TTL.
        self.v3.leases.enter_term(term, self.clock);
        self.renew_lease(lease).ok()
    }

    /// Applies a log entry with a batch of renewals. Returns `None` if a command with this `id` was already applied.
    pub fn apply_renewals(
        &mut self,
        stamp: ClusterTime,
        id: Option<CommandId>,
        term: u64,
        renewals: &Renewals,
    ) -> Option<Result<Reply, Error>> {
        self.begin_entry(stamp, id).then(|| {
            self.authorize_renewals(renewals)?;
            self.v3.leases.enter_term(term, self.clock);
            for id in &renewals.leases {
                // Ignore the error of a lease that no longer exists, so that the other leases are still renewed.
                let _ = self.renew_lease(*id);
            }
            Ok(Reply::Done)
        })
    }
}
