//! The member file is always the old one or the new one.

use oxetcd_base::cluster::{ClusterId, MemberId};

use crate::wal::identity::{MEMBER_FILE, MEMBER_FILE_COPY};
use crate::wal::simulated::{Fault, Operation, Random, SimDisk};
use crate::wal::{Founding, Identity, StorageError};

fn identity(boots: u64) -> Identity {
    Identity {
        id: MemberId::new(0x12).expect("not zero"),
        cluster: None,
        name: "check in ra 0".into(),
        founding: Founding::Discovery,
        boots,
    }
}

#[test]
fn it_reads_as_written() {
    let mut disk = SimDisk::new(1);
    assert_eq!(Identity::load(&disk).expect("empty"), None);
    let mut who = identity(1);
    for cluster in [None, ClusterId::new(u64::MAX)] {
        who.cluster = cluster;
        who.save(&disk).expect("a good disk");
        disk = disk.crash();
        let read = Identity::load(&disk).expect("whole");
        assert_eq!(read, Some(who.clone()));
    }
}

#[test]
fn a_crash_leaves_the_old_one_or_the_new_one() {
    for seed in 0..200 {
        let disk = SimDisk::new(seed);
        identity(1).save(&disk).expect("a good disk");
        disk.plan(Operation::Change, seed % 12, Fault::Crash);
        let saved = identity(2).save(&disk).is_ok();
        let disk = disk.crash();
        let boots = Identity::load(&disk).expect("whole").map(|who| who.boots);
        assert!(boots == Some(2) || (boots == Some(1) && !saved), "{seed}");
        identity(3).save(&disk).expect("whatever was left");
    }
}

/// Each start is interrupted at a random step, by a power failure or by an error that leaves unsynced bytes behind.
#[test]
fn interrupted_starts_on_a_full_disk_never_lose_it_or_repeat_a_number() {
    for seed in 0..500 {
        let mut random = Random(seed);
        let mut disk = SimDisk::new(seed);
        let mut last_counted = 10;
        identity(last_counted).save(&disk).expect("a good disk");
        disk.fill(true);

        for _ in 0..8 {
            let fault = if random.coin() {
                Fault::Crash
            } else {
                Fault::Io
            };
            disk.plan(Operation::Change, random.number() % 20, fault);
            match count_start(&disk) {
                Ok(boots) => {
                    assert!(boots > last_counted, "{seed}");
                    last_counted = boots;
                }
                Err(error) => assert!(matches!(error, StorageError::Io { .. }), "{seed}: {error}"),
            }
            disk = disk.kill();
        }

        let boots = count_start(&disk.crash()).expect("a start needs no space");
        assert!(boots > last_counted, "{seed}");
    }
}

fn count_start(disk: &SimDisk) -> Result<u64, StorageError> {
    let boots = Identity::load(disk)?.expect("it was saved").boots + 1;
    identity(boots).save(disk).map(|()| boots)
}

#[test]
fn the_only_intact_copy_is_never_overwritten() {
    let disk = SimDisk::new(1);
    identity(1).save(&disk).expect("a good disk");
    disk.delete(MEMBER_FILE_COPY);
    disk.fill(true);

    assert!(identity(2).save(&disk).is_err());
    assert_eq!(Identity::peek(&disk), Some(identity(1)));
}

#[test]
fn no_flipped_bit_passes_and_a_later_version_is_reported() {
    let disk = SimDisk::new(1);
    identity(1).save(&disk).expect("a good disk");
    let good = disk.bytes(MEMBER_FILE).expect("there");
    for bit in 0..good.len() * 8 {
        let mut bad = good.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        // Either copy is replaced by the other one.
        for name in [MEMBER_FILE, MEMBER_FILE_COPY] {
            disk.replace(name, bad.clone());
            let read = Identity::load(&disk).expect("the other is whole");
            assert_eq!(read, Some(identity(1)), "bit {bit} of {name}");
            assert_eq!(disk.bytes(name), Some(good.clone()));
        }
        disk.replace(MEMBER_FILE, bad.clone());
        disk.replace(MEMBER_FILE_COPY, bad);
        assert!(Identity::load(&disk).is_err(), "bit {bit}");
        disk.replace(MEMBER_FILE, good.clone());
        disk.replace(MEMBER_FILE_COPY, good.clone());
    }
    for name in [MEMBER_FILE, MEMBER_FILE_COPY] {
        disk.replace(name, b"oxetcd member 2\nwhatever".to_vec());
    }
    let error = Identity::load(&disk).expect_err("newer");
    assert!(matches!(error, StorageError::Newer { version: 2, .. }));
}

#[test]
fn a_name_that_would_break_the_file_is_refused() {
    let mut who = identity(1);
    who.name = "a\nid 13".into();
    assert!(who.save(&SimDisk::new(1)).is_err());
}
