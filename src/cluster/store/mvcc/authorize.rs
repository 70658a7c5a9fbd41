//! The permissions that v3 operations need, as in etcd 3.5.

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission::{self, Read, Write};
use oxetcd_base::access::ranges::Rights;

use super::{Error, LeaseId, Op, Operation};
use crate::Store;
use crate::migrate::{Feature, Rule};

impl Store {
    /// Returns the rights of `caller` in the v3 keyspace.
    ///
    /// # Errors
    ///
    /// - [`Error::NotEnabled`]: the cluster version is too low.
    /// - [`Error::PermissionDenied`]: the caller is a host that was revoked.
    /// - [`Error::UserEmpty`], [`Error::InvalidToken`]: access control is on, and the caller is anonymous or its
    ///   login has expired.
    pub fn rights(&self, caller: &Principal) -> Result<Rights<'_>, Error> {
        if !self.accepts(Feature::V3Commands) {
            return Err(Error::NotEnabled);
        }
        if !self.hosts.admits(caller) {
            return Err(Error::PermissionDenied);
        }

        let host = self.find_host_name(caller);
        let rights = |caller: &Principal| Ok(self.v3.grants.rights(&self.access, caller, host)?);
        let Some(name) = caller.certified_name() else {
            return rights(caller);
        };
        if !self.access.enabled || !self.follows(Rule::CertificatesNeedUsers) {
            return rights(caller);
        }

        // Treat the certificate's name as a user name. As in etcd, it has no rights until such a user exists.
        match self.access.users.get(name) {
            Some(user) => rights(&Principal::User {
                name: name.to_owned(),
                password: user.password_number,
            }),
            None => Ok(Rights::Ranges(Vec::new())),
        }
    }

    pub fn authorize(&self, caller: &Principal, operation: &Operation) -> Result<(), Error> {
        let rights = self.rights(caller)?;
        let is_permitted = rights.is_all()
            || match operation {
                Operation::Kv(op) => self.permits(&rights, op),
                Operation::Grant { .. } => true,
                Operation::Renew(id) | Operation::Revoke(id) => {
                    self.permits_lease(&rights, Write, *id)
                }
                Operation::Compact(_)
                | Operation::SetPermission { .. }
                | Operation::Announce { .. }
                | Operation::Maintain
                | Operation::Expire { .. } => false,
            };

        if !is_permitted {
            return Err(Error::PermissionDenied);
        }
        Ok(())
    }

    /// Returns whether `rights` allow `op`. For a transaction, they must allow all comparisons and both branches.
    pub fn permits(&self, rights: &Rights<'_>, op: &Op) -> bool {
        match op {
            _ if rights.is_all() => true,
            Op::Range(range) => rights.permits(Read, &range.range),
            Op::Put(put) => {
                // To attach a key to a lease, the caller needs write access to all of the lease's
                // keys. Otherwise the caller could attach a key that the lease's owner cannot
                // write. The owner would then lose the right to renew or revoke the lease.
                rights.permits_key(Write, &put.key)
                    && (!put.prev_kv || rights.permits_key(Read, &put.key))
                    && self.permits_lease(rights, Write, put.lease)
            }
            Op::Delete(delete) => {
                rights.permits(Write, &delete.range)
                    && (!delete.prev_kv || rights.permits(Read, &delete.range))
            }
            Op::Txn(txn) => {
                let mut compared = txn.compare.iter();
                compared.all(|compare| rights.permits(Read, &compare.range))
                    && txn.ops().all(|op| self.permits(rights, op))
            }
        }
    }

    /// Returns whether `rights` include the permission `need` for every key attached to a lease.
    pub fn permits_lease(&self, rights: &Rights<'_>, need: Permission, id: LeaseId) -> bool {
        rights.is_all() || (self.leases().keys(id)).all(|key| rights.permits_key(need, key))
    }
}
