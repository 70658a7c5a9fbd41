//! Avoids needless requests while a hook with `rollout` has nothing to apply.
//!
//! A hook normally reports its state to the cluster periodically, and learns the rollout's status
//! from the response. An idle hook long-polls instead, and reports again only when the response may
//! have changed.

use std::time::{Duration, Instant};

use tokio::time::timeout;

use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_client::Client;
use oxetcd_fleet::rollout::{Gap, Group, QueueStatus, to_idle_interval};
use oxetcd_rollout::host::deployer::Deployer;

use super::turn::{TurnContext, list_own_services};
use crate::hook::record::registration::Registration;
use crate::hook::render::prepare::Prepared;
use crate::hook::sleep_until;

/// The timeout of a long poll for this host's turn. It must exceed 30 s, because a member waits
/// that long before responding that nothing has changed.
const WATCH_TIMEOUT: Duration = Duration::from_secs(35);

/// The time by which the timeout of an idle hook's long poll exceeds the member's own limit.
const WATCH_MARGIN: Duration = Duration::from_secs(5);

/// The interval for checking whether this host's services have changed since the hook last reported them.
const SERVICES_INTERVAL: Duration = Duration::from_secs(30);

/// The minimum time from the start of a long poll without news until the hook's next request. It
/// prevents a busy loop if the poll fails immediately.
const WATCH_PAUSE: Duration = Duration::from_secs(1);

/// The reason why an idle hook stopped waiting for an update from the rollout queue.
enum Wakeup {
    Due,
    StatusChanged(Box<QueueStatus>),
    Failed,
}

impl TurnContext {
    /// Waits until the deadline `until`, or until this host's status in the rollout queue changes.
    /// Passes any new status to the state machine. This is cancel-safe.
    pub(super) async fn wait_for_queue_status(
        &mut self,
        client: &Client,
        deployer: &mut Deployer,
        prepared: Option<&Prepared>,
        until: Option<Instant>,
        has_outage: bool,
    ) {
        let services = self.reported_services.take();

        // A hook waits in short steps for an outage to end. A new poll for each step would keep
        // overloaded members from recovering.
        let is_short = until.is_some_and(|time| time < Instant::now() + WATCH_PAUSE);
        if has_outage && is_short {
            sleep_until(until).await;
            return;
        }

        // A hook has no status to watch until the cluster has responded to one of its steps.
        let (Some(Registration { group, .. }), Some(known)) =
            (&self.registration, deployer.machine().queue_status())
        else {
            return sleep_until(until).await;
        };
        // Omit the digests of possibly secret values. The status is sent in the URL, which a
        // proxy could log.
        let known = QueueStatus {
            proven: None,
            last_good: None,
            ..known.clone()
        };

        let is_idle = until.is_some_and(|time| deployer.machine().is_only_resend_due_at(time));
        let wakeup = match services {
            Some(services) if is_idle && may_idle(client, prepared) => {
                let poll = Box::pin(client.watch_idle_turn(group, &known));
                let limit = to_idle_interval(self.notify.count_hooks()) + WATCH_MARGIN;
                tokio::select! {
                    wakeup = await_poll(poll, limit, &known) => wakeup,
                    () = wait_for_other_services(client, &services) => Wakeup::Due,
                }
            }
            Some(_) | None => tokio::select! {
                () = sleep_until(until) => Wakeup::Due,
                wakeup = watch_turn(client, group, &known) => wakeup,
            },
        };

        match wakeup {
            Wakeup::Due => {}
            Wakeup::StatusChanged(status) => deployer.hear(Some(*status), Instant::now()),
            Wakeup::Failed => deployer.hear(None, Instant::now()),
        }
    }
}

fn may_idle(client: &Client, prepared: Option<&Prepared>) -> bool {
    // An idle hook relies on a long poll, which could hang if the member that serves it fails.
    // Require a connection through the local daemon, because the daemon ends the poll in that
    // case.
    let has_daemon = !client.local_daemon().endpoints().is_empty();

    // Do not go idle if the hook could miss key changes for lack of read permission. Such a
    // hook must keep reporting its state periodically, because each report makes the member
    // check for keys that the hook cannot see.
    let gap = prepared.and_then(|prepared| prepared.gap);
    let reads_all = matches!(gap, None | Some(Gap::Key));

    has_daemon && reads_all
}

/// Long-polls until this host's status in the rollout queue changes, or a poll fails.
async fn watch_turn(client: &Client, group: &Group, known: &QueueStatus) -> Wakeup {
    loop {
        let earliest = Instant::now() + WATCH_PAUSE;
        let poll = Box::pin(client.watch_turn(Some(group), known));
        let wakeup = await_poll(poll, WATCH_TIMEOUT, known).await;
        if !matches!(wakeup, Wakeup::Due) {
            return wakeup;
        }
        sleep_until(Some(earliest)).await;
    }
}

/// Awaits one long poll for a status other than `known`.
///
/// If the member ends the poll without a change, returns `Wakeup::Due`, so that an idle hook
/// reports again that it is up to date.
async fn await_poll<E>(
    poll: impl Future<Output = Result<QueueStatus, E>>,
    limit: Duration,
    known: &QueueStatus,
) -> Wakeup {
    let earliest = Instant::now() + WATCH_PAUSE;
    match timeout(limit, poll).await {
        Ok(Ok(status)) if status.differs_from(known) => Wakeup::StatusChanged(Box::new(status)),
        Ok(Ok(_)) => Wakeup::Due,
        Ok(Err(_)) | Err(_) => {
            sleep_until(Some(earliest)).await;
            Wakeup::Failed
        }
    }
}

async fn wait_for_other_services(client: &Client, reported: &[String]) {
    loop {
        wait_for_tick(SERVICES_INTERVAL).await;
        if Box::pin(list_own_services(client))
            .await
            .is_some_and(|keys| keys != reported)
        {
            return;
        }
    }
}
