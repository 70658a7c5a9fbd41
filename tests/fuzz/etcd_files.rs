//! The readers of etcd's database and log.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::sync::LazyLock;

use oxetcd_lifecycle::upstream::etcd3::log::{Log, Position, decode_snapshot};
use oxetcd_lifecycle::upstream::etcd3::{self, Database, Error, Totals};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

const SNAPSHOT: &[u8] = include_bytes!("../data/etcd-snapshots/3.5.snap");
const DATABASE: &[u8] = SNAPSHOT.split_at(SNAPSHOT.len() - SHA256_OUTPUT_LEN).0;
const SEGMENT: &[u8] =
    include_bytes!("../data/old_etcd/3.5/member/wal/0000000000000000-0000000000000000.wal");
const PAGE_BYTES: usize = 4096;

/// The offsets in the database that are not inside a long run of one byte.
static PLACES: LazyLock<Vec<usize>> = LazyLock::new(|| {
    let windows = DATABASE.windows(24).enumerate();
    let varied = windows.filter(|(_, bytes)| bytes.iter().any(|byte| *byte != bytes[0]));
    (0..12).chain(varied.map(|(start, _)| start + 12)).collect()
});

/// Changes up to 8 bytes of a real snapshot as `bytes` say, and corrects its checksums, which random bytes never match.
/// What is read without an error is a valid keyspace.
pub fn snapshot(bytes: &[u8]) {
    let mut file = DATABASE.to_vec();
    // From all bytes, so that each mutation of a text changes other places.
    let salt = usize::from(
        bytes
            .iter()
            .fold(0, |sum: u16, byte| sum.rotate_left(3) ^ u16::from(*byte)),
    );
    for &[low, high, byte] in bytes.as_chunks().0.iter().take(1 + bytes.len() % 8) {
        let place = usize::from(u16::from_le_bytes([low, high])) + salt;
        file[PLACES[place % PLACES.len()]] = byte;
    }
    for meta in [16, PAGE_BYTES + 16] {
        let fnv = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        let sum = file[meta..][..56].iter().fold(0xcbf2_9ce4_8422_2325, fnv);
        file[meta + 56..][..8].copy_from_slice(&sum.to_le_bytes());
    }
    let has_keys = etcd3::has_keys(Cursor::new(&file));
    if let Ok(Totals { keys, bytes, .. }) = etcd3::read_totals(Cursor::new(&file)) {
        assert!(keys <= bytes && bytes <= file.len() as u64);
    }
    let sum = digest(&SHA256, &file);
    file.extend_from_slice(sum.as_ref());
    let database = match Database::read_snapshot(Cursor::new(&file)) {
        Ok(database) => database,
        Err(Error::Damaged { .. } | Error::Unsupported(_) | Error::TooNew(_))
            if bytes.len() >= 3 =>
        {
            return;
        }
        Err(error) => panic!("{error}"),
    };
    assert!(has_keys.expect("a database") || database.versions.is_empty());
    let content = Cursor::new(&file[..DATABASE.len()]);
    let longer = Database::read_with_history(content, salt as u64 % 2048).expect("the same file");
    assert_eq!(check_versions(&longer), check_versions(&database));
}

/// Checks that no version is missing after the oldest revision. Returns the revisions of the current keys.
fn check_versions(database: &Database) -> Vec<i64> {
    assert!([database.compacted, database.oldest, database.revision].is_sorted());
    assert!(database.versions.is_sorted_by_key(|key| key.mod_revision));
    let mut current = BTreeMap::new();
    for key in &database.versions {
        let previous = match key.version {
            0 => current.remove(&key.key[..]),
            _ => current.insert(&key.key[..], key),
        };
        assert!(key.mod_revision >= database.oldest || previous.is_none() && key.version > 0);
        assert!(key.mod_revision <= database.oldest || previous.is_none() == (key.version == 1));
    }
    for key in current.values() {
        assert!(!key.key.is_empty() && key.version > 0);
        assert!([1, key.create_revision, key.mod_revision, database.revision].is_sorted());
        assert!(key.lease == 0 || database.leases.contains_key(&key.lease));
    }
    current.values().map(|key| key.mod_revision).collect()
}

/// Reads `bytes` as a snapshot file and as segments, and a real segment with changes that `bytes` choose. No change of that
/// segment yields an entry that it does not have.
pub fn log(bytes: &[u8]) {
    let read = |segments: &[&[u8]]| {
        let mut log = Log::open(segments.iter().map(Cursor::new)).expect("in memory");
        let positions = log.positions_after(Position::default());
        let entries = positions.iter().map(|at| log.read_entry(at.index));
        let entries = entries.map(|entry| entry.expect("its checksum was verified"));
        let entries = entries.map(|entry| (entry.term, entry.index, entry.kind, entry.data));
        entries.collect::<Vec<_>>()
    };
    let _ = decode_snapshot(bytes.to_vec().into());
    read(&[bytes, bytes]);
    let mut segment = SEGMENT.to_vec();
    for &[low, high, byte] in bytes.as_chunks().0.iter().take(1 + bytes.len() % 4) {
        let place = usize::from(u16::from_le_bytes([low, high])) + bytes.len();
        segment[place % SEGMENT.len()] = byte;
    }
    let whole = read(&[SEGMENT]);
    assert!(whole.len() > 30);
    assert!(read(&[&segment]).iter().all(|entry| whole.contains(entry)));
}
