//! The possible causes of a failure: all that has changed for a hook since it last succeeded.

use super::hooks::{FleetHooks, KnownHook};
use crate::fleet::rollout::coordinator::history::{ChangeHistory, KeyChange};
use crate::fleet::rollout::state::{FleetState, Halt, Rollout};
use crate::fleet::rollout::{ChangeOutcome, Group, KeyScope, Suspect};

/// The number of changes that are read for one failure. So many can only mean that there is no sole suspect.
const CHANGES_MAX: usize = 64;

/// A failure for which the keys or the hook file may be to blame: a halt, or a failure of a hook without a rollout.
pub(super) struct Incident<'a> {
    pub(super) hook: KnownHook<'a>,
    /// The index of the version that failed.
    pub(super) index: u64,
    /// The index of the version that last succeeded.
    pub(super) baseline: u64,
    pub(super) reason: &'a str,
    /// Whether its host has proven its name.
    pub(super) is_trusted: bool,
    scope: KeyScope,
    is_edited: bool,
}

/// The history of a hook's keys since they last succeeded.
pub(super) struct Inquiry {
    pub(super) suspects: Vec<Suspect>,
    /// The changes that have been undone, each with its undo.
    undone: Vec<(KeyChange, KeyChange)>,
}

/// Lists the possible causes of the active halt of a rollout.
pub(crate) fn list_halt_suspects(
    fleet: FleetHooks<'_>,
    history: &dyn ChangeHistory,
    group: &Group,
) -> Option<Vec<Suspect>> {
    let rollout = fleet.state.rollouts.get(group)?;
    let incident = Incident::of_halt(fleet, group, rollout, rollout.active_halt()?);
    Some(incident.inquire(fleet.state, history).suspects)
}

impl<'a> Incident<'a> {
    pub(super) fn of_halt(
        fleet: FleetHooks<'a>,
        group: &'a Group,
        rollout: &'a Rollout,
        halt: &'a Halt,
    ) -> Self {
        let hook = fleet.find(group, &halt.host);
        let has_edited_file = hook.registered.is_some_and(|(_, participant)| {
            let is_unproven = participant.succeeded_file.is_some()
                && participant.succeeded_file != halt.hook.file;
            is_unproven || participant.is_edit(&halt.view)
        });
        let has_edited_template = hook.progress().is_some_and(|progress| progress.is_edited);

        // A rollout that was halted when the cluster version was raised has no baseline yet.
        let baseline = if rollout.succeeded_index() == 0 {
            let applied = rollout
                .participants
                .values()
                .filter_map(|participant| participant.passed.as_ref());
            applied
                .filter(|view| !view.has_values_of(&halt.view))
                .map(|view| view.index)
                .min()
                .unwrap_or(0)
        } else {
            rollout.succeeded_index()
        };

        Self {
            hook,
            index: halt.view.index,
            baseline,
            reason: &halt.reason,
            is_trusted: halt.hook.trust.is_trusted(),
            scope: halt.hook.scope(group),
            is_edited: halt.hook.is_new
                || halt.is_of_file
                || has_edited_file
                || has_edited_template,
        }
    }

    /// Returns the reported failure of a hook without a rollout.
    pub(super) fn of_report(hook: KnownHook<'a>) -> Option<Self> {
        let reported = hook.reported?;
        let progress = &reported.progress;
        let failure = progress.failure.as_ref()?;
        if progress.has_rollout {
            return None;
        }

        Some(Self {
            hook,
            index: failure.index,
            baseline: progress.applied,
            reason: &failure.reason,
            is_trusted: reported.is_trusted,
            scope: progress.scope.clone(),
            is_edited: progress.is_edited || progress.applied == 0,
        })
    }

    /// Finds the suspects.
    pub(super) fn inquire(&self, state: &FleetState, history: &dyn ChangeHistory) -> Inquiry {
        let (changes, baseline) = self.list_recent_changes(state, history);

        // Let a change and its undo cancel out. An undo of that undo then counts as a change of its own.
        let mut standing: Vec<KeyChange> = Vec::new();
        let mut undone = Vec::new();
        for change in changes.into_iter().rev() {
            match standing
                .iter()
                .position(|earlier| Some(earlier.id) == change.undoes)
            {
                Some(position) => undone.push((standing.remove(position), change)),
                None => standing.push(change),
            }
        }
        let mut suspects = Vec::from_iter(
            standing
                .iter()
                .map(|change| Suspect::Change { id: change.id }),
        );

        for key in &self.scope.keys {
            let part = KeyScope {
                keys: vec![key.clone()],
                ..self.scope
            };
            if history.has_untracked_change(&part, baseline) {
                suspects.push(Suspect::UntrackedKey { key: key.clone() });
            }
        }
        if self.is_edited {
            suspects.push(Suspect::HookFile {
                host: self.hook.host.to_owned(),
            });
        }
        Inquiry { suspects, undone }
    }

    /// Lists the changes of the hook's keys since they last succeeded, the newest first. Also returns the index of that success.
    fn list_recent_changes(
        &self,
        state: &FleetState,
        history: &dyn ChangeHistory,
    ) -> (Vec<KeyChange>, u64) {
        let watched = history
            .list_changes(0)
            .filter(|change| change.api == self.scope.api)
            .take_while(|change| change.since >= self.baseline)
            .filter(|change| change.is_watched_by(&self.scope));

        let mut changes = Vec::new();
        for change in watched.take(CHANGES_MAX) {
            // The baseline lags behind a change that only some hosts of the rollout watch.
            let has_succeeded = state
                .changes
                .get(&change.id)
                .is_some_and(|record| record.outcome == ChangeOutcome::Succeeded);
            if has_succeeded && change.since < self.hook.applied_index() {
                return (changes, change.since);
            }
            changes.push(change);
        }
        (changes, self.baseline)
    }
}

impl Inquiry {
    /// Returns whether the version at an index contains a change that has been undone since.
    pub(super) fn has_undone_change_at(&self, index: u64) -> bool {
        self.undone
            .iter()
            .any(|(change, undo)| change.since < index && index <= undo.since)
    }
}
