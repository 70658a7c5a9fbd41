//! Records which keys a template uses. A hook needs them to recognize a file with a secret, and to
//! know which keys a new cluster must have before it may render that file again.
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
