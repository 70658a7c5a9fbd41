//! The live watchers by key, and which of them an event matches.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use crate::store::{Event, Interest, Path};

/// The live watchers, by key, each with a `T` by which it is reached. They are not part of the store: each member has its own,
/// with its own ids. The number is not limited here; the caller limits it.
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
    /// Add watcher `id` for events from index `since` (0 for any). It replaces a watcher with the same key and id.
    pub fn add(&mut self, id: u64, interest: &Interest, since: u64, subscriber: T) {
        let watcher = Watcher {
            recursive: interest.recursive,
            since,
            subscriber,
        };
        let here = self.watchers.entry(interest.path.shared_text());
        self.count += usize::from(here.or_default().insert(id, watcher).is_none());
    }

    /// Remove watcher `id` of `path`, if there is one.
    pub fn remove(&mut self, id: u64, path: &Path) {
        self.shrink(path.text(), |here| drop(here.remove(&id)));
    }

    /// The number of watchers.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether there are no watchers.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the subscribers of all watchers.
    pub(crate) fn subscribers(&self) -> impl Iterator<Item = &T> {
        let watchers = self.watchers.values().flat_map(BTreeMap::values);
        watchers.map(|watcher| &watcher.subscriber)
    }

    /// Call `ends` once for each watcher that `event` matches, as [`Interest::matches`] defines it. Those for which it returns
    /// true are removed and returned.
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

    /// Let `remove` remove watchers of a key, if it has any.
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

    /// The watched keys that were removed with the event's key.
    fn find_removed(&self, event: &Event) -> Vec<Path> {
        if event.removed.is_empty() {
            return Vec::new();
        }
        let prefix = event.node.path.prefix();
        let (from, to) = (format!("{prefix}/"), format!("{prefix}0"));
        let range = (Included(from.as_str()), Excluded(to.as_str()));
        let below = self.watchers.range::<str, _>(range);
        below
            .filter_map(|(text, _)| Path::parse(text).ok())
            .filter(|path| event.removed.binary_search(path).is_ok())
            .collect()
    }
}

/// The directories above a key from which it is not hidden, nearest first: a key that is hidden from one is hidden from all
/// above it.
fn visible_from(key: &Path) -> impl Iterator<Item = &str> {
    let text = key.prefix();
    text.rmatch_indices('/')
        .take_while(|&(slash, _)| !text[slash..].starts_with("/_"))
        .map(|(slash, _)| &text[..slash.max(1)])
}
