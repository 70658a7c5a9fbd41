//! The v3 state on one store. `tests/simulation` compares it with a model under faults.

mod keeper;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;

use oxetcd_base::access::{Change, Permissions, Principal};
use oxetcd_base::cluster::{ClusterVersion, Member, PublicKey};

use oxetcd_base::access::ranges::{KeyRange, Permission};

use super::*;
use crate::codec::decode_entry;
use crate::image::{Decoder, ImageError};
use crate::{Alarm, AlarmChange, ClusterTime, HistoryLimits, LogEntry, Stamped, WallTime};

const LIMITS: HistoryLimits = HistoryLimits {
    events: 10,
    bytes: 1 << 20,
};

/// A store, and the time and term of its next entries.
struct Run {
    store: Store,
    now: ClusterTime,
    term: u64,
    keeper: LeaseKeeper,
}

impl Run {
    fn new() -> Self {
        Self {
            store: Store::new(LIMITS).at_latest_version(),
            now: ClusterTime::ZERO,
            term: 1,
            keeper: LeaseKeeper::default(),
        }
    }

    /// Applies an operation by way of its encoding.
    fn apply_as(&mut self, caller: &Principal, operation: &Operation) -> Result<Reply, Error> {
        let entry = crate::codec::entry(self.now, None, &encode(caller, operation));
        let Ok(LogEntry::V3 { stamp, id, command }) = decode_entry(&entry) else {
            unreachable!("it is decoded as it was encoded");
        };
        assert_eq!((&command.caller, &command.operation), (caller, operation));
        let result = self
            .store
            .apply_v3_entry(stamp, id, self.term, &command, None);
        result.expect("an entry without an id is applied")
    }

    /// Renews leases in one entry, by way of its encoding.
    fn renew(&mut self, caller: &Principal, leases: &[LeaseId]) -> Result<(), Error> {
        let (caller, leases) = (caller.clone(), leases.to_vec());
        let sent = Renewals { caller, leases };
        let entry = crate::codec::entry(self.now, None, &sent.encode());
        let Ok(LogEntry::Renewals {
            stamp,
            id,
            renewals,
        }) = decode_entry(&entry)
        else {
            unreachable!("it is decoded as it was encoded");
        };
        assert_eq!(renewals, sent);
        let result = self.store.apply_renewals(stamp, id, self.term, &renewals);
        result.expect("an entry without an id is applied").map(drop)
    }

    fn apply(&mut self, operation: Operation) -> Result<(), Error> {
        self.apply_as(&Principal::Root, &operation).map(drop)
    }

    fn ok(&mut self, operation: Operation) {
        assert_eq!(self.apply(operation), Ok(()));
    }

    fn v2(&mut self, command: crate::Command) {
        let (stamp, id) = (self.now, None);
        let applied = (self.store).apply(&Stamped { stamp, id, command }, &mut Vec::new());
        applied.expect("a valid command");
    }

    /// Lets time pass, and does what a leader does then. Returns the number of its entries.
    fn pass(&mut self, seconds: u64) -> usize {
        self.now = self.now.plus(Duration::from_secs(seconds));
        let mut steps = 0;
        while self.store.needs_maintenance(self.term, self.now) {
            self.ok(Operation::Maintain);
            steps += 1;
        }

        self.keeper.enter_term(self.term);
        while let Some(expiry) = self.keeper.choose_expiry(&self.store, self.now) {
            self.ok(expiry);
            steps += 1;
        }
        steps
    }

    /// Returns the leases in the order of their recorded deadlines.
    fn list_leases(&self) -> Vec<LeaseId> {
        let mut leases = Vec::from_iter(self.store.leases().all());
        leases.sort_by_key(|(_, lease)| lease.deadline);
        leases.into_iter().map(|(id, _)| id).collect()
    }

    fn read(&self, revision: Revision) -> Result<Vec<Arc<KeyValue>>, Error> {
        let range = Range {
            range: KeyRange::prefix(b""),
            revision,
            ..Range::default()
        };
        let OpResult::Range(view) = self.store.read_v3(&Principal::Root, &Op::Range(range))? else {
            unreachable!("a range gives a view");
        };
        Ok(view.read().kvs)
    }

    fn set_quota_alarm(&mut self, is_active: bool) {
        let member = MemberId::new(1).expect("not zero");
        self.v2(crate::Command::PutMember(Member {
            id: member,
            key: PublicKey::new([1; 32]),
            name: "n1".into(),
            client_url: String::new(),
            peer_url: String::new(),
        }));
        let alarm = Alarm::Quota;
        self.v2(crate::Command::SetAlarm(AlarmChange {
            member,
            alarm,
            is_active,
        }));
    }

    fn image(&self) -> Vec<u8> {
        crate::image::encode(&self.store).flatten().collect()
    }
}

/// Decodes an image as a restore does, in chunks that split its records.
fn decode_for_restore(image: &[u8]) -> Result<Store, ImageError> {
    let mut decoder = Decoder::for_restore(LIMITS);
    image.chunks(23).try_for_each(|chunk| decoder.feed(chunk))?;
    decoder.finish()
}

/// Returns the store that a member loads from the image of `store`.
fn reload(store: &Store) -> Result<Store, ImageError> {
    let image: Vec<u8> = crate::image::encode(store).flatten().collect();
    crate::image::decode(&image, LIMITS)
}

fn span(key: &str, end: &str) -> KeyRange {
    let [key, end] = [key, end].map(|text| Bytes::from(text.to_owned()));
    KeyRange { key, end }
}

fn put_op(key: &str, value: &str, lease: LeaseId) -> Op {
    let KeyRange { key, end: value } = span(key, value);
    Op::Put(Put {
        key,
        value,
        lease,
        ..Put::default()
    })
}

fn put(key: &str, value: &str, lease: LeaseId) -> Operation {
    Operation::Kv(put_op(key, value, lease))
}

fn delete(key: &str, end: &str) -> Op {
    let (range, prev_kv) = (span(key, end), false);
    Op::Delete(Delete { range, prev_kv })
}

fn txn(success: Vec<Op>) -> Op {
    Op::Txn(Txn {
        success,
        ..Txn::default()
    })
}

/// Returns the responses of a stream until it has none.
fn drain(stream: &mut WatchStream, store: &Store) -> Vec<Notice> {
    let mut notices = Vec::new();
    loop {
        let synced = stream.sync(store.keyspace(), Waker::noop());
        notices.extend(stream.next_notice(&synced));
        if !stream.has_backlog() {
            return notices;
        }
    }
}

fn watch(stream: &mut WatchStream, store: &Store, range: KeyRange, start: Revision) -> WatchId {
    let spec = WatchSpec {
        range,
        start,
        ..WatchSpec::default()
    };
    stream.create(store.keyspace(), spec).expect("valid")
}

#[test]
fn a_deletion_stores_no_further_version_and_still_counts_as_one() {
    let mut run = Run::new();
    for key in ["a", "b", "c"] {
        run.ok(put(key, "value", 0));
    }
    let before = run.read(0).expect("readable");
    run.ok(Operation::Kv(delete("a", "z")));

    // Each put is held by this test, by its revision and by its key's past, and is not copied.
    assert!(before.iter().all(|put| Arc::strong_count(put) == 3));
    assert!(size_of::<past::Past>() <= 24 && size_of::<version::Change>() <= 32);
    assert_eq!(run.read(4), Ok(before.clone()));
    assert_eq!(run.read(5), Ok(Vec::new()));
    assert_eq!(run.store.keyspace().bytes(), 3 * (1 + 5 + 256 + 1 + 256));

    // The tombstones outlive a compaction at their revision, but the values do not.
    run.ok(Operation::Compact(5));
    run.pass(0);
    assert!(before.iter().all(|put| Arc::strong_count(put) == 1));
    assert_eq!(run.store.keyspace().bytes(), 3 * (1 + 256));
}

#[test]
fn a_large_deletion_keeps_the_past_of_the_keys_within_and_around_it() {
    for deletion in [Operation::Kv(delete("100", "300")), Operation::Revoke(7)] {
        let mut run = Run::new();
        run.ok(Operation::Grant { id: 7, ttl: 10 });
        let mut written = Vec::new();
        for number in (0..400).chain((0..400).step_by(7)) {
            let lease = if (100..300).contains(&number) { 7 } else { 0 };
            run.ok(put(&format!("{number:03}"), "value", lease));
            written.push(run.read(0).expect("readable"));
        }

        run.ok(deletion);
        assert_eq!(run.read(0).expect("readable").len(), 200);
        for (revision, keys) in (2..).zip(written) {
            assert_eq!(run.read(revision), Ok(keys));
        }

        run.ok(put("000", "value", 0));
        run.ok(Operation::Compact(run.store.keyspace().revision()));
        run.pass(0);
        assert_eq!(run.store.keyspace().bytes(), 200 * (3 + 5 + 256));
    }
}

#[test]
fn an_entry_is_long_if_it_visits_more_keys_than_the_limit() {
    let mut run = Run::new();
    run.ok(Operation::Grant { id: 7, ttl: 10 });
    for key in ["a", "b", "c"] {
        run.ok(put(key, "", 7));
        run.v2(crate::Command::Set {
            path: crate::Path::parse(&format!("/dir/{key}")).expect("a key"),
            content: crate::Content::Value(Bytes::new()),
            ttl: None,
        });
    }
    let count = |run: &Run, command: Bytes| {
        let entry = decode_entry(&crate::codec::entry(run.now, None, &command));
        let entry = entry.expect("it is decoded as it was encoded");
        (0..).find(|limit| !run.store.is_long_entry(&entry, *limit))
    };
    let count_v3 = |run: &Run, operation| count(run, encode(&Principal::Root, &operation));

    let remove = crate::Command::Delete {
        path: crate::Path::parse("/dir").expect("a key"),
        directory: true,
        recursive: true,
    };
    assert_eq!(count(&run, crate::codec::encode_command(&remove)), Some(3));
    let nested = txn(vec![txn(vec![delete("a", "c")]), delete("c", "z")]);
    for (operation, keys) in [
        (put("a", "", 0), 0),
        (Operation::Kv(delete("b", "z")), 2),
        (Operation::Kv(nested), 3),
        (Operation::Revoke(7), 3),
        (Operation::Maintain, 0),
    ] {
        assert_eq!(count_v3(&run, operation), Some(keys));
    }

    run.ok(Operation::Kv(delete("a", "z")));
    run.ok(Operation::Compact(5));
    assert_eq!(count_v3(&run, Operation::Maintain), Some(6));
}

#[test]
fn an_older_cluster_refuses_v3_and_keeps_its_image_and_hash() {
    let mut run = Run::new();
    run.store = Store::new(LIMITS);
    run.store.upgrade(ClusterVersion::V2);
    let (image, hash) = (run.image(), run.store.hash());
    assert_eq!(run.apply(put("a", "", 0)), Err(Error::NotEnabled));
    assert_eq!(run.read(0), Err(Error::NotEnabled));
    assert_eq!(run.image(), image);
    run.store.upgrade(ClusterVersion::V3);
    assert_eq!(run.store.hash(), hash, "v3 is not used yet");
    run.ok(put("a", "", 0));
    assert_ne!(run.store.hash(), hash);
    assert_eq!((run.store.index(), run.store.client_keys()), (0, 1));
}

#[test]
fn a_new_leader_extends_a_lease_once_for_each_renewal() {
    let mut run = Run::new();
    run.ok(Operation::Grant { id: 7, ttl: 10 });
    run.ok(Operation::Kv(txn(vec![
        put_op("b", "", 7),
        put_op("a", "", 7),
    ])));
    let mut elect_after = |seconds, renews| {
        run.term += 1;
        run.pass(seconds);
        if renews {
            run.ok(Operation::Renew(7));
        }
        run.store.keyspace().count()
    };
    assert_eq!(elect_after(60, true), 2);
    assert_eq!(elect_after(60, false), 2);
    assert_eq!(elect_after(9, false), 2);
    assert_eq!(elect_after(1, false), 0);
    assert_eq!(run.store.keyspace().revision(), 3, "one for both keys");
    assert_eq!(run.apply(Operation::Renew(7)), Err(Error::LeaseNotFound));
}

#[test]
fn leases_are_renewed_together_from_cluster_version_4_on() {
    let mut run = Run::new();
    run.store = Store::new(LIMITS);
    run.store.upgrade(ClusterVersion::V3);
    for (id, ttl) in [(1, 10), (2, 12), (3, 15)] {
        run.ok(Operation::Grant { id, ttl });
    }
    run.pass(9);
    assert_eq!(
        run.renew(&Principal::Root, &[2, -9, 1]),
        Err(Error::NotEnabled)
    );
    run.store.upgrade(ClusterVersion::V4);
    assert_eq!(run.renew(&Principal::Root, &[2, -9, 1]), Ok(()));
    assert_eq!(run.list_leases(), [3, 1, 2]);
    run.pass(9);
    assert_eq!(run.list_leases(), [1, 2]);
}

#[test]
fn a_compaction_frees_memory_in_steps() {
    let mut run = Run::new();
    (0..10_000).for_each(|_| run.ok(put("a", "value", 0)));
    run.ok(Operation::Kv(delete("a", "")));
    let hash = run.store.keyspace().hash_at(10_002);
    assert_ne!(run.store.keyspace().hash_at(10_001), hash);
    run.ok(Operation::Compact(10_002));
    assert_eq!(run.read(10_001), Err(Error::Compacted));
    assert_eq!(run.pass(0), 3);
    assert_eq!(run.store.keyspace().hash_at(10_002), hash);
    assert_eq!(run.store.keyspace().bytes(), 257, "only the deletion");
    let mut stream = WatchStream::new(Arc::default());
    watch(&mut stream, &run.store, span("a", ""), 10_001);
    watch(&mut stream, &run.store, span("a", ""), 10_002);
    let notices = drain(&mut stream, &run.store);
    let [Notice::Compacted(0, 10_002), Notice::Events(1, events, _)] = &notices[..] else {
        panic!("{notices:?}");
    };
    assert!(events[0].kv.is_tombstone());
}

#[test]
fn maintenance_compacts_large_and_old_versions_only_below_version_4() {
    let (mut run, value) = (Run::new(), "v".repeat(1 << 20));
    (0..70).for_each(|_| run.ok(put("a", &value, 0)));
    assert_eq!(run.pass(3_600), 0);
    assert_eq!(run.store.keyspace().aged_compaction(run.now), Some(71));
    let mut run = Run::new();
    run.store.version = oxetcd_base::cluster::ClusterVersion::V3;
    (0..60).for_each(|_| run.ok(put("a", &value, 0)));
    assert_eq!(run.pass(3_600), 0, "they are too small");
    (0..10).for_each(|_| run.ok(put("a", &value, 0)));
    run.pass(1);
    assert_eq!(run.store.keyspace().compacted(), 61, "ten are too young");
    assert_eq!(run.store.keyspace().past_bytes() >> 20, 10);
    run.set_quota_alarm(true);
    assert_eq!(run.pass(599), 0);
    run.pass(10);
    assert_eq!(run.store.keyspace().past_bytes(), 0, "the quota is reached");
}

#[test]
fn a_full_quota_refuses_only_what_stores_data() {
    let mut run = Run::new();
    run.ok(Operation::Grant { id: 1, ttl: 5 });
    run.ok(put("a", "", 1));
    run.set_quota_alarm(true);
    assert_eq!(run.apply(put("a", "", 0)), Err(Error::NoSpace));
    assert_eq!(
        run.apply(Operation::Grant { id: 2, ttl: 5 }),
        Err(Error::NoSpace)
    );
    run.ok(Operation::Renew(1));
    run.ok(Operation::Kv(delete("a", "")));
    run.ok(Operation::Compact(3));
    run.ok(Operation::Revoke(1));
}

#[test]
fn a_restore_raises_the_revision_and_compacts_there() {
    let mut run = Run::new();
    run.ok(put("a", "1", 0));
    // One year into the clock of revisions.
    let now = WallTime::from_nanos(1_767_225_600_000_000_000);
    let revision = 365 * 86_400 * 50_000;
    assert!(run.store.skip_to(now));
    assert_eq!(run.store.keyspace().revision(), revision);
    assert_eq!(run.read(2), Err(Error::Compacted));
    run.pass(0);
    run.store.skip_indices();
    assert!(run.store.keyspace().revision() > revision);
    assert_eq!(run.read(0).map(|kvs| kvs[0].mod_revision), Ok(2));
}

#[test]
fn commands_are_authorized_when_they_are_applied() {
    let mut run = Run::new();
    let user = |name: &str| Change::CreateUser {
        name: name.into(),
        password: "hash".into(),
        roles: BTreeSet::from([name.into()]),
    };
    let role = || Change::CreateRole {
        name: "web".into(),
        permissions: Permissions::all(),
    };
    for change in [user("web"), user("root"), role(), Change::Enable] {
        run.v2(crate::Command::ChangeAccess(change));
    }
    let grant = |role: &str, key, end, permission| Operation::SetPermission {
        role: role.into(),
        range: span(key, end),
        permission: Some(permission),
    };
    run.ok(grant("web", "a", "c", Permission::ReadWrite));
    run.ok(grant("web", "c", "", Permission::Write));
    run.ok(grant("web", "c\0", "e", Permission::Write));
    let version = std::mem::replace(
        &mut run.store.version,
        oxetcd_base::cluster::ClusterVersion::V4,
    );
    assert_eq!(
        run.apply(grant("guest", "a", "", Permission::Read)),
        Err(Error::GuestRole)
    );
    run.store.version = version;
    run.ok(Operation::Grant { id: 1, ttl: 5 });
    run.ok(put("z", "", 1));
    let caller = |password| Principal::User {
        name: "web".into(),
        password,
    };
    let other_branch = Op::Txn(Txn {
        failure: vec![txn(vec![put_op("e", "", 0)])],
        ..Txn::default()
    });
    let with_values = Op::Delete(Delete {
        range: span("a", "d"),
        prev_kv: true,
    });
    let denied = Some(Error::PermissionDenied);
    for (operation, expected) in [
        (Operation::Kv(delete("b", "e")), None),
        (Operation::Kv(delete("b", "e\0")), denied),
        (Operation::Kv(delete("b", "\0")), denied),
        (Operation::Kv(with_values), denied),
        (Operation::Kv(other_branch), denied),
        (put("a", "", 1), denied),
        (Operation::Revoke(1), denied),
        (Operation::Compact(1), denied),
    ] {
        assert_eq!(
            run.apply_as(&caller(1), &operation).err(),
            expected,
            "{operation:?}"
        );
    }
    assert_eq!(run.renew(&caller(1), &[2, 1]).err(), denied);
    assert_eq!(run.renew(&caller(1), &[2, 3]), Ok(()));
    let write = put("a", "", 0);
    assert_eq!(
        run.apply_as(&caller(9), &write).err(),
        Some(Error::InvalidToken)
    );
    assert_eq!(
        run.apply_as(&Principal::Anonymous, &write).err(),
        Some(Error::UserEmpty)
    );
    let copy = crate::image::decode(&run.image(), LIMITS).expect("an image");
    assert_eq!(
        (copy.grants(), copy.access_hash()),
        (run.store.grants(), run.store.access_hash())
    );
    for change in [Change::RemoveRole("web".into()), role()] {
        run.v2(crate::Command::ChangeAccess(change));
    }
    assert_eq!(run.apply_as(&caller(1), &write).err(), denied, "a new role");
}

#[test]
fn progress_follows_a_long_backlog_and_holds_back_later_events() {
    let mut run = Run::new();
    (0..2_500).for_each(|_| run.ok(put("a", "", 0)));
    let mut stream = WatchStream::new(Arc::default());
    watch(&mut stream, &run.store, span("a", ""), 1);
    watch(&mut stream, &run.store, span("b", ""), 0);
    stream.request_progress(run.store.keyspace());
    run.ok(put("b", "", 0));
    let notices = drain(&mut stream, &run.store);
    let [
        backlog @ ..,
        Notice::Progress(2_501),
        Notice::Events(1, _, 2_502),
    ] = &notices[..]
    else {
        panic!("{:?}", notices.last());
    };
    let count = |notice: &Notice| match notice {
        Notice::Events(0, events, _) => events.len(),
        Notice::Events(..) | Notice::Compacted(..) | Notice::Progress(_) => 0,
    };
    assert_eq!(backlog.iter().map(count).sum::<usize>(), 2_500);
    assert!(backlog.len() > 2);
    watch(&mut stream, &run.store, span("b", ""), 2_504);
    stream.request_progress(run.store.keyspace());
    run.ok(put("b", "", 0));
    let notices = drain(&mut stream, &run.store);
    assert!(
        matches!(notices[..], [Notice::Events(1, ..)]),
        "{notices:?}"
    );
}

#[test]
fn freed_changes_are_retained_for_a_while_and_not_for_a_stalled_stream() {
    let (mut run, index) = (Run::new(), Arc::new(WatchIndex::default()));
    let [mut prompt, mut late, mut stalled] = [(); 3].map(|()| {
        let mut stream = WatchStream::new(index.clone());
        watch(&mut stream, &run.store, span("a", ""), 0);
        stream
    });
    run.ok(put("a", "", 0));
    let synced = stalled.sync(run.store.keyspace(), Waker::noop());
    assert!(stalled.next_notice(&synced).is_some());
    index.tick(Duration::from_secs(1));
    (0..2).for_each(|_| run.ok(put("a", "", 0)));
    run.ok(Operation::Compact(4));
    index.retain_before_sweep(run.store.keyspace());
    run.pass(0);
    assert_eq!(drain(&mut stalled, &run.store), [Notice::Compacted(0, 4)]);
    assert!(index.tick(Duration::from_secs(60)).is_empty());
    let notices = drain(&mut prompt, &run.store);
    assert!(matches!(&notices[..], [Notice::Events(0, events, 4)] if events.len() == 3));
    assert_eq!(index.tick(Duration::from_secs(60)).len(), 1);
    assert_eq!(drain(&mut late, &run.store), [Notice::Compacted(0, 4)]);
}

#[test]
fn an_idle_watch_outlives_compactions() {
    let (mut run, index) = (Run::new(), Arc::new(WatchIndex::default()));
    let mut stream = WatchStream::new(index.clone());
    let spec = WatchSpec {
        range: KeyRange::prefix(b"b/"),
        progress_notify: true,
        ..WatchSpec::default()
    };
    stream.create(run.store.keyspace(), spec).expect("valid");
    for key in ["a", "b", "b0"] {
        run.ok(put(key, "", 0));
        run.ok(Operation::Compact(run.store.keyspace().revision()));
        run.pass(0);
        index.advance(&run.store);
    }
    assert_eq!(drain(&mut stream, &run.store), []);
    assert_eq!(stream.idle_watches(run.store.keyspace()), [0]);
    run.ok(put("b/", "", 0));
    assert!(matches!(
        drain(&mut stream, &run.store)[..],
        [Notice::Events(0, _, 5)]
    ));
    assert!(stream.idle_watches(run.store.keyspace()).is_empty());
    drop(stream);
    assert_eq!(index.counts(), (0, 0));
}

#[test]
fn nesting_and_the_number_of_operations_are_bounded() {
    let nested = |depth| (0..depth).fold(put_op("a", "", 0), |op, _| txn(vec![op]));
    assert_eq!(nested(128).validate(128), Ok(()));
    assert_eq!(nested(129).validate(128), Err(Error::TooManyOps));
    let decodes = |depth| {
        let body = encode(&Principal::Root, &Operation::Kv(nested(depth)));
        crate::codec::is_forwardable(&body)
    };
    assert!(decodes(128) && !decodes(200));
    let wide = (0..3).fold(delete("a", ""), |op, _| txn(vec![op; 20]));
    assert_eq!(wide.validate(128), Err(Error::TooManyOps));
    for (end, expected) in [("", Ok(())), ("z", Err(Error::TooManyOps))] {
        let compare = Compare {
            range: span("a", end),
            relation: Relation::Equal,
            operand: Operand::Version(0),
        };
        let inner = Op::Txn(Txn {
            compare: vec![compare; 65],
            ..Txn::default()
        });
        assert_eq!(txn(vec![inner; 2]).validate(128), expected);
    }
}

fn operations() -> impl Strategy<Value = Operation> {
    let op = (0..5, "[a-c]", 0..3i64).prop_map(|(kind, key, lease)| match kind {
        0 => delete(&key, ""),
        1 => delete(&key, "\0"),
        _ => put_op(&key, &key, lease),
    });
    prop_oneof![
        6 => prop::collection::vec(op, 1..4).prop_map(|ops| Operation::Kv(txn(ops))),
        1 => (1..3i64).prop_map(|id| Operation::Grant { id, ttl: 5 }),
        1 => (1..3i64).prop_map(Operation::Revoke),
        1 => (0..20i64).prop_map(Operation::Compact),
        1 => Just(Operation::Maintain),
        1 => (1..3i64).prop_map(Operation::Renew),
        1 => (1..3i64).prop_map(|id| Operation::Expire {
            due_by: ClusterTime::from_nanos(20_000_000_000),
            leases: vec![id],
        }),
    ]
}

proptest! {
    /// A key may change several times in one revision.
    #[test]
    fn the_past_stays_as_it_was_also_in_an_image(all in prop::collection::vec(operations(), 0..40)) {
        let mut run = Run::new();
        let mut past = std::collections::BTreeMap::new();
        for operation in all {
            run.now = run.now.plus(Duration::from_secs(1));
            let _ = run.apply(operation);
            past.insert(run.store.keyspace().revision(), run.read(0));
            let (image, hash, size) = (run.image(), run.store.hash(), run.store.size());
            let mut inspector = crate::image::Inspector::default();
            prop_assert_eq!(inspector.feed(&image), Ok(()));
            prop_assert_eq!(inspector.finish(), Ok(run.store.outline()));
            run.store = crate::image::decode(&image, LIMITS).expect("an image");
            prop_assert_eq!((run.image(), run.store.hash(), run.store.size()), (image, hash, size));
        }
        for (revision, keys) in past.split_off(&run.store.keyspace().compacted()) {
            prop_assert_eq!(run.read(revision), keys);
        }
    }

    #[test]
    fn a_restore_of_encoded_versions_equals_one_of_the_whole_store(
        all in prop::collection::vec(operations(), 0..40),
        expired in prop::collection::vec(1..3i64, 0..3),
    ) {
        let mut run = Run::new();
        for operation in all {
            run.now = run.now.plus(Duration::from_secs(1));
            let _ = run.apply(operation);

            let mut whole = run.store.clone();
            let mut partial = decode_for_restore(&run.image()).expect("an image");
            for store in [&mut whole, &mut partial] {
                for id in &expired {
                    store.remove_lease(*id);
                }
                store.skip_indices();
            }
            prop_assert_eq!(partial.outline(), whole.outline());

            let loaded = reload(&partial).expect("an image");
            prop_assert_eq!((loaded.hash(), loaded.size()), (whole.hash(), whole.size()));
            prop_assert!(crate::image::encode(&loaded).eq(crate::image::encode(&whole)));
        }
    }

    #[test]
    fn damaged_commands_and_images_cause_no_panic(
        all in prop::collection::vec(operations(), 1..12),
        at: prop::sample::Index,
        byte: u8,
    ) {
        let mut run = Run::new();
        for operation in all {
            let mut body = encode(&Principal::Root, &operation).to_vec();
            *at.get_mut(&mut body) = byte;
            let entry = crate::codec::entry(run.now, None, &body);
            if let Ok(entry @ LogEntry::V3 { .. }) = decode_entry(&entry) {
                let _ = run.store.apply_entry(&entry, 1, &mut Vec::new());
            }
            let _ = run.apply(operation);
        }
        let mut image = run.image();
        prop_assert!(crate::image::decode(&image, LIMITS).is_ok());
        prop_assert!(crate::image::decode(&image[..at.index(image.len())], LIMITS).is_err());
        *at.get_mut(&mut image) = byte;
        let describe = |store: Store| (store.hash(), store.size());
        let online = crate::image::decode(&image, LIMITS).ok();
        let restored = decode_for_restore(&image).and_then(|store| reload(&store));
        prop_assert_eq!(restored.ok().map(describe), online.map(describe));
        let mut inspector = crate::image::Inspector::default();
        let _ = inspector.feed(&image).and_then(|()| inspector.finish());
    }
}

#[test]
fn an_image_with_the_right_hash_is_refused_for_a_repeated_key_or_a_missing_lease() {
    let version = |mod_revision, lease| {
        Arc::new(KeyValue {
            key: Bytes::from_static(b"a"),
            mod_revision,
            version: 1,
            lease,
            ..KeyValue::default()
        })
    };
    let cases = [
        (vec![version(2, 0), version(3, 0)], "is out of order"),
        (vec![version(2, 7)], "has an unknown lease"),
    ];

    for (versions, problem) in cases {
        let mut run = Run::new();
        let keyspace = &mut run.store.v3.keyspace;
        keyspace.skip_to(9);
        keyspace.sweep();
        for version in &versions {
            keyspace.insert(version::Version::Put(version));
        }

        let image = run.image();
        for decoded in [
            crate::image::decode(&image, LIMITS),
            decode_for_restore(&image),
        ] {
            let message = decoded.err().expect("refused").to_string();
            assert!(message.ends_with(problem), "{message}");
        }
    }
}

#[test]
fn an_automatic_compaction_is_told_apart_only_from_cluster_version_9_on() {
    use oxetcd_base::cluster::ClusterVersion;

    for (version, expected) in [
        (ClusterVersion::V8, Err(Error::Compacted)),
        (ClusterVersion::V9, Ok(())),
    ] {
        let mut run = Run::new();
        run.store = Store::new(LIMITS);
        run.store.upgrade(version);
        for value in ["1", "2"] {
            run.ok(Operation::Kv(put_op("a", value, 0)));
        }

        // The entries of a `Run` have no id, like the leader's own.
        run.ok(Operation::Compact(3));
        let requested = run.store.execute_v3(&Operation::Compact(2));
        assert_eq!(requested.map(drop), expected);
        assert_eq!(run.read(2), Err(Error::Compacted));
    }
}

/// In the image, the leader has compacted at revision 4, and a client has then requested revision 2.
#[test]
fn a_stored_image_remembers_the_compaction_that_a_client_has_requested() {
    let stored = include_str!("../../../../tests/data/cluster-version-9/compaction.hex");
    let image = data_encoding::HEXLOWER.decode(stored.trim_end().as_bytes());
    let image = image.expect("hex");

    let mut run = Run::new();
    run.store = crate::image::decode(&image, LIMITS).expect("an image");
    assert_eq!(run.image(), image);

    for (revision, expected) in [(2, Err(Error::Compacted)), (3, Ok(()))] {
        let requested = run.store.execute_v3(&Operation::Compact(revision));
        assert_eq!(requested.map(drop), expected);
    }
    assert_eq!(run.read(3), Err(Error::Compacted));
}
