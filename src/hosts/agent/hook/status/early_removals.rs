//! Reports the hooks that the hook service removes just after its start.
//!
//! The daemon and the members keep the status from the previous process until they see the same name
//! and key again. A hook that is gone before the first report would stay listed, and fail changes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use oxetcd_fleet::report::Item;

/// The time after the start for which removed hooks are reported. It covers several reports, because
/// the daemon may receive only the newest one.
const PERIOD: Duration = Duration::from_secs(3);

pub(super) struct EarlyRemovals {
    /// The watched key of each removed hook, by its name.
    keys: BTreeMap<String, String>,
    deadline: Instant,
}

impl EarlyRemovals {
    pub(crate) fn new(started_at: Instant) -> Self {
        Self {
            keys: BTreeMap::new(),
            deadline: started_at + PERIOD,
        }
    }

    /// Adds a hook. Keeps the key from its first removal, because a repeated one no longer knows it.
    pub(crate) fn add(&mut self, name: &str, key: &str) {
        self.keys
            .entry(name.to_owned())
            .or_insert_with(|| key.to_owned());
    }

    pub(crate) fn clear(&mut self) {
        self.keys.clear();
    }

    /// Lists the statuses to report at `now`. They have no progress, which marks a hook as removed.
    pub(crate) fn list(&mut self, now: Instant) -> impl Iterator<Item = Item> {
        if now >= self.deadline {
            self.clear();
        }
        self.keys
            .iter()
            .map(|(name, key)| Item::of_removed_hook(name, key))
    }
}
