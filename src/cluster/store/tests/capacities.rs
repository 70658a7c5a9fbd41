//! The capacities that members record.

use data_encoding::HEXLOWER;

use oxetcd_base::cluster::ClusterVersion;

use super::membership::{member, remove};
use super::*;

/// Returns the bytes of a sample, whose lines have hex digits, and after a `|` their meaning.
fn decode_sample(sample: &str) -> Vec<u8> {
    let fields = sample.lines().filter_map(|line| line.split('|').next());
    let digits = String::from_iter(fields.flat_map(str::split_whitespace));
    HEXLOWER.decode(digits.as_bytes()).expect("hex digits")
}

fn apply_body(run: &mut Run, body: &[u8]) {
    let entry = codec::decode_entry(&codec::entry(run.clock, None, body)).expect("an entry");
    let applied = run.store.apply_entry(&entry, 1, &mut run.events);
    applied.expect("a valid command");
}

fn list_capacities(store: &Store) -> Vec<(u64, u64)> {
    Vec::from_iter(store.capacities().map(|(id, bytes)| (id.get(), bytes)))
}

#[test]
fn the_capacities_of_cluster_version_11_keep_their_bytes() {
    let stored = include_str!("../../../../tests/data/cluster-version-11/capacities.txt");
    let samples = Vec::from_iter(stored.split("\n\n").map(decode_sample));
    let [image, set, clear] = samples.as_slice() else {
        panic!("the file has an image and two commands");
    };
    let encode = |store: &Store| Vec::from_iter(image::encode(store)).concat();

    let mut run = Run::new();
    run.store = image::decode(image, HistoryLimits::default()).expect("an image");
    assert_eq!(list_capacities(&run.store), [(1, 300), (2, 256 << 20)]);
    assert_eq!(&encode(&run.store), image);

    let id = MemberId::new(2).expect("not zero");
    assert_eq!(codec::encode_capacity(id, 0), clear);
    apply_body(&mut run, clear);
    assert_eq!(list_capacities(&run.store), [(1, 300)]);

    assert_eq!(codec::encode_capacity(id, 256 << 20), set);
    assert!(codec::is_forwardable(set));
    apply_body(&mut run, set);
    assert_eq!(&encode(&run.store), image);
}

#[test]
fn a_capacity_needs_cluster_version_11_and_stays_with_its_seat() {
    let mut run = Run::new();
    run.store.upgrade(ClusterVersion::V10);
    let record_all = |run: &mut Run| {
        for id in (1..=3).filter_map(MemberId::new) {
            apply_body(run, &codec::encode_capacity(id, 500));
        }
    };
    run.done(Command::PutMember(member(1, "m1", 1)));
    run.done(Command::PutMember(member(2, "m2", 2)));
    record_all(&mut run);
    assert_eq!(list_capacities(&run.store), []);

    run.store.upgrade(ClusterVersion::V11);
    record_all(&mut run);
    assert_eq!(list_capacities(&run.store), [(1, 500), (2, 500)]);

    run.done(remove(2, "m2"));
    run.done(Command::ReplaceMember {
        old: MemberId::new(1).expect("not zero"),
        member: member(4, "m1", 1),
    });
    record_all(&mut run);
    assert_eq!(list_capacities(&run.store), [(4, 500)]);
}
