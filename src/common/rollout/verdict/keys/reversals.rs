//! The rule for awaited values that were changed back, or were replaced after a failure.

use oxetcd_fleet::rollout::{Group, KeyScope, ListedHost, ListedRollout};

use super::confirmation::KeysVersion;

/// A sign that a rollout has ended without the awaited values.
///
/// It counts only if the keys in `scope` have changed during the wait. A host's digest does not
/// prove that, because the host may watch other keys, and its digest may be hidden.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reversal {
    pub group: Group,
    pub scope: KeyScope,
    pub cause: String,
}

/// Returns why `host` seems not to run the `awaited` values. `first` is `rollout` at the start of the wait.
pub(super) fn find_cause(
    first: &ListedRollout,
    rollout: &ListedRollout,
    host: &ListedHost,
    awaited: &KeysVersion,
) -> Option<String> {
    if awaited.digests.contains(&host.state) {
        return None;
    }

    if let Some(halt) = &rollout.ended_halt
        && rollout.ended_halt != first.ended_halt
        && awaited.is_covered_by(halt)
    {
        return Some(format!(
            "failed on {}: {}; the keys have changed since",
            halt.host, halt.reason
        ));
    }
    if host.state.is_empty() {
        return Some("the keys have changed during the wait".to_owned());
    }

    let had_same_state = |old: &ListedHost| old.index < awaited.index && old.state == host.state;
    let is_reverted = first.hosts.iter().any(had_same_state);
    is_reverted.then(|| "the keys were changed back".to_owned())
}
