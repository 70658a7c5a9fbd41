//! Deletes the state files of hooks that were removed long ago.
//!
//! The files outlast the removal, so that a hook that returns soon, as through an undo, continues where it was.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_system::host::atomic_file::remove_if_exists;

use crate::hook::record::lock_file::{self, Lock};
use crate::hook::record::volatile;
use crate::hook::status::notify::Notify;

/// The time for which the state of a removed hook is kept. It equals that of removed files.
const KEPT_FOR: Duration = Duration::from_hours(14 * 24);

const INTERVAL: Duration = Duration::from_hours(1);

/// The extension of the empty file whose time says when the hook was removed.
const MARKER: &str = "gone";

/// The extensions of the files that keep a hook's state in use: it runs, or has left files on the host.
const IN_USE: [&str; 2] = ["status", "removal"];

/// Starts the time after which the state of the hook `name` is deleted.
pub(super) fn mark_gone(state: &Path, name: &str) -> io::Result<()> {
    File::create(to_path(state, name, MARKER)).map(drop)
}

pub(super) fn mark_present(state: &Path, name: &str) -> io::Result<()> {
    remove_if_exists(&to_path(state, name, MARKER))
}

/// Deletes the expired state in the directory `state`, now and at an interval. Never returns.
pub(super) async fn forget_removed_hooks(state: &Path, notify: &Notify) {
    loop {
        let paths = Vec::from_iter(
            fs::read_dir(state)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path()),
        );
        for name in paths.iter().filter_map(|path| find_expired(path)) {
            let is_in_use = IN_USE.map(|extension| to_path(state, name, extension).exists());
            if !is_in_use.contains(&true)
                && let Err(error) = forget(state, name, &paths)
            {
                notify.log(
                    Some(name),
                    &format!("warning: cannot delete the state of the removed hook: {error}"),
                );
            }
        }
        wait_for_tick(INTERVAL).await;
    }
}

/// Returns the name of the hook, if `path` is a marker whose time is over.
fn find_expired(path: &Path) -> Option<&str> {
    if path.extension()? != MARKER {
        return None;
    }

    let age = path.metadata().ok()?.modified().ok()?.elapsed().ok()?;
    path.file_stem()?.to_str().filter(|_| age >= KEPT_FOR)
}

/// Deletes the files of the hook `name` among `paths`. Does nothing while another process uses them.
fn forget(state: &Path, name: &str, paths: &[PathBuf]) -> io::Result<()> {
    let state_files = ["rendered", "state"].map(|extension| to_path(state, name, extension));
    let [Ok(_rendered), Ok(_events)] = state_files.each_ref().map(|path| Lock::take(path)) else {
        return Ok(());
    };

    volatile::remove(&state_files[0])?;
    let marker = to_path(state, name, MARKER);
    for path in paths.iter().filter(|path| **path != marker) {
        let has_extension =
            |extension: &str| path.extension().is_some_and(|found| found == extension);
        if has_extension("claim") {
            // A claim names its last holder. Lock it first, because another hook may take it at any time.
            if let Ok(_claim) = lock_file::lock(path)
                && fs::read(path)? == name.as_bytes()
            {
                remove_if_exists(path)?;
            }
        } else if path.file_stem().is_some_and(|stem| stem == name)
            && path.extension().is_some()
            && !has_extension("lock")
        {
            remove_if_exists(path)?;
        }
    }

    remove_if_exists(&state.join(format!(".{name}.gate")))?;
    for path in &state_files {
        remove_if_exists(&path.with_added_extension("lock"))?;
    }
    remove_if_exists(&marker)
}

fn to_path(state: &Path, name: &str, extension: &str) -> PathBuf {
    state.join(format!("{name}.{extension}"))
}
