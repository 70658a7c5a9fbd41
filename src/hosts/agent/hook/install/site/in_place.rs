//! Repairs the drift of a site's service without restarting a unit.
//!
//! Such a repair never marks the command as pending. So neither its failure nor a crash leads to a
//! rollback or a retry that would restart the service.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use oxetcd_fleet::rollout::UntriedSteps;
use oxetcd_hookfile::schema::site::is_announcer_path;
use oxetcd_hookfile::units::{asks_for_reload, needs_daemon_reload};
use oxetcd_hookfile::wanted::Rendered;
use oxetcd_rollout::host::deployer::Update;

use crate::hook::install::deploy::runner::to_systemctl;
use crate::hook::install::deploy::{Applier, ApplyError};
use crate::hook::install::setup::system_files;
use crate::hook::install::units::list_reloadable;
use crate::hook::install::units::owned_units::has_systemd;
use crate::hook::plan::state::StatePlan;
use crate::hook::record::state_file::RenderRecord;
use crate::hook::render::prepare::Prepared;
use crate::systemd::UnitState;

const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// Classifies the turn that would write the `differing` paths. `parents` are the missing directories
/// among them that the service does not name.
pub(crate) fn classify_update(
    plan: &StatePlan,
    record: &RenderRecord,
    differing: &[&Rendered],
    parents: &[Rendered],
) -> Update {
    let has_passed = !record.has_never_passed() && !record.is_command_pending;
    let has_new_settings =
        plan.is_adopting(record) || plan.find_untried_steps(record) == UntriedSteps::Command;
    if plan.hook.site_units().is_empty() || !has_passed || has_new_settings {
        return Update::Change;
    }

    let mut update = Update::Checks;
    for path in differing {
        let is_parent = parents.iter().any(|parent| parent.dest == path.dest);
        if record.files.get(&path.dest) == Some(&path.content.to_digest()) {
            update = Update::Drift;
        } else if !is_parent && !is_announcer_path(&path.dest) {
            return Update::Change;
        }
    }
    update
}

/// Writes the drifted paths again, saves what they replace, and returns those paths.
pub(crate) async fn restore_paths(
    applier: &Applier,
    prepared: Prepared,
) -> Result<BTreeSet<PathBuf>, ApplyError> {
    let change = applier.write_and_check(prepared).await?;

    // Leave the edit of a hand-written announcer to its turn.
    let mut new = change.new;
    new.retain(|file| {
        let is_unchanged = applier.record.files.get(&file.dest) == change.digests.get(&file.dest);
        is_unchanged || !is_announcer_path(&file.dest)
    });
    let paths = BTreeSet::from_iter(new.iter().map(|file| file.dest.clone()));

    applier.reinstall(new).await?;

    for path in &paths {
        applier.log(&format!(
            "{} was changed or removed by another program; restored it without a restart",
            path.display()
        ));
    }
    Ok(paths)
}

/// Makes systemd and the kernel read the restored `paths`.
pub(crate) async fn load_system_files(
    applier: &Applier,
    paths: &BTreeSet<PathBuf>,
) -> Result<(), ApplyError> {
    if has_systemd() && paths.iter().any(|path| needs_daemon_reload(path)) {
        applier.runner.call_systemctl(&["daemon-reload"]).await?;
    }

    let Applier { plan, runner, .. } = applier;
    let applying = Box::pin(system_files::apply_changed(plan, runner, paths));
    runner.run_named("the repair", applying).await
}

/// Reloads the running units that can reload, if one of the restored `paths` asks for a reload.
pub(crate) async fn reload_units(
    applier: &Applier,
    paths: &BTreeSet<PathBuf>,
) -> Result<(), ApplyError> {
    let hook = &applier.plan.hook;
    let asks = |path: &PathBuf| asks_for_reload(None, hook, path) && !is_announcer_path(path);
    if !paths.iter().any(asks) {
        return Ok(());
    }

    // Check first, because the reload also reads files that the service does not manage.
    let _lock = applier.lock_service().await?;
    applier.check_in_place().await?;

    for unit in list_reloadable(hook).await {
        let call = to_systemctl(&["reload", "--", &unit], applier.plan.spec.timeout);
        applier.runner.run_call(call).await?;
    }
    Ok(())
}

/// Returns whether the service fails its health check for as long as a start may take. Returns at once
/// if a unit has ended. An operator who has edited a file may be restarting the service just now.
pub(crate) async fn stays_down(applier: &mut Applier) -> bool {
    let deadline = Instant::now() + applier.plan.verify_timeout();

    while applier.probe_service().await == Some(false) {
        if applier.is_ending() {
            break;
        }
        if Instant::now() >= deadline || has_ended_unit(&applier.plan).await {
            return true;
        }
        Box::pin(applier.follow_during(sleep(PROBE_PAUSE))).await;
    }
    false
}

async fn has_ended_unit(plan: &StatePlan) -> bool {
    for unit in plan.hook.site_units() {
        let state = UnitState::query(unit).await;
        if state.is_some_and(|state| state.is_stopped()) {
            return true;
        }
    }
    false
}
