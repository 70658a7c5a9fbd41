//! Checks that a unit starts at boot, and says how to start one there without listing it.

use std::collections::BTreeMap;

use oxetcd_base::util::unit_file::{list_directives, list_lines};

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

/// The system units in the files of a host.
#[derive(Default)]
pub(super) struct ShippedUnits<'a> {
    /// The files that define or extend each unit.
    files: BTreeMap<String, Vec<&'a HostFile<'a>>>,
    /// The units that name each unit in one of [`STARTERS`].
    starters: BTreeMap<String, Vec<String>>,
    /// The units of [`TRIGGERS`], by the stem of their names.
    triggers: BTreeMap<String, Vec<String>>,
}

impl<'a> ShippedUnits<'a> {
    pub(super) fn new(files: &'a [HostFile<'a>]) -> Self {
        let mut units = Self::default();
        for file in files {
            let Some(unit) = find_unit(file) else {
                continue;
            };

            let mut settings = list_directives(file.text);
            settings.retain(|setting| STARTERS.contains(&setting.name.as_str()));
            let values = settings.iter().map(|setting| &setting.value);
            for started in values.flat_map(|value| value.split_whitespace()) {
                let starters = units.starters.entry(started.to_owned()).or_default();
                starters.push(unit.clone());
            }

            if is_trigger(&unit) {
                let triggers = units.triggers.entry(to_stem(&unit).to_owned()).or_default();
                triggers.push(unit.clone());
            }
            units.files.entry(unit).or_default().push(file);
        }
        units
    }

    /// Warns if the service ships the unit `name`, and none of its files would start that unit after a reboot.
    pub(super) fn check(&self, name: &str, listed: &[ListedUnit<'_>]) -> Option<Problem<'a>> {
        let files = self.files.get(name)?;
        let main = *files.iter().rfind(|file| !file.dest.ends_with(".conf"))?;
        if files.iter().any(|file| may_have_install(file.text)) {
            return None;
        }

        let mut remedy = format!("add [Install] with WantedBy={DEFAULT_TARGET}");
        let starters = [self.starters.get(name), self.triggers.get(to_stem(name))];
        let starters = starters.into_iter().flatten().flatten();
        for unit in starters.filter(|unit| *unit != name) {
            // A host enables only the listed units.
            let is_listed = listed.iter().any(|entry| entry.name == unit);
            if is_listed || !is_trigger(unit) {
                return None;
            }
            remedy = format!("list {unit} in `restart` or `reload` too");
        }

        let message = format!(
            "the unit starts after a reboot only if another unit wants it; {remedy}, \
             or add `allow: [missing-install]` to service.yaml"
        );
        Some(main.report(Check::MissingInstall, main.text.lines().count(), message))
    }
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

fn to_stem(unit: &str) -> &str {
    unit.rsplit_once('.').map_or(unit, |(stem, _)| stem)
}

fn is_trigger(unit: &str) -> bool {
    let kind = unit.rsplit('.').next();
    kind.is_some_and(|kind| TRIGGERS.contains(&kind))
}
