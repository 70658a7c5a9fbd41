//! Sets a host up for a site's service: its packages, users, temporary files and kernel parameters.
//!
//! - `inventory` asks the package manager what is installed, and `packages` installs the rest.
//! - `defaults` recognizes the unchanged configuration files of packages.
//! - `system_files` applies the files in `sysusers.d`, `tmpfiles.d` and `sysctl.d`.
//! - `sysctl` selects the kernel parameters to set and to restore.
//!
//! The guard runs the packages and the users in the step of `prepare`. [`finish`] does the rest.

pub(super) mod defaults;
pub(super) mod inventory;
pub(super) mod packages;
mod sysctl;
pub(super) mod system_files;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::watch;

use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::site::SystemFile;
use oxetcd_rollout::host::Progress;

use super::plan::StatePlan;
use super::storage::record::RenderRecord;
use crate::hook::command::{self, Input, Outcome};
use crate::hook::shutdown::Stage;
use crate::hook::unconfined;

/// Returns whether each change of `hook` begins by looking for missing packages or users.
pub(super) fn is_needed(hook: &Hook) -> bool {
    let mut kinds = hook.list_dests().map(SystemFile::from_path);
    let has_users = hook.site.is_some() && kinds.any(|kind| kind == Some(SystemFile::Sysusers));
    has_users || !hook.packages().is_empty()
}

/// Applies the `changed` `sysctl.d` and `tmpfiles.d` files, and starts the unlisted daemons of new
/// packages. Call this once the files of a change or a rollback are in place, before its command.
pub(super) async fn finish(
    plan: &StatePlan,
    changed: &BTreeSet<PathBuf>,
    input: &Input,
    stage: &watch::Receiver<Stage>,
) -> Result<(), Outcome> {
    let runner = Runner { plan, input, stage };
    let applied = system_files::apply_changed(&runner, changed).await;
    let record = RenderRecord::peek(&plan.state);

    // A rollback must reach the service's units, even if the restored files have never worked.
    let is_rollback = matches!(record.progress, Some(Progress::Failed { .. }));
    if is_rollback && applied != Err(Outcome::Stopped) {
        return Ok(());
    }
    applied?;

    match packages::to_release_command(plan, &record) {
        Some(words) => runner.run("packages", &words).await,
        None => Ok(()),
    }
}

/// The context in which [`finish`] runs its programs.
struct Runner<'a> {
    plan: &'a StatePlan,
    input: &'a Input,
    stage: &'a watch::Receiver<Stage>,
}

impl Runner<'_> {
    /// Runs the command `name` outside the sandbox of the hook service, which hides most of what it changes.
    async fn run(&self, name: &'static str, words: &[String]) -> Result<(), Outcome> {
        let spec = self.plan.to_spec(words);
        let mut input = self.input.clone();
        input.unit = unconfined::choose_unit(&self.plan.name, &self.plan.state);

        let outcome = Box::pin(command::run(Arc::new(spec), input, self.stage.clone())).await;
        if outcome.is_success() {
            Ok(())
        } else if outcome == Outcome::Stopped {
            Err(outcome)
        } else {
            Err(Outcome::InStep(name, Box::new(outcome)))
        }
    }
}
