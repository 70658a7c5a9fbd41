//! The hosts of one rollout.

use std::collections::{BTreeMap, btree_map};
use std::iter::Map;
use std::ops::{Index, IndexMut};
use std::sync::Arc;

use super::participant::Participant;

/// The records of a rollout's hosts, by their names. A clone shares them until they are modified.
///
/// Each decision of the coordinator iterates over the hosts of every rollout several times. An `OrdMap`
/// allocates for each iteration, and copies all records of a node to modify one of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Participants(Arc<BTreeMap<String, Arc<Participant>>>);

type Iter<'a> = Map<
    btree_map::Iter<'a, String, Arc<Participant>>,
    fn((&'a String, &'a Arc<Participant>)) -> (&'a String, &'a Participant),
>;

impl Participants {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains_key(&self, host: &str) -> bool {
        self.0.contains_key(host)
    }

    pub fn get(&self, host: &str) -> Option<&Participant> {
        self.0.get(host).map(Arc::as_ref)
    }

    pub fn get_mut(&mut self, host: &str) -> Option<&mut Participant> {
        Arc::make_mut(&mut self.0).get_mut(host).map(Arc::make_mut)
    }

    pub fn get_or_insert_with(
        &mut self,
        host: &str,
        create: impl FnOnce() -> Participant,
    ) -> &mut Participant {
        let entry = Arc::make_mut(&mut self.0).entry(host.to_owned());
        Arc::make_mut(entry.or_insert_with(|| Arc::new(create())))
    }

    pub fn insert(&mut self, host: String, participant: Participant) {
        Arc::make_mut(&mut self.0).insert(host, Arc::new(participant));
    }

    pub fn remove(&mut self, host: &str) -> Option<Participant> {
        let removed = Arc::make_mut(&mut self.0).remove(host);
        removed.map(Arc::unwrap_or_clone)
    }

    pub fn iter(&self) -> Iter<'_> {
        self.0.iter().map(|(host, record)| (host, &**record))
    }

    pub fn keys(&self) -> impl Iterator<Item = &String> + Clone {
        self.0.keys()
    }

    pub fn values(&self) -> impl Iterator<Item = &Participant> + Clone {
        self.0.values().map(Arc::as_ref)
    }

    /// Applies `update` to each record. Those that it leaves unchanged stay shared.
    pub fn update_all(&mut self, mut update: impl FnMut(&mut Participant)) {
        for (host, before) in &self.clone() {
            let mut after = before.clone();
            update(&mut after);
            if after != *before {
                self.insert(host.clone(), after);
            }
        }
    }

    /// Lists the hosts whose records differ in `new`, or exist on only one side.
    pub(super) fn list_changed<'a>(&'a self, new: &'a Self) -> impl Iterator<Item = &'a String> {
        let added = new.keys().filter(|host| !self.contains_key(host));
        let changed = self
            .0
            .iter()
            .filter(|(host, old)| new.0.get(*host) != Some(old));
        changed.map(|(host, _)| host).chain(added)
    }
}

impl<'a> IntoIterator for &'a Participants {
    type Item = (&'a String, &'a Participant);
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

impl Index<&str> for Participants {
    type Output = Participant;

    fn index(&self, host: &str) -> &Participant {
        &self.0[host]
    }
}

impl IndexMut<&str> for Participants {
    fn index_mut(&mut self, host: &str) -> &mut Participant {
        self.get_mut(host).expect("the host is in the rollout")
    }
}
