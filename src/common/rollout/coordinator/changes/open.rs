//! Lists the open changes that share a hook with a planned change. If the planned change began
//! before they end, a failure would have several suspects, and none would be undone.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_fleet::hook_source::SOURCE_NAME;
use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::state::{ChangeRecord, Participant};
use oxetcd_fleet::rollout::{
    ChangeOutcome, ChangeQueueQuery, Group, HookResult, HookStage, KeyScope, ListedBlocker,
    OpenChange, OpenState, UnrecordedWrite,
};

use super::hooks::FleetHooks;
use crate::coordinator::Queue;

/// The hooks that a planned change affects.
struct AffectedHooks<'a> {
    groups: BTreeSet<&'a Group>,
    /// All keys that those hooks watch on any host.
    scopes: BTreeSet<KeyScope>,
}

impl<'a> FleetHooks<'a> {
    /// Lists the open changes of the hooks that `query` selects, oldest first.
    pub fn list_open_changes(
        self,
        history: &dyn ChangeHistory,
        turns: &Queue<'_>,
        query: &ChangeQueueQuery,
    ) -> Vec<OpenChange> {
        let affected = self.find_affected(query);
        let mut open = self.list_unrepaired(&affected);

        for (&id, record) in self.state.list_changes_in_progress() {
            let mut pending = self.rate_covered(record);
            pending.retain(|hook| hook.stage.is_pending());

            // Assume a shared hook while the hooks of the change are not all known. The keys of a
            // new definition are known only after a host has loaded it.
            let is_loading = pending.iter().any(|hook| hook.group.hook == SOURCE_NAME);
            let may_hide_hook = is_loading || self.reports.is_incomplete;
            let shares_hook = affected.groups.iter().any(|group| record.covers(group))
                || history.find_change(id).is_some_and(|change| {
                    change.api == query.api && (may_hide_hook || affected.watch(&change))
                });

            if shares_hook {
                open.push(OpenChange {
                    id,
                    state: self.rate_open(turns, record, &pending),
                    undoes: record.undoes,
                    is_write: record.is_write,
                    pending: pending.len(),
                });
            }
        }

        // Add the changes that the leader has not processed yet. This leaves no gap between a
        // failed change and its undo, because one log entry ends the first and writes the second.
        let sources = BTreeSet::from_iter(self.list_source_scopes());
        for change in history.list_changes(self.state.last_change) {
            let edits_hook = sources.iter().any(|scope| change.is_watched_by(scope));
            let may_hide_hook = edits_hook || self.reports.is_incomplete;
            let shares_hook = change.api == query.api && (may_hide_hook || affected.watch(&change));

            if shares_hook && !change.is_legacy {
                open.push(OpenChange {
                    id: change.id,
                    undoes: change.undoes,
                    is_write: change.is_write,
                    ..OpenChange::default()
                });
            }
        }

        open.sort_by_key(|change| change.id);
        open
    }

    /// Returns the unrecorded write that the hooks of `query` are still applying, unless
    /// that needs an operator. Such a write would be a second suspect too.
    pub fn find_unrecorded_write(
        self,
        history: &dyn ChangeHistory,
        turns: &Queue<'_>,
        query: &ChangeQueueQuery,
    ) -> Option<UnrecordedWrite> {
        let affected = self.find_affected(query);
        let mut searches = BTreeMap::new();
        let mut pending = Vec::new();
        let mut lowest = u64::MAX;

        for hook in self
            .list()
            .filter(|hook| affected.groups.contains(hook.group))
        {
            let applied = hook.applied_index();
            let search = searches.entry((hook.scope(), applied));
            let lacks_write = *search.or_insert_with_key(|(scope, _)| {
                history.has_untracked_change(scope, applied)
                    && history.has_unrecorded_permanent_change(scope, applied, u64::MAX)
            });

            let result = hook.rate(applied);
            if lacks_write && result.stage.is_pending() && !hook.is_unheard() {
                lowest = lowest.min(applied);
                pending.push(result);
            }
        }

        let state = self.rate_open(turns, &ChangeRecord::default(), &pending);
        if pending.is_empty() || !matches!(state, OpenState::Running | OpenState::Waiting) {
            return None;
        }
        Some(UnrecordedWrite {
            applied: lowest,
            is_running: state == OpenState::Running,
        })
    }

    fn find_affected(self, query: &ChangeQueueQuery) -> AffectedHooks<'a> {
        let known = BTreeSet::from_iter(self.list().map(|hook| (hook.group, hook.scope())));
        let groups: BTreeSet<&Group> = known
            .iter()
            .filter(|(_, scope)| query.keys.iter().any(|key| scope.overlaps(query.api, key)))
            .map(|(group, _)| *group)
            .collect();

        let scopes = known
            .into_iter()
            .filter(|(group, _)| groups.contains(group))
            .map(|(_, scope)| scope)
            .collect();
        AffectedHooks { groups, scopes }
    }

    /// Lists the changes that an affected hook still fails with, and that nothing has followed.
    fn list_unrepaired(self, affected: &AffectedHooks<'_>) -> Vec<OpenChange> {
        let mut ids = BTreeSet::new();

        for &group in &affected.groups {
            let mut changes = self.state.changes.iter();
            let Some((&id, record)) = changes.rfind(|(_, record)| record.covers(group)) else {
                continue;
            };
            let ChangeOutcome::Failed { suspects, .. } = &record.outcome else {
                continue;
            };

            let is_unapplied = self
                .rate_covered(record)
                .iter()
                .any(|hook| hook.group == *group && hook.stage.is_unfinished());
            if is_unapplied && !suspects.is_empty() {
                ids.insert(id);
            }
        }

        let to_change = |id| OpenChange {
            id,
            state: OpenState::Failed,
            ..OpenChange::default()
        };
        ids.into_iter().map(to_change).collect()
    }

    /// Returns the state of a change in progress, given the hooks that have not finished with it.
    fn rate_open(
        self,
        turns: &Queue<'_>,
        record: &ChangeRecord,
        pending: &[HookResult],
    ) -> OpenState {
        let is_paused = |hook: &HookResult| {
            if record.undoes.is_some() {
                // An undo usually passes a pause.
                let blocker = turns.explain(&hook.host, Some(&hook.group));
                return blocker.is_some_and(|blocker| blocker.kind == ListedBlocker::PAUSED);
            }
            let rollout = self.state.rollouts.get(&hook.group);
            rollout.is_some_and(|rollout| rollout.pause.is_some())
        };

        if pending.iter().any(is_paused) {
            OpenState::Paused
        } else if pending.iter().any(|hook| self.is_stuck(turns, hook)) {
            OpenState::Stuck
        } else if pending.iter().any(|hook| hook.stage != HookStage::Waiting) {
            OpenState::Running
        } else {
            OpenState::Waiting
        }
    }

    fn is_stuck(self, turns: &Queue<'_>, hook: &HookResult) -> bool {
        let Some((rollout, participant)) = self.find(&hook.group, &hook.host).registered else {
            return false;
        };

        let has_died_in_turn = participant.has_turn() && self.state.is_silent(&hook.host);
        let blocker = turns.explain(&hook.host, Some(&hook.group));
        let is_blocked = blocker.is_some_and(|blocker| blocker.is_stuck);
        if !has_died_in_turn && !participant.has_shared_loss() && !is_blocked {
            return false;
        }

        // The loss of a service on an updated host ends the change without an operator, because the
        // service returns or the rollout halts. Passing the change now would prevent its undo.
        !rollout.participants.values().any(Participant::has_own_loss)
    }
}

impl AffectedHooks<'_> {
    fn watch(&self, change: &KeyChange) -> bool {
        self.scopes.iter().any(|scope| change.is_watched_by(scope))
    }
}
