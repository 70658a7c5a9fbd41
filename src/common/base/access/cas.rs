//! The replicated record of the cluster's secrets. It names each secret by the public id of its CA.

use std::collections::BTreeSet;

use crate::cluster::join_token::ShortId;

/// The CAs of the secrets that the members use, and of those that they have dropped. Empty below cluster version 8.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaRecord {
    /// The CAs that a majority of the members last had, the oldest first.
    pub listed: Vec<ShortId>,
    /// The CAs whose secrets no member may accept again.
    pub dropped: BTreeSet<ShortId>,
}

impl CaRecord {
    /// Returns whether these are the listed CAs, in any order.
    pub fn lists(&self, cas: &[ShortId]) -> bool {
        BTreeSet::from_iter(cas) == BTreeSet::from_iter(&self.listed)
    }

    /// Returns whether there are CAs in `cas`, and all of them are dropped.
    pub fn has_dropped_all<'a>(&self, cas: impl IntoIterator<Item = &'a ShortId>) -> bool {
        let mut cas = cas.into_iter().peekable();
        cas.peek().is_some() && cas.all(|ca| self.dropped.contains(ca))
    }

    /// Returns the CAs that are dropped if the members now have `cas`.
    ///
    /// A secret is dropped only in favour of a newer one that was listed beside it. So an operator can take back a new
    /// secret, and can correct a file that has an unrelated secret by mistake.
    pub fn list_superseded(&self, cas: &[ShortId]) -> Vec<ShortId> {
        let newest_kept = self.listed.iter().rposition(|ca| cas.contains(ca));
        let older = self.listed.iter().take(newest_kept.unwrap_or(0));
        older.filter(|ca| !cas.contains(ca)).copied().collect()
    }

    /// Records that a majority of the members has `cas`.
    pub fn record(&mut self, cas: &[ShortId]) {
        if self.has_dropped_all(cas) {
            return;
        }

        self.dropped.extend(self.list_superseded(cas));
        self.listed.retain(|ca| cas.contains(ca));
        for ca in cas {
            if !self.listed.contains(ca) && !self.dropped.contains(ca) {
                self.listed.push(*ca);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_ids(letters: &str) -> Vec<ShortId> {
        letters.bytes().map(|byte| ShortId([byte; 8])).collect()
    }

    #[test]
    fn only_a_newer_secret_that_was_listed_beside_it_drops_a_secret() {
        for (steps, listed, dropped) in [
            ("a ab ba b", "b", "a"),
            ("a ba b", "b", "a"),
            ("a ab abc c", "c", "ab"),
            ("a ab ba a", "a", ""),
            ("a x a", "a", ""),
            ("a x xy y", "y", "x"),
            ("a ab b a", "b", "a"),
            ("a ab b ab", "b", "a"),
        ] {
            let mut record = CaRecord::default();
            for cas in steps.split(' ') {
                record.record(&to_ids(cas));
            }
            assert_eq!(record.listed, to_ids(listed), "{steps}");
            assert_eq!(Vec::from_iter(record.dropped), to_ids(dropped), "{steps}");
        }
    }
}
