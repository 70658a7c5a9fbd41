//! Checks a unit together with its drop-ins, and with the files that it names.

use oxetcd_base::util::unit_file::list_lines;

use super::directives::is_true;
use super::unit_file::{Directive, UnitFile};
use super::{HostFile, ListedUnit, PLACEHOLDER, Problem, boot};
use crate::Check;

struct Unit<'u, 'a> {
    file: &'a HostFile<'a>,
    /// The directives of the unit file, and then those of its drop-ins.
    directives: Vec<&'u Directive<'a>>,
}

pub(super) fn check<'a>(
    unit_files: &[UnitFile<'a>],
    files: &'a [HostFile<'a>],
    listed: &[ListedUnit<'_>],
) -> Vec<Problem<'a>> {
    let mut problems = Vec::new();
    for directive in unit_files.iter().flat_map(|file| &file.directives) {
        problems.extend(check_program(directive, files));
    }

    // Check only the units that are certain to be started. Another one may be a mask, or be completed elsewhere.
    let shipped = boot::ShippedUnits::new(files);
    for entry in listed {
        if entry.name.ends_with(".service")
            && let Some(unit) = Unit::assemble(entry.name, unit_files)
        {
            problems.extend(unit.check_start(entry.name));
            problems.extend(unit.check_reload(*entry));
        }
        problems.extend(shipped.check(entry.name, listed));
    }
    problems.extend(check_evidence(listed, unit_files));
    problems
}

/// Warns if the health of a service rests only on units that stay active without a process.
fn check_evidence<'a>(
    listed: &[ListedUnit<'_>],
    unit_files: &[UnitFile<'a>],
) -> Option<Problem<'a>> {
    if listed.iter().any(|entry| entry.has_probe) {
        return None;
    }

    let mut first = None;
    for entry in listed {
        let problem = if entry.name.ends_with(".service") {
            Unit::assemble(entry.name, unit_files)?.check_remaining()?
        } else if entry.name.ends_with(".target") {
            Unit::assemble(entry.name, unit_files)?.check_parts(entry.name, unit_files)?
        } else {
            continue;
        };
        first.get_or_insert(problem);
    }
    first
}

impl<'u, 'a> Unit<'u, 'a> {
    /// Returns the unit `name`, unless a package provides its file.
    fn assemble(name: &str, unit_files: &'u [UnitFile<'a>]) -> Option<Self> {
        let mut parts = Vec::from_iter(unit_files.iter().filter(|part| part.unit == name));
        parts.sort_by_key(|part| (part.is_drop_in, part.file.dest));

        Some(Self {
            file: parts.iter().find(|part| !part.is_drop_in)?.file,
            directives: parts
                .into_iter()
                .flat_map(|part| &part.directives)
                .collect(),
        })
    }

    fn check_start(&self, name: &str) -> Option<Problem<'a>> {
        let commands = self.list("ExecStart");
        let remains = self.remains();

        if commands.is_empty() && !remains {
            return Some(self.report(
                Check::ExecStartCount,
                "the unit has no command; add ExecStart to [Service]",
            ));
        }
        match self.find_type("oneshot") {
            Some(_) if remains => None,
            Some(kind) => Some(kind.report(
                Check::OneshotUnit,
                format!(
                    "a oneshot unit does not stay active, and so is never healthy; add RemainAfterExit=yes, or name its timer \
                     in `restart`; {}",
                    self.advise_boot(name)
                ),
            )),
            None => Some(commands.get(1)?.report(
                Check::ExecStartCount,
                "the unit already has an ExecStart; use ExecStartPre, or clear the first with an empty ExecStart=",
            )),
        }
    }

    /// Describes a service unit that stays active after its process has ended.
    fn check_remaining(&self) -> Option<Problem<'a>> {
        if !self.remains() {
            return None;
        }

        Some(self.list("RemainAfterExit").pop()?.report(
            Check::MissingHealth,
            "this unit stays active without a process, so the service counts as healthy even if what it has started dies; \
             add `health` to service.yaml",
        ))
    }

    /// Describes the target `name` if no unit with a process is `PartOf` it.
    fn check_parts(&self, name: &str, unit_files: &[UnitFile<'a>]) -> Option<Problem<'a>> {
        let is_part = |file: &UnitFile<'a>| {
            let owners = file.directives.iter().filter(|line| line.name == "PartOf");
            let mut owners = owners.flat_map(|line| line.value.split_whitespace());
            owners.any(|owner| owner == name)
        };
        let has_process = |file: &UnitFile<'a>| {
            Unit::assemble(file.unit, unit_files).is_none_or(|part| !part.remains())
        };
        let has_part = unit_files
            .iter()
            .any(|file| is_part(file) && has_process(file));
        if has_part {
            return None;
        }

        let message = format!(
            "a target has no process, and neither restarts nor watches the units that it only wants; \
             list those units in service.yaml too, or give them PartOf={name}"
        );
        Some(self.report(Check::MissingHealth, &message))
    }

    fn remains(&self) -> bool {
        let flag = self.list("RemainAfterExit").pop();
        flag.is_some_and(|flag| is_true(&flag.value))
    }

    /// Returns the setting `Type`, if it has this value.
    fn find_type(&self, value: &str) -> Option<&'u Directive<'a>> {
        let kind = self.list("Type").pop();
        kind.filter(|kind| kind.value == value)
    }

    fn advise_boot(&self, name: &str) -> String {
        let advice = boot::advise_boot_link(name, self.file.text);
        format!("to run it only at boot, take it out of that setting, and {advice}")
    }

    fn check_reload(&self, entry: ListedUnit<'_>) -> Option<Problem<'a>> {
        let has_signal = self.find_type("notify-reload").is_some();
        if !entry.must_reload || has_signal || !self.list("ExecReload").is_empty() {
            return None;
        }
        Some(self.report(Check::MissingExecReload, "`reload` would restart this unit while it gets requests; add ExecReload, or use `restart` in service.yaml"))
    }

    /// Lists the assignments of `name` since the last empty one, which clears the earlier ones.
    fn list(&self, name: &str) -> Vec<&'u Directive<'a>> {
        let mut found = self.directives.clone();
        found.retain(|directive| directive.name == name);
        if let Some(reset) = found
            .iter()
            .rposition(|directive| directive.value.is_empty())
        {
            found.drain(..=reset);
        }
        found
    }

    fn report(&self, check: Check, message: &str) -> Problem<'a> {
        let lines = list_lines(self.file.text);
        let header = lines.iter().find(|line| line.section == "Service");
        let number = header.map_or(1, |header| header.number);
        self.file.report(check, number, message)
    }
}

fn check_program<'a>(directive: &Directive<'a>, files: &'a [HostFile<'a>]) -> Option<Problem<'a>> {
    let program = directive.find_program()?;
    let script = files.iter().find(|file| file.dest == program)?;

    let remedy = if !script.is_executable {
        "is not executable; use chmod +x, or set its `mode`"
    } else if !script.text.starts_with("#!") && !script.text.starts_with(PLACEHOLDER) {
        "names no interpreter; begin it with a line such as #!/bin/sh"
    } else {
        return None;
    };
    Some(script.report(
        Check::UnrunnableScript,
        1,
        format!(
            "a unit's {} runs this file, but the file {remedy}",
            directive.name
        ),
    ))
}
