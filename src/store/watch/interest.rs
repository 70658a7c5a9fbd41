//! The events that a watcher waits for.

use crate::access::{Need, Rules, Subject};
use crate::store::{Event, Path};

/// The events that a watcher waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interest {
    /// The key; it does not have to exist.
    pub path: Path,
    /// Whether events below the key match too.
    pub recursive: bool,
}

impl Interest {
    /// Whether an event matches: it is an event of the key; or, if `recursive`, of a key below it that is not
    /// hidden from there; or it removed the key together with a directory above.
    pub fn matches(&self, event: &Event) -> bool {
        let path = &event.node.path;
        *path == self.path
            || (self.recursive && path.is_below(&self.path) && !path.is_hidden_from(&self.path))
            || event.removed.binary_search(&self.path).is_ok()
    }

    /// Whether `caller` may see an event that matches. The rights for the keys below a directory are enough for an event of
    /// that directory, unless it replaced a key: then the event has the key's value. A watched key that was removed together
    /// with a directory above is an event of that directory.
    pub(crate) fn is_visible_to<'a>(
        &self,
        caller: impl Into<Subject<'a>>,
        rules: &Rules,
        event: &Event,
    ) -> bool {
        let caller: Subject<'_> = caller.into();
        let may_read = |path: &Path| rules.allows(caller, Need::Read, path.text());
        let may_list =
            |path: &Path| may_read(path) || rules.allows_below(caller, Need::Read, path.text());
        let before = event.prev_node.as_ref();
        let has_value = before.is_some_and(|before| before.value.is_some());
        may_read(&event.node.path)
            || event.node.directory && !has_value && may_list(&event.node.path)
            || event.removed.binary_search(&self.path).is_ok() && may_list(&self.path)
    }
}
