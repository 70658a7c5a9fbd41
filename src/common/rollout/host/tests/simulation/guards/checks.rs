//! The promises about releases and facts. They are judged by the store's versions, and not by what a host remembers.

use std::collections::BTreeSet;

use super::host::Files;
use super::store::{PRIMARY, Store, VALUE};

/// The longest time for which a connected host may run an older fact than the latest, in milliseconds.
const FACT_DELAY_MAX: u64 = 1500;

pub(super) const OLDER_FACT: &str = "has gone back to an older fact";
pub(super) const FOREIGN_VALUES: &str = "loads values that the store never had";
pub(super) const UNTRIED_COMMAND: &str = "runs an untried command without a turn";

/// The values that one host has loaded so far.
#[derive(Default)]
pub(super) struct Witness {
    /// The latest expiring value of the primary.
    fact: Option<u64>,
    /// The latest such value that a rollback must keep. It takes back one that has replaced a permanent key.
    kept_fact: Option<u64>,
    /// The index of the last version in which the host has known the primary as a fact.
    settled: usize,
    /// The commands that have passed in a turn.
    pub(super) commands: BTreeSet<u64>,
}

impl Witness {
    /// Records that these files have passed in a turn.
    pub(super) fn note_pass(&mut self, files: &Files) {
        self.commands.insert(files.release.command);
        if files.values.get(PRIMARY).copied() == self.fact {
            self.kept_fact = self.fact;
        }
    }

    /// Checks the files that the host's command is about to load.
    pub(super) fn check_load(
        &mut self,
        files: &Files,
        has_turn: bool,
        store: &Store,
    ) -> Result<(), &'static str> {
        if !has_turn && !self.commands.contains(&files.release.command) {
            return Err(UNTRIED_COMMAND);
        }

        let mut versions = store.versions.iter();
        let released = versions.position(|version| version.permanent == files.release.keys);
        let released = released.ok_or(FOREIGN_VALUES)?;
        for key in [VALUE, PRIMARY] {
            // A host may lack a key only if the store has lacked it since the last value that the host has had.
            let loaded = files.values.get(key).copied();
            let mut first = released;
            if loaded.is_none() && key == PRIMARY {
                let mut versions = store.versions.iter();
                let known = versions.position(|version| version.find(key) == self.kept_fact);
                first = first.max(known.unwrap_or(0));
            }

            if (store.versions[first..].iter()).all(|version| version.find(key) != loaded) {
                return Err(FOREIGN_VALUES);
            }
        }

        let loaded = files.values.get(PRIMARY);
        let mut versions = store.versions.iter();
        if loaded.is_some()
            && let Some(index) =
                versions.position(|version| version.expiring.get(PRIMARY) == loaded)
        {
            if loaded.copied() < self.fact {
                return Err(OLDER_FACT);
            }
            self.fact = loaded.copied();
            let mut untried = store.versions[..index].iter().skip(self.settled);
            if !has_turn || untried.all(|version| !version.permanent.contains_key(PRIMARY)) {
                self.kept_fact = self.fact;
                self.settled = index;
            }
        }
        Ok(())
    }

    /// Returns whether `files` follow the primary promptly. That is not required while it is a permanent key,
    /// or while the host has yet to apply the change in which it has replaced one.
    pub(super) fn is_following(
        &self,
        files: &Files,
        connected_at: u64,
        store: &Store,
        now: u64,
    ) -> bool {
        let Some(deadline) = now
            .checked_sub(FACT_DELAY_MAX)
            .filter(|time| *time > connected_at)
        else {
            return true;
        };

        let first = (store.versions).partition_point(|version| version.time <= deadline) - 1;
        let loaded = files.values.get(PRIMARY).copied();

        // A removal ends a replacement, but a host can miss one that is short or precedes its connection.
        let earlier = store.versions[..=first].array_windows().skip(self.settled);
        let is_replacement = earlier.rev().find_map(|[version, next]| {
            let is_noticed = next.time > version.time.max(connected_at) + FACT_DELAY_MAX;
            match version.find(PRIMARY) {
                None => is_noticed.then_some(false),
                Some(_) => version.permanent.contains_key(PRIMARY).then_some(true),
            }
        });

        files.release.keys.contains_key(PRIMARY)
            || is_replacement == Some(true) && loaded.is_none()
            || store.versions[first..].iter().any(|version| {
                version.permanent.contains_key(PRIMARY) || version.find(PRIMARY) == loaded
            })
    }
}
