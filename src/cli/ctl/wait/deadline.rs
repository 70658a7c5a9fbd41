//! The deadline of the commands that wait for a rollout, and the rules that extend it.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use oxetcd_client::{Fault, RecordError};
use oxetcd_fleet::report::view::{Host, Presence};
use oxetcd_fleet::report::{DEAD, NOT_RUNNING};
use oxetcd_fleet::rollout::{HookResult, HookStage, Overview, Phase};

use super::blockers::{Waiters, list_waiting_hooks};
use super::explain::RESPONSE_TIMEOUT;
use super::hooks::find_participant;
use crate::frame::session::Session;

/// How long etcdctl waits without seeing progress before it gives up, unless `--timeout` is set.
/// The limit does not apply while a reachable host is applying a change.
const IDLE_LIMIT: Duration = Duration::from_secs(300);

/// The limit on waiting without progress that replaces `IDLE_LIMIT` in two cases:
///
/// - A hook holds a turn, but no status report shows whether the hook is alive.
/// - The leader is waiting for a hook's service to become healthy.
///
/// The limit exceeds the sum of a turn's default timeouts, so that a slow hook is not mistaken for
/// a dead one. `--timeout` overrides it.
const UNOBSERVED_TURN_LIMIT: Duration = Duration::from_secs(30 * 60);

/// How long before the deadline `etcdctl` starts checking whether to extend it. Starting early
/// leaves time to retry the check during a short cluster outage.
const EXTENSION: Duration = Duration::from_secs(60);

/// The maximum time for one poll request, after which it is retried at another member.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(20);

const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The deadline for waiting on a rollout. `--timeout` sets a fixed deadline. Without that option,
/// the deadline is extended whenever hosts make progress.
#[derive(Clone)]
pub(crate) struct WaitDeadline {
    timeout: Option<Duration>,
    last_progress: Instant,
    end: Instant,
}

impl WaitDeadline {
    pub(crate) fn new(timeout: Option<Duration>) -> Self {
        let now = Instant::now();
        Self {
            timeout,
            last_progress: now,
            end: now + timeout.unwrap_or(IDLE_LIMIT),
        }
    }

    pub(crate) fn remaining(&self) -> Duration {
        self.end.saturating_duration_since(Instant::now())
    }

    pub(crate) fn note_progress(&mut self) {
        if self.timeout.is_none() {
            *self = Self::new(None);
        }
    }

    /// Retries `request` on the cluster's members until it succeeds or is refused. Gives up at the
    /// deadline.
    pub(crate) async fn retry<T, F>(
        &self,
        session: &Session,
        request: impl Fn() -> F,
    ) -> Result<T, RecordError>
    where
        F: Future<Output = Result<T, RecordError>>,
    {
        loop {
            let limit = self.remaining().clamp(RESPONSE_TIMEOUT, ATTEMPT_LIMIT);
            let error = match timeout(limit, Box::pin(request())).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(error)) => error,
                Err(_) => RecordError::Unavailable("no response".to_owned()),
            };
            if error.fault() == Fault::Refused || self.remaining().is_zero() {
                return Err(error);
            }

            session.client.prefer_next();
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns whether the deadline has passed. Unless `--timeout` was given, first extends the
    /// deadline if a reachable host is still applying the change.
    pub(super) async fn check(
        &mut self,
        session: &Session,
        overview: &Overview,
        hooks: &[HookResult],
    ) -> bool {
        // Extend the deadline well before it expires, so that one failed poll does not end the wait.
        let needs_extension = self.timeout.is_none() && self.remaining() < EXTENSION;
        if needs_extension && has_running_step(overview, hooks, self.last_progress.elapsed()) {
            self.end = Instant::now() + 2 * EXTENSION;
        } else if needs_extension && !list_running_turns(overview).is_empty() {
            let reports = match timeout(RESPONSE_TIMEOUT, session.client.read_fleet()).await {
                Ok(Ok(view)) => view.hosts,
                Ok(Err(_)) | Err(_) => Vec::new(),
            };
            if has_live_turn(overview, &reports, self.last_progress.elapsed()) {
                self.end = Instant::now() + 2 * EXTENSION;
            }
        }

        self.remaining().is_zero()
    }

    /// Returns the timeout message, worded to follow "the rollout is".
    pub(crate) fn describe(&self) -> String {
        match self.timeout {
            Some(timeout) => format!("not complete after {} s", timeout.as_secs_f64()),
            None => format!(
                "not complete, and has made no progress for {} s",
                self.last_progress.elapsed().as_secs()
            ),
        }
    }
}

/// Returns whether `etcdctl` should keep waiting, because a hook is in a step that has its own
/// timeout. `idle` is the time since the last progress.
fn has_running_step(overview: &Overview, hooks: &[HookResult], idle: Duration) -> bool {
    // Look for a hook that is applying or rolling back a change outside any rollout.
    let is_running = hooks
        .iter()
        .filter(|hook| find_participant(overview, hook).is_none())
        .any(|hook| matches!(hook.stage, HookStage::Changing | HookStage::RollingBack));
    // Also look for a hook that has applied the change, but whose service the leader has yet to
    // confirm as healthy.
    let is_observed = hooks.iter().any(|hook| hook.stage == HookStage::Observing);

    is_running || (is_observed && idle < UNOBSERVED_TURN_LIMIT)
}

/// Returns whether any rollout turn is held by a hook whose process is still alive. `idle` is the
/// time since the last progress.
///
/// A hook without a status report is assumed to be alive until `idle` reaches
/// [`UNOBSERVED_TURN_LIMIT`].
fn has_live_turn(overview: &Overview, reports: &[Host], idle: Duration) -> bool {
    let trusts_records = idle < UNOBSERVED_TURN_LIMIT;
    list_running_turns(overview)
        .iter()
        .any(|(host, hook)| is_hook_alive(reports, host, hook).unwrap_or(trusts_records))
}

/// Lists the running turns as (host name, hook name), except those that are known to be stuck.
fn list_running_turns(overview: &Overview) -> Vec<(String, String)> {
    let mut turns = Vec::new();

    for rollout in &overview.rollouts {
        let waits = list_waiting_hooks(rollout);
        let running = rollout
            .hosts
            .iter()
            .filter(|host| matches!(host.phase, Phase::Changing | Phase::RollingBack))
            .filter(|host| !host.is_drained && host.waits_for.is_none())
            .map(|host| (host.name.as_str(), rollout.group.hook.as_str()));
        // Also count the turns that this rollout's hosts are waiting for, even in other rollouts.
        let awaited = waits.iter().filter_map(Waiters::awaited_turn);

        for (host, hook) in running.chain(awaited) {
            let is_stuck = waits
                .iter()
                .any(|waiters| waiters.is_stuck() && waiters.waits_for(host));
            if !is_stuck {
                turns.push((host.to_owned(), hook.to_owned()));
            }
        }
    }
    turns
}

/// Returns whether a hook's process is running according to its host's report, or `None` if no report mentions it.
fn is_hook_alive(reports: &[Host], host: &str, hook: &str) -> Option<bool> {
    let report = reports.iter().find(|report| report.name == host)?;
    if matches!(report.state, Presence::Silent | Presence::Revoked) {
        return Some(false);
    }

    let item = report.items.hooks.iter().find(|item| item.name == hook)?;
    Some(item.state != DEAD && item.state != NOT_RUNNING)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use oxetcd_fleet::report::view::Role;
    use oxetcd_fleet::report::{Item, Level};

    use super::*;

    const TEN_MINUTES: Duration = Duration::from_secs(600);
    const ONE_DAY: Duration = Duration::from_secs(86_400);

    /// Returns a rollout of the hook `app` in which w1 has this phase, and w2 waits.
    fn list_rollout(phase: &str, obstacle: &Value, is_stuck: bool) -> Overview {
        let host = |name: &str, phase: &str| json!({"name": name, "phase": phase, "index": 1, "state": "a", "hasTurn": phase == "changing", "recursive": true});
        let mut waiter = host("w2", "waiting");
        waiter["waitsFor"] = obstacle.clone();
        waiter["blocker"] = json!({"isStuck": is_stuck});

        let rollout = json!({"api": "v2", "key": "/a", "hook": "app", "atOnce": 1, "hosts": [host("w1", phase), waiter]});
        serde_json::from_value(json!({"revision": 1, "drains": [], "rollouts": [rollout]}))
            .expect("valid JSON")
    }

    fn report(presence: Presence, hook: &str, state: &str) -> [Host; 1] {
        let mut host = Host::new("w1", Role::Worker);
        host.state = presence;
        host.items.hooks.push(Item::new(hook, state, Level::Ok));
        [host]
    }

    #[test]
    fn a_turn_is_live_while_its_host_reports_a_running_hook() {
        let overview = list_rollout("changing", &json!({"kind": "busy", "host": "w1"}), false);
        let running = report(Presence::Reporting, "app", "running");
        assert!(has_live_turn(&overview, &running, ONE_DAY));

        for reports in [
            report(Presence::Silent, "app", "running"),
            report(Presence::Reporting, "app", "dead"),
            report(Presence::Reporting, "app", "not running"),
        ] {
            assert!(!has_live_turn(&overview, &reports, TEN_MINUTES));
        }
    }

    #[test]
    fn without_reports_a_turn_counts_for_a_limited_time_unless_it_is_stuck() {
        let busy = json!({"kind": "busy", "host": "w1"});
        let running = list_rollout("changing", &busy, false);
        assert!(has_live_turn(&running, &[], TEN_MINUTES));
        assert!(!has_live_turn(&running, &[], ONE_DAY));

        let stuck = list_rollout("changing", &busy, true);
        assert!(!has_live_turn(&stuck, &[], TEN_MINUTES));
    }

    #[test]
    fn the_awaited_turn_of_another_hook_counts() {
        let reports = report(Presence::Reporting, "db", "running");
        for (cause, is_live) in [("turn", true), ("broken", false)] {
            let out = json!({"kind": "out", "host": "w1", "cause": {"kind": cause, "hook": "db"}});
            let overview = list_rollout("applied", &out, false);
            assert_eq!(has_live_turn(&overview, &reports, TEN_MINUTES), is_live);
        }
    }

    #[test]
    fn a_step_outside_a_rollout_counts_while_it_runs() {
        let overview = list_rollout("changing", &Value::Null, false);

        for (name, stage, is_running) in [
            ("lb", "changing", true),
            ("lb", "rolling-back", true),
            ("lb", "waiting", false),
            ("lb", "failed", false),
            // A turn stays `changing` when its host dies.
            ("app", "changing", false),
        ] {
            let hook =
                json!({"host": "w1", "api": "v2", "key": "/a", "hook": name, "stage": stage});
            let hooks = [serde_json::from_value(hook).expect("valid JSON")];
            assert_eq!(has_running_step(&overview, &hooks, ONE_DAY), is_running);
        }
    }

    #[test]
    fn progress_postpones_only_the_default_deadline() {
        for (timeout, is_over) in [(None, false), (Some(TEN_MINUTES), true)] {
            let mut deadline = WaitDeadline::new(timeout);
            deadline.end = Instant::now();

            deadline.note_progress();
            assert_eq!(deadline.remaining().is_zero(), is_over);
        }
    }
}
