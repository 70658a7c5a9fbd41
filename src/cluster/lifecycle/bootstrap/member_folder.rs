//! Keeps the files of a member with etcd 3's options in the folder `member`, which the scripts of etcd's operators copy,
//! move and delete. A start repeats whatever step a crash has cut short.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use tracing::{info, warn};

use oxetcd_replication::wal::DataDir;
use oxetcd_replication::wal::data_dir::notes::TAKEOVER_FILE;
use oxetcd_system::config::layout::{
    ETCD_FOLDER, GUARD, INNER_FOLDER, LINK_TO_OUTER, OWN_FOLDER, REPLACED_PREFIX, is_link_to,
};
use oxetcd_system::config::{Defaults, MemberConfig, is_of_earlier_release};
use oxetcd_system::host::Failure;
use oxetcd_system::host::atomic_file::sync_directory_of;

use super::folders::{
    cannot_move, create_folder, create_link, guard, rename, rename_replaced, set_aside,
};
use super::open_directory;
use super::staged_restore::install_restore;

/// The folder `member` while it is prepared.
const NEXT_FOLDER: &str = "member.partial";

/// The folder in `member` that has etcd's files once oxetcd serves.
const RETIRED_FOLDER: &str = "before-switch";

/// Brings the data directory into its layout, and sets `config.data_dir` to the folder with our files.
///
/// # Errors
///
/// [`Failure`]: the directory is in use or cannot be written, or its folder `member` leads to no data.
pub fn arrange_directory(config: &mut MemberConfig) -> Result<(), Failure> {
    let root = config.data_root.clone();
    let (inner, outer) = (root.join(INNER_FOLDER), root.join(OWN_FOLDER));

    if config.data_dir == root {
        let is_wiped = is_link_to(&outer, INNER_FOLDER) && !root.join("lock").exists();
        remove_unfinished(&root)?;
        if !config.is_etcd3 || config.proxy.is_some() || is_of_earlier_release(&root) {
            return Ok(());
        }

        // The operator's files beside a deleted `member` are no sign of a wrong directory.
        let locked = (!is_wiped).then(|| open_directory(&root)).transpose()?;
        if let Err(error) = nest(&root) {
            warn_of_outside(&root, &error);
        }
        drop(locked);
        if !inner.is_dir() {
            return remove_unfinished(&root);
        }
        config.data_dir.clone_from(&inner);
    }
    install_restore(config)?;

    // The guide of 0.9.0 tells the operator to delete `member` after a switch, so those keys must stay outside.
    let was_switched = config.etcd_files.is_some() || outer.join(TAKEOVER_FILE).exists();
    if config.data_dir == outer && !was_switched {
        let _lock = DataDir::lock(&outer)?;
        if let Err(error) = move_into_member(&root) {
            warn_of_outside(&root, &error);
        }
        if !outer.exists() {
            config.data_dir.clone_from(&inner);
        }
    }

    if config.data_dir == inner {
        check_link(config)?;
        if outer.is_dir() && !is_link_to(&outer, INNER_FOLDER) {
            set_aside(&root, &outer, &inner)?;
        }
    }
    set_flat_files_aside(&root, &config.data_dir)?;

    if config.etcd_files.is_none() {
        if !config.data_dir.exists() {
            open_directory(&config.data_dir)?;
        }
        retire_etcd_files(config);
    }
    Ok(())
}

fn warn_of_outside(root: &Path, error: &io::Error) {
    warn!(path = %root.display(), %error, "the keys stay outside the folder 'member', so a copy of that folder has none");
}

/// Fails if `member` is a copy from a time when the keys were outside.
fn check_link(config: &MemberConfig) -> Result<(), Failure> {
    let (root, link) = (&config.data_root, &config.data_dir);
    if !is_link_to(link, LINK_TO_OUTER) {
        return Ok(());
    }
    // An operator who has put etcd's files back, and moved ours away, wants to switch again.
    if config.etcd_files.is_some() {
        return fs::remove_file(link).map_err(cannot_move(link));
    }

    Err(Failure::Directory(format!(
        "{root}/member has no keys, because they were in {root}/oxetcd, which is gone. If a restore has replaced them, they \
         are in a folder {root}/{REPLACED_PREFIX}TIME: move it to {root}/{INNER_FOLDER}, in place of that link. To start \
         without them, remove {root}/member",
        root = root.display()
    )))
}

/// Moves etcd's files from where etcd and its scripts would take them for the present data.
/// If there are any, call it only once the member serves.
pub fn retire_etcd_files(config: &MemberConfig) {
    let root = &config.data_root;
    if config.data_dir == *root {
        return;
    }

    let is_outside = config.data_dir == root.join(OWN_FOLDER);
    let retire = || {
        create_folder(&root.join(ETCD_FOLDER))?;
        if is_outside {
            create_link(LINK_TO_OUTER, &root.join(INNER_FOLDER))?;
        } else {
            create_link(INNER_FOLDER, &root.join(OWN_FOLDER))?;
        }
        move_etcd_files(&root.join(ETCD_FOLDER))?;
        guard(root)
    };

    // A full disk must not keep a member from serving.
    if let Err(error) = retire() {
        warn!(path = %root.display(), %error, "cannot keep etcd from starting on outdated files, retrying at the next start");
    }
}

/// Gives the files that lie directly in `root` a second name in a new `member`, which one rename then puts in force.
fn nest(root: &Path) -> io::Result<()> {
    let names = DataDir::list_own(root)?;
    check_movable(root, &names)?;

    let next = root.join(NEXT_FOLDER);
    let own = next.join(OWN_FOLDER);
    link_files(root, &names, &own)?;
    Defaults::keep(&own)?;
    create_link(GUARD, &next.join("snap"))?;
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

/// Removes what an interrupted [`nest`] or a deleted `member` has left in `root`.
fn remove_unfinished(root: &Path) -> Result<(), Failure> {
    let (next, link) = (root.join(NEXT_FOLDER), root.join(OWN_FOLDER));
    if next.is_dir() {
        let _lock = DataDir::lock_unchecked(root)?;
        fs::remove_dir_all(&next).map_err(cannot_move(&next))?;
    }
    if is_link_to(&link, INNER_FOLDER) {
        fs::remove_file(&link).map_err(cannot_move(&link))?;
    }
    Ok(())
}

fn link_files(from: &Path, names: &[impl AsRef<Path>], to: &Path) -> io::Result<()> {
    create_folder(to)?;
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
fn set_flat_files_aside(root: &Path, live: &Path) -> Result<(), Failure> {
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
        create_folder(&partial)?;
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

    create_folder(&root.join(ETCD_FOLDER))?;
    if inner.is_symlink() {
        fs::remove_file(&inner)?;
    }
    rename(&outer, &inner)
}

fn move_etcd_files(member: &Path) -> io::Result<()> {
    if !member.join("snap").is_dir() {
        return Ok(());
    }

    // An operator who has copied the files back for etcd has left the originals here.
    let retired = member.join(RETIRED_FOLDER);
    if retired.join("snap").exists() {
        let now = jiff::Timestamp::now().as_second();
        rename(&retired, &retired.with_extension(now.to_string()))?;
    }
    create_folder(&retired)?;

    // Only `snap` must make room for the guard, so the log may stay on a disk of its own.
    let _ = rename(&member.join("wal"), &retired.join("wal"));
    rename(&member.join("snap"), &retired.join("snap"))?;
    info!(path = %retired.display(), "etcd's files moved; they are needed only for the way back");
    Ok(())
}
