//! Builds the list of hosts that the API serves. It merges the cluster's records with each host's
//! status report, and derives the warnings and problems that operators see.

use std::collections::BTreeMap;
use std::time::Instant;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use oxetcd_base::util::plural::counted;

use super::table::{Entry, SILENCE, Table};
use super::{
    DETAIL_BYTES_MAX, Item, Items, Level, NOT_RUNNING, RefusedHost, Report, UNKNOWN, clean,
    digest_machine_id,
};
use crate::rollout::advice::format_resume;
use crate::rollout::progress::INCOMPLETE_REPORT_ADVICE;
use crate::rollout::{ListedHost, ListedRollout, Overview, Phase};

use crate::release::describe_old_host;

const DAY: i64 = 24 * 3600;

/// The remaining lifetime below which a certificate is reported as a warning, in seconds.
const EXPIRY_WARNING: i64 = 30 * DAY;

/// The remaining lifetime below which a certificate is reported as a problem, in seconds.
pub const EXPIRY_PROBLEM: i64 = 7 * DAY;

/// The maximum length of the text that explains the state of a rollout or a reboot. It is long
/// enough for a reason and the command that the operator is advised to run.
const RECORD_DETAIL_BYTES_MAX: usize = 2000;

/// The status of all hosts in the fleet, as collected by one member.
#[derive(Debug, Serialize, Deserialize)]
pub struct FleetView {
    /// The name of the member that produced this view.
    pub member: String,
    /// The members whose reports could not be fetched.
    pub unreached: Vec<String>,
    /// All hosts: members first, then standbys, then workers, each group sorted by name.
    pub hosts: Vec<Host>,
    #[serde(default, rename = "rebootHolders")]
    pub reboot_holders: Vec<RebootHolder>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RebootHolder {
    pub machine_id: String,
    pub host: Option<String>,
    /// The group whose reboot lock is held, or `None` for the default group. Groups are a feature
    /// of locksmith, CoreOS's reboot manager.
    pub group: Option<String>,
    #[serde(skip)]
    pub is_worker: bool,
}

/// The status of one host, combined from the cluster's records and the host's last report.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Host {
    pub name: String,
    pub role: Role,
    pub state: Presence,
    /// The severity of the host's worst problem.
    pub(crate) level: Level,
    /// The number of seconds since the host's last report.
    pub seen: Option<u64>,
    pub hostname: Option<String>,
    pub address: Option<String>,
    pub version: Option<String>,
    /// The earliest expiry among the host's certificates, in seconds since 1970.
    pub certificate_expiry: Option<i64>,
    #[serde(flatten)]
    pub items: Items,
    pub enrolment: Option<Enrolment>,
    pub drain: Option<Drain>,
    /// The host's state in each rollout that it has registered for.
    pub rollouts: Vec<Item>,
    pub problems: Vec<Problem>,
    /// The digest of the host's machine id, used to find which host holds the reboot lock.
    #[serde(skip)]
    machine: Option<u64>,
    /// The announcers of the site's services whose turn is running, each as `SITE.SERVICE`.
    #[serde(skip)]
    changing: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Leader,
    Follower,
    Learner,
    Standby,
    Worker,
    /// The host has no report, and is known only from a record such as a drain or a rollout.
    #[default]
    Unknown,
}

/// Whether a host is sending status reports and, if not, why.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Presence {
    Reporting,
    /// This member knows of no recent report from the host.
    #[default]
    Silent,
    /// The host is a member whose release is too old to send reports.
    Unknown,
    Revoked,
}

/// The details of how a worker enrolled in a cluster that uses managed TLS.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Enrolment {
    pub role: String,
    /// The id of the join token with which the worker enrolled.
    pub token: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Drain {
    /// The reasons for all of the host's drains, separated by semicolons.
    pub reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub level: Level,
    pub check: Check,
    pub text: String,
}

/// The kind of check that found a [`Problem`] on a host. `etcdctl` uses it to choose which advice
/// to print.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Check {
    Silent,
    Hook,
    Service,
    Lock,
    Backup,
    Certificate,
    Rollout,
    /// Several hosts use the same name.
    Name,
    Enrolment,
    /// A member refuses a client's certificate.
    Client,
    /// The host's `-peers` or discovery URL does not lead to the cluster.
    Peers,
    /// A problem with the host's report itself. Unknown categories from a newer release are also
    /// decoded as this variant.
    #[serde(other)]
    Report,
}

impl FleetView {
    /// Returns the host name of a holder of the reboot lock. If the lock does not record the name,
    /// looks it up by machine id, which must match exactly one host.
    pub fn name_holder<'a>(&'a self, holder: &'a RebootHolder) -> Option<&'a str> {
        holder.host.as_deref().or_else(|| {
            let machine = Some(digest_machine_id(&holder.machine_id));
            let mut hosts = self.hosts.iter().filter(|host| host.machine == machine);
            match (hosts.next(), hosts.next()) {
                (Some(host), None) => Some(host.name.as_str()),
                _ => None,
            }
        })
    }

    pub fn host(&self, name: &str) -> Option<&Host> {
        self.hosts.iter().find(|host| host.name == name)
    }
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Learner => "learner",
            Self::Standby => "standby",
            Self::Worker => "worker",
            Self::Unknown => "unknown",
        }
    }

    pub fn is_member(self) -> bool {
        self <= Self::Learner
    }
}

impl Presence {
    pub const ALL: [Self; 4] = [Self::Reporting, Self::Silent, Self::Unknown, Self::Revoked];

    pub fn name(self) -> &'static str {
        match self {
            Self::Reporting => "reporting",
            Self::Silent => "silent",
            Self::Unknown => "unknown",
            Self::Revoked => "revoked",
        }
    }
}

impl Check {
    /// The checks for which the number of failing hosts is exported as a metric. `Enrolment` and
    /// `Client` are omitted, because they only produce warnings.
    pub const ALL: [Self; 9] = [
        Self::Silent,
        Self::Hook,
        Self::Service,
        Self::Lock,
        Self::Backup,
        Self::Certificate,
        Self::Rollout,
        Self::Name,
        Self::Report,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Silent => "silent",
            Self::Hook => "hook",
            Self::Service => "service",
            Self::Lock => "lock",
            Self::Backup => "backup",
            Self::Certificate => "certificate",
            Self::Rollout => "rollout",
            Self::Name => "name",
            Self::Enrolment => "enrolment",
            Self::Client => "client",
            Self::Peers => "peers",
            Self::Report => "report",
        }
    }
}

impl Host {
    /// Creates the entry for a host, without any data from a report.
    pub fn new(name: &str, role: Role) -> Self {
        Self {
            name: name.to_owned(),
            role,
            ..Self::default()
        }
    }

    /// Returns the statuses of the host's hooks, rollouts, services, locks and backups, each with
    /// its kind.
    pub fn list_items(&self) -> impl Iterator<Item = (Check, &Item)> {
        let lists = [
            (Check::Hook, &self.items.hooks),
            (Check::Rollout, &self.rollouts),
            (Check::Service, &self.items.services),
            (Check::Service, &self.items.facts),
            (Check::Lock, &self.items.locks),
            (Check::Backup, &self.items.backups),
        ];
        let lists = lists.into_iter();
        lists.flat_map(|(kind, list)| list.iter().map(move |item| (kind, item)))
    }

    /// Lists the problems of the host's hooks, rollouts, services, locks and backups.
    pub fn list_faults(&self) -> impl Iterator<Item = Problem> {
        let bad = self
            .list_items()
            .filter(|(_, item)| item.level != Level::Ok);
        bad.flat_map(|(check, item)| {
            item.list_faults()
                .into_iter()
                .map(move |(level, text)| Problem {
                    level,
                    check,
                    text: format!("{} {text}", check.name()),
                })
        })
    }

    /// Records a name conflict between this member and an enrolled host.
    pub fn note_enrolled_namesake(&mut self) {
        let text = format!(
            "an enrolled host has the name of this member, and gets no turns or drains; etcdctl host forget {} removes that host",
            self.name
        );
        self.add_problem(Level::Problem, Check::Name, text);
    }

    fn add_refused(&mut self, host: &RefusedHost) {
        let (level, check, what) = if host.role == super::Role::Standby {
            (Level::Problem, Check::Name, "the standby")
        } else if host.is_client {
            // Only warn, because the client may have been revoked on purpose.
            (Level::Warning, Check::Client, "the certificate of")
        } else {
            // Only warn, because a refused enrolment can be harmless. Anyone who can reach the port
            // can cause a refusal, and a reinstalled worker is routinely refused for a minute.
            (Level::Warning, Check::Enrolment, "the enrolment of")
        };

        let address = host.address.as_deref().unwrap_or("this host");
        let text = format!(
            "refuses {what} {} from {address}: {}",
            host.name, host.reason
        );
        self.add_problem(level, check, text);
    }

    fn add_report(&mut self, entry: &Entry, report: &Report, now: Instant) {
        let age = now - entry.heard;
        if self.state == Presence::Silent && age < SILENCE {
            self.state = Presence::Reporting;
        }

        self.seen = Some(age.as_secs());
        self.hostname.clone_from(&report.hostname);
        self.address = report.address.clone().or(self.address.take());
        self.version = Some(report.version.clone());
        self.certificate_expiry = report.certificate_expiry;
        self.machine = report.machine;
        self.items = report.items.clone();
        self.items.hooks.retain(|hook| !hook.is_removed_hook());
        self.items.remove_failures();
        self.items.hook_names.clear();
        for hook in &mut self.items.hooks {
            hook.directory = None;
            hook.events = None;
            hook.restarts = None;
        }
        self.excuse_changing_services();

        if self.state != Presence::Reporting {
            for item in self.items.lists_mut().into_iter().flatten() {
                item.outdate(UNKNOWN, Level::Warning);
            }
        } else if let Some(reason) = &report.refusal {
            let text = format!("refuses the report of a host: {reason}");
            self.add_problem(Level::Warning, Check::Report, text);
        }

        if age < SILENCE {
            for host in &report.refused {
                self.add_refused(host);
            }
            if let Some(reason) = &report.stale_peers {
                let text =
                    format!("a new host with its options would not find the cluster: {reason}");
                self.add_problem(Level::Problem, Check::Peers, text);
            }
        }
        if entry.is_contested(now) {
            let text = "two daemons report under this name";
            self.add_problem(Level::Problem, Check::Name, text);
        }
    }

    /// Shows a service that is down in its own turn as changing. The turn fails if it stays down.
    fn excuse_changing_services(&mut self) {
        for service in &mut self.items.services {
            let is_down = matches!(service.state.as_str(), "failing" | "starting" | NOT_RUNNING);
            if is_down && self.changing.contains(&service.name) {
                Phase::Changing.name().clone_into(&mut service.state);
                service.level = Level::Ok;
            }
        }
    }

    fn add_problem(&mut self, level: Level, check: Check, text: impl Into<String>) {
        let text = text.into();
        self.problems.push(Problem { level, check, text });
        self.level = self.level.max(level);
    }

    fn diagnose(&mut self, clock: Timestamp) {
        if let Some(drain) = &mut self.drain {
            clean(&mut drain.reason, DETAIL_BYTES_MAX);
        }

        let mut records = Items {
            hooks: std::mem::take(&mut self.rollouts),
            ..Items::default()
        };
        records.bound_with(RECORD_DETAIL_BYTES_MAX);
        self.rollouts = records.hooks;
        let omitted = self.items.omitted.saturating_add(records.omitted);

        self.diagnose_state();
        if let Some(text) = self.version.as_deref().and_then(describe_old_host) {
            self.add_problem(Level::Problem, Check::Report, text);
        }
        let is_current = self.state == Presence::Reporting;
        let faults = self.list_faults();
        let faults = faults.filter(|fault| is_current || fault.check == Check::Rollout);
        for Problem { level, check, text } in faults.collect::<Vec<_>>() {
            self.add_problem(level, check, text);
        }

        if omitted > 0 {
            let items = counted(omitted, "status does", "statuses do");
            let text = format!("{items} not fit into its report");
            if self.items.omitted > 0 && is_current {
                let text = format!("{text}, so no change succeeds; {INCOMPLETE_REPORT_ADVICE}");
                self.add_problem(Level::Problem, Check::Report, text);
            } else {
                self.add_problem(Level::Warning, Check::Report, text);
            }
        }
        if is_current {
            self.add_notices(clock);
        }
        self.diagnose_certificate(clock);
    }

    fn add_notices(&mut self, clock: Timestamp) {
        let mut texts = Vec::new();
        for hook in &self.items.hooks {
            for notice in hook.notices.describe(clock) {
                let is_listed_as_fault = hook.level != Level::Ok && hook.detail.contains(&notice);
                if !is_listed_as_fault {
                    texts.push(format!("hook {}: {notice}", hook.name));
                }
            }
        }

        for text in texts {
            self.add_problem(super::rate_notice(&text), Check::Hook, text);
        }
    }

    fn diagnose_state(&mut self) {
        let (level, check, text) = match (self.state, self.seen) {
            (Presence::Reporting, _) => return,
            (Presence::Silent, None) => (
                Level::Warning,
                Check::Silent,
                "silent: no report is known".to_owned(),
            ),
            (Presence::Silent, Some(seconds)) => {
                let is_needed = self.drain.is_none() && self.role != Role::Standby;
                let level = if is_needed {
                    Level::Problem
                } else {
                    Level::Warning
                };
                let text = format!("silent for {}", format_age(seconds));
                (level, Check::Silent, text)
            }
            (Presence::Unknown, _) => (
                Level::Warning,
                Check::Report,
                "its release does not report hooks, services or locks".to_owned(),
            ),
            (Presence::Revoked, _) => (Level::Warning, Check::Report, "revoked".to_owned()),
        };

        self.add_problem(level, check, text);
    }

    /// Reports an expired or expiring certificate. Also checks hosts that have stopped reporting,
    /// because an expired certificate may be the cause.
    fn diagnose_certificate(&mut self, clock: Timestamp) {
        let Some(expiry) = self.certificate_expiry else {
            return;
        };

        let (level, verb) = match expiry.saturating_sub(clock.as_second()) {
            ..0 => (Level::Problem, "expired"),
            0..EXPIRY_PROBLEM => (Level::Problem, "expires"),
            EXPIRY_PROBLEM..EXPIRY_WARNING => (Level::Warning, "expires"),
            _ => return,
        };

        let date = Timestamp::from_second(expiry).unwrap_or_default();
        let text = format!("its certificate {verb} on {date}");
        self.add_problem(level, Check::Certificate, text);
    }
}

/// Adds the cluster's drain and rollout records to the entries in `hosts`. Inserts an entry for any
/// host that has none yet.
pub fn add_records(hosts: &mut BTreeMap<String, Host>, records: Overview) {
    fn find<'a>(hosts: &'a mut BTreeMap<String, Host>, name: &str) -> &'a mut Host {
        let host = hosts.entry(name.to_owned());
        host.or_insert_with(|| Host::new(name, Role::Unknown))
    }

    for drain in records.drains {
        let host = find(hosts, &drain.host);
        let earlier = host.drain.take().map(|earlier| earlier.reason + "; ");
        let reason = earlier.unwrap_or_default() + &drain.reason;
        host.drain = Some(Drain { reason });
    }

    for reboot in records.reboots {
        if let Some(blocker) = reboot.blocker.filter(|blocker| blocker.is_stuck) {
            let mut text = format!("reboot: stuck ({})", blocker.describe());
            clean(&mut text, RECORD_DETAIL_BYTES_MAX);
            find(hosts, &reboot.host).add_problem(Level::Problem, Check::Rollout, text);
        }
    }

    for rollout in &records.rollouts {
        for host in &rollout.hosts {
            if let Some(site) = rollout.group.to_site()
                && host.phase == Phase::Changing
            {
                let announcer = format!("{site}.{}", rollout.group.hook);
                find(hosts, &host.name).changing.push(announcer);
            }

            let (state, level) = rate_participant(rollout, host);
            let item = Item::new(&rollout.group.hook, state, level).with_key(&rollout.group.key);
            find(hosts, &host.name).rollouts.push(Item {
                index: host.applied_index,
                ..item.with_detail(explain_participant(rollout, host))
            });
        }
    }
}

/// Returns the label and the severity with which to display a host's state in a rollout.
fn rate_participant(rollout: &ListedRollout, host: &ListedHost) -> (&'static str, Level) {
    let is_down = host
        .service_fault
        .as_ref()
        .is_some_and(|fault| fault.is_final);
    let is_stuck = host
        .blocker
        .as_ref()
        .is_some_and(|blocker| blocker.is_stuck);

    if host.phase.is_failure() {
        (host.phase.name(), Level::Problem)
    } else if host.is_held() {
        ("held", Level::Warning)
    } else if host.set_aside.is_some() {
        ("set aside", Level::Problem)
    } else if host.reason.is_some() {
        ("cannot begin", Level::Problem)
    } else if is_stuck {
        ("stuck", Level::Problem)
    } else if is_down {
        ("service down", Level::Problem)
    } else if rollout.halt.is_some() && host.phase == Phase::Waiting {
        (super::HALTED, Level::Warning)
    } else {
        (host.phase.name(), Level::Ok)
    }
}

/// Explains a host's state in a rollout, such as why it has failed or is waiting. Adds advice if an
/// operator must act.
fn explain_participant(rollout: &ListedRollout, host: &ListedHost) -> String {
    let mut details = Vec::from_iter(host.reason.clone());
    if host.has_turn {
        details.push("has a turn".to_owned());
    }

    if let Some(fault) = host.service_fault.as_ref().filter(|fault| fault.is_final) {
        details.push(format!(
            "{}; repair the service, or correct the keys",
            fault.reason
        ));
    }

    if let Some(blocker) = host.blocker.as_ref().filter(|blocker| blocker.is_stuck) {
        details.push(blocker.describe());
    } else if let Some(cause) = &host.set_aside {
        let command = format_resume(&rollout.group);
        details.push(format!(
            "set aside because {cause}; repair the host, then run {command}"
        ));
    } else if let Some(halt) = &rollout.halt {
        if host.phase == Phase::Waiting {
            details.push(format!("{} has failed", halt.host));
        }
    } else {
        details.extend(host.wait_reason.clone());
    }

    details.join(", ")
}

/// Lists the fleet's hosts and their problems, by combining the cluster's host records (`recorded`)
/// with the status reports in `table`.
pub fn list_hosts(
    mut recorded: BTreeMap<String, Host>,
    table: &Table,
    now: Instant,
    clock: Timestamp,
) -> Vec<Host> {
    for (name, entry) in table.iter() {
        let Some((_, report)) = &entry.report else {
            continue;
        };
        let role = match report.role {
            super::Role::Member => None,
            super::Role::Standby => Some(Role::Standby),
            super::Role::Worker => Some(Role::Worker),
        };

        // Use the report only if it agrees with the member list on whether the host is a member. A
        // mismatch means that the host has joined or left since it reported.
        let is_member = recorded.get(name).is_some_and(|host| host.role.is_member());
        if is_member == role.is_none() {
            let host = recorded.entry(name.clone());
            let host = host.or_insert_with(|| Host::new(name, Role::Unknown));
            host.role = role.unwrap_or(host.role);
            host.add_report(entry, report, now);
        }
    }

    let mut hosts: Vec<Host> = recorded.into_values().collect();
    for host in &mut hosts {
        host.diagnose(clock);
    }
    hosts.sort_by_key(|host| host.role.max(Role::Learner));
    hosts
}

/// Formats an age in whole seconds, minutes or hours, such as `90 s` or `5 min`.
pub fn format_age(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
}
