//! Finds the programs that read a file as environment variables.

use std::collections::BTreeSet;

use oxetcd_base::util::unit_file::{self, list_directives};

use super::super::HostFile;
use super::super::unit_kind::{UnitKind, to_unit_name};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reader {
    Systemd,
    /// Podman, which takes the rest of each line as it is, also any quotes.
    Podman,
    /// Probably systemd or a shell. A package may have the unit that names the file.
    Guessed,
}

/// The `EnvironmentFile` settings in some units, each as its reader and its pattern.
#[derive(Default)]
pub(crate) struct Readers(BTreeSet<(Reader, String)>);

impl Readers {
    pub(crate) fn new(files: &[HostFile<'_>]) -> Self {
        let mut patterns = BTreeSet::new();
        for file in files {
            if UnitKind::of(file.dest, file.text).is_none() {
                continue;
            }

            for setting in list_directives(file.text) {
                if setting.name == "EnvironmentFile" && !setting.value.is_empty() {
                    let reader = if setting.section == "Container" {
                        Reader::Podman
                    } else {
                        Reader::Systemd
                    };
                    patterns.insert((reader, expand(&setting.value, to_unit_name(file.dest))));
                }
            }
        }
        Self(patterns)
    }

    /// Adds the settings of another service. A relative path is only a guess, because it probably means that service's own file.
    pub(crate) fn add_foreign(&mut self, other: &Self) {
        for (reader, pattern) in &other.0 {
            let is_absolute = pattern.starts_with('/');
            let reader = if is_absolute {
                *reader
            } else {
                Reader::Guessed
            };
            self.0.insert((reader, pattern.clone()));
        }
    }

    pub(crate) fn find(&self, dest: &str) -> Option<Reader> {
        let named = self.0.iter().filter_map(|(reader, pattern)| {
            // A pattern such as /etc/shop/%i also matches files that no instance reads.
            let is_certain = !pattern.contains(UNKNOWN) || has_usual_path(dest);
            let reader = if is_certain { *reader } else { Reader::Guessed };
            matches_path(pattern, dest).then_some(reader)
        });
        named.min()
    }
}

/// Returns whether a package's unit may read `dest`, which is one of a service's `files` and comes from `template`.
pub(crate) fn may_be_environment_file(dest: &str, template: &str, files: &[HostFile<'_>]) -> bool {
    // Another program has its own syntax, as in `docker run --env-file`.
    let is_read_otherwise = |file: &HostFile<'_>| {
        let names_programs = UnitKind::of(file.dest, file.text).is_some()
            || file.text.contains("env-file")
            || file.text.contains("env_file");
        let mut lines = file.text.lines().map(str::trim_start);
        file.dest != dest
            && names_programs
            && lines.any(|line| line.contains(dest) && !line.starts_with(['#', ';']))
    };

    (has_usual_path(dest) || has_assignments(template)) && !files.iter().any(is_read_otherwise)
}

/// Returns whether `dest` is in a directory from which the units and scripts of packages read their variables.
pub(crate) fn is_package_environment(dest: &str) -> bool {
    dest.starts_with("/etc/default/") || dest.starts_with("/etc/sysconfig/")
}

fn has_usual_path(dest: &str) -> bool {
    dest.ends_with(".env") || is_package_environment(dest)
}

/// Returns whether a template has a line `NAME=value`, and is neither a script nor a file with sections.
fn has_assignments(template: &str) -> bool {
    let is_assignment = |line: &str| {
        let (start, _) = line.split_once('=').unwrap_or_default();
        let name = start.trim();
        let is_name = !name.is_empty()
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');

        // `name = value` is the style of other formats.
        let is_other_style =
            start.ends_with(' ') && name.bytes().any(|byte| byte.is_ascii_lowercase());
        (is_name && !is_other_style) || start.ends_with("}}")
    };

    let has_sections = template.lines().any(|line| line.starts_with('['));
    !template.starts_with("#!") && !has_sections && template.lines().any(is_assignment)
}

/// The wildcard for a specifier whose value only the host knows.
const UNKNOWN: char = '\0';

/// Expands the specifiers in a path. One that depends on the user's home directory becomes relative.
fn expand(value: &str, unit: &str) -> String {
    let stem = unit.rsplit_once('.').map_or(unit, |(stem, _)| stem);
    let (prefix, instance) = stem.split_once('@').unwrap_or((stem, ""));
    let path = value.trim_start_matches('-');
    let path = ["%h/", "./"]
        .iter()
        .find_map(|start| path.strip_prefix(start))
        .unwrap_or(path);

    let specifier = |letter| {
        let known = match letter {
            'E' => "/etc",
            'S' => "/var/lib",
            't' => "/run",
            'p' => prefix,
            'N' if !stem.ends_with('@') => stem,
            'i' if !instance.is_empty() => instance,
            _ => return Some(String::from(UNKNOWN)),
        };
        Some(known.to_owned())
    };
    unit_file::expand(path, specifier).unwrap_or_default()
}

/// Returns whether a pattern matches `dest`. A relative one has to match only its end.
fn matches_path(pattern: &str, dest: &str) -> bool {
    let mut names = dest.rsplit('/');
    pattern
        .rsplit('/')
        .all(|part| names.next().is_some_and(|name| matches_name(part, name)))
}

fn matches_name(pattern: &str, name: &str) -> bool {
    let mut literals = pattern.split(['*', UNKNOWN]);
    let Some(mut rest) = literals.next().and_then(|first| name.strip_prefix(first)) else {
        return false;
    };
    let Some(last) = literals.next_back() else {
        return rest.is_empty();
    };

    for literal in literals {
        match rest.split_once(literal) {
            Some((_, after)) => rest = after,
            None => return false,
        }
    }
    rest.ends_with(last)
}
