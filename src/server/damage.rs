//! Watches a running member for damage that only the others show: a store that differs from the majority's.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::warn;

use crate::consensus::{DriverInput, Handle, InputSender, Role};
use crate::membership::Membership;

/// What is wrong with such a member.
const DAMAGE: &str = "the store differs from that of most members at the same index";

/// The time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// Start a task that ends with the damage for which the member is to be replaced.
pub(super) fn watch_for_damage(
    handle: &Handle,
    membership: &Membership,
    inputs: InputSender,
) -> JoinSet<String> {
    let mut watching = JoinSet::new();
    watching.spawn(wait_for_damage(handle.clone(), membership.clone(), inputs));
    watching
}

/// Wait until the member is damaged, and the others keep the quorum without it. Returns the damage. Until then it goes on:
/// a damaged member that votes is better than a cluster without a quorum.
async fn wait_for_damage(handle: Handle, membership: Membership, inputs: InputSender) -> String {
    let mut last_reason = String::new();
    loop {
        sleep(INTERVAL).await;
        let status = handle.applied().raft_status;
        if !status.outvoted {
            continue;
        }
        let reason = if status.role == Role::Leader {
            // A driver that has ended takes no inputs.
            let _ = inputs.send(DriverInput::TransferLeadership);
            "it leads, and no other member has taken over".to_owned()
        } else {
            match membership.may_stop().await {
                Ok(()) => return DAMAGE.to_owned(),
                Err(refusal) => refusal.to_string(),
            }
        };
        if reason != last_reason {
            warn!(reason, "the member is damaged and cannot be replaced yet");
            last_reason = reason;
        }
    }
}
