//! The timers of the coordinator. Each measures how long a condition has held, and lives only on the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::fleet::rollout::Group;

/// A condition whose duration the coordinator measures. String fields hold a host name, followed by any instance keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// The records are being migrated from cluster version 5.
    Migrating,
    /// A host has stopped reporting.
    Silent(String),
    /// An instance's key exists, but its announcer is missing from the host reports.
    Unreported(String, String),
    /// An instance is stopped deliberately.
    Stopped(String, String),
    /// An instance is announced at the same time as another instance of its service.
    Overlapping(String, String),
    /// A host announces a role that only one host can hold, such as database primary, together with
    /// another service. The fields are the host, the role's key and the other service's key.
    Companion(String, String, String),
    /// A service stopped after its host applied a change. The cause may be a promotion of the host,
    /// such as from replica to primary.
    Promotion(Group, String),
    /// A host again announces a service that it gave up when it was promoted, as when a database
    /// primary becomes a replica again.
    Regained(String, String),
    /// A service went down after its host applied a change, or has not been announced again since
    /// the change.
    Lost(Group, String),
    /// A service that went down after its host applied the change is healthy again.
    Recovered(Group, String),
    /// An updated host has taken over a service from another host, and still runs all its previous services.
    NewRole(Group, String),
    /// The health of a host that has applied the change is unknown.
    Uncertain(Group, String),
    /// The rollout has continued without a failed host, whose services are still down.
    SetAside(Group, String),
    /// No host in this rollout is applying a change or waiting for a turn.
    Quiet(Group),
    /// A host's drain has ended, but its services have not been announced again.
    Returning(String),
    /// The key change with this ID is no longer waiting for any hook to apply it.
    Finished(u64),
    /// All hooks that are still pending for the change with this ID have stalled.
    Stalled(u64),
}

/// The coordinator's running timers. A timer starts when it is first read. It stops as soon as the
/// coordinator completes a decision without reading it.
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

    /// Returns how long the condition `timer` has held. Starts the timer if it is not running.
    pub(super) fn elapsed(&mut self, timer: Timer) -> Duration {
        let now = self.now;
        now.saturating_sub(self.read(timer).started)
    }

    /// Returns whether a key's TTL was renewed while `timer` was running. `deadline` is the key's
    /// current expiry, which is compared with the first expiry passed for this timer.
    pub(super) fn was_renewed(&mut self, timer: Timer, deadline: u64) -> bool {
        *self.read(timer).deadline.get_or_insert(deadline) != deadline
    }

    pub(super) fn stop(&mut self, timer: &Timer) {
        self.running.remove(timer);
    }

    /// Stops the timers that were not read since the last call. The coordinator reads a timer only
    /// while its condition holds, so an unread timer is obsolete.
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
