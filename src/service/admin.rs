//! Operations for callers with [`Need::ChangeCluster`](crate::access::Need), which is checked when they are identified.

use super::{Refused, Service, ServiceError};
use crate::access::{Change, Refusal, Rules};
use crate::cluster::MemberId;
use crate::consensus::Backup;
use crate::store::{Alarm, AlarmChange, Command};

impl Service {
    /// Commits a change of users or roles. Returns whether it created one.
    pub(crate) async fn change_access(&self, change: Change) -> Result<bool, ServiceError> {
        if matches!(change, Change::Disable) && self.registrar.is_some() {
            return Err(ServiceError::Access(Refusal::Invalid(
                "access control cannot be disabled with -tls managed, since every join token would give all keys: grant rights \
                 to a role, or to guest",
            )));
        }
        // A trial gives the typed refusal; the store reports only its text.
        let version = self.applied().store.version();
        let created = Rules::clone(&self.rules())
            .apply_at(version, &change)
            .map_err(ServiceError::Access)?;
        self.handle
            .write_v2(Command::ChangeAccess(change))
            .await?
            .result?;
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

    /// Returns a backup of the applied state.
    pub(crate) fn backup(&self) -> Backup {
        self.handle.backup()
    }
}
