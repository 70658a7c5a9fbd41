//! Sorts many items by a byte string.
//!
//! Comparing the strings themselves would mostly wait for memory. This sort instead copies a part
//! of each string next to its item, and compares those parts as numbers.

/// The length of the part that is compared as one number, in bytes.
const DIGIT_BYTES: usize = size_of::<u64>();

/// The smallest number of items that are sorted by digits, and not by their whole keys.
const ITEMS_MIN: usize = 64;

/// The offset from which no more digits are read, in bytes. It bounds the recursion.
const OFFSET_MAX: usize = 128;

/// An item and the key by which it is sorted.
pub(super) struct Keyed<'a, T> {
    /// The part of the key that was compared last. Equal keys have equal digits.
    digit: u64,
    key: &'a [u8],
    pub(super) item: T,
}

impl<T> Keyed<'_, T> {
    pub(super) fn has_same_key(&self, other: &Self) -> bool {
        self.digit == other.digit && self.key == other.key
    }
}

/// Sorts items by their keys. Items with the same key stay in their order.
pub(super) fn sort<'a, T>(items: impl Iterator<Item = (&'a [u8], T)>) -> Vec<Keyed<'a, T>> {
    let mut items = Vec::from_iter(items.map(|(key, item)| Keyed {
        digit: 0,
        key,
        item,
    }));
    sort_from(&mut items, 0);
    items
}

/// Sorts items whose digits before `offset` are equal.
fn sort_from<T>(items: &mut [Keyed<'_, T>], offset: usize) {
    if items.len() < ITEMS_MIN || offset >= OFFSET_MAX {
        items.sort_by_key(|keyed| keyed.key);
        return;
    }

    // Spare the many versions of one key a pass for each digit.
    if items.iter().all(|keyed| keyed.key == items[0].key) {
        return;
    }

    for keyed in items.iter_mut() {
        keyed.digit = read_digit(keyed.key, offset);
    }
    items.sort_by_key(|keyed| keyed.digit);

    for tied in items.chunk_by_mut(|first, second| first.digit == second.digit) {
        sort_from(tied, offset + DIGIT_BYTES);
    }
}

/// Returns the bytes of `key` at `offset` as a number. A key that ends earlier is padded with zeros.
fn read_digit(key: &[u8], offset: usize) -> u64 {
    let rest = key.get(offset..).unwrap_or_default();
    let length = rest.len().min(DIGIT_BYTES);

    let mut digit = [0; DIGIT_BYTES];
    digit[..length].copy_from_slice(&rest[..length]);
    u64::from_be_bytes(digit)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Generates keys with long common prefixes, of which many are equal, or differ only in trailing zeros.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let prefix = prop::sample::select(&[0, 7, OFFSET_MAX - 1]);
        let suffix = prop::collection::vec(prop::sample::select(&[0, 1, 255]), 0..4);
        (prefix, suffix).prop_map(|(length, suffix)| [vec![1; length], suffix].concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn the_result_is_that_of_a_stable_sort(keys in prop::collection::vec(key(), 0..1000)) {
            let numbered = || keys.iter().map(Vec::as_slice).zip(0..);
            let mut expected = Vec::from_iter(numbered());
            expected.sort();

            let sorted = sort(numbered());
            let found = Vec::from_iter(sorted.iter().map(|keyed| (keyed.key, keyed.item)));
            prop_assert_eq!(found, expected);
            for [first, second] in sorted.array_windows() {
                prop_assert_eq!(first.has_same_key(second), first.key == second.key);
            }
        }
    }
}
