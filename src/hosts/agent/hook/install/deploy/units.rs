//! Decides, before a hook takes its turn, what that turn does to the units.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use oxetcd_fleet::rollout::UntriedSteps;
use oxetcd_hookfile::loaded_units::list_named_units;
use oxetcd_hookfile::schema::site::is_announcer_path;
use oxetcd_hookfile::units::{asks_for_reload, needs_daemon_reload};
use oxetcd_hookfile::wanted::Rendered;

use super::survival::read_named_units;
use super::{Applier, ApplyError, request_or_postpone};
use crate::hook::install::loading::units::activate;
use crate::hook::install::units::find_units;
use crate::hook::install::units::owned_units::{has_systemd, is_created_by};
use crate::hook::output::{NewFile, is_in_place};
use crate::hook::plan::state::StatePlan;
use crate::hook::plan::units::{UnitChange, UnitTurn};
use crate::hook::record::state_file::RenderRecord;
use crate::hook::record::undo;
use crate::systemd::UnitState;

impl StatePlan {
    fn plans_units(&self) -> bool {
        self.is_service() || !list_named_units(&self.hook).is_empty()
    }

    /// Returns whether the hook's own command, and not the unit planner, acts on its units.
    fn runs_command(&self) -> bool {
        !self.is_service() && self.hook.turn.unit_action.is_none()
    }

    pub(crate) fn has_before_start(&self) -> bool {
        let site = self.hook.site.as_ref();
        site.is_some_and(|site| site.before_start.is_some())
    }

    /// Predicts whether a turn of a site's service with `files` would interrupt no unit.
    pub(crate) async fn would_only_reload(
        &self,
        record: &RenderRecord,
        files: &[Rendered],
    ) -> bool {
        if !self.is_service() || !has_systemd() || self.owes_restart() {
            return false;
        }

        // Begin with the recorded paths, because the turn removes those that are no longer rendered.
        let mut paths = BTreeSet::from_iter(record.files.keys().cloned());
        for file in files {
            if is_in_place(file) {
                paths.remove(&file.dest);
            } else {
                paths.insert(file.dest.clone());
            }
        }
        paths.retain(|path| !is_announcer_path(path));

        let is_plain_edit =
            !record.is_command_pending && self.find_untried_steps(record) != UntriedSteps::Command;
        let needs_only_reload =
            is_plain_edit && !paths.is_empty() && self.is_reload_enough(record, &paths);
        if self.hook.turn.withdraws && !needs_only_reload {
            return false;
        }

        let mut change = self.to_unit_change(record);
        change.reloads = true;
        change.changed.extend(paths);
        let units = find_units(&change).await;
        units.is_some_and(|units| change.list_interrupted(&units).is_empty())
    }

    fn is_reload_enough(&self, record: &RenderRecord, paths: &BTreeSet<PathBuf>) -> bool {
        let passed = record.parse_hook();
        paths
            .iter()
            .all(|path| asks_for_reload(passed.as_ref(), &self.hook, path))
    }

    fn to_unit_change(&self, record: &RenderRecord) -> UnitChange {
        let hook = &self.hook;
        let may_reload = match &hook.turn.unit_action {
            Some(action) => action.reloads,
            None => !hook.turn.withdraws || record.site.needs_only_reload,
        };
        let ran_before = if record.is_command_pending {
            record.site.running_units.clone()
        } else {
            BTreeSet::new()
        };

        UnitChange {
            listed: list_named_units(hook),
            shipped: hook.list_dests().map(PathBuf::from).collect(),
            changed: record.site.changed_paths.clone(),
            reloads: may_reload && !self.owes_restart(),
            enables: self.is_service(),
            is_hand_written: !self.is_service(),
            ran_before,
            ..UnitChange::default()
        }
    }
}

impl RenderRecord {
    /// Records the paths that a turn is about to change, so that a rollback or a retry after a crash
    /// also knows them. `is_plain_edit` says that nothing but these paths calls for the turn.
    pub(crate) fn note_changed_paths(
        &mut self,
        plan: &StatePlan,
        mut paths: BTreeSet<PathBuf>,
        is_plain_edit: bool,
    ) {
        if !plan.plans_units() {
            return;
        }
        paths.retain(|path| !is_announcer_path(path));

        let needs_only_reload = is_plain_edit && plan.is_reload_enough(self, &paths);
        let is_first = !self.is_command_pending;
        let site = &mut self.site;
        if is_first {
            site.changed_paths.clear();
            site.needs_only_reload = !paths.is_empty();
        }

        site.needs_only_reload &= needs_only_reload;
        site.changed_paths.extend(paths);
    }
}

impl Applier {
    /// Records the units of `restart` or `reload` that the `new` files create, so that a retry also starts them.
    pub(crate) async fn note_created_units(&mut self, new: &[NewFile]) {
        if !self.record.is_command_pending {
            self.record.site.created_units.clear();
        }

        let added = new.iter().filter(|file| file.old_digest.is_none());
        let mut added = BTreeSet::from_iter(added.map(|file| file.dest.clone()));
        added.retain(|path| needs_daemon_reload(path));
        if added.is_empty() || self.plan.runs_command() {
            return;
        }

        for unit in read_named_units(&self.plan).await {
            if is_created_by(&unit, &added, Path::exists) {
                self.record.site.created_units.insert(unit.name);
            }
        }
    }

    /// Switches to the plan for one turn. `index` is that of the keys that the
    /// turn applies, or `None` if it returns to the last good files.
    pub(crate) async fn plan_units(&mut self, index: Option<u64>) -> Result<(), ApplyError> {
        if !self.plan.plans_units() {
            return Ok(());
        }

        // Judge by the units as they are now, because the host must withdraw before it replaces a file.
        let mut change = self.plan.to_unit_change(&self.record);
        change.is_return = index.is_none();
        if !change.is_return {
            change.created.clone_from(&self.record.site.created_units);
        }

        let mut units = Vec::new();
        if has_systemd() {
            units = find_units(&change).await.unwrap_or_default();
        }

        if self.plan.is_service() {
            change.droppable = change.list_droppable(&units);
        }

        // Record the units that nothing else would start again, because a failed start or a crash
        // can leave them stopped.
        let mut running = change.ran_before.clone();
        for unit in &units {
            if change.droppable.contains(&unit.name) || change.created.contains(&unit.name) {
                continue;
            }
            if !unit.is_listed && unit.is_active() {
                change.ran_before.insert(unit.name.clone());
                running.insert(unit.name.clone());
            } else if unit.is_listed && change.leaves_stopped(unit) {
                if !self.plan.runs_command() {
                    self.log(&unit.describe_absence());
                }
            } else if unit.is_listed && change.is_hand_written && !unit.is_missing {
                running.insert(unit.name.clone());
            }
        }
        self.record.site.running_units = running;

        if self.plan.is_service() {
            return self.plan_service_turn(change, &units, index).await;
        }
        let turn = UnitTurn {
            change,
            runs_command: self.plan.runs_command(),
            withdraws: self.plan.hook.turn.withdraws,
            ..UnitTurn::default()
        };
        Arc::make_mut(&mut self.plan).unit_turn = Some(Arc::new(turn));
        Ok(())
    }

    /// Plans the units again if a rollback has gone back further than to the files `before` the change.
    pub(crate) async fn plan_restored_units(
        &mut self,
        before: &BTreeMap<PathBuf, String>,
    ) -> Result<(), ApplyError> {
        let record = &self.record;
        let mut paths = BTreeSet::from_iter(record.files.keys().cloned());
        paths.retain(|path| {
            record.files.get(path) != before.get(path) && !record.site.changed_paths.contains(path)
        });
        if paths.is_empty() {
            return Ok(());
        }

        self.record.note_changed_paths(&self.plan, paths, true);
        self.plan_units(None).await
    }

    /// Forgets the units that a failed attempt has not stopped. If the next attempt finds one of them
    /// stopped, the operator has stopped it.
    pub(crate) async fn forget_surviving_units(&mut self) {
        let turn = self.plan.unit_turn.as_ref();
        let is_hand_written = turn.is_some_and(|turn| turn.change.is_hand_written);
        let recorded = &mut self.record.site.running_units;
        if !is_hand_written || recorded.is_empty() {
            return;
        }

        let names = Vec::from_iter(recorded.iter().map(String::as_str));
        let units = UnitState::read_all(&names).await.unwrap_or_default();
        for unit in units {
            // The planner restarts a failed unit without a record only if that unit is listed.
            let is_listed = list_named_units(&self.plan.hook)
                .iter()
                .any(|name| unit.names.contains(name));
            if !unit.is_turned_off() && (is_listed || unit.is_running()) {
                recorded.remove(&unit.name);
            }
        }

        // Ignore an error, because the attempt has failed already.
        let _ = self.save().await;
    }

    /// Derives the withdrawal, the steps and the health check of a site's service from its `units`.
    async fn plan_service_turn(
        &mut self,
        mut change: UnitChange,
        units: &[UnitState],
        index: Option<u64>,
    ) -> Result<(), ApplyError> {
        let runs_before_start = match index {
            Some(index) if self.plan.has_before_start() => !self.is_taking_undo(index).await?,
            Some(_) | None => false,
        };

        let restarts = self.plan.hook.turn.withdraws;
        if restarts && units.is_empty() {
            change.reloads = false;
        }

        let interrupted = change.list_interrupted(units);

        // An unlisted unit that ran before must also run with its changed file, unless the turn drops it.
        let mut plan = StatePlan::clone(&self.plan);
        let mut changed_parts = Vec::new();
        for unit in &interrupted {
            if index.is_none() || unit.is_listed || !change.changes(unit) {
                continue;
            }
            if change.droppable.contains(&unit.name) {
                changed_parts.push(unit.name.clone());
            } else {
                require_unit(&mut plan, &unit.name);
            }
        }

        let must_start = |unit: &UnitState| unit.is_listed && !unit.is_active();
        // After a boot, a unit that is not active yet can start before the repeated restart.
        let may_start_first =
            !self.lease.selection.leftovers.is_empty() && units.iter().any(must_start);
        let withdraws = !change.reloads || !interrupted.is_empty() || may_start_first;

        plan.unit_turn = Some(Arc::new(UnitTurn {
            withdraws,
            only_reloads: !withdraws && !units.is_empty() && !units.iter().any(must_start),
            runs_command: false,
            runs_before_start,
            changed_parts,
            change,
        }));
        self.plan = Arc::new(plan);
        Ok(())
    }

    /// Adds the changed parts that are still wanted to the health check. systemd must have read the new files.
    pub(crate) async fn require_kept_parts(&mut self) {
        let Some(turn) = self.plan.unit_turn.clone() else {
            return;
        };

        for name in &turn.changed_parts {
            let found = UnitState::read_all(&[name]).await.unwrap_or_default();
            if found.iter().any(|part| part.is_wanted) {
                require_unit(Arc::make_mut(&mut self.plan), name);
            }
        }
    }

    /// Restarts or reloads `units` outside a turn, so that they get the `changed` files. It enables none.
    pub(crate) async fn restore_units(
        &self,
        units: Vec<String>,
        changed: BTreeSet<PathBuf>,
        reloads: bool,
    ) -> Result<(), ApplyError> {
        let change = UnitChange {
            listed: units,
            changed,
            reloads,
            ..UnitChange::default()
        };

        let activating = activate(&change, &[], self.plan.spec.timeout, &self.runner);
        let name = if reloads { "the reload" } else { "the restart" };
        self.runner.run_named(name, Box::pin(activating)).await
    }

    /// Returns whether the keys at `index` take back a change that this host has begun or passed.
    async fn is_taking_undo(&self, index: u64) -> Result<bool, ApplyError> {
        if self.record.has_never_passed() {
            return Ok(false);
        }

        let search = undo::find_reversal(&self.client, &self.plan, self.record.index, index);
        let purpose = "read the history to recognize an undo";
        let Some(undo) = request_or_postpone(purpose, Box::pin(search)).await? else {
            return Ok(false);
        };
        Ok(self.record.is_command_pending || undo.since <= self.record.index)
    }

    /// Makes a plain `health` path follow redirects in this turn, if the keys at `index` are a new change.
    ///
    /// Any other turn returns to files that may have passed with only a redirect, and must pass again.
    pub(crate) async fn plan_health_check(&mut self, index: u64) -> Result<(), ApplyError> {
        if !self.plan.has_plain_health_path()
            || self
                .record
                .is_repeating(&self.plan, &self.client, index)
                .await
            || self.is_taking_undo(index).await?
        {
            return Ok(());
        }

        Arc::make_mut(&mut self.plan).follow_redirects();
        Ok(())
    }
}

/// Makes the health check of `plan` fail unless `unit` is active.
fn require_unit(plan: &mut StatePlan, unit: &str) {
    if let Some(probe) = &mut plan.probe {
        probe.units.push(unit.to_owned());
    }
}
