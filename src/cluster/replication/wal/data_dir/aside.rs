//! Sets a member's files aside within its data directory. The directory itself cannot be renamed if the
//! directory above belongs to another user.
//!
//! ```text
//! aside-1/member  aside-1/member.copy  aside-1/key  aside-1/key.copy  aside-1/wal/  aside-1/snap/
//! ```

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use tracing::warn;

use oxetcd_system::host::private_directory;

use super::copy;
use crate::wal::error::StorageError;
use crate::wal::identity::credentials::{KEY_FILE, KEY_FILE_COPY};
use crate::wal::identity::{MEMBER_FILE, MEMBER_FILE_COPY};
use crate::wal::log::segment;
use crate::wal::snapshot;

/// The start of the folders' names; a number follows.
const PREFIX: &str = "aside-";

/// The end of the name of a folder until it has all files. Only such a folder is completed after a crash.
const PARTIAL: &str = ".partial";

/// The files and folders that are set aside after the copies. The member file is last: until then the data directory belongs to the member.
const NAMES: [&str; 6] = [
    segment::FOLDER,
    snapshot::FOLDER,
    KEY_FILE,
    KEY_FILE_COPY,
    MEMBER_FILE_COPY,
    MEMBER_FILE,
];

/// Whether a name in a data directory is that of a folder with files that were set aside.
pub(crate) fn is_aside(name: &str) -> bool {
    number(name.trim_suffix(PARTIAL)).is_some()
}

fn number(name: &str) -> Option<u32> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

/// Set the member's files in `directory` aside durably. Returns the folder with the files. Those that were set aside
/// before are removed then: only the latest are kept, and the latest that have a snapshot.
///
/// # Errors
///
/// [`StorageError::Io`]: the disk failed. [`finish`] completes what was started.
pub(crate) fn set_aside(directory: &Path) -> Result<PathBuf, StorageError> {
    let older = numbers(directory)?;
    let next = older.iter().max().copied().unwrap_or(0).saturating_add(1);
    let partial = directory.join(format!("{PREFIX}{next}{PARTIAL}"));
    DirBuilder::new()
        .mode(0o700)
        .create(&partial)
        .and_then(|()| File::open(directory)?.sync_all())
        .map_err(io_error("create", &partial))?;
    let folder = complete(directory, &partial)?;
    if has_snapshot(&folder) {
        for number in older {
            let old = directory.join(format!("{PREFIX}{number}"));
            if let Err(error) = fs::remove_dir_all(&old) {
                warn!(path = %old.display(), %error, "data that was set aside earlier is not removed");
            }
        }
    }
    Ok(folder)
}

/// Whether there are snapshots in `folder`, a data directory or one with files that were set aside.
pub(crate) fn has_snapshot(folder: &Path) -> bool {
    let snapshots = fs::read_dir(folder.join(snapshot::FOLDER)).into_iter();
    let mut names = snapshots.flatten().flatten().map(|entry| entry.file_name());
    names.any(|name| Path::new(&name).extension() == Some("snap".as_ref()))
}

/// The folders with files that were set aside, the last one first, as far as they can be listed.
pub(crate) fn folders(directory: &Path) -> Vec<PathBuf> {
    let mut numbers = numbers(directory).unwrap_or_default();
    numbers.sort_unstable();
    let numbers = numbers.into_iter().rev();
    numbers
        .map(|number| directory.join(format!("{PREFIX}{number}")))
        .collect()
}

/// Delete the log and the snapshots that were set aside in `folder`, and keep its member and its key.
///
/// # Errors
///
/// [`StorageError::Io`]: the disk failed.
pub(crate) fn remove_data(folder: &Path) -> Result<(), StorageError> {
    for name in [segment::FOLDER, snapshot::FOLDER] {
        let path = folder.join(name);
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed.map_err(io_error("remove", &path))?,
        }
    }
    Ok(())
}

/// The length of the log and of the snapshots in `folder`, in bytes.
pub(crate) fn data_bytes(folder: &Path) -> u64 {
    let files = [segment::FOLDER, snapshot::FOLDER].map(|name| fs::read_dir(folder.join(name)));
    let files = files.into_iter().flatten().flatten().flatten();
    files
        .filter_map(|file| Some(file.metadata().ok()?.len()))
        .sum()
}

/// The numbers of the folders with files that were set aside.
fn numbers(directory: &Path) -> Result<Vec<u32>, StorageError> {
    let read = || -> io::Result<Vec<u32>> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(directory)? {
            numbers.extend(entry?.file_name().to_str().and_then(number));
        }
        Ok(numbers)
    };
    read().map_err(io_error("read", directory))
}

/// Complete what a crash interrupted in `directory`, which contains `names`.
///
/// # Errors
///
/// [`StorageError::Io`]: the disk failed.
pub(crate) fn finish(directory: &Path, names: &[String]) -> Result<(), StorageError> {
    let is_partial = |name: &&String| is_aside(name) && name.ends_with(PARTIAL);
    match names.iter().find(is_partial) {
        Some(name) => complete(directory, &directory.join(name)).map(drop),
        None => Ok(()),
    }
}

/// Move what is left of the member into the folder, and give it its final name.
fn complete(directory: &Path, partial: &Path) -> Result<PathBuf, StorageError> {
    move_into(directory, partial)?;
    let folder = partial.with_extension("");
    fs::rename(partial, &folder)
        .and_then(|()| File::open(directory)?.sync_all())
        .map_err(io_error("rename", partial))?;
    Ok(folder)
}

fn move_into(directory: &Path, folder: &Path) -> Result<(), StorageError> {
    for name in copy::FOLDERS.into_iter().chain(NAMES) {
        // The other moves are durable before the member file is moved.
        let moved = File::open(folder)
            .and_then(|folder| folder.sync_all())
            .and_then(|()| move_path(&directory.join(name), &folder.join(name)));
        match moved {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            moved => moved.map_err(io_error("move", &directory.join(name)))?,
        }
    }
    [folder, directory]
        .into_iter()
        .try_for_each(|folder| File::open(folder)?.sync_all())
        .map_err(io_error("sync", folder))
}

/// Moves a file or a folder. overlayfs cannot rename a folder of a lower layer, such as one in the host's image, so that
/// folder is moved entry by entry. A second call completes a move that a crash has interrupted.
fn move_path(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices && from.is_dir() => {}
        renamed => return renamed,
    }

    private_directory::create(to)?;
    // List the folder first, because reading it while it changes may skip entries.
    for entry in fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()? {
        move_path(&entry.path(), &to.join(entry.file_name()))?;
    }
    File::open(to)?.sync_all()?;
    fs::remove_dir(from)
}

fn io_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StorageError {
    let path = path.display().to_string();
    move |error| StorageError::Io {
        operation,
        path,
        error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::{DataDir, Founding};

    fn member(directory: &Path) -> Option<String> {
        let opened = DataDir::open(directory).expect("ours");
        opened.identity().map(|identity| identity.name.clone())
    }

    #[test]
    fn a_member_is_set_aside_and_another_one_is_created() {
        let folder = tempfile::tempdir().expect("a folder");
        for name in ["first", "second"] {
            let mut directory = DataDir::open(folder.path()).expect("ours");
            assert_eq!(directory.identity(), None);
            directory.found(name, Founding::Alone).expect("founded");
            let aside = directory.set_aside().expect("set aside");
            assert!(aside.starts_with(folder.path()));
            assert_eq!(member(&aside).as_deref(), Some(name));
        }
        assert_eq!(member(folder.path()), None);
    }

    #[test]
    fn an_interrupted_move_is_completed() {
        for moved in 0..NAMES.len() {
            let folder = tempfile::tempdir().expect("a folder");
            let mut directory = DataDir::open(folder.path()).expect("ours");
            directory.found("m", Founding::Alone).expect("founded");
            drop(directory);
            let [partial, aside] =
                ["aside-3.partial", "aside-3"].map(|name| folder.path().join(name));
            fs::create_dir(&partial).expect("made");
            for name in &NAMES[..moved] {
                // There are no snapshots yet.
                let _ = fs::rename(folder.path().join(name), partial.join(name));
            }
            assert_eq!(member(folder.path()), None, "{moved}");
            assert_eq!(member(&aside).as_deref(), Some("m"), "{moved}");
        }
    }

    /// A crash while an older folder is removed leaves a part of it; an operator may make or empty one.
    #[test]
    fn a_folder_that_lacks_files_takes_none_at_a_start() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut directory = DataDir::open(folder.path()).expect("ours");
        directory.found("m", Founding::Alone).expect("founded");
        drop(directory);
        for name in ["aside-1", "aside-7"] {
            fs::create_dir(folder.path().join(name)).expect("made");
        }
        assert_eq!(member(folder.path()).as_deref(), Some("m"));
        let aside = set_aside(folder.path()).expect("set aside");
        assert_eq!(aside, folder.path().join("aside-8"));
    }

    #[test]
    fn the_last_data_with_a_snapshot_is_kept() {
        let folder = tempfile::tempdir().expect("a folder");
        let snapshots = folder.path().join("snap");
        for (has_snapshot, kept) in [(true, 1), (false, 2), (false, 3), (true, 1)] {
            fs::create_dir(&snapshots).expect("made");
            if has_snapshot {
                fs::write(snapshots.join("1-1.snap"), "x").expect("written");
            }
            set_aside(folder.path()).expect("set aside");
            assert_eq!(folders(folder.path()).len(), kept);
        }
        let last = &folders(folder.path())[0];
        assert_eq!((last.ends_with("aside-4"), data_bytes(last)), (true, 1));
        remove_data(last).expect("removed");
        assert!(last.exists() && data_bytes(last) == 0);
    }

    #[test]
    fn other_names_are_not_set_aside() {
        assert!(is_aside("aside-1") && is_aside("aside-1.partial"));
        for name in [
            "aside-",
            "aside-x",
            "aside",
            "xaside-1",
            "aside-.partial",
            "aside-1.x",
        ] {
            assert!(!is_aside(name), "{name}");
        }
    }
}
