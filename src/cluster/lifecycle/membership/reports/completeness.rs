//! Whether this member has been available for long enough that a missing report says something about its host.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_fleet::report::table::SILENCE;
use oxetcd_store::Store;

use super::names::STANDBY_DELAY;
use super::{Reports, lock};

/// The time between two checks for a leader.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time without a successful check after which this member was cut off or suspended.
const OUTAGE: Duration = Duration::from_secs(3);

/// The pause between the first attempts to get the reports of the other members.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A period in which this member has run and has had a leader.
#[derive(Clone, Copy)]
pub(super) struct Availability {
    since: Instant,
    checked: Instant,
}

impl Reports {
    /// Asks the other members until all have responded. Otherwise a quick rolling restart would lose the last report of a dead
    /// host.
    pub(super) async fn gather_after_start(&self) {
        // The list of members is empty until the log has been applied.
        while self.list_others().is_empty() || !self.gather().await.is_empty() {
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns the ID of this member's cluster, as hosts see it.
    pub fn find_cluster_id(&self) -> Option<String> {
        Some(self.local.cluster?.to_short())
    }

    /// Returns whether this member has started so recently that it may not know all running hosts.
    pub fn may_lack_hosts(&self, store: &Store) -> bool {
        let uptime = self.led_since.get().map(Instant::elapsed);
        let uptime = uptime.unwrap_or_default();
        if uptime >= SILENCE {
            return false;
        }

        // No record names standbys, or workers that are not enrolled, so they get a fixed time to report.
        if uptime < STANDBY_DELAY {
            return true;
        }

        let workers = store
            .hosts()
            .iter()
            .filter(|(_, host)| host.is_valid_worker())
            .map(|(name, _)| name);
        let mut expected = store.members().map(|member| &member.name).chain(workers);
        let table = self.lock_current_table();
        expected.any(|name| table.find_digest(name).is_none())
    }

    /// Returns whether this member has been available for as long as it takes a host to become silent.
    pub fn can_judge_silence(&self) -> bool {
        self.find_available_since()
            .is_some_and(|since| since.elapsed() >= SILENCE)
    }

    /// Keeps the period of availability current. Never returns.
    pub(super) async fn track_availability(&self) {
        loop {
            if self.handle.applied().raft_status.leader.is_some() {
                let checked = Instant::now();
                let since = self.find_available_since().unwrap_or(checked);
                *lock(&self.availability) = Some(Availability { since, checked });
            }
            wait_for_tick(CHECK_INTERVAL).await;
        }
    }

    fn find_available_since(&self) -> Option<Instant> {
        let period = (*lock(&self.availability))?;
        (period.checked.elapsed() < OUTAGE).then_some(period.since)
    }
}
