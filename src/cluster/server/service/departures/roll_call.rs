//! Decides which hosts are gone, from the replicated state and the reports.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use oxetcd_fleet::report::Role;
use oxetcd_fleet::report::table::HeardReport;
use oxetcd_store::Store;

use super::notes::list_dropped_members;

/// The silence after which an ephemeral worker is gone.
const EPHEMERAL_SILENCE: Duration = Duration::from_secs(10 * 60);

/// The time within which the hosts behind one broken link send their last reports.
const OUTAGE_SPREAD: Duration = Duration::from_secs(30);

/// The silence after which an ephemeral worker is gone although most hosts fell silent with it, as in a large scale-in.
const OUTAGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// The time after its last report in which the daemon of a host that powers off exits. Until then, it would enrol again.
const EXIT_DELAY: Duration = Duration::from_secs(2);

/// The time for which a follower remembers a removed member, which the leader normally forgets within seconds.
const REMOVAL_MEMORY: Duration = Duration::from_secs(10 * 60);

/// One member's knowledge of the hosts that may have left. It is not replicated.
#[derive(Default)]
pub(super) struct RollCall {
    /// The last time at which each present or recent member was seen on record.
    members: BTreeMap<String, Instant>,
    /// The names of the removed members that have neither returned nor been forgotten.
    missing: Vec<String>,
    /// The silent ephemeral workers, while this member leads.
    absences: BTreeMap<String, Absence>,
}

#[derive(Clone, Copy)]
struct Absence {
    since: Instant,
    /// The time since which the leader has heard most other hosts without this one.
    alone_since: Option<Instant>,
}

impl RollCall {
    /// Notes which members were removed, and which of those have returned in any role.
    pub(super) fn observe(&mut self, store: &Store, heard: &[HeardReport], now: Instant) {
        let present = store.members().map(|member| member.name.clone());
        let dropped = list_dropped_members(store)
            .into_iter()
            .map(|(name, _)| name);
        (self.members).extend(present.chain(dropped).map(|name| (name, now)));

        let has_other_role = |name: &str| {
            let reports_on = find_report(heard, name)
                .is_some_and(|host| host.report.role != Role::Member && !host.is_silent());
            reports_on || store.hosts().get(name).is_some()
        };
        self.members
            .retain(|name, seen| now - *seen < REMOVAL_MEMORY && !has_other_role(name));

        let removed = (self.members.keys()).filter(|name| !store.has_member_named(name));
        self.missing = removed.cloned().collect();
    }

    /// Restarts the silence of all workers, because this member cannot judge it now.
    pub(super) fn suspend(&mut self) {
        self.absences.clear();
    }

    /// Lists the hosts that the leader must forget. `heard` is sorted by name.
    pub(super) fn list_gone(
        &mut self,
        store: &Store,
        heard: &[HeardReport],
        now: Instant,
    ) -> Vec<String> {
        let is_silent =
            |name: &&String| find_report(heard, name).is_none_or(HeardReport::is_silent);
        let mut gone = Vec::from_iter(self.missing.iter().filter(is_silent).cloned());

        let strays = heard.iter().filter(|host| is_stray(store, host));
        gone.extend(strays.map(|host| host.report.name.clone()));
        gone.extend(self.list_gone_workers(store, heard, now));

        gone.sort_unstable();
        gone.dedup();
        gone
    }

    /// Returns whether `name` is a removed member that has neither returned nor been forgotten.
    pub(super) fn is_missing(&self, name: &str) -> bool {
        self.missing.iter().any(|missing| missing == name)
    }

    /// Notes that a host was forgotten.
    pub(super) fn strike_off(&mut self, name: &str) {
        self.members.remove(name);
        self.missing.retain(|missing| missing != name);
    }

    fn list_gone_workers(
        &mut self,
        store: &Store,
        heard: &[HeardReport],
        now: Instant,
    ) -> Vec<String> {
        let earlier = std::mem::take(&mut self.absences);
        let mut ages = Vec::new();
        let mut gone = Vec::new();

        for (name, _) in store.hosts().iter().filter(|(_, host)| host.is_ephemeral()) {
            let report = find_report(heard, name);
            if report.is_some_and(|host| host.report.is_powering_off && host.age >= EXIT_DELAY) {
                gone.push(name.clone());
                continue;
            }

            // The reboot lock does not expire, or a kernel that does not boot would reach one worker after another.
            let age = report.map_or(Duration::MAX, |host| host.age);
            if age < OUTAGE_SPREAD || store.records().is_rebooting(name) {
                continue;
            }

            if ages.is_empty() {
                ages = list_ages(store, heard);
            }
            let known = earlier.get(name);
            let mut absence = Absence {
                since: known.map_or(now, |known| known.since),
                alone_since: None,
            };
            if is_outlived_by_most(&ages, age) {
                absence.alone_since = known.and_then(|known| known.alone_since).or(Some(now));
            }

            if absence.is_final(now) {
                gone.push(name.clone());
            }
            self.absences.insert(name.clone(), absence);
        }
        gone
    }
}

impl Absence {
    fn is_final(self, now: Instant) -> bool {
        let is_overdue = |since| now - since + OUTAGE_SPREAD >= EPHEMERAL_SILENCE;
        self.alone_since.is_some_and(is_overdue) || now - self.since >= OUTAGE_MAX
    }
}

/// Returns whether this is the last report of a member or an enrolled worker that is no longer on record. A member that was
/// cut off for long brings such reports back.
fn is_stray(store: &Store, host: &HeardReport) -> bool {
    let was_on_record = match host.report.role {
        Role::Member => true,
        Role::Worker => host.is_proven == Some(true) && store.hosts().is_managed,
        Role::Standby => false,
    };
    let name = &host.report.name;
    was_on_record
        && host.is_silent()
        && !store.has_member_named(name)
        && store.hosts().get(name).is_none()
}

/// Lists the time since each host's last report in ascending order. It is endless for a worker without a report.
fn list_ages(store: &Store, heard: &[HeardReport]) -> Vec<Duration> {
    let expected = heard.iter().filter(|host| !host.report.is_powering_off);
    let workers = store
        .hosts()
        .iter()
        .filter(|(_, host)| host.is_valid_worker());
    let unheard = workers.filter(|(name, _)| find_report(heard, name).is_none());

    let mut ages = Vec::from_iter(expected.map(|host| host.age));
    ages.extend(unheard.map(|_| Duration::MAX));
    ages.sort_unstable();
    ages
}

/// Returns whether most other hosts have reported well after the one whose report has this `age`.
///
/// Hosts that had fallen silent before that one do not count. In a group that replaces its workers quickly, they are the majority.
fn is_outlived_by_most(ages: &[Duration], age: Duration) -> bool {
    let count_up_to = |limit| ages.partition_point(|other| *other <= limit);
    let others = count_up_to(age.saturating_add(OUTAGE_SPREAD)).saturating_sub(1);
    let heard_later = count_up_to(age.saturating_sub(OUTAGE_SPREAD));
    2 * heard_later > others
}

fn find_report<'a>(heard: &'a [HeardReport], name: &str) -> Option<&'a HeardReport> {
    let found = heard.binary_search_by(|host| host.report.name.as_str().cmp(name));
    found.ok().map(|index| &heard[index])
}
