//! Compares a working tree with its commit, including what `git status` leaves out.

use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::index::{EXECUTABLE, Entry, LINK, SUBMODULE};
use super::repository::{GitError, Repository, split_records, to_path};

/// A file, or a directory with all its files, that is not as the commit has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub path: PathBuf,
    pub kind: DifferenceKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DifferenceKind {
    /// The user has added, changed or deleted the path.
    Edited,
    /// The path exists, but git ignores it.
    Ignored,
    /// The path is tracked, but a sparse checkout or the skip-worktree bit leaves it out.
    Skipped,
    /// The path is a link, but git has written it as a plain file, because `core.symlinks` is off.
    FlattenedLink,
    /// The path is a submodule that is not checked out.
    MissingSubmodule,
    /// The path is a submodule that has checked out another commit than the recorded one.
    MovedSubmodule,
    /// The path needs this filter, without which git has written the content as it is stored.
    UnconfiguredFilter(String),
}

impl Repository {
    /// Returns the differences in, below and above the canonical paths `scope`, also inside submodules.
    pub fn compare(&self, scope: &[PathBuf]) -> Result<Vec<Difference>, GitError> {
        let mut entries = self.read_index()?;
        entries.retain(|entry| scope.iter().any(|path| overlap(path, &entry.path)));

        // Name the submodules too, because a path inside a submodule does not select it.
        let submodules = entries.iter().filter(|entry| entry.mode == SUBMODULE);
        let selected = scope.iter().chain(submodules.map(|entry| &entry.path));
        let mut differences = self.read_status(selected)?;

        for entry in &entries {
            if let Some(submodule) = entry.to_submodule() {
                differences.extend(submodule.compare(scope)?);
            }
            if let Some(kind) = self.inspect(entry)? {
                let path = entry.path.clone();
                differences.push(Difference { path, kind });
            }
        }

        for (filter, paths) in self.find_unconfigured_filters(&entries)? {
            for path in paths {
                let kind = DifferenceKind::UnconfiguredFilter(filter.clone());
                differences.push(Difference { path, kind });
            }
        }
        Ok(differences)
    }

    /// Returns the edited and the ignored paths that `git status` reports for `scope`.
    fn read_status<'p>(
        &self,
        scope: impl Iterator<Item = &'p PathBuf>,
    ) -> Result<Vec<Difference>, GitError> {
        // Override each setting that could hide a difference.
        let options = [
            "-c",
            "core.fileMode=true",
            "status",
            "--porcelain",
            "-z",
            "--no-renames",
            "--untracked-files=normal",
            "--ignored=matching",
            "--ignore-submodules=dirty",
            "--",
        ];
        let mut arguments = Vec::from(options.map(PathBuf::from));
        for path in scope.filter(|path| overlap(path, &self.root)) {
            let below = path.strip_prefix(&self.root).unwrap_or(Path::new(""));
            arguments.push(Path::new(".").join(below));
        }

        // A record is `XY PATH`.
        let status = self.run(arguments)?;
        let to_difference = |record: &[u8]| Difference {
            path: self.root.join(to_path(record.get(3..).unwrap_or_default())),
            kind: if record.starts_with(b"!!") {
                DifferenceKind::Ignored
            } else {
                DifferenceKind::Edited
            },
        };
        Ok(split_records(&status).map(to_difference).collect())
    }

    /// Returns the difference of a tracked path that `git status` omits, or reports as an ordinary edit.
    fn inspect(&self, entry: &Entry) -> Result<Option<DifferenceKind>, GitError> {
        let metadata = entry.path.symlink_metadata().ok();
        if entry.is_skipped && metadata.is_none() {
            return Ok(Some(DifferenceKind::Skipped));
        }

        if entry.mode == SUBMODULE {
            let Some(submodule) = entry.to_submodule() else {
                return Ok(Some(DifferenceKind::MissingSubmodule));
            };
            let has_moved = submodule.read_head()?.as_ref() != Some(&entry.id);
            return Ok(has_moved.then_some(DifferenceKind::MovedSubmodule));
        }

        let is_plain_file = metadata.is_some_and(|metadata| metadata.is_file());
        if entry.mode == LINK && is_plain_file {
            let setting = self.ask(&["config", "--bool", "core.symlinks"])?;
            if setting.as_deref() == Some("false") {
                return Ok(Some(DifferenceKind::FlattenedLink));
            }
        }

        let is_hidden_from_status = entry.is_skipped || entry.is_assumed_unchanged;
        if is_hidden_from_status && !self.is_unchanged(entry)? {
            return Ok(Some(DifferenceKind::Edited));
        }
        Ok(None)
    }

    /// Returns whether a file or a link has the content and the mode of its entry.
    fn is_unchanged(&self, entry: &Entry) -> Result<bool, GitError> {
        if entry.mode == LINK {
            let target = to_path(&self.run(["cat-file", "blob", entry.id.as_str()])?);
            return Ok(entry.path.read_link().is_ok_and(|found| found == target));
        }

        let has_mode = entry.path.symlink_metadata().is_ok_and(|metadata| {
            let is_executable = metadata.permissions().mode() & 0o100 != 0;
            metadata.is_file() && is_executable == (entry.mode == EXECUTABLE)
        });
        if !has_mode {
            return Ok(false);
        }

        let id = self.run([OsStr::new("hash-object"), entry.path.as_os_str()])?;
        Ok(id.trim_ascii_end() == entry.id.as_bytes())
    }
}

/// Returns whether the paths are equal, or one contains the other.
fn overlap(left: &Path, right: &Path) -> bool {
    left.starts_with(right) || right.starts_with(left)
}
