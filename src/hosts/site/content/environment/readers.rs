//! Finds the programs that read a file as environment variables.

use super::super::HostFile;
use super::super::unit_kind::{UnitKind, list_settings, to_unit_name};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reader {
    Systemd,
    /// Podman, which takes the rest of each line as it is, also any quotes.
    Podman,
    /// Probably systemd or a shell. A package may have the unit that names the file.
    Guessed,
}

/// The `EnvironmentFile` settings in the units of one service.
pub(crate) struct Readers<'a> {
    files: &'a [HostFile<'a>],
    /// The reader and the pattern of each setting.
    patterns: Vec<(Reader, String)>,
}

impl<'a> Readers<'a> {
    pub(crate) fn new(files: &'a [HostFile<'a>]) -> Self {
        let mut patterns = Vec::new();
        for file in files {
            if UnitKind::of(file.dest, file.text).is_none() {
                continue;
            }

            for setting in list_settings(file.text) {
                if setting.name == "EnvironmentFile" && !setting.value.is_empty() {
                    let reader = if setting.section == "Container" {
                        Reader::Podman
                    } else {
                        Reader::Systemd
                    };
                    patterns.push((reader, expand(&setting.value, to_unit_name(file.dest))));
                }
            }
        }
        Self { files, patterns }
    }

    pub(crate) fn find(&self, dest: &str) -> Option<Reader> {
        let has_usual_path = dest.ends_with(".env")
            || dest.starts_with("/etc/default/")
            || dest.starts_with("/etc/sysconfig/");

        let named = self.patterns.iter().filter_map(|(reader, pattern)| {
            // A pattern such as /etc/shop/%i also matches files that no instance reads.
            let is_certain = !pattern.contains(UNKNOWN) || has_usual_path;
            let reader = if is_certain { *reader } else { Reader::Guessed };
            matches_path(pattern, dest).then_some(reader)
        });
        if let Some(reader) = named.min() {
            return Some(reader);
        }

        // Another program has its own syntax, as in `docker run --env-file`.
        let is_read_otherwise = |file: &HostFile<'_>| file.dest != dest && file.text.contains(dest);
        (has_usual_path && !self.files.iter().any(is_read_otherwise)).then_some(Reader::Guessed)
    }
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

    let mut expanded = String::new();
    let mut letters = path.chars();
    while let Some(letter) = letters.next() {
        if letter != '%' {
            expanded.push(letter);
            continue;
        }
        match letters.next() {
            Some('%') => expanded.push('%'),
            Some('E') => expanded += "/etc",
            Some('S') => expanded += "/var/lib",
            Some('t') => expanded += "/run",
            Some('p') => expanded += prefix,
            Some('N') if !stem.ends_with('@') => expanded += stem,
            Some('i') if !instance.is_empty() => expanded += instance,
            Some(_) | None => expanded.push(UNKNOWN),
        }
    }
    expanded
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
