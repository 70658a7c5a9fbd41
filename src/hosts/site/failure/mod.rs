//! Finds the lines of a site that a failure on a host points to.

mod nginx;

use std::collections::BTreeMap;
use std::time::Duration;

use nix::errno::Errno;

use oxetcd_fleet::report::{CauseKind, FailureCause, HealthResult, TurnStep, split_journals};
use oxetcd_fleet::site::is_sandboxed;

use crate::content::strip_unit_directory;
use crate::diagnostic::Diagnostic;
use crate::diagnostic::spelling::count_mentions;
use crate::service::Service;
use crate::service::paths::Content;
use nginx::{find_missing_semicolon, find_unclosed_block};

/// The exit statuses with which systemd reports that it cannot apply a directive: systemd.exec(5).
const SETUP_FAILURES: [(&str, &str); 3] = [
    ("200/CHDIR", "WorkingDirectory="),
    ("216/GROUP", "Group="),
    ("217/USER", "User="),
];

/// A host's report of a failed change.
pub struct HostFailure<'a> {
    pub host: &'a str,
    pub cause: FailureCause,
    /// The host's words, which are searched only for the site's own paths and names.
    pub reason: &'a str,
    /// The step's output. No diagnostic quotes it, because it may contain secrets.
    pub output: &'a str,
    /// The path and the planned diff of each file that changes on that host.
    pub diffs: &'a [(&'a str, &'a str)],
}

/// The places at which a service's settings and paths are written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Origins {
    file: String,
    /// The line of each setting of the service.
    settings: BTreeMap<&'static str, usize>,
    /// The text and the line of each `owner`.
    owners: Vec<(String, usize)>,
    /// The units of `restart` or `reload`, as they are written.
    units: Vec<String>,
    paths: BTreeMap<String, PathOrigin>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct PathOrigin {
    file: String,
    line: usize,
    /// The source. It is empty unless the path has a text file.
    text: String,
    /// Whether the source is a template, whose lines may have other numbers on a host.
    is_template: bool,
}

impl Origins {
    pub(super) fn new(service: &Service<'_>) -> Self {
        let mut paths = BTreeMap::new();
        for (dest, path) in &service.paths {
            let mut origin = PathOrigin {
                file: path.file.clone(),
                line: path.line,
                text: String::new(),
                is_template: false,
            };
            if let Content::File {
                source, template, ..
            } = path.content
            {
                let text = str::from_utf8(&source.bytes).unwrap_or_default();
                origin.text = template.unwrap_or(text).to_owned();
                origin.is_template = template.is_some();
            }
            paths.insert(dest.clone(), origin);
        }

        let owners = service.fields.iter().filter(|field| field.name == "owner");
        Self {
            file: service.file.clone(),
            settings: service
                .fields
                .iter()
                .map(|field| (field.name, field.position.line))
                .collect(),
            owners: owners
                .map(|field| (field.text.clone(), field.position.line))
                .collect(),
            units: service.list_units().map(|unit| unit.text.clone()).collect(),
            paths,
        }
    }

    /// Returns the failed setting, and the files that are involved.
    pub(super) fn locate(&self, failure: &HostFailure<'_>) -> Vec<Diagnostic> {
        let HostFailure {
            host,
            reason,
            output,
            ..
        } = *failure;
        let cause = &failure.cause;
        if is_disk_fault(cause) {
            return Vec::new();
        }

        let details = format!("{reason}\n{output}");
        let mut found = Vec::new();
        let setting = list_suspects(cause)
            .iter()
            .find_map(|name| self.settings.get_key_value(name));
        if let Some((name, line)) = setting {
            found.push(Diagnostic::error(
                &self.file,
                *line,
                format!("`{name}` failed on {host}{}", advise(cause)),
            ));
        }

        for (owner, line) in &self.owners {
            let is_named = |name: &str| reason.contains(&format!("{name:?}"));
            let may_be_meant = owner.contains("{{") || owner.split(':').any(is_named);
            if cause.kind == CauseKind::MissingOwner && may_be_meant {
                found.push(Diagnostic::error(
                    &self.file,
                    *line,
                    format!("`owner` must exist on {host}; create it with `packages`, a file in /etc/sysusers.d or `prepare`"),
                ));
            }
        }

        let is_unit_suspect =
            setting.is_some_and(|(name, _)| matches!(*name, "restart" | "reload" | "port"));
        for (dest, origin) in &self.paths {
            if is_unit_suspect
                && self.is_failed_unit(dest, output)
                && let Some(line) = self.find_failed_directive(origin, output)
            {
                found.push(Diagnostic::error(
                    &origin.file,
                    line,
                    format!("the service did not come up on {host} with this unit"),
                ));
            } else if cause.kind == CauseKind::ForeignFile && cause.path.as_ref() == Some(dest) {
                found.push(Diagnostic::error(
                    &origin.file,
                    origin.line,
                    format!("{host} has a different {dest}; see etcdctl site diff {host}"),
                ));
            } else {
                let change = failure
                    .diffs
                    .iter()
                    .find(|(path, _)| *path == dest.as_str());
                let diff = change.map_or("", |(_, diff)| *diff);
                found.extend(origin.find_mention(dest, &details, diff));
            }
        }

        if cause.step == TurnStep::Check {
            found.extend(self.locate_missing_file(failure));
        }
        found
    }

    /// Returns whether `dest` configures the service's only unit, or a unit that the failed step names.
    fn is_failed_unit(&self, dest: &str, output: &str) -> bool {
        let Some((name, _)) =
            strip_unit_directory(dest).and_then(|file| file.split_once(['@', '.']))
        else {
            return false;
        };
        let is_only_unit = matches!(&self.units[..], [unit] if count_mentions(unit, name) > 0);

        // Leave out the journals, because they also name the units that work.
        let (step_output, _) = split_journals(output);
        is_only_unit || count_mentions(step_output, name) > 0
    }

    /// Returns the line of a unit file that has most likely prevented the start.
    fn find_failed_directive(&self, unit: &PathOrigin, output: &str) -> Option<usize> {
        // These are the messages of systemctl and of the journal. Neither names the missing file.
        let may_lack_environment = output.contains("unavailable resources")
            || output.contains("Failed to load environment files");
        let needs_other_file = |line: &str| {
            line.strip_prefix("EnvironmentFile=")
                .is_some_and(|path| path.starts_with('/') && !self.paths.contains_key(path))
        };

        if may_lack_environment && let Some(line) = unit.find_line(needs_other_file) {
            return Some(line);
        }

        for (status, directive) in SETUP_FAILURES {
            if output.contains(status)
                && let Some(line) = unit.find_line(|line| line.starts_with(directive))
            {
                return Some(line);
            }
        }
        unit.find_line(|line| line.starts_with("ExecStart="))
    }

    /// Returns the line that refers to a file which the output quotes as missing.
    fn locate_missing_file(&self, failure: &HostFailure<'_>) -> Option<Diagnostic> {
        let complaint = failure
            .output
            .lines()
            .find(|line| line.contains("No such file"))?;
        let path = list_quoted(complaint).find(|word| word.starts_with('/'))?;
        let name = path.rsplit('/').find(|name| !name.is_empty())?;

        // Also try the bare name, because the source may have a relative path or a variable.
        for reference in [path, name] {
            for origin in self.paths.values() {
                if let Some(line) = origin.find_line(|line| count_mentions(line, reference) > 0) {
                    let message = format!(
                        "{} cannot find {reference}; correct the path, add the file to files/, or create it in `prepare`",
                        failure.host
                    );
                    return Some(Diagnostic::error(&origin.file, line, message));
                }
            }
        }
        None
    }
}

impl PathOrigin {
    /// Returns the number of the first matching line that is no comment.
    fn find_line(&self, is_match: impl Fn(&str) -> bool) -> Option<usize> {
        let mut lines = self.text.lines().map(str::trim);
        let index = lines.position(|line| !line.starts_with('#') && is_match(line))?;
        Some(index + 1)
    }

    fn find_mention(&self, dest: &str, details: &str, diff: &str) -> Option<Diagnostic> {
        let continues_path = |letter: char| letter.is_alphanumeric() || "/._-".contains(letter);
        let rest = details
            .split(dest)
            .skip(1)
            .find(|rest| !rest.starts_with(continues_path))?;
        let digits = rest
            .strip_prefix(':')
            .and_then(|rest| rest.split(|letter: char| !letter.is_ascii_digit()).next());

        let mut line = self.line;
        let mut message = format!("the failure names {dest}");
        if let Some(number) = digits.and_then(|digits| digits.parse::<usize>().ok()) {
            message += &format!(":{number}");
            let place = format!("{dest}:{number}");
            let complaint = details.lines().find(|text| text.contains(&place));
            let complaint = complaint.unwrap_or_default();
            let is_from_nginx = complaint.contains("[emerg]");

            if is_from_nginx && let Some(block) = find_unclosed_block(&self.text, complaint) {
                line = block;
                message += "; this block seems to lack its `}`";
            } else if let Some(found) = self.find_source_line(number, complaint, diff) {
                line = found;
                if is_from_nginx && let Some(directive) = find_missing_semicolon(&self.text, found)
                {
                    line = directive;
                    message += "; this line seems to lack its `;`";
                }
            } else {
                message += "; see that line with etcdctl render";
            }
        }
        Some(Diagnostic::error(&self.file, line, message))
    }

    /// Returns the line of the source that has given line `number` on the host.
    fn find_source_line(&self, number: usize, complaint: &str, diff: &str) -> Option<usize> {
        let template = self.text.as_str();
        if complaint.contains("unexpected end of file") {
            return Some(template.lines().count());
        }

        let keeps_numbers = |line: &&str| !line.contains("{%") && !line.contains("{#");
        if !self.is_template || number <= template.lines().take_while(keeps_numbers).count() {
            return Some(number);
        }

        // After a loop or a condition, use a word that the complaint quotes and that only one line has.
        let word = list_quoted(complaint)
            .find(|word| word.len() > 1 && count_mentions(template, word) == 1);
        word.and_then(|word| self.find_line(|line| count_mentions(line, word) > 0))
            .or_else(|| match_line(template, &read_new_lines(diff), number))
            .or_else(|| self.find_upstream_use(complaint))
    }

    /// Returns the first line that passes requests to an upstream which nginx does not know.
    fn find_upstream_use(&self, complaint: &str) -> Option<usize> {
        let (_, rest) = complaint.split_once(" in upstream ")?;
        let name = list_quoted(rest).next()?;
        self.find_line(|line| line.contains("_pass") && count_mentions(line, name) > 0)
    }
}

/// Returns whether a write has failed for a reason that no line of the site has caused.
fn is_disk_fault(cause: &FailureCause) -> bool {
    // The hook service's sandbox makes these paths read-only, so there the site's path is the cause.
    let is_protected = cause.path.as_deref().is_some_and(is_sandboxed);

    let errno = cause.errno.map(Errno::from_raw);
    let is_read_only = errno == Some(Errno::EROFS) && !is_protected;
    let is_full_or_broken = matches!(errno, Some(Errno::ENOSPC | Errno::EDQUOT | Errno::EIO));
    cause.kind == CauseKind::Write && (is_read_only || is_full_or_broken)
}

fn list_quoted(complaint: &str) -> impl Iterator<Item = &str> {
    complaint.split(['"', '\'']).skip(1).step_by(2)
}

/// Returns the lines of the new file that a plan's diff shows, by their numbers.
fn read_new_lines(diff: &str) -> BTreeMap<usize, &str> {
    let mut lines = BTreeMap::new();
    let mut number: usize = 1;
    for line in diff.lines() {
        if let Some(text) = line.strip_prefix([' ', '+']) {
            lines.insert(number, text);
            number += 1;
        } else if line.starts_with("@@")
            && let Some((_, range)) = line.split_once('+')
        {
            let start = range.split([',', ' ']).next().unwrap_or_default();
            number = start.parse().unwrap_or(number);
        }
    }
    lines
}

/// Returns the only line of `template` that can give the rendered line `number`. Among several, the preceding ones decide.
fn match_line(template: &str, rendered: &BTreeMap<usize, &str>, number: usize) -> Option<usize> {
    let source: Vec<(usize, &str)> = (1..)
        .zip(template.lines())
        .filter(|(_, line)| !line.trim_start().starts_with("{%"))
        .collect();
    let mut candidates: Vec<usize> = (0..source.len()).collect();

    for distance in 0..number {
        let text = *rendered.get(&(number - distance))?;
        candidates
            .retain(|index| *index >= distance && can_render(source[*index - distance].1, text));
        if candidates.len() <= 1 {
            return candidates.first().map(|index| source[*index].0);
        }
    }
    None
}

/// Returns whether a template's line can give `rendered`, judging by the text before its first variable.
fn can_render(line: &str, rendered: &str) -> bool {
    match line.split_once("{{") {
        Some((literal, _)) => !literal.trim().is_empty() && rendered.starts_with(literal),
        None => line == rendered,
    }
}

/// Returns the remedy for a failure as the end of a sentence, which is empty if no remedy is known.
fn advise(cause: &FailureCause) -> String {
    if cause.health == Some(HealthResult::OtherAddress) {
        return String::from(
            "; the service must listen at the host's address, so bind it to {{ host.address }} or to all addresses",
        );
    }

    let is_of_health = matches!(cause.step, TurnStep::Health | TurnStep::Hold);
    let may_be_starting = cause.health.is_some_and(HealthResult::may_be_starting);
    let advice = if cause.step == TurnStep::Health && may_be_starting {
        "if the service only needs longer to start, raise `health-timeout`"
    } else if !is_of_health && cause.kind == CauseKind::Timeout {
        "if it only needs longer, raise `timeout`"
    } else {
        return String::new();
    };

    match cause.limit_ms.map(Duration::from_millis) {
        Some(limit) => format!("; {advice} (the host allowed {} s)", limit.as_secs_f64()),
        None => format!("; {advice}"),
    }
}

/// Returns the settings that can cause a failure, the most specific first.
fn list_suspects(cause: &FailureCause) -> &'static [&'static str] {
    let FailureCause {
        kind, step, health, ..
    } = *cause;
    let is_inactive = health == Some(HealthResult::InactiveUnit);
    let is_port_closed = matches!(
        health,
        Some(HealthResult::ClosedPort | HealthResult::OtherAddress)
    );

    if kind == CauseKind::ServiceDied {
        return &["restart", "reload"];
    }

    match step {
        TurnStep::Packages => &["packages"],
        TurnStep::Prepare => &["prepare"],
        // The host's own checks of the files fail in this step too.
        TurnStep::Check if matches!(kind, CauseKind::ForeignFile | CauseKind::InvalidUnit) => &[],
        TurnStep::Check => &["check"],
        TurnStep::BeforeStart => &["before-start"],
        TurnStep::AfterStart => &["after-start"],
        TurnStep::Command | TurnStep::Restart | TurnStep::Reload => &["restart", "reload"],
        TurnStep::Health | TurnStep::Hold if is_inactive => &["restart", "reload", "health"],
        TurnStep::Health if is_port_closed => &["port", "health", "restart", "reload"],
        TurnStep::Health | TurnStep::Hold | TurnStep::Return => {
            &["health", "port", "restart", "reload"]
        }
        TurnStep::Template
        | TurnStep::Users
        | TurnStep::Withdrawal
        | TurnStep::Files
        | TurnStep::Tmpfiles
        | TurnStep::Sysctl
        | TurnStep::Contact
        | TurnStep::Other => &[],
    }
}
