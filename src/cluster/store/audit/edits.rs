//! Reduces a conditional apply to its difference from the stored keys, and restores the apply from that.
//!
//! The condition is a digest of the versions of all compared keys. So an apply that takes effect is restored
//! from the same values that it was reduced against, and any other is refused as outdated.

use std::collections::BTreeMap;

use bytes::Bytes;

use oxetcd_fleet::history::{ApplyRequest, ByteString, WantedKeys};

use super::command::{KeyEdit, Splice};
use super::plan::COMPARED_MAX;
use crate::Store;

impl Store {
    /// Returns `request` without its keys, and the edits from which [`Store::restore_apply`] finds them again.
    /// Returns `None` if the request has no condition, or is certain to be refused.
    pub(super) fn reduce_apply(
        &self,
        request: &ApplyRequest,
    ) -> Option<(ApplyRequest, Vec<KeyEdit>)> {
        request.expect.as_ref()?;
        let mut reduced = request.clone();
        let wanted = std::mem::take(&mut reduced.wanted.keys);
        let mut owned = self.read_owned_values(&request.wanted)?;

        let mut edits = Vec::new();
        for (key, value) in wanted {
            let key = ByteString::from(key);
            if owned.remove(&key).is_some_and(|old| old == value) {
                continue;
            }

            let old = self.read_value(&request.wanted, &key);
            let value = Some(Splice::between(&old, &value.0));
            edits.push(KeyEdit { key, value });
        }

        edits.extend(owned.into_keys().map(|key| KeyEdit { key, value: None }));
        Some((reduced, edits))
    }

    /// Reverses [`Store::reduce_apply`]. Returns `None` only if the keys have changed since.
    pub(super) fn restore_apply(
        &self,
        reduced: &ApplyRequest,
        edits: &[KeyEdit],
    ) -> Option<ApplyRequest> {
        let mut values = self.read_owned_values(&reduced.wanted)?;
        for KeyEdit { key, value } in edits {
            match value {
                Some(splice) => {
                    let old = self.read_value(&reduced.wanted, key);
                    values.insert(key.clone(), splice.apply_to(&old)?)
                }
                None => values.remove(key),
            };
        }

        let mut request = reduced.clone();
        for (key, value) in values {
            let key = std::str::from_utf8(&key).ok()?;
            request.wanted.keys.push((key.to_owned(), value));
        }
        Some(request)
    }

    /// Reads the keys that an apply of `wanted` would keep or remove. Returns `None` if they are too many.
    fn read_owned_values(&self, wanted: &WantedKeys) -> Option<BTreeMap<ByteString, ByteString>> {
        let mut values = BTreeMap::new();
        let mut budget = COMPARED_MAX;
        for prefix in &wanted.prefixes {
            let owned = self.list_owned(wanted.api, prefix, &mut budget)?;
            values.extend(owned.into_iter().map(|(key, stored)| (key, stored.value)));
        }
        Some(values)
    }

    /// Reads any key in the keyspace of `wanted`. A missing key has an empty value.
    fn read_value(&self, wanted: &WantedKeys, key: &[u8]) -> ByteString {
        let stored = self.find_stored(wanted.api, key);
        stored.map(|stored| stored.value).unwrap_or_default()
    }
}

impl Splice {
    fn between(old: &[u8], new: &Bytes) -> Self {
        let is_equal = |(left, right): &(&u8, &u8)| left == right;
        let head = old.iter().zip(new.iter()).take_while(is_equal).count();

        let from_the_end = old[head..].iter().rev().zip(new[head..].iter().rev());
        let tail = from_the_end.take_while(is_equal).count();
        Self {
            head,
            middle: new.slice(head..new.len() - tail),
            tail,
        }
    }

    /// Returns the new value, or `None` if `old` is too short for it.
    fn apply_to(&self, old: &[u8]) -> Option<ByteString> {
        if self.head == 0 && self.tail == 0 {
            return Some(ByteString(self.middle.clone()));
        }

        let (head, rest) = old.split_at_checked(self.head)?;
        let tail = &rest[rest.len().checked_sub(self.tail)?..];
        Some([head, &self.middle[..], tail].concat().into())
    }
}
