//! Formats a site's plan as text and as JSON.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use oxetcd_site::plan::{
    Action, CommandKind, FileChange, Plan, PlannedCommand, RightsChange, ServiceChange,
};
use oxetcd_site::{Check, Diagnostic};

use super::comparison::Comparison;
use super::locate::format_diagnostic;
use crate::Exit;
use crate::frame::session::Session;
use crate::frame::terminal::diff::{indent_safely, to_safe_line};
use crate::wait::change::report::ChangeReport;
use crate::wait::progress::print_progress;

/// The first host whose entry has shown a change, by service and change.
type ShownFiles<'a> = BTreeMap<(&'a str, &'a FileChange), &'a str>;

/// Prints the warnings to stderr, and adds the plan to `report`.
pub(super) fn report_plan(
    session: &Session,
    site: &str,
    comparison: &Comparison,
    report: &mut ChangeReport,
) -> Result<(), Exit> {
    let plan = &comparison.plan;
    for warning in &plan.warnings {
        print_progress(session, &format_diagnostic(warning));
    }
    report.add("site", &format_plan(comparison), json!(site))?;

    let follows = plan
        .follows
        .iter()
        .map(|(service, hosts)| json!({ "service": service, "hosts": hosts }));
    let rights = plan.rights.iter().map(|rights| {
        json!({ "host": rights.target, "key": rights.key, "gains": rights.gains, "loses": rights.loses })
    });
    let deleted_secrets = comparison
        .deleted_secrets
        .iter()
        .map(|(name, services)| json!({ "name": name, "services": services }));
    let notes = list_notes(plan)
        .into_iter()
        .map(|note| json!({ "severity": "note", "check": null, "message": note, "file": null, "line": null }));
    let findings = plan.warnings.iter().map(warning_to_json).chain(notes);

    report.add_json("changes", plan.changes.iter().map(change_to_json).collect());
    report.add_json("follows", follows.collect());
    report.add_json("rights", rights.collect());
    report.add_json("deletedSecrets", deleted_secrets.collect());
    report.add_json("storedOnly", json!(plan.stored_only));
    report.add_json("waits", json!(plan.waits));
    report.add_json("findings", findings.collect());
    Ok(())
}

pub(super) fn format_plan(comparison: &Comparison) -> String {
    let plan = &comparison.plan;
    let mut lines = Vec::new();

    for (service, hosts) in &plan.follows {
        lines.push(format!(
            "{service} on {} follows the instances",
            hosts.join(", ")
        ));
    }
    lines.extend(plan.rights.iter().map(describe_rights));
    for (name, services) in &comparison.deleted_secrets {
        lines.push(format!(
            "the secret {name} of {} is deleted, because no service on a host lists it any more; to use it again, supply it with --secrets",
            services.join(", ")
        ));
    }

    if comparison.is_empty() {
        lines.push("the cluster has this version of the site".to_owned());
    } else if lines.is_empty() && plan.changes.is_empty() {
        lines.push("the stored site changes, without an effect on any host".to_owned());
    }
    lines.extend(plan.waits.iter().map(|wait| format!("wait: {wait}")));
    lines.extend(list_notes(plan).iter().map(|note| format!("note: {note}")));

    let mut shown = ShownFiles::new();
    plan.changes
        .iter()
        .map(|change| format_change(change, &mut shown))
        .chain(lines.iter().map(|line| to_line(line)))
        .collect()
}

pub(super) fn warning_to_json(warning: &Diagnostic) -> Value {
    let check = warning.check.map(Check::name);
    json!({ "severity": "warning", "check": check, "message": warning.message, "file": warning.file, "line": warning.line })
}

fn list_notes(plan: &Plan) -> Vec<&str> {
    let missing = plan
        .missing_secrets
        .iter()
        .map(|missing| missing.message.as_str());
    missing
        .chain(plan.notes.iter().map(String::as_str))
        .collect()
}

fn format_change<'a>(change: &'a ServiceChange, shown: &mut ShownFiles<'a>) -> String {
    let effect = &change.effect;
    let remark = match effect.action {
        Action::Add => " (new)",
        Action::Change => "",
        Action::Remove => " (retired)",
    };
    let mut text = to_line(&format!(
        "{} on {}{remark}",
        change.service,
        change.hosts.join(", ")
    ));
    if let Some(reason) = effect.unknown {
        text += &format!("  ? {reason}, so the effect may differ\n");
    }

    // Keep the order in which a host takes the steps.
    let (early, late): (Vec<_>, Vec<_>) = effect.commands.iter().partition(|command| {
        matches!(
            command.kind,
            CommandKind::Packages | CommandKind::Prepare | CommandKind::Stop
        )
    });
    text.extend(early.into_iter().map(format_command));
    text += &format_files(change, shown);
    text.extend(late.into_iter().map(format_command));
    text
}

/// Formats the files of an entry, without the diffs that an earlier entry of the service has shown.
fn format_files<'a>(change: &'a ServiceChange, shown: &mut ShownFiles<'a>) -> String {
    let host = change.hosts.first().map_or("", String::as_str);
    let mut text = String::new();

    for file in change.effect.list_all_files() {
        let first = *shown.entry((change.service.as_str(), file)).or_insert(host);
        text += &format_file(file);
        match &file.diff {
            Some(diff) if first == host => text += &indent_safely(diff),
            Some(_) => text += &to_line(&format!("    (as on {first})")),
            None => {}
        }
    }
    text
}

fn format_file(file: &FileChange) -> String {
    let mark = match file.action {
        _ if file.unknown.is_some() => '?',
        Action::Add => '+',
        Action::Change => '~',
        Action::Remove => '-',
    };
    let mut line = format!("  {mark} {}", file.path.display());

    let remarks = Vec::from_iter(file.details.iter().map(String::as_str).chain(file.unknown));
    if !remarks.is_empty() {
        line += &format!("  ({})", remarks.join("; "));
    }
    to_line(&line)
}

fn format_command(command: &PlannedCommand) -> String {
    let text = command.text.trim_end();
    let mut line = command.kind.name().to_owned();
    let mut script = String::new();
    if text.contains('\n') {
        script = indent_safely(text);
    } else {
        line += &format!(" {text}");
    }

    let line = match command.unknown {
        Some(reason) => format!("  ? {line}  ({reason})"),
        None => format!("  {line}"),
    };
    to_line(&line) + &script
}

fn describe_rights(rights: &RightsChange) -> String {
    let target = &rights.target;
    let mut parts = Vec::new();

    if let Some(key) = &rights.key
        && rights.is_new_key
    {
        parts.push(if rights.needs_consent {
            format!("has the NEW key {key}, which needs --accept-key {target}")
        } else {
            format!("has the key {key}")
        });
    }
    for (verb, services) in [("gains", &rights.gains), ("loses", &rights.loses)] {
        if !services.is_empty() {
            parts.push(format!("{verb} access to {}", services.join(", ")));
        }
    }

    match target.strip_prefix('@') {
        Some(role) => format!(
            "rights: every host with the role {role} {}",
            parts.join("; ")
        ),
        None => format!("rights: {target} {}", parts.join("; ")),
    }
}

fn change_to_json(change: &ServiceChange) -> Value {
    let effect = &change.effect;
    let name_action = |action: Action, removal: &'static str| match action {
        Action::Add => "add",
        Action::Change => "change",
        Action::Remove => removal,
    };

    let files = effect.list_all_files().into_iter().map(|file| {
        json!({
            "path": file.path.to_string_lossy(),
            "action": name_action(file.action, "remove"),
            "details": file.details,
            "diff": file.diff,
            "isTemplateDiff": file.is_template_diff,
            "unknown": file.unknown,
        })
    });
    let commands = effect.commands.iter().map(|command| json!({ "kind": command.kind.name(), "text": command.text, "unknown": command.unknown }));

    json!({
        "service": change.service,
        "hosts": change.hosts,
        "action": name_action(effect.action, "retire"),
        "unknown": effect.unknown,
        "files": Vec::from_iter(files),
        "commands": Vec::from_iter(commands),
    })
}

fn to_line(text: &str) -> String {
    to_safe_line(text.as_bytes()) + "\n"
}
