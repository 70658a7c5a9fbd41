//! Prepares the change of each path without touching the path itself.
//!
//! A new directory is built under a temporary name, with its final mode and owner. The paths in it
//! are staged inside, so they never have less protection than at their destinations.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use oxetcd_hookfile::schema::locations::explain_unread;
use oxetcd_hookfile::wanted::{Content, Rendered};
use oxetcd_system::host::atomic_file::{self, Attributes, Chown};

use super::find_difference;
use super::link::{self, NEW_FILE_MODE};
use super::{
    Difference, NEW, NewFile, Operation, WriteError, digest_path, directory, fault_point,
    missing_directory, open, override_attributes, read_extended, to_temporary,
};

/// The staged changes to a set of paths. A directory must be added before the paths in it.
#[derive(Default)]
pub(crate) struct Staging {
    pub(crate) new: Vec<NewFile>,
    /// The temporary path of each new directory.
    directories: BTreeMap<PathBuf, PathBuf>,
    /// The paths that will not be directories.
    leaves: BTreeSet<PathBuf>,
}

impl Staging {
    /// Returns how the disk differs from `path`, or `None` if the path needs no change.
    pub(crate) fn compare(&mut self, path: &Rendered) -> Result<Option<Difference>, WriteError> {
        let is_wanted = path.content != Content::Absent;
        if is_wanted && let Some(reason) = explain_unread(Path::new("/"), &path.dest) {
            return Err(WriteError::new(&path.dest, io::Error::other(reason)));
        }

        let leaf = path
            .dest
            .ancestors()
            .find(|above| self.leaves.contains(*above));
        if let Some(leaf) = leaf
            && is_wanted
        {
            let reason = format!(
                "the hook does not keep {} as a directory; correct `dest`",
                leaf.display()
            );
            return Err(WriteError::new(&path.dest, io::Error::other(reason)));
        }

        let is_unreachable = directory::is_unreachable(&path.dest, |above| {
            self.leaves.contains(above) || self.directories.contains_key(above)
        });
        if path.content != Content::Directory {
            self.leaves.insert(path.dest.clone());
        }

        if is_unreachable {
            return Ok(is_wanted.then_some(Difference::Content));
        }
        find_difference(path)
    }

    /// Stages a path. The caller must sync the result.
    pub(crate) fn add(&mut self, path: &Rendered) -> Result<&mut NewFile, WriteError> {
        let parent = path
            .dest
            .parent()
            .and_then(|parent| self.directories.get(parent));
        let place = match parent {
            Some(parent) => parent.join(path.dest.file_name().unwrap_or_default()),
            None if path
                .dest
                .ancestors()
                .any(|above| self.directories.contains_key(above)) =>
            {
                return Err(WriteError::new(&path.dest, missing_directory(&path.dest)));
            }
            None => path.dest.clone(),
        };

        let new = stage_at(path, place).map_err(|error| WriteError::new(&path.dest, error))?;
        if matches!(new.operation, Operation::PutDirectory) {
            self.directories
                .insert(path.dest.clone(), to_temporary(&new.place, NEW));
        }

        let position = self.new.len();
        self.new.push(new);
        Ok(&mut self.new[position])
    }
}

/// Writes the new file beside the old one, sets its permissions and owner, and syncs it.
pub(crate) fn write_new(path: &Rendered) -> Result<NewFile, WriteError> {
    let mut new =
        stage_at(path, path.dest.clone()).map_err(|error| WriteError::new(&path.dest, error))?;
    new.close()?;
    Ok(new)
}

fn stage_at(path: &Rendered, place: PathBuf) -> io::Result<NewFile> {
    fault_point()?;
    let old = open(&place)?.ok_or_else(|| missing_directory(&path.dest))?;
    let found = fs::symlink_metadata(&*old).ok();
    let temporary = to_temporary(&old, NEW);
    directory::remove_temporary(&temporary)?;

    let mut new = NewFile {
        dest: path.dest.clone(),
        operation: choose_operation(path, found.as_ref()),
        was_directory: found.as_ref().is_some_and(Metadata::is_dir),
        is_disposable: false,
        is_backed_up: found.as_ref().is_some_and(|found| !found.is_dir()),
        old_digest: found.as_ref().map(|found| digest_path(&old, found)),
        link_warning: None,
        unsynced: None,
        place,
        temporary,
        old,
    };

    match &path.content {
        Content::File(bytes) => write_file(path, bytes, found, &mut new)?,
        Content::Link(target) => symlink(target, &new.temporary)?,
        Content::Directory if !new.was_directory => {
            directory::create(&new.temporary, path.mode, path.owner)?;
        }
        Content::Directory | Content::Absent => {}
    }
    Ok(new)
}

fn choose_operation(path: &Rendered, found: Option<&Metadata>) -> Operation {
    match (&path.content, found) {
        (Content::File(_), _) => Operation::PutFile,
        (Content::Link(_), _) => Operation::PutLink,
        (Content::Absent, _) => Operation::Remove,
        (Content::Directory, Some(found)) if found.is_dir() => {
            Operation::Adjust(path.mode, path.owner)
        }
        (Content::Directory, _) => Operation::PutDirectory,
    }
}

fn write_file(
    path: &Rendered,
    bytes: &[u8],
    found: Option<Metadata>,
    new: &mut NewFile,
) -> io::Result<()> {
    let place: &Path = &new.place;
    let (inherited, extended) = match found {
        Some(found) if found.is_symlink() => link::inherit(place),
        Some(found) if found.is_file() => (
            Attributes::from_metadata(&found, Chown::Required),
            read_extended(&new.old)?,
        ),
        Some(_) | None => (Attributes::from_mode(NEW_FILE_MODE), None),
    };
    let attributes = override_attributes(inherited, path.mode, path.owner);

    let (file, _) =
        atomic_file::create_unsynced(&new.temporary, bytes, attributes, extended.as_ref())?;
    new.link_warning = link::warn(place, Some(attributes.mode));
    new.unsynced = Some(file);
    Ok(())
}
