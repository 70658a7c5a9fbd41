//! Messages about halted rollouts and their hosts, shared by `rollout`, `host show` and `doctor`.
//!
//! A suggested command always comes last on its line.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::timeout;

use oxetcd_base::access::site_layout::apply_role;
use oxetcd_fleet::report;
use oxetcd_fleet::report::phrases::tells_of_foreign_file;
use oxetcd_fleet::report::view::Presence;
use oxetcd_fleet::rollout::advice::{
    format_command, format_host_command, format_resume, format_undo,
};
use oxetcd_fleet::rollout::{
    Group, HookStage, ListedBlocker, ListedHalt, ListedHost, ListedRollout, Phase,
};
use oxetcd_fleet::site_names::name_steps;

use super::suspects::describe_origin;
use crate::frame::session::Session;
use crate::frame::site_names::{find_service, name_keys_of};

/// The timeout for optional requests, such as those that only add detail to a message.
///
/// A request that polls a rollout also gets at least this long, even if the command's deadline is
/// sooner.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

const OUTPUT_WITHHELD: &str = "its output needs permission: root can read it and, with `show-output: readers`, so can \
     those who may read all keys of the hook; as root";

/// The hosts in a rollout whose daemons have stopped reporting.
#[derive(Default)]
pub(crate) struct SilentHosts {
    /// The names of the hosts that have stopped reporting, or `None` if the host reports were not
    /// read.
    pub(crate) names: Option<BTreeSet<String>>,
    pub(crate) error: Option<String>,
}

impl SilentHosts {
    pub(crate) async fn read(session: &Session, rollouts: &[ListedRollout]) -> Self {
        let fail = |cause: &str| Self {
            names: None,
            error: Some(format!("cannot tell which hosts are silent: {cause}")),
        };
        let view = match timeout(RESPONSE_TIMEOUT, session.client.read_fleet()).await {
            Ok(Ok(view)) => view,
            Ok(Err(error)) => return fail(&error.to_string()),
            Err(_) => return fail("no response"),
        };

        let hosts = rollouts.iter().flat_map(|rollout| &rollout.hosts);
        let names = hosts
            .filter_map(|host| view.host(&host.name))
            .filter(|host| matches!(host.state, Presence::Silent | Presence::Revoked))
            .map(|host| host.name.clone());
        Self {
            names: Some(names.collect()),
            error: None,
        }
    }

    pub(crate) fn has(&self, host: &str) -> bool {
        self.names
            .as_ref()
            .is_some_and(|names| names.contains(host))
    }
}

/// Returns a rollout's display name, such as `/config/lb (hook haproxy)`.
pub(crate) fn describe(group: &Group) -> String {
    if let Some((site, service)) = find_service(group) {
        return format!("{service} (site {site})");
    }
    to_line(&format!("{} (hook {})", group.label(), group.hook))
}

/// Replaces control characters with spaces, so that untrusted text prints as one line.
pub(crate) fn to_line(text: &str) -> String {
    text.replace(report::is_control, " ")
}

/// Returns the display name of a host's phase. A waiting host is shown as `not changed` while its rollout is halted.
pub(crate) fn name_phase(rollout: &ListedRollout, host: &ListedHost) -> &'static str {
    let is_waiting =
        host.phase == Phase::Waiting || (host.phase == Phase::Applied && host.waits_for.is_some());
    let is_paused = host
        .blocker
        .as_ref()
        .is_some_and(|blocker| blocker.kind == ListedBlocker::PAUSED);

    if host.is_held() {
        "held"
    } else if !is_waiting && host.phase == Phase::Applied && host.service_fault.is_some() {
        "unhealthy"
    } else if !is_waiting {
        host.phase.name()
    } else if host.reason.is_some() {
        "cannot begin"
    } else if rollout.halt.is_some() {
        HookStage::Halted.name(None)
    } else if is_paused {
        "paused"
    } else {
        "waiting"
    }
}

pub(crate) fn summarize_halt(group: &Group, halt: &ListedHalt) -> String {
    to_line(&format!(
        "{}: failed on {}: {}",
        describe(group),
        halt.host,
        name_keys_of(group, &halt.reason)
    ))
}

pub(crate) async fn detail_halt(
    session: &Session,
    rollout: &ListedRollout,
    halt: &ListedHalt,
) -> Vec<String> {
    let mut lines = describe_cause(session, rollout, halt).await;
    lines.extend(list_remedies(rollout, halt));
    lines
}

/// Describes the failure that halted a rollout: its time, step and output, and the change that led to it.
pub(crate) async fn describe_cause(
    session: &Session,
    rollout: &ListedRollout,
    halt: &ListedHalt,
) -> Vec<String> {
    let mut lines = describe_step(session, &rollout.group, halt);
    let origin = describe_origin(session, rollout, halt).await;
    lines.extend(origin.iter().map(|line| to_line(line)));
    lines
}

/// Describes the hook step that halted a rollout: when it failed, its name, and its output.
pub(super) fn describe_step(session: &Session, group: &Group, halt: &ListedHalt) -> Vec<String> {
    if tells_of_foreign_file(&halt.reason) {
        return vec![advise_diff(&halt.host)];
    }

    let facts = [
        halt.time
            .and_then(format_time)
            .map(|time| format!("at {time}")),
        halt.step.as_ref().map(|step| format!("in the step {step}")),
    ];
    let mut summary = Vec::from_iter(facts.into_iter().flatten()).join(", ");
    if group.to_site().is_some() {
        summary = name_steps(&summary);
    }
    let mut lines = vec![summary];
    lines.retain(|line| !line.is_empty());

    lines.extend(describe_output(session, group, halt));
    lines.iter().map(|line| to_line(line)).collect()
}

/// Returns the advice for a file that `host` refuses to overwrite. No command has run in that case.
pub(super) fn advise_diff(host: &str) -> String {
    let command = format_command("site diff", &[host], &[]);
    to_line(&format!("to see the difference: {command}"))
}

pub(super) fn format_time(seconds: u64) -> Option<String> {
    let time = Timestamp::from_second(i64::try_from(seconds).ok()?).ok()?;
    Some(time.strftime("%F %TZ").to_string())
}

pub(crate) fn indent(lines: Vec<String>) -> impl Iterator<Item = String> {
    lines.into_iter().map(|line| format!("  {line}"))
}

/// Removes the output of failed hook steps, because it may contain secret values.
pub(super) fn hide_output(rollouts: &mut [ListedRollout]) {
    for rollout in rollouts {
        for halt in rollout.halt.iter_mut().chain(&mut rollout.ended_halt) {
            halt.output = None;
        }
    }
}

/// Formats the output of the failed hook step as quoted lines. If the output is hidden, returns a
/// hint that root can read it with `etcdctl host show`.
pub(super) fn describe_output(session: &Session, group: &Group, halt: &ListedHalt) -> Vec<String> {
    // Suggest `host show`, which can still print the failed step's output after the change is
    // undone. `rollout status` cannot.
    let show = format_host_command("show", &halt.host);

    match &halt.output {
        Some(_) if session.hides_values() => {
            vec![format!(
                "its output is hidden, like the values; root can read it with {show}"
            )]
        }
        Some(output) => output.lines().map(|line| format!("| {line}")).collect(),
        None if halt.is_output_withheld || halt.state.is_empty() => {
            vec![match group.to_site() {
                Some(site) => format!(
                    "its output needs permission: the role {} can read it, with --show-output if the service has secrets, and so can root: {show}",
                    apply_role(site)
                ),
                None => format!("{OUTPUT_WITHHELD}: {show}"),
            }]
        }
        None => Vec::new(),
    }
}

/// Returns the notes and suggested commands that apply only while the rollout is still halted.
pub(super) fn list_remedies(rollout: &ListedRollout, halt: &ListedHalt) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(id) = halt.find_change_to_undo() {
        lines.push(format!("to take change {id} back: {}", format_undo(id)));
    } else if let Some((purpose, command)) = halt.advise_last_good() {
        lines.push(format!("{purpose}: {command}"));
    }
    lines.extend(list_repairs(rollout, halt));
    lines
}

/// Returns the remedies for a halt other than an undo.
pub(super) fn list_repairs(rollout: &ListedRollout, halt: &ListedHalt) -> Vec<String> {
    let mut lines = Vec::new();
    let waiting_for_first_files = rollout
        .hosts
        .iter()
        .filter(|host| host.has_never_passed && host.phase == Phase::Waiting);
    for host in waiting_for_first_files {
        lines.push(format!(
            "{} has no files that passed, and waits for the end of the halt",
            host.name
        ));
    }

    let has_rolled_back = rollout
        .hosts
        .iter()
        .any(|host| host.name == halt.host && host.phase.is_undone());
    if has_rolled_back {
        let preview = format_command("hook run --once", &[rollout.group.hook.as_str()], &[]);
        lines.push(format!(
            "to see the files that failed, on {}: {preview}",
            halt.host
        ));
    }
    if halt.is_of_file {
        lines.push(format!(
            "the keys work with another hook file; hosts whose file may have the mistake that failed on {} do not change",
            halt.host
        ));
    }

    let source = match find_service(&rollout.group) {
        Some(_) => "the site",
        None => "the keys or the hook file",
    };
    let resume = format_resume(&rollout.group);
    if let Some(time) = halt.retry_at.and_then(format_time) {
        lines.push(format!(
            "writes of other keys have not helped, so further ones are tried from {time} on; to try sooner, write with --wait, or resume"
        ));
    }
    lines.push(format!(
        "correct {source}; if the host was at fault, try the same values again: {resume}"
    ));
    lines.iter().map(|line| to_line(line)).collect()
}

/// Returns a note that groups the hosts by their version of the hook file, or `None` if all hosts
/// have the same version.
pub(crate) fn describe_files(rollout: &ListedRollout) -> Option<String> {
    let mut files: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for host in &rollout.hosts {
        if let Some(file) = &host.file {
            files.entry(file).or_default().push(&host.name);
        }
    }

    let mut groups = Vec::from_iter(files.values().map(|names| names.join(", ")));
    groups.sort();
    if groups.len() <= 1 {
        return None;
    }

    Some(to_line(&format!(
        "the hook files differ: one on {}",
        groups.join("; another on ")
    )))
}
