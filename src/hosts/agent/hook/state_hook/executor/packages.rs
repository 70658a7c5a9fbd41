//! Installs the missing packages of a site's service, and accounts for their held daemons.

use std::sync::Arc;

use tokio::sync::watch;

use oxetcd_fleet::report::TurnStep;

use super::prepare::Preparer;
use crate::hook::install::deploy::{Applier, ApplyError, in_thread};
use crate::hook::install::setup::inventory::Inventory;
use crate::hook::install::setup::owed_starts::OwedStarts;
use crate::hook::install::setup::packages::to_install_command;
use crate::hook::install::setup::stall::wait_for_stall;
use crate::hook::plan::TIMEOUT;
use crate::hook::process::command::Outcome;
use crate::hook::process::shutdown::Stage;

const NEVER_STARTED: &str = "note: the new package's daemon has never run; if `check` needs something that its first start creates, create that in `prepare`";
const STARTS_LATER: &str = "note: a new package's daemon starts only after `prepare`; if `prepare` needs it, move the package to a service of its own, and name that service in `after`";

impl Preparer<'_> {
    /// Installs the missing packages, and finishes an earlier installation. Returns whether a
    /// command has run.
    pub(super) async fn install_packages(&mut self) -> Result<bool, ApplyError> {
        let plan = Arc::clone(&self.applier.plan);
        let listed = plan.hook.packages();
        if listed.is_empty() {
            return Ok(false);
        }
        let inventory = read_inventory().await?;
        let missing = inventory.list_missing(listed);
        if missing.is_empty() && !plan.has_untried_packages(&self.applier.record) {
            return Ok(false);
        }

        // Record the packages first, so that the repair and the restart are still due after a crash.
        self.applier.record.site.new_packages.extend(missing);
        self.applier.save().await?;

        let _lock = self.lock_preparation().await?;
        let words = to_install_command(&plan, &read_inventory().await?);
        let result = self.run_installer(&words?).await;

        // Ask the package manager, because apt also fails for an unrelated package that is broken.
        let missing = read_inventory().await?.list_missing(listed);
        match result {
            Ok(()) if !missing.is_empty() => Err(ApplyError::Packages(format!(
                "the installation has succeeded, but no package has the name {}; write its exact name",
                missing.join(" or ")
            ))),
            Err(ApplyError::PrepareCommand(_, Outcome::Exited(_))) if missing.is_empty() => {
                self.applier
                    .log("warning: the packages are installed, but the package manager has failed");
                Ok(true)
            }
            result => result.map(|()| true),
        }
    }

    /// Runs the installer, and ends it as soon as the hook service stops. It may be waiting for the
    /// upgrade that causes the stop, and a transaction that it has begun continues without it.
    ///
    /// Unless the service sets `timeout`, only the time without progress is limited.
    async fn run_installer(&mut self, words: &[String]) -> Result<(), ApplyError> {
        let plan = Arc::clone(&self.applier.plan);
        let mut spec = plan.to_spec(words);
        spec.timeout = plan.hook.timeout;

        let mut service_stage = self.applier.stage.clone();
        let (sender, stage) = watch::channel(Stage::Running);
        let ending = async {
            tokio::select! {
                _ = service_stage.wait_for(|stage| *stage >= Stage::Stopping) => {}
                () = wait_for_stall(&plan, TIMEOUT), if plan.hook.timeout.is_none() => {}
            }
            sender.send_replace(Stage::Terminating);
            std::future::pending().await
        };
        let result = tokio::select! {
            result = self.execute_early("packages", spec, stage) => result,
            result = ending => result,
        };

        // Only a stall has this outcome, because a stop of the hook service is an interruption.
        let Err(ApplyError::PrepareCommand(name, Outcome::Stopped)) = result else {
            return result;
        };
        let note = format!(
            "note: the installation has made no progress for {} s\n",
            TIMEOUT.as_secs()
        );
        self.applier.runner.output.push(note.as_bytes());
        Err(ApplyError::PrepareCommand(name, Outcome::TimedOut(TIMEOUT)))
    }
}

/// Returns whether the next turn may have to install one of the `listed` packages.
pub(super) async fn is_any_missing(listed: &[String]) -> bool {
    if listed.is_empty() {
        return false;
    }

    let inventory = read_inventory().await;
    !inventory.is_ok_and(|inventory| inventory.list_missing(listed).is_empty())
}

async fn read_inventory() -> Result<Inventory, ApplyError> {
    let inventory = in_thread(|| Ok(Inventory::read())).await?;
    inventory.ok_or_else(|| {
        ApplyError::Packages(String::from(
            "neither dpkg nor rpm lists a package on this host; fetch the program with `prepare`",
        ))
    })
}

/// Returns a note if `error` may only mean that a new package's daemon is not running yet.
pub(super) async fn explain_held_daemons(
    applier: &Applier,
    error: &ApplyError,
) -> Option<&'static str> {
    let has_failed_check = matches!(error, ApplyError::HookCheck(_));
    let note = if has_failed_check {
        NEVER_STARTED
    } else if error.to_cause().step == TurnStep::Prepare {
        STARTS_LATER
    } else {
        return None;
    };

    // A new RPM's daemon has not run either, although nothing has held it back.
    let plan = Arc::clone(&applier.plan);
    if has_failed_check && plan.has_untried_packages(&applier.record) {
        return Some(note);
    }
    let owed = in_thread(move || OwedStarts::read(&plan)).await.ok()?;
    if owed.units.is_empty() {
        None
    } else {
        Some(note)
    }
}
