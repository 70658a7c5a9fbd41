//! Installs the missing packages of a site's service.

use std::sync::Arc;

use tokio::sync::watch;

use super::Guard;
use crate::hook::command::Outcome;
use crate::hook::reconcile::deploy::apply::{ApplyError, in_thread};
use crate::hook::reconcile::setup::inventory::Inventory;
use crate::hook::reconcile::setup::packages::to_install_command;
use crate::hook::shutdown::Stage;

impl Guard {
    /// Installs the missing packages, and finishes an earlier installation. Returns whether a
    /// command has run.
    pub(super) async fn install_packages(&mut self) -> Result<bool, ApplyError> {
        let plan = Arc::clone(&self.attempt.plan);
        let listed = plan.hook.packages();
        if listed.is_empty() {
            return Ok(false);
        }
        let inventory = read_inventory().await?;
        let missing = inventory.list_missing(listed);
        if missing.is_empty() && !plan.has_untried_packages(&self.attempt.record) {
            return Ok(false);
        }

        // Record the packages first, so that the repair and the restart are still due after a crash.
        self.attempt.record.site.new_packages.extend(missing);
        self.attempt.save().await?;

        let _lock = self.lock_preparation().await?;
        let words = to_install_command(&plan, &read_inventory().await?);
        let result = self.run_installer(&words.map_err(ApplyError::Write)?).await;

        // Ask the package manager, because apt also fails for an unrelated package that is broken.
        let missing = read_inventory().await?.list_missing(listed);
        match result {
            Ok(()) if !missing.is_empty() => Err(ApplyError::Packages(format!(
                "the installation has succeeded, but no package has the name {}; write its exact name",
                missing.join(" or ")
            ))),
            Err(ApplyError::PrepareCommand(_, Outcome::Exited(_))) if missing.is_empty() => {
                self.print(
                    "warning: the packages are installed, but the package manager has failed",
                );
                Ok(true)
            }
            result => result.map(|()| true),
        }
    }

    /// Returns whether the next turn may have to install a package.
    pub(super) async fn lacks_packages(&self) -> bool {
        let listed = self.attempt.plan.hook.packages();
        if listed.is_empty() {
            return false;
        }

        let inventory = read_inventory().await;
        !inventory.is_ok_and(|inventory| inventory.list_missing(listed).is_empty())
    }

    /// Runs the installer, and ends it as soon as the hook service stops. It may be waiting for the
    /// upgrade that causes the stop, and a transaction that it has begun continues without it.
    async fn run_installer(&mut self, words: &[String]) -> Result<(), ApplyError> {
        let mut service_stage = self.attempt.stage.clone();
        let (sender, stage) = watch::channel(Stage::Running);
        let forwarding = async {
            let _ = service_stage
                .wait_for(|stage| *stage >= Stage::Stopping)
                .await;
            sender.send_replace(Stage::Terminating);
            std::future::pending().await
        };

        tokio::select! {
            result = self.execute_early("packages", words, stage) => result,
            result = forwarding => result,
        }
    }
}

async fn read_inventory() -> Result<Inventory, ApplyError> {
    let inventory = in_thread(|| Ok(Inventory::read())).await?;
    inventory.ok_or_else(|| {
        ApplyError::Packages(String::from(
            "neither dpkg nor rpm lists a package on this host; fetch the program with `prepare`",
        ))
    })
}
