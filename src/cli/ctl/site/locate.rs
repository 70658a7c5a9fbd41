//! Finds the site file that a command refers to.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use nix::unistd::geteuid;

use oxetcd_fleet::rollout::advice::quote;
use oxetcd_site::{Diagnostic, find_site_file, is_for_other_program};

use super::credentials::Credentials;
use crate::Exit;
use crate::frame::terminal::diff::to_safe_line;

/// The mode bits of a directory such as `/tmp`: sticky, and writable by all.
const SHARED_DIRECTORY: u32 = 0o1002;

/// Returns the nearest site file in or above the current directory that is not another program's.
pub(super) fn find_enclosing_site() -> Option<PathBuf> {
    let has_login =
        |name: &str| Credentials::locate(name).is_ok_and(|found| found.directory.is_dir());
    let mut files = list_enclosing_files().into_iter();
    files.find(|file| !is_for_other_program(file, has_login))
}

/// Returns the start of a command that reaches the site `file` from the current directory. `written` is a path to it.
pub(super) fn format_program(file: &Path, written: &Path) -> String {
    let enclosing = find_enclosing_site().and_then(|found| found.canonicalize().ok());
    if enclosing == file.canonicalize().ok() {
        "etcdctl".to_owned()
    } else {
        format!("etcdctl --site {}", quote(&written.to_string_lossy()))
    }
}

fn list_enclosing_files() -> Vec<PathBuf> {
    let current = std::env::current_dir().unwrap_or_default();
    let files = current.ancestors().filter_map(find_site_file);
    files.filter(|file| !is_from_stranger(file)).collect()
}

/// Returns whether another user has put `file` into a shared directory. Such a file must not choose
/// the cluster that gets this user's commands and password.
fn is_from_stranger(file: &Path) -> bool {
    let is_shared = file
        .with_file_name(".")
        .metadata()
        .is_ok_and(|directory| (directory.mode() & SHARED_DIRECTORY) == SHARED_DIRECTORY);
    let is_own = file
        .symlink_metadata()
        .is_ok_and(|metadata| metadata.uid() == geteuid().as_raw());
    is_shared && !is_own
}

/// Returns the site file of `--site`, or else the one in or above the current directory.
pub(super) fn require_site(matches: &ArgMatches) -> Result<PathBuf, Exit> {
    if let Some(path) = matches.get_one::<PathBuf>("site") {
        return require_site_at(path);
    }

    // Accept a doubtful file too, so that the command reports the mistakes of a new site.
    let found = find_enclosing_site().or_else(|| list_enclosing_files().into_iter().next());
    found.ok_or_else(|| {
        Exit::usage("found no site.yaml in or above the current directory; pass --site, or create a site with etcdctl init")
    })
}

/// Does the same as [`require_site`] for a command that may also get its site as an `argument`.
pub(super) fn choose_site(
    argument: Option<&PathBuf>,
    matches: &ArgMatches,
) -> Result<PathBuf, Exit> {
    let Some(argument) = argument else {
        return require_site(matches);
    };

    let file = require_site_at(argument)?;
    if let Some(other) = matches.get_one::<PathBuf>("site")
        && require_site_at(other)?.canonicalize().ok() != file.canonicalize().ok()
    {
        return Err(Exit::usage(format!(
            "{} and --site {} are different sites; give only one of them",
            argument.display(),
            other.display()
        )));
    }
    Ok(file)
}

/// Returns whether the `argument` of a command that also takes sites is something else, and therefore a keys file.
pub(super) fn is_keys_file(argument: Option<&PathBuf>) -> bool {
    argument.is_some_and(|path| find_site_file(path).is_none())
}

pub(super) fn require_site_at(path: &Path) -> Result<PathBuf, Exit> {
    find_site_file(path).ok_or_else(|| {
        Exit::usage(format!(
            "{} is neither a site file nor a directory with a site.yaml; for a keys file, use etcdctl diff or apply",
            path.display()
        ))
    })
}

impl From<Vec<Diagnostic>> for Exit {
    fn from(diagnostics: Vec<Diagnostic>) -> Self {
        let mut lines = Vec::from_iter(diagnostics.iter().map(format_diagnostic));

        let mut errors = diagnostics.iter().filter(|found| found.is_error());
        lines.extend(errors.find_map(Diagnostic::describe_exemption));
        Self::plain(1, lines.join("\n"))
    }
}

pub(super) fn format_diagnostic(diagnostic: &Diagnostic) -> String {
    to_safe_line(diagnostic.to_string().as_bytes())
}
