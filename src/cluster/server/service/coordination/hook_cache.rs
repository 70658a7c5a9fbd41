//! Caches the hook statuses that are extracted from host reports, so that the leader does not
//! recompute them on every tick while nothing changes.

use std::sync::Arc;

use oxetcd_fleet::report::table::HeardReport;
use oxetcd_fleet::rollout::state::FleetState;
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_rollout::coordinator::HookReports;
use oxetcd_store::Store;

use crate::service::observations::observe_hooks;

/// A cache of the status of each host's state hooks. `observe_hooks` extracts this status from the
/// hosts' reports.
#[derive(Default)]
pub(super) struct HookCache {
    hooks: HookReports,
    /// The host reports from which `hooks` was built. `observe` rebuilds `hooks` if the current
    /// reports differ from these, or if this field is `None`.
    heard: Option<Vec<HeardReport>>,
}

impl HookCache {
    /// Returns the state hooks that the hosts currently report, reusing cached results where
    /// possible.
    pub(super) fn observe(
        &mut self,
        store: &Store,
        state: &FleetState,
        reports: &Reports,
    ) -> &HookReports {
        // Bypass the cache while a key change is rolling out. The change's outcome depends on the
        // hosts' current permissions, and the cache is not invalidated when permissions change.
        let has_open_change = store.last_key_change_id() > state.last_change
            || state.list_changes_in_progress().next().is_some();
        let is_steady =
            !has_open_change && reports.can_judge_silence() && !reports.may_lack_hosts(store);

        let heard = reports.list_heard();
        let is_unchanged = self.heard.as_ref().is_some_and(|known| {
            known.len() == heard.len()
                && known.iter().zip(&heard).all(|(old, new)| is_same(old, new))
        });
        if !is_steady || !is_unchanged {
            self.hooks = observe_hooks(store, reports);

            // Cache the result only if `self.hooks` and `heard` agree on which hosts are silent.
            // They were read separately, so a heartbeat could have arrived in between.
            let is_consistent = heard.iter().all(|host| {
                let observed = self.hooks.hosts.get(&host.report.name);
                observed.is_some_and(|observed| observed.is_silent == host.is_silent())
            });
            self.heard = (is_steady && is_consistent).then_some(heard);
        }
        &self.hooks
    }
}

fn is_same(old: &HeardReport, new: &HeardReport) -> bool {
    // Compare the contents if the pointers differ, because a host may send the same report again.
    let has_same_report = Arc::ptr_eq(&old.report, &new.report) || old.report == new.report;
    has_same_report && old.is_silent() == new.is_silent()
}
