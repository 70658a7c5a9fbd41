//! The safety checks that a turn or a reboot must pass, regardless of its position in the queue.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use oxetcd_fleet::rollout::instances::ServicePattern;
use oxetcd_fleet::rollout::state::{
    Files, FleetState, FollowerName, FollowerRecord, Health, Participant, Redundancy, Rollout,
    ServiceInstance, Watch,
};
use oxetcd_fleet::rollout::{Cause, Group, ListAnnounced, Obstacle, Phase};

use super::blocker::Blocker;
use super::disruption::{Disruption, DisruptionKind, Hook, Waiter};
use super::voters;
use crate::coordinator::redundancy::{Member, Services, group_by_service};

/// The context for checking whether a turn or a reboot may safely begin. It holds the rollout and
/// drain records, the service announcements, and caches that the checks share.
pub(super) struct Safety<'a> {
    pub(super) state: &'a FleetState,
    list_announced: ListAnnounced<'a>,
    /// The results of `list_announced`, by directory.
    listings: RefCell<BTreeMap<&'a str, Rc<[String]>>>,
    /// One hook for each distinct `min-healthy`.
    pub(super) minimum_hooks: OnceCell<Vec<Hook<'a>>>,
    pub(super) minimums: RefCell<BTreeMap<ServicePattern<'a>, Vec<Rc<Minimum<'a>>>>>,
    services: OnceCell<Services<'a>>,
    /// The instances in `services`, indexed by their announced keys. Several hosts may share a key.
    owners: OnceCell<BTreeMap<&'a str, Vec<Member<'a>>>>,
    absent_followers: OnceCell<Vec<(FollowerName, &'a FollowerRecord)>>,
    skipping_followers: OnceCell<Vec<(FollowerName, &'a FollowerRecord)>>,
    /// The cached result of checking each rollout for service failures. The value is `Some` if a
    /// service is down, or may be down, on a host that already applied the change.
    pub(super) losses: RefCell<BTreeMap<&'a Group, Option<Blocker>>>,
}

/// A minimum above the default of one instance.
pub(super) struct Minimum<'a> {
    /// The hook that sets the minimum.
    pub(super) hook: Hook<'a>,
    pub(super) required: usize,
    /// The number of instances that the service has when nothing is down.
    pub(super) expected: usize,
    /// The hosts that run the hook, but on which no instance is remembered.
    pub(super) lacking: Vec<&'a str>,
}

impl<'a> Safety<'a> {
    pub(super) fn new(state: &'a FleetState, list_announced: ListAnnounced<'a>) -> Self {
        Self {
            state,
            list_announced,
            listings: RefCell::default(),
            minimum_hooks: OnceCell::new(),
            minimums: RefCell::default(),
            services: OnceCell::new(),
            owners: OnceCell::new(),
            absent_followers: OnceCell::new(),
            skipping_followers: OnceCell::new(),
            losses: RefCell::default(),
        }
    }

    /// Returns a blocker, such as a halt or a pause, if the hook is not allowed to apply the values
    /// that it has requested. Does not consider service health, which `check` does.
    pub(super) fn check_permission(&self, waiter: &Waiter<'a>) -> Option<Blocker> {
        let host = waiter.planned.host;
        let hook = waiter.planned.hook?;
        let participant = hook.participant;

        if self.state.has_drain(host, Cause::Operator) {
            return Some(Blocker::Obstacle(Obstacle::Drained));
        }
        if let Some(obstacle) = hook.find_prohibition(self.state, host) {
            return Some(Blocker::Obstacle(obstacle));
        }
        if hook.rollout.is_paused_for(participant) {
            return Some(Blocker::Paused);
        }
        if self.state.has_drain(host, Cause::Reboot) && !waiter.is_idle() {
            return Some(Blocker::Obstacle(Obstacle::Rebooting));
        }

        // Block a retry of a change that failed on this host, if the rollout has continued without
        // the host.
        let failure = participant.failure()?;
        let request = participant.request.as_ref()?;
        let wanted = request.wanted.as_ref()?;

        // Most hosts need no permission if they have nothing to roll back to (`is_retry`), or if the
        // failed attempt replaced no files (`Rejected`), and so did no harm.
        let is_exempt = request.is_retry || participant.phase() == Phase::Rejected;
        let may_retry = failure.may_retry || is_exempt && participant.retries_unasked();
        if may_retry || !participant.attempt.view.is_like(wanted) {
            return None;
        }
        failure.set_aside.map(Blocker::SetAside)
    }

    /// Returns why it is unsafe to grant the turn or reboot that `waiter` requests, or `None` if it
    /// is safe. `disruptions` lists the turns, failed changes, drains and reboots that can
    /// currently keep services down.
    pub(super) fn check(
        &self,
        waiter: &Waiter<'a>,
        disruptions: &[Disruption<'a>],
    ) -> Option<Blocker> {
        let planned = &waiter.planned;
        if self.state.has_drain(planned.host, Cause::Operator) {
            return None;
        }

        let (own, others): (Vec<Disruption<'a>>, Vec<Disruption<'a>>) = disruptions
            .iter()
            .filter(|other| other.is_trusted || other.is_in_rollout_of(planned))
            .partition(|other| other.host == planned.host);
        if waiter.is_idle() {
            return self.check_first_run(waiter, &others);
        }
        if let Some(running) = own
            .iter()
            .find(|other| other.is_running() && other.group() != planned.group())
        {
            return Some(to_blocker(running));
        }

        let counted: Vec<Disruption<'a>> = others
            .iter()
            .filter(|other| !self.awaits_repair(other, planned))
            .copied()
            .collect();
        let blocker = self
            .check_turns(waiter, &counted)
            .or_else(|| self.check_capacity(waiter, &own, &counted));
        if blocker.is_some() || waiter.is_overridden {
            return blocker;
        }

        voters::check_live(self.state, waiter)
            .or_else(|| self.check_updated_hosts(waiter))
            .or_else(|| self.check_instances(planned, &others))
            .or_else(|| self.check_followers(planned, &others))
            .or_else(|| self.check_redundancy(waiter))
    }

    /// Returns a blocker if the retry of a first run would take down the last healthy instance
    /// during another host's turn or reboot. A longer wait could keep the host from ending its own
    /// halt.
    fn check_first_run(&self, waiter: &Waiter<'a>, others: &[Disruption<'a>]) -> Option<Blocker> {
        if waiter.is_overridden {
            return None;
        }

        self.list_shortages(&waiter.planned, others)
            .find(|blocker| {
                others
                    .iter()
                    .any(|other| other.is_running() && blocker.host() == Some(other.host))
            })
    }

    /// Returns whether `other.host` is waiting for `planned.host` to repair a failed service. For
    /// example, `other.host` cannot take its turn while it runs the last healthy instance.
    ///
    /// Such a host must not count towards `at-once`, or the two could wait for each other forever.
    fn awaits_repair(&self, other: &Disruption<'a>, planned: &Disruption<'a>) -> bool {
        let list_waiting = || {
            self.state
                .hooks_of(other.host)
                .filter(|(_, participant)| participant.request.is_some())
        };
        if planned.hook.is_none() || other.is_running() || list_waiting().next().is_none() {
            return false;
        }

        let is_paused_by_loss = other.is_return()
            && list_waiting()
                .filter_map(|(group, _)| self.state.participant(planned.host, group))
                .any(|updated| matches!(updated.watch(), Some(Watch::Lost { .. })));

        // If a host's change has failed and is not rolled back, count its instance as failed even
        // while it is announced. That instance cannot reliably take over traffic.
        let is_broken = |host: &str| {
            let participant = planned
                .group()
                .and_then(|group| self.state.participant(host, group));
            other.kind == DisruptionKind::PausedTurn
                && participant.is_some_and(Participant::is_broken)
        };
        let is_indispensable = |service: ServicePattern<'a>| {
            let (own, rest): (Vec<Member<'a>>, Vec<Member<'a>>) = self
                .list_peers(planned, service)
                .filter(|peer| peer.instance.health.is_passing())
                .filter(|peer| peer.host == other.host || !is_broken(peer.host))
                .partition(|peer| peer.host == other.host);
            !own.is_empty() && rest.len() < self.count_required(other, service)
        };
        let mut failed_services = self
            .state
            .instances_of(planned.host)
            .filter(|(key, instance)| {
                // After a failed or interrupted restart, only another turn brings the instance back.
                let is_withheld = instance.health == Health::Withdrawn && !planned.has_turn();
                let has_failed = instance.health == Health::Failed
                    || is_withheld
                    || self.state.is_stopped_in_site(planned.host, key)
                    || is_broken(planned.host);
                has_failed && planned.affects(key, instance)
            })
            .filter_map(|(key, _)| ServicePattern::of(key, planned.host));
        is_paused_by_loss || failed_services.any(is_indispensable)
    }

    /// Returns a blocker if granting the request `waiter` would put more hosts out of service than
    /// its `at-once` limit allows. Another host can count as out of service during a turn or a
    /// reboot, after a failed change, and while it returns from a drain.
    fn check_capacity(
        &self,
        waiter: &Waiter<'a>,
        own: &[Disruption<'a>],
        others: &[Disruption<'a>],
    ) -> Option<Blocker> {
        let is_out_already = waiter.planned.was_down
            || waiter.planned.is_unfinished()
            || own.iter().any(|other| {
                other.kind == DisruptionKind::Broken && self.uses_capacity(other, waiter)
            });
        if is_out_already || !waiter.needs_capacity() {
            return None;
        }

        // Count the other hosts that are out of service. If this host is returning from a drain
        // (`is_return`), ignore other returning hosts, because two returning hosts could otherwise
        // wait for each other forever.
        let is_returning = own.iter().any(Disruption::is_return);
        let mut hosts = BTreeSet::new();
        others
            .iter()
            .filter(|other| {
                !(is_returning && other.is_return()) && self.uses_capacity(other, waiter)
            })
            .filter(|other| hosts.insert(other.host))
            .nth(waiter.at_once.saturating_sub(1))
            .map(to_blocker)
    }

    /// Returns whether `disruption.host` counts towards `waiter`'s `at-once` limit on hosts that
    /// are out of service.
    pub(super) fn uses_capacity(&self, disruption: &Disruption<'a>, waiter: &Waiter<'a>) -> bool {
        let is_same_rollout = disruption.is_in_rollout_of(&waiter.planned);
        let is_exempt = match disruption.kind {
            DisruptionKind::Drained => true,
            DisruptionKind::Broken => {
                waiter.is_overridden || !self.may_hide_outage(disruption, waiter)
            }
            DisruptionKind::RunningTurn => disruption.was_down && !is_same_rollout,
            DisruptionKind::PausedTurn | DisruptionKind::Returning(_) => waiter.is_overridden,
            DisruptionKind::Rebooting => false,
        };
        if is_exempt || disruption.runs_beside(&waiter.planned) {
            return false;
        }

        if let Some(hook) = waiter.planned.hook {
            return hook.rollout.participants.contains_key(disruption.host);
        }

        // `waiter` wants to reboot. Count the disrupted host towards the `at-once` limit only if
        // both hosts take part in the same rollout.
        let has_both = |rollout: &Rollout| {
            [disruption.host, waiter.planned.host]
                .into_iter()
                .all(|host| {
                    rollout
                        .participants
                        .get(host)
                        .is_some_and(|participant| participant.hook.trust.is_trusted())
                })
        };
        // Count only disruptions by hooks, because the reboot lock already limits reboots.
        disruption.hook.is_some() && self.state.rollouts.values().any(has_both)
    }

    /// Returns whether the failed hook `broken` could have taken a service down without the leader
    /// noticing. Considers only the services that the queued turn or reboot (`waiter`) would also
    /// disrupt.
    fn may_hide_outage(&self, broken: &Disruption<'a>, waiter: &Waiter<'a>) -> bool {
        if broken.is_in_rollout_of(&waiter.planned) {
            return broken
                .hook
                .is_some_and(|hook| hook.participant.set_aside().is_none());
        }

        let is_unrelated = match (broken.named_services(), waiter.planned.named_services()) {
            (Some([]), _) | (_, Some([])) => true,
            (Some(failed), Some(wanted)) => !failed.iter().any(|name| wanted.contains(name)),
            (None, _) | (_, None) => false,
        };
        // Check whether the cluster tracks an instance of an affected service on the failed host.
        // If so, the leader would notice an outage there.
        let is_observed = self
            .state
            .instances_of(broken.host)
            .any(|(key, instance)| waiter.planned.affects(key, instance));
        !is_unrelated && !is_observed
    }

    /// Returns a blocker if `waiter` would disrupt a service whose redundancy is still unknown. If
    /// the change broke such a service, the failure could be mistaken for a normal failover.
    fn check_redundancy(&self, waiter: &Waiter<'a>) -> Option<Blocker> {
        let planned = &waiter.planned;
        // Two announced instances do not prove redundancy: one could be a former primary that has
        // not noticed its demotion. Further health checks will tell.
        let is_undecided = |instance: &ServiceInstance| {
            instance.has_check && instance.redundancy == Redundancy::Overlapping
        };

        self.list_at_risk(planned).find_map(|(key, instance)| {
            let service = ServicePattern::of(key, planned.host)?;
            let awaits_peer = instance.redundancy == Redundancy::Checked
                && self
                    .list_peers(planned, service)
                    .any(|peer| is_undecided(peer.instance));
            (is_undecided(instance) || awaits_peer).then(|| Blocker::UnknownRedundancy {
                service: service.name(),
            })
        })
    }

    /// Lists the working service instances that the `planned` turn, drain or reboot would take
    /// down.
    pub(super) fn list_at_risk(
        &self,
        planned: &Disruption<'a>,
    ) -> impl Iterator<Item = (&'a String, &'a ServiceInstance)> {
        // Skip instances that the host has already withdrawn for a turn or drain. They are out of
        // service anyway, and making the host wait would only delay their return.
        let is_out = self.state.is_drained(planned.host)
            || planned.is_unfinished()
            || planned.has_turn()
            || planned.is_broken();

        self.state
            .instances_of(planned.host)
            .filter(move |(key, instance)| {
                let is_withdrawn = is_out && instance.health == Health::Withdrawn;
                instance.health.may_be_working() && !is_withdrawn && planned.affects(key, instance)
            })
    }

    /// Returns the key of a healthy instance that can take over the traffic of instance `key` while
    /// the `planned` turn, drain or reboot takes it down.
    pub(super) fn find_substitute(
        &self,
        planned: &Disruption<'a>,
        key: &'a str,
        others: &[Disruption<'a>],
    ) -> Option<String> {
        let service = ServicePattern::of(key, planned.host)?;
        self.list_substitutes(planned, service, others, |_| true, 1)
            .pop()
    }

    /// Lists up to `limit` instances of `service` that stay healthy during `planned`, from the keys
    /// that `is_eligible` accepts.
    pub(super) fn list_substitutes(
        &self,
        planned: &Disruption<'a>,
        service: ServicePattern<'a>,
        others: &[Disruption<'a>],
        is_eligible: impl Fn(&str) -> bool,
        limit: usize,
    ) -> Vec<String> {
        let is_usable = |peer: Member<'a>| {
            peer.instance.health == Health::Healthy
                && peer.instance.declared_redundant != Some(false)
                && !self.state.is_drained(peer.host)
                && !self.is_in_first_run(&peer, planned)
                && !others
                    .iter()
                    .any(|other| self.takes_out(other, &peer, planned))
        };

        // Check whether the instance with the key `other` can take over the traffic.
        //
        // Accept the key even if no known host announces it, because programs other than oxetcd can
        // announce instances too.
        let is_substitute = |other: &&String| {
            let goes_down_too = self
                .state
                .instance(planned.host, other)
                .is_some_and(|own| planned.affects(other, own) || own.health != Health::Healthy);
            service.has_instance(other)
                && is_eligible(other)
                && !goes_down_too
                && !self.precedes_first_report(other, planned)
                && self
                    .list_owners(other)
                    .iter()
                    .copied()
                    .filter(|owner| ServicePattern::of(owner.key, owner.host) == Some(service))
                    .filter(|owner| is_peer(owner, planned))
                    .all(is_usable)
        };

        let announced = self.list_keys(service.directory);
        announced
            .iter()
            .filter(is_substitute)
            .take(limit)
            .cloned()
            .collect()
    }

    /// Lists the announced keys below `directory`. A key that is in both keyspaces appears once.
    pub(super) fn list_keys(&self, directory: &'a str) -> Rc<[String]> {
        let mut listings = self.listings.borrow_mut();
        let keys = listings.entry(directory).or_insert_with(|| {
            let keys = BTreeSet::from_iter((self.list_announced)(directory));
            keys.into_iter().collect()
        });
        Rc::clone(keys)
    }

    /// Returns whether `key` seems to announce an instance on another host that is still being set
    /// up. Such an instance cannot be relied on to take over traffic.
    fn precedes_first_report(&self, key: &str, planned: &Disruption<'a>) -> bool {
        // Try each segment of the key as a host name, such as `w2` in `services/web/w2`. Look for a
        // host that has not reported the key yet and is running a hook for the first time.
        key.split('/')
            .filter(|host| *host != planned.host && self.state.instance(host, key).is_none())
            .flat_map(|host| self.state.hooks_of(host))
            .any(|(_, participant)| {
                participant.hook.is_new && participant.phase() == Phase::Changing
            })
    }

    /// Returns whether the service instance `peer` could be disrupted by the first run of a new
    /// hook on its host. An upcoming retry of that run counts too, if `planned` belongs to the same
    /// rollout.
    ///
    /// First runs need this separate check, because they can happen without a turn.
    fn is_in_first_run(&self, peer: &Member<'a>, planned: &Disruption<'a>) -> bool {
        self.state.hooks_of(peer.host).any(|(group, participant)| {
            let will_retry = participant.is_broken() && planned.group() == Some(group);
            let is_changing = (participant.phase() == Phase::Changing || will_retry)
                && participant.request.is_none();
            is_changing
                && participant.hook.is_new
                && participant.hook.affects(peer.key, peer.instance)
        })
    }

    /// Returns whether `disruption`, such as a turn or reboot, makes the service instance `peer`
    /// unavailable. This can be true even while `peer` is still announced.
    ///
    /// `planned` is the turn or reboot that would rely on `peer` to take over traffic.
    pub(super) fn takes_out(
        &self,
        disruption: &Disruption<'a>,
        peer: &Member<'a>,
        planned: &Disruption<'a>,
    ) -> bool {
        if disruption.host != peer.host || disruption.is_return() || disruption.is_at_rest() {
            return false;
        }

        let is_waiting = disruption.request().is_some()
            && !disruption.is_running()
            && !disruption.is_about_to_roll_back(self.state);
        // Assume that `planned` runs before `disruption` if either of these holds:
        //
        // - The hook of `planned` still has to roll back a failed change, which could start at any
        //   moment.
        // - The hook of `planned` already holds a turn, and the hook of `disruption` has not
        //   failed. If both had failed, the order in which that turn was granted still holds.
        let goes_first = planned.hook.is_some_and(|Hook { participant, .. }| {
            let keeps_lead = disruption.kind != DisruptionKind::Broken
                || participant.installed.files == Files::Unknown;
            participant.is_broken() || participant.has_turn() && keeps_lead
        });
        // Count `peer` as available if its host is waiting for `planned` to finish. Otherwise the
        // two hosts would wait for each other forever.
        if is_waiting && (goes_first || self.awaits_repair(disruption, planned)) {
            return false;
        }

        let has_disrupted_peer = disruption
            .hook
            .is_some_and(|hook| hook.participant.attempt.disrupted.contains(peer.key));
        // Look for evidence that `disruption.hook` really controls the service instance `peer`.
        // `affects` is not enough: it assumes that a hook without a `services` setting affects
        // every service on its host.
        let is_related = disruption.is_in_rollout_of(planned)
            || disruption.named_services().is_some()
            || has_disrupted_peer;
        // A failed (`Broken`) hook can take its services down at any time by retrying its rollback.
        // Count that as a risk to `peer` only if there is evidence that the hook controls `peer`.
        (disruption.kind != DisruptionKind::Broken || is_related)
            && disruption.affects(peer.key, peer.instance)
    }

    /// Lists the instances of `service` on hosts other than `planned.host`.
    ///
    /// Skips instances that were reported without authentication, so that a forged report cannot
    /// delay unrelated rollouts. Such an instance is still listed if `planned` is a turn in a
    /// rollout that includes the instance's host.
    pub(super) fn list_peers(
        &self,
        planned: &Disruption<'a>,
        service: ServicePattern<'a>,
    ) -> impl Iterator<Item = Member<'a>> {
        let members = self.services().get(&service);
        members
            .into_iter()
            .flatten()
            .copied()
            .filter(|member| is_peer(member, planned))
    }

    /// Lists the service instances whose announced key is `key`. Several hosts may share one key.
    fn list_owners(&self, key: &str) -> &[Member<'a>] {
        let owners = self.owners.get_or_init(|| {
            let mut owners = BTreeMap::<_, Vec<_>>::new();
            for member in self.services().values().flatten() {
                owners.entry(member.key).or_default().push(*member);
            }
            owners
        });
        owners.get(key).map_or(&[], Vec::as_slice)
    }

    pub(super) fn absent_followers(&self) -> &[(FollowerName, &'a FollowerRecord)] {
        self.absent_followers
            .get_or_init(|| self.state.list_absent_followers())
    }

    pub(super) fn skipping_followers(&self) -> &[(FollowerName, &'a FollowerRecord)] {
        self.skipping_followers.get_or_init(|| {
            self.state
                .list_followers()
                .filter(|(_, follower)| !follower.skipped.is_empty())
                .collect()
        })
    }

    pub(super) fn services(&self) -> &Services<'a> {
        self.services.get_or_init(|| group_by_service(self.state))
    }
}

/// Returns whether to consider the service instance `member` when deciding if the `planned` turn,
/// drain or reboot is safe. Only instances on other hosts are considered.
fn is_peer(member: &Member<'_>, planned: &Disruption<'_>) -> bool {
    let is_in_rollout = || {
        planned
            .hook
            .is_some_and(|hook| hook.rollout.participants.contains_key(member.host))
    };
    // Ignore an instance that was reported without authentication, unless its host takes part in
    // this rollout. Otherwise, a forged report could delay any rollout.
    member.host != planned.host && (!member.instance.is_unproven || is_in_rollout())
}

fn to_blocker(disruption: &Disruption<'_>) -> Blocker {
    Blocker::Obstacle(Obstacle::Out {
        host: disruption.host.to_owned(),
        cause: disruption.cause(),
    })
}
