//! Knows which hook of this process is defined to write a path.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use oxetcd_base::util::mutex::lock;

/// The destinations of all hooks of this process, including those that hold no locks yet.
static DECLARED: Mutex<BTreeMap<PathBuf, Vec<Declared>>> = Mutex::new(BTreeMap::new());

pub(super) struct Declared {
    pub(super) hook: String,
    pub(super) state: PathBuf,
    pub(super) resolved: PathBuf,
    pub(super) is_tree: bool,
}

pub(super) fn replace_declared(declared: Vec<Declared>) {
    let mut by_path = BTreeMap::<_, Vec<_>>::new();
    for item in declared {
        by_path.entry(item.resolved.clone()).or_default().push(item);
    }
    *lock(&DECLARED) = by_path;
}

/// Returns the hook that has `resolved` as a destination or in a copied tree, unless that is the
/// hook with the state file `state`. Of nested destinations, the innermost counts.
pub(crate) fn find_declaring_hook(state: &Path, resolved: &Path) -> Option<String> {
    find_declared_item(state, resolved).map(|(hook, _)| hook)
}

/// Does the same as [`find_declaring_hook`], and also returns the resolved `dest` of the item.
pub(crate) fn find_declared_item(state: &Path, resolved: &Path) -> Option<(String, PathBuf)> {
    let declared = lock(&DECLARED);
    let innermost = resolved
        .ancestors()
        .filter_map(|above| declared.get(above))
        .flatten()
        .filter(|item| item.resolved == resolved || item.is_tree)
        .max_by_key(|item| (item.resolved.as_os_str().len(), item.state == state))?;
    (innermost.state != state).then(|| (innermost.hook.clone(), innermost.resolved.clone()))
}

/// Returns whether `resolved` is a destination of another hook than that with the state file `state`.
pub(super) fn is_declared_by_other(state: &Path, resolved: &Path) -> bool {
    let declared = lock(&DECLARED);
    let mut items = declared.get(resolved).into_iter().flatten();
    items.any(|item| item.state != state)
}
