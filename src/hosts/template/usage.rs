//! Records which keys a template uses. A hook needs them to recognize a file with a secret, and to
//! know which keys a new cluster must have before it may render that file again.
//!
//! The record is thread-local, for the same reason as that of `trace`.

use std::cell::RefCell;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

thread_local! {
    static USAGE: RefCell<KeyUsage> = RefCell::default();
}

/// The normalized keys that one template has used.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct KeyUsage {
    /// The keys whose values it has read.
    pub values: BTreeSet<String>,
    /// The keys and directories that it has looked up or listed.
    pub paths: BTreeSet<String>,
}

impl KeyUsage {
    pub(crate) fn count_bytes(&self) -> usize {
        let keys = self.values.iter().chain(&self.paths);
        keys.map(|key| size_of::<String>() + key.len()).sum()
    }
}

pub(crate) fn note_value(key: &str) {
    USAGE.with_borrow_mut(|usage| usage.values.insert(key.to_owned()));
}

pub(crate) fn note_path(key: &str) {
    USAGE.with_borrow_mut(|usage| usage.paths.insert(key.to_owned()));
}

/// Returns the record of this thread, and resets it.
pub(crate) fn take() -> KeyUsage {
    USAGE.take()
}
