//! The keys of one keyspace whose changes the audit log records.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::prefixes::{PrefixSet, is_at_or_below};

/// All keys below some prefixes, and single keys outside them.
#[derive(Clone, Default)]
pub(super) struct Tracked {
    prefixes: PrefixSet,
    /// The single keys, each valid UTF-8. Empty below cluster version 9.
    keys: BTreeSet<Vec<u8>>,
}

impl Tracked {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.prefixes.is_empty() && self.keys.is_empty()
    }

    pub(super) fn prefixes(&self) -> &PrefixSet {
        &self.prefixes
    }

    pub(super) fn single_keys(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.keys.iter().map(Vec::as_slice)
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.prefixes.find(key).is_some() || self.keys.contains(key)
    }

    /// Returns the first single key or start of a prefix that sorts after `key`.
    pub(super) fn find_start_after(&self, key: &[u8]) -> Option<&[u8]> {
        let later = (Bound::Excluded(key), Bound::Unbounded);
        let next_key = self.keys.range::<[u8], _>(later).next().map(Vec::as_slice);
        let next_prefix = self.prefixes.find_start_after(key);
        next_key.into_iter().chain(next_prefix).min()
    }

    /// Tracks the keys below `prefix`. Returns false if they were tracked already.
    pub(super) fn insert_prefix(&mut self, prefix: &str) -> bool {
        if !self.prefixes.insert(prefix) {
            return false;
        }

        self.keys.retain(|key| self.prefixes.find(key).is_none());
        true
    }

    /// Tracks `key` alone. Returns false if it was tracked already.
    pub(super) fn insert_key(&mut self, key: &str) -> bool {
        !self.contains(key.as_bytes()) && self.keys.insert(key.into())
    }

    /// Removes the prefixes and the single keys at or below `prefix`. Returns whether there were any.
    pub(super) fn remove_within(&mut self, prefix: &str) -> bool {
        let count = self.keys.len();
        self.keys.retain(|key| !is_at_or_below(key, prefix));
        self.prefixes.remove_within(prefix) || self.keys.len() < count
    }
}
