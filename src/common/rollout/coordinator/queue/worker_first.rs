//! Lets a worker try a change before the voters while one voter is down, because a change that cuts
//! a second voter off would cost the cluster's quorum.

use std::collections::BTreeSet;

use oxetcd_fleet::rollout::state::{Participant, Priority};
use oxetcd_fleet::rollout::{Obstacle, View};

use super::blocker::Blocker;
use super::disruption::{Hook, Waiter, is_faulty};
use super::{Queue, first, is_stalled};

impl<'a> Queue<'a> {
    /// Returns a blocker if `waiter` is a voter that must let a worker try its change first.
    ///
    /// The voter's own health does not matter, because a voter without its service still votes. It
    /// goes first only if no worker can begin, and one of them waits for this voter's turn.
    pub(super) fn check_worker_first(&self, waiter: &Waiter<'a>) -> Option<Blocker> {
        let silent_voter = self.state.silent_voter.as_ref()?;
        let own = waiter.planned.hook?;
        let wanted = own.participant.wanted()?;
        if !self.risks_voter(waiter, own, wanted) {
            return None;
        }

        let workers = Vec::from_iter(
            Hook::list(own.group, own.rollout)
                .filter(|(host, hook)| self.can_try_first(host, *hook, wanted)),
        );
        let find_worker = |is_sought: &dyn Fn(&str, &Participant) -> bool| {
            let mut workers = workers.iter();
            let (host, _) = workers.find(|(host, hook)| is_sought(host, hook.participant))?;
            Some((*host).clone())
        };

        // Wait without a time limit for a worker that has asked, because the outage that has taken
        // the silent voter can hold that worker up too.
        let under_way = find_worker(&|host, worker| match worker.wanted() {
            Some(_) => self.find_own_blocker(host, own).is_none(),
            None => worker.has_turn() && !is_stalled(self.state, host, worker),
        });
        let is_awaited =
            || find_worker(&|host, _| self.awaits_turn(host, waiter.planned.host, own)).is_some();
        let ahead = under_way.or_else(|| {
            let blocked = find_worker(&|_, worker| worker.wanted().is_some())?;
            (!is_awaited()).then_some(blocked)
        });
        if let Some(host) = ahead {
            let voter = silent_voter.clone();
            return Some(Blocker::WorkerFirst { host, voter });
        }

        let host = find_worker(&|host, worker| {
            worker.wanted().is_none()
                && worker.priority != Priority::Skipped
                && self.can_ask(host, worker)
        })?;
        Some(Blocker::Obstacle(Obstacle::Precedence { host }))
    }

    /// Returns whether `waiter` would be the first try of a change, on a voter that no operator has chosen.
    fn risks_voter(&self, waiter: &Waiter<'a>, own: Hook<'a>, wanted: &View) -> bool {
        let Hook {
            rollout,
            participant,
            ..
        } = own;
        let host = waiter.planned.host;

        let has_begun = (participant.has_turn() || participant.is_broken())
            && participant.attempt.view.is_like(wanted);
        let is_proven = rollout.has_tried(participant, wanted)
            || rollout.is_known_good(wanted)
            || rollout.wants_fleet_values(participant);
        let is_chosen = waiter.is_overridden
            || first::find_chosen(self.state, waiter).is_some_and(|chosen| chosen == host);
        self.state.voters.contains(host)
            && !(waiter.is_idle() || has_begun || is_proven || is_chosen)
    }

    /// Returns whether `host` is a worker whose turn would show if the change to `wanted` cuts a host off.
    fn can_try_first(&self, host: &str, hook: Hook<'a>, wanted: &View) -> bool {
        let state = self.state;
        let worker = hook.participant;

        let is_refused = worker.wanted().is_some()
            && (worker.set_aside().is_some() || hook.find_prohibition(state, host).is_some());
        !state.voters.contains(host)
            && !is_refused
            && worker.priority != Priority::Released
            && !worker.has_passed_with(wanted)
            && !state.is_drained(host)
            && !state.has_primary(host, &worker.hook)
            && !is_faulty(state, hook.rollout, host, worker)
    }

    /// Returns whether `host` can begin only after the turn of `voter`, directly or because of other
    /// hosts that wait in the rollout of `hook`.
    fn awaits_turn(&self, host: &str, voter: &str, hook: Hook<'a>) -> bool {
        let mut visited = BTreeSet::new();
        let mut waiting = host.to_owned();
        while let Some(blocker) = self.find_own_blocker(&waiting, hook) {
            let Some(awaited) = blocker.host() else {
                return false;
            };
            if self.ends_soon(&blocker) || !visited.insert(waiting) {
                return false;
            }
            if awaited == voter {
                return true;
            }
            waiting = awaited.to_owned();
        }
        false
    }

    /// Returns what blocks the request of `host` in the rollout of `hook`, wherever it is in the queue.
    fn find_own_blocker(&self, host: &str, hook: Hook<'a>) -> Option<Blocker> {
        let mut waiters = self.waiters.iter();
        self.check_request(waiters.find(|waiter| waiter.id() == (host, Some(hook.group)))?)
    }
}
