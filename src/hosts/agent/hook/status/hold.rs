//! Pauses ("holds") a hook when its cluster is replaced and the new cluster lacks the hook's keys.
//!
//! Reinstalled members form a new, empty cluster. Rendering from it would overwrite production
//! files with defaults. `etcdctl hook accept` releases the hook.

use std::path::{Path, PathBuf};
use std::{fs, io};

use oxetcd_system::host::atomic_file;

use super::notify::Notify;
use crate::hook::status::{self, Hold};

/// The extension of the marker file that `etcdctl hook accept` writes to resume a held hook. The
/// file contains the new cluster's ID.
pub(crate) const ACCEPT: &str = "accept";

#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    #[error("cannot use {0}: {1} (run this as the user of the hooks, on their host)")]
    File(PathBuf, io::Error),
    #[error("no hook {0} is held on this host; see etcdctl hook status")]
    NotHeld(String),
}

impl Hold {
    /// Returns whether an operator has run `etcdctl hook accept` to resume the hook, which was held
    /// because its cluster was replaced. `state` is the path of the hook's state file.
    pub(crate) fn is_accepted(&self, state: &Path) -> bool {
        fs::read_to_string(state.with_extension(ACCEPT)).is_ok_and(|id| id == self.cluster)
    }
}

/// Records in the hook's status whether the hook is held (paused), and logs any change.
///
/// A hook is held if its cluster is replaced by one that lacks the hook's keys. `hold` describes
/// the missing keys, and is `None` if the hook is not held. `state` is the path of the hook's state
/// file.
pub(crate) fn report(hold: Option<&Hold>, name: &str, state: &Path, notify: &Notify) {
    let before = notify.update(name, |status| {
        if hold.is_some() {
            // The hook is held because its cluster was replaced. Clear the store index, which is
            // valid only in the old cluster.
            status.index = None;
        }
        std::mem::replace(&mut status.held, hold.cloned())
    });

    let Some(hold) = hold else {
        // Remove the marker file of `etcdctl hook accept`, which is no longer needed. Ignore
        // errors: the marker names one cluster ID, so it has no effect if the cluster is replaced
        // again.
        let _ = fs::remove_file(state.with_extension(ACCEPT));
        if before.is_some() {
            notify.log(Some(name), "no longer held; following the cluster");
        }
        return;
    };

    notify.mark_started(name);
    if before.as_ref() != Some(hold) {
        let example = hold
            .example
            .as_ref()
            .map(|key| format!(" (first missing key: {key})"));
        notify.log(
            Some(name),
            &format!("held: {}{}", hold.describe(), example.unwrap_or_default()),
        );
    }
}

/// Resumes hooks that are held because a replacement cluster lacks their keys. A marker file in the
/// state `directory` tells each hook to follow the new cluster anyway.
///
/// An empty `names` selects all held hooks. Returns the names of the selected hooks.
pub fn accept_cluster(directory: &Path, names: &[String]) -> Result<Vec<String>, AcceptError> {
    let hooks = status::read_all(directory)
        .map_err(|error| AcceptError::File(directory.to_owned(), error))?;
    let is_held = |name: &str| hooks.get(name).is_some_and(|hook| hook.held.is_some());
    if let Some(name) = names.iter().find(|name| !is_held(name)) {
        return Err(AcceptError::NotHeld(name.clone()));
    }

    let mut accepted = Vec::new();
    for (name, hook) in hooks {
        let is_selected = names.is_empty() || names.contains(&name);
        if is_selected && let Some(hold) = hook.held {
            let path = directory.join(format!("{name}.{ACCEPT}"));
            // Make the file world-readable, because the hooks may run as another user.
            atomic_file::write(&path, hold.cluster.as_bytes(), 0o644)
                .map_err(|error| AcceptError::File(path, error))?;
            accepted.push(name);
        }
    }
    Ok(accepted)
}
