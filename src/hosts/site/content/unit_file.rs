//! Reads a service's unit files and drop-ins, and reports the lines that systemd would skip.

use oxetcd_base::util::unit_file::{list_lines, split_words};
use oxetcd_hookfile::units::UNIT_DIRECTORIES;

use super::{HostFile, PLACEHOLDER, Problem};
use crate::Check;

/// The types of units, spelled as their sections are.
const TYPES: [&str; 11] = [
    "Service",
    "Socket",
    "Timer",
    "Path",
    "Target",
    "Mount",
    "Automount",
    "Swap",
    "Slice",
    "Scope",
    "Device",
];

pub(super) struct UnitFile<'a> {
    pub(super) file: &'a HostFile<'a>,
    /// The name of the unit that the file defines or extends.
    pub(super) unit: &'a str,
    pub(super) is_drop_in: bool,
    pub(super) directives: Vec<Directive<'a>>,
}

pub(super) struct Directive<'a> {
    file: &'a HostFile<'a>,
    line: usize,
    pub(super) section: &'static str,
    pub(super) name: String,
    pub(super) value: String,
}

/// Returns the rest of a path below a directory from which systemd loads units.
pub(crate) fn strip_unit_directory(dest: &str) -> Option<&str> {
    UNIT_DIRECTORIES
        .iter()
        .find_map(|directory| dest.strip_prefix(directory)?.strip_prefix('/'))
}

/// Returns the type of a unit's name, such as `Service`.
pub(crate) fn find_unit_type(name: &str) -> Option<&'static str> {
    let suffix = name.rsplit('.').next()?;
    TYPES
        .into_iter()
        .find(|known| known.to_ascii_lowercase() == suffix)
}

/// Parses a file. Returns `None` if systemd does not read it, or if its structure is wrong or secret.
pub(super) fn parse<'a>(
    file: &'a HostFile<'a>,
    problems: &mut Vec<Problem<'a>>,
) -> Option<UnitFile<'a>> {
    let path = strip_unit_directory(file.dest)?;
    let unit = match path.split_once('/') {
        None => path,
        Some((directory, name)) if name.ends_with(".conf") => directory.strip_suffix(".d")?,
        Some(_) => return None,
    };
    let own_section = find_unit_type(unit)?;
    let sections = ["Unit", own_section, "Install"];

    let mut directives = Vec::new();
    for line in list_lines(file.text) {
        if line.text.starts_with(PLACEHOLDER) {
            return None;
        }
        if !file.is_utf8 && line.text.contains(char::REPLACEMENT_CHARACTER) {
            let message =
                "systemd refuses a unit with this line, which is not UTF-8; save the file as UTF-8";
            problems.push(file.report(Check::UnitSyntax, line.number, message));
        }
        if line.is_extension() {
            continue;
        }

        let Some(section) = sections.into_iter().find(|known| line.section == *known) else {
            let message = format!(
                "systemd expects [Unit], [{own_section}] or [Install] here, on a line of its own"
            );
            problems.push(file.report(Check::UnitSyntax, line.number, message));
            return None;
        };
        match line.to_directive() {
            Some(found) if is_name(&found.name) => directives.push(Directive {
                file,
                line: found.line,
                section,
                name: found.name,
                value: found.value,
            }),
            _ if line.is_header() => {}
            _ => {
                let message = "systemd ignores this line; write Name=value, or make \\ the last character of the previous line";
                problems.push(file.report(Check::UnitSyntax, line.number, message));
            }
        }
    }

    Some(UnitFile {
        file,
        unit,
        is_drop_in: unit != path,
        directives,
    })
}

impl<'a> Directive<'a> {
    pub(super) fn report(&self, check: Check, message: impl Into<String>) -> Problem<'a> {
        self.file.report(check, self.line, message)
    }

    /// Returns the program, if the directive is a command.
    pub(super) fn find_program(&self) -> Option<&str> {
        let is_command = ["ExecStart", "ExecStop", "ExecReload", "ExecCondition"]
            .iter()
            .any(|start| self.name.starts_with(start));
        if !is_command {
            return None;
        }
        let first = *self.split_words()?.first()?;
        Some(
            first
                .trim_start_matches(['-', '@', ':', '+', '!', '"', '\''])
                .trim_end_matches(['"', '\'']),
        )
    }

    /// Returns the words of the value with their quotes, or `None` if a quote is not closed.
    pub(super) fn split_words(&self) -> Option<Vec<&str>> {
        let words = split_words(&self.value);
        if words.iter().any(|word| word.has_open_quote) {
            return None;
        }
        Some(words.iter().map(|word| word.written).collect())
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}
