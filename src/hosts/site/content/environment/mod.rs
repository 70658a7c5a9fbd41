//! Checks the files of `EnvironmentFile=`.
//!
//! - `readers` finds those files.
//! - `marks` follows secrets into a file, and `tags` what filters make of them. This module checks the rest of the text.

mod marks;
mod readers;
mod tags;

use oxetcd_base::util::environment_file::{Reading, State};
use oxetcd_base::util::unit_file::list_directives;

use super::unit_kind::UnitKind;
use super::{HostFile, PLACEHOLDER, Problem};
use crate::Check;
use crate::settings::is_identifier;

pub(crate) use marks::{Alteration, Marks, QUOTED_APOSTROPHE};
pub(crate) use readers::{Reader, Readers, is_package_environment, may_be_environment_file};
pub(crate) use tags::{TagSyntax, list_altered_outputs, mark_tags};

/// The length from which Linux refuses an environment variable, in bytes.
const VARIABLE_BYTES_MAX: usize = 128 << 10;

const DROPPED_BACKSLASH: &str = "systemd drops the backslash from this value; put the value in single quotes, or print it with `quote`";

pub(super) fn check<'a>(files: &'a [HostFile<'a>]) -> Vec<Problem<'a>> {
    let readers = Readers::new(files);
    let mut problems = Vec::new();
    let mut secret_variables = Vec::new();

    for file in files {
        if readers.find(file.dest) == Some(Reader::Systemd) {
            problems.extend(check_lines(file));

            let assignments = file.text.lines().filter_map(|line| line.split_once('='));
            let with_secret = assignments.filter(|(_, value)| value.contains(PLACEHOLDER));
            secret_variables.extend(with_secret.map(|(name, _)| name.trim()));
        }
    }

    for file in files {
        if UnitKind::of(file.dest, file.text).is_some() {
            problems.extend(check_commands(file, &secret_variables));
        }
    }
    problems
}

/// Returns whether systemd refuses the whole file, or cannot pass one of its variables to a program.
pub(crate) fn is_unusable(text: &str) -> bool {
    let is_refused = |letter: char| {
        let is_noncharacter =
            matches!(letter, '\u{fdd0}'..='\u{fdef}') || u32::from(letter) & 0xfffe == 0xfffe;
        letter == '\0' || is_noncharacter
    };

    let reading = Reading::new(text);
    let mut assignments = reading.states.split(|state| *state == State::BeforeName);
    text.contains(is_refused) || assignments.any(|states| states.len() >= VARIABLE_BYTES_MAX)
}

/// Lists the lines in which systemd loses part of a value: it drops a backslash, or ignores the value's further lines.
pub(crate) fn list_lossy_lines(text: &str) -> Vec<&str> {
    let reading = Reading::new(text);
    let mut lossy = Vec::new();
    let mut follows_value = false;

    for (line, states) in reading.list_lines() {
        let trimmed = line.trim();
        let mut is_lossy = check_value(line, states) == Some(DROPPED_BACKSLASH);
        if states.first() == Some(&State::BeforeName) && !trimmed.is_empty() {
            if trimmed.starts_with(['#', ';']) {
                follows_value = false;
            } else if check_name(trimmed).is_none() {
                follows_value = true;
            } else {
                is_lossy |= follows_value;
            }
        }

        if is_lossy {
            lossy.push(trimmed);
        }
    }
    lossy
}

/// Returns the first line that systemd ignores, or else the first that it misreads.
fn check_lines<'a>(file: &'a HostFile<'a>) -> Option<Problem<'a>> {
    let reading = Reading::new(file.text);
    let mut doubt = None;
    let mut last_assignment = 1;

    for (number, (line, states)) in (1..).zip(reading.list_lines()) {
        let mut cause = None;
        if states.first() == Some(&State::BeforeName) {
            last_assignment = number;
            if has_foreign_syntax(line.trim()) {
                let message = "systemd ignores this line of an EnvironmentFile; write NAME=value, without `export` or a byte order mark";
                return Some(file.report(Check::IgnoredEnvironmentLine, number, message));
            }
            cause = check_name(line.trim());
        }
        doubt = doubt.or(cause
            .or_else(|| check_value(line, states))
            .map(|cause| (number, cause)));
    }

    if matches!(
        reading.states.last(),
        Some(State::SingleQuoted | State::DoubleQuoted)
    ) {
        let cause = "this quote is never closed, so systemd takes the rest of the file as the value; print a value with `quote`";
        doubt = doubt.or(Some((last_assignment, cause)));
    }
    doubt.map(|(number, cause)| file.report(Check::DoubtfulEnvironmentLine, number, cause))
}

fn has_foreign_syntax(line: &str) -> bool {
    if line.starts_with(['#', ';']) || line.starts_with("\u{feff}#") {
        return false;
    }
    let (name, _) = line.split_once('=').unwrap_or((line, ""));
    let is_export = line.starts_with("export ") && line.contains('=');
    is_export || name.contains(": ") || line.starts_with('\u{feff}')
}

fn check_name(line: &str) -> Option<&'static str> {
    if line.trim_start_matches('\u{feff}').starts_with(['#', ';']) {
        let cause = "systemd 252 continues this comment in the next line; remove the backslash";
        return line.ends_with('\\').then_some(cause);
    }

    let (name, _) = line.split_once('=').unwrap_or((line, ""));
    if line.is_empty() || name.contains(PLACEHOLDER) {
        return None;
    }
    if is_identifier(name.trim_end()) && line.contains('=') {
        return None;
    }
    Some(
        "systemd ignores this line of an EnvironmentFile; write NAME=value, and print a value of several lines with `quote`",
    )
}

fn check_value(line: &str, states: &[State]) -> Option<&'static str> {
    let bytes = line.as_bytes();
    (1..bytes.len()).find_map(|at| {
        let is_unquoted = matches!(states[at - 1], State::BeforeValue | State::Unquoted);
        match (bytes[at - 1], bytes[at]) {
            (b' ' | b'\t', b'#') if is_unquoted => Some(
                "systemd takes this comment as part of the value; move it to a line of its own, or put the value in quotes",
            ),
            (b'\\', next) if is_unquoted && !b"\n\r \t\\\"'$`#;".contains(&next) => Some(DROPPED_BACKSLASH),
            _ => None,
        }
    })
}

/// Finds the commands that have one of `variables` as an argument.
fn check_commands<'a>(file: &'a HostFile<'a>, variables: &[&str]) -> Vec<Problem<'a>> {
    let mut problems = Vec::new();
    for setting in list_directives(file.text) {
        // systemd expands `$NAME` only as a whole word, and nothing after `$$` or the prefix `:`.
        let command = setting.value.replace("$$", "");
        let is_expanded = |name: &&&str| {
            let mut words = command.split_whitespace();
            command.contains(&format!("${{{name}}}"))
                || words.any(|word| word.strip_prefix('$') == Some(**name))
        };

        if setting.name.starts_with("Exec")
            && !command.starts_with(':')
            && let Some(name) = variables.iter().find(is_expanded)
        {
            let message = format!(
                "{name} has a secret, and every user can read a command line with `ps`; let the program read the variable, or a file of LoadCredential="
            );
            problems.push(file.report(Check::SecretArgument, setting.line, message));
        }
    }
    problems
}
