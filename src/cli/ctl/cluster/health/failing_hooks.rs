//! The failing hooks of all hosts with their output, for `status` and `doctor`.

use futures_util::future::join_all;

use oxetcd_agent::hook::status::Condition;
use oxetcd_fleet::report::view::Host;
use oxetcd_fleet::report::{DEAD, Item, is_control};

use crate::frame::session::Session;
use crate::hook::status::quote_output;
use crate::wait::failures::read_failures;

/// The number of hooks that are listed.
const HOOKS_MAX: usize = 10;

/// A hook that is failing, has rolled back, no longer reports, or has had to skip changes.
pub(super) struct FailingHook<'h> {
    pub(super) host: &'h Host,
    pub(super) item: &'h Item,
    /// The quoted output of the failure, if the caller may read it.
    pub(super) output: Vec<String>,
}

/// Lists the first such hooks of `hosts`. Omits hooks with a rollout, whose halt explains their failure.
pub(super) async fn list<'h>(session: &Session, hosts: &'h [Host]) -> Vec<FailingHook<'h>> {
    let reads = select(hosts)
        .take(HOOKS_MAX)
        .map(|(host, item)| async move {
            let mut output = Vec::new();
            if has_failed(item) {
                let failures = read_failures(session, &host.name).await.unwrap_or_default();
                // A host keeps its last failure after it has recovered, so that may be about something else.
                let current = failures.iter().find(|failure| {
                    failure.hook == item.name && item.detail.contains(&failure.reason)
                });
                output.extend(current.into_iter().flat_map(quote_output));
            }
            FailingHook { host, item, output }
        });
    join_all(reads).await
}

fn has_failed(item: &Item) -> bool {
    item.is_failing_hook() || item.state == Condition::RolledBack.name()
}

fn select(hosts: &[Host]) -> impl Iterator<Item = (&Host, &Item)> {
    let hooks = hosts
        .iter()
        .flat_map(|host| host.items.hooks.iter().map(move |item| (host, item)));
    hooks.filter(|(host, item)| {
        let has_rollout = host
            .rollouts
            .iter()
            .any(|rollout| rollout.name == item.name);
        has_failed(item) && !has_rollout || item.state == DEAD || item.has_skipped_changes()
    })
}

/// Returns the lines with which `status` mentions these hooks. There are none unless the caller may
/// read the reports of the hosts.
pub(crate) async fn describe(session: &Session) -> Vec<String> {
    let Ok(view) = session.client.read_fleet().await else {
        return Vec::new();
    };

    let mut lines = Vec::new();
    for FailingHook { host, item, output } in list(session, &view.hosts).await {
        let line = format!("hook {} on {}: {}", item.name, host.name, item.describe());
        lines.push(line.replace(is_control, " "));
        lines.extend(output.iter().map(|line| format!("  {line}")));
    }

    let omitted = select(&view.hosts).count().saturating_sub(HOOKS_MAX);
    if omitted > 0 {
        lines.push(format!("and {omitted} more; see etcdctl host list"));
    }
    lines
}
