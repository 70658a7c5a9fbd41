//! Finds the lines of a site that a failure on a host points to.

use std::collections::BTreeMap;

use super::content::strip_unit_directory;
use super::diagnostic::{Diagnostic, find_line};
use super::paths::Content;
use super::service::Service;
use super::spelling::count_mentions;

/// A host's report of a failed change.
pub(crate) struct HostFailure<'a> {
    pub(crate) host: &'a str,
    /// The step of the generated hook, such as `verify`.
    pub(crate) step: &'a str,
    pub(crate) reason: &'a str,
    /// The step's output. No diagnostic quotes it, because it may contain secrets.
    pub(crate) output: &'a str,
}

/// The places at which a service's settings and paths are written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Origins {
    file: String,
    /// The line of each setting of the service.
    settings: BTreeMap<&'static str, usize>,
    /// The text and the line of each `owner`.
    owners: Vec<(String, usize)>,
    paths: BTreeMap<String, PathOrigin>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct PathOrigin {
    file: String,
    line: usize,
    /// The source, if the path has a template. Its lines may have other numbers on a host.
    template: Option<String>,
    /// The line of `ExecStart`, if the path is a unit file or a drop-in.
    command_line: Option<usize>,
}

impl Origins {
    pub(super) fn new(service: &Service<'_>) -> Self {
        let mut paths = BTreeMap::new();
        for (dest, path) in &service.paths {
            let mut origin = PathOrigin {
                file: path.file.clone(),
                line: path.line,
                template: None,
                command_line: None,
            };
            if let Content::File {
                source, template, ..
            } = path.content
            {
                let text = str::from_utf8(&source.bytes).unwrap_or_default();
                origin.template = template.map(str::to_owned);
                if strip_unit_directory(dest).is_some() && text.contains("ExecStart=") {
                    origin.command_line = Some(find_line(text, "ExecStart="));
                }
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
        let details = format!("{reason}\n{output}");
        let mut found = Vec::new();
        let setting = list_suspects(failure)
            .iter()
            .find_map(|name| self.settings.get_key_value(name));
        if let Some((name, line)) = setting {
            found.push(Diagnostic::error(
                &self.file,
                *line,
                format!("`{name}` failed on {host}"),
            ));
        }

        for (owner, line) in &self.owners {
            let is_missing = |name: &str| details.contains(&format!("{name:?} not found"));
            let may_be_missing = owner.contains("{{") && reason.contains("`owner`");
            if may_be_missing || owner.split(':').any(is_missing) {
                found.push(Diagnostic::error(
                    &self.file,
                    *line,
                    format!("`owner` must exist on {host}; create it in `prepare`"),
                ));
            }
        }

        let is_unit_suspect =
            setting.is_some_and(|(name, _)| matches!(*name, "restart" | "reload" | "port"));
        for (dest, origin) in &self.paths {
            if is_unit_suspect && let Some(line) = origin.command_line {
                found.push(Diagnostic::error(
                    &origin.file,
                    line,
                    format!("the service did not come up on {host} with this unit"),
                ));
            } else if reason.starts_with(&format!("{dest} differs,")) {
                found.push(Diagnostic::error(
                    &origin.file,
                    origin.line,
                    format!("{host} has a different {dest}; see etcdctl site diff {host}"),
                ));
            } else {
                found.extend(origin.find_mention(dest, &details));
            }
        }
        found
    }
}

impl PathOrigin {
    fn find_mention(&self, dest: &str, details: &str) -> Option<Diagnostic> {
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
            if let Some(found) = self.find_source_line(number, complaint.unwrap_or_default()) {
                line = found;
            } else {
                message += "; see that line with etcdctl render";
            }
        }
        Some(Diagnostic::error(&self.file, line, message))
    }

    /// Returns the line of the source that has given line `number` on the host.
    fn find_source_line(&self, number: usize, complaint: &str) -> Option<usize> {
        let Some(template) = &self.template else {
            return Some(number);
        };
        let keeps_numbers = |line: &&str| !line.contains("{%") && !line.contains("{#");
        if number <= template.lines().take_while(keeps_numbers).count() {
            return Some(number);
        }

        // After a loop or a condition, use a word that the complaint quotes and that only one line has.
        let mut quoted = complaint.split(['"', '\'']).skip(1).step_by(2);
        let word = quoted.find(|word| word.len() > 1 && count_mentions(template, word) == 1)?;
        let index = template
            .lines()
            .position(|line| count_mentions(line, word) > 0)?;
        Some(index + 1)
    }
}

/// Returns the settings that can cause a failure, the most specific first.
fn list_suspects(failure: &HostFailure<'_>) -> &'static [&'static str] {
    // These are the messages of `etcdctl site probe`, which checks the unit, the port and `health` in one step.
    let has_printed = |text: &str| failure.output.contains(text);
    let is_inactive = has_printed("is not active");
    let is_port_closed = has_printed("connection refused")
        && !has_printed("`health` command")
        && !has_printed("response with status");

    match failure.step {
        "prepare" if failure.reason.starts_with("prepare:") => &["prepare"],
        "check" if failure.reason.starts_with("check:") => &["check"],
        "command" => &["restart", "reload"],
        _ if failure.reason == "a service has died" => &["restart", "reload"],
        "verify" if is_inactive => &["restart", "reload", "health"],
        "verify" if is_port_closed => &["port", "health", "restart", "reload"],
        "verify" | "hold" | "return" => &["health", "port", "restart", "reload"],
        _ => &[],
    }
}
