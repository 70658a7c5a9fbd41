//! Damage to one sector or block of a log that has its witness never shortens the log.

use oxetcd_testing::effort::quick_or_full;

use super::model::{Model, any_batch};
use crate::consensus::{commit, make_space};
use crate::wal::simulated::{Fault, Operation, Random, SimDisk};
use crate::wal::{
    Batch, Entry, EntryKind, HardState, LogOptions, Snapshot, SnapshotMeta, StorageError, Wal,
    write_snapshot,
};

const SECTOR: usize = 512;
const BLOCK: usize = 4096;
const SEGMENT: &str = "wal/0000000000000001.wal";

fn options(seed: u64) -> LogOptions {
    LogOptions {
        segment_bytes: 4 * BLOCK as u64,
        seed,
    }
}

/// A log, and what it has acknowledged.
struct Log {
    wal: Wal<SimDisk>,
    disk: SimDisk,
    model: Model,
    /// The lowest commit index that a start may find.
    commit: u64,
}

impl Log {
    fn new(seed: u64) -> Self {
        let disk = SimDisk::new(seed);
        Wal::create(&disk, options(seed)).expect("an empty disk");
        let (wal, _) = Wal::open(disk.clone(), options(seed)).expect("an empty log");
        let (model, commit) = (Model::default(), 0);
        Self {
            wal,
            disk,
            model,
            commit,
        }
    }

    fn write(&mut self, batch: &Batch) {
        self.wal.write(batch, true).expect("a good disk");
        self.wal.maintain().expect("a good disk");
        self.model = self.model.after(batch, batch.entries.len());
        if !batch.entries.is_empty() {
            self.commit = self.model.hard_state.commit;
        }
    }

    /// Returns a batch with one more entry of this length.
    fn entry(&self, bytes: usize) -> Batch {
        let mut hard_state = self.model.hard_state;
        hard_state.term = hard_state.term.max(1);
        let entry = Entry {
            index: self.model.last() + 1,
            term: hard_state.term,
            kind: EntryKind::Command,
            data: vec![b'x'; bytes].into(),
        };
        Batch {
            hard_state: Some(hard_state),
            entries: vec![entry],
            ..Batch::default()
        }
    }

    fn append(&mut self, bytes: usize) {
        self.write(&self.entry(bytes));
    }

    fn commit_all(&mut self) {
        let hard_state = HardState {
            commit: self.model.last(),
            ..self.model.hard_state
        };
        self.write(&Batch {
            hard_state: Some(hard_state),
            ..Batch::default()
        });
    }

    /// Does what the WAL thread does when it is idle or stops, then cuts the power and opens the log again.
    fn rest(&mut self) {
        self.wal.write_witness().expect("a good disk");
        self.restart();
        assert!(self.wal.has_witness());
    }

    fn restart(&mut self) {
        self.disk = self.disk.crash();
        let (wal, found) = Wal::open(self.disk.clone(), options(7)).expect("no damage");
        assert_eq!(Model::of(found), self.model);
        self.wal = wal;
    }

    /// Opens a copy in which these bytes of a file are overwritten. Returns whether the log is whole or refused.
    fn survives(&self, name: &str, (at, length): (usize, usize), fill: u8) -> bool {
        let mut bytes = self.disk.bytes(name).expect("listed");
        let damaged = bytes.iter_mut().skip(at).take(length);
        damaged.for_each(|byte| *byte = fill);
        let copy = self.disk.copy(1);
        copy.replace(name, bytes);
        match Wal::open(copy, options(8)) {
            Ok((_, found)) => Model::of(found).is_like(&self.model, self.commit),
            Err(error) => matches!(error, StorageError::Damaged { .. }),
        }
    }
}

#[test]
fn no_damaged_sector_or_block_loses_an_acknowledged_write() {
    let mut recycled = 0;
    for seed in 0..40 {
        let (mut random, mut log) = (Random(seed), Log::new(seed));
        for _ in 0..seed * 3 {
            let batch = any_batch(&mut random, &log.model, &log.disk).expect("a good disk");
            log.write(&batch);
            log.append(random.below(1500));
            // Earlier witnesses are overwritten, or remain beyond the end.
            if random.below(10) == 0 {
                log.rest();
            }
        }
        log.append(random.below(200));
        if seed % 2 == 1 {
            log.commit_all();
        }
        log.rest();
        let mut segments = log.disk.names();
        segments.retain(|name| name.ends_with(".wal"));
        recycled += usize::from(segments[0] != SEGMENT);
        for name in segments {
            for length in [SECTOR, BLOCK] {
                for at in (0..4 * BLOCK).step_by(length) {
                    for fill in [0, random.number().to_le_bytes()[0]] {
                        let survives = log.survives(&name, (at, length), fill);
                        assert!(survives, "seed {seed}: {name}, {length} × {fill} at {at}");
                    }
                }
            }
        }
    }
    assert!(recycled >= 15, "only {recycled} logs reused a segment");
}

/// The last record begins and ends at each offset around the boundaries of blocks, up to the end of the segment.
#[test]
fn the_last_record_may_be_anywhere() {
    for boundary in (1..=4).map(|block| block * BLOCK) {
        for before in (0..200).step_by(8) {
            let mut log = Log::new(1);
            // Besides their data, the header of the segment and these two records take 256 bytes.
            log.append(5);
            log.append(boundary - before - 251);
            log.append(5);
            if before % 16 == 0 {
                log.commit_all();
            }
            log.rest();
            for at in [boundary - BLOCK, boundary] {
                for fill in [0, 0xa5] {
                    let survives = log.survives(SEGMENT, (at, BLOCK), fill);
                    assert!(survives, "{before} before {boundary}: {fill} at {at}");
                }
            }
        }
    }
}

#[test]
fn a_log_without_a_witness_gets_one_and_its_end_is_doubted() {
    let mut log = Log::new(1);
    log.append(BLOCK - 171);
    log.append(5);
    log.restart();
    assert!(!log.wal.has_witness() && !log.wal.is_end_uncertain());
    assert!(!log.survives(SEGMENT, (BLOCK, BLOCK), 0xa5));

    // The damage begins at the header of the second record.
    let mut bytes = log.disk.bytes(SEGMENT).expect("there");
    bytes[BLOCK..2 * BLOCK].fill(0xa5);
    let copy = log.disk.copy(1);
    copy.replace(SEGMENT, bytes);
    let (wal, found) = Wal::open(copy, options(2)).expect("it may be torn");
    assert_eq!((found.entries.len(), found.dropped), (1, None));
    assert!(wal.is_end_uncertain());

    log.rest();
    assert!(log.survives(SEGMENT, (BLOCK, BLOCK), 0xa5));
}

#[test]
fn the_witness_shares_the_sync_of_the_commit_index_and_takes_no_space() {
    let mut log = Log::new(1);
    log.append(5);
    log.append(5);
    let syncs = log.disk.syncs();
    for _ in 0..50 {
        log.append(5);
        assert!(!log.wal.has_witness());
        log.commit_all();
        log.wal.write_witness().expect("a good disk");
    }
    assert_eq!(log.disk.syncs() - syncs, 100);
    assert_eq!(log.wal.size(), options(1).segment_bytes);
}

#[test]
fn a_write_that_is_torn_beside_or_over_a_witness_is_no_damage() {
    for seed in 0..quick_or_full(30, 300) {
        let (mut random, mut log) = (Random(seed), Log::new(seed));
        log.append(random.below(3 * BLOCK));
        log.rest();
        let before = log.model.clone();
        let batch = log.entry(random.below(2 * BLOCK));
        let after = before.after(&batch, 1);
        log.disk
            .plan(Operation::Change, random.number() % 5, Fault::Crash);
        let is_written = log.wal.write(&batch, true).is_ok();
        let _ = log.wal.write_witness();
        let (_, found) = Wal::open(log.disk.crash(), options(2)).expect("only torn");
        let found = Model::of(found);
        assert!(found == after || found == before && !is_written, "{seed}");
    }
}

#[test]
fn a_record_that_waits_for_space_stays_in_its_segment() {
    for seed in 0..40 {
        let mut log = Log::new(seed);
        log.append(3 * BLOCK);
        let batch = log.entry(0);
        log.disk.plan(Operation::Write, 0, Fault::Full);
        let is_full = |result| matches!(result, Err(StorageError::Full { .. }));
        assert!(is_full(log.wal.write(&batch, true)));
        assert!(is_full(log.wal.write_witness()));
        log.write(&batch);
        log.rest();
    }
}

#[test]
fn the_next_segment_survives_a_restart_on_a_full_disk() {
    let mut log = Log::new(1);
    for _ in 0..3 {
        log.append(BLOCK);
    }
    // Only kill the process, because a simulated power failure may lose the name of the next segment.
    let disk = log.disk.kill();
    disk.fill(true);

    (log.wal, _) = Wal::open(disk.clone(), options(2)).expect("a start needs no space");
    for _ in 0..3 {
        log.append(BLOCK);
    }

    let (_, recovered) = Wal::open(disk.crash(), options(3)).expect("an intact log");
    assert_eq!(recovered.entries, log.model.entries);
}

#[test]
fn a_snapshot_overtakes_the_entries_that_wait_for_a_segment_and_frees_one() {
    for is_from_leader in [false, true] {
        // Fill two segments with three entries each, and leave no room for a third segment.
        let mut log = Log::new(1);
        for _ in 0..6 {
            let batch = log.entry(BLOCK);
            log.wal.write(&batch, true).expect("a good disk");
            log.model = log.model.after(&batch, 1);
        }
        let meta = SnapshotMeta {
            index: if is_from_leader { 9 } else { 5 },
            term: 1,
            ..SnapshotMeta::default()
        };
        write_snapshot(&log.disk, &meta, std::iter::empty()).expect("a good disk");
        log.disk.fill(true);

        let mut batch = log.entry(BLOCK);
        let refused = log.wal.write(&batch, true);
        assert!(matches!(refused, Err(StorageError::Full { .. })));

        let mut later = Batch::default();
        if is_from_leader {
            let mut entry = batch.entries[0].clone();
            entry.index = 10;
            (later.reset, later.entries) = (Some(meta.clone()), vec![entry]);
        } else {
            later.compact = Some(meta.clone());
        }
        log.wal.reorder(&mut batch, [later].into_iter());
        log.wal.write(&batch, true).expect("a recycled segment");

        let (_, found) = Wal::open(log.disk.crash(), options(2)).expect("an intact log");
        let indices = Vec::from_iter(found.entries.iter().map(|entry| entry.index));
        assert_eq!(found.snapshot, Some(meta));
        assert_eq!(indices, if is_from_leader { vec![10] } else { vec![6, 7] });
    }
}

#[test]
fn old_snapshots_are_removed_while_the_entries_after_a_new_one_still_wait() {
    let mut log = Log::new(1);
    for _ in 0..3 {
        let batch = log.entry(BLOCK);
        log.wal.write(&batch, true).expect("a good disk");
        log.model = log.model.after(&batch, 1);
    }
    let [old, new] = [2, 9].map(|index| SnapshotMeta {
        index,
        term: 1,
        ..SnapshotMeta::default()
    });
    for meta in [&old, &new] {
        write_snapshot(&log.disk, meta, std::iter::empty()).expect("a good disk");
    }
    log.disk.fill(true);

    // The snapshot's record fits into the only segment, but the entry does not.
    let mut batch = log.entry(BLOCK);
    batch.entries[0].index = 10;
    batch.reset = Some(new.clone());
    for _ in 0..2 {
        let refused = commit(&mut log.wal, &batch);
        assert!(matches!(refused, Err(StorageError::Full { .. })));
        assert!(Snapshot::exists(&log.disk, &old));
        make_space(&mut log.wal, 1, &mut batch, || None);
    }

    assert!(!Snapshot::exists(&log.disk, &old));
    assert!(Snapshot::exists(&log.disk, &new));
}
