//! Remembers where the changes that the audit log has dropped removed keys. Once its events are gone
//! too, a removed key leaves no other trace, and a later change would be blamed for its absence.

use std::collections::BTreeMap;

use crate::encoding::binary::{Malformed, Reader, put_bytes, put_length, put_number};

/// The maximum number of prefixes in each keyspace.
const PREFIXES_MAX: usize = 256;

const PREFIX_BYTES_MAX: usize = 256;

/// A bounded summary of the removals in one keyspace. It may overstate them, but never omits one.
#[derive(Clone, Default)]
pub(super) struct DroppedRemovals {
    /// The index of the last removal, by a prefix of the removed key with a slash appended.
    prefixes: BTreeMap<Vec<u8>, u64>,
}

impl DroppedRemovals {
    pub(super) fn is_empty(&self) -> bool {
        self.prefixes.is_empty()
    }

    pub(super) fn insert(&mut self, key: &[u8], index: u64) {
        let mut prefix = [key, b"/"].concat();
        prefix.truncate(PREFIX_BYTES_MAX);
        self.insert_prefix(prefix, index);
    }

    /// Records that any key may have been removed at `index`.
    pub(super) fn insert_unknown(&mut self, index: u64) {
        self.insert_prefix(Vec::new(), index);
    }

    fn insert_prefix(&mut self, prefix: Vec<u8>, index: u64) {
        let last = self.prefixes.entry(prefix).or_default();
        *last = index.max(*last);

        if self.prefixes.len() > PREFIXES_MAX {
            self.merge_similar();
        }
    }

    /// Returns whether a key at or below `root` may have been removed since index `after`.
    pub(super) fn may_include(&self, root: &str, after: u64) -> bool {
        let directory = format!("{}/", root.trim_end_matches('/')).into_bytes();
        self.prefixes.iter().any(|(prefix, index)| {
            *index > after && (prefix.starts_with(&directory) || directory.starts_with(prefix))
        })
    }

    /// Merges at least half of the prefixes into their neighbors, choosing the most similar ones.
    fn merge_similar(&mut self) {
        let neighbors = self.prefixes.keys().zip(self.prefixes.keys().skip(1));
        let mut lengths = Vec::from_iter(neighbors.map(|(left, right)| count_shared(left, right)));
        lengths.sort_unstable();
        let median = lengths[lengths.len() / 2];

        let mut merged: Vec<(Vec<u8>, u64)> = Vec::new();
        for (prefix, index) in std::mem::take(&mut self.prefixes) {
            if let Some((common, last)) = merged.last_mut()
                && count_shared(common, &prefix) >= median
            {
                let length = count_shared(common, &prefix);
                common.truncate(length);
                *last = index.max(*last);
            } else {
                merged.push((prefix, index));
            }
        }
        self.prefixes = merged.into_iter().collect();
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_length(out, self.prefixes.len());
        for (prefix, index) in &self.prefixes {
            put_bytes(out, prefix);
            put_number(out, *index);
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut prefixes = BTreeMap::new();
        for _ in 0..reader.length()? {
            let prefix = reader.bytes()?.to_vec();
            prefixes.insert(prefix, reader.number()?);
        }
        Ok(Self { prefixes })
    }
}

/// Returns the length of the common prefix.
fn count_shared(left: &[u8], right: &[u8]) -> usize {
    let pairs = left.iter().zip(right);
    pairs.take_while(|(left, right)| left == right).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_removals_elsewhere_neither_hide_nor_invent_one() {
        let mut removals = DroppedRemovals::default();
        removals.insert(b"/config/app/port", 5);
        for index in 6..20_000 {
            removals.insert(format!("/jobs/{index}").as_bytes(), index);
            assert!(removals.prefixes.len() <= 256);
        }

        for (root, after, expected) in [
            ("/config/app", 4, true),
            ("/config/app/port", 4, true),
            ("/", 4, true),
            ("/jobs/777", 776, true),
            ("/config/app", 5, false),
            ("/config/app2", 0, false),
        ] {
            assert_eq!(
                removals.may_include(root, after),
                expected,
                "{root} {after}"
            );
        }
    }

    #[test]
    fn an_unknown_removal_may_be_of_any_key() {
        let mut removals = DroppedRemovals::default();
        removals.insert_unknown(7);

        assert!(removals.may_include("/config", 6));
        assert!(removals.may_include("app", 6));
        assert!(!removals.may_include("/config", 7));
    }

    #[test]
    fn a_removal_keeps_its_bytes() {
        let mut removals = DroppedRemovals::default();
        removals.insert(b"/a", 7);

        let mut encoded = Vec::new();
        removals.encode(&mut encoded);
        assert_eq!(encoded, b"\x01\x03/a/\x07");
    }
}
