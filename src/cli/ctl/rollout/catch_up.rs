//! Waits for the hooks that lack values of a keys file, but that the job's own change did not reach.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use oxetcd_client::RecordError;
use oxetcd_fleet::rollout::{HookResult, HookStage};

use super::deadline::WaitDeadline;
use super::explain::indent;
use super::follow::{AwaitedHooks, DISCOVERY_LIMIT};
use super::hooks::{DETAILED_FAILURES_MAX, detail_hook, is_unfinished, summarize_hook};
use super::lagging::{LaggingHooks, to_id};
use super::wait::{POLL_INTERVAL, RESTART_GRACE, RETRY_GRACE};
use crate::Exit;
use crate::session::Session;

/// The longest wait for the report that says whether a finished turn has altered its host.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

impl LaggingHooks {
    /// Waits until each hook has caught up once. Returns the reason if some have failed instead, or
    /// if the time is over.
    pub(crate) async fn wait(
        mut self,
        session: &Session,
        awaited: &AwaitedHooks,
        deadline: &mut WaitDeadline,
    ) -> Result<Option<String>, Exit> {
        let mut last_pending = Instant::now();

        while !self.hooks.is_empty() {
            let progress = awaited.fetch_present(session, deadline).await?;
            let mut hooks = progress.list_lagging().to_vec();
            hooks.retain(|hook| is_unfinished(hook.stage) && self.hooks.contains(&to_id(hook)));

            // A hook has caught up if the member lists it as finished, or knows that it is gone.
            let mut remaining = BTreeSet::from_iter(hooks.iter().map(to_id));
            if progress.lacks_reports {
                let listed = BTreeSet::from_iter(progress.hooks.iter().map(to_id));
                remaining.extend(self.hooks.difference(&listed).cloned());
            }
            if remaining.len() < self.hooks.len() {
                self.hooks = remaining;
                deadline.note_progress();
                continue;
            }

            if hooks.is_empty() || hooks.iter().any(|hook| hook.stage.is_pending()) {
                last_pending = Instant::now();
            }
            let may_restart = hooks.iter().any(|hook| hook.stage == HookStage::Unable);
            let grace = if may_restart {
                RESTART_GRACE
            } else {
                RETRY_GRACE
            };
            if last_pending.elapsed() >= grace {
                let summary = "not all hooks have applied its other keys".to_owned();
                return Ok(Some(explain(session, summary, &hooks).await));
            }

            let read = || awaited.rollouts.fetch(session, &[]);
            let overview = deadline.retry(session, read).await?;
            let overview = awaited.rollouts.selection.filter(overview)?;
            if deadline.check(session, &overview, &hooks).await {
                let summary = format!("the rollout of its other keys is {}", deadline.describe());
                return Ok(Some(explain(session, summary, &hooks).await));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }

    /// Fetches the results of a site's services that have caught up, or have been retired.
    pub(crate) async fn fetch_results(
        &self,
        session: &Session,
        awaited: &AwaitedHooks,
    ) -> Result<Vec<HookResult>, RecordError> {
        if self.hooks.is_empty() {
            return Ok(Vec::new());
        }
        let deadline = WaitDeadline::new(Some(DISCOVERY_LIMIT));
        let start = Instant::now();

        loop {
            let results = self.list_caught_up(&awaited.fetch_present(session, &deadline).await?);
            let is_complete = results.iter().all(|hook| hook.changed.is_some());
            if is_complete || start.elapsed() >= REPORT_TIMEOUT {
                return Ok(results);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn explain(session: &Session, summary: String, hooks: &[HookResult]) -> String {
    let mut lines = vec![summary];

    for (position, hook) in hooks.iter().enumerate() {
        lines.push(summarize_hook(hook));
        if position < DETAILED_FAILURES_MAX {
            lines.extend(indent(detail_hook(session, hook, 0).await));
        }
    }
    lines.join("\n")
}
