//! Provides one query interface to the rollout and drain records, hiding that their representation
//! changes at cluster version 6.

use oxetcd_fleet::rollout::legacy::{Records, Registration};
use oxetcd_fleet::rollout::state::{Participant, RecordTable, Rollout};
use oxetcd_fleet::rollout::{Cause, Group, Obstacle, OwnRecords, StepTrust, View};

/// The records of rollouts and drains, in the representation that the cluster version uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FleetRecords {
    /// The representation up to cluster version 5, where each member runs the rollout rules when it applies a log entry.
    Legacy(Records),
    /// The representation from cluster version 6 on, where members only store what the leader has decided.
    Table(RecordTable),
}

/// One host's hook in a rollout.
#[derive(Clone, Copy)]
pub struct RegisteredHook<'a> {
    /// The keys that the hook watches, except for the first. The first key is stored in the
    /// rollout's identifier (`Group`).
    pub keys: &'a [String],
    /// The keys that hold the hook's templates, for display. Each v3 key is prefixed with `v3:`.
    pub source_keys: &'a [String],
    pub recursive: bool,
    pub trust: StepTrust,
    pub has_failed: bool,
    pub has_turn: bool,
    /// The id of the daemon process that holds the hook's turn (its permission to apply a change).
    pub holder: Option<u64>,
}

impl Default for FleetRecords {
    fn default() -> Self {
        Self::Legacy(Records::default())
    }
}

impl FleetRecords {
    /// Returns the records in their old representation, or `None` from cluster version 6 on.
    pub fn legacy(&self) -> Option<&Records> {
        match self {
            Self::Legacy(records) => Some(records),
            Self::Table(_) => None,
        }
    }

    /// Returns the records in the format of cluster version 6 and later, or `None` below that
    /// version.
    pub fn table(&self) -> Option<&RecordTable> {
        match self {
            Self::Legacy(_) => None,
            Self::Table(table) => Some(table),
        }
    }

    /// Returns the revision of the records, which starts at 1 and increases with each change.
    pub fn revision(&self) -> u64 {
        match self {
            Self::Legacy(records) => records.revision,
            Self::Table(table) => table.state().revision,
        }
    }

    /// Returns the value that `revision()` had after the latest change to a drain.
    pub fn drain_revision(&self) -> u64 {
        match self {
            Self::Legacy(records) => records.drained,
            Self::Table(table) => table.state().drained,
        }
    }

    /// Returns whether the rollout and drain records have ever been changed.
    pub fn is_used(&self) -> bool {
        self.revision() > 1
    }

    pub fn has_host(&self, host: &str) -> bool {
        match self {
            Self::Legacy(records) => records.has_host(host),
            Self::Table(table) => table.state().has_host(host),
        }
    }

    /// Returns the rollout and drain records that belong to `host`.
    pub fn own(&self, host: &str) -> OwnRecords {
        match self {
            Self::Legacy(records) => records.own(host),
            Self::Table(table) => table.state().own(host),
        }
    }

    /// Returns the reason given for draining `host`, if it has a drain with this `cause`.
    pub fn find_drain(&self, host: &str, cause: Cause) -> Option<&String> {
        match self {
            Self::Legacy(records) => records.drains.get(&(host.to_owned(), cause)),
            Self::Table(table) => table.state().hosts.get(host)?.drains.get(&cause),
        }
    }

    /// Lists every host that is drained, is not yet back in service, has a queued reboot, or runs a
    /// service instance. Such a host can delay other hosts, even without sharing a rollout with
    /// them.
    pub fn list_awaited_hosts(&self) -> Vec<&String> {
        match self {
            Self::Legacy(records) => records
                .absences
                .keys()
                .chain(records.reboots.keys())
                .collect(),
            Self::Table(table) => table
                .state()
                .hosts
                .iter()
                .filter(|(_, record)| {
                    let mut instances = record.instances.values();
                    record.absence.is_some()
                        || record.reboot.is_some()
                        || instances.any(|instance| instance.health.is_remembered())
                        || !record.followers.is_empty()
                })
                .map(|(host, _)| host)
                .collect(),
        }
    }

    pub fn list_rollouts(&self) -> Vec<&Group> {
        match self {
            Self::Legacy(records) => records.rollouts.keys().collect(),
            Self::Table(table) => table.state().rollouts.keys().collect(),
        }
    }

    /// Returns each host in the rollout with its hook's registration, sorted by host name.
    pub fn list_hooks(&self, group: &Group) -> Vec<(&String, RegisteredHook<'_>)> {
        match self {
            Self::Legacy(records) => records
                .rollouts
                .get(group)
                .into_iter()
                .flat_map(|rollout| &rollout.hosts)
                .map(|(host, registration)| (host, registration.into()))
                .collect(),
            Self::Table(table) => table
                .state()
                .rollouts
                .get(group)
                .into_iter()
                .flat_map(|rollout| &rollout.participants)
                .map(|(host, participant)| (host, participant.into()))
                .collect(),
        }
    }

    pub fn find_hook(&self, group: &Group, host: &str) -> Option<RegisteredHook<'_>> {
        Some(match self {
            Self::Legacy(records) => records.rollouts.get(group)?.hosts.get(host)?.into(),
            Self::Table(table) => table.state().participant(host, group)?.into(),
        })
    }

    /// Returns the halt, if any, that forbids `host` to apply the key values in `view`. Used for
    /// hooks on clients, such as CI machines, which take no turns but must still obey a halt.
    pub fn find_halt(&self, group: &Group, host: &str, view: &View) -> Option<Obstacle> {
        match self {
            Self::Legacy(records) => records.rollouts.get(group)?.find_halt(host, view),
            Self::Table(table) => table.state().rollouts.get(group)?.find_halt(host, view),
        }
    }

    pub fn find_halting_host(&self, group: &Group) -> Option<&str> {
        match self {
            Self::Legacy(records) => {
                let halt = records.rollouts.get(group)?.halt.as_ref();
                Some(&halt.filter(|halt| halt.ended.is_none())?.host)
            }
            Self::Table(table) => Some(&table.state().rollouts.get(group)?.active_halt()?.host),
        }
    }

    /// Lists the keys, besides `group.key`, watched by the hooks that halted this rollout. Includes
    /// halts that have ended.
    ///
    /// A halt stores a digest of the watched values. Only a user who can read all of these keys is
    /// allowed to see that digest.
    pub fn list_halt_keys(&self, group: &Group) -> Vec<String> {
        match self {
            Self::Legacy(records) => records
                .rollouts
                .get(group)
                .and_then(|rollout| rollout.halt.as_ref()?.detail.as_ref())
                .map(|detail| detail.keys.clone())
                .unwrap_or_default(),
            Self::Table(table) => table
                .state()
                .rollouts
                .get(group)
                .into_iter()
                .flat_map(Rollout::halts)
                .flat_map(|halt| halt.hook.keys.clone())
                .collect(),
        }
    }

    /// Returns the last good version of the keys, which a new host applies while the rollout is halted.
    pub fn find_last_good(&self, group: &Group, host: &str) -> Option<&View> {
        match self {
            Self::Legacy(records) => {
                let rollout = records.rollouts.get(group)?;
                rollout.find_last_good(rollout.hosts.get(host)?)
            }
            Self::Table(table) => {
                let rollout = table.state().rollouts.get(group)?;
                rollout.find_last_good(rollout.participants.get(host)?)
            }
        }
    }

    /// Returns the last version of the keys that succeeded across the whole rollout; `None` below cluster version 6.
    pub fn find_proven(&self, group: &Group) -> Option<&View> {
        match self {
            Self::Legacy(_) => None,
            Self::Table(table) => table.state().rollouts.get(group)?.find_proven(),
        }
    }

    /// Converts legacy records to the table that cluster version 6 uses. Does nothing if they are already converted.
    pub(super) fn migrate(&mut self) {
        if let Self::Legacy(records) = self {
            *self = Self::Table(records.migrate());
        }
    }

    /// Adjusts the records after a restore from backup. The hosts of each rollout must report their
    /// state again, because they may have applied changes that the backup lacks.
    ///
    /// The arguments are the index and revision at which the restored keyspaces resume.
    pub(super) fn recover(&mut self, v2_index: u64, v3_revision: u64) {
        match self {
            Self::Legacy(records) => records.recover(v2_index, v3_revision),
            Self::Table(table) => table.recover(v2_index, v3_revision),
        }
    }

    /// Moves a renamed member's rollout and drain records to its new name.
    pub(super) fn rename(&mut self, old: &str, new: &str) {
        match self {
            Self::Legacy(records) => records.rename(old, new),
            Self::Table(table) => table.rename(old, new),
        }
    }
}

impl<'a> From<&'a Registration> for RegisteredHook<'a> {
    fn from(registration: &'a Registration) -> Self {
        Self {
            keys: &registration.standing.keys,
            source_keys: &registration.standing.source_keys,
            recursive: registration.recursive,
            trust: registration.standing.trust,
            has_failed: registration.phase.is_failure(),
            has_turn: registration.turn.is_some(),
            holder: registration.holder,
        }
    }
}

impl<'a> From<&'a Participant> for RegisteredHook<'a> {
    fn from(participant: &'a Participant) -> Self {
        Self {
            keys: &participant.hook.keys,
            source_keys: &participant.hook.source_keys,
            recursive: participant.hook.recursive,
            trust: participant.hook.trust,
            has_failed: participant.phase().is_failure(),
            has_turn: participant.has_turn(),
            holder: participant.turn().and_then(|turn| turn.holder),
        }
    }
}
