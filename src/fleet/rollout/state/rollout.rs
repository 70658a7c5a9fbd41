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

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::halt::Halt;
use super::participant::{Participant, Watch};
use crate::fleet::rollout::View;

/// The number of good versions of the keys, and of good renderings, that a rollout remembers.
const REMEMBERED_MAX: usize = 16;

/// The hosts whose hooks take turns, and their shared state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Rollout {
    pub(crate) state: RolloutState,
    /// The last halt that other values have ended. It still binds hosts that lag behind.
    pub(crate) ended_halt: Option<Halt>,
    /// The versions of the keys that the whole fleet has run, the newest first.
    pub(crate) known_good: Vec<View>,
    /// The first healthy host that has failed with one of those versions.
    pub(crate) recovery_failure: Option<RecoveryFailure>,
    /// The digests of the renderings that have stayed healthy through the hold on some host, the newest first.
    pub(crate) proven_files: Vec<String>,
    /// The revision of the last request for the hosts to confirm their files.
    pub(crate) probe: u64,
    /// The last version of the keys that has succeeded on the whole rollout.
    pub(crate) succeeded: Option<View>,
    pub(crate) pause: Option<Pause>,
    #[serde(skip)]
    pub(crate) participants: OrdMap<String, Participant>,
}

/// The state of a rollout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(crate) enum RolloutState {
    /// No change is in progress, and no host is under observation.
    #[default]
    Idle,
    /// No host has passed the change yet, so it goes to one healthy host at a time.
    Canary,
    /// A host has passed with this version of the keys, so `at-once` applies to it. `is_edit` tells whether that host
    /// also had an edited hook file or template.
    Rolling {
        passed: View,
        is_edit: bool,
    },
    Halted {
        halt: Box<Halt>,
    },
}

/// An operator's pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pause {
    /// The time at which it began, in seconds since 1970.
    pub(crate) time: u64,
    /// The last change of the rollout's keys, if that is an undo during the pause.
    pub(crate) undo: Option<PausedUndo>,
}

/// An undo that may pass a pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PausedUndo {
    /// The index above which a host's applied version must be, so that the undo brings it no other change.
    pub(crate) applied_after: u64,
    /// The index before the undo.
    pub(crate) since: u64,
}

/// A host that was set aside because it failed with values that the fleet has run before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecoveryFailure {
    pub(crate) host: String,
    pub(crate) view: View,
}

impl Rollout {
    /// Returns the number of turns, which is the smallest `at-once` of the hosts.
    pub(crate) fn at_once(&self) -> u32 {
        self.participants
            .values()
            .map(|participant| participant.hook.at_once)
            .min()
            .unwrap_or(1)
    }

    pub(crate) fn others<'a>(
        &'a self,
        host: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Participant)> {
        self.participants
            .iter()
            .filter(move |(name, _)| *name != host)
    }

    pub(crate) fn active_halt(&self) -> Option<&Halt> {
        if let RolloutState::Halted { halt } = &self.state {
            Some(halt)
        } else {
            None
        }
    }

    /// Returns the active halt, and then the last one that has ended.
    pub(crate) fn halts(&self) -> impl Iterator<Item = &Halt> {
        self.active_halt().into_iter().chain(&self.ended_halt)
    }

    pub(crate) fn succeeded_index(&self) -> u64 {
        self.succeeded.as_ref().map_or(0, |view| view.index)
    }

    /// Returns the version of the keys that a rollback returns to. Overlapping changes succeed before their rollout ends.
    pub(crate) fn find_proven(&self) -> Option<&View> {
        self.known_good
            .first()
            .into_iter()
            .chain(&self.succeeded)
            .max_by_key(|view| view.index)
    }

    pub(crate) fn is_known_good(&self, view: &View) -> bool {
        self.known_good.iter().any(|good| good.has_values_of(view))
    }

    /// Returns whether another host has passed the change that a participant would make by applying a view.
    pub(crate) fn has_tried(&self, participant: &Participant, view: &View) -> bool {
        let RolloutState::Rolling { passed, is_edit } = &self.state else {
            return false;
        };

        // After `host forget`, nothing shows whether the hook was edited.
        let is_unknown = participant.passed.is_none() && !participant.hook.is_new;
        let may_be_edit = is_unknown || participant.is_edit(view);
        passed.has_values_of(view) && (*is_edit || !may_be_edit)
    }

    /// Transitions from `Idle` to `Canary`, because a host begins a change.
    pub(crate) fn start(&mut self) {
        if self.state == RolloutState::Idle {
            self.state = RolloutState::Canary;
        }
    }

    /// Transitions to `Rolling`, because a host has passed with all its services. A halt stays.
    pub(crate) fn widen(&mut self, passed: &View, is_edit: bool) {
        if self.active_halt().is_none() {
            self.state = RolloutState::Rolling {
                passed: passed.clone(),
                is_edit,
            };
        }
    }

    /// Transitions back to `Canary`, because a failure casts doubt on the change. A halt stays.
    pub(crate) fn narrow(&mut self) {
        if self.active_halt().is_none() {
            self.state = RolloutState::Canary;
        }
    }

    /// Transitions to `Halted`, or replaces the active halt. A halt that other values have fixed already only binds
    /// hosts that lag behind.
    pub(crate) fn halt(&mut self, halt: Halt) {
        if halt.fixed_at.is_some() {
            self.ended_halt = Some(halt);
            self.end_halt();
        } else {
            self.state = RolloutState::Halted {
                halt: Box::new(halt),
            };
        }
    }

    /// Transitions from `Halted` to `Canary`.
    pub(crate) fn end_halt(&mut self) {
        if self.active_halt().is_some() {
            self.state = RolloutState::Canary;
        }
    }

    /// Transitions to `Idle`, which ends the observation of the updated hosts.
    pub(crate) fn finish(&mut self) {
        self.state = RolloutState::Idle;
        self.update_participants(|participant| {
            if matches!(participant.watch, Some(Watch::Observing { .. })) {
                participant.watch = None;
            }
        });
    }

    /// Prepares for the hosts of a lost history, after a restore has skipped to this index.
    pub(crate) fn recover(&mut self, index: u64, revision: u64) {
        // Move the halt up to the restore, so that no lost version is taken for a later one and ends it.
        if let RolloutState::Halted { halt } = &mut self.state {
            halt.view.index = index.saturating_sub(1);
        }

        self.narrow();
        self.update_participants(|participant| participant.await_confirmation(revision));
    }

    pub(crate) fn remember_good_values(&mut self, view: &View) {
        self.known_good.retain(|good| !good.has_values_of(view));
        self.known_good.insert(0, view.clone());
        self.known_good.truncate(REMEMBERED_MAX);
    }

    pub(crate) fn remember_proven_files(&mut self, view: &View) {
        if !self.proven_files.contains(&view.content) {
            self.proven_files.insert(0, view.content.clone());
            self.proven_files.truncate(REMEMBERED_MAX);
        }
    }

    pub(crate) fn update_participants(&mut self, mut update: impl FnMut(&mut Participant)) {
        for (host, mut participant) in self.participants.clone() {
            update(&mut participant);
            self.participants.insert(host, participant);
        }
    }
}
