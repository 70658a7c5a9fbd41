//! Moves the files of a member with etcd 3's options into the folder `member`, from the two places where releases up to 0.9.0
//! have them. A start repeats whatever step a crash has cut short.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use tracing::{info, warn};

use oxetcd_replication::wal::DataDir;
use oxetcd_replication::wal::data_dir::notes::TAKEOVER_FILE;
use oxetcd_system::config::layout::{
    ETCD_FOLDER, INNER_FOLDER, OWN_FOLDER, REPLACED_PREFIX, remove_stale_entries,
};
use oxetcd_system::config::{Defaults, MemberConfig, is_of_earlier_release};
use oxetcd_system::host::atomic_file::sync_directory_of;
use oxetcd_system::host::{Failure, private_directory};

use crate::folders::{
    cannot_move, create_guard, create_link, open_directory, rename, rename_replaced,
};

/// The folder `member` while it is prepared.
const NEXT_FOLDER: &str = "member.partial";

/// Moves the files that lie directly in the data directory, if the member has etcd 3's options. An empty directory gets its
/// folder `member` in the same way.
///
/// # Errors
///
/// [`Failure`]: the directory is in use, or cannot be written.
pub(crate) fn move_flat_files(config: &mut MemberConfig) -> Result<(), Failure> {
    let root = &config.data_root;
    if config.data_dir != *root {
        return Ok(());
    }

    let is_wiped = remove_leftovers(root)?;
    if !config.is_etcd3 || config.proxy.is_some() {
        return Ok(());
    }
    if is_of_earlier_release(root) {
        warn_of_outside(root, "the file etcd3-options is missing");
        return Ok(());
    }

    // The operator's files beside a deleted `member` are no sign of a wrong directory.
    let locked = (!is_wiped).then(|| open_directory(root)).transpose()?;
    if let Err(error) = nest(root) {
        warn_of_outside(root, error);
    }
    drop(locked);

    let inner = root.join(INNER_FOLDER);
    if inner.is_dir() {
        config.data_dir = inner;
    } else {
        remove_leftovers(root)?;
    }
    Ok(())
}

/// Moves the folder `oxetcd` of a restore. That of a switch stays, because the guide of 0.9.0 tells the operator to delete
/// `member` after a switch.
///
/// # Errors
///
/// [`Failure`]: the folder is in use.
pub(crate) fn move_outer_folder(config: &mut MemberConfig) -> Result<(), Failure> {
    let root = &config.data_root;
    let outer = root.join(OWN_FOLDER);
    if config.data_dir != outer {
        return Ok(());
    }
    if config.etcd_files.is_some() || outer.join(TAKEOVER_FILE).exists() {
        warn_of_outside(root, "an earlier release has switched this host from etcd");
        return Ok(());
    }

    let _lock = DataDir::lock(&outer)?;
    if let Err(error) = move_into_member(root) {
        warn_of_outside(root, error);
    }
    if !outer.exists() {
        config.data_dir = root.join(INNER_FOLDER);
    }
    Ok(())
}

fn warn_of_outside(root: &Path, reason: impl std::fmt::Display) {
    warn!(path = %root.display(), %reason, "the keys stay outside the folder 'member'");
}

/// Gives the files that lie directly in `root` a second name in a new `member`, which one rename then puts in force.
fn nest(root: &Path) -> io::Result<()> {
    let names = DataDir::list_own(root)?;
    check_movable(root, &names)?;

    let next = root.join(NEXT_FOLDER);
    let own = next.join(OWN_FOLDER);
    link_files(root, &names, &own)?;
    Defaults::keep(&own)?;
    create_guard(&next.join("snap"))?;
    sync_directory_of(&own)?;
    create_link(INNER_FOLDER, &root.join(OWN_FOLDER))?;

    // Until the rename, the copy of this file stands for it.
    let member = root.join(ETCD_FOLDER);
    if member.is_file() {
        fs::remove_file(&member)?;
        info!(path = %root.join(INNER_FOLDER).display(), "data moved into the folder 'member'");
    }
    rename(&next, &member)
}

/// Fails if an entry of `folder` is a link or a mount, which a move would break.
fn check_movable(folder: &Path, names: &[impl AsRef<str>]) -> io::Result<()> {
    let device = fs::metadata(folder)?.dev();
    for name in names.iter().map(AsRef::as_ref) {
        let metadata = fs::symlink_metadata(folder.join(name))?;
        // On overlayfs, each file reports the device of its layer.
        if metadata.is_symlink() || metadata.is_dir() && metadata.dev() != device {
            return Err(io::Error::other(format!("{name} is a link or a mount")));
        }
    }
    Ok(())
}

/// Removes what an interrupted [`nest`] or a wipe has left in `root`. Returns whether it was a wipe.
fn remove_leftovers(root: &Path) -> Result<bool, Failure> {
    let has_own_files = root.join("lock").exists();
    let next = root.join(NEXT_FOLDER);
    if next.is_dir() {
        let _lock = DataDir::lock_unchecked(root)?;
        fs::remove_dir_all(&next).map_err(cannot_move(&next))?;
    }

    let had_entries = remove_stale_entries(root).map_err(cannot_move(root))?;
    Ok(had_entries && !has_own_files)
}

fn link_files(from: &Path, names: &[impl AsRef<Path>], to: &Path) -> io::Result<()> {
    private_directory::create(to)?;
    for name in names {
        let (source, target) = (from.join(name), to.join(name));
        if source.is_dir() {
            let entries = fs::read_dir(&source)?.map(|entry| Ok(PathBuf::from(entry?.file_name())));
            link_files(&source, &entries.collect::<io::Result<Vec<_>>>()?, &target)?;
        } else if fs::hard_link(&source, &target).is_err() {
            fs::copy(&source, &target)?;
            File::open(&target)?.sync_all()?;
        }
    }
    File::open(to)?.sync_all()
}

/// Moves our files out of `root` itself, where they would come back to life once `live` is deleted.
pub(crate) fn set_flat_files_aside(root: &Path, live: &Path) -> Result<(), Failure> {
    let partial = root.join(format!("{REPLACED_PREFIX}partial"));
    if !root.join("lock").is_file() && !partial.is_dir() {
        return Ok(());
    }

    let holder = if root.join("lock").is_file() {
        root
    } else {
        &partial
    };
    let _lock = DataDir::lock_unchecked(holder)?;
    let move_all = || {
        private_directory::create(&partial)?;
        for name in DataDir::list_own(root)? {
            match fs::rename(root.join(&name), partial.join(&name)) {
                // A log that is left on a disk of its own starts no member.
                Err(error) if error.kind() == ErrorKind::ResourceBusy => {}
                moved => moved?,
            }
        }
        rename_replaced(root, &partial, live)
    };
    if let Err(error) = move_all() {
        warn!(path = %root.display(), %error, "cannot set earlier data aside, retrying at the next start");
    }
    Ok(())
}

/// Moves the folder `oxetcd` of an earlier release's restore into `member`.
fn move_into_member(root: &Path) -> io::Result<()> {
    let (inner, outer) = (root.join(INNER_FOLDER), root.join(OWN_FOLDER));
    check_movable(root, &[OWN_FOLDER])?;
    check_movable(&outer, &DataDir::list_own(&outer)?)?;

    private_directory::create(&root.join(ETCD_FOLDER))?;
    rename(&outer, &inner)
}
