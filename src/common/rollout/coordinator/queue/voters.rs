//! Keeps a change that cuts its host off, or powers it off, from costing the cluster's quorum.

use oxetcd_fleet::rollout::state::{FleetState, Participant};

use super::blocker::Blocker;
use super::disruption::{Disruption, Hook, Waiter};
use crate::coordinator::rules::Rule;

/// Returns a blocker if `waiter` is a voter, and a lost turn may already have cost another voter.
pub(super) fn check_live(state: &FleetState, waiter: &Waiter<'_>) -> Option<Blocker> {
    let planned = &waiter.planned;
    let missing = state.missing_voter.as_ref()?;
    let begins_turn = planned.hook.is_some() && !planned.has_turn();
    let is_other_voter = state.voters.contains(planned.host) && planned.host != missing;

    (begins_turn && is_other_voter && Rule::VotersLive.applies()).then(|| Blocker::MissingVoter {
        host: missing.clone(),
    })
}

/// Returns the voter among `holders` whose result the `planned` turn of another voter must await.
///
/// A change may harm only members, for example by closing the peer port. So its success on a worker
/// does not let two voters try it at once.
pub(super) fn find_canary<'a, 'q>(
    state: &FleetState,
    planned: &Disruption<'a>,
    holders: &[&'q Disruption<'a>],
) -> Option<&'q Disruption<'a>> {
    let Hook {
        rollout,
        participant,
        ..
    } = planned.hook?;
    let wanted = participant.wanted()?;
    if !state.voters.contains(planned.host) || !Rule::VoterCanary.applies() {
        return None;
    }

    let has_passed = |other: &Participant| {
        // A host whose files stay the same passes new values without a turn, which proves nothing.
        let has_had_turn = participant.has_passed_with(wanted)
            || Some(other.installed.began.index) > participant.installed.index;
        let has_edit =
            !participant.has_edited_file() || other.installed.file == participant.hook.file;
        other.has_passed_with(wanted) && has_had_turn && has_edit && other.owed_restart().is_none()
    };
    let mut others = rollout.others(planned.host);
    if others.any(|(name, other)| state.voters.contains(name) && has_passed(other)) {
        return None;
    }

    let mut holders = holders.iter().copied();
    holders.find(|holder| state.voters.contains(holder.host))
}
