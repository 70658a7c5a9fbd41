//! A directory that etcd 3.5 has written, and its entries with random changes.

use std::fs::File;
use std::path::{Path, PathBuf};

use proptest::prelude::*;
use prost::Message as _;

use oxetcd_store::{HistoryLimits, WallTime, image};

use super::files::{list_files, open_log};
use super::message::V3Request;
use super::tree::Tree;
use super::v2::is_v3_request;
use super::{Admissions, Directory, Replay};
use crate::upstream::etcd3::Database;
use crate::upstream::etcd3::log::Position;

fn recorded(path: &str) -> PathBuf {
    let root = Path::new(oxetcd_testing::REPOSITORY);
    root.join("tests/data/old_etcd/3.5").join(path)
}

#[test]
fn the_log_is_applied_after_the_database() {
    let directory = Directory::open(&recorded(""), &recorded("member/wal"));
    let directory = directory.expect("not in use").expect("a log");
    let content = directory
        .read(HistoryLimits::default(), None, 1)
        .expect("intact");
    let store = content.to_store(WallTime::default()).expect("valid");
    let (keyspace, access) = (store.keyspace(), store.access());
    assert_eq!((keyspace.revision(), keyspace.compacted()), (8, 4));
    assert_eq!((keyspace.count(), store.leases().count()), (3, 1));
    assert!(access.enabled && access.users.keys().eq(["ann", "root"]));
    assert!(bcrypt::verify("new", &access.users["ann"].password).expect("a hash"));
    assert!(access.users["ann"].roles.iter().eq(["web"]));
    assert_eq!(store.grants().of_role("web").count(), 1);
    let members = content.summary.members.iter();
    let mut members: Vec<_> = members.map(|one| (&*one.name, one.is_learner)).collect();
    members.sort_unstable();
    assert_eq!(members, [("", true), ("m1", false)]);
}

proptest! {
    #[test]
    fn any_entries_give_a_store_that_can_be_saved(
        patches in prop::collection::vec((0..40_usize, any::<prop::sample::Index>(), any::<u8>()), 0..30),
        history_bytes in 0..2000_u64,
    ) {
        let (folder, limits) = (recorded("member/wal"), HistoryLimits::default());
        let segments = list_files(&folder, "wal").expect("a folder");
        let mut log = open_log(&folder, &segments).expect("a log");
        let database = File::open(recorded("member/snap/db")).expect("a file");
        let database = Database::read_with_history(database, history_bytes).expect("a database");
        let mut replay = Replay::new(database, limits).expect("loaded");
        let (mut tree, mut v2_entries) = (Tree::default(), Vec::new());
        for (number, position) in log.positions_after(Position::default()).iter().enumerate() {
            let mut entry = log.read_entry(position.index).expect("an entry");
            let mut data = entry.data.to_vec();
            for (_, place, byte) in patches.iter().filter(|patch| patch.0 == number) {
                if !data.is_empty() {
                    *place.get_mut(&mut data) = *byte;
                }
            }
            entry.data = data.into();
            if is_v3_request(&entry) {
                // It may not be a request any more.
                let _ = V3Request::decode(entry.data).map(|request| replay.apply(request, history_bytes));
            } else {
                v2_entries.push(entry);
            }
        }
        let merged = tree.apply_entries(&v2_entries, &Admissions::default());
        prop_assert!(merged.iter().all(|key| key.contains(char::REPLACEMENT_CHARACTER)));
        prop_assert!(tree.members().iter().all(|member| !tree.is_removed(member.id)));
        let (store, _) = replay.finish();
        let saved = image::encode(&store).collect::<Vec<_>>().concat();
        prop_assert_eq!(image::decode(&saved, limits).map(|store| store.hash()), Ok(store.hash()));
    }
}
