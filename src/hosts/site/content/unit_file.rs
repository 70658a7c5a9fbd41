//! Parses unit files and drop-ins as systemd does, and reports the lines that it would skip.

use super::{HostFile, PLACEHOLDER, Problem};
use crate::Check;

const DIRECTORIES: [&str; 5] = [
    "/etc/systemd/system/",
    "/run/systemd/system/",
    "/usr/local/lib/systemd/system/",
    "/usr/lib/systemd/system/",
    "/lib/systemd/system/",
];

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
    DIRECTORIES
        .iter()
        .find_map(|directory| dest.strip_prefix(directory))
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

    let mut section = None;
    let mut is_extension = false;
    let mut directives = Vec::new();
    for (line, text) in join_lines(file.text) {
        let text = text.trim_ascii();
        if text.starts_with(PLACEHOLDER) {
            return None;
        }
        if !file.is_utf8 && text.contains(char::REPLACEMENT_CHARACTER) {
            let message =
                "systemd refuses a unit with this line, which is not UTF-8; save the file as UTF-8";
            problems.push(file.report(Check::UnitSyntax, line, message));
        }
        if let Some(header) = text.strip_prefix('[') {
            is_extension = header.starts_with("X-");
            section = sections
                .into_iter()
                .find(|known| header.strip_suffix(']') == Some(*known));
        }
        if is_extension || text.is_empty() {
            continue;
        }

        let Some(section) = section else {
            let message = format!(
                "systemd expects [Unit], [{own_section}] or [Install] here, on a line of its own"
            );
            problems.push(file.report(Check::UnitSyntax, line, message));
            return None;
        };
        match text.split_once('=') {
            Some((name, value)) if is_name(name.trim_ascii()) => directives.push(Directive {
                file,
                line,
                section,
                name: name.trim_ascii().to_owned(),
                value: value.trim_ascii().to_owned(),
            }),
            _ if text.starts_with('[') || text.starts_with("X-") => {}
            _ => {
                let message = "systemd ignores this line; write Name=value, or make \\ the last character of the previous line";
                problems.push(file.report(Check::UnitSyntax, line, message));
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
        let mut quote = None;
        let mut is_escaped = false;
        let is_separator = |letter: char| {
            match letter {
                _ if is_escaped => is_escaped = false,
                '\\' => is_escaped = true,
                _ if quote == Some(letter) => quote = None,
                '"' | '\'' if quote.is_none() => quote = Some(letter),
                _ => return quote.is_none() && letter.is_ascii_whitespace(),
            }
            false
        };

        let words = self
            .value
            .split(is_separator)
            .filter(|word| !word.is_empty())
            .collect();
        quote.is_none().then_some(words)
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// Drops comments, and joins continued lines. Each result has the number of its first line.
pub(super) fn join_lines(text: &str) -> Vec<(usize, String)> {
    let mut joined = Vec::new();
    let mut pending = None;

    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
        if line.trim_ascii_start().starts_with(['#', ';']) {
            continue;
        }
        let (_, whole) = pending.get_or_insert((number, String::new()));
        whole.push_str(line);

        let backslashes = line.len() - line.trim_end_matches('\\').len();
        if backslashes % 2 == 1 {
            whole.pop();
            whole.push(' ');
        } else {
            joined.extend(pending.take());
        }
    }

    joined.extend(pending);
    joined
}
