//! Holds a change back on healthy hosts until the host that its author has chosen has passed.

use oxetcd_fleet::hook_source::{SOURCE_NAME, to_hook_name};
use oxetcd_fleet::rollout::Group;
use oxetcd_fleet::rollout::state::FleetState;

use super::blocker::Blocker;
use super::disruption::Waiter;

/// Returns a blocker if `waiter` asks for a change that another host must try first.
pub(super) fn check(state: &FleetState, waiter: &Waiter<'_>) -> Option<Blocker> {
    // Let a host go that is out of service, because the chosen host may be waiting for its return.
    if waiter.is_out() || waiter.is_overridden {
        return None;
    }

    let host = find_chosen(state, waiter)?;
    (host != waiter.planned.host).then(|| Blocker::ChosenFirst { host: host.clone() })
}

/// Returns the host that was chosen for the change that `waiter` asks for, until that host has passed.
pub(super) fn find_chosen<'a>(state: &'a FleetState, waiter: &Waiter<'_>) -> Option<&'a String> {
    let hook = waiter.planned.hook?;
    let wanted = hook.participant.wanted()?;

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
    change.has_values_at(wanted.index).then_some(host)
}
