//! The replicated rollout and drain records, and their state transitions. The
//! coordinator on the leader decides when each transition happens.
//!
//! The records are stored as JSON (see `table`). A new field needs a default. A new enum variant
//! needs a new cluster version, because members of an earlier release could not read it.

mod backoff;
mod change;
mod follower;
mod halt;
mod halting;
mod host;
mod installed;
mod own;
mod participant;
mod participants;
mod rollout;
mod table;

use std::collections::BTreeSet;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use oxetcd_base::access::site_layout;
use oxetcd_base::api::Api;

pub use self::backoff::Backoff;
pub use self::change::{ChangeRecord, CoveredHooks, ExposedHooks, Replacement, TrialState};
pub use self::follower::{FollowerName, FollowerPresence, FollowerRecord};
pub use self::halt::{Halt, HaltKind};
pub use self::host::{
    Absence, Health, HostRecord, QueuedReboot, Redundancy, ServiceInstance, Ticket,
};
pub use self::installed::{Began, Files, Installed, Watch};
pub use self::participant::{
    Availability, Failure, HookSettings, LatestAttempt, Participant, ParticipantState, Priority,
    SetAside, Setback, Turn, TurnRequest,
};
pub use self::participants::Participants;
pub use self::rollout::{Pause, PausedUndo, RecoveryFailure, Rollout, RolloutState};
pub use self::table::{RecordName, RecordTable, RecordUpdate};
use super::{Cause, Group, Restart};

/// The replicated records of a cluster's rollouts, drains, reboots and known service instances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FleetState {
    /// The version counter of the rollout and drain records, unrelated to the v3 revision. It
    /// starts at 1, and increases with each update.
    #[serde(skip)]
    pub revision: u64,
    /// The value of `revision` when a host last left any rollout.
    ///
    /// A request to join a rollout is rejected unless its sender has seen this revision. This keeps
    /// a delayed request from re-registering a host that has left.
    pub removed: u64,
    /// The value of `revision` when any host's drain was last updated. A drain request is rejected
    /// as stale unless its sender has seen this revision.
    pub drained: u64,
    /// Whether the records were just migrated from cluster version 5, and service instances are still being discovered.
    pub is_migrating: bool,
    /// The history ID of the last key change that the coordinator has processed.
    pub last_change: u64,
    /// The names of the cluster's voters.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub voters: BTreeSet<String>,
    /// A voter that is not live.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_voter: Option<String>,
    /// A live host that is no voter, while there is a silent voter. It may be about to load a new hook.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub live_worker: Option<String>,
    /// A voter that is not live, if a turn has ended with its host since all voters were last live.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_voter: Option<String>,
    /// The records that track the outcome of recent key changes, indexed by change ID.
    #[serde(skip)]
    pub changes: OrdMap<u64, ChangeRecord>,
    #[serde(skip)]
    pub rollouts: OrdMap<Group, Rollout>,
    #[serde(skip)]
    pub hosts: OrdMap<String, HostRecord>,
}

impl Default for FleetState {
    fn default() -> Self {
        Self {
            revision: 1,
            removed: 0,
            drained: 0,
            is_migrating: false,
            last_change: 0,
            voters: BTreeSet::new(),
            silent_voter: None,
            live_worker: None,
            missing_voter: None,
            changes: OrdMap::new(),
            rollouts: OrdMap::new(),
            hosts: OrdMap::new(),
        }
    }
}

impl FleetState {
    pub fn next_revision(&self) -> u64 {
        self.revision.saturating_add(1)
    }

    pub fn list_changes_in_progress(&self) -> impl Iterator<Item = (&u64, &ChangeRecord)> {
        self.changes
            .iter()
            .filter(|(_, change)| change.is_in_progress())
    }

    /// Returns whether `host` appears anywhere in this state: in the host table, or as a
    /// participant in a rollout.
    pub fn has_host(&self, host: &str) -> bool {
        self.hosts.contains_key(host) || self.hooks_of(host).next().is_some()
    }

    pub fn has_drain(&self, host: &str, cause: Cause) -> bool {
        self.hosts
            .get(host)
            .is_some_and(|record| record.drains.contains_key(&cause))
    }

    /// Returns whether a host is drained by an operator or for a reboot.
    pub fn is_drained(&self, host: &str) -> bool {
        self.hosts
            .get(host)
            .is_some_and(|record| !record.drains.is_empty())
    }

    pub fn is_silent(&self, host: &str) -> bool {
        self.hosts.get(host).is_some_and(|record| record.is_silent)
    }

    /// Returns whether a host is drained, or its services are not yet back from a drain.
    pub fn is_absent(&self, host: &str) -> bool {
        self.hosts
            .get(host)
            .is_some_and(|record| record.absence.is_some())
    }

    /// Returns whether a host holds a turn in any rollout.
    pub fn has_turn(&self, host: &str) -> bool {
        self.hooks_of(host).any(|(_, hook)| hook.has_turn())
    }

    pub fn participant(&self, host: &str, group: &Group) -> Option<&Participant> {
        self.rollouts.get(group)?.participants.get(host)
    }

    pub fn participant_mut(&mut self, host: &str, group: &Group) -> Option<&mut Participant> {
        self.rollouts.get_mut(group)?.participants.get_mut(host)
    }

    /// Returns the host's participant record in each rollout that it is registered in.
    pub fn hooks_of<'a>(
        &'a self,
        host: &'a str,
    ) -> impl Iterator<Item = (&'a Group, &'a Participant)> {
        self.rollouts
            .iter()
            .filter_map(move |(group, rollout)| Some((group, rollout.participants.get(host)?)))
    }

    /// Applies `update` to the host's participant record in the rollout `only`, or in all rollouts if `only` is `None`.
    pub fn update_hooks(
        &mut self,
        host: &str,
        only: Option<&Group>,
        mut update: impl FnMut(&mut Participant),
    ) {
        let groups: Vec<Group> = self
            .hooks_of(host)
            .map(|(group, _)| group.clone())
            .filter(|group| only.is_none_or(|only| only == group))
            .collect();

        for group in groups {
            if let Some(participant) = self.participant_mut(host, &group) {
                update(participant);
            }
        }
    }

    /// Applies `update` to the host's record, creating the record if needed and removing it if it ends up empty.
    pub fn update_host(&mut self, host: &str, update: impl FnOnce(&mut HostRecord)) {
        let record = self.hosts.entry(host.to_owned()).or_default();
        update(record);
        if *record == HostRecord::default() {
            self.hosts.remove(host);
        }
    }

    /// Returns the service instances of `host`, each with its announced key.
    pub fn instances_of<'a>(
        &'a self,
        host: &str,
    ) -> impl Iterator<Item = (&'a String, &'a ServiceInstance)> + Clone + use<'a> {
        self.hosts
            .get(host)
            .into_iter()
            .flat_map(|record| &record.instances)
    }

    /// Lists the host, the announced key and the record of each service instance.
    pub fn list_instances(&self) -> impl Iterator<Item = (&String, &String, &ServiceInstance)> {
        self.hosts.iter().flat_map(|(host, record)| {
            let instances = record.instances.iter();
            instances.map(move |(key, instance)| (host, key, instance))
        })
    }

    pub fn instance(&self, host: &str, key: &str) -> Option<&ServiceInstance> {
        self.hosts.get(host)?.instances.get(key)
    }

    /// Returns whether `key` is the instance of a site's service that `host` still runs with a unit.
    pub fn is_declared_by_site(&self, host: &str, key: &str) -> bool {
        let path = format!("/{key}");
        let Some((site, service, _)) = site_layout::parse_instance_key(&path) else {
            return false;
        };

        self.participant(host, &Group::of_service(site, service))
            .zip(self.instance(host, key))
            .is_some_and(|(participant, instance)| participant.hook.affects(key, instance))
    }

    /// Returns whether the instance `key` is stopped, and other hosts keep waiting for its return.
    pub fn is_stopped_in_site(&self, host: &str, key: &str) -> bool {
        let is_stopped = self
            .instance(host, key)
            .is_some_and(|instance| instance.health == Health::Stopped);
        is_stopped && self.is_declared_by_site(host, key)
    }

    /// Returns the service instances on `host` that the hook's command could disrupt.
    pub fn affected_instances<'a>(
        &'a self,
        host: &str,
        hook: &'a HookSettings,
    ) -> impl Iterator<Item = (&'a String, &'a ServiceInstance)> + Clone + use<'a> {
        // `is_remembered` excludes an instance if its service has failed over to another host, or
        // if an operator has told rollouts to continue without this host. `affects` excludes an
        // instance if the hook has a `services` setting that does not name the instance's service.
        self.instances_of(host).filter(|(key, instance)| {
            instance.health.is_remembered() && hook.affects(key, instance)
        })
    }

    /// Returns whether `hook` affects a working primary on `host`.
    pub fn has_primary(&self, host: &str, hook: &HookSettings) -> bool {
        self.affected_instances(host, hook).any(|(_, instance)| {
            instance.is_primary == Some(true) && instance.health.may_be_working()
        })
    }

    /// Returns whether none, some or all of the service instances that `hook` affects on `host` have failed.
    pub fn availability(&self, host: &str, hook: &HookSettings) -> Availability {
        let mut failures = self
            .affected_instances(host, hook)
            .map(|(_, instance)| instance.health == Health::Failed);

        if !failures.clone().any(|has_failed| has_failed) {
            Availability::Up
        } else if failures.all(|has_failed| has_failed) {
            Availability::Down
        } else {
            Availability::Degraded
        }
    }

    /// Updates the records after a restore from backup. Requires every host in a rollout to report
    /// its state again, because it may have applied changes that the backup lacks.
    ///
    /// The arguments are the index and revision at which the restored keyspaces resume.
    pub fn recover(&mut self, v2_index: u64, v3_revision: u64) {
        // Unused records must keep their first revision, which leaves them out of snapshots.
        if *self == Self::default() {
            return;
        }

        // Skip the revisions of the lost history, and outdate all requests that carry one. If a revision were used
        // again, a delayed request could pass for a current one, and end a host's turn.
        self.revision = self.next_revision().max(v2_index);
        self.removed = self.revision;
        self.drained = self.revision;

        let first_index = |group: &Group| match group.api {
            Api::V2 => v2_index,
            Api::V3 => v3_revision,
        };

        for (group, mut rollout) in self.rollouts.clone() {
            rollout.recover(first_index(&group), self.revision);
            self.rollouts.insert(group, rollout);
        }

        // A queued reboot may have happened since the backup. A host that still waits asks again.
        for host in self.hosts.clone().keys() {
            self.update_host(host, |record| record.reboot = None);
        }

        for (id, change) in self.clone().list_changes_in_progress() {
            let index = change
                .covered
                .first()
                .map_or(0, |hooks| first_index(&hooks.group));
            self.changes[id].recover(index.saturating_sub(1));
        }
    }

    pub fn find_restart(&self, id: &str) -> Option<&Restart> {
        let mut restarts = self.rollouts.values().flat_map(|rollout| &rollout.restarts);
        restarts.find(|restart| restart.id == id)
    }
}
