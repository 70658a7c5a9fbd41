//! Records what a site's hook must remember of a successful change, and recognizes that change later.

use tokio::time::timeout;

use oxetcd_client::Client;
use oxetcd_hookfile::schema::file::Hook;

use crate::hook::install::deploy::StagedChange;
use crate::hook::plan::state::StatePlan;
use crate::hook::record::balancer_release;
use crate::hook::record::registration::REQUEST_TIMEOUT;
use crate::hook::record::site::SiteRecord;
use crate::hook::record::state_file::RenderRecord;
use crate::hook::record::undo::fetch_last_of_hook;

impl RenderRecord {
    /// Updates the record for `change`. Call this before the rest of the record changes.
    pub(crate) fn pass_in_site(
        &mut self,
        plan: &StatePlan,
        client: &Client,
        change: &StagedChange,
    ) {
        if self.is_command_pending {
            plan.forget_owed_restart();
        }

        if !change.is_repetition && self.has_effect(&plan.hook, change) {
            self.site.acted_at = change.index;
        } else if self.has_other_history(client, change.index) {
            self.site.acted_at = 0;
        }

        let site = &mut self.site;
        site.forget_other_switches(plan.hook.site_units());
        site.inputs = change
            .find_release()
            .and_then(|release| balancer_release::to_digest(&release));
        site.backends
            .retain(|service, _| plan.hook.backends().contains(service));
        site.stopped_announcers
            .retain(|file| plan.hook.wants_absent(file));
        site.new_packages
            .retain(|package| !plan.hook.packages().contains(package));
        if !plan.is_service() {
            *site = SiteRecord::default();
        }
    }

    /// Returns whether the service's last change is known to have passed here, as in a repair of drift.
    pub(crate) async fn is_repeating(&self, plan: &StatePlan, client: &Client, index: u64) -> bool {
        if self.has_other_history(client, index) || plan.is_untried(self) {
            return false;
        }
        if index == self.index {
            return true;
        }

        let fetching = Box::pin(fetch_last_of_hook(client, plan));
        let last = timeout(REQUEST_TIMEOUT, fetching).await;
        matches!(last, Ok(Ok(Some(change))) if change.index <= self.index)
    }

    /// Returns whether the keys at `index` come from a rebuilt or restored cluster.
    pub(crate) fn has_other_history(&self, client: &Client, index: u64) -> bool {
        // After a restore from backup, the saved index can be ahead of the current keys.
        index < self.index || self.cluster != client.cluster_id()
    }

    /// Returns whether a pending change has written or run anything. An edit can call for the command of a
    /// service that has none, as when it drops the last start command.
    fn has_effect(&self, hook: &Hook, change: &StagedChange) -> bool {
        let is_idle = hook.words.is_empty()
            && self.working.is_empty()
            && self.site.changed_paths.is_empty()
            && self.site.reversals.is_empty()
            && !change.needs_preparation;
        self.is_command_pending && !is_idle
    }
}
