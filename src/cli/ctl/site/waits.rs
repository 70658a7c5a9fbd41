//! Finds the open changes, pauses and halts that an apply of a site would meet.

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_fleet::history::KeyDiff;
use oxetcd_fleet::rollout::advice::format_unpause;
use oxetcd_fleet::rollout::{ChangeQueueQuery, OpenChange, OpenState};
use oxetcd_site::plan::Plan;

use crate::Exit;
use crate::change::{QueueWait, list_reverted};
use crate::frame::session::Session;

/// Adds the site's open changes to `plan`, and the pauses and halts of its services. `planned`
/// has the keys that the plan changes.
pub(super) async fn add_cluster_waits(
    session: &Session,
    site: &str,
    queue: &QueueWait,
    planned: &[KeyDiff],
    plan: &mut Plan,
) -> Result<(), Exit> {
    let query = ChangeQueueQuery {
        api: Api::V2,
        keys: layout::list_prefixes(site),
        job: None,
    };
    let open = session.client.fetch_change_queue(&query).await?.ahead;
    let reverting = if queue.may_revert() { planned } else { &[] };
    let reverted = Box::pin(list_reverted(session, &open, reverting)).await;
    let skips_queue = queue.is_urgent() || !reverted.is_empty();
    for change in &open {
        add_open_change(change, &reverted, skips_queue, plan);
    }

    for rollout in session.client.fetch_rollouts().await?.rollouts {
        if rollout.group.to_site() != Some(site) {
            continue;
        }
        let service = &rollout.group.hook;

        if let Some(halt) = &rollout.halt {
            plan.notes.push(format!(
                "{service} is halted after a failure on {}; see etcdctl rollout status",
                halt.host
            ));
        }
        if rollout.paused_at.is_some() {
            let unpause = format_unpause(&rollout.group);
            let line = format!("{service} is paused; to continue: {unpause}");
            if plan.changes.iter().any(|change| change.service == *service) {
                plan.waits.push(line);
            } else {
                plan.notes.push(line);
            }
        }
    }
    Ok(())
}

fn add_open_change(change: &OpenChange, reverted: &[u64], skips_queue: bool, plan: &mut Plan) {
    let id = change.id;
    if reverted.contains(&id) {
        plan.notes.push(format!(
            "this reverts change {id}, which is still in progress: only the hosts that have begun it will change, and a failure will not be undone"
        ));
        return;
    }

    let state = match change.state {
        OpenState::Running | OpenState::Waiting if skips_queue => "is still in progress",
        OpenState::Running | OpenState::Waiting => {
            plan.waits
                .push(format!("change {id} is still in progress, and goes first"));
            return;
        }
        OpenState::Paused => "is paused",
        OpenState::Stuck => "needs an operator",
        OpenState::Failed => "has failed, and was not undone",
    };
    plan.notes.push(format!(
        "change {id} {state}; a new change does not wait for it"
    ));
}
