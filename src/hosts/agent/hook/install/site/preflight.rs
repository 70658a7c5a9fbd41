//! Refuses a changed unit that cannot start, while the service still runs with the old one.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::timeout;

use oxetcd_client::Client;
use oxetcd_hookfile::wanted::{Content, Rendered};
use oxetcd_system::host::systemd::{find_unit_fault, has_unmet_need};

use crate::hook::install::deploy::{ApplyError, StagedChange, in_thread};
use crate::hook::plan::state::StatePlan;
use crate::hook::record::undo::fetch_last_of_hook;

/// The time after which a lookup is abandoned, and the unit counts as valid.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

impl StagedChange {
    /// Checks the units of a site's service with the new `files` in place. Restores the old files if one cannot start.
    pub(crate) async fn check_units(
        &mut self,
        plan: &Arc<StatePlan>,
        client: &Client,
        files: &[Rendered],
    ) -> Result<(), ApplyError> {
        // `before-start` may create what a unit lacks so far.
        if plan.has_before_start() {
            return Ok(());
        }

        for unit in plan.hook.site_units() {
            // Install files early only for a suspect unit, because the running service may read them.
            let suspects = list_suspects(unit, self, files).await;
            if suspects.is_empty() || !self.needs_command() || may_be_undo(plan, client).await {
                continue;
            }
            let mut installed = match self.installed.take() {
                Some(installed) => installed,
                // An obsolete unit may need its files in order to stop.
                None if !self.obsolete_units.is_empty() => continue,
                None => self.install_provisionally(plan).await?,
            };

            let unit = unit.clone();
            let search = spawn_blocking(move || find_unit_fault(Path::new("/"), &unit, &suspects));
            if let Ok(Ok(Some(fault))) = timeout(LOOKUP_TIMEOUT, search).await {
                in_thread(move || installed.revert()).await?;
                return Err(ApplyError::Unit(Box::new(fault)));
            }

            installed.mark_passed();
            self.installed = Some(installed);
        }
        Ok(())
    }
}

async fn may_be_undo(plan: &StatePlan, client: &Client) -> bool {
    match timeout(LOOKUP_TIMEOUT, fetch_last_of_hook(client, plan)).await {
        Ok(Ok(Some(last))) => last.undoes.is_some(),
        Ok(_) | Err(_) => true,
    }
}

/// Lists the changed files of `unit` that name something which the host lacks so far.
async fn list_suspects(unit: &str, change: &StagedChange, files: &[Rendered]) -> Vec<PathBuf> {
    let drop_ins = format!("{unit}.d");
    let mut suspects = Vec::new();

    for file in files {
        let is_drop_in = file
            .dest
            .parent()
            .is_some_and(|parent| parent.ends_with(&drop_ins));
        if (is_drop_in || file.dest.ends_with(unit))
            && change.new.iter().any(|new| new.dest == file.dest)
            && let Content::File(bytes) = &file.content
        {
            let text = String::from_utf8_lossy(bytes).into_owned();
            let search = spawn_blocking(move || has_unmet_need(&text));
            if matches!(timeout(LOOKUP_TIMEOUT, search).await, Ok(Ok(true))) {
                suspects.push(file.dest.clone());
            }
        }
    }
    suspects
}
