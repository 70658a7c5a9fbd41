//! Monitors the services of hosts that have applied a change. If a service goes down, the other
//! hosts wait. If the service stays down, the rollout halts.

use std::time::Duration;

use oxetcd_fleet::rollout::presence::SILENCE;
use oxetcd_fleet::rollout::state::{
    Availability, FleetState, Health, Participant, SetAside, Watch,
};
use oxetcd_fleet::rollout::{Cause, Group};

use super::failures::{count_failing_peers, record_lost_service};
use super::observations::{Evidence, ObservedHost};
use super::roles::{Role, longest_check_period};
use super::timers::{Timer, Timers};

/// How long a service must be down after a change before the rollout halts.
///
/// It is also how long the service must stay up to count as recovered, so a crash loop counts as
/// one outage.
pub(super) const LOSS_LIMIT: Duration = Duration::from_secs(30);

/// The minimum duration of an outage on unchanged hosts that resets the [`LOSS_LIMIT`] timer.
/// Otherwise, crash loops that coincide for a moment in each round would block the rollout forever.
const SHARED_LOSS_MIN: Duration = Duration::from_secs(1);

/// The maximum time that a host gets to switch roles, such as from replica to primary. Meanwhile,
/// the loss of its old service does not halt the rollout.
const PROMOTION_LIMIT: Duration = Duration::from_secs(5 * 60);

/// The maximum time that a rollout waits to learn the health of a host that has applied the change.
const UNCERTAINTY_LIMIT: Duration = Duration::from_secs(60);

/// The delay before an unhealthy host retries a failed change. Used only if the rollout skipped
/// that host instead of halting.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The time for which a service must pass its check before its host retries a failed repair, so that
/// a crash loop does not count as a recovery.
const RECOVERY_MIN: Duration = Duration::from_secs(3);

/// The ratio of the pause after a failed `prepare` to its duration. A `prepare` that hangs thus holds
/// a turn for at most a tenth of the time.
const SETBACK_FACTOR: u32 = 9;

/// The data needed to track the health of a host's services after the host has applied a rollout's
/// change.
struct Watched<'a> {
    state: &'a FleetState,
    group: &'a Group,
    host: &'a str,
    participant: &'a Participant,
    report: Option<&'a ObservedHost>,
    /// The key that the host announced before it was promoted, for example from database replica to
    /// primary. `None` unless the promotion has just been detected.
    former_role: Option<String>,
}

/// Updates the observed service health of every host that has applied a change. If a rollout has
/// skipped a failed host, also lets that host try again once its retry is due.
pub(super) fn observe(state: &mut FleetState, evidence: &Evidence<'_>, timers: &mut Timers) {
    let before = state.clone();

    for (group, rollout) in &before.rollouts {
        for (host, participant) in &rollout.participants {
            let mut watched = Watched {
                state: &before,
                group,
                host,
                participant,
                report: evidence.observed.hosts.get(host),
                former_role: None,
            };
            if watched.is_retry_due(timers) {
                state.update_hooks(host, Some(group), Participant::allow_retry);
            }

            let Some(current) = participant.watch() else {
                continue;
            };
            let watch = watched.advance(current, timers);
            if watch.as_ref() == Some(current) {
                continue;
            }
            if let Some(Watch::Down {
                key,
                was_working: true,
            }) = &watch
            {
                record_lost_service(state, evidence, group, host, key);
            }

            state.update_hooks(host, Some(group), |participant| {
                let installed = &mut participant.installed;
                installed.watch.clone_from(&watch);
                installed.former_roles.extend(watched.former_role.take());
            });
        }
    }
}

/// Returns the key and health of a service instance that is down, or may be down, after `host` has
/// applied a change. Such an instance blocks the rollout.
pub(super) fn find_doubt<'a>(
    state: &FleetState,
    host: &str,
    participant: &'a Participant,
) -> Option<(&'a str, Health)> {
    match participant.watch()? {
        Watch::Lost { lost, .. } => Some((lost, Health::Failed)),
        Watch::Observing { keys } => keys.iter().find_map(|key| {
            let health = state.instance(host, key)?.health;
            let is_doubtful = matches!(
                health,
                Health::Failed | Health::Suspect | Health::Disconnected | Health::Silent
            );
            (is_doubtful && !is_taken_out(state, host, key)).then_some((key.as_str(), health))
        }),
        Watch::Returning | Watch::Down { .. } => None,
    }
}

/// Returns whether the instance `key` is expected to be missing because of a drain, a reboot or
/// another hook's command.
fn is_taken_out(state: &FleetState, host: &str, key: &str) -> bool {
    let Some(instance) = state.instance(host, key) else {
        return false;
    };
    state.is_drained(host)
        || state.hooks_of(host).any(|(_, participant)| {
            let has_broken_it = participant.is_broken()
                && participant
                    .turn()
                    .is_some_and(|turn| turn.working.iter().any(|working| working == key));
            has_broken_it || participant.is_changing() && participant.hook.affects(key, instance)
        })
}

impl Watched<'_> {
    /// Advances the monitoring of a host's services after its turn. Returns the next state, or
    /// `None` to stop monitoring.
    fn advance(&mut self, watch: &Watch, timers: &mut Timers) -> Option<Watch> {
        match watch {
            Watch::Observing { keys } => self.look_for_loss(keys, timers),
            Watch::Lost { keys, lost, .. } => self.follow_loss(keys, lost, timers),
            Watch::Returning => self.await_return(timers),
            Watch::Down { key, was_working } => {
                let health = self.health(key)?;
                let has_other_service = !was_working && !self.list_passing().is_empty();
                let is_up = health.is_passing() || has_other_service;

                // A repaired host that has failed again may only be between two crashes.
                let has_recovered = is_up
                    && (!self.participant.installed.was_repaired
                        || timers.elapsed(self.timer(Timer::Recovered)) >= LOSS_LIMIT);
                let is_over = has_recovered || !health.is_remembered();
                (!is_over).then(|| watch.clone())
            }
        }
    }

    fn look_for_loss(&mut self, keys: &[String], timers: &mut Timers) -> Option<Watch> {
        // Stop monitoring instances that a drain, a reboot or another hook has taken down, because a later failure could
        // no longer be attributed to this rollout.
        let mut keys: Vec<String> = keys
            .iter()
            .filter(|key| {
                self.health(key).is_some_and(Health::is_announced)
                    || !is_taken_out(self.state, self.host, key)
            })
            .cloned()
            .collect();

        if let Some(lost) = keys
            .iter()
            .find(|key| self.health(key) == Some(Health::Failed))
        {
            // A crash loop can pass a turn between two crashes, and must not halt a good change.
            if self.participant.installed.was_repaired {
                return Some(Watch::Down {
                    key: lost.clone(),
                    was_working: false,
                });
            }
            return self.follow_loss(&keys, lost, timers);
        }

        let is_uncertain = find_doubt(self.state, self.host, self.participant).is_some();
        if is_uncertain && timers.elapsed(self.timer(Timer::Uncertain)) >= UNCERTAINTY_LIMIT {
            return None;
        }

        // Start monitoring a role that this host has taken over, such as database primary.
        //
        // Wait one health check period first, in case the promotion stops the host's replica
        // service. `follow_promotion` treats that stop as expected only while the new role is not
        // yet monitored.
        if let Some(role) = self.list_new_roles(&keys).pop()
            && !is_uncertain
            && timers.elapsed(self.timer(Timer::NewRole)) > longest_check_period(self.report)
        {
            keys.push(role);
        }
        Some(Watch::Observing { keys })
    }

    fn follow_loss(&mut self, keys: &[String], lost: &str, timers: &mut Timers) -> Option<Watch> {
        let observing = Watch::Observing {
            keys: keys.to_vec(),
        };
        let Some(instance) = self.state.instance(self.host, lost) else {
            return Some(observing);
        };
        if matches!(
            instance.health,
            Health::Stopped | Health::TakenOver | Health::Released | Health::Silent
        ) {
            return Some(observing);
        }

        // The announced key may have vanished because this host was promoted, for example from
        // database replica to primary. If so, monitor the key of the new role instead.
        if let Some(role) = self.follow_promotion(keys, lost, timers) {
            self.former_role = Some(lost.to_owned());
            let kept = keys.iter().filter(|key| *key != lost).cloned();
            return Some(Watch::Observing {
                keys: kept.chain([role]).collect(),
            });
        }

        let is_shared = instance.failing_since.is_some_and(|since| {
            let peers = count_failing_peers(self.state, self.group, (self.host, lost), since);
            peers.failing > 0 && peers.failing >= peers.passing
        });
        let is_excused =
            is_shared && timers.elapsed(self.timer(Timer::SharedLoss)) >= SHARED_LOSS_MIN;
        let has_lasted = !is_excused && timers.elapsed(self.timer(Timer::Lost)) >= LOSS_LIMIT;
        let is_overdue = has_lasted && !is_shared;

        if instance.health != Health::Failed {
            if timers.elapsed(self.timer(Timer::Recovered)) >= LOSS_LIMIT {
                // The service has recovered, so reset the outage timer. The host's services share
                // this timer. Without the reset, a service that fails at the next tick would
                // inherit the elapsed time.
                timers.stop(&self.timer(Timer::Lost));
                return Some(observing);
            }
        } else if is_overdue && !self.is_restarting() {
            return Some(Watch::Down {
                key: lost.to_owned(),
                was_working: true,
            });
        }

        Some(Watch::Lost {
            keys: keys.to_vec(),
            lost: lost.to_owned(),
            is_shared,
        })
    }

    /// Checks whether the instance `lost` stopped because its host was promoted, for example from
    /// replica to primary. If so, returns the key of the host's new service.
    ///
    /// Also resets the outage timer while a promotion is in progress.
    fn follow_promotion(&self, keys: &[String], lost: &str, timers: &mut Timers) -> Option<String> {
        let new_role = self
            .list_new_roles(keys)
            .into_iter()
            .find(|key| self.role(key).may_replace(lost));
        let is_pending = self.has_vacant_role(keys, lost)
            && timers.elapsed(self.timer(Timer::Promotion)) < PROMOTION_LIMIT;
        if new_role.is_none() && !is_pending {
            return None;
        }

        // Attribute the outage of `lost` to the promotion only if the outage is recent. The leader
        // learns of a promotion within `detection_delay`, so an older outage has another cause.
        let detection_delay = longest_check_period(self.report).max(SILENCE);
        if timers.elapsed(self.timer(Timer::Lost)) > detection_delay {
            return None;
        }

        // Reset the outage timer. A replica's service is expected to go down while its host becomes
        // the primary, so that time must not count toward a failure.
        timers.stop(&self.timer(Timer::Lost));
        new_role
    }

    fn await_return(&self, timers: &mut Timers) -> Option<Watch> {
        let keys = self.list_passing();
        if !keys.is_empty() {
            return Some(Watch::Observing { keys });
        }

        let (key, _) = self
            .state
            .affected_instances(self.host, &self.participant.hook)
            .next()?;
        if timers.elapsed(self.timer(Timer::Lost)) >= LOSS_LIMIT {
            return Some(Watch::Down {
                key: key.clone(),
                was_working: false,
            });
        }
        Some(Watch::Returning)
    }

    /// Returns whether it is time to retry the change on this host. Applies only if the rollout
    /// skipped the host after a failure, instead of halting.
    fn is_retry_due(&self, timers: &mut Timers) -> bool {
        let Some(cause) = self.participant.set_aside() else {
            return false;
        };

        if !self.participant.retries_unasked() {
            return self.is_repair_due(timers);
        }

        let is_up = self.state.availability(self.host, &self.participant.hook) == Availability::Up;
        if is_up && !self.participant.is_broken() {
            // The service is healthy again, so retry the change at once.
            //
            // The exception is a change that works on other hosts (`KnownGood`). It could fail on
            // this host every time, and each retry would restart a working service.
            return cause != SetAside::KnownGood;
        }
        !self.participant.has_turn()
            && timers.elapsed(self.timer(Timer::SetAside)) >= RETRY_INTERVAL
    }

    /// Returns whether a host that was already broken may try again. During a change, that takes
    /// a sign of recovery, so that the host cannot delay the outcome.
    fn is_repair_due(&self, timers: &mut Timers) -> bool {
        let setback = self.participant.attempt.setback.as_ref();
        let held = Duration::from_secs(setback.map_or(0, |setback| setback.seconds));
        let pause = RETRY_INTERVAL.max(held.saturating_mul(SETBACK_FACTOR));

        // Keep this timer running while the service is up, or a crash loop would reset it forever.
        let mut changes = self.state.list_changes_in_progress();
        let is_pause_over = !changes.any(|(_, change)| change.covers(self.group))
            && timers.elapsed(self.timer(Timer::SetAside)) >= pause;

        let mut instances = self
            .state
            .affected_instances(self.host, &self.participant.hook);
        let has_recovered = instances.any(|(_, instance)| {
            instance.health.is_passing() || instance.health == Health::Withdrawn
        });
        if has_recovered && setback.is_none() {
            // A service that has relapsed is known to pass its check for a while.
            let failure = self.participant.failure();
            let has_relapsed = failure.is_some_and(|failure| failure.has_relapsed);
            let required = if has_relapsed {
                RETRY_INTERVAL
            } else {
                RECOVERY_MIN
            };
            return timers.elapsed(self.timer(Timer::Recovered)) >= required;
        }
        is_pause_over
    }

    /// Returns whether the host is rebooting, or one of its hooks is running a command in a turn.
    /// Either may bring a failed service back.
    fn is_restarting(&self) -> bool {
        self.state.has_drain(self.host, Cause::Reboot)
            || self
                .state
                .hooks_of(self.host)
                .any(|(_, participant)| participant.is_running())
    }

    /// Lists the keys of the services that have failed over to this host, and are not yet in
    /// `observed`.
    fn list_new_roles(&self, observed: &[String]) -> Vec<String> {
        let mut keys = self.list_passing();
        keys.retain(|key| !observed.contains(key) && self.role(key).has_predecessor());
        keys
    }

    /// Returns whether the instance `lost` may have stopped because its host is taking over a role
    /// that no host currently fills. For example, a database replica stops when its host becomes
    /// the primary.
    fn has_vacant_role(&self, observed: &[String], lost: &str) -> bool {
        let announcers = self.report.into_iter().flat_map(|report| &report.services);
        announcers
            .filter(|announcer| !observed.contains(&announcer.key))
            // Skip the services that this host is already recorded as providing. For example, a
            // host that is already the primary cannot be promoted to primary.
            .filter(|announcer| {
                !self
                    .health(&announcer.key)
                    .is_some_and(Health::is_remembered)
            })
            .map(|announcer| self.role(&announcer.key))
            .any(|role| role.is_vacant() && role.may_replace(lost))
    }

    fn role<'a>(&'a self, key: &'a str) -> Role<'a> {
        Role {
            state: self.state,
            host: self.host,
            key,
        }
    }

    fn list_passing(&self) -> Vec<String> {
        self.state
            .affected_instances(self.host, &self.participant.hook)
            .filter(|(_, instance)| instance.health.is_passing())
            .map(|(key, _)| key.clone())
            .collect()
    }

    fn health(&self, key: &str) -> Option<Health> {
        Some(self.state.instance(self.host, key)?.health)
    }

    fn timer(&self, kind: fn(Group, String) -> Timer) -> Timer {
        kind(self.group.clone(), self.host.to_owned())
    }
}
