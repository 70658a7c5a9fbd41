//! Finds and removes what has expired while a store lay in a backup.
//!
//! The cluster's clock stands still there, so a restore would give each key the rest of its TTL again. This is not part of
//! applying the log: it changes a store before a new cluster is founded with it.

use bytes::Bytes;

use super::mvcc::LeaseId;
use super::{ClusterTime, Path, Store, reserved};

/// The keys whose deadline has passed, each kind in the order of its keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiredKeys {
    /// The v2 keys and directories with a TTL. The content of a directory expires with it, and is not listed.
    pub v2: Vec<Path>,
    /// The v3 keys with a lease.
    pub v3: Vec<Bytes>,
}

/// Lists the clients' keys that expire by `now`.
pub fn list_expired(store: &Store, now: ClusterTime) -> ExpiredKeys {
    let leases = list_expired_leases(store, now).into_iter();
    let mut v3 = Vec::from_iter(leases.flat_map(|id| store.leases().keys(id).cloned()));
    v3.sort();

    ExpiredKeys {
        v2: list_expired_nodes(store, now),
        v3,
    }
}

/// Removes the clients' keys and leases that expire by `now`. It creates no v2 events, so it must precede a recovery.
pub fn drop_expired(store: &mut Store, now: ClusterTime) {
    for path in list_expired_nodes(store, now) {
        // It may have gone with its directory.
        if store.contains(&path) {
            store.tree.remove(&path);
        }
    }
    for id in list_expired_leases(store, now) {
        store.remove_lease(id);
    }
}

fn list_expired_nodes(store: &Store, now: ClusterTime) -> Vec<Path> {
    let expired = store.tree.nodes().iter().filter(|(path, node)| {
        node.deadline.is_some_and(|deadline| deadline <= now) && !reserved::is_internal(path)
    });
    expired.map(|(path, _)| path.clone()).collect()
}

fn list_expired_leases(store: &Store, now: ClusterTime) -> Vec<LeaseId> {
    let leases = store.leases().all();
    let expired = leases.filter(|(_, lease)| lease.latest_deadline(store.clock()) <= now);
    expired.map(|(id, _)| id).collect()
}
