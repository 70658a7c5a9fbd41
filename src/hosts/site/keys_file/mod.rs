//! The keys file: the desired keys and values below a set of prefixes, as YAML or JSON. `etcdctl diff` and `apply` read it, and
//! `export --format keys` writes it.

mod checkout;
#[cfg(test)]
mod fuzz_tests;
mod include;
mod owner;
mod parse;
mod problem;
mod tracked;
mod write;

use std::collections::BTreeMap;
use std::io::stdin;
use std::path::{Path, PathBuf};

use oxetcd_base::api::Api;
use oxetcd_base::util::user_file::{self, MIB};
use oxetcd_base::yaml::lines::find_scalar_line;
use oxetcd_base::yaml::node::Located;
use oxetcd_base::yaml::report::Position;
use oxetcd_base::yaml::strict::check_json;
use oxetcd_fleet::history::WantedKeys;

use crate::checks::Check;

pub use checkout::CheckoutFault;
pub(crate) use include::{IncludeError, Includes};
pub(crate) use problem::KeysFileError;
use problem::KeysProblem;
pub use write::format_keys_file;

/// The maximum size of a keys file in bytes, not counting included files.
const SIZE_MAX: u64 = 8 * MIB;

/// A parsed and validated keys file, which is the input of `etcdctl apply`.
#[derive(Debug, Default)]
pub struct KeysFile {
    /// The keyspace (v2 or v3) that the file selects with `api`, if any.
    pub api: Option<Api>,
    /// Whether the file has `secret: true`, which forbids commands to print its values.
    pub is_secret: bool,
    /// The checks of the checkout that the file turns off with `allow`.
    allowed: Vec<Check>,
    /// The path of the file in its canonical directory, unless it is a stream.
    path: Option<PathBuf>,
    /// The paths after `!dir`.
    directories: Vec<String>,
    /// The name under which the cluster records the file as the owner of its keys.
    owner: String,
    /// The prefixes that the file owns, without trailing slashes, each with its position in the file.
    prefixes: BTreeMap<String, Position>,
    keys: BTreeMap<String, Located<Vec<u8>>>,
    sources: BTreeMap<String, ValueSource>,
    /// The warnings about included files, each with its line.
    warnings: Vec<(usize, String)>,
    text: String,
}

/// The place where the value of a key is written.
#[derive(Debug)]
enum ValueSource {
    /// The path after `!file`, or that of a file below `!dir`.
    Included(String),
    Inline(Position),
}

impl KeysFile {
    /// Reads a keys file and the files that it includes. The path `-` means standard input.
    ///
    /// # Errors
    ///
    /// Returns the first [`KeysProblem`] found in the file.
    pub fn read(path: &Path) -> Result<Self, KeysFileError> {
        let (text, directory) = if path == Path::new("-") {
            (user_file::read_from(stdin(), SIZE_MAX), None)
        } else {
            (user_file::read(path, SIZE_MAX), find_directory(path))
        };
        let text = text.map_err(|error| KeysProblem::Unreadable(error).at(Position::default()))?;

        if is_json(path, &text) {
            check_json(&text)
                .map_err(|error| KeysProblem::Syntax(error.cause).at(error.position))?;
        }

        let mut file = parse::parse(&text, directory.as_deref())?;
        file.text = text;
        if let (Some(directory), Some(name)) = (&directory, path.file_name()) {
            file.path = Some(directory.join(name));
        }
        file.owner = directory.map_or_else(
            || "standard input".to_owned(),
            |directory| owner::name_owner(&directory, path),
        );
        Ok(file)
    }

    /// Converts the file to the [`WantedKeys`] that diff and apply requests send to the cluster.
    pub fn to_wanted(&self) -> WantedKeys {
        let keys = self.keys.iter();
        WantedKeys {
            api: self.api.unwrap_or_default(),
            prefixes: self.prefixes.keys().cloned().collect(),
            keys: keys
                .map(|(key, found)| (key.clone(), found.value.clone().into()))
                .collect(),
            file: self.owner.clone(),
            hook_prefixes: Vec::new(),
        }
    }

    /// Returns the key-value pairs, sorted by key.
    pub fn values(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.keys
            .iter()
            .map(|(key, found)| (key.as_str(), found.value.as_slice()))
    }

    /// Returns a line number and a warning for each included backup file, and for each key or directory
    /// that v2 hides because its name begins with `_`.
    pub fn list_warnings(&self) -> Vec<(usize, String)> {
        if self.api == Some(Api::V3) {
            return self.warnings.clone();
        }

        // Warn only once about a hidden directory, at the line of the first key below it.
        let mut lines = BTreeMap::new();
        for (key, found) in &self.keys {
            if let Some(hidden) = self.find_hidden_path(key) {
                let line = lines.entry(hidden).or_insert(found.position.line);
                *line = found.position.line.min(*line);
            }
        }

        let mut warnings = self.warnings.clone();
        for (path, line) in lines {
            let text = format!(
                "{path} is hidden, because its name begins with _: templates skip it, and apply will not remove it \
                 when it leaves this file; rename it, move it into a `vars` document, or use `api: v3`"
            );
            warnings.push((line, text));
        }
        warnings.sort();
        warnings
    }

    /// Returns the outermost hidden path that contains `key`, such as `/app/_a` for `/app/_a/b`. In
    /// v2, a name that starts with `_` is hidden from listings. Only the names below the keys
    /// file's declared prefix count.
    fn find_hidden_path<'k>(&self, key: &'k str) -> Option<&'k str> {
        let prefix = list_parents(key).find(|path| self.prefixes.contains_key(*path))?;
        list_parents(key).chain([key]).find(|path| {
            path.strip_prefix(prefix)
                .is_some_and(|below| below.contains("/_"))
        })
    }

    /// Returns the file and the line that have `line` of the value of `key`. Without `line`, returns
    /// those that name the key. `path` is the path of the keys file.
    pub fn find_source(
        &self,
        path: &Path,
        key: &str,
        line: Option<usize>,
    ) -> Option<(PathBuf, usize)> {
        Some(match self.sources.get(key).zip(line) {
            Some((ValueSource::Included(name), line)) => (path.with_file_name(name), line),
            Some((ValueSource::Inline(position), _)) => (
                path.to_owned(),
                find_scalar_line(&self.text, *position, line),
            ),
            None => (path.to_owned(), self.find_line(key)?),
        })
    }

    /// Returns the number of the line that defines `key`. If the file does not define `key`,
    /// returns the line that declares a prefix of `key`.
    pub fn find_line(&self, key: &str) -> Option<usize> {
        let of_prefix = || {
            list_parents(key)
                .chain([key])
                .find_map(|prefix| self.prefixes.get(prefix))
        };
        let position = self.keys.get(key).map(|found| &found.position);
        position.or_else(of_prefix).map(|position| position.line)
    }
}

/// Returns the ancestor paths of a key, shortest first: `""`, `/a` and `/a/b` for `/a/b/c`.
pub fn list_parents(key: &str) -> impl Iterator<Item = &str> {
    key.match_indices('/').map(|(end, _)| &key[..end])
}

/// Returns whether a file is JSON, judging by its extension or, failing that, by its first characters.
fn is_json(path: &Path, text: &str) -> bool {
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("json") => true,
        Some("yaml" | "yml") => false,
        _ => text
            .trim_start()
            .strip_prefix('{')
            .is_some_and(|rest| rest.trim_start().starts_with('"')),
    }
}

/// Returns the canonical directory of the keys file at `path`, or `None` for a stream such as a
/// pipe. The paths of `!file` and `!dir` start there.
fn find_directory(path: &Path) -> Option<PathBuf> {
    // Take the parent before resolving symlinks. Otherwise, a keys file that is a symlink could
    // give `!file` access to any directory.
    let directory = std::path::absolute(path)
        .ok()?
        .parent()?
        .canonicalize()
        .ok()?;

    let is_descriptor = directory == Path::new("/dev") || directory.starts_with("/proc");
    if !path.is_file() || is_descriptor {
        return None;
    }
    Some(directory)
}
