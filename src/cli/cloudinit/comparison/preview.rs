//! Builds a view of a host's files as they would be after a plan, without changing the host.
//!
//! The view is a private directory of symbolic links to the host's files. Only the directories above a planned change
//! are real, so every reader that takes a root directory can read the view.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::paths::{self, HOSTNAME};
use crate::plan::{Plan, Step};

/// A directory in memory, so that the secrets of a document reach no disk.
const MEMORY: &str = "/dev/shm";

pub(super) struct Preview {
    host: PathBuf,
    view: TempDir,
}

impl Preview {
    /// Creates a view of the present files below `host`.
    pub(super) fn new(host: &Path) -> io::Result<Self> {
        let mut builder = tempfile::Builder::new();
        builder
            .prefix("etcd-cloudinit.")
            .permissions(Permissions::from_mode(0o700));
        let view = builder.tempdir_in(MEMORY).or_else(|_| builder.tempdir())?;

        link_entries(host, view.path())?;
        let host = host.to_owned();
        Ok(Self { host, view })
    }

    pub(super) fn root(&self) -> &Path {
        self.view.path()
    }

    pub(super) fn locate(&self, path: &Path) -> PathBuf {
        locate(self.root(), path)
    }

    /// Rewrites the paths in a message as the host's own.
    pub(super) fn to_host_text(&self, text: &str) -> String {
        text.replace(&*self.root().to_string_lossy(), "")
    }

    /// Writes and removes the files of `plan` in the view.
    pub(super) fn apply(&self, plan: &Plan) -> io::Result<()> {
        for step in &plan.steps {
            match step {
                Step::Write(file) => self.write(&file.path, &file.content)?,
                Step::Hostname(name) => self.write(HOSTNAME, name.as_bytes())?,
                Step::Remove { path, .. } => self.remove(path)?,
                Step::Run(_) | Step::Keys(_) | Step::Mask { .. } | Step::Unmask { .. } => {}
            }
        }
        Ok(())
    }

    pub(super) fn remove(&self, path: &str) -> io::Result<()> {
        self.clear(path).map(drop)
    }

    fn write(&self, path: &str, content: &[u8]) -> io::Result<()> {
        File::create_new(self.clear(path)?)?.write_all(content)
    }

    /// Removes a file from the view, and returns its place. No link above that place leads to the host any more.
    fn clear(&self, path: &str) -> io::Result<PathBuf> {
        let mut place = self.root().to_owned();
        let mut original = self.host.clone();

        for name in paths::clean(path).split_terminator('/').skip(1) {
            let is_own_directory = place.symlink_metadata().is_ok_and(|found| found.is_dir());
            if !is_own_directory {
                remove_if_present(&place)?;
                fs::create_dir(&place)?;
                link_entries(&original, &place)?;
            }
            place.push(name);
            original.push(name);
        }

        remove_if_present(&place)?;
        Ok(place)
    }
}

/// Returns the place in `view` of a path of the host. A path within the view stays as it is.
pub(super) fn locate(view: &Path, path: &Path) -> PathBuf {
    if path.starts_with(view) {
        return path.to_owned();
    }
    paths::below(view, &path.to_string_lossy())
}

/// Fills `directory` with links to the entries of `original`. A directory that cannot be listed counts as empty.
fn link_entries(original: &Path, directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(original).into_iter().flatten().flatten() {
        symlink(entry.path(), directory.join(entry.file_name()))?;
    }
    Ok(())
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Notify;

    #[test]
    fn the_view_changes_and_the_host_does_not() {
        let host = tempfile::tempdir().expect("a directory");
        let host = host.path();
        fs::create_dir_all(host.join("etc/deep")).expect("a directory");
        symlink(host.join("etc/deep"), host.join("linked")).expect("a link");
        for name in ["changed", "removed", "same"] {
            fs::write(host.join("etc/deep").join(name), "old").expect("a file");
        }

        let mut plan = Plan::default();
        for path in ["/etc/deep/changed", "/etc/new/file", "/linked/same"] {
            plan.write(path.to_owned(), "new", Notify::Nothing);
        }
        plan.steps.push(Step::Remove {
            path: String::from("/etc/deep/removed"),
            notify: Notify::Nothing,
        });

        let preview = Preview::new(host).expect("a view");
        preview.apply(&plan).expect("the view is writable");
        let read = |root: &Path| {
            ["deep/changed", "deep/removed", "deep/same", "new/file"]
                .map(|path| fs::read_to_string(root.join("etc").join(path)).unwrap_or_default())
        };
        assert_eq!(read(preview.root()), ["new", "", "old", "new"]);

        drop(preview);
        assert_eq!(read(host), ["old", "old", "old", ""]);
    }
}
