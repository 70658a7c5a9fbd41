//! Decides which events match a v2 watch, and whether the watching client may see them.

use oxetcd_base::access::{Need, Rules, Subject};

use crate::{Event, Path};

/// The target of a v2 watch: a key, and optionally its descendants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interest {
    /// The watched key, which does not have to exist.
    pub path: Path,
    /// Whether changes to the key's descendants also match, except for hidden ones (see `matches`).
    pub recursive: bool,
}

impl Interest {
    /// Returns whether `event` matches this watch, which it does in any of these cases:
    ///
    /// - The event changes the watched key.
    /// - The watch is recursive, and the event changes a descendant. No path component below the
    ///   watched key may be hidden (start with `_`).
    /// - The event removes a directory that contained the watched key.
    pub fn matches(&self, event: &Event) -> bool {
        let path = &event.node.path;
        *path == self.path
            || (self.recursive && path.is_below(&self.path) && !path.is_hidden_from(&self.path))
            || event.removed.binary_search(&self.path).is_ok()
    }

    /// Returns whether `caller` has permission to see `event`, which matches this watch.
    pub fn is_visible_to<'a>(
        &self,
        caller: impl Into<Subject<'a>>,
        rules: &Rules,
        event: &Event,
    ) -> bool {
        let caller: Subject<'_> = caller.into();
        let may_read = |path: &Path| rules.allows(caller, Need::Read, path.text());
        // To see a change to a directory, it is enough to have read access to the keys below it.
        let may_list =
            |path: &Path| may_read(path) || rules.allows_below(caller, Need::Read, path.text());
        // If the directory replaced a file, `may_list` is not enough, because the event would
        // reveal the file's value.
        let before = event.prev_node.as_ref();
        let has_value = before.is_some_and(|before| before.value.is_some());
        // Also check `event.removed`, because the event could have deleted a directory that
        // contained the watched key.
        may_read(&event.node.path)
            || event.node.directory && !has_value && may_list(&event.node.path)
            || event.removed.binary_search(&self.path).is_ok() && may_list(&self.path)
    }
}
