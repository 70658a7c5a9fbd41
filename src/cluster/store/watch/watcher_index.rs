//! Indexes the active v2 watchers by key, so that delivering an event does not have to test every
//! watcher.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use crate::{Event, Interest, Path};

/// The active watchers, indexed by key. `T` is the handle through which a watcher is notified.
///
/// Watchers and their ids are local to a member, and are not replicated. The caller must limit the
/// number of watchers.
#[derive(Debug)]
pub struct WatcherIndex<T> {
    watchers: BTreeMap<Arc<str>, BTreeMap<u64, Watcher<T>>>,
    count: usize,
}

#[derive(Debug)]
struct Watcher<T> {
    recursive: bool,
    since: u64,
    subscriber: T,
}

impl<T> Default for WatcherIndex<T> {
    fn default() -> Self {
        Self {
            watchers: BTreeMap::new(),
            count: 0,
        }
    }
}

impl<T> WatcherIndex<T> {
    /// Adds a watcher for events at or after index `since` (0 for all events). Replaces any watcher
    /// with the same key and `id`.
    pub fn add(&mut self, id: u64, interest: &Interest, since: u64, subscriber: T) {
        let watcher = Watcher {
            recursive: interest.recursive,
            since,
            subscriber,
        };
        let here = self.watchers.entry(interest.path.shared_text());
        self.count += usize::from(here.or_default().insert(id, watcher).is_none());
    }

    /// Removes the watcher of `path` with this `id`, if it exists.
    pub fn remove(&mut self, id: u64, path: &Path) {
        self.shrink(path.text(), |here| drop(here.remove(&id)));
    }

    /// Returns the number of watchers across all keys.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Returns whether no key has a watcher on this member.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the notification handle of every watcher.
    pub fn subscribers(&self) -> impl Iterator<Item = &T> {
        let watchers = self.watchers.values().flat_map(BTreeMap::values);
        watchers.map(|watcher| &watcher.subscriber)
    }

    /// Calls `ends` once for each watcher that matches `event` (see [`Interest::matches`]). If
    /// `ends` returns true, the watcher is removed. Returns the handles of the removed watchers.
    pub fn extract_matches(&mut self, event: &Event, mut ends: impl FnMut(&T) -> bool) -> Vec<T> {
        let mut ended = Vec::new();
        if self.is_empty() {
            return ended;
        }
        let removed = self.find_removed(event);
        let key = &event.node.path;
        let changed = [key].into_iter().chain(&removed);
        let changed = changed.map(|path| (path.text(), true));
        for (text, is_changed) in changed.chain(visible_from(key).map(|text| (text, false))) {
            self.shrink(text, |here| {
                let extracted = here.extract_if(.., |_, watcher| {
                    (is_changed || watcher.recursive)
                        && event.index() >= watcher.since
                        && ends(&watcher.subscriber)
                });
                ended.extend(extracted.map(|(_, watcher)| watcher.subscriber));
            });
        }
        ended
    }

    fn shrink(&mut self, key: &str, remove: impl FnOnce(&mut BTreeMap<u64, Watcher<T>>)) {
        let Some(here) = self.watchers.get_mut(key) else {
            return;
        };
        let before = here.len();
        remove(here);
        self.count -= before - here.len();
        if here.is_empty() {
            self.watchers.remove(key);
        }
    }

    /// Returns the watched keys inside the directory that `event` removed, if any.
    fn find_removed(&self, event: &Event) -> Vec<Path> {
        if event.removed.is_empty() {
            return Vec::new();
        }
        let prefix = event.node.path.prefix();
        let from = format!("{prefix}/");
        let to = format!("{prefix}0");
        let range = (Included(from.as_str()), Excluded(to.as_str()));
        let below = self.watchers.range::<str, _>(range);
        below
            .filter_map(|(text, _)| Path::parse(text).ok())
            .filter(|path| event.removed.binary_search(path).is_ok())
            .collect()
    }
}

/// Returns the ancestor directories on which a recursive watch sees changes to `key`, nearest
/// first.
///
/// A name that starts with `_` is hidden from the directories above it. For example, `/a/_b/c` is
/// visible from `/a/_b`, but not from `/a` or `/`.
fn visible_from(key: &Path) -> impl Iterator<Item = &str> {
    let text = key.prefix();
    text.rmatch_indices('/')
        .take_while(|&(slash, _)| !text[slash..].starts_with("/_"))
        .map(|(slash, _)| &text[..slash.max(1)])
}
