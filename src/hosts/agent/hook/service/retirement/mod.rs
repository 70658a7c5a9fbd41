//! Takes the service and the files of a removed hook off this host. Every step can be repeated, so
//! a retirement starts over after a crash.
//!
//! - `withdrawal` withdraws the services.
//! - `reload` chooses what to reload.
//! - `site` has the rules for a unit that outlasts the service of a site.

mod reload;
mod site;
mod withdrawal;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::watch;

use oxetcd_client::Client;
use oxetcd_fleet::report::StepFailure;
use oxetcd_hookfile::schema::directory::PrintLine;
use oxetcd_system::host::atomic_file::remove_if_exists;

use self::reload::Reload;
use crate::hook::install::deploy::process::TurnProcess;
use crate::hook::install::deploy::runner::to_unit_call;
use crate::hook::install::deploy::{Applier, ApplyError, StagedChange};
use crate::hook::install::site::replaceable::ReplaceableFiles;
use crate::hook::install::units::owned_units::{
    ANNOUNCER, has_systemd, list_owned_units, to_service,
};
use crate::hook::install::units::unit_states::are_stopped;
use crate::hook::output::Signature;
use crate::hook::plan::state::StatePlan;
use crate::hook::process::command::CommandSpec;
use crate::hook::process::shutdown::Stage;
use crate::hook::record::error::StateError;
use crate::hook::record::owned;
use crate::hook::record::release;
use crate::hook::record::state_file::RecordFile;
use crate::hook::record::unchecked::restore_old_files;
use crate::hook::render::prepare::{Prepared, SourceCheck};
use crate::hook::render::removals;
use crate::systemd::UnitState;

/// The retirement of one hook. It holds the lock of the hook's state file.
pub(in crate::hook) struct Retirement {
    applier: Applier,
    /// The hook's settings, but without files.
    plan: StatePlan,
    /// The empty set of files that the hook now wants.
    target: Prepared,
    reload: Reload,
    has_unit_files: bool,
    /// Whether the change that is undone has restarted the unit of a site's service.
    has_undone_restart: bool,
    /// Whether this retirement has restarted that unit, so that a retry only awaits its health.
    has_restarted: bool,
    /// The reason why a program may still use the removed files.
    pub(in crate::hook) missed_reload: Option<String>,
}

impl Retirement {
    /// Prepares the retirement of a hook. `plan` must name no files, and `dests` are those that the
    /// hook had. Without `prune`, only files that were created from `undone_since` on are removed.
    pub(in crate::hook) fn open(
        plan: StatePlan,
        dests: &[PathBuf],
        undone_since: Option<u64>,
        client: &Arc<Client>,
        stage: watch::Receiver<Stage>,
        print: PrintLine,
    ) -> Result<Self, StateError> {
        let (file, record) = RecordFile::open(&plan.state, &plan.subject.label())?;

        let mut target = Prepared {
            index: record.index,
            tree: record.tree.clone(),
            state: String::new(),
            is_missing: false,
            is_partial: false,
            gap: None,
            hold: None,
            is_outdated: false,
            files: Ok(Vec::new()),
            usages: Arc::default(),
            warnings: Vec::new(),
            skipped_keys: Default::default(),
            digest: String::new(),
            signature: Signature::new(),
            sources: SourceCheck::default(),
            basis: None,
            secrets: Arc::default(),
            removals: Default::default(),
        };
        target.removals.undone_since = undone_since;

        let has_acted =
            record.site.acted_at > 0 || record.has_never_passed() && record.is_command_pending;
        let client = Arc::clone(client);
        let applier = Applier::new(Arc::new(plan.clone()), client, file, record, stage, print);
        Ok(Self {
            applier,
            reload: Reload::choose(&plan.hook, dests),
            has_unit_files: dests.iter().flatten().any(|part| part == "systemd"),
            has_undone_restart: has_acted && plan.withholds(),
            has_restarted: false,
            missed_reload: None,
            plan,
            target,
        })
    }

    /// Lets a site's service replace the files that stay, if it returns and finds them unedited.
    pub(in crate::hook) fn note_remaining_files(&self) -> Result<(), ApplyError> {
        let noted = ReplaceableFiles::update(&self.plan.state, |files| {
            files.end_prepare();
            // After the rollback of a first version, the record has the host's own files.
            if !self.applier.record.has_never_passed() {
                files.retired.extend(self.applier.record.files.clone());
            }
        });
        noted.map_err(ApplyError::Write)
    }

    /// Gives up the hook's paths, if there is no work that would do so.
    pub(in crate::hook) fn leave_paths(&self) -> Result<(), ApplyError> {
        let left = owned::OwnedPaths::update(&self.plan, |paths| {
            paths.begin(&self.plan, &self.applier.record, &[], &self.target.removals);
            paths.finish(&self.applier.record);
        });
        left.map(drop).map_err(ApplyError::Write)
    }

    /// Lists the units to stop. Returns `None` if no file is to change, as after a rename.
    pub(in crate::hook) fn find_work(&self) -> Result<Option<Vec<String>>, ApplyError> {
        restore_old_files(&self.plan)?;

        let pruned = removals::list_prunable(&self.plan, &self.target);
        let mut units = Vec::from_iter(self.applier.record.site.find_obsolete_announcer(None));
        if units.is_empty() && self.list_changed().is_empty() {
            return Ok(None);
        }

        units.extend(list_owned_units(self.plan.is_service(), &pruned));
        Ok(Some(units))
    }

    /// Lists the services that may go down with `units` and the files. `None` means all services.
    pub(in crate::hook) fn list_affected(&self, units: &[String]) -> Option<Vec<String>> {
        let hook = &self.plan.hook;
        let mut services = list_services(units);
        match &hook.turn.services {
            Some(named) => services.extend_from_slice(named),
            None if services.is_empty() && hook.takes_turns() => return None,
            None => {}
        }
        Some(services)
    }

    /// Lets the withdrawn services be announced again.
    pub(in crate::hook) fn release(&mut self) {
        self.applier.lease.release();
    }

    /// Stops the withdrawn `units`, prunes, and reloads. `stopped` also has the units that an
    /// earlier attempt has removed.
    pub(in crate::hook) async fn run(
        &mut self,
        units: &[String],
        stopped: &[String],
    ) -> Result<(), ApplyError> {
        if !units.is_empty() {
            // If the hook is added again from here on, its command must start the service.
            self.applier.record.is_command_pending = true;
            // Mark the announcer as not started, because the command does not start a disabled unit.
            if let Some(announcer) = &mut self.applier.record.site.announcer {
                announcer.digest.clear();
            }
            self.applier.save().await?;
            self.applier.begin_unit_removal(units).await?;
        }

        // The check protects the reload. Without a reload, it would only miss the removed files.
        // Commands that have never passed may be the very reason for the removal, and the check
        // of an undone service need not fit the files that the host had before.
        let starts = self.must_start(stopped).await?;
        let restarts = starts || self.must_restart(stopped);
        let restarted = if restarts {
            self.list_restarted(stopped).await?
        } else {
            Vec::new()
        };
        let reload = if restarted.is_empty() {
            self.choose_reload(stopped).await?
        } else {
            self.missed_reload = None;
            None
        };
        let has_passed = !self.applier.record.has_never_passed();
        let mut plan = self.plan.clone();
        if reload.is_none() || !has_passed || self.is_undone_in_site() {
            Arc::make_mut(&mut plan.hook).files.check = None;
        }

        // A unit that the undone change has installed may be unable to run without its files.
        let may_lack_files = self.is_undone_in_site()
            && removals::list_restorable(&self.plan, &self.target).is_empty();
        let must_load = has_passed && !may_lack_files || restarts && self.was_running();

        let changed = self.list_changed();
        self.applier.delete_announcer().await?;
        let mut change = self.replace_files(plan).await?;
        change.wait_until_durable().await?;
        self.applier.log_written(&change);

        if self.has_unit_files && has_systemd() {
            self.applier
                .runner
                .call_systemctl(&["daemon-reload"])
                .await?;
        }

        let loaded = match reload {
            Some(spec) => self.run_reload(spec).await,
            None if restarted.is_empty() => Ok(()),
            None => {
                let result = self.applier.restore_units(restarted, changed, false).await;
                self.has_restarted |= result.is_ok();
                result
            }
        };
        match loaded {
            Err(error) if must_load || error.is_shutdown() => return Err(error),
            Err(error) => self.missed_reload = Some(error.summary()),
            Ok(()) => {}
        }

        self.applier.finish_unit_removal(stopped).await;
        Box::pin(self.applier.revive_announcers()).await?;
        if self.has_restarted {
            Box::pin(self.wait_for_startup()).await?;
        }
        Box::pin(self.applier.finish(change)).await
    }

    /// Deletes the hook's state, so that a later hook of this name starts as a first version.
    pub(in crate::hook) fn forget(&self) -> std::io::Result<()> {
        remove_if_exists(&self.plan.good_path())?;
        release::remove_all(&self.plan)?;
        remove_if_exists(&self.plan.state.with_extension("inputs"))?;
        remove_if_exists(&self.plan.state)
    }

    /// Describes a failure for the host's report.
    pub(in crate::hook) fn explain(&self, error: &ApplyError, index: u64) -> StepFailure {
        let mut failure = self.plan.explain(error, &self.applier.runner.output, index);
        if let Some(advice) = self.advise(error) {
            failure.reason = advice;
        }
        failure
    }

    /// Lists the paths that the retirement prunes or restores.
    fn list_changed(&self) -> BTreeSet<PathBuf> {
        let mut changed = BTreeSet::from_iter(removals::list_prunable(&self.plan, &self.target));
        changed.extend(removals::list_restorable(&self.plan, &self.target));
        changed
    }

    /// Prunes and restores as `plan` says.
    async fn replace_files(&mut self, plan: StatePlan) -> Result<StagedChange, ApplyError> {
        self.applier.plan = Arc::new(plan);

        let mut change = Box::pin(self.applier.write_and_check(self.target.clone())).await?;
        change.obsolete_units.clear();
        Box::pin(self.applier.replace(&mut change)).await?;
        Ok(change)
    }

    /// Returns the command that reloads the programs which keep running, and notes any that it misses.
    async fn choose_reload(
        &mut self,
        stopped: &[String],
    ) -> Result<Option<CommandSpec>, ApplyError> {
        self.missed_reload = None;
        if self.has_restarted || self.changes_only_announcers() {
            return Ok(None);
        }
        if let Some(words) = &self.plan.hook.retire_command {
            return Ok(Some(self.plan.spec.with_command_of(&self.plan.hook, words)));
        }

        if self.reload.units.is_empty() || !has_systemd() {
            let has_stopped_program = stopped.iter().any(|unit| !unit.starts_with(ANNOUNCER));
            if self.reload.is_command_safe && !has_stopped_program {
                return Ok(Some(CommandSpec::clone(&self.plan.spec)));
            }
            let has_program = !self.plan.is_service() || self.plan.hook.site_unit().is_some();
            if !has_stopped_program && has_program && !self.plan.hook.words.is_empty() {
                self.missed_reload = Some(String::from("it had no `retire-command`"));
            }
            return Ok(None);
        }

        let mut reloaded = Vec::new();
        // A reload of a mount unit would remount it, which fails once its file is gone.
        for unit in self
            .reload
            .units
            .iter()
            .filter(|unit| !unit.ends_with(".mount") && !stopped.contains(unit))
        {
            // The command may have a pattern in place of a name.
            let states = UnitState::read_all(&[unit]).await?;
            if states.iter().any(UnitState::has_ended) {
                // A misread name also looks inactive, so only a known unit is evidence.
                let was_stopped = !stopped.is_empty();
                if !was_stopped && states.iter().any(|state| state.is_missing) {
                    self.missed_reload = Some(format!("there is no unit {unit}"));
                }
                continue;
            }

            if states.iter().any(|state| state.can_reload) {
                reloaded.push(unit.as_str());
                if self.plan.is_service() && self.plan.withholds() {
                    self.missed_reload = Some(format!("{unit} needs a restart"));
                }
            } else {
                self.missed_reload = Some(format!("{unit} cannot reload"));
            }
        }

        if reloaded.is_empty() {
            return Ok(None);
        }
        Ok(Some(to_unit_call("reload", &reloaded).await))
    }

    /// Runs a reload, and waits until a balancer has loaded or rejected its configuration.
    async fn run_reload(&mut self, spec: CommandSpec) -> Result<(), ApplyError> {
        Arc::make_mut(&mut self.applier.plan).spec = Arc::new(spec);
        let result = TurnProcess::reload(&self.applier).await;

        // Two services that share a unit may leave together, and the one with the unit's file stops it.
        let has_failed = result.as_ref().is_err_and(|error| !error.is_shutdown());
        if has_failed && are_stopped(self.plan.hook.site_units()).await? {
            self.applier
                .log("the reload has failed, but its unit has stopped and needs none");
            self.missed_reload = None;
            return Ok(());
        }
        result
    }
}

fn list_services(units: &[String]) -> Vec<String> {
    let services = units.iter().filter_map(|unit| to_service(unit));
    services.map(String::from).collect()
}
