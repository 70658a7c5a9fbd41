//! A rollout as a whole, as a state machine.
//!
//! ```text
//!          start           widen            finish
//!   Idle -------> Canary -------> Rolling --------> Idle
//!                 |    ^            |
//!            halt |    | end_halt   | halt
//!                 v    |            |
//!                 Halted <----------+
//! ```

use serde::{Deserialize, Serialize};

use super::backoff::Backoff;
use super::halt::Halt;
use super::installed::{Files, Watch};
use super::participant::Participant;
use super::participants::Participants;
use crate::rollout::{Restart, TurnStage, View};

/// The maximum number of entries in each of a rollout's lists `known_good` and `proven_files`.
const REMEMBERED_MAX: usize = 16;

/// The replicated state of a rollout, in which hosts with the same hook take turns to apply
/// changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rollout {
    pub state: RolloutState,
    /// The last halt that ended because the keys were changed. It still blocks lagging hosts that
    /// have not seen the new values.
    pub ended_halt: Option<Halt>,
    /// The versions of the keys that the whole fleet has run, the newest first.
    pub known_good: Vec<View>,
    /// A host that was healthy and then failed with known-good values, together with those values.
    /// A single failure is blamed on the host. If a second host fails with the same values, the
    /// rollout halts.
    pub recovery_failure: Option<RecoveryFailure>,
    /// The digests (`HookSettings::identify_files`) of the configurations that have kept a host healthy for the
    /// hook's `healthy-for` period, newest first.
    ///
    /// Later hosts with the same configuration skip that wait, unless the hook sets `healthy-for`
    /// explicitly.
    pub proven_files: Vec<String>,
    /// The number of the latest probe. A probe asks all hosts to reread their hook files and keys,
    /// and to confirm by sending this number back.
    ///
    /// The number is the revision of the rollout records at which the probe was requested.
    pub probe: u64,
    /// The last version of the keys that succeeded on all hosts of the rollout.
    pub succeeded: Option<View>,
    pub pause: Option<Pause>,
    /// The last restarts, newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub restarts: Vec<Restart>,
    /// The revision of the records since which the primary may have moved unnoticed. `None` once
    /// every host has had the time to repeat its check `primary`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary_doubted_at: Option<u64>,
    /// The version of the keys in the last turn that has ended because its host was gone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_turn: Option<View>,
    #[serde(skip)]
    pub participants: Participants,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum RolloutState {
    /// No change is in progress, and the health monitoring that follows a change has ended on all
    /// hosts.
    #[default]
    Idle,
    /// No host has applied the change successfully yet, so only one healthy host at a time may try it.
    Canary,
    /// One host has successfully applied the change, so up to `at-once` hosts may now apply it
    /// concurrently.
    Rolling {
        /// The version of the keys that has succeeded on one host.
        passed: View,
        /// Whether the change included an edit of the hook file or a template.
        is_edit: bool,
    },
    Halted {
        halt: Box<Halt>,
    },
}

/// A pause of a rollout, requested by an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// The Unix time, in seconds, at which the pause began.
    pub time: u64,
    /// The undo that hosts may apply despite the pause. Set only while that undo is the latest
    /// change to the rollout's keys.
    pub undo: Option<PausedUndo>,
    /// Whether root has requested the pause, so that no other user may end it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_root: bool,
}

/// An undo of a key change, which hosts may apply even though the rollout is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PausedUndo {
    /// The threshold for bypassing the pause: a host can apply the undo if it has already applied
    /// keys newer than this store index.
    ///
    /// Normally this is the index just before the undone change. If the history is "change A,
    /// change B, undo of A", it is the index just before B. This keeps the undo from delivering B
    /// to hosts that do not have B yet.
    pub applied_after: u64,
    /// The v2 index or v3 revision just before the undo.
    pub since: u64,
}

/// A host's failure to apply key values that have worked before. The host is blamed rather than the
/// values, so the rollout halts only if a second host fails too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryFailure {
    pub host: String,
    pub view: View,
}

impl Rollout {
    /// Returns how many hosts may change concurrently, according to the host with the newest keys.
    pub fn at_once(&self) -> u32 {
        let participants = self.participants.values();
        let newest = participants.max_by_key(|participant| participant.attempt.view.index);
        let own = newest.and_then(|newest| self.find_own_limit(newest));
        own.unwrap_or_else(|| self.find_shared_limit())
    }

    /// Returns the `at-once` of a host with a pace. Its setting arrives with the change, so the older
    /// setting of a dead host does not count.
    pub fn find_own_limit(&self, participant: &Participant) -> Option<u32> {
        let pace = participant.hook.pace?;
        Some(pace.at_once.to_count(self.participants.len()))
    }

    /// Returns the `at-once` of the hosts without a pace: the smallest setting among the participants.
    pub fn find_shared_limit(&self) -> u32 {
        self.participants
            .values()
            .map(|participant| participant.hook.at_once)
            .min()
            .unwrap_or(1)
    }

    pub fn others<'a>(
        &'a self,
        host: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Participant)> {
        self.participants
            .iter()
            .filter(move |(name, _)| *name != host)
    }

    pub fn active_halt(&self) -> Option<&Halt> {
        if let RolloutState::Halted { halt } = &self.state {
            Some(halt)
        } else {
            None
        }
    }

    /// Returns the active halt, if any, followed by the halt that ended most recently.
    pub fn halts(&self) -> impl Iterator<Item = &Halt> {
        self.active_halt().into_iter().chain(&self.ended_halt)
    }

    pub fn succeeded_index(&self) -> u64 {
        self.succeeded.as_ref().map_or(0, |view| view.index)
    }

    /// Returns the latest version of the keys that succeeded on all hosts. A rollback restores this
    /// version.
    pub fn find_proven(&self) -> Option<&View> {
        // `succeeded` can be newer than `known_good`, which is updated only when no change is in
        // progress. Use whichever is newer.
        self.known_good
            .first()
            .into_iter()
            .chain(&self.succeeded)
            .max_by_key(|view| view.index)
    }

    /// Returns whether the values of `view` are those that last succeeded on all hosts.
    pub fn is_proven(&self, view: &View) -> bool {
        self.find_proven()
            .is_some_and(|good| good.has_values_of(view))
    }

    pub fn is_known_good(&self, view: &View) -> bool {
        !view.has_replacement() && self.known_good.iter().any(|good| good.has_values_of(view))
    }

    /// Returns whether some host has already applied the key values in `view` successfully, so that
    /// `participant` would not be the first to try this change.
    pub fn has_tried(&self, participant: &Participant, view: &View) -> bool {
        let RolloutState::Rolling { passed, is_edit } = &self.state else {
            return false;
        };

        // Check whether the change includes an edit of the hook file or a template. Assume so if
        // there is no last success to compare with, as after `host forget`.
        let is_unknown = participant.has_unknown_success();
        // A migrated record may not identify its hook file, so assume the edits of the others.
        let may_share_edit = participant.hook.file.is_none()
            && self.participants.values().any(Participant::has_edited_file);
        let may_be_edit = is_unknown || may_share_edit || participant.is_edit(view);
        // A change that could include such an edit counts as tried only if the successful change
        // also included an edit.
        passed.has_values_of(view) && (*is_edit || !may_be_edit)
    }

    /// Returns whether the steps up to the start of the units have succeeded on some host, with the
    /// key values in `view`.
    pub fn has_started(&self, participant: &Participant, view: &View) -> bool {
        let is_starter = |other: &Participant| {
            other.stage() == Some(TurnStage::Started) && other.attempt.view.has_values_of(view)
        };
        self.has_tried(participant, view) || self.participants.values().any(is_starter)
    }

    /// Returns whether an edit has passed, but on no host with the files in `view`. Those files
    /// either are specific to their host, or contain a further edit. Each change of a site counts as
    /// an edit, because its groups may get different settings.
    pub fn may_be_second_edit(&self, participant: &Participant, view: &View) -> bool {
        let RolloutState::Rolling { is_edit, .. } = self.state else {
            return false;
        };

        let mut passed = self
            .participants
            .values()
            .filter_map(|participant| participant.installed.passed.as_ref());
        (is_edit || participant.hook.pace.is_some()) && !passed.any(|passed| passed.is_like(view))
    }

    /// Moves an idle rollout to `Canary`, in which only one healthy host at a time may try the
    /// change. Called when a host begins a change.
    pub fn start(&mut self) {
        if self.state == RolloutState::Idle {
            self.state = RolloutState::Canary;
        }
    }

    /// Moves the rollout to `Rolling`, in which up to `at-once` hosts may take turns at the same
    /// time. Does nothing during a halt.
    ///
    /// `passed` is a version of the keys that is known to work: a host has applied it, and all of
    /// that host's services are up.
    pub fn widen(&mut self, passed: &View, is_edit: bool) {
        if self.active_halt().is_none() {
            self.state = RolloutState::Rolling {
                passed: passed.clone(),
                is_edit,
            };
        }
    }

    /// Moves the rollout back to `Canary`, in which only one healthy host at a time may try the
    /// change. Called when a failure casts doubt on the change. Does nothing if the rollout is
    /// halted.
    pub fn narrow(&mut self) {
        if self.active_halt().is_none() {
            self.state = RolloutState::Canary;
        }
    }

    /// Halts the rollout, replacing any active halt. If newer values may have fixed the failure,
    /// and their try is due, the rollout continues instead, and `halt` is only stored in `ended_halt`.
    pub(crate) fn halt(&mut self, halt: Halt) {
        if halt.fixed_at.is_some() && !halt.outlasts_writes() {
            self.ended_halt = Some(halt);
            self.end_halt();
        } else {
            self.state = RolloutState::Halted {
                halt: Box::new(halt),
            };
        }
    }

    /// Replaces the backoff of the latest halt. That ends a halt which only its delay has kept active.
    pub fn set_backoff(&mut self, backoff: Option<Backoff>) {
        if let Some(halt) = self.active_halt().cloned() {
            self.halt(Halt { backoff, ..halt });
        } else if let Some(halt) = &mut self.ended_halt {
            halt.backoff = backoff;
        }
    }

    /// Ends the halt, if there is one. Healthy hosts then try the change one at a time, until one
    /// of them succeeds.
    pub fn end_halt(&mut self) {
        if self.active_halt().is_some() {
            self.state = RolloutState::Canary;
        }
    }

    /// Marks the rollout as idle, and stops monitoring the services of the hosts that have applied
    /// the change.
    pub fn finish(&mut self) {
        self.state = RolloutState::Idle;
        self.lost_turn = None;
        self.participants.update_all(|participant| {
            if matches!(participant.installed.watch, Some(Watch::Observing { .. })) {
                participant.installed.watch = None;
            }
        });
    }

    /// Updates the rollout after a restore from backup, so that every host must report its state
    /// again.
    ///
    /// - `index` is the v2 index or v3 revision at which the restored keyspace continues.
    /// - `revision` is `FleetState::revision`, a separate counter for the rollout and drain
    ///   records.
    pub(crate) fn recover(&mut self, index: u64, revision: u64) {
        // Extend the halt to every index below `index`. A host can still report values that were
        // written after the backup and lost in the restore. Their higher index would otherwise make
        // them look like a fix.
        if let RolloutState::Halted { halt } = &mut self.state {
            halt.view.index = index.saturating_sub(1);
            halt.fixed_at = None;
            halt.backoff = None;
        }

        self.narrow();
        self.participants
            .update_all(|participant| participant.await_confirmation(revision));
    }

    pub fn remember_good_values(&mut self, view: &View) {
        self.known_good.retain(|good| !good.has_values_of(view));
        self.known_good.insert(0, view.clone());
        self.known_good.truncate(REMEMBERED_MAX);
    }

    pub fn remember_proven_files(&mut self, files: String) {
        if !self.proven_files.contains(&files) {
            self.proven_files.insert(0, files);
            self.proven_files.truncate(REMEMBERED_MAX);
        }
    }

    /// Returns whether a pause prevents the participant from applying its requested version of the
    /// keys.
    pub fn is_paused_for(&self, participant: &Participant) -> bool {
        let (Some(pause), Some(wanted)) = (&self.pause, participant.wanted()) else {
            return false;
        };

        let continues_turn = participant.has_turn();
        let wants_undo = pause.undo.is_some_and(|undo| {
            let has_undone_change = participant.is_broken()
                || participant
                    .installed
                    .index
                    .is_some_and(|index| undo.applied_after < index && index <= undo.since);
            has_undone_change && wanted.index > undo.since
        });

        let lacks_wanted = participant.is_broken()
            || participant.installed.files == Files::Unknown
            || !participant.has_passed_with(wanted);
        let goes_back = self.is_proven(wanted) && lacks_wanted && !participant.has_edited_file();

        !continues_turn && !wants_undo && !goes_back && !participant.is_overridden(wanted)
    }
}
