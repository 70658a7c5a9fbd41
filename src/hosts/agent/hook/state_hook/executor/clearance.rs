//! Sends the deployer's queries about the order of the hooks, with the facts of this host.

use std::time::{Duration, Instant};

use tokio::time::timeout;

use oxetcd_client::{Client, Fault};
use oxetcd_fleet::rollout::HookStage;
use oxetcd_fleet::rollout::order::{Clearance, OrderQuery};
use oxetcd_hookfile::wanted::Content;
use oxetcd_rollout::host::deployer::{HostFacts, OrderError, QueryNeed};

use super::Executor;
use super::facts::find_saved_index;
use crate::hook::record::registration::REQUEST_TIMEOUT;
use crate::hook::render::removals::list_prunable;
use crate::hook::status::{Condition, HookStatus};

/// The time after which a hook that has no known place in an order begins without a response.
const UNORDERED_TIMEOUT: Duration = Duration::from_secs(1);

impl Executor {
    pub(super) async fn ask_order(&mut self, facts: &HostFacts) {
        let mut query = self.to_query();
        let client = &self.applier.client;
        let deployer = &mut self.deployer;
        let answer = match deployer.complete_query(&mut query, facts, Instant::now()) {
            QueryNeed::Needless => Ok(Clearance::default()),
            QueryNeed::Optional => fetch_clearance(client, &query, UNORDERED_TIMEOUT).await,
            QueryNeed::Required => fetch_clearance(client, &query, REQUEST_TIMEOUT).await,
        };

        let before = deployer.clearance().clone();
        let backend_wait = self.applier.find_backend_wait();
        deployer.cleared(&query, answer, backend_wait, Instant::now());

        let after = deployer.clearance();
        if let Some(warning) = &after.warning
            && after.warning != before.warning
        {
            self.applier.log(&format!("warning: {warning}"));
        }

        if before.removal_wait.is_some() != after.removal_wait.is_some() {
            // The files that have passed still include the paths that may now be removed.
            if after.removal_wait.is_none() {
                self.passed = None;
            }
            self.observe().await;
        }
    }

    fn to_query(&self) -> OrderQuery {
        let plan = &self.applier.plan;
        let prepared = self.prepared.as_ref().expect("a query has rendered files");
        let reported = self.update(|status| status.progress.clone());
        let progress = reported.unwrap_or_default();

        let mut files = prepared.files.iter().flatten();
        let mut query = OrderQuery {
            hook: plan.name.clone(),
            scope: progress.scope,
            order: progress.order,
            applied: find_saved_index(&self.applier, prepared),
            index: prepared.index,
            has_new_paths: files.any(|file| {
                !matches!(file.content, Content::Absent) && file.dest.symlink_metadata().is_err()
            }),
            has_removals: !list_prunable(plan, prepared).is_empty(),
            can_await_backends: self.can_await_backends(),
            awaits_survey: plan.is_service(),
            ..OrderQuery::default()
        };

        self.notify.inspect(|name, status| {
            let Some(order) = status.progress.as_ref().map(|progress| &progress.order) else {
                return;
            };
            if order.names(&plan.name) {
                query
                    .local_successors
                    .insert(name.to_owned(), to_stage(status));
            }
            if plan.hook.after.iter().any(|earlier| earlier == name) {
                let has_yielded = order.wait.as_ref().is_some_and(|wait| wait.has_yielded);
                let stage = if has_yielded {
                    HookStage::Applied
                } else {
                    to_stage(status)
                };
                query.local_predecessors.insert(name.to_owned(), stage);
            }
        });
        query
    }

    /// Returns whether the hook can confirm a backend's restart before its own turn.
    fn can_await_backends(&self) -> bool {
        let record = &self.applier.record;
        let Some(balancer) = self.find_following() else {
            return false;
        };

        // With `after`, a new balancer waits too, unless a backend needs its first turn.
        if self.applier.plan.hook.after.is_empty() {
            balancer.can_follow() && !record.has_never_passed() && !record.is_command_pending
        } else {
            balancer.is_confirming()
        }
    }
}

async fn fetch_clearance(
    client: &Client,
    query: &OrderQuery,
    limit: Duration,
) -> Result<Clearance, OrderError> {
    let Ok(response) = timeout(limit, Box::pin(client.fetch_clearance(query))).await else {
        let cause = String::from("the cluster does not respond");
        return Err(OrderError::Unavailable(cause));
    };

    response.map_err(|error| {
        if error.fault() == Fault::Unavailable {
            OrderError::Unavailable(error.to_string())
        } else {
            OrderError::Unsupported(error.to_string())
        }
    })
}

fn to_stage(status: &HookStatus) -> HookStage {
    match status.condition() {
        Condition::UpToDate | Condition::Partial if status.is_outdated || status.is_behind => {
            HookStage::Waiting
        }
        Condition::UpToDate | Condition::Partial => HookStage::Applied,
        Condition::Waiting | Condition::Queued => HookStage::Waiting,
        Condition::Running if status.is_about_to_run() => HookStage::Waiting,
        Condition::Running => HookStage::Changing,
        Condition::NotRunning | Condition::Unresponsive | Condition::Held | Condition::Halted => {
            HookStage::Unable
        }
        Condition::Failing | Condition::Stopped | Condition::RolledBack => HookStage::Failed,
    }
}
