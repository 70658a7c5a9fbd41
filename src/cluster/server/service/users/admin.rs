//! Administrative operations. They require [`Need::ChangeCluster`](oxetcd_base::access::Need), which the request handler checks
//! when it authenticates the caller.

use oxetcd_base::access::{Change, Refusal};
use oxetcd_base::cluster::MemberId;
use oxetcd_replication::consensus::{Backup, Refused};
use oxetcd_store::{Alarm, AlarmChange, Command};

use super::guests;
use crate::service::{Service, ServiceError, unix_time};

/// The number of hosts that the refusal to remove their role names.
const NAMED_HOSTS_MAX: usize = 10;

impl Service {
    /// Commits a change of users or roles. Returns whether a new user or role was created.
    pub(crate) async fn change_access(&self, change: Change) -> Result<bool, ServiceError> {
        if matches!(change, Change::Disable) && self.registrar.is_some() {
            return Err(ServiceError::Access(Refusal::Invalid(
                "access control cannot be disabled with -tls managed, since every join token would give all keys: grant rights \
                 to a role, or to guest",
            )));
        }

        if guests::is_lockout(&change) {
            return self.lock_guests_out(change).await;
        }
        if let Change::RemoveRole(role) = &change {
            self.check_role_is_unused(role)
                .map_err(ServiceError::Access)?;
        }
        if matches!(change, Change::Enable) {
            self.barrier().await?;
            let preparation = guests::prepare_for_access_control(&self.applied().store);
            if let Some(preparation) = preparation {
                self.commit_access(preparation).await?;
            }
        }
        self.commit_access(change).await
    }

    /// Refuses the removal of a role that would leave an enrolled worker or client without rights.
    pub(in crate::service) fn check_role_is_unused(&self, role: &str) -> Result<(), Refusal> {
        // Without managed TLS, enrolments give no rights.
        if self.registrar.is_none() {
            return Ok(());
        }

        let (hosts, now) = (self.hosts(), unix_time());
        let holders = hosts.iter().filter(|(_, host)| {
            host.enrolment.identity.role == role && !host.is_revoked && !host.is_expired(now)
        });
        let mut names = Vec::from_iter(holders.map(|(name, _)| name.as_str()));
        if names.is_empty() {
            return Ok(());
        }

        if names.len() > NAMED_HOSTS_MAX {
            names.truncate(NAMED_HOSTS_MAX);
            names.push("and others");
        }
        Err(Refusal::RoleInUse {
            role: role.to_owned(),
            hosts: names.join(", "),
        })
    }

    /// Commits a change that revokes `/*` from guests. That succeeds even if they lack the path, because etcd 2 gives it
    /// to them, and so the scripts for etcd 2 revoke it after they enable access control.
    async fn lock_guests_out(&self, change: Change) -> Result<bool, ServiceError> {
        // A member that lags must not take a recent grant for a missing one.
        self.barrier().await?;
        match self.commit_access(change).await {
            Err(ServiceError::Access(Refusal::Unchanged(_))) => Ok(false),
            result => result,
        }
    }

    async fn commit_access(&self, change: Change) -> Result<bool, ServiceError> {
        if self.applied().store.hosts().is_managed {
            // With managed TLS, a role's v2 path permissions are mirrored as v3 key ranges. The new
            // ranges are computed from the local store, so wait until that store is up to date.
            self.barrier().await?;
        }

        let store = self.applied().store.clone();
        if let Change::CreateRole {
            permissions: grant, ..
        }
        | Change::UpdateRole { grant, .. } = &change
            && store.hosts().is_managed
        {
            store.check_paths(grant).map_err(ServiceError::Access)?;
        }

        // Try the change on a copy of the store first, to get a typed error. Once the change is
        // submitted through Raft, a failure comes back only as text.
        let created = store
            .clone()
            .change_rules_and_ranges(&change)
            .map_err(ServiceError::Access)?;

        let command = Command::ChangeAccess(change);
        self.handle.write_v2(command).await?.result?;
        Ok(created)
    }

    /// Ends alarms. A member raises its alarm again if the cause remains.
    pub(crate) async fn disarm(&self, alarms: &[(MemberId, Alarm)]) -> Result<(), Refused> {
        for &(member, alarm) in alarms {
            let change = AlarmChange {
                member,
                alarm,
                is_active: false,
            };
            self.handle.write_v2(Command::SetAlarm(change)).await?;
        }
        Ok(())
    }

    pub(crate) fn backup(&self) -> Backup {
        self.handle.backup()
    }
}
