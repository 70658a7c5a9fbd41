//! Lists the possible causes ("suspects") of a hook's failure: the key changes and local edits
//! since the hook last succeeded. A change is undone automatically only if it is the sole suspect.

use oxetcd_base::access::site_layout;
use oxetcd_fleet::hook_source::Rejection;
use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::state::{ChangeRecord, FleetState, Halt, Participant, Rollout};
use oxetcd_fleet::rollout::{ChangeOutcome, Group, KeyScope, Suspect};

use super::hooks::{FleetHooks, KnownHook};
use super::victims::Victim;
use crate::coordinator::history::{may_have_unknown_change, split_undone};

/// The maximum number of changes examined per failure. With this many candidates, no single change can be blamed anyway.
const CHANGES_MAX: usize = 64;

/// A hook failure to be traced back to the change that caused it. The failure is one of these: a
/// halted rollout, a failing hook without the `rollout` setting, or a rejected hook definition.
pub(super) struct Incident<'a> {
    pub(super) hook: KnownHook<'a>,
    /// The store index of the keys that the hook failed to apply.
    pub(super) index: u64,
    /// The store index of the keys that were last applied successfully.
    pub(super) baseline: u64,
    pub(super) reason: String,
    /// Whether the failure was reported by a trusted sender, such as an authenticated host that may
    /// read the keys. Only then can the failure trigger an automatic undo.
    pub(super) is_trusted: bool,
    scope: KeyScope,
    /// Whether the hook file or a template was edited locally on the host.
    is_edited: bool,
    /// Whether the hook has never succeeded on its host.
    is_new: bool,
}

/// The result of searching the change history for the causes of a hook's failure.
pub(super) struct Inquiry {
    pub(super) suspects: Vec<Suspect>,
    /// The changes that have been undone, as (change, undo) pairs.
    undone: Vec<(KeyChange, KeyChange)>,
    /// The store index just before the hook's definition was created, or `None` if the search did
    /// not find its creation. Failures up to this index predate the hook, and are ignored.
    added_after: Option<u64>,
}

pub fn list_halt_suspects(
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
        let has_local_edit = hook.hook_key().is_none()
            && (halt.is_of_file || has_edited_file || is_edit_elsewhere(rollout, halt));
        let has_edited_template = hook.was_edited_at(halt);

        // Find the store index of the rollout's last success.
        let baseline = if rollout.succeeded_index() == 0 {
            // No success is recorded, for example because the rollout was halted during the upgrade
            // to cluster version 6. Estimate the index from what the hosts have applied.
            let applied = rollout
                .participants
                .values()
                .filter_map(|participant| participant.installed.passed.as_ref());
            applied
                .filter(|view| !view.has_values_of(&halt.view))
                .map(|view| view.index)
                .min()
                .unwrap_or(0)
        } else {
            rollout.succeeded_index()
        };

        let index = find_last_failed_index(&hook, halt);

        Self {
            hook,
            index,
            baseline,
            reason: halt.reason.clone(),
            is_trusted: halt.hook.trust.is_trusted(),
            scope: hook.add_hook_key(halt.hook.scope(group)),
            is_edited: has_local_edit || has_edited_template,
            is_new: halt.hook.is_new,
        }
    }

    /// Returns the failure in the hook's status report, if any. Returns `None` for a hook with the
    /// `rollout` setting, whose failures are read from the rollout's records instead.
    pub(super) fn of_report(hook: KnownHook<'a>) -> Option<Self> {
        let reported = hook.reported?;
        let progress = &reported.progress;
        let result = hook.result();
        let failure = result.failure?;
        if progress.has_rollout {
            return None;
        }

        Some(Self {
            hook,
            index: failure.index,
            baseline: result.applied,
            reason: failure.reason,
            is_trusted: reported.is_trusted,
            scope: hook.add_hook_key(progress.scope.clone()),
            is_edited: progress.is_edited,
            is_new: result.applied == 0,
        })
    }

    /// Returns an `Incident` if the host has refused to load the hook's definition. `since` is the
    /// store index just before the definition changed.
    ///
    /// Returns `None` if the definition was accepted, or is merely overridden by a local hook.
    pub(super) fn of_load(hook: KnownHook<'a>, since: u64) -> Option<Self> {
        let rejected = hook.find_rejection()?;
        if rejected.kind == Rejection::Shadowed {
            return None;
        }

        Some(Self {
            hook,
            index: rejected.index,
            // Blame only the writes after `since`. Earlier writes cannot have caused the rejection,
            // because each write replaces the hook's whole definition.
            baseline: since,
            reason: rejected.explain(),
            is_trusted: hook.is_load_trusted(),
            scope: KeyScope::of_key(hook.group.api, &rejected.key),
            is_edited: false,
            is_new: false,
        })
    }

    /// Returns the failure of a site's service on a host that has loaded it for `change`, and has
    /// never passed with it. Such a failure halts nothing if other hosts run the same keys.
    pub(super) fn of_first_run(hook: KnownHook<'a>, change: &ChangeRecord) -> Option<Self> {
        let site = hook.group.to_site()?;
        let participant = hook.participant()?;
        let failure = participant.failure()?;
        if !participant.hook.is_new || hook.is_leaving() || !hook.is_loaded_for(change) {
            return None;
        }

        let mut scope = hook.scope();
        scope.keys.push(site_layout::assignments_key(site));
        Some(Self {
            hook,
            index: participant.attempt.view.index,
            baseline: change.since,
            reason: failure.reason.clone(),
            is_trusted: participant.hook.trust.is_trusted(),
            scope,
            is_edited: false,
            is_new: false,
        })
    }

    /// Returns the loss of a service that another hook of `change` has broken.
    pub(super) fn of_victim(victim: Victim<'a>, change: &ChangeRecord) -> Self {
        let Victim { hook, reason, .. } = victim;
        let participant = hook.participant();

        Self {
            hook,
            index: change.since + 1,
            baseline: change.since,
            reason,
            is_trusted: participant.is_some_and(|participant| participant.hook.trust.is_trusted()),
            scope: hook.scope(),
            is_edited: participant.is_some_and(Participant::has_edited_file),
            is_new: false,
        }
    }

    /// Searches the history for possible causes of this failure: everything that has changed since
    /// the hook last succeeded.
    pub(super) fn inquire(&self, state: &FleetState, history: &dyn ChangeHistory) -> Inquiry {
        let (changes, baseline) = self.list_recent_changes(state, history);
        let is_from_change = changes
            .last()
            .is_some_and(|oldest| self.is_introduced_by(oldest));
        let added_after = changes
            .last()
            .filter(|oldest| self.is_added_by(oldest))
            .map(|oldest| oldest.since);

        let (standing, undone) = split_undone(changes);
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
            if may_have_unknown_change(history, &part, baseline, self.index) {
                suspects.push(Suspect::UntrackedKey { key: key.clone() });
            }
        }
        if self.is_edited || self.is_new && !is_from_change {
            suspects.push(Suspect::HookFile {
                host: self.hook.host.to_owned(),
            });
        }
        Inquiry {
            suspects,
            undone,
            added_after,
        }
    }

    /// Returns the changes to the hook's keys since the hook last succeeded, newest first. Also
    /// returns the store index of that success.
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
            // Stop at the newest successful change that this hook has applied.
            //
            // That change can be newer than `self.baseline` if only some hosts watch its keys,
            // because a rollout's baseline is the last success on all hosts.
            let has_succeeded = state
                .changes
                .get(&change.id)
                .is_some_and(|record| record.outcome == ChangeOutcome::Succeeded);
            if has_succeeded && change.since < self.hook.applied_index() {
                return (changes, change.since);
            }

            let since = change.since;
            let is_first = self.is_introduced_by(&change);
            changes.push(change);
            if is_first {
                return (changes, since);
            }
        }
        (changes, self.baseline)
    }

    fn is_added_by(&self, change: &KeyChange) -> bool {
        let values = self.hook.hook_key().and_then(|key| change.keys.get(key));
        values.is_some_and(|values| values.before.is_none())
    }

    /// Returns whether `change` introduced this hook. If so, no earlier change can have caused the
    /// hook's failure.
    fn is_introduced_by(&self, change: &KeyChange) -> bool {
        let Some(values) = self.hook.hook_key().and_then(|key| change.keys.get(key)) else {
            return false;
        };

        // Also treat an edited hook as new if it has no recorded success. For example, its previous
        // definition was rejected, or the edit moved it to another rollout.
        let has_never_succeeded = self.baseline == 0 && change.undoes.is_none();
        change.since < self.index && (values.before.is_none() || has_never_succeeded)
    }
}

/// Returns whether another host reveals a local edit that the stored `halt` does not mention.
/// That other host has passed with the halted values, and now renders the halted files from them.
fn is_edit_elsewhere(rollout: &Rollout, halt: &Halt) -> bool {
    halt.hook.is_edited.is_none()
        && rollout.participants.values().any(|participant| {
            let wants_halted_files = participant
                .wanted()
                .is_some_and(|wanted| wanted.is_like(&halt.view));
            wants_halted_files
                && participant.has_passed_with(&halt.view)
                && participant.is_edit(&halt.view)
        })
}

/// Returns the newest store index at which the host of `halt` is stuck with the halted values.
///
/// That can be newer than the halt, because a halt ends only once a host sees other values. No host
/// may see them if a job repeats a change right after its undo, or if the hook is deleted and recreated.
fn find_last_failed_index(hook: &KnownHook<'_>, halt: &Halt) -> u64 {
    let Some((_, participant)) = hook.registered else {
        return halt.view.index;
    };
    let mut index = halt.view.index;

    let is_active = halt.fixed_at.is_none();
    let is_retrying = participant.keeps_failing() && participant.attempt.view.is_like(&halt.view);
    let has_failed = participant.has_failed_with(&halt.view) || is_retrying;
    if has_failed && (is_active || hook.hook_key().is_some()) {
        index = index.max(participant.attempt.view.index);
    }

    if let Some(wanted) = participant.wanted()
        && is_active
        && wanted.is_like(&halt.view)
        && !halt.exempts(hook.host, wanted)
    {
        index = index.max(wanted.index);
    }
    index
}

impl Inquiry {
    /// Returns whether a hook's failure at store index `index` is obsolete. That is the case if the
    /// failure happened between a change and its undo, or before the hook was recreated.
    pub(super) fn is_outdated(&self, index: u64) -> bool {
        self.has_undone_change_at(index) || self.added_after >= Some(index)
    }

    /// Returns whether the keys at `index` include a change that was later undone.
    pub(super) fn has_undone_change_at(&self, index: u64) -> bool {
        self.undone
            .iter()
            .any(|(change, undo)| change.since < index && index <= undo.since)
    }
}
