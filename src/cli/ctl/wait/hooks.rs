//! Formats the status of state hooks.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use oxetcd_fleet::hook_keys::SOURCE_NAME;
use oxetcd_fleet::report::phrases::tells_of_foreign_file;
use oxetcd_fleet::rollout::advice::format_host_command;
use oxetcd_fleet::rollout::{Group, HookResult, HookStage, ListedHost, ListedRollout, Overview};

use super::explain::{SilentHosts, advise_diff, describe, hide_output, indent, to_line};
use super::failures::describe_failure;
use crate::Output;
use crate::frame::session::Session;
use crate::frame::site_names::{find_service, name_keys_of};

/// The maximum number of failed hooks whose output is printed. A hook without a `rollout` setting
/// can fail on all hosts at once, but usually in the same way, so a few examples are enough.
pub(super) const DETAILED_FAILURES_MAX: usize = 3;

/// The state of a site's service that has left its host.
pub(super) const RETIRED: &str = "retired";

/// The status line for one hook on one host, as printed by commands such as `rollout wait`.
#[derive(Clone, Copy)]
pub(super) struct HookLine<'a> {
    pub(crate) group: &'a Group,
    pub(crate) host: &'a str,
    pub(crate) state: &'static str,
    pub(super) detail: Option<&'a str>,
    pub(super) is_left_out: bool,
}

impl<'a> HookLine<'a> {
    pub(crate) fn new(hook: &'a HookResult) -> Self {
        let state = match hook.phase {
            Some(_) if hook.stage == HookStage::Changing && hook.reason.is_some() => "stalled",
            Some(_) if !hook.stage.is_left_out() => hook.stage.name(hook.phase),
            Some(_) | None => name_stage(hook.stage),
        };

        // A site's apply lists the unchanged hosts in a table of its own.
        let mut detail = hook.reason.as_deref();
        if hook.changed == Some(false) && hook.group.to_site().is_none() {
            detail = Some("no file changed");
        }

        Self {
            group: &hook.group,
            host: &hook.host,
            state,
            detail,
            is_left_out: hook.stage.is_left_out(),
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.state == name_stage(HookStage::Waiting)
    }

    pub(super) fn is_applied(&self) -> bool {
        self.state == name_stage(HookStage::Applied) || self.state == RETIRED
    }

    /// Returns whether the line only says that a host reads the definition of a site's service.
    /// It would look like the line of the service itself.
    pub(super) fn is_routine_load(&self) -> bool {
        let is_load = self.group.hook == SOURCE_NAME && find_service(self.group).is_some();
        is_load && self.detail.is_none()
    }

    /// Returns a text such as `w1: failed (exit 3)`.
    pub(crate) fn describe(&self) -> String {
        // Leave the long reason for a refused file to the error that follows.
        let detail = self
            .detail
            .filter(|detail| !tells_of_foreign_file(detail))
            .map(|detail| format!(" ({})", name_keys_of(self.group, detail)));
        to_line(&format!(
            "{}: {}{}",
            self.host,
            self.state,
            detail.unwrap_or_default()
        ))
    }
}

/// Formats the states of hosts, each above the lines that explain it. Hosts that differ only in their
/// names share a line, such as `n1, n3: not changed`.
pub(super) fn merge_lines<'a>(
    overview: &Overview,
    entries: impl IntoIterator<Item = (HookLine<'a>, Vec<String>)>,
) -> Vec<String> {
    let mut merged: Vec<(HookLine<'a>, Vec<String>, Vec<&str>)> = Vec::new();
    for (line, notes) in entries {
        let same = merged.iter_mut().find(|(other, other_notes, _)| {
            (other.group, other.state, other.detail) == (line.group, line.state, line.detail)
                && *other_notes == notes
        });
        match same {
            Some((_, _, hosts)) => hosts.push(line.host),
            None => merged.push((line, notes, vec![line.host])),
        }
    }

    let mut lines = Vec::new();
    for (line, notes, hosts) in merged {
        let shared = HookLine {
            host: &hosts.join(", "),
            ..line
        };
        let label = format_label(overview, line.group);
        lines.push(format!("{label}{}", shared.describe()));
        lines.extend(indent(notes));
    }
    lines
}

/// Does the same as [`merge_lines`] for states that need no explanation, and returns whole lines.
pub(super) fn format_lines<'a>(
    overview: &Overview,
    lines: impl IntoIterator<Item = HookLine<'a>>,
) -> String {
    let merged = merge_lines(overview, lines.into_iter().map(|line| (line, Vec::new())));
    merged.iter().map(|line| format!("{line}\n")).collect()
}

pub(super) fn name_stage(stage: HookStage) -> &'static str {
    match stage {
        HookStage::Drained => "drained, not waited for",
        HookStage::Silent => "silent, not waited for",
        HookStage::Removed => "removed, not waited for",
        HookStage::Waiting
        | HookStage::Changing
        | HookStage::Observing
        | HookStage::RollingBack
        | HookStage::Applied
        | HookStage::Failed
        | HookStage::Halted
        | HookStage::Unable
        | HookStage::Unchecked => stage.name(None),
    }
}

/// Returns a line prefix such as `/config/lb (hook haproxy): `, or an empty string if `group` is
/// the only rollout in `overview`. A site's service is always named, because others can come and go during a wait.
pub(super) fn format_label(overview: &Overview, group: &Group) -> String {
    match overview.rollouts.as_slice() {
        [only] if only.group == *group && group.to_site().is_none() => String::new(),
        _ => format!("{}: ", describe(group)),
    }
}

pub(super) fn find_rollout<'a>(overview: &'a Overview, group: &Group) -> Option<&'a ListedRollout> {
    overview
        .rollouts
        .iter()
        .find(|rollout| rollout.group == *group)
}

/// Returns the rollout's entry for the hook's host, or `None` if the hook takes part in no rollout.
pub(super) fn find_participant<'a>(
    overview: &'a Overview,
    hook: &HookResult,
) -> Option<&'a ListedHost> {
    let rollout = find_rollout(overview, &hook.group)?;
    rollout.hosts.iter().find(|host| host.name == hook.host)
}

/// Returns the JSON fields that the results of all waits have.
pub(super) async fn to_wait_json(
    session: &Session,
    mut rollouts: Vec<ListedRollout>,
    hooks: &[HookResult],
    is_complete: bool,
) -> Value {
    if session.hides_values() {
        hide_output(&mut rollouts);
    }

    let mut silent = None;
    if !is_complete && session.output == Output::Json {
        silent = SilentHosts::read(session, &rollouts).await.names;
    }
    json!({
        "rollouts": rollouts,
        "silent": silent,
        "complete": is_complete,
        "pending": list_hosts_at(hooks, is_unfinished),
        "drained": list_hosts_at(hooks, |stage| stage == HookStage::Drained),
        "leftOut": list_hosts_at(hooks, HookStage::is_left_out),
        "hooks": hooks,
    })
}

/// Returns the sorted, unique names of the hosts on which some hook's stage satisfies
/// `is_selected`.
pub(super) fn list_hosts_at(
    hooks: &[HookResult],
    is_selected: impl Fn(HookStage) -> bool,
) -> Vec<&str> {
    let selected = hooks.iter().filter(|hook| is_selected(hook.stage));
    let names: BTreeSet<&str> = selected.map(|hook| hook.host.as_str()).collect();
    Vec::from_iter(names)
}

/// Returns whether a hook in this stage is pending or has failed, either of which keeps `--wait` from succeeding.
fn is_unfinished(stage: HookStage) -> bool {
    stage.is_pending() || stage.is_failure()
}

/// Returns a line such as `/config/lb (hook haproxy): failed on lb1: check: exit 1`.
pub(super) fn summarize_hook(hook: &HookResult) -> String {
    let state = hook.stage.name(None);
    let mut line = format!("{}: {state} on {}", describe(&hook.group), hook.host);
    if let Some(reason) = &hook.reason {
        line += &format!(": {}", name_keys_of(&hook.group, reason));
    }
    to_line(&line)
}

/// Returns lines that explain a hook's problem to the user. Ignores failures from before store
/// index `min_index`.
pub(super) async fn detail_hook(
    session: &Session,
    hook: &HookResult,
    min_index: u64,
) -> Vec<String> {
    if hook.reason.as_deref().is_some_and(tells_of_foreign_file) {
        return vec![advise_diff(&hook.host)];
    }

    let mut lines = Vec::new();
    if hook.stage == HookStage::Failed {
        lines = describe_failure(session, &hook.host, &hook.group.hook, min_index).await;
    }

    if lines.is_empty() {
        let show = format_host_command("show", &hook.host);
        // Name the log first, because `host show` has no cause from a hook that cannot report.
        lines.push(format!(
            "the hook's log on that host has the cause; for what the host has reported: {show}"
        ));
    }
    if hook.stage == HookStage::Unable {
        let drain = format_host_command("drain", &hook.host);
        lines.push(
            "if the hook was stopped or removed, restart the hook service on that host".to_owned(),
        );
        lines.push(format!(
            "to take the host out of service and skip it: {drain}"
        ));
    }
    lines
}
