//! Holds a change back on healthy hosts until the host that its author has chosen has passed.

use oxetcd_fleet::hook_source::{SOURCE_NAME, to_hook_name};
use oxetcd_fleet::rollout::Group;
use oxetcd_fleet::rollout::state::{FleetState, Priority};

use super::blocker::Blocker;
use super::disruption::{Rank, Waiter};

/// Returns a blocker if `waiter` asks for a change that another host must try first.
pub(super) fn check(state: &FleetState, waiter: &Waiter<'_>) -> Option<Blocker> {
    let hook = waiter.planned.hook?;
    let participant = hook.participant;
    let wanted = participant.wanted()?;

    // Let a host go that is out of service, because the chosen host may be waiting for its return.
    let is_out = waiter.rank == Rank::Down
        || waiter.planned.is_repair
        || participant.has_turn()
        || participant.is_broken()
        || participant.priority == Priority::CatchingUp;
    if is_out || waiter.is_overridden {
        return None;
    }

    // A new hook has no rollout until a host has loaded it, so the change awaits that load instead.
    let is_awaited = |group: &Group| {
        group == hook.group
            || group.hook == SOURCE_NAME && to_hook_name(&group.key) == hook.group.hook
    };

    // Only the newest change counts, so that two chosen hosts cannot wait for each other.
    let (_, change) = state
        .list_changes_in_progress()
        .filter(|(_, change)| change.awaiting_first.iter().any(is_awaited))
        .last()?;
    let host = change.first.as_ref()?;
    if host == waiter.planned.host || !change.has_values_at(wanted.index) {
        return None;
    }
    Some(Blocker::ChosenFirst { host: host.clone() })
}
