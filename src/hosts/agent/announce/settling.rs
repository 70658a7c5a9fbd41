//! Waits for load balancers to catch up after the announced key is written or removed.
//!
//! The wait lasts until `--stop-delay` has passed and all *followers* have applied the change. A
//! follower is a hook that reads the key, typically to configure a load balancer. [`super::delays`]
//! has the cases in which the stop delay is skipped.

use std::cell::Cell;
use std::future::pending;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use oxetcd_client::Client;
use oxetcd_client::fleet::FleetError;
use oxetcd_fleet::report::{Audience, FollowerProgress, PendingFollower};
use oxetcd_system::host::stderr;

use super::delays::{AnnouncerKind, Transition};
use super::keyspace::Entry;
use super::status::{AnnouncerStatus, describe_follower};

/// The maximum time to wait, after announcing a key, until the hooks that watch the key have
/// applied it. These are typically the hooks of load balancers.
const RETURN_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum time that a stopping announcer waits until the hooks that watch its key have applied
/// the key's removal. Without a limit this could deadlock: a hook may run `systemctl reload`, and
/// systemd may queue that job behind the announcer's stop job.
pub(super) const FOLLOWER_STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The timeout for asking a member which hooks have not yet applied a change of the announced key.
/// A healthy member responds within a second.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

const RETRY_AFTER: Duration = Duration::from_millis(250);

#[derive(Clone, Copy)]
struct UnsettledChange {
    transition: Transition,
    /// The index or revision at which the announced key changed. The announcer waits until the
    /// hooks that watch the key have reached this index.
    index: u64,
    made_at: Instant,
}

/// The state for waiting until load balancers have applied the latest write or removal of the
/// announced key.
pub(super) struct Settling<'a> {
    client: &'a Client,
    entry: Entry<'a>,
    kind: AnnouncerKind,
    status: &'a AnnouncerStatus<'a>,
    change: watch::Sender<Option<UnsettledChange>>,
    /// The start of the wait for load balancers, from which [`FOLLOWER_STOP_TIMEOUT`] is measured.
    ///
    /// It is reset when the announced key changes. It is also reset while the cluster cannot report
    /// the load balancers' progress, so that an outage does not use up the timeout.
    follower_wait_started: Cell<Instant>,
    /// Whether the announcer has stopped waiting for load balancers' hooks to apply the key change.
    /// Only the `stop-delay` is then left to wait for.
    is_confirmed: Cell<bool>,
    /// Whether the announcer is waiting only for hooks that are failing. If so, `wait_before_exit`
    /// gives up on them.
    is_stuck: watch::Sender<bool>,
}

impl<'a> Settling<'a> {
    pub(super) fn new(
        client: &'a Client,
        entry: Entry<'a>,
        kind: AnnouncerKind,
        status: &'a AnnouncerStatus<'a>,
    ) -> Self {
        Self {
            client,
            entry,
            kind,
            status,
            change: watch::Sender::new(None),
            follower_wait_started: Cell::new(Instant::now()),
            is_confirmed: Cell::new(false),
            is_stuck: watch::Sender::new(false),
        }
    }

    /// Starts waiting for load balancers to catch up after the announced key was written or
    /// removed. `index` is the store index or revision of that change. Replaces any earlier wait.
    pub(super) fn begin(&self, transition: Transition, index: u64) {
        if self.kind == AnnouncerKind::Fact {
            return;
        }

        let made_at = Instant::now();
        self.follower_wait_started.set(made_at);
        self.is_confirmed.set(false);
        self.is_stuck.send_replace(false);
        self.change.send_replace(Some(UnsettledChange {
            transition,
            index,
            made_at,
        }));
        self.status.set_settling(true);
    }

    pub(super) fn end(&self) {
        self.change.send_replace(None);
        self.status.set_settling(false);
    }

    pub(super) fn is_pending(&self) -> bool {
        self.change.borrow().is_some()
    }

    /// After each write or removal of the service's key, waits for load balancers to apply it, and
    /// then updates the announcer's status. Never returns.
    pub(super) async fn run<T>(&self) -> T {
        let mut changes = self.change.subscribe();
        loop {
            let change = *changes.borrow_and_update();
            tokio::select! {
                // Check for a new change first. If both branches were ready and `settle` won, `end`
                // would mark the new change as applied, although the load balancers have applied
                // only the previous change.
                biased;
                _ = changes.changed() => {}
                () = self.settle(change) => self.end(),
            }
        }
    }

    /// Gives load balancers time to drop this instance before the announcer exits. `limit` bounds
    /// the wait for their hooks, but not the configured `stop-delay`.
    pub(super) async fn wait_before_exit(&self, limit: Duration) {
        let Some(change) = *self.change.borrow() else {
            return;
        };

        // Wait until each hook that watches the key, typically for a load balancer, has applied the
        // key's removal. Stop waiting if all remaining hooks are failing.
        let mut changes = self.change.subscribe();
        let mut is_stuck = self.is_stuck.subscribe();
        tokio::select! {
            _ = changes.wait_for(Option::is_none) => {}
            _ = is_stuck.wait_for(|is_stuck| *is_stuck) => {}
            _ = timeout(limit, self.wait_for_stop_timeout()) => {}
        }
        let delay_end = change.made_at + self.entry.stop_delay;
        let _ = timeout_at(delay_end, changes.wait_for(Option::is_none)).await;

        if !self.is_confirmed.get() && !limit.is_zero() {
            self.warn_of_follower("removal");
        }
    }

    async fn wait_for_stop_timeout(&self) {
        while self.follower_wait_started.get().elapsed() < FOLLOWER_STOP_TIMEOUT {
            sleep_until(self.follower_wait_started.get() + FOLLOWER_STOP_TIMEOUT).await;
        }
    }

    async fn settle(&self, change: Option<UnsettledChange>) {
        let Some(change) = change else {
            return pending().await;
        };

        let confirming = self.wait_for_followers(change);
        let audience = if change.transition == Transition::Withdrawal {
            confirming.await
        } else if let Ok(audience) = timeout_at(change.made_at + RETURN_TIMEOUT, confirming).await {
            audience
        } else {
            self.warn_of_follower("announcement");
            Audience::Other
        };

        self.is_confirmed.set(true);
        self.status.set_awaited(None);

        let delays = self
            .kind
            .choose_delays(change.transition, audience, self.entry.stop_delay);
        sleep(delays.after_confirmation).await;
        sleep_until(change.made_at + delays.after_change).await;
    }

    /// Waits until the followers have applied `change`, and returns their kind.
    async fn wait_for_followers(&self, change: UnsettledChange) -> Audience {
        while let Some(progress) = self.fetch_progress(change.index).await {
            let is_complete = match change.transition {
                Transition::Return => progress.is_confirmed_or_failing(),
                Transition::Withdrawal => progress.is_confirmed(),
            };
            if is_complete {
                return progress.audience;
            }

            let has_delay_passed = change.made_at.elapsed() >= self.entry.stop_delay;
            let awaited = select_awaited(&progress, has_delay_passed);
            self.is_stuck
                .send_replace(awaited.is_some_and(|follower| follower.is_failing));
            self.status.set_awaited(awaited.cloned());
        }
        Audience::Other
    }

    /// Asks a member whether the hooks that watch the announced key have applied its change at
    /// `index`. Retries until a member responds.
    ///
    /// Returns `None` if the request is unsupported or denied. The announcer then waits only for
    /// its configured stop delay.
    async fn fetch_progress(&self, index: u64) -> Option<FollowerProgress> {
        let Entry { api, key, .. } = self.entry;
        loop {
            match timeout(
                REQUEST_TIMEOUT,
                self.client.wait_for_followers(api, key, index),
            )
            .await
            {
                Ok(Ok(progress)) => {
                    // The cluster itself limits the wait for an absent follower.
                    let awaits_absent = progress.pending.iter().any(|follower| follower.is_absent);
                    if progress.lacks_reports || awaits_absent {
                        self.follower_wait_started.set(Instant::now());
                    }
                    return Some(progress);
                }
                Ok(Err(FleetError::Unsupported | FleetError::Denied)) => return None,
                Ok(Err(_)) => {}
                Err(_) => self.client.prefer_next(),
            }

            self.follower_wait_started.set(Instant::now());
            sleep(RETRY_AFTER).await;
        }
    }

    fn warn_of_follower(&self, change: &str) {
        let awaited = self.status.awaited();
        let subject = awaited
            .as_ref()
            .map_or_else(|| String::from("the cluster"), describe_follower);
        stderr::line(format_args!(
            "warning: {subject} has not confirmed the {change} of {}; continuing without it",
            self.entry.key
        ));
    }
}

/// Picks the hook to name in the announcer's "waiting for ..." status, from those that have not yet
/// applied the announcement or withdrawal.
///
/// Picks a failing hook only if there is nothing else to wait for. Drains, reboots and rollouts
/// rely on this order: a failing hook in the status tells them that all working hooks are done.
pub fn select_awaited(
    progress: &FollowerProgress,
    has_delay_passed: bool,
) -> Option<&PendingFollower> {
    if has_delay_passed && progress.is_confirmed_or_failing() {
        return progress.pending.first();
    }

    progress
        .pending
        .iter()
        .find(|follower| !follower.is_failing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_follower_is_reported_only_when_nothing_else_is_awaited() {
        for (hosts, lacks_reports, has_delay_passed, expected) in [
            (&["failing", "slow"][..], false, true, Some("slow")),
            (&["failing"], false, false, None),
            (&["failing"], true, true, None),
            (&["failing"], false, true, Some("failing")),
        ] {
            let pending = hosts.iter().map(|host| PendingFollower {
                host: host.to_string(),
                hook: String::from("nginx"),
                is_failing: *host == "failing",
                is_absent: false,
            });
            let progress = FollowerProgress {
                pending: pending.collect(),
                lacks_reports,
                audience: Audience::Other,
            };

            let awaited = select_awaited(&progress, has_delay_passed);
            assert_eq!(awaited.map(|follower| follower.host.as_str()), expected);
        }
    }
}
