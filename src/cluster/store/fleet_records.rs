//! The queries of the rollout and drain records.

use oxetcd_fleet::rollout::state::{FleetState, Participant, RecordTable, RecordUpdate, Rollout};
use oxetcd_fleet::rollout::{Cause, Group, Obstacle, OwnRecords, StepTrust, View};

/// The records of rollouts and drains, as the leader has decided them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FleetRecords {
    table: RecordTable,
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

impl FleetRecords {
    pub(crate) fn new(table: RecordTable) -> Self {
        Self { table }
    }

    pub fn table(&self) -> &RecordTable {
        &self.table
    }

    pub fn state(&self) -> &FleetState {
        self.table.state()
    }

    /// Returns the revision of the records, which starts at 1 and increases with each change.
    pub fn revision(&self) -> u64 {
        self.state().revision
    }

    /// Returns the value that `revision()` had after the latest change to a drain.
    pub fn drain_revision(&self) -> u64 {
        self.state().drained
    }

    /// Returns whether the rollout and drain records have ever been changed.
    pub fn is_used(&self) -> bool {
        self.revision() > 1
    }

    pub fn has_host(&self, host: &str) -> bool {
        self.state().has_host(host)
    }

    /// Returns the rollout and drain records that belong to `host`.
    pub fn own(&self, host: &str) -> OwnRecords {
        self.state().own(host)
    }

    /// Returns the reason given for draining `host`, if it has a drain with this `cause`.
    pub fn find_drain(&self, host: &str, cause: Cause) -> Option<&String> {
        self.state().hosts.get(host)?.drains.get(&cause)
    }

    /// Returns whether `host` is drained for a reboot under the reboot lock.
    pub fn is_rebooting(&self, host: &str) -> bool {
        self.state().has_drain(host, Cause::Reboot)
    }

    /// Lists every host that is drained, is not yet back in service, has a queued reboot, or runs a
    /// service instance. Such a host can delay other hosts, even without sharing a rollout with
    /// them.
    pub fn list_awaited_hosts(&self) -> Vec<&String> {
        self.state()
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
            .collect()
    }

    pub fn list_rollouts(&self) -> Vec<&Group> {
        self.state().rollouts.keys().collect()
    }

    /// Returns each host in the rollout with its hook's registration, sorted by host name.
    pub fn list_hooks(&self, group: &Group) -> Vec<(&String, RegisteredHook<'_>)> {
        self.state()
            .rollouts
            .get(group)
            .into_iter()
            .flat_map(|rollout| &rollout.participants)
            .map(|(host, participant)| (host, participant.into()))
            .collect()
    }

    pub fn find_hook(&self, group: &Group, host: &str) -> Option<RegisteredHook<'_>> {
        Some(self.state().participant(host, group)?.into())
    }

    /// Returns the halt, if any, that forbids `host` to apply the key values in `view`. Used for
    /// hooks on clients, such as CI machines, which take no turns but must still obey a halt.
    pub fn find_halt(
        &self,
        group: &Group,
        host: &str,
        keys: &[String],
        view: &View,
    ) -> Option<Obstacle> {
        self.state()
            .rollouts
            .get(group)?
            .find_halt(host, keys, view)
    }

    pub fn find_halting_host(&self, group: &Group) -> Option<&str> {
        Some(&self.state().rollouts.get(group)?.active_halt()?.host)
    }

    /// Lists the keys, besides `group.key`, watched by the hooks that halted this rollout. Includes
    /// halts that have ended.
    ///
    /// A halt stores a digest of the watched values. Only a user who can read all of these keys is
    /// allowed to see that digest.
    pub fn list_halt_keys(&self, group: &Group) -> Vec<String> {
        self.state()
            .rollouts
            .get(group)
            .into_iter()
            .flat_map(Rollout::halts)
            .flat_map(|halt| halt.hook.keys.clone())
            .collect()
    }

    /// Returns the last good version of the keys, which a new host applies while the rollout is halted.
    pub fn find_last_good(&self, group: &Group, host: &str) -> Option<&View> {
        let rollout = self.state().rollouts.get(group)?;
        rollout.find_last_good(rollout.participants.get(host)?)
    }

    /// Returns the last version of the keys that succeeded across the whole rollout.
    pub fn find_proven(&self, group: &Group) -> Option<&View> {
        self.state().rollouts.get(group)?.find_proven()
    }

    /// Applies `update` if it is based on the current revision. Returns whether it was applied.
    pub(super) fn apply(&mut self, update: &RecordUpdate) -> bool {
        self.table.apply(update)
    }

    /// Adjusts the records after a restore from backup. The hosts of each rollout must report their
    /// state again, because they may have applied changes that the backup lacks.
    ///
    /// The arguments are the index and revision at which the restored keyspaces resume.
    pub(super) fn recover(&mut self, v2_index: u64, v3_revision: u64) {
        self.table.recover(v2_index, v3_revision)
    }

    /// Moves a renamed member's rollout and drain records to its new name.
    pub(super) fn rename(&mut self, old: &str, new: &str) {
        self.table.rename(old, new)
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
