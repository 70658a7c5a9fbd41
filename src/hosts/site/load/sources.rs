//! The files of a site in memory, which are the only input of the compiler.

use std::collections::BTreeMap;

use oxetcd_base::util::ciphertext::is_from_git_crypt;
use oxetcd_base::util::user_file;

use crate::diagnostic::findings::Findings;

/// The default name of the site file.
pub const SITE_FILE: &str = "site.yaml";

pub(crate) const ANSIBLE_CONFIG: &str = "ansible.cfg";

pub(crate) const LOCKED: &str =
    "this file is still encrypted by git-crypt; run git-crypt unlock in the clone";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sources {
    /// The name of the site file to compile. `files` also has the other site files of the directory.
    pub(crate) site_file: String,
    /// The files, by their paths relative to the site's directory.
    pub files: BTreeMap<String, SourceFile>,
    /// The links in the `files/` of the services. `files` has an empty entry for each kept one.
    pub(crate) links: BTreeMap<String, SourceLink>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceFile {
    pub(crate) bytes: Vec<u8>,
    pub(crate) is_executable: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SourceLink {
    pub(crate) target: String,
    pub(crate) is_kept: bool,
}

impl SourceFile {
    /// Decodes the file, with replacement characters if its encoding is invalid.
    pub(crate) fn to_lossy_text(&self) -> String {
        user_file::decode(&self.bytes)
            .unwrap_or_else(|_| String::from_utf8_lossy(&self.bytes).into_owned())
    }
}

impl Sources {
    /// Lists the files whose content counts, which are all but the kept links.
    pub fn list_read_files(&self) -> impl Iterator<Item = &String> {
        let is_kept = |file: &String| self.links.get(file).is_some_and(|link| link.is_kept);
        self.files.keys().filter(move |file| !is_kept(file))
    }

    /// Returns the paths of the files below `directory`, relative to it.
    pub(crate) fn list_below(&self, directory: &str) -> Vec<&str> {
        let prefix = format!("{directory}/");
        let following = self.files.range(prefix.clone()..);
        following
            .map_while(|(path, _)| path.strip_prefix(&prefix))
            .collect()
    }

    /// Lists the content of each text file, and the target of each kept link.
    pub(crate) fn list_texts(&self) -> impl Iterator<Item = String> {
        let texts = self
            .files
            .values()
            .filter_map(|file| user_file::decode(&file.bytes).ok());
        let kept = self.links.values().filter(|link| link.is_kept);
        texts.chain(kept.map(|link| link.target.clone()))
    }

    /// Returns the text of a file of settings, with LF line ends and without a byte order mark.
    pub(crate) fn read_text(&self, file: &str, findings: &mut Findings) -> Option<String> {
        if findings.has_given_up() {
            return None;
        }
        let Some(source) = self.files.get(file) else {
            return findings.reject(file, 1, "the file is missing; create it");
        };
        if is_from_git_crypt(&source.bytes) {
            return findings.reject(file, 1, LOCKED);
        }

        match user_file::read_from(source.bytes.as_slice(), u64::MAX) {
            Ok(text) => Some(text),
            Err(error) => {
                findings.reject(file, find_invalid_line(&source.bytes), error.to_string())
            }
        }
    }
}

/// Returns the first line that is not UTF-8.
pub(crate) fn find_invalid_line(bytes: &[u8]) -> usize {
    let mut lines = bytes.split(|byte| *byte == b'\n');
    lines
        .position(|line| str::from_utf8(line).is_err())
        .unwrap_or(0)
        + 1
}

/// Returns whether an editor, a merge or a file manager has left this file. A change of the rule would add or remove
/// files on hosts.
pub(crate) fn is_leftover(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    let has_ending = |endings: &[&str]| endings.iter().any(|ending| name.ends_with(ending));

    let is_from_emacs = name.starts_with(".#") || (name.starts_with('#') && name.ends_with('#'));
    let is_from_vim = name.starts_with('.') && has_ending(&[".swp", ".swo", ".swn", ".kate-swp"]);
    let is_backup = has_ending(&[
        "~",
        ".bak",
        ".orig",
        ".rej",
        ".save",
        "___jb_tmp___",
        "___jb_old___",
    ]);
    let is_metadata = name.starts_with("._")
        || name.ends_with(":Zone.Identifier")
        || matches!(name, ".DS_Store" | "Thumbs.db" | "desktop.ini" | ".gitkeep");
    is_from_emacs || is_from_vim || is_backup || is_metadata
}

/// Returns whether a file outside `files/` is a leftover, hidden or documentation.
pub(crate) fn is_ignored(path: &str) -> bool {
    let is_aside = |name: &str| name.starts_with('.') || name.starts_with("README");
    is_leftover(path) || path.ends_with(".md") || path.split('/').any(is_aside)
}

pub(crate) fn is_yaml(path: &str) -> bool {
    path.ends_with(".yaml") || path.ends_with(".yml")
}
