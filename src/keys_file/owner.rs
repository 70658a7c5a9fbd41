//! The name under which the cluster records a file. It tells repositories apart, and is the same in each checkout of one.

use std::path::{Path, PathBuf};

use crate::fleet::history::FILE_BYTES_MAX;
use crate::util::user_file::{self, MIB};

/// Returns the name of the git repository and the file's path in it; outside one, the file's last two names.
pub(super) fn name_owner(directory: &Path, path: &Path) -> String {
    let top = directory
        .ancestors()
        .find(|above| above.join(".git").exists());
    let top = top.unwrap_or(directory);
    let mut owner = match name_repository(top) {
        Some(name) => PathBuf::from(name),
        None => PathBuf::from(top.file_name().unwrap_or_default()),
    };
    owner.extend(directory.strip_prefix(top).ok());
    owner.extend(path.file_name());
    let name = owner.to_string_lossy();
    name[name.ceil_char_boundary(name.len().saturating_sub(FILE_BYTES_MAX))..].to_owned()
}

/// Returns the name that `git clone` gives a copy of the checkout's origin, or else of the checkout. CI may lack `git`.
fn name_repository(top: &Path) -> Option<String> {
    let read = |path: &Path| user_file::read(path, MIB).ok();
    let mut git = top.join(".git");
    // Worktrees and submodules have a file there.
    if git.is_file() {
        git = top.join(read(&git)?.strip_prefix("gitdir:")?.trim());
    }
    if let Some(common) = read(&git.join("commondir")) {
        git = git.join(common.trim()).canonicalize().ok()?;
    }
    let config = read(&git.join("config"))?;
    // A URL can have credentials before its host and in its query.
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
