//! The keys for which an event hook is failing. This module does no I/O and reads no clock.
//!
//! A key is failing from a failed run of the command until a run succeeds for it, or until the hook
//! drops its change.

use std::collections::BTreeMap;

use super::ledger::{KeyUpdate, Ledger};
use super::queue::to_range_below;
use crate::hook::status::Failing;

/// The number of failing keys whose output is kept.
const OUTPUTS_MAX: usize = 64;

/// The cause of a failure of which only the state file knows.
const EARLIER_CAUSE: &str = "a change failed before the hook's start";

#[derive(Default)]
pub(super) struct FailingKeys(BTreeMap<String, KeyFailure>);

/// The consecutive failures of one key.
pub(super) struct KeyFailure {
    pub(super) failing: Failing,
    pub(super) last: LastRun,
}

/// The latest failed run for a key.
#[derive(Default)]
pub(super) struct LastRun {
    /// The index or revision of the change.
    pub(super) index: u64,
    /// The Unix time at which the run ended, in seconds.
    pub(super) time: u64,
    pub(super) output: String,
}

impl FailingKeys {
    /// Returns the keys that `ledger` has marked as failed.
    pub(super) fn restore(ledger: &Ledger, now: u64) -> Self {
        let mut keys = Self::default();
        for (key, version) in ledger.known() {
            if version.has_failed() {
                let last = LastRun {
                    index: version.index,
                    time: now,
                    ..LastRun::default()
                };
                keys.add(key, EARLIER_CAUSE.to_owned(), last);
            }
        }
        keys
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the failure to show for the hook, with its key.
    pub(super) fn first(&self) -> Option<(&String, &KeyFailure)> {
        self.0.first_key_value()
    }

    pub(super) fn add(&mut self, key: &str, cause: String, mut last: LastRun) {
        // Keep the output of the first keys only, because the status shows the first key.
        match self.0.iter_mut().nth(OUTPUTS_MAX) {
            Some((limit, _)) if key >= limit.as_str() => last.output = String::new(),
            Some((_, displaced)) => displaced.last.output = String::new(),
            None => {}
        }

        let before = self.0.remove(key).map(|failure| failure.failing);
        let failing = Failing::after(before, cause, last.time);
        self.0.insert(key.to_owned(), KeyFailure { failing, last });
    }

    /// Forgets the failures of the keys that a handled change has replaced or removed.
    pub(super) fn clear(&mut self, update: &KeyUpdate) {
        match update {
            KeyUpdate::Set(key, _) | KeyUpdate::Deleted(key) => {
                self.0.remove(key);
            }
            KeyUpdate::Removed(key) => {
                self.0.remove(key);
                let below = self.0.extract_if(to_range_below(key), |_, _| true);
                below.for_each(drop);
            }
        }
    }

    /// Forgets the keys that `ledger` no longer marks as failed. Call this only while no change is queued.
    pub(super) fn retain_marked(&mut self, ledger: &Ledger) {
        self.0.retain(|key, _| ledger.has_failed(key));
    }
}
