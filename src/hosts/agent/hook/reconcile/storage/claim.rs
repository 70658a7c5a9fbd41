//! Prevents two hooks from writing the same output file, by means of lock files. The lock files are
//! in the state directory that the hooks share, so they also exclude hooks in other processes.

use std::fs::{self, TryLockError};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::sleep;

use oxetcd_base::util::digest::digest;
use oxetcd_base::util::file_lock::FileLock;
use oxetcd_hookfile::render::ClaimError;

use crate::hook::lock_file;
use crate::hook::reconcile::output::directory::resolve;
use crate::hook::reconcile::plan::StatePlan;
use crate::hook::shutdown::Stage;

/// The maximum wait for a file that moves between hooks. Another process may never release it.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(600);

const RELEASE_INTERVAL: Duration = Duration::from_millis(100);

/// The destinations of all hooks of this process, including those that hold no locks yet.
static DECLARED: Mutex<Vec<Declared>> = Mutex::new(Vec::new());

struct Declared {
    hook: String,
    state: PathBuf,
    resolved: PathBuf,
    is_tree: bool,
}

/// Replaces the list of defined hooks. Call this before any of them starts, so that a file that
/// moves between two hooks is not pruned meanwhile.
pub(crate) fn declare(plans: &[&StatePlan]) {
    let mut declared = Vec::new();
    for plan in plans {
        declared.extend(plan.files.iter().map(|file| Declared {
            hook: plan.name.clone(),
            state: plan.state.clone(),
            resolved: resolve(&file.dest),
            is_tree: file.is_tree(),
        }));
    }
    *DECLARED.lock().unwrap_or_else(PoisonError::into_inner) = declared;
}

/// Returns the hook that has `resolved` as a destination or in a copied tree, unless that is the
/// hook with the state file `state`. Of nested destinations, the innermost counts.
pub(crate) fn find_declaring_hook(state: &Path, resolved: &Path) -> Option<String> {
    find_declared_item(state, resolved).map(|(hook, _)| hook)
}

/// Does the same as [`find_declaring_hook`], and also returns the resolved `dest` of the item.
pub(crate) fn find_declared_item(state: &Path, resolved: &Path) -> Option<(String, PathBuf)> {
    let declared = DECLARED.lock().unwrap_or_else(PoisonError::into_inner);
    let innermost = declared
        .iter()
        .filter(|item| {
            item.resolved == resolved || item.is_tree && resolved.starts_with(&item.resolved)
        })
        .max_by_key(|item| (item.resolved.as_os_str().len(), item.state == state))?;
    (innermost.state != state).then(|| (innermost.hook.clone(), innermost.resolved.clone()))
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
    let claims = plan.resolved_dests().into_iter().map(|dest| {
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
    if plan.hook.site.is_none() || !plan.is_from_change {
        return;
    }

    let deadline = Instant::now() + RELEASE_TIMEOUT;
    for dest in plan.resolved_dests() {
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

    let declared = DECLARED.lock().unwrap_or_else(PoisonError::into_inner);
    !declared
        .iter()
        .any(|item| item.resolved == resolved && item.state != plan.state)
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
