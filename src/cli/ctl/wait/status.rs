//! `etcdctl rollout status`, and the rollout section of `etcdctl host show`.

use serde_json::json;

use oxetcd_fleet::rollout::advice::{format_host_command, format_unpause};
use oxetcd_fleet::rollout::{ListedHost, ListedRollout, Overview, Suspect};

use super::blockers::{describe_absent_followers, list_waiting_hooks, list_waiting_reboots};
use super::explain::{self, SilentHosts, describe, name_phase, to_line};
use super::faults::{HostFault, list_host_faults, list_unhealthy_instances};
use crate::Exit;
use crate::frame::session::Session;
use crate::frame::site_names::name_keys_of;
use crate::frame::terminal::table;

/// Prints the rollouts, the queued reboots, and the unhealthy service instances.
pub(crate) async fn run(session: &Session, overview: &Overview) -> Result<(), Exit> {
    let silent = SilentHosts::read(session, &overview.rollouts).await;
    let mut parts = Vec::new();
    for rollout in &overview.rollouts {
        parts.push(format_rollout(session, rollout, &silent).await);
    }
    if parts.is_empty() {
        parts.push("No hook with rollout is registered\n".to_owned());
    }

    parts.push(join_lines(&list_fleet_notes(overview, &silent, None)));
    parts.retain(|part| !part.is_empty());

    let json = json!({
        "rollouts": overview.rollouts,
        "silent": silent.names,
        "out": overview.out,
        "reboots": overview.reboots,
        "instances": overview.instances,
    });
    session.output.print_report(&parts.join("\n"), &json)
}

/// Formats the rollout problems of host `name`: halts, faults, what blocks the host, and which hosts it blocks.
pub(crate) async fn explain_host(session: &Session, overview: &Overview, name: &str) -> String {
    let silent = SilentHosts::read(session, &overview.rollouts).await;
    let mut lines = Vec::new();

    for rollout in &overview.rollouts {
        let participant = rollout.hosts.iter().find(|host| host.name == name);
        if let Some(halt) = participant.and(rollout.halt.as_ref()) {
            lines.push(explain::summarize_halt(&rollout.group, halt));
            let details = explain::detail_halt(session, rollout, halt).await;
            lines.extend(details.iter().map(|line| format!("  {line}")));
        }

        let mut notes = Vec::new();
        for fault in list_host_faults(rollout) {
            if fault.host == name {
                notes.push(fault.describe());
            }
        }
        for waiters in list_waiting_hooks(rollout) {
            if waiters.involves(name) {
                notes.push(waiters.describe(&silent));
            }
        }
        lines.extend(
            notes
                .iter()
                .map(|note| format!("{}: {note}", describe(&rollout.group))),
        );
    }

    lines.extend(list_fleet_notes(overview, &silent, Some(name)));
    join_lines(&lines)
}

/// Returns notes on the hosts of a rollout that are faulty or waiting. Adds a
/// note if the hook files differ between hosts.
pub(super) fn list_notes(rollout: &ListedRollout, silent: &SilentHosts) -> Vec<String> {
    let mut notes = Vec::from_iter(list_host_faults(rollout).iter().map(HostFault::describe));
    for waiters in list_waiting_hooks(rollout) {
        notes.push(waiters.describe(silent));
    }

    notes.extend(describe_absent_followers(rollout));
    notes.extend(explain::describe_files(rollout));
    notes
}

/// Describes the waiting reboots and the unhealthy service instances. With `host`, keeps only those that involve that host.
fn list_fleet_notes(overview: &Overview, silent: &SilentHosts, host: Option<&str>) -> Vec<String> {
    let reboots = list_waiting_reboots(overview)
        .into_iter()
        .filter(|reboot| host.is_none_or(|host| reboot.involves(host)))
        .map(|reboot| format!("the reboot of {}", reboot.describe(silent)));
    let instances = list_unhealthy_instances(overview)
        .into_iter()
        .filter(|instance| host.is_none_or(|host| host == instance.host))
        .map(|instance| instance.text);

    reboots.chain(instances).collect()
}

async fn format_rollout(
    session: &Session,
    rollout: &ListedRollout,
    silent: &SilentHosts,
) -> String {
    let mut text = format!("{}: {} at once", describe(&rollout.group), rollout.at_once);
    if let Some(halt) = &rollout.halt {
        let cause = match halt.suspects.as_deref() {
            Some([Suspect::Change { id }]) => format!("change {id}"),
            Some(_) | None => "the hook".to_owned(),
        };
        text += &to_line(&format!(
            "; halted, since {cause} failed on {}: {}",
            halt.host,
            name_keys_of(&rollout.group, &halt.reason)
        ));
        for line in explain::detail_halt(session, rollout, halt).await {
            text += &format!("\n  {line}");
        }
    }

    let rows = Vec::from_iter(
        rollout
            .hosts
            .iter()
            .map(|host| format_row(rollout, host, silent)),
    );
    let table = table::aligned(["HOST", "STATE", "TURN", "REASON"], &rows);

    let mut notes = Vec::new();
    if let Some(change) = &rollout.last_change {
        let undone = change
            .undoes
            .map(|id| format!(" (undo of {id})"))
            .unwrap_or_default();
        notes.push(format!(
            "last change: {}{undone}, {}",
            change.id,
            explain::to_line(&change.outcome.describe(&change.except_on))
        ));
    }
    if let Some(time) = rollout.paused_at.and_then(explain::format_time) {
        let unpause = format_unpause(&rollout.group);
        notes.push(format!("paused since {time}; to continue: {unpause}"));
    }

    notes.extend(list_notes(rollout, silent));
    for host in rollout.hosts.iter().filter(|host| host.is_drained) {
        let name = to_line(&host.name);
        let command = format_host_command("resume", &host.name);
        notes.push(format!(
            "{name} is drained, and skipped; when it is ready: {command}"
        ));
    }
    format!("{text}\n{table}{}", join_lines(&notes))
}

fn format_row(rollout: &ListedRollout, host: &ListedHost, silent: &SilentHosts) -> [String; 4] {
    let drained = if host.is_drained { " (drained)" } else { "" };
    let silent = if silent.has(&host.name) {
        " (silent)"
    } else {
        ""
    };
    let set_aside = if host.set_aside.is_some() {
        " (set aside)"
    } else {
        ""
    };

    // A wait for a turn has a note of its own.
    let mut reason = host.reason.as_deref();
    if host.waits_for.is_none() {
        reason = reason.or(host.wait_reason.as_deref());
    }

    [
        to_line(&host.name),
        format!("{}{set_aside}{drained}{silent}", name_phase(rollout, host)),
        if host.has_turn { "yes" } else { "-" }.to_owned(),
        to_line(&name_keys_of(&rollout.group, reason.unwrap_or_default())),
    ]
}

fn join_lines(lines: &[String]) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}
