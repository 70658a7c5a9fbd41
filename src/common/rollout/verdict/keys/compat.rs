//! Infers the confirmation of a host that answers no probe: one of release 0.2.0, or any below cluster version 5.

use oxetcd_fleet::rollout::{ListedHost, Overview};

use super::confirmation::{Confirmation, KeysVersion, is_settled};

pub(super) fn can_confirm(overview: &Overview, host: &ListedHost) -> bool {
    overview.has_shared_queue && !host.lacks_rule
}

pub(super) fn infer_confirmation(host: &ListedHost, awaited: &KeysVersion) -> Option<Confirmation> {
    let has_values = awaited.digests.contains(&host.state);
    let has_reached_index = host.applied_index >= Some(awaited.index);

    let has_applied = if host.state.is_empty() {
        // The digest is hidden from this user, so rely on the index.
        has_reached_index && is_settled(host)
    } else if has_values {
        // Ignore the index, which lags because the host sees only changes of its own keys.
        is_settled(host)
    } else {
        has_reached_index
    };
    if has_applied {
        return Some(Confirmation::Applied);
    }

    let has_read = has_values || host.index >= awaited.index;
    has_read.then_some(Confirmation::Read(awaited.index))
}
