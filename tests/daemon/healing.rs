//! Members whose data is damaged: they come back by themselves while the others keep the quorum, and say what is intact
//! where they do not.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS, TIMEOUT};
use crate::v3_keys::Keys;

const BLOCK: usize = 4096;

fn write(member: &Member, key: &str) {
    let answer = member.put(&format!("/v2/keys/{key}"), "value=x");
    assert_eq!(answer.expect("it serves").status, 201);
}

fn has(member: &Member, key: &str) -> bool {
    let found = member.get(&format!("/v2/keys/{key}?quorum=true"));
    found.is_ok_and(|answer| answer.status == 200)
}

/// The newest file with this ending in a folder of the data directory.
fn newest(directory: &Path, folder: &str, ending: &str) -> PathBuf {
    let files = fs::read_dir(directory.join(folder)).expect("a folder");
    let files = files.map(|file| file.expect("a file").path());
    let found = files.filter(|path| path.extension().is_some_and(|end| end == ending));
    found.max().expect("a file")
}

/// Change a byte of the record with this text.
fn damage_record(directory: &Path, text: &str) {
    let segment = newest(directory, "wal", "wal");
    let mut bytes = fs::read(&segment).expect("readable");
    let mut windows = bytes.windows(text.len());
    let at = windows.position(|window| window == text.as_bytes());
    bytes[at.expect("it is in the log")] ^= 1;
    fs::write(&segment, &bytes).expect("writable");
}

fn id_of(member: &Member, name: &str) -> String {
    let list = member.get("/v2/members").expect("it serves").json();
    let mut members = list["members"].as_array().into_iter().flatten();
    let found = members.find(|member| member["name"] == name);
    found.expect("it is listed")["id"].to_string()
}

/// A damaged record, a damaged and a missing snapshot: each time a new identity receives everything, and the founder,
/// which has no `-peers`, finds the others by its own record.
#[test]
fn a_damaged_member_comes_back_by_itself() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    write(&cluster.members[0], "first");
    let harms: [fn(&Path); 3] = [
        |directory| damage_record(directory, "first"),
        |directory| {
            let snapshot = newest(directory, "snap", "snap");
            let mut bytes = fs::read(&snapshot).expect("readable");
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            fs::write(&snapshot, &bytes).expect("writable");
        },
        |directory| fs::remove_file(newest(directory, "snap", "snap")).expect("it was there"),
    ];
    for (number, harm) in harms.into_iter().enumerate() {
        cluster.wait_for_size(number, 3);
        write(&cluster.members[number], &format!("before-{number}"));
        wait_for_witness(&cluster, number);
        let name = format!("m{number}");
        let before = id_of(&cluster.members[number], &name);
        cluster.members[number].kill();
        harm(&cluster.directory().join(format!("m{number}.etcd")));
        cluster.members[number].start();
        cluster.wait_for(number, |member| has(member, &format!("before-{number}")));
        cluster.wait_for(number, Member::is_voter);
        assert_ne!(id_of(&cluster.members[number], &name), before);
        assert_eq!(cluster.members[number].members().len(), 3);
    }
}

/// On its own, it says what is damaged and what is intact, and goes on with that if it is told to.
#[test]
fn a_damaged_member_alone_stops_and_can_go_on_with_what_is_intact() {
    let mut cluster = Cluster::start(1);
    for key in ["kept", "damaged", "later"] {
        write(&cluster.members[0], key);
    }
    wait_for_witness(&cluster, 0);
    cluster.members[0].kill();
    damage_record(&cluster.directory().join("m0.etcd"), "damaged");
    let log = cluster.members[0].start_failing(65);
    for said in [
        "is damaged at byte",
        "Intact are the 2 keys as of entry",
        "etcdctl snapshot restore",
        "-force-new-cluster",
    ] {
        assert!(log.contains(said), "{said} is not in:\n{log}");
    }
    cluster.members[0].add_argument("-force-new-cluster");
    cluster.members[0].start();
    cluster.wait_for(0, |member| has(member, "kept"));
    assert!(!has(&cluster.members[0], "damaged"));
    write(&cluster.members[0], "new");
    // The option is still there, and does not act again.
    cluster.members[0].kill();
    cluster.members[0].start();
    cluster.wait_for(0, |member| has(member, "new"));
}

/// With one of three away, the damaged one is needed: it stops, and comes back once the others are there.
#[test]
fn a_damaged_member_that_is_needed_waits_for_the_others() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    write(&cluster.members[0], "first");
    cluster.wait_for(1, |member| has(member, "first"));
    cluster.wait_for(2, |member| has(member, "first"));
    wait_for_witness(&cluster, 2);
    cluster.members[1].kill();
    cluster.members[2].kill();
    damage_record(&cluster.directory().join("m2.etcd"), "first");
    cluster.members[2].start();
    let status = cluster.members[2].end(2 * TIMEOUT).expect("it ends");
    let log = cluster.members[2].log();
    assert!(crate::cluster::exited_with(status, 65), "{log}");
    assert!(
        log.contains("The other members cannot replace it now"),
        "{log}"
    );
    cluster.members[1].start();
    cluster.members[2].start();
    cluster.wait_for(2, |member| has(member, "first"));
    cluster.wait_for_size(2, 3);
}

/// Returns the newest segment of a member, and the offsets of its blocks that are not all zeros.
fn used_blocks(cluster: &Cluster, number: usize) -> (PathBuf, Vec<usize>) {
    let directory = cluster.directory().join(format!("m{number}.etcd"));
    let segment = newest(&directory, "wal", "wal");
    let mut bytes = vec![0; 32 * BLOCK];
    let read = File::open(&segment).and_then(|file| file.read_exact_at(&mut bytes, 0));
    read.expect("readable");
    let blocks = bytes.chunks(BLOCK).zip((0..).step_by(BLOCK));
    let used = blocks.filter(|(block, _)| *block != [0; BLOCK]);
    (segment, used.map(|(_, at)| at).collect())
}

fn overwrite(segment: &Path, at: usize, bytes: &[u8]) {
    let file = File::options().write(true).open(segment).expect("writable");
    file.write_all_at(bytes, at as u64).expect("written");
}

/// Waits until the last used block of a member's first segment is a witness that names the end of its records.
pub fn wait_for_witness(cluster: &Cluster, number: usize) {
    cluster.wait_for(number, |_| {
        let (segment, blocks) = used_blocks(cluster, number);
        let file = File::open(segment).expect("readable");
        let read = |at: u64| {
            let mut field = [0; 8];
            let read = file.read_exact_at(&mut field, at);
            read.ok().map(|()| u64::from_le_bytes(field))
        };
        let last = *blocks.last().expect("a header") as u64;
        // A number in an ordinary record can look like an end, but only a witness follows a gap.
        let mut gap = (last.saturating_sub(1024)..last).step_by(8);
        gap.all(|at| read(at) == Some(0))
            && read(last + 24).is_some_and(|end| 0 < end && end < last && read(end) == Some(0))
    });
}

/// Each used block in turn, after a stop directly behind the last write, and after a kill of the idle member.
#[test]
fn a_damaged_block_never_leaves_fewer_keys() {
    for (is_killed, fill) in [(false, 0xa5), (true, 0)] {
        // The commit index is not written in this time.
        let timing = [
            "-peer-heartbeat-interval=1000",
            "-peer-election-timeout=5000",
        ];
        let mut cluster = Cluster::start_with(1, &timing);
        let keys = Keys::at(cluster.members[0].client);
        for number in 0..60 {
            keys.put(&format!("d/{number}"), "x");
        }
        if is_killed {
            wait_for_witness(&cluster, 0);
            cluster.members[0].kill();
        } else {
            cluster.members[0].signal("-TERM");
            assert!(cluster.members[0].end(TIMEOUT).expect("it ends").success());
        }
        let (segment, mut blocks) = used_blocks(&cluster, 0);
        let original = fs::read(&segment).expect("readable");
        let witness = blocks.pop().expect("a header");
        // A pause between two writes leaves an earlier witness beyond the end of the log, where damage loses nothing.
        let end = original[witness + 24..][..8].try_into().expect("8 bytes");
        blocks.retain(|at| (*at as u64) < u64::from_le_bytes(end));
        assert!(blocks.len() > 1, "{blocks:?}");
        for at in blocks {
            overwrite(&segment, at, &[fill; BLOCK]);
            let log = cluster.members[0].start_failing(65);
            assert!(log.contains("is damaged at byte"), "{log}");
            overwrite(&segment, at, &original[at..at + BLOCK]);
        }
        overwrite(&segment, witness, &[fill; BLOCK]);
        cluster.members[0].start();
        cluster.wait_for(0, |member| has(member, "formed"));
        assert_eq!(keys.list("d").len(), 60);
    }
}

#[test]
fn a_member_whose_last_block_is_damaged_heals() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    for number in 0..60 {
        write(&cluster.members[2], &format!("key-{number}"));
    }
    let before = id_of(&cluster.members[2], "m2");
    // It responds once a quorum has the entry, which may be before its own log has it.
    cluster.wait_for(2, |_| {
        let (segment, blocks) = used_blocks(&cluster, 2);
        let bytes = fs::read(segment).expect("readable");
        let used = &bytes[..blocks.last().expect("a header") + BLOCK];
        used.windows(6).any(|text| text == b"key-59")
    });
    wait_for_witness(&cluster, 2);
    cluster.members[2].kill();
    let (segment, blocks) = used_blocks(&cluster, 2);
    let bytes = fs::read(&segment).expect("readable");
    let mut windows = bytes[..*blocks.last().expect("a header")].windows(6);
    let at = windows.position(|text| text == b"key-59").expect("logged");
    overwrite(&segment, at / BLOCK * BLOCK, &[0; BLOCK]);
    cluster.members[2].start();
    cluster.wait_for(2, |member| has(member, "key-59"));
    assert_ne!(id_of(&cluster.members[2], "m2"), before);
}
