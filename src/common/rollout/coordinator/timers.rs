//! The timers of the coordinator. Each measures how long a condition has held, and lives only on the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use oxetcd_fleet::rollout::Group;

/// A condition whose duration the coordinator measures. A variant's first string is a host name,
/// and any further strings are announced service keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// The rollout and drain records are being migrated from the format of cluster version 5.
    Migrating,
    /// A host has stopped reporting.
    Silent(String),
    /// A host has stopped reporting during its turn.
    SilentTurn(Group, String),
    /// A follower is stopped or silent. The second field is the name of its hook.
    FollowerAway(String, String),
    /// An instance's key exists, but its announcer is missing from the host reports.
    Unreported(String, String),
    /// An instance was stopped deliberately. The coordinator stops tracking the instance if this
    /// lasts for `STOP_GRACE` while its host is neither taking a turn nor rebooting.
    Stopped(String, String),
    /// An instance is announced at the same time as another instance of its service. An overlap
    /// that lasts longer than a health check period is evidence that the service is redundant.
    Overlapping(String, String),
    /// A single-host service, such as a database primary, and another service are both healthy on
    /// one host. If this lasts long enough, they are known to coexist, so a later promotion to
    /// primary does not excuse a stop of the other service.
    ///
    /// The fields are the host, the single-host service's key and the other service's key.
    Companion(String, String, String),
    /// A host seems to be in the middle of a promotion after applying a change. For example, its
    /// replica service has stopped, but its primary service is not announced yet. The rollout waits
    /// up to `PROMOTION_LIMIT` for the new service.
    Promotion(Group, String),
    /// A host has resumed a service that it stopped when it was promoted. For example, a database
    /// primary has become a replica again.
    Regained(String, String),
    /// A service went down after its host applied a change, or has not been announced again since
    /// the change.
    Lost(Group, String),
    /// The service of [`Timer::Lost`] is down on hosts without the change too.
    SharedLoss(Group, String),
    /// A service that went down after its host applied the change is healthy again.
    Recovered(Group, String),
    /// A host has taken over a role, such as database primary, after applying the change.
    /// Monitoring of that role starts once this timer exceeds one health check period.
    NewRole(Group, String),
    /// A host has applied the change, but its health is unknown.
    Uncertain(Group, String),
    /// The rollout has continued without a failed host, which has not recovered yet. The host may
    /// retry the change once this timer reaches `RETRY_INTERVAL`.
    SetAside(Group, String),
    /// No host in this rollout is applying a change or waiting for a turn. After `QUIET_LIMIT`, the
    /// rollout ends even if some hosts have not applied the change.
    Quiet(Group),
    /// The rollout waits for new results of the check `primary`, since this revision of the records.
    PrimaryDoubted(Group, u64),
    /// A host's drain has ended, but its services have not been announced again.
    Returning(String),
    /// All hooks are done with the key change that has this ID, including any monitoring or
    /// rollback.
    Finished(u64),
    /// The key change with this ID is making no progress. It is waiting only for hosts that have
    /// stopped reporting, or for services that are not known to be healthy.
    Stalled(u64),
    /// A service is down that was healthy when the key change with this ID began.
    Victim(u64),
    /// A host has failed with the key change that has this ID, but its report predates that attempt.
    LateReport(u64),
}

/// The coordinator's running timers, each of which measures how long a condition has held.
///
/// Reading a timer starts it. Keep reading it for as long as its condition holds, because
/// `stop_unused` discards unread timers.
#[derive(Debug, Default)]
pub(super) struct Timers {
    now: Duration,
    running: BTreeMap<Timer, RunningTimer>,
}

#[derive(Debug)]
struct RunningTimer {
    started: Duration,
    /// The announced key's expiry deadline when the timer started, used to detect a renewal.
    deadline: Option<u64>,
    was_read: bool,
}

impl Timers {
    pub(super) fn set_time(&mut self, now: Duration) {
        self.now = now;
    }

    /// Returns how long `timer` has been running. If it is not running, starts it and returns zero.
    pub(super) fn elapsed(&mut self, timer: Timer) -> Duration {
        let now = self.now;
        now.saturating_sub(self.read(timer).started)
    }

    /// Returns whether a key's TTL was renewed while `timer` was running. The first call stores the
    /// key's expiry time `deadline`, and later calls check whether it has changed.
    pub(super) fn was_renewed(&mut self, timer: Timer, deadline: u64) -> bool {
        *self.read(timer).deadline.get_or_insert(deadline) != deadline
    }

    pub(super) fn is_running(&self, timer: &Timer) -> bool {
        self.running.contains_key(timer)
    }

    pub(super) fn stop(&mut self, timer: &Timer) {
        self.running.remove(timer);
    }

    /// Keeps the selected timers running, because their conditions are not examined this time.
    pub(super) fn keep(&mut self, is_selected: impl Fn(&Timer) -> bool) {
        for (timer, running) in &mut self.running {
            running.was_read |= is_selected(timer);
        }
    }

    /// Stops the timers that were not read since the last call. A timer is read only while its
    /// condition holds, so an unread timer is obsolete.
    pub(super) fn stop_unused(&mut self) {
        self.running
            .retain(|_, timer| std::mem::take(&mut timer.was_read));
    }

    fn read(&mut self, timer: Timer) -> &mut RunningTimer {
        let new = RunningTimer {
            started: self.now,
            deadline: None,
            was_read: true,
        };
        let running = self.running.entry(timer).or_insert(new);
        running.was_read = true;
        running
    }
}
