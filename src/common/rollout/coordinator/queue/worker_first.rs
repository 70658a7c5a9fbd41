//! Lets a worker try a change before the voters while one voter is down, because a change that cuts
//! a second voter off would cost the cluster's quorum.

use std::collections::BTreeSet;

use oxetcd_fleet::rollout::instances::ServicePattern;
use oxetcd_fleet::rollout::state::{Participant, Priority, Rollout};
use oxetcd_fleet::rollout::{Obstacle, View};

use super::blocker::Blocker;
use super::disruption::{Hook, Waiter, WaiterId, is_faulty};
use super::{Queue, first};
use crate::coordinator::lost_turns::has_spared_a_host;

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

        let to_blocker = |host: &String| Blocker::WorkerFirst {
            host: host.clone(),
            voter: silent_voter.clone(),
        };

        // A turn counts until it ends, even on a worker that is silent, because the change may have cut it off.
        let mut workers = Hook::list(own.group, own.rollout)
            .filter(|(host, _)| !self.state.voters.contains(*host));
        if let Some((host, _)) = workers
            .find(|(_, hook)| hook.participant.has_turn() && hook.participant.wanted().is_none())
        {
            return Some(to_blocker(host));
        }

        let (asking, expected): (Vec<_>, Vec<_>) = Hook::list(own.group, own.rollout)
            .filter(|(host, hook)| self.can_try_first(host, *hook))
            .partition(|(_, hook)| hook.participant.wanted().is_some());
        let list_asking = || asking.iter().map(|(host, _)| *host);

        // Wait without a time limit for a worker that has asked, because the outage that has taken
        // the silent voter can hold that worker up too. That requires the worker's reports, without
        // which its request would outlive it.
        if let Some(free) = self.list_free_workers(own).next() {
            let record = self.state.hosts.get(free);
            if record.is_some_and(|record| record.has_reported) {
                return Some(to_blocker(free));
            }
            return Some(to_limited_blocker(free));
        }

        // Do not let a blocked worker hold anybody up if the rollout goes on without it.
        let mut blocking = asking
            .iter()
            .filter(|(_, hook)| hook.participant.priority != Priority::Released);
        if let Some((blocked, _)) = blocking.next()
            && !self.is_awaited(waiter.planned.host, list_asking(), own)
        {
            return Some(to_blocker(blocked));
        }

        // An edit reaches the hosts in any order, so a worker may be about to get it. Wait even for
        // a worker that was skipped before, because it may not have needed that earlier change.
        let is_new_edit = is_new_edit(waiter.planned.host, own);
        let will_ask = |host: &str, worker: &Participant| {
            let needs_turn =
                is_new_edit || !worker.has_passed_with(wanted) || worker.owed_restart().is_some();
            needs_turn && self.can_ask(host, worker)
        };
        let host = expected
            .into_iter()
            .find(|(host, hook)| will_ask(host, hook.participant))
            .map(|(host, _)| host)
            .or_else(|| self.find_joining_worker(own.rollout))?;
        Some(to_limited_blocker(host))
    }

    /// Returns whether `id` is a voter that waits for a worker, while a second worker could begin too.
    pub(super) fn has_second_worker(&self, id: WaiterId<'_>) -> bool {
        let waiter = self.waiters.iter().find(|waiter| waiter.id() == id);
        let waiting = waiter.filter(|waiter| self.check_worker_first(waiter).is_some());
        let own = waiting.and_then(|waiter| waiter.planned.hook);
        own.is_some_and(|own| self.list_free_workers(own).nth(1).is_some())
    }

    /// Lists the workers that have asked for a turn in the rollout of `own`, and wait only for their place in the queue.
    fn list_free_workers(&self, own: Hook<'a>) -> impl Iterator<Item = &'a String> {
        let is_free = move |(host, hook): &(&String, Hook<'a>)| {
            hook.participant.wanted().is_some()
                && self.can_try_first(host, *hook)
                && self.list_awaited(host, own).is_none()
        };
        let free = Hook::list(own.group, own.rollout).filter(is_free);
        free.map(|(host, _)| host)
    }

    /// Returns a worker that may be about to join `rollout`, if the hook is new and only voters have loaded it.
    fn find_joining_worker(&self, rollout: &Rollout) -> Option<&'a String> {
        let is_new_on_voter = |(host, participant): (&String, &Participant)| {
            self.state.voters.contains(host) && participant.installed.passed.is_none()
        };
        if !rollout.participants.iter().all(is_new_on_voter) {
            return None;
        }
        self.state.live_worker.as_ref()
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
        let is_proven = has_spared_a_host(rollout, participant, wanted)
            || rollout.wants_fleet_values(participant);
        let is_chosen = waiter.is_overridden
            || first::find_chosen(self.state, waiter).is_some_and(|chosen| chosen == host);
        self.state.voters.contains(host)
            && !(waiter.is_idle() || has_begun || is_proven || is_chosen)
    }

    /// Returns whether `host` is a worker whose turn would show if a change cuts a host off.
    fn can_try_first(&self, host: &str, hook: Hook<'a>) -> bool {
        let state = self.state;
        let worker = hook.participant;

        let is_refused = worker.wanted().is_some()
            && (worker.set_aside().is_some() || hook.find_prohibition(state, host).is_some());
        !state.voters.contains(host)
            && !is_refused
            && !state.is_drained(host)
            && !state.has_primary(host, &worker.hook)
            && !is_faulty(state, hook.rollout, host, worker)
    }

    /// Returns whether the turn of `voter` may free one of `workers`, directly or through other hosts
    /// that wait in the rollout of `hook`.
    fn is_awaited<'w>(
        &self,
        voter: &str,
        workers: impl Iterator<Item = &'w String>,
        hook: Hook<'a>,
    ) -> bool {
        let mut pending = Vec::from_iter(workers.cloned());
        let mut visited = BTreeSet::new();
        while let Some(host) = pending.pop() {
            if host == voter {
                return true;
            }
            if visited.insert(host.clone()) {
                pending.extend(self.list_awaited(&host, hook).unwrap_or_default());
            }
        }
        false
    }

    /// Lists the hosts whose turn may free the request of `host` in the rollout of `hook`. Returns
    /// `None` if nothing but its place in the queue delays that request.
    fn list_awaited(&self, host: &str, hook: Hook<'a>) -> Option<Vec<String>> {
        let mut waiters = self.waiters.iter();
        let waiter = waiters.find(|waiter| waiter.id() == (host, Some(hook.group)))?;
        let blocker = self.check_request(waiter)?;
        if self.ends_soon(&blocker) {
            return Some(Vec::new());
        }

        // A blocker names only the host that is likely to return first, but another one may do as well.
        let mut awaited = Vec::from_iter(blocker.host().map(str::to_owned));
        if !self.is_transient(&blocker) {
            let others = hook.rollout.others(host).map(|(other, _)| other);
            let causes = others.filter(|other| self.is_cause(other, &blocker, waiter));
            awaited.extend(causes.cloned());
        }
        Some(awaited)
    }

    /// Returns whether an outage on `host` is among the reasons why `blocker` delays `waiter`.
    fn is_cause(&self, host: &str, blocker: &Blocker, waiter: &Waiter<'a>) -> bool {
        let (Blocker::LastInstance { service, .. } | Blocker::LastListed { service, .. }) = blocker
        else {
            let mut outages = self.disruptions.iter().filter(|outage| outage.host == host);
            return matches!(blocker, Blocker::Obstacle(Obstacle::Out { .. }))
                && outages.any(|outage| self.safety.uses_capacity(outage, waiter));
        };

        let mut instances = self.state.instances_of(host);
        let instance = instances.find(|(key, _)| {
            ServicePattern::of(key, host).is_some_and(|pattern| pattern.name() == *service)
        });
        match instance {
            Some((_, instance)) => !instance.health.is_announced(),
            // With `min-healthy`, every host of the rollout is expected to have an instance.
            None => matches!(
                blocker,
                Blocker::LastInstance {
                    shortage: Some(_),
                    ..
                }
            ),
        }
    }
}

/// Returns whether `hook` on `host` has an edited file that has not succeeded on any other host.
fn is_new_edit(host: &str, hook: Hook<'_>) -> bool {
    let own = hook.participant;
    let mut others = hook.rollout.others(host);
    own.has_edited_file() && others.all(|(_, other)| other.installed.file != own.hook.file)
}

/// Returns a blocker that the voter may skip if `worker` does not begin in time.
fn to_limited_blocker(worker: &str) -> Blocker {
    Blocker::Obstacle(Obstacle::Precedence {
        host: worker.to_owned(),
    })
}
