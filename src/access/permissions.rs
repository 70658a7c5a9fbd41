//! The permissions of a role: patterns of the keys that may be read and written.

use std::collections::BTreeSet;

use super::Need;

/// Patterns of keys. A pattern that ends in `*` matches every key that begins with the text before it; any other
/// pattern matches one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    /// The keys that may be read.
    pub read: BTreeSet<String>,
    /// The keys that may be written.
    pub write: BTreeSet<String>,
}

impl Permissions {
    /// All keys, for reading and writing.
    pub fn all() -> Self {
        let all = || BTreeSet::from(["/*".to_owned()]);
        Self {
            read: all(),
            write: all(),
        }
    }

    /// Whether there is no pattern.
    pub fn is_empty(&self) -> bool {
        self.read.is_empty() && self.write.is_empty()
    }

    /// Returns each pattern once.
    pub(crate) fn patterns(&self) -> impl Iterator<Item = &String> {
        self.read.union(&self.write)
    }

    /// Whether a key may be used in this way.
    pub(super) fn permits(&self, need: Need, key: &str) -> bool {
        match need {
            Need::Nothing => true,
            Need::Read => self.read.iter().any(|pattern| matches(pattern, key)),
            Need::Write => self.write.iter().any(|pattern| matches(pattern, key)),
            Need::WriteBelow => self.write.iter().any(|pattern| {
                let prefix = pattern.strip_suffix('*');
                prefix.is_some_and(|prefix| key.starts_with(prefix))
            }),
            Need::ChangeCluster => false,
        }
    }
}

fn matches(pattern: &str, key: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => key.starts_with(prefix),
        None => key == pattern,
    }
}
