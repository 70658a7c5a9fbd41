//! Applies the log entries of cluster versions 4 and 5 that change rollouts and drains.

use oxetcd_base::cluster::ClusterVersion;

use super::messages::{Cause, Change, Group, Refusal, Verdict};
use crate::command::AdminAction;
use crate::{Action, Error, Event, FleetRecords, Store};

impl Store {
    /// Applies a change to the rollout and drain records, without advancing the store index.
    ///
    /// Returns `Ok` if the change was accepted, and `Err` if not. The `Event` or `Error` inside is
    /// only a placeholder, because no key is written.
    pub(crate) fn replay_record_change(&mut self, change: &Change) -> Result<Event, Error> {
        let mut records = self.unmigrated_records.clone();
        let result = match self.version {
            ClusterVersion::V4 if !change.needs_version_5() => records.apply(change),
            ClusterVersion::V5 => {
                records.apply_ruled(change, &|directory| self.list_announced(directory))
            }
            _ => Err(Refusal::OldVersion),
        };

        if let Ok(verdict) = result {
            self.unmigrated_records = records;
            if verdict == Verdict::Accepted {
                return Ok(self.no_change_response(Action::Update));
            }
        }
        Err(self.refuse_record_entry())
    }

    /// Converts the replayed records to those of cluster version 6. Does nothing if there are none.
    pub(crate) fn migrate_records(&mut self) {
        let records = std::mem::take(&mut self.unmigrated_records);
        if records.is_used() {
            self.records = FleetRecords::new(records.migrate());
        }
    }

    /// Returns the action that the audit log of cluster version 5 records for `change`, if any.
    pub(crate) fn describe_replayed_change(&self, change: &Change) -> Option<AdminAction> {
        let drains = &self.unmigrated_records.drains;
        let find_drain = |host: &String, cause| drains.get(&(host.clone(), cause));

        Some(match change {
            Change::Resume { group, .. } => {
                AdminAction::new("rollout resume", &name_rollout(group))
            }
            Change::Release { group, host, .. } => AdminAction::new(
                "rollout release",
                &format!("{host} in {}", name_rollout(group)),
            ),
            Change::Drain {
                host,
                cause,
                reason,
                ..
            } if reason.as_ref() != find_drain(host, *cause) => {
                describe_drain(host, *cause, reason.as_deref())
            }
            Change::Reboot(request) if find_drain(&request.host, Cause::Reboot).is_none() => {
                describe_drain(&request.host, Cause::Reboot, Some(request.reason.as_ref()?))
            }
            Change::ReleaseHost { host, .. } => AdminAction::new("rollout release", host),
            // Record this only for a host that is not enrolled. An enrolled host's revocation or
            // removal gets its own audit record.
            Change::Forget(host) if self.hosts.get(host).is_none() => {
                AdminAction::new("host forget", host)
            }
            Change::Step { .. }
            | Change::Drain { .. }
            | Change::Forget(_)
            | Change::Reboot(_)
            | Change::Probe(_)
            | Change::Return { .. }
            | Change::NoteServices { .. } => return None,
        })
    }
}

fn name_rollout(group: &Group) -> String {
    format!("{} (hook {})", group.api.label(&group.key), group.hook)
}

fn describe_drain(host: &str, cause: Cause, reason: Option<&str>) -> AdminAction {
    let mut action = match (cause, reason) {
        (Cause::Operator, Some(_)) => AdminAction::new("host drain", host),
        (Cause::Operator, None) => AdminAction::new("host resume", host),
        (Cause::Reboot, Some(_)) => AdminAction::new("reboot drain", host).into_routine(),
        (Cause::Reboot, None) => AdminAction::new("reboot end", host).into_routine(),
    };
    action.message = reason.unwrap_or_default().to_owned();
    action
}
