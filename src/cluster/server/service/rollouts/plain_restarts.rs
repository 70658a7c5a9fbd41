//! Restarts a state hook that takes no turns, and reads the results from the reports of its hosts.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use oxetcd_base::access::Principal;
use oxetcd_fleet::report::Item;
use oxetcd_fleet::report::restarts::{HostRestartResult, RestartOrder, RestartQuery, RestartState};
use oxetcd_fleet::report::table::HeardReport;
use oxetcd_fleet::rollout::Group;
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_store::Store;

use super::record_error::RecordError;
use super::rollout_rights::{may_follow, may_pause, select_trusted};
use crate::service::Service;

/// The longest time for which a request is held. The client then repeats its order, which keeps that from expiring.
const WAIT_MAX: Duration = Duration::from_secs(1);

impl Service {
    /// Lists the hosts of a hook, or orders its restart and waits briefly for their results.
    ///
    /// # Errors
    ///
    /// [`RecordError::Denied`] unless the caller may write the hook's key, as for a restart in turns.
    pub(crate) async fn restart_plainly(
        &self,
        caller: &Principal,
        reports: &Arc<Reports>,
        query: RestartQuery,
    ) -> Result<Vec<HostRestartResult>, RecordError> {
        let store = self.read_latest().await?;
        let (group, id) = match query {
            RestartQuery::Order { group, id } => (group, id),
            RestartQuery::Find(name) => {
                reports.gather().await;
                let mut found = list_results(&store, reports, &name, None);
                found.retain(|hook| may_follow(&store, caller, hook.group.api, &hook.group.key));
                return Ok(found);
            }
        };
        if !may_pause(&store, caller, &group) {
            return Err(RecordError::Denied);
        }

        let deadline = Instant::now() + WAIT_MAX;
        let mut changes = reports.subscribe();
        reports.spread_order(RestartOrder::new(&group, id));

        loop {
            let mut results = list_results(&store, reports, &group.hook, Some(id));
            results.retain(|result| result.group == group);

            let is_pending = results.iter().any(|result| result.state.is_pending());
            if !is_pending || Instant::now() >= deadline {
                return Ok(results);
            }
            let _ = timeout_at(deadline, changes.changed()).await;
        }
    }
}

/// Lists the hooks without turns that have this `name`, each with its state in the restart `id`.
fn list_results(
    store: &Store,
    reports: &Reports,
    name: &str,
    id: Option<u64>,
) -> Vec<HostRestartResult> {
    let heard_reports = reports.list_heard();
    let to_result = |(heard, sender): (&HeardReport, Principal)| {
        let mut hooks = heard.report.items.hooks.iter();
        let hook = hooks.find(|hook| hook.name == name && hook.hooks_from.is_none())?;
        let progress = hook.progress.as_ref()?;

        let group = Group::new(progress.scope.api, progress.scope.keys.first()?, name);
        if progress.has_rollout || !may_follow(store, &sender, group.api, &group.key) {
            return None;
        }
        Some(HostRestartResult {
            host: heard.report.name.clone(),
            group,
            state: judge(heard, hook, id),
        })
    };
    let trusted = select_trusted(store, &heard_reports);
    trusted.filter_map(to_result).collect()
}

fn judge(heard: &HeardReport, hook: &Item, id: Option<u64>) -> RestartState {
    let log = hook.restarts.as_ref();
    if let Some(result) = log.zip(id).and_then(|(log, id)| log.find_result(id)) {
        return result;
    }

    let progress = hook.progress.clone().unwrap_or_default();
    let reason = match log {
        _ if heard.is_silent() => "silent",
        None => "this host or its member needs an upgrade",
        Some(log) if !log.has_command => "the hook has no `command`",
        Some(_) if progress.attempt.is_some() => return RestartState::Running,
        Some(_) => match &progress.inability {
            Some(inability) => inability,
            None => return RestartState::Waiting,
        },
    };
    RestartState::Unable(reason.to_owned())
}
