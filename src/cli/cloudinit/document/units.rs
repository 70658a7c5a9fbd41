//! Parses the `coreos.units` section of a cloud-config, which lists systemd units.

use oxetcd_base::yaml::node::{Located, Node, Value};
use oxetcd_base::yaml::report::{Position, Report};
use oxetcd_base::yaml::scalar::parse_bool;

use super::ignored::find_meant;
use crate::keys::{DROP_IN, UNIT, list_names};

/// An item of `coreos.units`, before validation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unit {
    /// The position of the item's first line in the document.
    pub position: Position,
    /// The unit's file name, including its type suffix, such as `etcd.service`. A unit with a
    /// missing or empty name is ignored.
    pub name: Option<Located<String>>,
    /// The content of the unit file; `None` to keep an existing file.
    pub content: Option<String>,
    /// The files to write to the unit's `.d` directory.
    pub drop_ins: Vec<DropIn>,
    /// Whether to link the unit file to `/dev/null`, so that the unit cannot start.
    pub mask: bool,
    /// Whether to run `systemctl enable` for the unit.
    pub enable: bool,
    /// Whether to write, mask and enable the unit below `/run`, so that the changes last only until the next boot.
    pub runtime: bool,
    /// The command to run for the unit, such as `start`.
    pub command: Option<Located<String>>,
}

impl Unit {
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.name.as_ref().is_some_and(|own| own.value == name)
    }
}

/// An item of a unit's `drop-ins` list, before validation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DropIn {
    /// The position of the item's first line in the document.
    pub position: Position,
    /// The file name within the unit's `.d` directory.
    pub name: Option<Located<String>>,
    /// The settings that extend or override the unit, in systemd's unit file syntax.
    pub content: String,
}

pub(super) fn parse(node: &Node, report: &mut Report) -> Option<Unit> {
    const WHAT: &str = "a unit";
    let mut unit = Unit {
        position: node.position.without_column(),
        ..Unit::default()
    };
    let entries = node.entries(WHAT, report);
    if !node.is_map() {
        return None;
    }

    for entry in entries {
        let what = format!("the {} of a unit", entry.name);
        match entry.name.as_str() {
            "name" => unit.name = entry.text(&what, report).or(unit.name),
            "content" => unit.content = entry.value.text(&what, report).or(unit.content),
            "drop_ins" => {
                for item in entry.value.items(&what, report) {
                    let mut findings = Report::default();
                    let drop_in = drop_in(item, &mut findings);
                    // Do not empty an existing drop-in only because its content is ignored.
                    if !drop_in.content.is_empty() || findings.is_clean() {
                        unit.drop_ins.push(drop_in);
                    }
                    report.append(findings);
                }
            }
            "mask" => unit.mask = entry.value.bool(&what, report).unwrap_or(unit.mask),
            "enable" => unit.enable = entry.value.bool(&what, report).unwrap_or(unit.enable),
            "runtime" => unit.runtime = entry.value.bool(&what, report).unwrap_or(unit.runtime),
            "command" => unit.command = entry.text(&what, report).or(unit.command),
            _ => entry.report_unknown(WHAT, &list_names(UNIT), report),
        }
    }
    Some(unit)
}

/// Returns `unit`, unless it would run as something else than its `item` means. Adds an item with a fault to `skipped`.
pub(super) fn drop_faults(unit: &Unit, item: &Node, skipped: &mut Vec<String>) -> Option<Unit> {
    let faults = list_faulty_keys(item);
    let Some(first) = faults.first() else {
        return Some(unit.clone());
    };

    // Never skip etcd or a file system, because the member must start.
    let name = unit
        .name
        .as_ref()
        .map_or("without a name", |name| &name.value);
    let is_needed = matches!(name, "etcd.service" | "etcd2.service") || name.ends_with(".mount");
    let mut essential = faults
        .iter()
        .filter(|key| ["content", "drop_ins", "mask"].contains(key));
    match essential.next() {
        Some(key) if !is_needed => {
            skipped.push(format!(
                "the unit {name}, because its {key} would be ignored"
            ));
            None
        }
        Some(_) | None => {
            skipped.push(format!("the {first} of the unit {name}"));
            Some(unit.clone())
        }
    }
}

/// Lists the keys of a unit that are misspelled, or whose text is in a list or a mapping.
fn list_faulty_keys(item: &Node) -> Vec<&'static str> {
    let find_faults = |mapping: &Node, known: &[&'static str]| {
        let entries = mapping.quiet_entries();
        let faults = entries.iter().filter_map(|entry| {
            let is_collection = matches!(entry.value.value, Value::List(_) | Value::Map(_));
            if entry.name == "content" && is_collection {
                return Some("content");
            }
            find_meant(entry, known)
        });
        Vec::from_iter(faults)
    };

    let mut faults = find_faults(item, &list_names(UNIT));
    for entry in item.quiet_entries() {
        let is_faulty = |drop_in: &Node| !find_faults(drop_in, &list_names(DROP_IN)).is_empty();
        if entry.name == "drop_ins"
            && (entry.value.is_map() || entry.value.children().any(is_faulty))
        {
            faults.push("drop_ins");
        }
    }
    faults
}

/// Returns the name of a unit that has `enable: false`.
pub(super) fn find_disabled(node: &Node) -> Option<String> {
    let is_enabled = parse_bool(node.get("enable")?.plain()?)?;
    let name = node.get("name")?.scalar()?;
    (!is_enabled).then(|| name.to_owned())
}

fn drop_in(node: &Node, report: &mut Report) -> DropIn {
    const WHAT: &str = "a drop-in";
    let mut drop_in = DropIn {
        position: node.position.without_column(),
        ..DropIn::default()
    };

    for entry in node.entries(WHAT, report) {
        match entry.name.as_str() {
            "name" => drop_in.name = entry.text("the name of a drop-in", report).or(drop_in.name),
            "content" => {
                let content = entry.value.text("the content of a drop-in", report);
                drop_in.content = content.unwrap_or(drop_in.content);
            }
            _ => entry.report_unknown(WHAT, &list_names(DROP_IN), report),
        }
    }
    drop_in
}
