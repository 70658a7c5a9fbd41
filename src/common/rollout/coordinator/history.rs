//! Finds changes of keys that the history has not recorded.

use oxetcd_fleet::rollout::history::ChangeHistory;
use oxetcd_fleet::rollout::state::FleetState;
use oxetcd_fleet::rollout::{KeyScope, is_same_service};

/// Returns whether a key in `scope` has changed between the indexes `after` and `until` without a
/// record in the history. Ignores announcements, because every rollout withdraws and renews those.
pub(super) fn has_unrecorded_change(
    state: &FleetState,
    history: &dyn ChangeHistory,
    scope: &KeyScope,
    after: u64,
    until: u64,
) -> bool {
    let keys = history.list_unrecorded_keys(scope, after, until);
    keys.iter()
        .any(|key| !is_announcement(state, key.trim_start_matches('/')))
}

/// Returns whether `key` is below `services/`, or belongs to a service that a trusted host announces.
fn is_announcement(state: &FleetState, key: &str) -> bool {
    key.starts_with("services/")
        || state.hosts.iter().any(|(host, record)| {
            let mut instances = record.instances.iter();
            instances
                .any(|(known, instance)| !instance.is_unproven && is_same_service(known, host, key))
        })
}
