//! Reports the hooks that the hook service removes just after its start.
//!
//! The daemon keeps a status from the previous process until another process reports a hook of that
//! name. A hook that is gone before the first report would therefore count as dead for an hour.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use oxetcd_fleet::report::{Item, Level, NOT_RUNNING};

/// The time after the start for which removed hooks are reported. It covers several reports, because
/// the daemon may receive only the newest one.
const PERIOD: Duration = Duration::from_secs(3);

pub(super) struct EarlyRemovals {
    names: BTreeSet<String>,
    deadline: Instant,
}

impl EarlyRemovals {
    pub(super) fn new(started_at: Instant) -> Self {
        Self {
            names: BTreeSet::new(),
            deadline: started_at + PERIOD,
        }
    }

    pub(super) fn add(&mut self, name: &str) {
        self.names.insert(name.to_owned());
    }

    pub(super) fn clear(&mut self) {
        self.names.clear();
    }

    /// Lists the statuses to report at `now`. They have no progress, which marks a hook as removed.
    pub(super) fn list(&mut self, now: Instant) -> impl Iterator<Item = Item> {
        if now >= self.deadline {
            self.clear();
        }
        self.names
            .iter()
            .map(|name| Item::new(name, NOT_RUNNING, Level::Ok))
    }
}
