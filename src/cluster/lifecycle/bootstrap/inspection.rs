//! A read-only look at a data directory, whose daemon may be running.

use std::path::Path;

use oxetcd_base::cluster::{Address, Member, MemberId, peer_address};
use oxetcd_replication::wal::{Founding, Identity, RealDisk, read_intact_log};
use oxetcd_store::HistoryLimits;
use oxetcd_system::host::Failure;

use super::forced::is_fresh_restore;
use super::local::load_store;
use crate::replay::replay;

/// A member whose data a start does not set aside.
pub struct StoredMember {
    pub id: MemberId,
    pub name: String,
    /// The names of all members of its cluster.
    pub names: Vec<String>,
    /// Whether it has founded its cluster, and is still the only member.
    pub is_alone: bool,
    /// Its own peer address; `None` if it was removed from its cluster.
    pub address: Option<Address>,
    /// The peer addresses of all members of its cluster.
    pub peers: Vec<Address>,
    /// The number of clients' keys in both keyspaces, directories included.
    pub client_keys: usize,
    /// The index of the last entry of its log.
    pub last_index: u64,
    /// Whether a restore has made it, and it has not run since.
    pub is_fresh_restore: bool,
}

/// Returns the member in a data directory, without taking the lock or repairing a file. Returns `None` for the directory of
/// a worker or a standby, and for the unused cluster that the package starts.
///
/// # Errors
///
/// The directory has data that cannot be read.
pub fn find_stored_member(directory: &Path) -> Result<Option<StoredMember>, Failure> {
    if !oxetcd_system::config::has_snapshot(directory) {
        return Ok(None);
    }

    let disk = RealDisk::new(directory);
    let unreadable =
        || Failure::Directory(String::from("it is damaged, or a later release wrote it"));
    let identity = Identity::peek(&disk).ok_or_else(unreadable)?;
    let (snapshot, _, mut entries) = read_intact_log(&disk)?.ok_or_else(unreadable)?;

    // Replay uncommitted entries too, because a client's write may be among them.
    let mut store = load_store(&disk, &snapshot, HistoryLimits::default())?;
    replay(&mut store, &mut entries)?;

    let is_alone = identity.founding == Founding::Alone && store.members().count() <= 1;
    if is_alone && !store.is_used() {
        return Ok(None);
    }

    let to_address = |member: &Member| peer_address(&member.peer_url).ok();
    Ok(Some(StoredMember {
        id: identity.id,
        is_fresh_restore: is_fresh_restore(&identity),
        last_index: entries.last().map_or(snapshot.index, |entry| entry.index),
        name: identity.name,
        names: store.members().map(|member| member.name.clone()).collect(),
        is_alone,
        address: store.member(identity.id).and_then(to_address),
        peers: store.members().filter_map(to_address).collect(),
        client_keys: store.client_keys(),
    }))
}
