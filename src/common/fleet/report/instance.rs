//! Tracks the running daemon processes of each host, to detect cloned hosts.
//!
//! Hosts cloned from one disk have the same name, private key and machine id. To tell them apart,
//! each daemon picks a random id at startup. A restart also produces a new id, so two ids indicate
//! clones only if both processes run at the same time.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use super::table::{HOSTS_MAX, RETENTION, SILENCE, Table};

/// The header that identifies the sending daemon's [`Instance`]. Workers and standbys add it to their reports, and to
/// requests that concern their own host.
pub const INSTANCE_HEADER: &str = "x-oxetcd-instance";

/// The time for which requests from a daemon's old process may still be in flight after the daemon
/// has restarted.
const LATENCY: Duration = Duration::from_secs(1);

/// The maximum number of daemon processes that are remembered per host. At the limit, the least
/// recently seen process is forgotten.
const INSTANCES_MAX: usize = 256;

/// One daemon process. A restarted daemon is a new instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Instance {
    pub id: u64,
    pub uptime: Duration,
}

/// The time at which this member last heard from each daemon process, indexed by host name and then
/// by the process's random id. The times are used to tell a restarted host from a cloned one.
///
/// Holds at most [`HOSTS_MAX`] hosts. At that limit, adding a host evicts another.
#[derive(Default)]
pub struct Sightings(BTreeMap<String, BTreeMap<u64, Sighting>>);

#[derive(Clone, Copy)]
enum Sighting {
    Heard(Instant),
    /// A daemon process that this member has never heard from, or has forgotten. Holds the time of
    /// the first `has_ended` call for that process. Its silence is measured from that time.
    Missed(Instant),
}

impl Instance {
    /// Returns the random id and the uptime of this daemon process. The uptime counts from the
    /// first call.
    pub fn own() -> Self {
        static OWN: LazyLock<(u64, Instant)> =
            LazyLock::new(|| (RandomState::new().hash_one(()), Instant::now()));
        let (id, started_at) = *OWN;
        Self {
            id,
            uptime: started_at.elapsed(),
        }
    }

    /// Parses the value of [`INSTANCE_HEADER`].
    pub fn parse(value: &str) -> Option<Self> {
        let (id, uptime) = value.split_once('+')?;
        Some(Self {
            id: u64::from_str_radix(id, 16).ok()?,
            uptime: Duration::from_millis(uptime.parse().ok()?),
        })
    }
}

impl fmt::Display for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}+{}", self.id, self.uptime.as_millis())
    }
}

impl Sighting {
    fn time(self) -> Instant {
        let (Self::Heard(time) | Self::Missed(time)) = self;
        time
    }
}

impl Sightings {
    /// Records that the daemon process with the random ID `id` was running on `host` at `time`.
    pub fn hear(&mut self, host: &str, id: u64, time: Instant) {
        let last = self.find_heard(host, id).map_or(time, |old| old.max(time));
        *self.entry(host, id, last) = Sighting::Heard(last);
    }

    /// Returns the last time at which the daemon process `id` is known to have been running on
    /// `host`.
    pub fn find_heard(&self, host: &str, id: u64) -> Option<Instant> {
        match self.0.get(host)?.get(&id)? {
            Sighting::Heard(time) => Some(*time),
            Sighting::Missed(_) => None,
        }
    }

    /// Returns whether the old daemon process `id` can be presumed to have exited, now that a new
    /// daemon uses its host name. The old process must have been silent for at least [`SILENCE`].
    ///
    /// `uptime` is the uptime of the new daemon.
    pub fn has_ended(&mut self, host: &str, id: u64, uptime: Duration, now: Instant) -> bool {
        match *self.entry(host, id, now) {
            // Require the old daemon to have been silent since the new daemon started. If both ran
            // at once, the host was probably cloned, not restarted. Subtract `LATENCY` to allow for
            // requests that were still in flight.
            Sighting::Heard(time) => now - time >= uptime.saturating_sub(LATENCY).max(SILENCE),
            Sighting::Missed(time) => now - time >= SILENCE,
        }
    }

    /// Forgets the daemon processes that have been silent for `RETENTION`, and the silent ones of hosts that `table` has forgotten.
    pub fn expire(&mut self, table: &Table, now: Instant) {
        self.0.retain(|host, instances| {
            let retention = if table.is_forgotten(host) {
                2 * SILENCE
            } else {
                RETENTION
            };
            instances.retain(|_, sighting| now - sighting.time() < retention);
            !instances.is_empty()
        });
    }

    fn entry(&mut self, host: &str, id: u64, now: Instant) -> &mut Sighting {
        if self.0.len() >= HOSTS_MAX && !self.0.contains_key(host) {
            self.0.pop_last();
        }

        let instances = self.0.entry(host.to_owned()).or_default();
        if instances.len() >= INSTANCES_MAX && !instances.contains_key(&id) {
            let oldest = instances.values().map(|sighting| sighting.time()).min();
            instances.retain(|_, sighting| Some(sighting.time()) != oldest);
        }

        instances.entry(id).or_insert(Sighting::Missed(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_follows_a_silent_instance_and_a_copy_does_not() {
        let (mut all, start, seconds) = (Sightings::default(), Instant::now(), Duration::from_secs);
        all.hear("w1", 1, start + seconds(100));
        all.hear("w1", 1, start);
        all.expire(&Table::default(), start + seconds(90_000));
        for (id, started, now, expected, case) in [
            (1, 101, 109, false, "it may still run"),
            (1, 101, 110, true, "a restart"),
            (1, 99, 110, true, "its last request was late"),
            (1, 200, 200, true, "a reboot"),
            (1, 98, 90_000, false, "a copy"),
            (2, 0, 500, false, "the members have restarted"),
            (2, 0, 510, true, "and it has not reported since"),
        ] {
            let has_ended = all.has_ended("w1", id, seconds(now - started), start + seconds(now));
            assert_eq!(has_ended, expected, "{case}");
        }
        assert_eq!(all.find_heard("w1", 2), None);
    }
}
