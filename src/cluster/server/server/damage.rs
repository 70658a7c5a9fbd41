//! Detects that a running member's store has diverged from the majority's.

use std::time::Duration;

use tokio::task::JoinSet;
use tracing::warn;

use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_lifecycle::membership::Membership;
use oxetcd_replication::consensus::{DriverInput, Handle, InputSender, Role};

const DAMAGE: &str = "the store differs from that of most members at the same index";

/// The interval between checks of whether this member's store differs from the majority's.
const INTERVAL: Duration = Duration::from_secs(1);

/// Spawns [`wait_for_damage`]. The task finishes only if this member must be replaced because its
/// store differs from the majority's.
pub(super) fn watch_for_damage(
    handle: &Handle,
    membership: &Membership,
    inputs: InputSender,
) -> JoinSet<String> {
    let mut watching = JoinSet::new();
    watching.spawn(wait_for_damage(handle.clone(), membership.clone(), inputs));
    watching
}

/// Waits until this member must be replaced, and returns a description of the damage. Two
/// conditions must hold:
///
/// - The member's store differs from the majority's.
/// - The other members have a quorum without this member. Until they do, the member keeps running,
///   because a damaged voter is better than a lost quorum.
async fn wait_for_damage(handle: Handle, membership: Membership, inputs: InputSender) -> String {
    let mut last_reason = String::new();
    loop {
        wait_for_tick(INTERVAL).await;
        let status = handle.applied().raft_status;
        if !status.outvoted {
            continue;
        }

        let reason = if status.role == Role::Leader {
            // Ignore a send error, which only means that the driver has already stopped.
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
