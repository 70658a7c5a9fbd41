//! Keeps the values of the expiring keys apart from every release.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oxetcd_base::util::digest::digest;

/// The values of expiring keys, by key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts(pub BTreeMap<Arc<str>, Arc<[u8]>>);

/// The facts that a host knows of.
///
/// A key that is made permanent stays a fact, with its last expiring value, until a release with that
/// key has passed. Otherwise the older release would be rendered without the key.
#[derive(Clone, Debug, Default)]
pub struct KnownFacts {
    newest: Option<Facts>,
    /// The facts of the files in place, which the service may have loaded.
    installed: Option<Facts>,
    /// The keys that were facts before a restart, and whose values have not survived it.
    lost: BTreeSet<Arc<str>>,
}

/// The present state of a key that was a fact, and that the present keys do not state as one.
#[derive(Clone, Copy, Debug)]
pub enum KeyState<'a> {
    Absent,
    Permanent(&'a [u8]),
    /// An edit of the hook has stopped watching the key, or its user may no longer read it.
    Unwatched,
}

impl Facts {
    /// Returns the facts with which a release is rendered. A permanent key of the release overrides a
    /// fact, so a write with a TTL that replaces such a key takes effect only with the next release.
    pub fn beside(&self, is_in_release: impl Fn(&str) -> bool) -> Self {
        self.replacing(|key| !is_in_release(key))
    }

    /// Returns the facts that have replaced permanent keys of a release.
    pub fn replacing(&self, is_in_release: impl Fn(&str) -> bool) -> Self {
        let mut facts = self.clone();
        facts.0.retain(|key, _| is_in_release(key));
        facts
    }

    /// Returns the digest of the keys and values, or an empty text if there are none. State files store it.
    pub fn to_digest(&self) -> String {
        if self.0.is_empty() {
            return String::new();
        }

        let entries = self.0.iter();
        digest(entries.flat_map(|(key, value)| [b"file", key.as_bytes(), value]))
    }
}

impl KnownFacts {
    /// Starts with the facts that were saved before the files in place were written.
    pub fn from_saved(installed: Facts) -> Self {
        Self {
            newest: Some(installed.clone()),
            installed: Some(installed),
            lost: BTreeSet::new(),
        }
    }

    /// Starts with only the keys of those facts.
    pub fn from_keys(lost: BTreeSet<Arc<str>>) -> Self {
        Self {
            lost,
            ..Self::default()
        }
    }

    pub fn newest(&self) -> Option<&Facts> {
        self.newest.as_ref()
    }

    pub fn installed(&self) -> Option<&Facts> {
        self.installed.as_ref()
    }

    /// Takes in the present keys. `stated` are the facts among them, and `look_up` describes any other key.
    pub fn follow<'a>(&mut self, mut stated: Facts, look_up: impl Fn(&str) -> KeyState<'a>) {
        for (key, value) in self.newest.take().unwrap_or_default().0 {
            if !stated.0.contains_key(&key) && !matches!(look_up(&key), KeyState::Absent) {
                stated.0.insert(key, value);
            }
        }

        // Without its earlier value, use the key's present one, because the store never lacked the key.
        for key in std::mem::take(&mut self.lost) {
            if let KeyState::Permanent(value) = look_up(&key) {
                stated.0.entry(key).or_insert_with(|| value.into());
            }
        }
        self.newest = Some(stated);
    }

    /// Records that files with the newest facts are about to be installed. Save those facts first.
    pub fn note_install(&mut self) {
        self.installed.clone_from(&self.newest);
    }

    /// Forgets the facts that a release has settled by passing, because it has their keys or does not watch them.
    pub fn note_pass(&mut self, is_settled: impl Fn(&str) -> bool) {
        if let Some(newest) = &mut self.newest {
            newest.0.retain(|key, _| !is_settled(key));
        }
    }
}
