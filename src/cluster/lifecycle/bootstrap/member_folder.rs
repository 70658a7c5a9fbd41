//! Keeps the files of a member with etcd 3's options in the folder `member`, which the scripts of etcd's operators copy,
//! move and delete. A start repeats whatever step a crash has cut short.

use std::fs;
use std::io;
use std::path::Path;

use tracing::{info, warn};

use oxetcd_system::config::layout::{
    ETCD_FOLDER, GUARD_MARKER, INNER_FOLDER, INNER_GUARD, OUTER_GUARD, OWN_FOLDER, RETIRED_FOLDER,
    has_outer_folder, is_guard, remove_stale_entries,
};
use oxetcd_system::config::{Defaults, MemberConfig};
use oxetcd_system::host::{Failure, private_directory};

use super::staged_restore::install_restore;
use super::takeover::retire_record;
use crate::folders::{create_guard, create_link, have_same, open_directory, rename, set_aside};
use crate::migrate::layout;

/// Brings the data directory into its layout, and sets `config.data_dir` to the folder with our files.
///
/// # Errors
///
/// [`Failure`]: the directory is in use, cannot be written, has two stores, or has lost its guard.
pub fn arrange_directory(config: &mut MemberConfig) -> Result<(), Failure> {
    layout::move_flat_files(config)?;
    if config.data_dir == config.data_root {
        return Ok(());
    }

    install_restore(config)?;
    check_guard(&config.data_root)?;
    layout::move_outer_folder(config)?;
    let (root, own) = (&config.data_root, &config.data_dir);
    if *own == root.join(INNER_FOLDER) && has_outer_folder(root) {
        set_copy_aside(root)?;
    }
    layout::set_flat_files_aside(root, own)?;

    if let Some(defaults) = Defaults::recall(own, root) {
        open_directory(own)?;
        let written = defaults.write(own);
        written.map_err(|error| format!("cannot write to {}: {error}", own.display()))?;
    }
    if config.etcd_files.is_none() {
        if !own.exists() {
            open_directory(own)?;
        }
        retire_etcd_files(config);
    }
    Ok(())
}

/// Returns whether the scripts for etcd expect this member's keys in the folder `member`, and they are elsewhere.
pub fn has_keys_outside(config: &MemberConfig) -> bool {
    let root = &config.data_root;
    config.data_dir == root.join(OWN_FOLDER) || config.data_dir == *root && config.is_etcd3
}

/// Fails if the guard is gone while our files are not. A script has then deleted or replaced what it took for
/// etcd's data, so it expects other keys than ours.
fn check_guard(root: &Path) -> Result<(), Failure> {
    let (guard, marker) = (root.join(INNER_GUARD), root.join(GUARD_MARKER));
    if !marker.exists() || is_guard(&guard) {
        return Ok(());
    }

    Err(Failure::Directory(format!(
        "{guard} has been deleted or replaced, but the keys are in {own}, and have not changed. To wipe the member or to use \
         the new files, move {own} out of the data directory. To keep the present keys, delete {marker}",
        guard = guard.display(),
        own = root.join(INNER_FOLDER).display(),
        marker = marker.display()
    )))
}

/// Sets the folder `oxetcd` aside if it only repeats the one in `member`, as after a copy that has followed the link.
///
/// # Errors
///
/// [`Failure::Directory`]: the folders differ. Either may be the present one, because 0.9.0 uses only the outer one.
fn set_copy_aside(root: &Path) -> Result<(), Failure> {
    let (inner, outer) = (root.join(INNER_FOLDER), root.join(OWN_FOLDER));
    // Each start changes this file.
    if have_same("member", &inner, &outer) {
        return set_aside(root, &outer, &inner);
    }

    Err(Failure::Directory(format!(
        "{inner} and {outer} hold different data. Move the one that you do not want out of {root}, and start again. If 0.9.0 \
         has run here last, it has served the keys in {outer}",
        inner = inner.display(),
        outer = outer.display(),
        root = root.display()
    )))
}

/// Moves etcd's files from where etcd and its scripts would take them for the present data.
/// If there are any, call it only once the member serves.
pub fn retire_etcd_files(config: &MemberConfig) {
    let (root, own) = (&config.data_root, &config.data_dir);
    if own == root {
        return;
    }

    let retired = if has_keys_outside(config) {
        remove_member(root)
    } else {
        guard_member(root)
    };

    // A full disk must not keep a member from serving.
    if let Err(error) = retired.and_then(|()| Defaults::remember(own, root)) {
        warn!(path = %root.display(), %error, "cannot keep etcd from starting on outdated files, retrying at the next start");
    }
}

/// Leaves no `member` beside keys that are outside it, because only then does a copy of it fail.
fn remove_member(root: &Path) -> io::Result<()> {
    create_guard(&root.join(OUTER_GUARD))?;

    let member = root.join(ETCD_FOLDER);
    if !member.exists() || fs::remove_dir(&member).is_ok() {
        return Ok(());
    }
    let retired = root.join(RETIRED_FOLDER);
    if retired.exists() {
        add_time_to_name(&retired)?;
    }
    rename(&member, &retired)?;
    log_retired(&retired);
    Ok(())
}

/// Makes the folder `member`, which has our files, useless for etcd.
fn guard_member(root: &Path) -> io::Result<()> {
    let member = root.join(ETCD_FOLDER);
    private_directory::create(&member)?;
    create_link(INNER_FOLDER, &root.join(OWN_FOLDER))?;
    move_etcd_files(&member)?;
    retire_record(&root.join(INNER_FOLDER))?;
    create_guard(&root.join(INNER_GUARD))?;
    create_guard(&root.join(GUARD_MARKER))?;

    // Undo `remove_member`, if the keys have been outside.
    let (outside, inside) = (root.join(RETIRED_FOLDER), member.join(RETIRED_FOLDER));
    if outside.is_dir() && !inside.exists() {
        rename(&outside, &inside)?;
    }
    remove_stale_entries(root).map(drop)
}

fn move_etcd_files(member: &Path) -> io::Result<()> {
    if !member.join("snap").is_dir() {
        return Ok(());
    }

    let retired = member.join(RETIRED_FOLDER);
    if retired.join("snap").exists() {
        add_time_to_name(&retired)?;
    }
    private_directory::create(&retired)?;

    // Only `snap` must make room for the guard, so the log may stay on a disk of its own.
    let _ = rename(&member.join("wal"), &retired.join("wal"));
    rename(&member.join("snap"), &retired.join("snap"))?;
    log_retired(&retired);
    Ok(())
}

/// Renames the originals that an operator has left in `retired` when copying them back for etcd.
fn add_time_to_name(retired: &Path) -> io::Result<()> {
    let now = jiff::Timestamp::now().as_second();
    rename(retired, &retired.with_extension(now.to_string()))
}

fn log_retired(retired: &Path) {
    info!(path = %retired.display(), "etcd's files moved; they are needed only for the way back");
}
