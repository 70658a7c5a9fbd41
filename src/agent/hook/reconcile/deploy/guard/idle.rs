//! Lets an up-to-date hook with `rollout` long-poll the cluster instead of reporting periodically.
//! The hook reports again only if the cluster's response may have changed.

use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use super::Guard;
use crate::agent::hook::sleep_until;
use crate::agent::services::list_reported;
use crate::client::report::read_own_report;
use crate::fleet::rollout::{Gap, QueueStatus};

/// The timeout of an idle watch. It exceeds the 10 minutes after which a member responds anyway.
const WATCH_TIMEOUT: Duration = Duration::from_secs(605);

/// The interval for checking whether this host's services have changed since the hook last reported them.
const SERVICES_INTERVAL: Duration = Duration::from_secs(30);

/// The minimum time from the start of a watch until its failure is reported, which prevents a busy retry loop.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// The reason why a wait has ended.
enum Wakeup {
    Due,
    News(Box<QueueStatus>),
    Failed,
}

impl Guard {
    /// Waits for the deadline or for a turn update, and passes an update to the state machine. Cancel safe.
    pub(super) async fn wait_for_queue_status(&mut self, until: Option<Instant>) {
        let services = self.turn.reported_services.take();
        let wakeup = match services {
            Some(services) if self.is_idle_until(until) => tokio::select! {
                wakeup = self.watch_while_idle() => wakeup,
                () = self.wait_for_other_services(&services) => Wakeup::Due,
            },
            Some(_) | None => tokio::select! {
                () = sleep_until(until) => Wakeup::Due,
                news = self.watch_turn() => news.map(Box::new).map_or(Wakeup::Failed, Wakeup::News),
            },
        };

        match wakeup {
            Wakeup::Due => {}
            Wakeup::News(news) => self.machine.hear(*news, Instant::now()),
            Wakeup::Failed => self.machine.repeat(Instant::now()),
        }
    }

    fn is_idle_until(&self, until: Option<Instant>) -> bool {
        // Use the long watch only through a local daemon. Without a daemon, nothing ends the watch if the member fails.
        let has_daemon = !self.attempt.client.local_daemon().endpoints().is_empty();

        // Keep sending periodic reports if the hook may read only some of its keys, because each
        // report makes the members check for unreadable keys.
        let gap = self.prepared.as_ref().and_then(|prepared| prepared.gap);
        let reads_all = matches!(gap, None | Some(Gap::Key));

        has_daemon && reads_all && until.is_some_and(|time| self.machine.only_repeats_at(time))
    }

    /// Long-polls for a turn update. Members up to 0.3.0 end the poll after 30 s, so they still get periodic reports.
    async fn watch_while_idle(&self) -> Wakeup {
        let Some((registration, known)) = self.registration.as_ref().zip(self.machine.news())
        else {
            return Wakeup::Due;
        };

        // Omit `proven`, a digest of key values, because it would appear in the URL and a proxy may log it.
        let known = QueueStatus {
            proven: None,
            ..known.clone()
        };
        let earliest = Instant::now() + FAILURE_PAUSE;
        let watching = self
            .attempt
            .client
            .watch_idle_turn(&registration.group, &known);

        match timeout(WATCH_TIMEOUT, Box::pin(watching)).await {
            Ok(Ok(news)) if news.differs_from(&known) => Wakeup::News(Box::new(news)),
            Ok(Ok(_)) => Wakeup::Due,
            Ok(Err(_)) | Err(_) => {
                sleep_until(Some(earliest)).await;
                Wakeup::Failed
            }
        }
    }

    async fn wait_for_other_services(&self, reported: &[String]) {
        loop {
            sleep(SERVICES_INTERVAL).await;
            if Box::pin(self.list_own_services())
                .await
                .is_some_and(|keys| keys != reported)
            {
                return;
            }
        }
    }

    /// Returns the keys of the services that the local daemon reports, or `None` if the daemon does
    /// not respond.
    pub(super) async fn list_own_services(&self) -> Option<Vec<String>> {
        let report = read_own_report(&self.attempt.client).await.ok()?;
        let services = list_reported(&report).into_iter();
        Some(services.map(|service| service.key).collect())
    }
}
