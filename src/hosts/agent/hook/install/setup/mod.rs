//! Sets a host up for a site's service: its packages, users, temporary files and kernel parameters.
//!
//! - `inventory` asks the package manager what is installed, and `packages` installs the rest.
//! - `stall` limits an installation's time without progress.
//! - `owed_starts` remembers the daemons that an installation has held back, and `migrate` converts an earlier record of them.
//! - `defaults` recognizes the unchanged configuration files of packages.
//! - `system_files` applies the files in `sysusers.d`, `tmpfiles.d` and `sysctl.d`.
//! - `sysctl` selects the kernel parameters to set and to restore.
//!
//! The executor runs the packages and the users in the step of `prepare`. [`finish`] does the rest,
//! except for the daemons that [`start_held_units`] starts after the service's units.

pub(super) mod defaults;
mod directory;
pub(crate) mod inventory;
mod migrate;
pub(crate) mod owed_starts;
pub(crate) mod packages;
pub(crate) mod stall;
mod sysctl;
pub(crate) mod system_files;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use oxetcd_rollout::host::Progress;

use super::deploy::in_thread;
use super::deploy::runner::CommandRunner;
use crate::hook::plan::state::StatePlan;
use crate::hook::process::command::Outcome;
use crate::hook::record::state_file::RenderRecord;

/// Applies the `changed` `sysctl.d` and `tmpfiles.d` files, and starts the unlisted daemons of new
/// packages. Call this once the files of a change or a rollback are in place, before its command.
pub(crate) async fn finish(
    plan: &Arc<StatePlan>,
    changed: &BTreeSet<PathBuf>,
    runner: &CommandRunner,
) -> Result<(), Outcome> {
    let applied = system_files::apply_changed(plan, runner, changed).await;

    // A rollback must reach the service's units, even if the restored files have never worked.
    if is_rollback(&RenderRecord::peek(&plan.state)) && applied != Err(Outcome::Stopped) {
        return Ok(());
    }
    applied?;

    start_owed_units(plan, plan.hook.site_units(), runner).await
}

/// Queues the daemons that installations have held back for the service's packages, and calls [`start_held_units`].
pub(crate) async fn start_owed_units(
    plan: &Arc<StatePlan>,
    awaited: &[String],
    runner: &CommandRunner,
) -> Result<(), Outcome> {
    if plan.hook.packages().is_empty() {
        return Ok(());
    }

    let shared_plan = Arc::clone(plan);
    let queued = in_thread(move || packages::queue_owed_starts(&shared_plan)).await;
    queued.map_err(|error| Outcome::Lost(error.to_string()))?;
    start_held_units(plan, awaited, runner).await
}

/// Starts the queued daemons, except for the `awaited` units and those
/// that would start one of them. A rollback starts none.
pub(super) async fn start_held_units(
    plan: &StatePlan,
    awaited: &[String],
    runner: &CommandRunner,
) -> Result<(), Outcome> {
    if plan.hook.packages().is_empty() {
        return Ok(());
    }

    let record = RenderRecord::peek(&plan.state);
    match packages::to_release_command(plan, awaited) {
        Some(words) if !is_rollback(&record) => runner.run_step(plan, "packages", &words).await,
        Some(_) | None => Ok(()),
    }
}

fn is_rollback(record: &RenderRecord) -> bool {
    matches!(record.progress, Some(Progress::Failed { .. }))
}
