//! Commands that the first release applied differently. Their clients have seen the old outcome, so a replay must repeat it.

use oxetcd_store::{Command, Condition, Path, Store};

/// Rewrites `command` so that applying it to `store` has the effect that it had in the first release.
pub(super) fn preserve_outcome(command: &mut Command, store: &Store) {
    // `prevIndex=0` now creates a missing key. With any real condition it still fails.
    if let Command::CompareAndSwap {
        path, condition, ..
    } = command
        && *condition == Condition::default()
        && store.get(path).is_err()
    {
        condition.index = Some(1);
    }
    if let Command::CreateInOrder {
        directory,
        content,
        ttl,
    } = command
        && let Some(path) = name_after_collision(directory, store)
    {
        *command = Command::Create {
            path,
            content: content.clone(),
            ttl: *ttl,
        };
    }
}

/// Returns the in-order key that follows the run of taken names; `None` if the next index is a free name.
fn name_after_collision(directory: &Path, store: &Store) -> Option<Path> {
    let child = |number: u64| directory.child(&format!("{number:020}")).ok();
    let mut number = store.index() + 1;
    let first = child(number)?;
    store.get(&first).ok()?;
    let listing = store
        .get(directory)
        .ok()?
        .with_hidden(true)
        .listing(false, store.clock());
    for taken in listing
        .nodes
        .iter()
        .skip_while(|taken| taken.node.path != first)
    {
        if taken.node.path != child(number)? {
            break;
        }
        number += 1;
    }
    child(number)
}
