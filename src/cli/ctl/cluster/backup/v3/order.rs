//! The order in which an import creates v3 keys. Pure.
//!
//! A lock or an election is a queue of the keys `NAME/LEASE`, of which the one with the lowest create revision is the holder.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Data, Key, Keyspace, LeaseId};

/// The value of `format`.
const FORMAT: &str = "etcd-order/1";

/// The bits of an id from etcd that rise with time; those above name the member.
const TIME_BITS: i64 = (1 << 48) - 1;

/// The keys that have a lease or share a queue with one that has, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Order {
    pub(crate) format: String,
    pub(crate) keys: Vec<Data>,
}

/// The keys of an import.
pub(crate) struct Sequence<'k> {
    /// Groups to write one after the other, each with at most one key of a queue.
    pub(super) rounds: Vec<Vec<&'k Key>>,
    /// The queues with several keys.
    pub(super) contended: Vec<&'k [u8]>,
    /// The queues with several keys whose order is a guess.
    pub(super) guessed: Vec<&'k [u8]>,
}

impl Order {
    /// Returns the order of keys, each with its lease and its create revision; none if no key has a lease.
    pub(crate) fn of<'k>(
        keys: impl Iterator<Item = (&'k Bytes, i64, i64)> + Clone,
    ) -> Option<Self> {
        let queues = keys
            .clone()
            .filter_map(|(key, lease, _)| find_queue(key, lease));
        let queues: BTreeSet<&[u8]> = queues.collect();
        let placed = keys.filter(|(key, lease, _)| *lease != 0 || queues.contains(split(key).0));
        let mut placed: Vec<_> = placed.collect();
        placed.sort_by_key(|(_, _, created)| *created);
        (!placed.is_empty()).then(|| Self {
            format: String::from(FORMAT),
            keys: placed
                .iter()
                .map(|(key, ..)| Data(Bytes::clone(key)))
                .collect(),
        })
    }

    /// Checks the format.
    ///
    /// # Errors
    ///
    /// It is that of a later release.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.format == FORMAT {
            return Ok(());
        }
        Err(format!(
            "unsupported format {:?} of the order; expected {FORMAT:?}",
            self.format
        ))
    }
}

impl<'k> Sequence<'k> {
    /// Arranges the keys by `order`. Leased keys that it lacks follow by the probable age of their leases.
    pub(crate) fn new(keyspace: &'k Keyspace, order: Option<&Order>, is_from_etcd: bool) -> Self {
        let listed = order.iter().flat_map(|order| &order.keys);
        let places: BTreeMap<&[u8], usize> = listed.map(|key| &key.0[..]).zip(0..).collect();
        let place = |key: &Key| places.get(&key.key.0[..]).copied();
        // The ids of this project are random, and the time since the grant or the last renewal is the only hint.
        let ages = keyspace.leases.iter().map(|lease| {
            let age = if is_from_etcd {
                (TIME_BITS - (lease.id.0 & TIME_BITS)).cast_unsigned()
            } else {
                lease.granted_ttl.saturating_sub(lease.ttl)
            };
            (lease.id, age)
        });
        let ages: BTreeMap<LeaseId, u64> = ages.collect();
        let (mut ordered, unordered): (Vec<&Key>, Vec<&Key>) = keyspace
            .keys
            .iter()
            .partition(|key| key.lease.is_some() || place(key).is_some());
        ordered.sort_by_cached_key(|key| {
            let age = key.lease.and_then(|id| ages.get(&id));
            (place(key).unwrap_or(usize::MAX), Reverse(age))
        });
        let mut queues = BTreeMap::<&[u8], (usize, bool)>::new();
        for key in &ordered {
            if let Some(queue) = key.lease.and_then(|id| find_queue(&key.key.0, id.0)) {
                let (length, is_guessed) = queues.entry(queue).or_default();
                *length += 1;
                *is_guessed |= place(key).is_none();
            }
        }
        let mut rounds = vec![unordered, Vec::new()];
        let mut lengths = BTreeMap::<&[u8], usize>::new();
        for key in ordered {
            // A lock also waits for the keys of the locks below it.
            let name = &key.key.0[..];
            let above = memchr::memchr_iter(b'/', name).map(|slash| &name[..=slash]);
            let queue = above
                .chain([split(name).0])
                .find(|prefix| queues.contains_key(prefix));
            let round = queue.map_or(1, |queue| {
                let length = lengths.entry(queue).or_default();
                *length += 1;
                *length
            });
            rounds.resize_with(rounds.len().max(round + 1), Vec::new);
            rounds[round].push(key);
        }
        queues.retain(|_, (length, _)| *length > 1);
        let contended = queues.keys().copied().collect();
        queues.retain(|_, (_, is_guessed)| *is_guessed);
        Self {
            rounds,
            contended,
            guessed: queues.into_keys().collect(),
        }
    }
}

/// Returns the prefix of the queue of a key that is named after its lease. Client libraries write the id in hex or in decimal.
pub(super) fn find_queue(key: &[u8], lease: i64) -> Option<&[u8]> {
    let (queue, name) = split(key);
    let name = str::from_utf8(name).ok().filter(|_| lease != 0)?;
    let is_id = |radix| i64::from_str_radix(name, radix) == Ok(lease);
    (is_id(16) || is_id(10)).then_some(queue)
}

/// Splits a key after its last slash.
fn split(key: &[u8]) -> (&[u8], &[u8]) {
    key.split_at(memchr::memrchr(b'/', key).map_or(0, |slash| slash + 1))
}
