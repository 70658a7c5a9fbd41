//! The safety checks for followers that cannot apply a withdrawal, because they are failing or away.
//! A load balancer with such a hook keeps sending traffic to the instances on its last list.
//! A working follower matters too if its template skips instances, because those get no traffic.

use oxetcd_fleet::rollout::instances::ServicePattern;
use oxetcd_fleet::rollout::state::{
    FollowerName, FollowerPresence, FollowerRecord, Health, ServiceInstance,
};

use super::blocker::Blocker;
use super::disruption::Disruption;
use super::safety::Safety;
use crate::coordinator::rules::Rule;

impl<'a> Safety<'a> {
    /// Returns a blocker if the `planned` turn, drain or reboot must wait for a follower of an
    /// instance that it would take down.
    pub(super) fn check_followers(
        &self,
        planned: &Disruption<'a>,
        others: &[Disruption<'a>],
    ) -> Option<Blocker> {
        if !Rule::FollowersConfirm.applies() {
            return None;
        }

        let list_exposed = || {
            self.list_at_risk(planned)
                .chain(self.list_withdrawn(planned))
        };
        let failing = list_exposed().find_map(|(key, instance)| {
            Some(Blocker::FailingFollower {
                follower: instance.failing_follower.clone()?,
                key: key.clone(),
            })
        });

        failing
            .or_else(|| self.find_absent_follower(planned, FollowerPresence::Awaited))
            .or_else(|| list_exposed().find_map(|(key, _)| self.check_lists(planned, key, others)))
            .or_else(|| {
                self.list_at_risk(planned)
                    .find_map(|(key, _)| self.check_skipped(planned, key, others))
            })
    }

    /// Names a follower with this `presence` that watches an instance that `planned` would withdraw.
    pub(super) fn find_absent_follower(
        &self,
        planned: &Disruption<'a>,
        presence: FollowerPresence,
    ) -> Option<Blocker> {
        self.list_at_risk(planned).find_map(|(key, _)| {
            let (name, _) = self
                .list_absent(planned, key)
                .find(|(_, follower)| follower.presence == presence)?;
            Some(Blocker::AbsentFollower {
                follower: name.clone(),
                key: key.clone(),
            })
        })
    }

    /// Lists the instances that the turn `planned` has already withdrawn. They still get traffic if
    /// a follower has not applied the withdrawal.
    fn list_withdrawn(
        &self,
        planned: &Disruption<'a>,
    ) -> impl Iterator<Item = (&'a String, &'a ServiceInstance)> {
        let is_in_turn = planned.has_turn() && !planned.is_broken();

        // To avoid a deadlock, skip an instance that has no healthy substitute. The load balancer's
        // hook could be failing because it has no backends left. It would then recover only after
        // this turn brings the instance back.
        self.state
            .instances_of(planned.host)
            .filter(move |(key, instance)| {
                is_in_turn
                    && instance.health == Health::Withdrawn
                    && planned.affects(key, instance)
                    && self.find_substitute(planned, key, &[]).is_some()
            })
    }

    /// Returns a blocker if the instance `key` has substitutes, but an absent follower lists none of
    /// them.
    fn check_lists(
        &self,
        planned: &Disruption<'a>,
        key: &'a str,
        others: &[Disruption<'a>],
    ) -> Option<Blocker> {
        let service = ServicePattern::of(key, planned.host)?;
        let (name, follower) = self.list_absent(planned, key).find(|(_, follower)| {
            let is_listed = |other: &str| follower.listed.contains(other);
            self.list_substitutes(planned, service, others, is_listed, 1)
                .is_empty()
        })?;

        // Without any substitute, the rule of the last healthy instance decides.
        self.find_substitute(planned, key, others)?;
        Some(Blocker::LastListed {
            follower: name.clone(),
            service: service.name(),
            returning: self.find_returning(planned, service, others, |other| {
                follower.listed.contains(other)
            }),
            is_absent: true,
        })
    }

    /// Returns a blocker if a follower uses the instance `key`, but skips all of its substitutes.
    fn check_skipped(
        &self,
        planned: &Disruption<'a>,
        key: &'a str,
        others: &[Disruption<'a>],
    ) -> Option<Blocker> {
        for (name, follower) in self.skipping_followers() {
            let is_accepted = |other: &str| !follower.skipped.contains(other);
            let uses_instance =
                follower.follows(key) && is_accepted(key) && !is_drained_too(name, planned);
            if !uses_instance {
                continue;
            }

            let service = ServicePattern::of(key, planned.host)?;
            let accepted = self.list_substitutes(planned, service, others, is_accepted, 1);
            if !accepted.is_empty() {
                continue;
            }

            // Without any substitute, the rule of the last healthy instance decides.
            self.find_substitute(planned, key, others)?;
            return Some(Blocker::LastListed {
                follower: name.clone(),
                service: service.name(),
                returning: self.find_returning(planned, service, others, is_accepted),
                is_absent: false,
            });
        }
        None
    }

    /// Returns a host whose instance of `service` is on its way back, and has a key that `is_eligible`
    /// accepts.
    fn find_returning(
        &self,
        planned: &Disruption<'a>,
        service: ServicePattern<'a>,
        others: &[Disruption<'a>],
        is_eligible: impl Fn(&str) -> bool,
    ) -> Option<String> {
        let returning = self.list_peers(planned, service).find(|peer| {
            let is_at_work = others
                .iter()
                .any(|other| other.host == peer.host && (other.is_running() || other.is_return()));
            let is_on_its_way = is_at_work || peer.instance.health == Health::Settling;
            is_on_its_way && is_eligible(peer.key)
        })?;
        Some(returning.host.to_owned())
    }

    /// Lists the absent followers of the instance `key` that `planned` must respect.
    fn list_absent(
        &self,
        planned: &Disruption<'a>,
        key: &str,
    ) -> impl Iterator<Item = &(FollowerName, &'a FollowerRecord)> {
        self.absent_followers()
            .iter()
            .filter(move |(name, follower)| !is_drained_too(name, planned) && follower.follows(key))
    }
}

/// Returns whether `planned` is a drain or a reboot that also takes `follower` out of service.
fn is_drained_too(follower: &FollowerName, planned: &Disruption<'_>) -> bool {
    planned.hook.is_none() && follower.host == planned.host
}
