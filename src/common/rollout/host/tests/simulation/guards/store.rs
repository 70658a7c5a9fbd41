//! The keys of the simulated hook, with all their versions.

use std::collections::BTreeMap;

use crate::host::release::{Facts, KeyState};

/// The setting that an operator changes. An odd value fails `verify`.
pub(super) const VALUE: &str = "/value";

/// The key that usually expires.
pub(super) const PRIMARY: &str = "/primary";

/// The values of keys. Each write of a key has a higher number.
pub(super) type Values = BTreeMap<&'static str, u64>;

#[derive(Clone, Debug, Default)]
pub(super) struct Version {
    pub(super) time: u64,
    pub(super) permanent: Values,
    pub(super) expiring: Values,
}

pub(super) struct Store {
    /// Every version so far. Its position is its index.
    pub(super) versions: Vec<Version>,
}

impl Version {
    pub(super) fn find(&self, key: &str) -> Option<u64> {
        self.permanent.get(key).or(self.expiring.get(key)).copied()
    }
}

impl Store {
    pub(super) fn new() -> Self {
        let first = Version {
            permanent: Values::from([(VALUE, 0)]),
            ..Version::default()
        };
        Self {
            versions: vec![first],
        }
    }

    pub(super) fn index(&self) -> usize {
        self.versions.len() - 1
    }

    pub(super) fn present(&self) -> &Version {
        &self.versions[self.index()]
    }

    /// Removes `key`, and then writes `value` if there is one.
    pub(super) fn write(&mut self, key: &'static str, value: Option<u64>, expires: bool, now: u64) {
        let mut next = self.present().clone();
        next.time = now;
        next.permanent.remove(key);
        next.expiring.remove(key);

        let keys = if expires {
            &mut next.expiring
        } else {
            &mut next.permanent
        };
        keys.extend(value.map(|value| (key, value)));
        self.versions.push(next);
    }

    /// Returns the facts of the version `index`, as a watch from the version `listed` on reports them.
    pub(super) fn list_facts(&self, listed: usize, index: usize) -> Facts {
        let mut facts = Facts::default();
        for key in [VALUE, PRIMARY] {
            let mut versions = self.versions[listed..=index].iter().rev();
            let last = versions.find(|version| !version.permanent.contains_key(key));
            if let Some(value) = last.and_then(|version| version.expiring.get(key)) {
                facts.0.insert(key.into(), value.to_be_bytes().into());
            }
        }
        facts
    }

    /// Describes a key that is no fact in the version `index`. No host here loses the value of a fact,
    /// so none needs that of the permanent key.
    pub(super) fn look_up(&self, key: &str, index: usize) -> KeyState<'static> {
        if self.versions[index].permanent.contains_key(key) {
            KeyState::Permanent(&[])
        } else {
            KeyState::Absent
        }
    }
}

pub(super) fn to_values(facts: &Facts) -> Values {
    let values = [VALUE, PRIMARY].into_iter().filter_map(|key| {
        let bytes = facts.0.get(key)?[..].try_into().expect("a number");
        Some((key, u64::from_be_bytes(bytes)))
    });
    values.collect()
}
