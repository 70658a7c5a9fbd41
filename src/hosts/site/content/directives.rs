//! Checks the name and the value of one directive. systemd only logs most of these mistakes, and starts the unit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use super::unit_file::{Directive, find_unit_type};
use super::{PLACEHOLDER, Problem};
use crate::Check;
use crate::diagnostic::spelling::is_misspelling;

/// The names in the common sections: those that any version of systemd from 252 to 263 accepts.
static NAMES: LazyLock<BTreeMap<&str, BTreeSet<&str>>> = LazyLock::new(|| {
    let sections = include_str!("directives.txt")
        .split('[')
        .filter_map(|block| block.split_once(']'));
    sections
        .map(|(section, names)| (section, names.split_whitespace().collect()))
        .collect()
});

const TIME_UNITS: &str = "us usec µs μs ms msec s sec second seconds m min minute minutes h hr hour hours \
                          d day days w week weeks M month months y year years infinity";

pub(super) fn check<'a>(directive: &Directive<'a>) -> Option<Problem<'a>> {
    let Directive {
        section,
        name,
        value,
        ..
    } = directive;
    let known = NAMES.get(section)?;
    if !known.contains(name.as_str()) {
        return Some(describe_unknown(directive, known));
    }
    if value.is_empty() || value.contains(PLACEHOLDER) {
        return None;
    }

    let (check, expected) = find_expected_words(directive)
        .or_else(|| Some((Check::InvalidDirective, find_expected_value(name, value)?)))?;
    let mut message = format!("{name}: systemd expects {expected}");
    if value.contains(" #") {
        message += "; put a comment on a line of its own";
    }
    Some(directive.report(check, message))
}

pub(super) fn is_true(value: &str) -> bool {
    is_among(&value.to_ascii_lowercase(), "1 yes y true t on")
}

fn describe_unknown<'a>(directive: &Directive<'a>, known: &BTreeSet<&str>) -> Problem<'a> {
    let Directive { section, name, .. } = directive;
    if let Some((home, _)) = NAMES
        .iter()
        .find(|(_, names)| names.contains(name.as_str()))
    {
        return directive.report(
            Check::IgnoredDirective,
            format!("systemd ignores {name} in [{section}]; move it to [{home}]"),
        );
    }
    if let Some(meant) = known.iter().find(|meant| is_misspelling(name, meant)) {
        return directive.report(
            Check::IgnoredDirective,
            format!("systemd ignores {name}; did you mean {meant}?"),
        );
    }

    // Only warn, because the hosts may have a later systemd.
    directive.report(
        Check::UnknownDirective,
        format!("systemd 263 ignores {name}; see man systemd.directives"),
    )
}

/// Describes the valid form of a command or of `Environment`, if the directive lacks that form.
fn find_expected_words(directive: &Directive<'_>) -> Option<(Check, &'static str)> {
    let is_environment = directive.name == "Environment";
    if !is_environment && !directive.name.starts_with("Exec") {
        return None;
    }
    let Some(words) = directive.split_words() else {
        return Some((Check::InvalidDirective, "a closing quote"));
    };
    if is_environment
        && words
            .iter()
            .any(|word| !word.contains('=') || word.starts_with('='))
    {
        return Some((
            Check::InvalidDirective,
            "NAME=value, in quotes if the value has spaces",
        ));
    }

    // From version 258 on, the prefix `|` asks for a shell.
    let program = directive
        .find_program()
        .filter(|program| !program.starts_with('|'))?;
    let is_absolute = program.starts_with(['/', '%']);
    let is_operator =
        |word: &&str| is_among(word, "&& || | & < > >> &> 2>&1") || word.starts_with(">/");

    if is_among(program, "cd source export exec .") || words.iter().any(is_operator) {
        Some((
            Check::ShellSyntax,
            "a program and its arguments, and runs no shell; use /bin/sh -c '...', or quote a literal argument",
        ))
    } else if !is_absolute && program.contains(['/', '$', '=']) {
        Some((Check::InvalidDirective, "the absolute path of a program"))
    } else {
        None
    }
}

/// Describes the valid values of a common directive, if `value` is not among them.
fn find_expected_value(name: &str, value: &str) -> Option<&'static str> {
    let choose = |choices: &'static str| (is_among(value, choices), choices);
    let is_absolute = value.trim_start_matches('-').starts_with(['/', '%']);

    let (is_valid, expected) = match name {
        "Type" => choose("simple, exec, forking, oneshot, dbus, notify, notify-reload, idle"),
        "Restart" => {
            choose("no, always, on-success, on-failure, on-abnormal, on-abort, on-watchdog")
        }
        "KillMode" => choose("control-group, mixed, process, none"),
        "DynamicUser" | "RemainAfterExit" | "NoNewPrivileges" | "Persistent" => (
            is_true(value) || is_among(&value.to_ascii_lowercase(), "0 no n false f off"),
            "yes or no",
        ),
        "User" | "Group" => (!value.contains([':', '#']), "one name or number"),
        "EnvironmentFile" => (is_absolute, "an absolute path without quotes"),
        "WorkingDirectory" => (
            is_absolute || is_among(value, "~ -~"),
            "an absolute path without quotes",
        ),
        "StandardOutput" | "StandardError" => {
            (!value.starts_with('/'), "file: or append: before a path")
        }
        "MemoryMax" | "MemoryHigh" | "MemoryLimit" | "LimitNOFILE" => (
            has_only_units(value, "B K M G T P E infinity"),
            "a number, a size such as 512M, or infinity",
        ),
        "WantedBy" | "RequiredBy"
            if value
                .split_whitespace()
                .any(|unit| is_misspelling(unit, "multi-user.target")) =>
        {
            (false, "the spelling multi-user.target")
        }
        "After" | "Before" | "Wants" | "Requires" | "BindsTo" | "PartOf" | "Conflicts"
        | "OnFailure" | "WantedBy" | "RequiredBy" => (
            value.split_whitespace().all(is_unit_name),
            "full names such as network.target or db.service, with spaces between them",
        ),
        "TimerSlackNSec" | "IODeviceLatencyTargetSec" => return None,
        _ if name.ends_with("Sec") => (
            has_only_units(value, TIME_UNITS),
            "a time such as 5s or 2min",
        ),
        _ => return None,
    };
    (!is_valid).then_some(expected)
}

fn is_unit_name(word: &str) -> bool {
    let has_type = word.contains('.') && find_unit_type(word.trim_matches(['"', '\''])).is_some();
    !word.contains(',') && (has_type || word.contains('%'))
}

/// Returns whether each run of letters in `value` is one of `units`.
fn has_only_units(value: &str, units: &str) -> bool {
    let mut runs = value.split(|letter: char| !letter.is_alphabetic());
    runs.all(|run| run.is_empty() || is_among(run, units))
}

fn is_among(word: &str, list: &str) -> bool {
    list.split(' ')
        .any(|known| known.trim_end_matches(',') == word)
}
