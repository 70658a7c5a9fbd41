//! Name conflicts in the reports: standbys, copies of a daemon, and hosts that are refused.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use oxetcd_fleet::report::RefusedHost;
use oxetcd_fleet::report::instance::Instance;
use oxetcd_replication::transport::timeouts::scaled;

use super::{Query, Reports, TIMEOUT, lock};

/// The time in which a running standby finds a new leader and reports to it.
pub(super) const STANDBY_DELAY: Duration = Duration::from_secs(3);

/// The interval at which a member that has just started looks for its leader.
const LEADER_INTERVAL: Duration = Duration::from_millis(100);

impl Reports {
    /// Records that a daemon runs. The caller has checked its name.
    pub fn hear(&self, host: &str, instance: Option<Instance>) {
        if let Some(Instance { id, .. }) = instance {
            lock(&self.sightings).hear(host, id, Instant::now());
        }
    }

    /// Returns whether several daemons report under a name.
    pub fn is_contested(&self, host: &str) -> bool {
        self.lock_table().is_contested(host, Instant::now())
    }

    /// Returns whether several daemons were reporting when an instance was last heard, or have reported since. Returns none
    /// if that instance is unknown. Call [`Self::has_ended`] first, which asks the other members.
    pub fn had_copy(&self, host: &str, id: u64) -> Option<bool> {
        let last_heard = lock(&self.sightings).find_heard(host, id)?;
        Some(self.lock_table().is_contested(host, last_heard))
    }

    /// Returns whether an instance is silent at all members, and was so when another one with this uptime started.
    pub async fn has_ended(&self, host: &str, id: u64, uptime: Duration) -> bool {
        let now = Instant::now();
        let query = Query::Instance(host.to_owned(), id);
        let asked = self.list_others().into_iter().map(async |member| {
            // A member that is down must not use up the time of the hook's request.
            let response = timeout(
                scaled(TIMEOUT / 2),
                self.ask::<Option<u64>>(&member, &query),
            );
            let (age, asked) = response.await.ok()?.ok()?;
            asked.checked_sub(Duration::from_millis(age?))
        });
        let heard = join_all(asked).await.into_iter().flatten().max();
        let mut sightings = lock(&self.sightings);
        if let Some(time) = heard {
            sightings.hear(host, id, time);
        }
        sightings.has_ended(host, id, uptime, now)
    }

    /// Returns whether a standby has reported under a name within this time.
    pub async fn has_standby(&self, name: &str, within: Duration) -> bool {
        let is_listed = || self.lock_table().has_standby(name, within, Instant::now());
        if !is_listed() {
            let _ = timeout(scaled(TIMEOUT / 2), self.gather()).await;
        }
        is_listed()
    }

    /// Waits until the standbys have had the time to report, since a restart of all members loses their names.
    pub async fn wait_for_standbys(&self) {
        let is_full = {
            let applied = self.handle.applied();
            applied.store.members().count() as u64 >= applied.settings().active_size()
        };
        if is_full {
            let since = self.led_since.get_or_init(Instant::now);
            sleep(STANDBY_DELAY.saturating_sub(since.elapsed())).await;
        }
    }

    /// Returns once this member has had a leader, and notes that time.
    pub(super) async fn note_first_leader(&self) {
        while self.handle.applied().raft_status.leader.is_none() {
            sleep(LEADER_INTERVAL).await;
        }
        self.led_since.get_or_init(Instant::now);
    }

    /// Shows a refused host in the report of this member, until it is accepted or gives up. `id` tells namesakes apart.
    pub fn set_refused(&self, id: u64, host: Option<RefusedHost>) {
        if let Some(own) = &self.own {
            own.set_refused(id, host);
        }
    }
}
