//! The checks that need only the metrics of the members.

use std::collections::BTreeMap;

use oxetcd_base::cluster::ClusterVersion;
use oxetcd_base::util::plural::counted;
use oxetcd_base::util::size::format_bytes;
use oxetcd_system::host::memory_limit::largest_quota;

use super::answer::{Absence, MemberAnswer, Report, Route};
use super::expiry;
use super::finding::{Finding, Level, finding};
use super::metrics::Metrics;

/// A member that answered: its name, and its answer.
type Member<'a> = (&'a str, &'a Report);

/// A defect of one member: its severity, its description and the advice.
type Symptom = (Level, String, &'static str);

/// A check of one member; none if nothing is wrong.
type Check = fn(&Metrics) -> Option<Symptom>;

const NO_LEADER: &str = "there is no leader";

/// The remedies for keys that fill the quota, or nearly do.
const QUOTA_ADVICE: &str = "measure a directory with 'etcdctl export --prefix DIRECTORY | wc -c', and delete keys with \
     'etcdctl rm --recursive DIRECTORY' or 'etcdctl v3 del --prefix PREFIX' (v3 keys then need 'etcdctl v3 compact REVISION'); \
     or set a larger ETCD_QUOTA_BACKEND_BYTES in /etc/default/etcd on all members, add memory if that limits the quota, \
     and run 'systemctl restart etcd' on one member at a time";

/// The checks of each member, with what is said if nothing is wrong with any of them.
const CHECKS: [(&str, Check, &str); 9] = [
    ("alarms", alarms, "no alarm is active"),
    (
        "disk latency",
        disk_latency,
        "the log is written and synced in time",
    ),
    ("disk space", disk_space, "there is room on the disks"),
    ("quota", quota_used, "the store is below its quota"),
    (
        "memory",
        memory,
        "there is free memory, enough for the quota",
    ),
    (
        "round trips",
        round_trips,
        "followers answer fast enough for the election timeout",
    ),
    (
        "descriptors",
        descriptors,
        "there are enough file descriptors",
    ),
    ("watches", watches, "watches keep up"),
    ("limits", limits, "no client was refused because of a limit"),
];

/// Checks everything that the members report. `own` are the findings about the certificates of this host and of clients, and `has_quorum`
/// tells whether the leader has confirmed its quorum.
pub fn diagnose(answered: &[MemberAnswer], own: Vec<Finding>, has_quorum: bool) -> Vec<Finding> {
    let members: Vec<Member<'_>> = answered
        .iter()
        .filter_map(|one| Some((one.name.as_str(), one.answer.as_ref().ok()?)))
        .collect();
    // An expiry comes first, since it causes other findings.
    let mut findings = own;
    findings.extend(answered.iter().flat_map(expiry::check_member));
    let has_expiry = !findings.is_empty() || answered.iter().any(expiry::is_cause);
    let of_quorum = quorum(answered, &members, has_quorum);
    let is_quorum_lost = of_quorum.level == Level::Problem;
    findings.push(unreachable(answered, has_quorum, is_quorum_lost));
    findings.push(of_quorum);
    findings.extend(missing_voters(&members));
    findings.push(leaders(&members));
    findings.push(lag(&members));
    findings.push(clocks(&members));
    findings.push(versions(&members));
    findings.extend(cluster_version(&members));
    findings.extend(migration_copies(&members));
    findings.extend(missing_backups(&members));
    findings.extend(keys_outside(&members));
    findings.extend(guest_writes(&members));
    findings.extend(joining(&members));
    if !has_expiry {
        findings.push(finding(
            Level::Ok,
            expiry::CHECK,
            "no certificate expires within 30 days",
            "",
        ));
    }
    for (name, _) in members
        .iter()
        .filter(|(_, report)| report.route == Route::Summary)
    {
        let text = format!(
            "{name}: only its Raft state is known from here; the other checks leave it out"
        );
        let advice = "upgrade it, or reach its client port: with TLS that needs --ca-file, --cert-file and --key-file";
        findings.push(finding(Level::Warning, "metrics", text, advice));
    }
    for (check, examine, good) in CHECKS {
        let before = findings.len();
        for (name, report) in &members {
            if let Some((level, text, advice)) = examine(&report.metrics) {
                findings.push(finding(level, check, format!("{name}: {text}"), advice));
            }
        }
        if findings.len() == before {
            findings.push(finding(Level::Ok, check, good, ""));
        }
    }

    // A check passes only if it has seen all members at work.
    if lacks_quorum(&findings) {
        findings.retain(|found| found.level != Level::Ok || found.check == "members");
    } else if members.len() < answered.len() {
        findings.retain(|found| found.level != Level::Ok || found.check == "quorum");
    }
    findings
}

/// Returns whether these findings say that the cluster takes no writes, for lack of members or of a leader.
pub fn lacks_quorum(findings: &[Finding]) -> bool {
    findings.iter().any(|found| {
        found.level == Level::Problem && (found.check == "quorum" || found.text == NO_LEADER)
    })
}

fn unreachable(answered: &[MemberAnswer], has_quorum: bool, is_quorum_lost: bool) -> Finding {
    let silent = answered.iter().filter_map(|one| {
        let error = one.answer.as_ref().err()?;
        Some(format!("{}: {error}", one.name))
    });
    let silent: Vec<String> = silent.collect();
    if silent.is_empty() {
        finding(Level::Ok, "members", "all members answer", "")
    } else {
        let advice = if answered.iter().any(expiry::is_cause) {
            "renew the expired certificates, and remove no member: it may be running"
        } else if answered.iter().any(has_dropped_secret) {
            "remove no member for a dropped secret: join it again with new user-data, or put the current secret into its file and restart it"
        } else if has_quorum && silent.len() * 2 >= answered.len() {
            "some of them are running: check the connection from here, and remove no member before that"
        } else if is_quorum_lost {
            "start etcd on these hosts; if they are lost for good, run on the survivor with the highest Raft index: etcdctl recover"
        } else {
            "start its etcd, or a host that replaces it; if it is gone and none will come: etcdctl host forget NAME"
        };
        finding(Level::Problem, "members", silent.join("; "), advice)
    }
}

fn has_dropped_secret(surveyed: &MemberAnswer) -> bool {
    matches!(surveyed.answer, Err(Absence::DroppedSecret))
}

/// Checks how many members the cluster can lose.
fn quorum(answered: &[MemberAnswer], members: &[Member<'_>], has_quorum: bool) -> Finding {
    let check = "quorum";
    let is_learner =
        |(_, report): &&Member<'_>| report.metrics.number_or_0("etcd_server_is_learner") > 0.0;
    let learners = members.iter().filter(is_learner).count();
    // One that has joined and is silent is among `answered` already.
    let is_silent =
        |name: &str| (answered.iter()).any(|one| one.name == name && one.answer.is_err());
    let missing = name_missing_voters(members)
        .split_terminator(", ")
        .filter(|name| !is_silent(name))
        .count();
    let voters = answered.len() - learners + missing;
    let needed = voters / 2 + 1;
    let living = members.len() - learners;
    let verb = if living == 1 { "is" } else { "are" };
    let up = format!(
        "{living} of {} {verb} up",
        counted(voters, "member", "members")
    );
    let is_expired = answered.iter().any(expiry::is_cause);
    if has_quorum && (living < needed || is_expired || answered.iter().any(has_dropped_secret)) {
        let text = format!(
            "the leader has a quorum, but only {living} of {voters} members can be checked from here"
        );
        let advice = if is_expired {
            "open links outlast an expiry, but no new one can be made: copy the new certificates to all members, and restart them together"
        } else {
            "run doctor on the host of a member"
        };
        return finding(Level::Warning, check, text, advice);
    }
    if living < needed {
        let text = format!(
            "{up}, and {} needed for writes",
            counted(needed, "is", "are")
        );
        let advice = if is_expired {
            "the quorum returns once the members run with renewed certificates"
        } else {
            "start the others; docs/operate/troubleshooting.md describes a lost quorum"
        };
        return finding(Level::Problem, check, text, advice);
    }
    let margin = living - needed;
    let text = format!("{up}; the cluster survives the loss of {margin}");
    let advice = match (voters, margin) {
        (1, _) => "a single member has no replica: add two",
        (_, 0) => "the next failure stops all writes: start or add a member",
        _ if voters.is_multiple_of(2) => "one member fewer would be as safe: use an odd number",
        _ => "",
    };
    let level = if advice.is_empty() {
        Level::Ok
    } else {
        Level::Warning
    };
    finding(level, check, text, advice)
}

/// Returns the list of the initial voters that have not joined, from the member that is furthest in the log.
fn name_missing_voters(members: &[Member<'_>]) -> String {
    let applied = |metrics: &Metrics| metrics.number_or_0("etcd_server_proposals_applied_total");
    let all = members.iter().map(|(_, report)| &report.metrics);
    let newest = all.max_by(|one, other| applied(one).total_cmp(&applied(other)));
    newest.map_or_default(|metrics| metrics.label("oxetcd_missing_voters", "names"))
}

fn missing_voters(members: &[Member<'_>]) -> Option<Finding> {
    let names = name_missing_voters(members);
    (!names.is_empty()).then(|| {
        finding(
            Level::Warning,
            "members",
            format!("initial members that have not joined count for the quorum: {names}"),
            "switch these hosts to oxetcd, or start it there; they can join while most of the joined members are up",
        )
    })
}

fn leaders(members: &[Member<'_>]) -> Finding {
    let check = "leader";
    let mut names: Vec<String> = members
        .iter()
        .map(|(_, report)| report.metrics.label("oxetcd_leader_info", "leader"))
        .collect();
    names.sort();
    names.dedup();
    match names.as_slice() {
        [leader] if !leader.is_empty() => {
            finding(Level::Ok, check, format!("all members follow {leader}"), "")
        }
        [_] | [] => finding(
            Level::Problem,
            check,
            NO_LEADER,
            "check that the members reach each other at their peer addresses",
        ),
        [..] => finding(
            Level::Problem,
            check,
            "members disagree about the leader",
            "if it lasts, check that the members reach each other at their peer addresses",
        ),
    }
}

/// Members that are far behind in the log.
fn lag(members: &[Member<'_>]) -> Finding {
    /// So many entries take about a second.
    const LAG_MAX: f64 = 10_000.0;
    let applied = |report: &Report| {
        report
            .metrics
            .number_or_0("etcd_server_proposals_applied_total")
    };
    let last = members
        .iter()
        .map(|(_, report)| applied(report))
        .fold(0.0, f64::max);
    let behind = members
        .iter()
        .filter(|(_, report)| last - applied(report) > LAG_MAX);
    let behind: Vec<&str> = behind.map(|(name, _)| *name).collect();
    if behind.is_empty() {
        finding(Level::Ok, "replication", "all members are up to date", "")
    } else {
        finding(
            Level::Warning,
            "replication",
            format!("far behind: {}", behind.join(", ")),
            "it may be catching up after a restart; otherwise check its disk and network",
        )
    }
}

fn clocks(members: &[Member<'_>]) -> Finding {
    /// In seconds.
    const SKEW_MAX: f64 = 0.5;
    let ahead = || members.iter().map(|(_, report)| report.clock_ahead);
    let skew = ahead().fold(f64::MIN, f64::max) - ahead().fold(f64::MAX, f64::min);
    if members.len() > 1 && skew > SKEW_MAX {
        finding(
            Level::Warning,
            "clocks",
            format!("the clocks of the members differ by {skew:.1} s"),
            "synchronize them (chrony, systemd-timesyncd); TTLs do not depend on them, certificates do",
        )
    } else {
        finding(Level::Ok, "clocks", "the clocks of the members agree", "")
    }
}

/// Checks that all members run the same release, and names the members of each if they do not.
fn versions(members: &[Member<'_>]) -> Finding {
    let mut releases: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (name, report) in members {
        let version = report.metrics.label("oxetcd_build_info", "version");
        releases.entry(version).or_default().push(name);
    }
    if releases.len() <= 1 {
        let version: String = releases.into_keys().collect();
        return finding(
            Level::Ok,
            "versions",
            format!("all members run {version}"),
            "",
        );
    }
    let parts = releases
        .iter()
        .map(|(version, names)| format!("{version} ({})", names.join(", ")));
    let text = format!("members run {}", Vec::from_iter(parts).join(" and "));
    finding(Level::Warning, "versions", text, "complete the upgrade")
}

/// Rates the cluster version. Returns `None` if no member has reported it.
fn cluster_version(members: &[Member<'_>]) -> Option<Finding> {
    let highest = |metric: &str| {
        members
            .iter()
            .filter_map(|(_, report)| report.metrics.number(metric))
            .reduce(f64::max)
    };
    let supported = "oxetcd_cluster_version_supported";
    let current = highest("oxetcd_cluster_version")?;
    let available = highest(supported).unwrap_or(current);

    let text = format!("the cluster version is {current}");
    if current < f64::from(ClusterVersion::OLDEST_SERVED.0) {
        return Some(finding(
            Level::Problem,
            "upgrade",
            format!("{text}, which is too old for this etcdctl"),
            "save a backup, and upgrade the members as the manual describes under \"Older clusters\"",
        ));
    }
    if current >= available {
        return Some(finding(Level::Ok, "upgrade", text, ""));
    }

    let older = members.iter().filter(|(_, report)| {
        report.route != Route::Summary && report.metrics.number_or_0(supported) < available
    });
    let older: Vec<&str> = older.map(|(name, _)| *name).collect();
    let first = if older.is_empty() {
        "once no member has to go back to the old release".to_owned()
    } else {
        format!("upgrade {}, then", older.join(", "))
    };
    Some(finding(
        Level::Warning,
        "upgrade",
        format!("{text}; {available} is available"),
        format!("{first}: etcdctl cluster-version raise"),
    ))
}

/// Fails if access control is on, but protects no v2 key from clients without a user.
fn guest_writes(members: &[Member<'_>]) -> Option<Finding> {
    let is_open = members
        .iter()
        .any(|(_, report)| report.metrics.number_or_0("oxetcd_guest_may_write_all") > 0.0);
    is_open.then(|| {
        finding(
            Level::Problem,
            "access",
            "access control is on, but clients without a user may write every v2 key",
            "give those clients users, or grant guest only the paths that they need; then run etcdctl role revoke guest \
             --path '/*' --readwrite",
        )
    })
}

/// Warns of the copies from before a migration. No member may delete its own, because it is the operator's way back.
fn migration_copies(members: &[Member<'_>]) -> Option<Finding> {
    let names = list_flagged(members, "oxetcd_migration_copy");
    if names.is_empty() {
        return None;
    }

    Some(finding(
        Level::Warning,
        "old data",
        format!(
            "{}: the data directory holds a folder before-version-*, which keeps the keys and secrets that were deleted since the migration",
            names.join(", ")
        ),
        "save a backup, and then delete that folder",
    ))
}

/// Warns of the members that make no nightly backups. An upgrade leaves their timer off, because the operator may want that.
fn missing_backups(members: &[Member<'_>]) -> Option<Finding> {
    let names = list_flagged(members, "oxetcd_backup_timer_unused");
    (!names.is_empty()).then(|| {
        finding(
            Level::Warning,
            "backups",
            format!("{}: no nightly backups are made", names.join(", ")),
            "on each: systemctl enable --now etcd-backup.timer; if you make backups in another way, mask that timer",
        )
    })
}

/// Warns of the members on which a script for etcd cannot save or delete the keys by the folder `member`.
fn keys_outside(members: &[Member<'_>]) -> Option<Finding> {
    let names = list_flagged(members, "oxetcd_keys_outside_member_folder");
    (!names.is_empty()).then(|| {
        finding(
            Level::Warning,
            "layout",
            format!(
                "{}: the keys are outside the folder member, so copying or deleting it does not save or wipe them",
                names.join(", ")
            ),
            "the member has logged the reason at its start; see \"If the keys are outside member\" in \
             /usr/share/doc/oxetcd/docs/migrate/from-etcd.md",
        )
    })
}

/// Lists the members for which the gauge `metric` is set.
fn list_flagged<'a>(members: &[Member<'a>], metric: &str) -> Vec<&'a str> {
    let flagged = members
        .iter()
        .filter(|(_, report)| report.metrics.number_or_0(metric) > 0.0);
    flagged.map(|(name, _)| *name).collect()
}

/// Warns of members that admit no host, since access control has ended the proofs by address.
fn joining(members: &[Member<'_>]) -> Option<Finding> {
    let names = list_flagged(members, "oxetcd_joining_blocked");
    (!names.is_empty()).then(|| {
        finding(
            Level::Warning,
            "joining",
            format!("{}: access control is on without a secret, so no host can join, not even as a replacement", names.join(", ")),
            "put one secret of etcdctl secret new in /etc/credstore/etcd.peer-secret on all members, and restart one at a time",
        )
    })
}

fn alarms(metrics: &Metrics) -> Option<Symptom> {
    if metrics.number_or_0("oxetcd_wal_vanished") > 0.0 {
        let text = "its data directory has vanished, and it stops".to_owned();
        return Some((
            Level::Problem,
            text,
            "docs/operate/troubleshooting.md describes it",
        ));
    }
    let active = metrics
        .all("oxetcd_alarm")
        .find(|alarm| alarm.number > 0.0)?;
    Some(match active.label("alarm") {
        "CORRUPT" => (
            Level::Problem,
            "alarm CORRUPT: its store differs from another member's".to_owned(),
            "a member that differs from the majority repairs itself; with two members, compare their keys, and restart \
             the faulty one with an empty data directory",
        ),
        "NOSPACE" => explain_no_space(metrics),
        name => (
            Level::Problem,
            format!("alarm {name}"),
            "docs/operate/monitoring.md describes it",
        ),
    })
}

/// Returns the effect and the cause of the alarm NOSPACE. That of the quota ends below nine tenths of it.
fn explain_no_space(metrics: &Metrics) -> Symptom {
    let end = metrics.number_or_0("etcd_server_quota_backend_bytes") * 0.9;
    let size = metrics.number_or_0("oxetcd_store_size_bytes");
    let history = metrics.number_or_0("oxetcd_v3_history_size_bytes");
    if end <= 0.0 || size < end {
        let text = "alarm NOSPACE: writes through this member are refused; its disk is full";
        let advice = "make room on the disk of its data directory; 'du -xh -d 2 MOUNTPOINT | sort -h' finds the large folders";
        return (Level::Problem, text.to_owned(), advice);
    }

    let (cause, advice) = if size - history < end {
        let revision = metrics.number_or_0("etcd_debugging_mvcc_current_revision");
        let percent = history / size * 100.0;
        (
            format!(
                "old v3 versions take {percent:.0} % of the store, and 'etcdctl v3 compact {revision:.0}' frees them"
            ),
            "run that command; the alarm then ends by itself",
        )
    } else {
        ("the keys fill the quota".to_owned(), QUOTA_ADVICE)
    };
    let sizes = describe_store_size(metrics);
    let text = format!("alarm NOSPACE: writes that add data are refused; {sizes}; {cause}");
    (Level::Problem, text, advice)
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "they are whole numbers of bytes"
)]
fn describe_store_size(metrics: &Metrics) -> String {
    let size = metrics.number_or_0("oxetcd_store_size_bytes");
    let quota = metrics.number_or_0("etcd_server_quota_backend_bytes");
    format!(
        "the store uses {}, which is {:.0} % of its quota of {}",
        format_bytes(size as u64),
        size / quota.max(1.0) * 100.0,
        format_bytes(quota as u64)
    )
}

fn disk_latency(metrics: &Metrics) -> Option<Symptom> {
    let longest = metrics.number_or_0("oxetcd_wal_longest_write_seconds");
    let longest = longest.max(metrics.number_or_0("oxetcd_wal_unsynced_seconds"));
    let advice = "give the data directory a faster disk, or one that nothing else writes to";
    let text = format!("a write to the log took {:.0} ms", longest * 1000.0);
    match longest {
        ..0.1 => None,
        ..1.0 => Some((Level::Warning, text, advice)),
        _ => Some((Level::Problem, text, advice)),
    }
}

fn disk_space(metrics: &Metrics) -> Option<Symptom> {
    let size = metrics.number("oxetcd_disk_size_bytes")?;
    let free = metrics.number_or_0("oxetcd_disk_free_bytes") / size.max(1.0);
    let text = format!("{:.0} % of the disk are free", free * 100.0);
    let advice = "make room, or move the data directory to a larger disk";
    match free {
        ..0.05 => Some((Level::Problem, text, advice)),
        ..0.15 => Some((Level::Warning, text, advice)),
        _ => None,
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "it is a whole number of bytes"
)]
fn quota_used(metrics: &Metrics) -> Option<Symptom> {
    let quota = metrics.number("etcd_server_quota_backend_bytes")?;
    let size = metrics.number_or_0("oxetcd_store_size_bytes");
    let mut used = size / quota.max(1.0);
    if let Some(memory) = metrics.number("oxetcd_memory_limit_bytes") {
        // Small v2 keys fill the memory with their overhead, which lowers the quota as they are added.
        let overhead = metrics.number_or_0("oxetcd_store_overhead_bytes");
        let capacity = (largest_quota(memory as u64) as f64).max(quota + overhead);
        used = used.max((size + overhead) / capacity);
    }

    let text = format!("the store uses {:.0} % of its quota", used * 100.0);
    (quota > 0.0 && used > 0.8).then_some((Level::Warning, text, QUOTA_ADVICE))
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "they are whole numbers of bytes"
)]
fn memory(metrics: &Metrics) -> Option<Symptom> {
    let quota = metrics.number("etcd_server_quota_backend_bytes")? as u64;
    let memory = metrics.number("oxetcd_memory_limit_bytes")? as u64;
    let used = metrics.number_or_0("process_resident_memory_bytes") as u64;
    if used > memory / 10 * 8 {
        let text = format!(
            "it uses {} of {} of memory",
            format_bytes(used),
            format_bytes(memory)
        );
        let advice = "delete keys, or add memory to the host or cgroup";
        return Some((Level::Warning, text, advice));
    }
    if quota == 0 {
        let text = "no quota keeps the store within the memory".to_owned();
        return Some((Level::Warning, text, "set -quota-backend-bytes"));
    }

    // A member exceeds the rule only for a store that was already too large at its start.
    let overhead = metrics.number_or_0("oxetcd_store_overhead_bytes") as u64;
    let largest = largest_quota(memory).saturating_sub(overhead).max(1);
    let text = format!(
        "{} of memory can hold a quota of at most {largest} bytes, not of {quota}",
        format_bytes(memory)
    );
    let advice = "add memory to the host or cgroup, or delete keys";
    (quota > largest).then_some((Level::Warning, text, advice))
}

fn round_trips(metrics: &Metrics) -> Option<Symptom> {
    let timeout = metrics.number("oxetcd_election_timeout_seconds")?;
    let sums = metrics.all("etcd_network_peer_round_trip_time_seconds_sum");
    let counts = metrics.all("etcd_network_peer_round_trip_time_seconds_count");
    let means = sums
        .zip(counts)
        .filter(|(_, count)| count.number > 0.0)
        .map(|(sum, count)| (sum.number / count.number, sum.label("To")));
    let (mean, to) = means.max_by(|one, other| one.0.total_cmp(&other.0))?;
    let text = format!(
        "a heartbeat to {to} takes {:.0} ms on average",
        mean * 1000.0
    );
    let advice = "set -peer-election-timeout to ten times that at least, on all members";
    (mean * 10.0 > timeout).then_some((Level::Warning, text, advice))
}

fn descriptors(metrics: &Metrics) -> Option<Symptom> {
    let limit = metrics.number("process_max_fds")?;
    let open = metrics.number_or_0("process_open_fds");
    let text = format!("{open:.0} of {limit:.0} file descriptors are open");
    let advice = "raise LimitNOFILE of the unit to 65536";
    (open > limit * 0.8 || limit < 1024.0).then_some((Level::Warning, text, advice))
}

fn watches(metrics: &Metrics) -> Option<Symptom> {
    let lagged = metrics.number_or_0("oxetcd_watches_lagged_total");
    let index = metrics.number_or_0("oxetcd_store_index");
    let window = index - metrics.number_or_0("oxetcd_history_oldest_index");
    let text = format!(
        "{} ended because the client read too slowly; the history holds {}",
        counted(lagged, "watch", "watches"),
        counted(window, "change", "changes")
    );
    let advice = "clients resume by themselves while the history holds what they missed; raise -watch-history otherwise";
    (lagged > 0.0).then_some((Level::Warning, text, advice))
}

fn limits(metrics: &Metrics) -> Option<Symptom> {
    let mut refused = metrics.all("oxetcd_limit_refused_total");
    let refused = refused.find(|limit| limit.number > 0.0)?;
    let (port, resource) = (
        refused.label("port"),
        refused.label("resource").replace('_', " "),
    );
    let text = format!(
        "clients of the {port} port were refused {} for too many {resource}",
        counted(refused.number, "time", "times")
    );
    let advice = "find the client in the log of the member, or raise the limit that is named there";
    Some((Level::Warning, text, advice))
}

#[cfg(test)]
#[path = "members_tests.rs"]
mod tests;
