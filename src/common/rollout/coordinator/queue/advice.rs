//! Explains why a host is waiting in the queue. If the wait will not end by itself, names the
//! command that ends it and what that command would take down.

use oxetcd_fleet::rollout::advice::{
    format_command, format_override, format_resume, format_unpause,
};
use oxetcd_fleet::rollout::state::{Health, Participant, Watch};
use oxetcd_fleet::rollout::{Cause, Group, ListedBlocker, Obstacle};

use super::Queue;
use super::blocker::{Blocker, Prospect};
use super::disruption::{DisruptionKind, Rank, WaiterId};

impl Queue<'_> {
    /// Returns why `host` is waiting for its turn in `group`, or for its reboot if `group` is `None`.
    pub(crate) fn explain(&self, host: &str, group: Option<&Group>) -> Option<ListedBlocker> {
        let blocker = self.verdicts.get(&(host, group))?.as_ref()?;
        Some(self.explain_blocker((host, group), blocker))
    }

    /// Returns whether the turn of `host` waits for another instance, which no turn, drain or reboot has taken out.
    pub(crate) fn awaits_lost_instance(&self, host: &str, group: &Group) -> bool {
        let verdict = self.verdicts.get(&(host, Some(group)));
        matches!(
            verdict,
            Some(Some(Blocker::LastInstance { cause: None, .. }))
        )
    }

    /// Describes what would break, such as a service losing its last instance, if the host's
    /// waiting hooks or its reboot began now. `only` limits the check to one rollout.
    pub(crate) fn find_harm(&self, host: &str, only: Option<&Group>) -> Option<ListedBlocker> {
        let mut waiters = self.waiters.iter().filter(|waiter| {
            waiter.planned.host == host && (only.is_none() || waiter.planned.group() == only)
        });

        waiters.find_map(|waiter| {
            let blocker = self
                .safety
                .check_instances(&waiter.planned, &self.disruptions)
                .or_else(|| {
                    self.safety
                        .check_followers(&waiter.planned, &self.disruptions)
                })
                .or_else(|| self.verdicts.get(&waiter.id())?.clone())?;
            Some(self.explain_blocker(waiter.id(), &blocker))
                .filter(|explanation| explanation.consequence.is_some())
        })
    }

    pub(super) fn explain_blocker(
        &self,
        (host, group): WaiterId<'_>,
        blocker: &Blocker,
    ) -> ListedBlocker {
        let hidden = self.find_hidden_blocker((host, group), blocker);
        let blocker = hidden.as_ref().unwrap_or(blocker);

        let is_stuck = self.is_stuck(blocker, group);
        let needs_free_turn = matches!(
            blocker,
            Blocker::Obstacle(Obstacle::Busy { .. }) | Blocker::Canary { .. }
        );
        let waits_for_return = needs_free_turn
            || matches!(
                blocker,
                Blocker::Obstacle(Obstacle::Out { .. }) | Blocker::Replica { .. }
            );

        let mut condition = None;
        let command = match blocker.host() {
            // Suggest forgetting only a host that has stopped reporting. Ending the turn of one that is
            // still busy with its change would put two hosts out of service at once.
            Some(awaited) if waits_for_return && self.state.is_silent(awaited) => {
                condition = Some(format!("{awaited} is gone"));
                Some(format_command("host forget", &[awaited], &[]))
            }
            Some(awaited) if needs_free_turn && is_stuck => {
                Some(format_command("host drain", &[awaited], &[]))
            }
            _ if matches!(blocker, Blocker::SetAside(_)) => group.map(format_resume),
            _ if *blocker == Blocker::Paused => group.map(format_unpause),
            _ if is_stuck && describe_consequence(blocker).is_some() => {
                Some(format_override(host, group))
            }
            Some(_) | None => None,
        };

        let reason = match blocker
            .host()
            .and_then(|awaited| self.find_stopped_turn(awaited))
        {
            Some(stopped) if is_stuck => {
                format!("{blocker}; its hook {} is not running", stopped.hook)
            }
            Some(_) | None => blocker.to_string(),
        };

        ListedBlocker {
            kind: blocker.kind().to_owned(),
            reason,
            is_stuck,
            command,
            consequence: describe_consequence(blocker),
            condition,
        }
    }

    /// Checks whether request `id` must also wait to protect a service's last healthy instance, and
    /// returns that blocker if so.
    ///
    /// Checks only if `blocker` says that the turn is held by a host that keeps failing.
    fn find_hidden_blocker(&self, id: WaiterId<'_>, blocker: &Blocker) -> Option<Blocker> {
        let Blocker::Obstacle(Obstacle::Busy { host: holder, .. }) = blocker else {
            return None;
        };
        // A normal turn ends soon, but endless retries could hide a second blocker from the
        // operator.
        if !self.keeps_failing(holder) {
            return None;
        }

        let waiter = self.waiters.iter().find(|waiter| waiter.id() == id)?;
        if waiter.is_overridden {
            return None;
        }
        self.safety
            .check_instances(&waiter.planned, &self.disruptions)
    }

    /// Returns whether `host` has failed repeatedly with the same change, and is not requesting a different change.
    fn keeps_failing(&self, host: &str) -> bool {
        // The retries of one hook say nothing about the running turn of another.
        let mut hooks = self.state.hooks_of(host);
        if hooks.any(|(_, hook)| hook.is_running() && !hook.keeps_failing()) {
            return false;
        }

        self.state.hooks_of(host).any(|(_, participant)| {
            participant.keeps_failing()
                && participant
                    .wanted()
                    .is_none_or(|wanted| wanted.is_like(&participant.attempt.view))
        })
    }

    /// Returns whether `blocker` is stuck: no pending turn or reboot can clear it, so it needs a
    /// repair or an operator.
    ///
    /// Returns false for a halt, and for a host that the rollout has skipped after a failure. Both
    /// are reported separately.
    pub(super) fn is_stuck(&self, blocker: &Blocker, group: Option<&Group>) -> bool {
        match blocker {
            Blocker::ImpossibleMinimum { .. }
            | Blocker::FailingFollower { .. }
            | Blocker::MissingVoter { .. }
            | Blocker::HasPrimary { .. }
            | Blocker::Obstacle(Obstacle::Recursive { .. }) => true,
            Blocker::Replica { prospect, .. } => *prospect == Prospect::Faulty,
            Blocker::LastListed { returning, .. } => returning.as_ref().is_none_or(|host| {
                let is_settling = self
                    .state
                    .instances_of(host)
                    .any(|(_, instance)| instance.health == Health::Settling);
                !is_settling && !self.is_progressing(host)
            }),

            // The waiting host has the last healthy instance of a service. It is waiting for the
            // instance on `host` to become available.
            Blocker::LastInstance { host, .. } => {
                !self.ends_soon(blocker) && (self.keeps_failing(host) || !self.is_progressing(host))
            }
            // These blockers clear when `host` finishes its turn or returns to service, so they are
            // stuck only if `host` is making no progress. The turn of a silent host ends by itself.
            Blocker::Obstacle(Obstacle::Busy { host, .. } | Obstacle::Out { host, .. })
            | Blocker::Canary { host }
            | Blocker::WorkerFirst { host, .. } => {
                let has_expiring_turn = self.state.is_silent(host) && self.state.has_turn(host);
                !has_expiring_turn && !self.is_progressing(host)
            }

            // A service has failed after the change. Normally this wait ends, because the service
            // recovers or the rollout halts. But the rollout does not halt if hosts without the
            // change are failing too (`is_shared`), so the wait is then stuck.
            Blocker::LostService { host, key, .. } => {
                let updated = group.and_then(|group| self.state.participant(host, group));
                self.runs_halted_values(host, key)
                    || updated.is_some_and(Participant::has_shared_loss)
            }

            Blocker::Obstacle(_)
            | Blocker::AbsentFollower { .. }
            | Blocker::BeforeStart { .. }
            | Blocker::ChosenFirst { .. }
            | Blocker::Primary { .. }
            | Blocker::UnknownPrimary
            | Blocker::UnknownRedundancy { .. }
            | Blocker::SetAside(_)
            | Blocker::NewLeader
            | Blocker::Paused => false,
        }
    }

    /// Returns whether `blocker` is a short wait for another instance, which needs no turn. That is
    /// so in two cases:
    ///
    /// - The instance is announced, but does not count as healthy yet.
    /// - The instance was stopped on purpose, and rollouts will soon ignore it.
    ///
    /// Neither case applies if a turn, drain or reboot made the instance unavailable.
    pub(super) fn ends_soon(&self, blocker: &Blocker) -> bool {
        let Blocker::LastInstance {
            service,
            host,
            health,
            cause: None,
            ..
        } = blocker
        else {
            return false;
        };

        let key = format!("{}/{host}", service.trim_start_matches('/'));
        let is_soon_forgotten =
            *health == Health::Stopped && !self.state.is_declared_by_site(host, &key);
        health.is_announced() || is_soon_forgotten
    }

    /// Returns whether the instance `key` runs with values that have halted one of its host's
    /// rollouts. If those values cause a crash loop, its loss counts as shared only at times.
    fn runs_halted_values(&self, host: &str, key: &str) -> bool {
        let Some(instance) = self.state.instance(host, key) else {
            return false;
        };

        self.state.hooks_of(host).any(|(group, participant)| {
            let halt = self.state.rollouts[group].active_halt();
            participant.hook.affects(key, instance)
                && halt.is_some_and(|halt| participant.has_passed_with(&halt.view))
        })
    }

    /// Returns a rollout in which `host` holds a turn although the host's hook is not running.
    fn find_stopped_turn<'s>(&'s self, host: &'s str) -> Option<&'s Group> {
        let (group, _) = self
            .state
            .hooks_of(host)
            .find(|(_, participant)| participant.is_stopped && participant.has_turn())?;
        Some(group)
    }

    /// Returns whether `host` can be expected to return to service without an operator. That is so
    /// in these cases:
    ///
    /// - The host is about to begin a turn or a reboot.
    /// - A turn or a reboot is under way on the host.
    /// - The host is waiting for its services to come back.
    fn is_progressing(&self, host: &str) -> bool {
        let is_silent = self.state.is_silent(host);
        let is_at_work =
            self.disruptions
                .iter()
                .filter(|own| own.host == host)
                .any(|own| match own.kind {
                    DisruptionKind::Rebooting | DisruptionKind::Returning(Cause::Reboot) => true,
                    DisruptionKind::RunningTurn
                    | DisruptionKind::PausedTurn
                    | DisruptionKind::Returning(Cause::Operator) => {
                        !is_silent && self.find_stopped_turn(host).is_none()
                    }
                    DisruptionKind::Broken | DisruptionKind::Drained => false,
                });
        // Most requests wait for a running turn, so explaining them all needs no search of the queue.
        if is_at_work {
            return true;
        }

        let is_next = self
            .waiters
            .iter()
            .filter(|waiter| waiter.planned.host == host && waiter.rank != Rank::Last)
            .any(|waiter| self.verdicts.get(&waiter.id()).is_some_and(Option::is_none));
        let is_returning = self
            .state
            .hooks_of(host)
            .any(|(_, participant)| participant.watch() == Some(&Watch::Returning));
        is_next || is_returning
    }
}

/// Describes the harm of overriding `blocker`, or returns `None` if it cannot be overridden.
fn describe_consequence(blocker: &Blocker) -> Option<String> {
    match blocker {
        Blocker::LastInstance {
            service,
            shortage: Some(shortage),
            ..
        }
        | Blocker::ImpossibleMinimum { service, shortage } => Some(format!(
            "leaves {} of {} instances of {service} healthy",
            shortage.remaining, shortage.expected
        )),
        Blocker::LastInstance { service, .. } => {
            Some(format!("takes down the last healthy instance of {service}"))
        }
        Blocker::LastListed {
            follower, service, ..
        } => Some(format!(
            "may leave {} without a working instance of {service}",
            follower.host
        )),
        Blocker::FailingFollower { follower, key } | Blocker::AbsentFollower { follower, key } => {
            Some(format!(
                "fails the requests that {} sends to /{key}",
                follower.host
            ))
        }
        Blocker::LostService { host, .. } => {
            Some(format!("spreads a change that may have broken {host}"))
        }
        Blocker::MissingVoter { .. } | Blocker::WorkerFirst { .. } => {
            Some(String::from("may cost the cluster's quorum"))
        }
        Blocker::Replica { host, .. } => Some(format!("restarts the primary before {host}")),
        Blocker::HasPrimary { service, .. } => Some(format!(
            "withdraws the primary of {service} without a failover"
        )),
        Blocker::Obstacle(Obstacle::Out { host, .. }) => {
            Some(format!("takes another host out while {host} may be down"))
        }
        Blocker::Obstacle(_)
        | Blocker::UnknownRedundancy { .. }
        | Blocker::ChosenFirst { .. }
        | Blocker::Primary { .. }
        | Blocker::UnknownPrimary
        | Blocker::Canary { .. }
        | Blocker::BeforeStart { .. }
        | Blocker::SetAside(_)
        | Blocker::NewLeader
        | Blocker::Paused => None,
    }
}
