//! Decides, before a site's service takes its turn, what that turn does to the units.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::time::timeout;

use oxetcd_hookfile::schema::site::is_announcer_path;
use oxetcd_hookfile::units::asks_for_reload;

use super::facts::{Activity, UnitFacts};
use super::plan::{UnitChange, UnitTurn, Verb};
use super::{activate, find_units};
use crate::hook::reconcile::deploy::apply::{ApplyError, Attempt};
use crate::hook::reconcile::owned_units::has_systemd;
use crate::hook::reconcile::plan::StatePlan;
use crate::hook::reconcile::storage::registration::REQUEST_TIMEOUT;
use crate::hook::reconcile::undo;

impl Attempt {
    /// Records the paths that a turn is about to change, so that a rollback or a retry after a crash
    /// also knows them. `is_plain_edit` says that nothing but these paths calls for the turn.
    pub(crate) fn note_changed_paths(&mut self, mut paths: BTreeSet<PathBuf>, is_plain_edit: bool) {
        if !self.plan.policy().manages_units {
            return;
        }
        paths.retain(|path| !is_announcer_path(path));

        let passed = self.record.hook.as_ref().and_then(|hook| hook.parse().ok());
        let asks = |path: &PathBuf| asks_for_reload(passed.as_ref(), &self.plan.hook, path);
        let is_first = !self.record.is_command_pending;
        let site = &mut self.record.site;
        if is_first {
            site.changed_paths.clear();
            site.needs_only_reload = !paths.is_empty();
        }

        site.needs_only_reload &= is_plain_edit && paths.iter().all(asks);
        site.changed_paths.extend(paths);
    }

    /// Switches to the plan for one turn of a site's service. `index` is that of the keys that the
    /// turn applies, or `None` if it returns to the last good files.
    pub(crate) async fn plan_units(&mut self, index: Option<u64>) -> Result<(), ApplyError> {
        let Some(site) = &self.plan.hook.site else {
            return Ok(());
        };
        let runs_before_start = match index {
            Some(index) if site.before_start.is_some() => !self.is_taking_undo(index).await?,
            Some(_) | None => false,
        };

        let restarts = self.plan.hook.turn.withdraws;
        let may_reload = !restarts || self.record.site.needs_only_reload;
        let mut change = UnitChange {
            listed: site.units.clone(),
            shipped: self.plan.hook.list_dests().map(PathBuf::from).collect(),
            changed: self.record.site.changed_paths.clone(),
            reloads: may_reload && !self.plan.owes_restart(),
            enables: true,
            ran_before: BTreeSet::new(),
        };
        if self.record.is_command_pending {
            change
                .ran_before
                .clone_from(&self.record.site.running_units);
        }

        // Judge by the units as they are now, because the host must withdraw before it replaces a file.
        let mut units = Vec::new();
        if has_systemd() {
            units = find_units(&change).await.unwrap_or_default();
        }
        if restarts && units.is_empty() {
            change.reloads = false;
        }

        // Record the other running units, because a failed start or a crash can leave them stopped.
        let running = units
            .iter()
            .filter(|unit| unit.activity == Activity::Active && !unit.is_listed);
        change
            .ran_before
            .extend(running.map(|unit| unit.name.clone()));
        self.record
            .site
            .running_units
            .clone_from(&change.ran_before);

        let calls = change.plan(&units);
        let is_interrupted = |unit: &&UnitFacts| {
            let mut calls = calls.iter().filter(|call| call.units.contains(&unit.name));
            unit.activity == Activity::Active
                && calls.any(|call| match call.verb {
                    Verb::Stop | Verb::Restart => true,
                    Verb::Reload => unit.is_a("service") && !unit.can_reload,
                    Verb::Enable | Verb::Start => false,
                })
        };
        let interrupted = Vec::from_iter(units.iter().filter(is_interrupted));

        // An unlisted unit that ran before must also run with its changed file.
        let mut plan = StatePlan::clone(&self.plan);
        if let (Some(verify), Some(_)) = (&mut plan.verify, index) {
            for unit in &interrupted {
                if !unit.is_listed && change.changes(unit) {
                    let words = ["--unit", unit.name.as_str()];
                    verify.words.extend(words.map(OsString::from));
                }
            }
        }

        let withdraws = !change.reloads || !interrupted.is_empty();
        let must_start = |unit: &UnitFacts| unit.is_listed && unit.activity != Activity::Active;
        plan.unit_turn = Some(Arc::new(UnitTurn {
            withdraws,
            only_reloads: !withdraws && !units.is_empty() && !units.iter().any(must_start),
            runs_before_start,
            change,
        }));
        self.plan = Arc::new(plan);
        Ok(())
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

        let input = self.begin_input();
        let outcome = Box::pin(activate(
            &change,
            self.plan.spec.timeout,
            &input,
            &self.stage,
        ))
        .await;
        if outcome.is_success() {
            return Ok(());
        }
        let name = if reloads { "the reload" } else { "the restart" };
        Err(ApplyError::Command(name.to_owned(), outcome))
    }

    /// Returns whether the keys at `index` take back a change that this host has begun or passed.
    async fn is_taking_undo(&self, index: u64) -> Result<bool, ApplyError> {
        if self.record.has_never_passed() {
            return Ok(false);
        }

        let search = undo::find_reversal(&self.client, &self.plan, self.record.index, index);
        let cause = match timeout(REQUEST_TIMEOUT, Box::pin(search)).await {
            Ok(Ok(Some(undo))) => {
                return Ok(self.record.is_command_pending || undo.since <= self.record.index);
            }
            Ok(Ok(None)) => return Ok(false),
            Ok(Err(error)) => error.to_string(),
            Err(_) => String::from("no response"),
        };
        Err(ApplyError::Postponed(format!(
            "cannot read the history for `before-start`: {cause}"
        )))
    }
}
