//! Stores the host reports that this member has received, either directly from hosts or through
//! other members.
//!
//! If two entries have the same host name, the newer one is kept. Members exchange the age of an
//! entry instead of its timestamp, so their clocks need not agree.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::{Heartbeat, Report, Role, is_valid_name, to_json};
pub use crate::rollout::presence::SILENCE;

/// The time for which a name conflict is reported after two daemons have used the same host name.
const CONTESTED_FOR: Duration = Duration::from_secs(30);

/// The time after which the report of a silent host is dropped.
pub(super) const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// The limits on the number and total size of stored reports. Members' reports are exempt, so that
/// a full table never rejects them.
pub(super) const HOSTS_MAX: usize = 10_000;
const BYTES_MAX: usize = 32 << 20;

/// The number of tombstones that are kept, the newest first. Members exchange all of them every few seconds.
const TOMBSTONES_MAX: usize = 256;

/// The room beyond `BYTES_MAX` for reports that have lost all their items.
const RESERVE_BYTES: usize = 4 << 20;

/// The error for a report that would make the table exceed `HOSTS_MAX` or `BYTES_MAX`.
#[derive(Debug, PartialEq, Eq)]
pub struct Full;

/// The status reports that a member knows of, by host name.
#[derive(Default)]
pub struct Table {
    entries: BTreeMap<String, Entry>,
    /// The total size of all reports in bytes, when encoded as JSON.
    bytes: usize,
    /// The number of entries that hold a report, as opposed to the tombstone of a removed host.
    count: usize,
}

pub struct HeardReport {
    pub report: Arc<Report>,
    /// The time since the host's last report or heartbeat.
    pub age: Duration,
    /// Whether the sender authenticated as the host that the report names. `None` if that is unknown.
    pub is_proven: Option<bool>,
}

pub(super) struct Entry {
    /// The time of the host's last report or heartbeat. If this entry is the tombstone of a removed
    /// host, the time of the removal.
    pub(super) heard: Instant,
    /// The last time at which two different daemons were seen reporting under this host name.
    contested: Option<Instant>,
    /// The time at which the host sent the report directly to this member. `None` if another member relayed it.
    received: Option<Instant>,
    /// The report with its digest. `None` marks a tombstone, left when the host was removed from
    /// the table.
    pub(super) report: Option<(u64, Arc<Report>)>,
    /// Whether the sender authenticated as the host that the report describes. `None` if that is
    /// unknown.
    is_proven: Option<bool>,
    /// Whether the report is known to be as its host has sent it. A member with a full table
    /// cuts a report without changing its digest.
    is_whole: bool,
    bytes: usize,
}

/// A host's entry in the report table, in the form that members exchange. Ages are in milliseconds.
#[derive(Debug, Serialize, Deserialize)]
pub struct SharedEntry {
    pub name: String,
    age: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    contested: Option<u64>,
    /// The start time of the host's daemon, copied from [`Report::started`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    started: Option<i64>,
    /// The digest of the host's report, or `None` if this entry is a tombstone for a deleted
    /// report.
    digest: Option<u64>,
    #[serde(default, rename = "isProven", skip_serializing_if = "Option::is_none")]
    is_proven: Option<bool>,
    #[serde(default, rename = "isWhole")]
    is_whole: bool,
    /// The full report. It is included only when the receiving member requests it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    report: Option<Report>,
}

impl HeardReport {
    pub fn is_silent(&self) -> bool {
        self.age >= SILENCE
    }
}

impl Table {
    /// Records a heartbeat. Returns false if no stored report matches it, in which case the host must send its full report.
    pub fn confirm(&mut self, heartbeat: &Heartbeat, is_proven: bool, now: Instant) -> bool {
        let Some(entry) = self.entries.get_mut(&heartbeat.name) else {
            return false;
        };

        let is_known = entry.digest() == Some(heartbeat.digest)
            && entry.is_proven == Some(is_proven)
            && entry.is_whole;
        if is_known {
            entry.heard = now;
        }
        is_known
    }

    /// Stores a report received directly from its host. Uses the sending daemon's `uptime` to
    /// detect whether two daemons are running under the same host name.
    pub fn store(
        &mut self,
        digest: u64,
        report: Report,
        uptime: Option<Duration>,
        is_proven: bool,
        now: Instant,
    ) -> Result<(), Full> {
        let name = report.name.clone();

        // Detect two daemons with the same host name. If the stored report has a later start time
        // than the new report, an older daemon is still running beside a newer one.
        let overlap = uptime.map_or(SILENCE, |uptime| uptime.min(SILENCE));
        let is_contested = self.entries.get(&name).is_some_and(|entry| {
            let is_later = |(_, other): &(u64, Arc<Report>)| {
                let instances = other.instance.zip(report.instance);
                other.started > report.started
                    || other.started == report.started
                        && instances.is_some_and(|(stored, reported)| stored != reported)
            };
            // Report a name conflict only if the stored report's daemon was still alive after the
            // sender started. Without that overlap, both reports could come from one daemon that
            // restarted after its clock was set back.
            now - entry.heard < overlap && entry.report.as_ref().is_some_and(is_later)
        });
        let contested = if is_contested { Some(now) } else { None };

        self.insert(
            name.clone(),
            now,
            contested,
            Some((digest, report)),
            Some(is_proven),
        )?;
        self.entries
            .entry(name)
            .and_modify(|entry| entry.received = Some(now));
        Ok(())
    }

    pub fn find_digest(&self, name: &str) -> Option<u64> {
        self.entries.get(name)?.digest()
    }

    /// Lists all reports, sorted by host name.
    pub fn list_heard(&self, now: Instant) -> Vec<HeardReport> {
        let to_heard = |entry: &Entry| {
            let (_, report) = entry.report.as_ref()?;
            Some(HeardReport {
                report: Arc::clone(report),
                age: now - entry.heard,
                is_proven: entry.is_proven,
            })
        };
        self.entries.values().filter_map(to_heard).collect()
    }

    /// Returns whether an authenticated standby is currently reporting under `name`.
    pub fn has_proven_standby(&self, name: &str, now: Instant) -> bool {
        self.entries.get(name).is_some_and(|entry| {
            let role = entry.report.as_ref().map(|(_, report)| report.role);
            role == Some(Role::Standby)
                && entry.is_proven == Some(true)
                && now - entry.heard < SILENCE
        })
    }

    /// Returns whether two different daemons have recently reported under the host name `name`.
    pub fn is_contested(&self, name: &str, now: Instant) -> bool {
        self.entries
            .get(name)
            .is_some_and(|entry| entry.is_contested(now))
    }

    /// Returns whether the host `name` is a standby whose last report is less than `within` old.
    ///
    /// Also returns true if the host has recently reported as a member, because it may just have
    /// been removed and become a standby.
    pub fn has_standby(&self, name: &str, within: Duration, now: Instant) -> bool {
        self.entries.get(name).is_some_and(|entry| {
            match entry.report.as_ref().map(|(_, report)| report.role) {
                Some(Role::Standby) => now - entry.heard < within,
                Some(Role::Member) => now - entry.heard < SILENCE,
                Some(Role::Worker) | None => false,
            }
        })
    }

    /// Returns the services in a host's last report, and whether the report is recent and complete.
    pub fn list_services(&self, name: &str, now: Instant) -> Option<(Vec<super::Item>, bool)> {
        let entry = self.entries.get(name)?;
        let (_, report) = entry.report.as_ref()?;
        let services = report.items.services.clone();
        let is_complete = !report.is_starting || !services.is_empty();
        Some((services, is_complete && now - entry.heard < SILENCE))
    }

    /// Replaces a host's report with a tombstone, which propagates to the other members.
    pub fn forget(&mut self, name: &str, now: Instant) {
        // Ignore the result. `insert` cannot refuse a tombstone, because tombstones do not count
        // towards the table's size limits.
        let _ = self.insert(name.to_owned(), now, None, None, None);
    }

    /// Returns whether the table has the tombstone of host `name`.
    pub(super) fn is_forgotten(&self, name: &str) -> bool {
        (self.entries.get(name)).is_some_and(|entry| entry.report.is_none())
    }

    /// Drops the entries of hosts that have not been heard from for `RETENTION`, and the tombstones beyond `TOMBSTONES_MAX`.
    pub fn expire(&mut self, now: Instant) {
        let tombstones = self.entries.values().filter(|entry| entry.report.is_none());
        let mut ages = Vec::from_iter(tombstones.map(|entry| now - entry.heard));
        ages.sort_unstable();
        let tombstone_retention = ages
            .get(TOMBSTONES_MAX)
            .map_or(RETENTION, |age| RETENTION.min(*age));

        self.entries.retain(|_, entry| match entry.report {
            Some(_) => now - entry.heard < RETENTION,
            None => now - entry.heard < tombstone_retention,
        });
        self.bytes = self.entries.values().map(|entry| entry.bytes).sum();
        self.count = self.entries.values().filter_map(Entry::digest).count();
    }

    /// Lists the entries of the hosts whose names sort after `after`. The full reports are omitted.
    pub fn list(&self, after: &str, now: Instant) -> impl Iterator<Item = SharedEntry> {
        let following = (Bound::Excluded(after), Bound::Unbounded);
        let entries = self.entries.range::<str, _>(following);
        entries.map(move |(name, entry)| entry.share(name, now))
    }

    /// Returns the entry of host `name`, including its full report, for sending to another member.
    pub fn read(&self, name: &str, now: Instant) -> Option<SharedEntry> {
        self.entries.get(name).map(|entry| SharedEntry {
            report: entry
                .report
                .as_ref()
                .map(|(_, report)| Report::clone(report)),
            ..entry.share(name, now)
        })
    }

    /// Merges a host's entry, received from another member, into this table. `asked` is the time at
    /// which this member requested the entry.
    ///
    /// Returns the host's name if its full report must be fetched.
    pub fn merge(&mut self, shared: SharedEntry, asked: Instant) -> Option<String> {
        if !is_valid_name(&shared.name) {
            return None;
        }

        // Convert the ages in `shared` to local times. Subtract them from `asked` rather than from
        // the current time, so that network delay never makes a report look newer.
        let to_time = |age| {
            let age = Some(Duration::from_millis(age)).filter(|age| *age < RETENTION);
            asked.checked_sub(age?)
        };
        let mut heard = to_time(shared.age)?;
        let contested = shared.contested.and_then(to_time);

        if let Some(local) = self.entries.get_mut(&shared.name) {
            // Detect a cloned host: two daemons with the same name but different start times.
            //
            // A restart also changes the start time, so check that both daemons ran at once. They
            // did if the daemon in `local` reported both before and after the daemon in `shared`.
            let is_copy = shared
                .started
                .is_some_and(|other| Some(other) != local.started())
                && local.received.is_some_and(|received| received < heard)
                && heard < local.heard;
            local.contested = local.contested.max(contested);
            if is_copy {
                local.contested = local.contested.max(Some(heard));
            }

            let is_same = local.digest() == shared.digest;
            let adds_items = !local.is_whole && shared.is_whole;
            let completes_local = is_same && adds_items;
            if completes_local {
                heard = heard.max(local.heard);
            } else if is_same || local.heard >= heard {
                local.heard = local.heard.max(heard);
                return None;
            }
        }

        if shared.digest.is_some() && shared.report.is_none() {
            return Some(shared.name);
        }

        // If the table is full, drop the report silently. Another member relayed the report, so
        // there is no request from the host to answer with an error.
        let report = shared.digest.zip(shared.report);
        let inserted = self.insert(
            shared.name.clone(),
            heard,
            contested,
            report,
            shared.is_proven,
        );
        if inserted.is_ok()
            && let Some(entry) = self.entries.get_mut(&shared.name)
        {
            entry.is_whole &= shared.is_whole;
        }
        None
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &Entry)> {
        self.entries.iter()
    }

    fn insert(
        &mut self,
        name: String,
        heard: Instant,
        contested: Option<Instant>,
        mut report: Option<(u64, Report)>,
        is_proven: Option<bool>,
    ) -> Result<(), Full> {
        let mut bytes = 0;
        let mut is_member = false;
        let mut is_whole = true;
        let old = self.entries.get(&name);
        let other_bytes = self.bytes - old.map_or(0, |old| old.bytes);
        if let Some((_, report)) = &mut report {
            if let Some((_, earlier)) = old.and_then(|old| old.report.as_ref()) {
                report.inherit(earlier);
            }
            report.bound();
            bytes = to_json(report).len();
            is_member = report.role == Role::Member;

            // Cut the report rather than refuse it. Its host would otherwise look silent, and changes
            // would succeed without its hooks.
            let room = BYTES_MAX.saturating_sub(other_bytes);
            if bytes > room && !is_member {
                report.items.shrink_to(room);
                bytes = to_json(report).len();
                is_whole = false;
            }
        }

        let total = other_bytes + bytes;
        let count = self.count - usize::from(old.and_then(Entry::digest).is_some())
            + usize::from(report.is_some());
        let exceeds_limits = total > (BYTES_MAX + RESERVE_BYTES).max(self.bytes)
            || count > HOSTS_MAX.max(self.count);
        if exceeds_limits && !is_member {
            return Err(Full);
        }

        let entry = Entry {
            heard,
            contested: contested.max(old.and_then(|old| old.contested)),
            received: None,
            report: report.map(|(digest, report)| (digest, Arc::new(report))),
            is_proven,
            is_whole,
            bytes,
        };
        self.entries.insert(name, entry);
        self.bytes = total;
        self.count = count;
        Ok(())
    }
}

impl Entry {
    pub(super) fn is_contested(&self, now: Instant) -> bool {
        self.contested
            .is_some_and(|time| now - time < CONTESTED_FOR)
    }

    fn started(&self) -> Option<i64> {
        self.report.as_ref().map(|(_, report)| report.started)
    }

    fn digest(&self) -> Option<u64> {
        self.report.as_ref().map(|(digest, _)| *digest)
    }

    fn share(&self, name: &str, now: Instant) -> SharedEntry {
        // Round the age up, so that relaying an entry between members never makes it look more
        // recent.
        let to_age =
            |time: Instant| u64::try_from((now - time).as_millis() + 1).unwrap_or(u64::MAX);
        SharedEntry {
            name: name.to_owned(),
            age: to_age(self.heard),
            contested: self.contested.map(to_age),
            started: self.started(),
            digest: self.digest(),
            is_proven: self.is_proven,
            is_whole: self.is_whole,
            report: None,
        }
    }
}
