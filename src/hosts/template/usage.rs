//! Records which keys a template uses. A hook needs them to recognize a file with a secret, to know
//! which keys a new cluster must have before it may render that file again, and to choose its delay.
//!
//! The record is thread-local, for the same reason as that of `trace`.

use std::cell::RefCell;

use serde::{Deserialize, Serialize};

thread_local! {
    static USAGE: RefCell<KeyUsage> = RefCell::default();
}

/// The normalized keys that one template has used. Each list is sorted, and has no duplicates.
///
/// The lists are no sets, because most templates read keys in order, and a tree of 10,000 keys takes
/// milliseconds to build, both in the rendering process and in its parent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct KeyUsage {
    /// The keys whose values it has read.
    pub values: Vec<String>,
    /// The keys and directories that it has looked up or listed.
    pub paths: Vec<String>,
    pub reach: Reach,
}

/// The keys that a rendering has asked for, whether they exist or not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reach {
    #[default]
    Nothing,
    /// One normalized key, by its name.
    One(String),
    /// Several keys, or the listing of a directory.
    Several,
}

impl Reach {
    /// Adds the normalized `key`.
    pub fn add_key(&mut self, key: &str) {
        match self {
            Self::Nothing => *self = Self::One(key.to_owned()),
            Self::One(known) if known != key => *self = Self::Several,
            Self::One(_) | Self::Several => {}
        }
    }

    pub fn merge(&mut self, other: &Self) {
        match other {
            Self::Nothing => {}
            Self::One(key) => self.add_key(key),
            Self::Several => *self = Self::Several,
        }
    }
}

impl KeyUsage {
    pub(crate) fn count_bytes(&self) -> usize {
        let keys = self.values.iter().chain(&self.paths);
        keys.map(|key| size_of::<String>() + key.len()).sum()
    }
}

pub(crate) fn note_value(key: &str) {
    USAGE.with_borrow_mut(|usage| add(&mut usage.values, key));
}

pub(crate) fn note_path(key: &str) {
    USAGE.with_borrow_mut(|usage| add(&mut usage.paths, key));
}

/// Records that the template has asked for `key` by its name.
pub(crate) fn note_name(key: &str) {
    USAGE.with_borrow_mut(|usage| usage.reach.add_key(key));
}

/// Records that the template has listed keys, even if it has found none.
pub(crate) fn note_listing() {
    USAGE.with_borrow_mut(|usage| usage.reach = Reach::Several);
}

/// Returns the record of this thread, and resets it.
pub(crate) fn take() -> KeyUsage {
    let mut usage = USAGE.take();
    normalize(&mut usage.values);
    normalize(&mut usage.paths);
    usage
}

fn add(keys: &mut Vec<String>, key: &str) {
    // Drop the duplicates before the list grows, because a loop may read one key a million times.
    if keys.len() == keys.capacity() {
        normalize(keys);
        keys.reserve(keys.len());
    }
    keys.push(key.to_owned());
}

fn normalize(keys: &mut Vec<String>) {
    keys.sort();
    keys.dedup();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_reads_take_no_memory_and_the_result_is_sorted() {
        for _ in 0..1000 {
            for key in ["/c", "/a", "/b"] {
                note_value(key);
            }
        }

        let values = take().values;
        assert_eq!(values, ["/a", "/b", "/c"]);
        assert!(values.capacity() < 20, "{}", values.capacity());
    }
}
