//! Checks the rendered files of a service for what systemd or the kernel would refuse or ignore.
//!
//! - `unit_file` checks the structure of a unit file, and `directives` checks each of its lines.
//! - `units` checks a service unit as a whole, with its drop-ins and the files that it names.
//! - `boot` checks that a unit starts at boot.
//! - `unit_kind` also recognizes user units and Quadlet files, and `specifiers` checks all of them.
//! - `environment` checks the files of `EnvironmentFile=`.

mod boot;
mod directives;
mod environment;
mod specifiers;
mod unit_file;
mod unit_kind;
mod units;

#[cfg(test)]
mod tests;

use std::borrow::Cow;

use serde::de::IgnoredAny;

use super::checks::Check;

pub(super) use boot::{advise_boot_link, is_oneshot};
pub(super) use environment::{
    Alteration, Marks, QUOTED_APOSTROPHE, Reader, Readers, TagSyntax, is_package_environment,
    is_unusable, list_altered_outputs, list_lossy_lines, mark_tags, may_be_environment_file,
};
pub(super) use unit_file::{find_unit_type, strip_unit_directory};
pub(super) use unit_kind::UnitKind;

/// The start of the text that stands for a secret.
const PLACEHOLDER: &str = "<secret ";

/// The checks that a working file can fail.
const GUESSES: [Check; 6] = [
    Check::DoubtfulJson,
    Check::InvalidJson,
    Check::MissingExecReload,
    Check::OneshotUnit,
    Check::ShellSyntax,
    Check::UnknownDirective,
];

/// A text file as a host gets it, but with placeholders for secrets, so that a message may quote it.
pub(super) struct HostFile<'a> {
    pub(super) dest: &'a str,
    pub(super) text: &'a str,
    pub(super) is_executable: bool,
    /// Whether the file is UTF-8. Otherwise `text` has a replacement character for each invalid byte.
    pub(super) is_utf8: bool,
}

/// A unit of `restart` or `reload`.
#[derive(Clone, Copy)]
pub(super) struct ListedUnit<'a> {
    pub(super) name: &'a str,
    /// Whether the unit keeps getting requests during a change, although `restart` could prevent that.
    pub(super) must_reload: bool,
    /// Whether the service has `port` or `health`, and so other evidence than the states of its units.
    pub(super) has_probe: bool,
}

pub(super) struct Problem<'a> {
    pub(super) file: &'a HostFile<'a>,
    /// The line of the rendered text.
    line: usize,
    pub(super) check: Check,
    pub(super) message: String,
}

/// Returns the text of a file, unless it is binary. The text is borrowed exactly if the file is UTF-8.
pub(super) fn decode(bytes: &[u8]) -> Option<Cow<'_, str>> {
    if let Ok(text) = str::from_utf8(bytes) {
        return Some(Cow::Borrowed(text));
    }

    // Text in Latin-1 or a similar encoding has no NUL, unlike a program or UTF-16.
    let is_binary = bytes.contains(&0);
    (!is_binary).then(|| String::from_utf8_lossy(bytes))
}

/// Checks the files of one host. `is_refused` says whether a problem is an error that the site does not allow.
pub(super) fn check<'a>(
    files: &'a [HostFile<'a>],
    listed: &[ListedUnit<'_>],
    is_refused: impl Fn(&Problem<'_>) -> bool,
) -> Vec<Problem<'a>> {
    let mut problems = Vec::new();
    let mut unit_files = Vec::new();
    for file in files {
        problems.extend(check_interpreter(file));
        problems.extend(check_json(file));
        if UnitKind::of(file.dest, file.text).is_some() {
            problems.extend(specifiers::check(file));
        }
        unit_files.extend(unit_file::parse(file, &mut problems));
    }
    for unit_file in &unit_files {
        problems.extend(unit_file.directives.iter().filter_map(directives::check));
    }

    // Stop at a wrong line, because the checks of whole units would report its consequences.
    if !problems.iter().any(is_refused) {
        problems.extend(units::check(&unit_files, files, listed));
        problems.extend(environment::check(files));
    }
    problems
}

impl<'a> HostFile<'a> {
    pub(super) fn report(
        &'a self,
        check: Check,
        line: usize,
        message: impl Into<String>,
    ) -> Problem<'a> {
        // Refuse only what is certain to fail, because a check can only guess at a file that is not UTF-8.
        let check = if !self.is_utf8 && GUESSES.contains(&check) {
            Check::NonUtf8File
        } else {
            check
        };

        Problem {
            file: self,
            line,
            check,
            message: message.into(),
        }
    }
}

impl Problem<'_> {
    /// Returns the line of `source` that has most likely given the rendered line: the nearest of those
    /// whose text before the first tag matches best.
    pub(super) fn find_source_line(&self, source: &str) -> usize {
        let rendered = self
            .file
            .text
            .lines()
            .nth(self.line.saturating_sub(1))
            .unwrap_or_default();

        let candidates = (1_usize..)
            .zip(source.lines())
            .filter_map(|(number, line)| {
                let rest = match line.split_once('{') {
                    _ if line == rendered => "",
                    Some((literal, _)) => rendered.strip_prefix(literal)?,
                    None => return None,
                };
                Some((rest.len(), number.abs_diff(self.line), number))
            });
        candidates.min().map_or(1, |(_, _, number)| number)
    }
}

fn check_interpreter<'a>(file: &'a HostFile<'a>) -> Option<Problem<'a>> {
    let first = file.text.split('\n').next()?;
    let is_damaged =
        first.starts_with("\u{feff}#!") || (first.starts_with("#!") && first.ends_with('\r'));
    if !file.is_executable || !is_damaged {
        return None;
    }
    Some(file.report(Check::UnrunnableScript, 1, "Linux cannot run a script with CRLF line ends or a byte order mark; save it with LF and without the mark"))
}

/// Returns whether cron reads the file at `dest`.
pub(super) fn is_crontab(dest: &str) -> bool {
    let (directory, _) = dest.rsplit_once('/').unwrap_or_default();
    dest == "/etc/crontab"
        || matches!(
            directory,
            "/etc/cron.d" | "/var/spool/cron" | "/var/spool/cron/crontabs"
        )
}

/// Refuses a crontab whose last entry has no line end. `content` is the file with its real secrets, if they are known.
pub(super) fn check_crontab<'a>(
    file: &'a HostFile<'a>,
    content: Option<&[u8]>,
) -> Option<Problem<'a>> {
    let last = file.text.rsplit('\n').next()?.trim_start();
    if !is_crontab(file.dest) || last.is_empty() || last.starts_with('#') {
        return None;
    }

    // A secret at the end of the file may supply the line end.
    let ends_in_secret = last.contains(PLACEHOLDER) && last.ends_with('>');
    if ends_in_secret && content.is_none_or(|bytes| bytes.ends_with(b"\n")) {
        return None;
    }
    let message = "cron needs a line end after the last line, so add one";
    Some(file.report(Check::CronLineEnd, file.text.lines().count(), message))
}

/// Refuses invalid JSON below /etc. Elsewhere, and with signs of a dialect, it only gets a warning.
fn check_json<'a>(file: &'a HostFile<'a>) -> Option<Problem<'a>> {
    if !file.dest.ends_with(".json") || file.text.contains(PLACEHOLDER) {
        return None;
    }

    // Skipping the values is much faster, but only parsing them gives precise errors, such as "trailing comma".
    if serde_json::from_str::<IgnoredAny>(file.text).is_ok() {
        return None;
    }
    let error = serde_json::from_str::<serde_json::Value>(file.text).err()?;
    let message = format!(
        "{} is not valid JSON: {error}; check its commas, and print values with `to_json`",
        file.dest
    );
    let check = if file.dest.starts_with("/etc/") && !may_be_json_dialect(file.text) {
        Check::InvalidJson
    } else {
        Check::DoubtfulJson
    };
    Some(file.report(check, error.line(), message))
}

/// Returns whether a text has comments or another program's placeholders, or is a sequence of JSON values.
fn may_be_json_dialect(text: &str) -> bool {
    let has_extension = text.split_whitespace().any(|word| {
        ["//", "/*", "#", "$", "{{"]
            .iter()
            .any(|start| word.starts_with(*start))
    });
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<serde_json::Value>();
    has_extension || values.all(|value| value.is_ok())
}
