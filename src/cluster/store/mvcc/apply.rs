//! Applying v3 commands, and serving reads that bypass the log.

use std::sync::Arc;

use oxetcd_base::access::ranges::RangeChanges;
use oxetcd_base::access::{Author, GUEST, Principal, ROOT};

use super::{Error, LeaseId, Op, OpResult, Operation, Reply, Revision, Submission};
use crate::migrate::{Feature, Rule};
use crate::{Alarm, ClusterTime, CommandId, EXPIRE_MAX, Store};

/// Maximum number of key ranges that one role can be granted.
const GRANTS_MAX: usize = 1000;
/// Maximum length of the start or end key of a granted range.
const GRANT_KEY_BYTES_MAX: usize = 4096;

impl Store {
    /// Authorizes and applies a v3 log entry. Returns `None` if a command with this `id` was already applied.
    pub fn apply_v3_entry(
        &mut self,
        stamp: ClusterTime,
        id: Option<CommandId>,
        term: u64,
        command: &Submission,
        author: Option<&Author>,
    ) -> Option<Result<Reply, Error>> {
        self.begin_entry(stamp, id).then(|| {
            if self.accepts(Feature::V3Commands) {
                self.v3.leases.enter_term(term, self.clock);
            }
            self.authorize(&command.caller, &command.operation)?;

            let operation = &command.operation;
            // Only the leader's own entries have no id.
            if let Operation::Compact(revision) = operation
                && id.is_none()
                && self.follows(Rule::ClientsCompactAfterLeader)
            {
                self.v3.keyspace.compact_automatically(*revision)?;
                return Ok(Reply::Done);
            }

            let is_noted =
                self.find_note(author).is_some() && matches!(operation, Operation::Kv(_));
            match author {
                _ if is_noted || self.is_tracked_operation(operation) => {
                    self.execute_tracked_operation(operation, author, id)
                }
                Some(author) => (self.execute_v3(operation))
                    .inspect(|_| self.record_grant(operation, author, id)),
                None => self.execute_v3(operation),
            }
        })
    }

    /// Authorizes and executes a read-only operation, without going through the Raft log.
    ///
    /// # Errors
    ///
    /// - [`Error::PermissionDenied`]: the caller lacks permission, or `op` contains a write.
    /// - Any error that `op` would get if it were applied from the Raft log.
    pub fn read_v3(&self, caller: &Principal, op: &Op) -> Result<OpResult, Error> {
        if !self.permits(&self.rights(caller)?, op) || !op.is_read_only() {
            return Err(Error::PermissionDenied);
        }
        let result = self.v3.read(&self.v3.plan(op)?);
        result.ok_or(Error::PermissionDenied)
    }

    /// Returns whether lease or compaction work is due. If so, the leader must propose
    /// [`Operation::Maintain`]. `term` is the leader's Raft term.
    pub fn needs_maintenance(&self, term: u64, now: ClusterTime) -> bool {
        let keyspace = &self.v3.keyspace;
        let leases = &self.v3.leases;

        // Ignore leases while the cluster waits for its initial voters, because clients cannot
        // renew them yet. The first v3 log entry will restart all their TTLs.
        let has_leases = leases.count() > 0 && !self.is_forming();
        let has_lease_work =
            has_leases && (leases.term != term || self.automatic_expiry(now).is_some());
        has_lease_work
            || !keyspace.is_swept_to(keyspace.compacted)
            || self.automatic_compaction(now).is_some()
    }

    pub(crate) fn execute_v3(&mut self, operation: &Operation) -> Result<Reply, Error> {
        let now = self.clock;

        match operation {
            Operation::Kv(op) => {
                let plan = self.v3.plan(op)?;
                if plan.has_put() {
                    self.check_v3_space()?;
                }
                return Ok(Reply::Kv(self.v3.write(now, |writer| writer.run(&plan))));
            }
            Operation::Grant { id, ttl } => {
                self.check_v3_space()?;
                return self.v3.leases.grant(*id, *ttl, now).map(Reply::Ttl);
            }
            Operation::Renew(id) => return self.renew_lease(*id).map(Reply::Ttl),
            Operation::Revoke(id) => {
                self.v3.leases.get(*id).ok_or(Error::LeaseNotFound)?;
                self.remove_lease(*id);
            }
            Operation::Compact(revision) => self.v3.keyspace.compact(*revision)?,
            Operation::SetPermission {
                role,
                range,
                permission,
            } => self.set_permissions(role, [(range.detached(), *permission)].into())?,
            Operation::Announce { member, url } => {
                match url {
                    Some(url) if self.members.get(*member).is_some() => {
                        self.v3.urls.insert(*member, url.clone())
                    }
                    Some(_) | None => self.v3.urls.remove(member),
                };
            }
            Operation::Maintain => self.maintain(),
            Operation::Expire { due_by, leases } => self.expire_leases(leases, *due_by)?,
        }

        Ok(Reply::Done)
    }

    fn check_v3_space(&self) -> Result<(), Error> {
        match self.write_stop() {
            None => Ok(()),
            Some(Alarm::Quota | Alarm::DiskFull) => Err(Error::NoSpace),
            Some(Alarm::Corrupt) => Err(Error::Corrupt),
        }
    }

    /// Removes a lease, and deletes its keys in one revision. Returns the number of keys deleted.
    pub(crate) fn remove_lease(&mut self, id: LeaseId) -> usize {
        let count = self.v3.write(self.clock, |writer| writer.delete_leased(id));
        self.v3.leases.set(id, None);
        count
    }

    fn maintain(&mut self) {
        let mut removed = 0;
        while removed < EXPIRE_MAX
            && let Some(id) = self.automatic_expiry(self.clock)
        {
            removed += self.remove_lease(id).max(1);
        }

        // Free the key versions that earlier compactions have made unreadable.
        self.v3.keyspace.sweep();
        // Compact after the sweep, so that the newly compacted versions are not freed until the
        // next call of `maintain`. This gives running watches time to read them.
        if let Some(revision) = self.automatic_compaction(self.clock) {
            self.v3.keyspace.compacted = revision;
        }
    }

    fn expire_leases(&mut self, ids: &[LeaseId], due_by: ClusterTime) -> Result<(), Error> {
        if !self.accepts(Feature::NamedExpiries) {
            return Err(Error::NotEnabled);
        }

        for &id in ids {
            let lease = self.v3.leases.get(id);
            if lease.is_some_and(|lease| lease.deadline <= due_by) {
                self.remove_lease(id);
            }
        }
        Ok(())
    }

    /// Returns the next lease that [`Operation::Maintain`] should expire, if any.
    ///
    /// Always returns `None` at cluster version 11 or later, where the leader names the leases in
    /// [`Operation::Expire`].
    pub(crate) fn automatic_expiry(&self, now: ClusterTime) -> Option<LeaseId> {
        if self.follows(Rule::LeaderKeepsDeadlines) {
            return None;
        }
        self.v3.leases.first_due(now)
    }

    /// Returns the revision up to which [`Operation::Maintain`] should compact, if any.
    ///
    /// Always returns `None` at cluster version 4 or later, where the leader proposes compactions
    /// as separate commands.
    fn automatic_compaction(&self, now: ClusterTime) -> Option<Revision> {
        let keyspace = &self.v3.keyspace;
        if self.follows(Rule::SeparateCompactions) {
            None
        } else if keyspace.past_bytes() > 0 && self.write_stop() == Some(Alarm::Quota) {
            keyspace.aged_revision(now)
        } else {
            keyspace.aged_compaction(now)
        }
    }

    /// Applies changes to a role's v3 permissions atomically.
    pub(crate) fn set_permissions(
        &mut self,
        role: &str,
        changes: RangeChanges,
    ) -> Result<(), Error> {
        if role != ROOT && !self.access.roles.contains_key(role) {
            return Err(Error::RoleNotFound);
        }

        let mut ranges = self.v3.grants.0.get(role).cloned().unwrap_or_default();
        let mut longest = 0;
        for (range, permission) in changes {
            longest = longest.max(range.key.len()).max(range.end.len());
            match permission {
                Some(_) if role == GUEST && !self.accepts(Feature::GuestRanges) => {
                    return Err(Error::GuestRole);
                }
                Some(permission) => ranges.insert(range, permission),
                None => Some(ranges.remove(&range).ok_or(Error::PermissionNotGranted)?),
            };
        }
        if ranges.len() > GRANTS_MAX || longest > GRANT_KEY_BYTES_MAX {
            return Err(Error::TooManyGrants);
        }

        self.v3.remove_role(role);
        if !ranges.is_empty() {
            let grants = Arc::make_mut(&mut self.v3.grants);
            grants.0.insert(role.to_owned(), ranges);
        }
        self.update_access_hash();
        Ok(())
    }
}
