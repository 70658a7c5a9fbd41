//! Reports which hosts will run the hooks that a keys file changes.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::hook_keys::GroupHost;

use super::review::HookChange;
use crate::Exit;
use crate::wait::change::report::ChangeReport;
use crate::wait::explain::to_line;

/// Lists the hosts of each valid hook in `report`.
pub(super) fn report_hooks(
    changes: &[HookChange<'_>],
    report: &mut ChangeReport,
) -> Result<(), Exit> {
    let valid = changes.iter().filter(|change| change.is_valid());
    let text = String::from_iter(valid.clone().map(format_change));
    if text.is_empty() {
        return Ok(());
    }
    report.add("hooks", &text, valid.map(to_json).collect())
}

fn format_change(change: &HookChange<'_>) -> String {
    let key = &change.key;
    let hosts = join_names(list_names(&change.hosts));
    let mut lines = vec![match change.diff.after {
        Some(_) => format!("hook {key} will run on {hosts}"),
        None if change.dropped.are_pruned => format!("hook {key} will be retired on {hosts}"),
        None => {
            format!("hook {key} will be removed from {hosts}; its files and its service stay")
        }
    }];
    if let Some(dropped) = change.dropped.describe() {
        lines.push(format!("hook {key} {dropped}"));
    }

    if !change.shadowed.is_empty() {
        let hosts = join_names(list_names(&change.shadowed));
        lines.push(format!(
            "warning: {key} is shadowed by a local hook on {hosts}"
        ));
    }

    let mut by_fault: BTreeMap<&String, Vec<&GroupHost>> = BTreeMap::new();
    for host in &change.hosts {
        if let Some(fault) = &host.fault {
            by_fault.entry(fault).or_default().push(host);
        }
    }
    for (fault, hosts) in by_fault {
        lines.push(format!(
            "warning: {key} cannot reach {} now: {fault}",
            join_names(list_names(&hosts))
        ));
    }
    lines.iter().map(|line| to_line(line) + "\n").collect()
}

fn to_json(change: &HookChange<'_>) -> Value {
    let mut json = json!({
        "key": change.key,
        "hosts": list_names(&change.hosts),
        "shadowedOn": list_names(&change.shadowed),
    });

    let dropped = &change.dropped;
    if !dropped.paths.is_empty() {
        let field = if dropped.are_pruned {
            "removes"
        } else {
            "leaves"
        };
        json[field] = json!(dropped.paths);
    }
    json
}

fn list_names<'a>(hosts: &[&'a GroupHost]) -> Vec<&'a str> {
    hosts.iter().map(|host| host.name.as_str()).collect()
}
