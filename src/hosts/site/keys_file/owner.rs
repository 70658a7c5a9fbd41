//! Derives the name under which the cluster records a keys file as the owner of its keys.
//!
//! The name distinguishes repositories, but is the same in every checkout of a repository.

use std::path::{Path, PathBuf};

use oxetcd_base::util::user_file::{self, MIB};
use oxetcd_fleet::history::FILE_BYTES_MAX;

/// Returns the name under which the cluster records a keys file as the owner of its keys. It is
/// `REPOSITORY/PATH` inside a git repository, and `DIRECTORY/FILE` elsewhere.
pub(super) fn name_owner(directory: &Path, path: &Path) -> String {
    let root = find_repository(directory).unwrap_or(directory);

    let mut owner = match name_repository(root) {
        Some(name) => PathBuf::from(name),
        None => PathBuf::from(root.file_name().unwrap_or_default()),
    };
    owner.extend(directory.strip_prefix(root).ok());
    owner.extend(path.file_name());

    let name = owner.to_string_lossy();
    name[name.ceil_char_boundary(name.len().saturating_sub(FILE_BYTES_MAX))..].to_owned()
}

/// Returns the root of the git checkout that contains `directory`.
fn find_repository(directory: &Path) -> Option<&Path> {
    directory
        .ancestors()
        .find(|ancestor| ancestor.join(".git").exists())
}

fn find_git_directory(root: &Path) -> Option<PathBuf> {
    let git = root.join(".git");
    if !git.is_file() {
        return Some(git);
    }

    // Follow the `gitdir:` pointer, because `.git` is a file in worktrees and submodules.
    let pointer = user_file::read(&git, MIB).ok()?;
    Some(root.join(pointer.strip_prefix("gitdir:")?.trim()))
}

/// Returns the repository's name, such as `site` for the origin `https://example.com/ops/site.git`.
/// Without an origin, takes the name from the checkout's path.
fn name_repository(root: &Path) -> Option<String> {
    // Read git's files directly, because CI may not have `git` installed.
    let read = |path: &Path| user_file::read(path, MIB).ok();
    let mut git = find_git_directory(root)?;
    if let Some(common) = read(&git.join("commondir")) {
        git = git.join(common.trim()).canonicalize().ok()?;
    }

    let config = read(&git.join("config"))?;
    // Keep only the last path component, because the URL's user info and query string can contain
    // credentials.
    let url = find_origin(&config).or(git.to_str())?.split('?').next()?;
    let mut names = url
        .rsplit(['/', ':', '@'])
        .map(|name| name.trim_end_matches(".git"));
    names
        .find(|name| !matches!(*name, "" | "."))
        .map(str::to_owned)
}

fn find_origin(config: &str) -> Option<&str> {
    let mut lines = config.lines().map(str::trim);
    lines.find(|line| *line == r#"[remote "origin"]"#)?;
    let mut section = lines.take_while(|line| !line.starts_with('['));
    let url = section.find_map(|line| line.strip_prefix("url")?.trim_start().strip_prefix('='))?;
    Some(url.trim().trim_matches('"'))
}
