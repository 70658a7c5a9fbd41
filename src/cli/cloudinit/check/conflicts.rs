//! Detects files that are written by more than one part of a document. As in coreos-cloudinit, the
//! last write wins.

use std::collections::BTreeMap;

use oxetcd_base::yaml::report::{Position, Report};

use super::checked::Checked;
use crate::document::Document;
use crate::paths;

/// A cloud-config item that writes the file at `path`. It is used to detect two items that write
/// the same file.
struct Writer {
    path: String,
    position: Position,
    /// The name by which warnings refer to this part of the document.
    name: String,
}

/// Warns if two parts of the cloud-config write the same file. Duplicates within `write_files` are
/// not reported, because they have already been removed from `checked`.
pub(super) fn check(document: &Document, checked: &Checked, report: &mut Report) {
    let writers = list_writers(document, checked);
    let last: BTreeMap<&str, &Writer> = writers
        .iter()
        .map(|writer| (writer.path.as_str(), writer))
        .collect();

    for writer in &writers {
        let winner = last.get(writer.path.as_str());
        let Some(winner) = winner.filter(|winner| winner.name != writer.name) else {
            continue;
        };

        let message = format!(
            "{} is written by {} and by {}; the latter is used",
            writer.path, writer.name, winner.name
        );
        report.warning(writer.position, message);
    }
}

/// Lists the parts of the document that write files, in the order in which a plan writes them.
fn list_writers(document: &Document, checked: &Checked) -> Vec<Writer> {
    let mut writers = Vec::new();
    let mut add = |path: String, position: Position, name: String| {
        writers.push(Writer {
            path,
            position,
            name,
        });
    };
    let start = Position::default();

    for path in document.list_paths() {
        let name = String::from("write_files");
        add(paths::clean(&path.value), path.position, name);
    }

    if !checked.flannel.is_empty() {
        let name = String::from("coreos.flannel");
        add(String::from(paths::FLANNEL_OPTIONS), start, name);
    }

    for unit in &checked.units {
        let item = document.units.iter().find(|item| item.has_name(&unit.name));
        let position = item.map_or(start, |item| item.position);
        let name = format!("unit {}", unit.name);
        if unit.content.is_some() || unit.mask {
            add(unit.path(), position, name.clone());
        }
        for drop_in in &unit.drop_ins {
            add(unit.drop_in_path(&drop_in.name), position, name.clone());
        }
    }

    for service in checked.environments.keys() {
        let name = format!("the variables of {service}");
        add(paths::variables(service), start, name);
    }

    for hook in checked.hooks.iter().flat_map(|hooks| &hooks.write) {
        add(
            paths::hook(&hook.name),
            start,
            format!("hook {}", hook.name),
        );
    }

    writers
}
