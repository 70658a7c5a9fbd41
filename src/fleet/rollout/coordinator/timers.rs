//! The timers of the coordinator. Each measures how long a condition has held, and lives only on the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::fleet::rollout::Group;

/// A condition whose duration matters. The strings are the name of a host, and then the key of an instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// The records come from cluster version 5.
    Migrating,
    /// A host is silent.
    Silent(String),
    /// No member has a report of an instance's host.
    Unreported(String, String),
    /// An instance is stopped deliberately.
    Stopped(String, String),
    /// An instance is announced beside another one.
    Overlapping(String, String),
    /// A host announces a role, and beside it the instance with the second key.
    Companion(String, String, String),
    /// An updated host has lost a service while a role that it may be taking over is vacant.
    Promotion(Group, String),
    /// An instance that an updated host had given up for a role is announced again.
    Regained(String, String),
    /// An updated host has lost a service, or its service has not returned.
    Lost(Group, String),
    /// The service that an updated host had lost is healthy again.
    Recovered(Group, String),
    /// An updated host announces a service that it has taken over, beside all those that it had before.
    NewRole(Group, String),
    /// The health of an updated host is not known.
    Uncertain(Group, String),
    /// A host is set aside while its services are down.
    SetAside(Group, String),
    /// No host of a rollout is changing or waiting.
    Quiet(Group),
    /// The drain of a host has ended, and its services are not back.
    Returning(String),
    /// No hook is pending for the change with this ID.
    Finished(u64),
    /// No hook that is pending for the change with this ID will take a further step.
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
    /// The deadline that a key had at the start.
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

    /// Returns whether a key with this deadline was renewed while a condition has held.
    pub(super) fn was_renewed(&mut self, timer: Timer, deadline: u64) -> bool {
        *self.read(timer).deadline.get_or_insert(deadline) != deadline
    }

    pub(super) fn stop(&mut self, timer: &Timer) {
        self.running.remove(timer);
    }

    /// Stops the timers whose conditions no longer hold.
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
