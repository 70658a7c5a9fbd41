//! Decides whether a requested turn or reboot may begin. Also counts how often each queued
//! request is overtaken by later requests, so that the queue can keep it from starving.

use std::collections::BTreeSet;

use oxetcd_fleet::rollout::state::{FleetState, Participant, Priority, Ticket};
use oxetcd_fleet::rollout::{Group, ListedBlocker, Obstacle, Verdict};

use super::blocker::{Blocker, Prospect};
use super::disruption::{Disruption, WaiterId};
use super::{OVERTAKEN_MAX, Queue};
use crate::coordinator::FleetHooks;
use crate::coordinator::lost_turns::note_voters;
use crate::coordinator::observations::Evidence;

pub(crate) struct Answer {
    pub(crate) verdict: Verdict,
    /// The reason why the requester must wait or, if the request was accepted, a warning.
    pub(crate) blocker: Option<ListedBlocker>,
    /// The keys of the service instances that take over traffic while the requesting host is down.
    pub(crate) substitutes: Vec<String>,
}

impl Answer {
    pub(crate) fn accepted() -> Self {
        Self {
            verdict: Verdict::Accepted,
            blocker: None,
            substitutes: Vec::new(),
        }
    }

    pub(crate) fn outdated() -> Self {
        Self {
            verdict: Verdict::Outdated,
            ..Self::accepted()
        }
    }

    /// Returns the answer to a request that must wait while `holder` runs `before-start`.
    pub(crate) fn locked_by(holder: &str) -> Self {
        let blocker = Blocker::BeforeStart {
            host: holder.to_owned(),
        };
        Self::blocked(holder, &blocker)
    }

    pub(crate) fn blocked_by_new_leader(host: &str) -> Self {
        Self::blocked(host, &Blocker::NewLeader)
    }

    fn blocked(host: &str, blocker: &Blocker) -> Self {
        Self {
            verdict: Verdict::Wait(blocker.to_obstacle(host)),
            blocker: Some(ListedBlocker {
                kind: blocker.kind().to_owned(),
                reason: blocker.to_string(),
                ..ListedBlocker::default()
            }),
            substitutes: Vec::new(),
        }
    }
}

/// Decides whether the queued turn or reboot `id` may begin.
///
/// `is_overdue` means that the requester has waited too long for another host to go first. The
/// requester is then allowed to skip that host.
pub(in crate::coordinator) fn admit(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    id: WaiterId<'_>,
    is_overdue: bool,
) -> Answer {
    // The request may have created the only rollout, and the voters are not recorded while there is none.
    if evidence.has_fresh_reports {
        note_voters(state, evidence);
    }

    let before = state.clone();
    let list_announced = |directory: &str| evidence.list_keys(directory);
    let queue = Queue::until_granted(&before, &list_announced, Some(id));

    let fleet = FleetHooks::new(&before, evidence.observed.hook_reports);
    let is_expected = |host| {
        id.1.is_some_and(|group| fleet.find(group, host).is_expected_to_ask())
    };

    let absent = match queue.verdicts.get(&id).and_then(Option::as_ref) {
        None => None,
        // Skip only the absent worker, so that the next one still goes before this voter.
        Some(Blocker::Obstacle(Obstacle::Precedence { host }))
            if is_overdue && queue.has_second_worker(id) =>
        {
            state.update_hooks(host, id.1, Participant::suspend_request);
            return admit(state, evidence, id, false);
        }
        Some(Blocker::Obstacle(Obstacle::Precedence { host })) if is_overdue => Some(host.as_str()),
        // Decide again without the absent host, because the primary may have to wait for others too.
        Some(Blocker::Replica {
            host,
            prospect: Prospect::Due,
        }) if is_overdue && !is_expected(host) => {
            state.update_hooks(host, id.1, Participant::suspend_request);
            skip_absent_host(state, &queue, id, host);
            return admit(state, evidence, id, false);
        }
        Some(blocker) => return queue.refuse(id, blocker),
    };
    // A first install of the fleet's values takes nothing down, so it depends on no report.
    let is_first_install = id.1.is_some_and(|group| {
        let participant = before.participant(id.0, group);
        participant.is_some_and(|participant| {
            participant.is_idle()
                && participant.failure().is_none()
                && before.rollouts[group].wants_fleet_values(participant)
        })
    });
    if !evidence.has_fresh_reports && !is_first_install {
        return queue.refuse(id, &Blocker::NewLeader);
    }

    // Granting this request overtakes earlier requests, so update their queue entries. `absent` is
    // set if this request has timed out waiting for another host to go first.
    for ((host, group), is_ready) in queue.list_overtaken(id) {
        update_ticket(state, host, group, |ticket| match absent {
            // Drop a request whose host was free to begin, but did not.
            Some(_) if is_ready => None,
            // Keep a blocked request, but reset its `overtaken` count so that later requests can
            // still pass it. Otherwise, a request that is blocked by a dead host could hold up the
            // queue forever.
            Some(_) => Some(Ticket::new(ticket.number)),
            // Count how often the request is overtaken, so that it cannot starve.
            None => Some(Ticket {
                overtaken: ticket.overtaken.saturating_add(1).min(OVERTAKEN_MAX),
                ..ticket
            }),
        });
    }
    if let Some(absent) = absent {
        skip_absent_host(state, &queue, id, absent);
    }

    let granted = queue.waiters.iter().find(|waiter| waiter.id() == id);
    Answer {
        substitutes: granted
            .map(|waiter| queue.list_substitutes(&waiter.planned))
            .unwrap_or_default(),
        ..Answer::accepted()
    }
}

/// Skips a host that has not taken its turn in time, so that later requests do not wait for it
/// again. `absent` is the host's name.
fn skip_absent_host(
    state: &mut FleetState,
    queue: &Queue<'_>,
    granted: WaiterId<'_>,
    absent: &str,
) {
    // Suspend the turn requests that were waiting behind `absent`. Their hosts could be unreachable
    // too, and each would then cost another timeout. A reachable host reactivates its request by
    // repeating it, without losing its place in the queue.
    for (&(host, group), verdict) in &queue.verdicts {
        let is_behind = matches!(verdict, Some(Blocker::Obstacle(Obstacle::Precedence { host })) if host == absent);
        if is_behind && group.is_some() {
            state.update_hooks(host, group, Participant::suspend_request);
        }
    }

    if let (_, Some(group)) = granted
        && let Some(participant) = state.participant_mut(absent, group)
        && participant.priority != Priority::Released
    {
        participant.priority = Priority::Skipped;
    }
}

/// Applies `update` to a host's position in the queue. `group` selects the host's waiting hook in
/// that rollout, and `None` selects the host's reboot. If `update` returns `None`, removes the hook
/// or reboot from the queue.
fn update_ticket(
    state: &mut FleetState,
    host: &str,
    group: Option<&Group>,
    update: impl Fn(Ticket) -> Option<Ticket>,
) {
    if group.is_some() {
        state.update_hooks(host, group, |participant| {
            participant.request = participant.request.take().and_then(|mut request| {
                request.ticket = update(request.ticket)?;
                Some(request)
            });
        });
    } else {
        state.update_host(host, |record| {
            record.reboot = record.reboot.take().and_then(|mut reboot| {
                reboot.ticket = update(reboot.ticket)?;
                Some(reboot)
            });
        });
    }
}

impl<'a> Queue<'a> {
    fn refuse(&self, id: WaiterId<'_>, blocker: &Blocker) -> Answer {
        let (host, _) = id;
        Answer {
            verdict: Verdict::Wait(blocker.to_obstacle(host)),
            blocker: Some(self.explain_blocker(id, blocker)),
            substitutes: Vec::new(),
        }
    }

    pub(super) fn list_substitutes(&self, planned: &Disruption<'a>) -> Vec<String> {
        self.safety
            .list_at_risk(planned)
            .flat_map(|(key, _)| self.safety.list_required(planned, key, &self.disruptions))
            .collect()
    }

    /// Lists the earlier, competing requests that `id` would overtake if it were granted now. The
    /// flag is true for a request that is ready to begin, and false for a blocked one.
    fn list_overtaken(&self, id: WaiterId<'_>) -> Vec<(WaiterId<'a>, bool)> {
        let Some(granted) = self
            .waiters
            .iter()
            .find(|waiter| waiter.id() == id && waiter.needs_capacity())
        else {
            return Vec::new();
        };

        let mut passed = Vec::new();
        let mut groups = BTreeSet::new();
        let earlier = self.waiters.iter().take_while(|waiter| waiter.id() != id);
        for rival in earlier.filter(|rival| self.competes(granted, rival)) {
            let is_first_of_rollout = rival
                .planned
                .group()
                .is_none_or(|group| groups.insert(group));
            match self.verdicts.get(&rival.id()).and_then(Option::as_ref) {
                None => passed.push((rival.id(), true)),
                // A blocked request counts as overtaken only if it is first in line in its rollout,
                // and will be unblocked without an operator's help.
                Some(blocker) if is_first_of_rollout && self.is_transient(blocker) => {
                    passed.push((rival.id(), false))
                }
                Some(_) => {}
            }
        }
        passed
    }
}
