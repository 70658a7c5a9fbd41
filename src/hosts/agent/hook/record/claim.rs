//! Prevents two hooks from writing the same output file, by means of lock files. The lock files are
//! in the state directory that the hooks share, so they also exclude hooks in other processes.

use std::fs::{self, TryLockError};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::sleep;

use oxetcd_base::util::digest::digest;
use oxetcd_base::util::file_lock::FileLock;
use oxetcd_hookfile::render::ClaimError;

use super::declared::{Declared, find_declaring_hook, is_declared_by_other, replace_declared};
use super::lock_file;
use super::owned::OwnedPaths;
use crate::hook::output::directory::resolve;
use crate::hook::plan::state::StatePlan;
use crate::hook::process::shutdown::Stage;

/// The maximum wait for a file that moves between hooks. Another process may never release it.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(600);

const RELEASE_INTERVAL: Duration = Duration::from_millis(100);

/// Replaces the list of defined hooks. Call this before any of them starts, so that a file that
/// moves between two hooks is not pruned meanwhile.
pub(crate) fn declare(plans: &[&StatePlan]) {
    let mut declared = Vec::new();
    for plan in plans {
        let files = plan.files.iter().zip(OwnedPaths::resolve_dests(plan));
        declared.extend(files.map(|(file, resolved)| Declared {
            hook: plan.name.clone(),
            state: plan.state.clone(),
            resolved,
            is_tree: file.is_tree(),
        }));
    }
    replace_declared(declared);
}

/// Refuses a path in a copied tree that another hook writes. Only the tree's root has a lock.
pub(crate) fn check_tree_path(plan: &StatePlan, dest: &Path) -> Result<(), ClaimError> {
    let is_in_tree = plan.find_item(dest).is_some_and(|item| item.dest != dest);
    if is_in_tree && let Some(hook) = find_declaring_hook(&plan.state, &resolve(dest)) {
        return Err(ClaimError::Taken(dest.to_owned(), hook));
    }
    Ok(())
}

/// Takes an exclusive lock for each output file. If one lock fails, none is kept. Dropping the
/// returned guards releases the locks.
pub(crate) fn claim(plan: &StatePlan) -> Result<Vec<FileLock>, ClaimError> {
    let claims = OwnedPaths::resolve_dests(plan).into_iter().map(|dest| {
        let path = to_lock_path(plan, &dest);
        match lock(&path, &plan.name) {
            Ok(file) => Ok(file),
            Err(TryLockError::WouldBlock) => Err(ClaimError::Taken(
                dest,
                fs::read_to_string(path).unwrap_or_default(),
            )),
            Err(TryLockError::Error(error)) => Err(ClaimError::Lock(path, error)),
        }
    });
    claims.collect()
}

/// Waits for the files that a change moves to a site's service. The former version of another
/// service keeps their locks until its turn has ended.
pub(in crate::hook) async fn wait_for_release(plan: &StatePlan, stage: &watch::Receiver<Stage>) {
    if !plan.is_service() || !plan.is_from_change {
        return;
    }

    let deadline = Instant::now() + RELEASE_TIMEOUT;
    for dest in OwnedPaths::resolve_dests(plan) {
        while is_moving(plan, &dest)
            && *stage.borrow() == Stage::Running
            && Instant::now() < deadline
        {
            sleep(RELEASE_INTERVAL).await;
        }
    }
}

/// Returns whether `resolved` is locked, although no other hook is defined to write it.
fn is_moving(plan: &StatePlan, resolved: &Path) -> bool {
    let path = to_lock_path(plan, resolved);
    if !matches!(lock_file::lock(&path), Err(TryLockError::WouldBlock)) {
        return false;
    }

    !is_declared_by_other(&plan.state, resolved)
}

pub(super) fn to_lock_path(plan: &StatePlan, dest: &Path) -> PathBuf {
    let name = digest([dest.as_os_str().as_encoded_bytes()]);
    plan.state.with_file_name(format!(".{name}.claim"))
}

fn lock(path: &Path, hook: &str) -> Result<FileLock, TryLockError> {
    let held = lock_file::lock(path)?;
    let mut file = held.file();
    // Write the hook's name into the lock file, so that other hooks can tell who holds the lock.
    // Ignore an error, because locking does not depend on the name.
    let _ = file
        .set_len(0)
        .and_then(|()| file.write_all(hook.as_bytes()));
    Ok(held)
}
