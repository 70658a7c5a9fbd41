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
    /// A host announces both a single-host role (first key) and another service (second key).
    Companion(String, String, String),
    /// An updated host has lost a service, possibly because it is being promoted to a vacant role such as primary.
    Promotion(Group, String),
    /// A service is announced again after a promotion had stopped it, as when a primary becomes a
    /// replica again.
    Regained(String, String),
    /// An updated host has lost a service, or its service has not returned.
    Lost(Group, String),
    /// The service that an updated host had lost is healthy again.
    Recovered(Group, String),
    /// An updated host has taken over a service from another host, and still runs all its previous services.
    NewRole(Group, String),
    /// The health of an updated host is not known.
    Uncertain(Group, String),
    /// The rollout has continued without a failed host, whose services are still down.
    SetAside(Group, String),
    /// No host of a rollout is changing or waiting.
    Quiet(Group),
    /// The drain of a host has ended, and its services are not back.
    Returning(String),
    /// No hook is pending for the change with this ID.
    Finished(u64),
    /// All hooks that are still pending for the change with this ID have stalled.
    Stalled(u64),
}

/// The running timers. A timer starts when it is first read, and stops after a decision that does not read it.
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

    /// Returns how long a condition has held.
    pub(super) fn elapsed(&mut self, timer: Timer) -> Duration {
        let now = self.now;
        now.saturating_sub(self.read(timer).started)
    }

    /// Returns whether a key was renewed while `timer` was running, by comparing `deadline` with the first deadline seen.
    pub(super) fn was_renewed(&mut self, timer: Timer, deadline: u64) -> bool {
        *self.read(timer).deadline.get_or_insert(deadline) != deadline
    }

    pub(super) fn stop(&mut self, timer: &Timer) {
        self.running.remove(timer);
    }

    /// Stops the timers that the current decision has not read, because their conditions no longer hold.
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
