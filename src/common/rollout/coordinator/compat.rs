//! The rules for hosts and leaders of earlier releases.
//!
//! A host of release 0.6.0 sends no baseline, so the crash loop of its site's service is estimated. Such a host looks
//! for crashes only if its turn is granted as degraded, and then reports them as `was_failing`.

use oxetcd_fleet::compat::read_older_facts;
use oxetcd_fleet::rollout::state::{Availability, FleetState};
use oxetcd_fleet::rollout::{Baseline, Group, HookFacts, Request, RolloutStep};

use super::observations::Evidence;

pub(super) fn lacks_baseline(request: &Request) -> bool {
    request.hook.iter().all(|facts| facts.baseline.is_none())
}

/// Returns the facts of `request` in the form of this release.
pub(super) fn read_facts(
    state: &FleetState,
    evidence: &Evidence<'_>,
    (host, group): (&str, &Group),
    request: &Request,
) -> HookFacts {
    let mut facts = read_older_facts(request.hook.clone().unwrap_or_default());
    let Some(participant) = state.participant(host, group) else {
        return facts;
    };
    if !lacks_baseline(request) || facts.pace.is_none() {
        return facts;
    }

    let has_crashed = if matches!(request.step, RolloutStep::Ask { .. }) {
        state
            .affected_instances(host, &participant.hook)
            .filter_map(|(key, _)| evidence.find_announcer(host, key))
            .any(|announcer| announcer.is_recovering)
    } else {
        // Go by the grant, because the change may have caused any later crash.
        let turn = participant.turn();
        facts.was_failing != Some(false)
            && turn.is_some_and(|turn| turn.availability == Availability::Degraded)
    };
    if has_crashed {
        facts.baseline.get_or_insert_default().restarts = Baseline::CRASH_LOOP;
    }
    facts
}
