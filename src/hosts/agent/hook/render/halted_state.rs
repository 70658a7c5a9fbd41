//! Keeps an upgrade from resuming a halted rollout.

use oxetcd_client::{Client, Fault};
use oxetcd_template::watched::tree::Tree;

use super::prepare::Prepared;
use crate::hook::plan::state::StatePlan;
use crate::hook::record::registration::to_group;

/// Keeps the identity of keys at which release 0.9.0 has halted the rollout. If a hook wrote `rollout`,
/// that identity covers the expiring keys too, so the present one would count as a correction.
pub(super) async fn keep_halted_state(
    plan: &StatePlan,
    tree: &Tree,
    client: &Client,
    prepared: &mut Prepared,
) {
    let is_affected = plan.at_once.is_some() && plan.refreshes() && tree.is_oxetcd;
    if !is_affected || !tree.has_transient_keys() {
        return;
    }

    if plan.halted_state.get().is_none() {
        let group = to_group(&plan.name, &plan.rollout_subject);
        let rollouts = match client.fetch_rollouts().await {
            Ok(overview) => overview.rollouts,
            // Ask again at the next rendering.
            Err(error) if error.fault() == Fault::Unavailable => return,
            Err(_) => Vec::new(),
        };
        let rollout = rollouts.into_iter().find(|listed| listed.group == group);
        let halt = rollout.and_then(|rollout| rollout.halt);
        plan.halted_state
            .get_or_init(|| halt.map(|halt| halt.state));
    }

    if let Some(Some(halted)) = plan.halted_state.get()
        && *halted == plan.to_state(tree)
    {
        prepared.state.clone_from(halted);
    }
}
