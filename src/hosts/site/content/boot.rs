//! Checks that a unit starts at boot, and says how to start one there without listing it.

use std::path::Path;

use oxetcd_base::util::unit_file::{Directive, list_directives, list_lines};

use super::unit_file::strip_unit_directory;
use super::unit_kind::to_unit_name;
use super::{HostFile, ListedUnit, PLACEHOLDER, Problem, UnitKind};
use crate::Check;

const DEFAULT_TARGET: &str = "multi-user.target";

/// The types of units that start the unit with their own name, unless they name another.
const TRIGGERS: [&str; 4] = ["automount", "path", "socket", "timer"];

/// The directives with which a unit starts, or enables, the units that it names.
const STARTERS: [&str; 7] = [
    "Also", "BindsTo", "Requires", "Service", "Unit", "Upholds", "Wants",
];

/// Warns if the service ships the unit `name`, and nothing in `files` would start it after a reboot.
pub(super) fn check<'a>(
    name: &str,
    listed: &[ListedUnit<'_>],
    files: &'a [HostFile<'a>],
) -> Option<Problem<'a>> {
    let mut main = None;
    let mut remedy = format!("add [Install] with WantedBy={DEFAULT_TARGET}");

    for file in files {
        let Some(unit) = find_unit(file) else {
            continue;
        };

        if unit == name {
            if may_have_install(file.text) {
                return None;
            }
            if !file.dest.ends_with(".conf") {
                main = Some(file);
            }
        } else if can_start(&unit, file.text, name) {
            // A host enables only the listed units.
            let is_listed = listed.iter().any(|entry| entry.name == unit);
            if is_listed || !is_trigger(&unit) {
                return None;
            }
            remedy = format!("list {unit} in `restart` or `reload` too");
        }
    }

    let main = main?;
    let message = format!(
        "the unit starts after a reboot only if another unit wants it; {remedy}, \
         or add `allow: [missing-install]` to service.yaml"
    );
    Some(main.report(Check::MissingInstall, main.text.lines().count(), message))
}

/// Returns whether a unit's command is meant to end.
pub(crate) fn is_oneshot(text: &str) -> bool {
    let settings = list_directives(text);
    let kind = settings.iter().rfind(|setting| setting.name == "Type");
    kind.is_some_and(|kind| kind.value == "oneshot")
}

/// Describes the entry in `files` that enables a unit, as `systemctl enable` would.
pub(crate) fn advise_boot_link(name: &str, text: &str) -> String {
    let settings = list_directives(text);
    let wanted_by = settings.iter().find(|setting| setting.name == "WantedBy");
    let target = wanted_by
        .and_then(|setting| setting.value.split_whitespace().next())
        .unwrap_or(DEFAULT_TARGET);

    // systemd takes only the name of such a link, and finds the unit's file in its usual places.
    format!(
        "add `/etc/systemd/system/{target}.wants/{name}: {{link: ../{name}}}` to `files` in service.yaml"
    )
}

/// Returns the name of the system unit that a file defines or extends.
fn find_unit(file: &HostFile<'_>) -> Option<String> {
    let name = to_unit_name(file.dest);
    if strip_unit_directory(file.dest).is_some() {
        return Some(name.to_owned());
    }
    if UnitKind::of(file.dest, file.text) != Some(UnitKind::Quadlet) {
        return None;
    }

    // These are the names that Podman's generator gives its units.
    Some(match name.rsplit_once('.')? {
        (stem, "container" | "kube") => format!("{stem}.service"),
        (stem, "pod") => format!("{stem}-pod.service"),
        _ => name.to_owned(),
    })
}

fn may_have_install(text: &str) -> bool {
    let mut lines = list_lines(text).into_iter();
    lines.any(|line| line.section == "Install" || line.text.starts_with(PLACEHOLDER))
}

/// Returns whether `unit`, of which `text` is a file, starts the unit `name`.
fn can_start(unit: &str, text: &str, name: &str) -> bool {
    let has_same_stem = Path::new(unit).file_stem() == Path::new(name).file_stem();
    let starts = |setting: &Directive| {
        let mut units = setting.value.split_whitespace();
        STARTERS.contains(&setting.name.as_str()) && units.any(|other| other == name)
    };
    (has_same_stem && is_trigger(unit)) || list_directives(text).iter().any(starts)
}

fn is_trigger(unit: &str) -> bool {
    let kind = unit.rsplit('.').next();
    kind.is_some_and(|kind| TRIGGERS.contains(&kind))
}
