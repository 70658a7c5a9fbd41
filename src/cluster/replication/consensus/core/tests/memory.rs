//! Large stores: long entries, received snapshots, and the quota that the memory allows.

use oxetcd_base::access::ranges::KeyRange;
use oxetcd_store::mvcc::{Delete, KeyValue, OpResult, Range, Renewals};
use oxetcd_store::{Alarm, Stamped, image};

use super::*;
use crate::consensus::message::{LeaseRequest, RaftMessage};

fn submit(core: &mut Core, operation: &Operation) {
    let permit = Arc::new(Semaphore::new(1)).try_acquire_owned();
    let write = Write::new(
        mvcc::encode(&Principal::Root, operation),
        Responder::V3(oneshot::channel().0),
        permit.expect("a permit"),
    );
    core.accept(DriverRequest::Write(write), NOW);
}

fn delete_all() -> Operation {
    Operation::Kv(Op::Delete(Delete {
        range: KeyRange::prefix(b""),
        prev_kv: false,
    }))
}

fn read_all(core: &Core) -> Vec<Arc<KeyValue>> {
    let all = Op::Range(Range {
        range: KeyRange::prefix(b""),
        ..Range::default()
    });
    let read = |store: &Store| store.read_v3(&Principal::Root, &all);
    let Ok(OpResult::Range(view)) = core.applier.with_store(read) else {
        panic!("no range");
    };
    view.read().kvs
}

/// Returns a store that lists the members 1 to `size`, and has `keys` small v2 keys.
fn store_with(size: u8, keys: usize) -> Store {
    let members = (1..=size).map(|number| {
        Command::PutMember(Member {
            id: MemberId::new(number.into()).expect("not zero"),
            key: PublicKey::new([number; 32]),
            name: format!("m{number}"),
            client_url: String::new(),
            peer_url: String::new(),
        })
    });
    let keys = (0..keys).map(|number| Command::Set {
        path: Path::parse(&format!("/{number:04}")).expect("a key"),
        content: Content::Value("value".into()),
        ttl: None,
    });

    let limits = HistoryLimits {
        events: 0,
        bytes: 0,
    };
    let mut store = Store::new(limits).at_latest_version();
    for command in members.chain(keys) {
        let (stamp, id) = (ClusterTime::ZERO, None);
        let applied = store.apply(&Stamped { stamp, id, command }, &mut Vec::new());
        applied.expect("a valid command");
    }
    store
}

/// Lets every member check its quota, and returns whether the alarm stops writes.
fn has_alarm(cluster: &mut Cluster) -> bool {
    for _ in 0..2 {
        cluster.cores[0].raft.ping();
        cluster.run(u64::MAX);
        for core in &mut cluster.cores {
            core.maintain_quota();
            core.maintain_alarms(NOW);
        }
        cluster.run(u64::MAX);
    }
    cluster.cores[0].applier.with_store(Store::write_stop) == Some(Alarm::Quota)
}

fn set_capacity(core: &mut Core, bytes: u64) {
    core.settings.store_bytes_max = Some(2 << 30);
    core.settings.capacity = Some(bytes);
}

#[test]
fn the_leader_keeps_leading_while_a_long_entry_is_applied() {
    let mut cluster = Cluster::new(3);
    overwrite(&mut cluster.cores[0], 3, 0);
    cluster.run(3);
    let start = cluster.cores[0].applied_index();
    cluster.cores[0].applier.long_entry_keys = 2;

    submit(&mut cluster.cores[0], &delete_all());
    cluster.run_once(0, 3);
    cluster.run_once(1, 3);
    let leader = &mut cluster.cores[0];
    let works = Vec::from_iter(std::iter::from_fn(|| leader.work(NOW)));
    let job = works.into_iter().find_map(|work| work.entry);
    let job = job.expect("the deletion is long");

    // A later write is committed, and heartbeats are sent, but readers see neither entry.
    let mut later = write(leader);
    cluster.run(3);
    let leader = &mut cluster.cores[0];
    leader.tick(NOW);
    let is_heartbeat = |message: &&Message| matches!(&message.body, Body::Raft(raft) if raft.kind == RaftKind::Heartbeat);
    let messages = finish_work(leader);
    let heartbeats = messages.iter().filter(is_heartbeat);
    let reached = BTreeSet::from_iter(heartbeats.map(|message| message.to.get()));
    assert_eq!(reached, [2, 3].into());
    assert_eq!(leader.raft.raft.raft_log.committed, start + 2);
    assert_eq!((leader.applied_index(), read_all(leader).len()), (start, 3));
    assert!(later.try_recv().is_err());

    leader.entry_executed(job.run());
    cluster.deliver(messages, 3);
    cluster.run(3);
    assert!(matches!(later.try_recv(), Ok(Ok(_))));
    let hash = cluster.cores[1].applier.with_store(Store::hash);
    for core in &cluster.cores {
        assert_eq!((core.applied_index(), read_all(core).len()), (start + 2, 0));
        assert_eq!(core.applier.with_store(Store::hash), hash);
    }
}

#[test]
fn a_lease_outlives_a_long_entry_for_which_its_renewal_waits() {
    let pass_seconds = |core: &mut Core, seconds| {
        let later = core.stamp(NOW).plus(Duration::from_secs(seconds));
        core.clock.advance_to(later, NOW);
        core.tick(NOW);
        finish_work(core);
    };
    let (renewed, abandoned) = (1, 2);
    let core = &mut Cluster::new(1).cores[0];
    for id in [renewed, abandoned] {
        submit(core, &Operation::Grant { id, ttl: 10 });
        submit(core, &Operation::Renew(id));
    }
    overwrite(core, 3, 0);
    finish_work(core);
    pass_seconds(core, 0);

    core.applier.long_entry_keys = 2;
    submit(core, &delete_all());
    let works = Vec::from_iter(std::iter::from_fn(|| core.work(NOW)));
    let written = works.into_iter().find_map(|work| work.write);
    core.persisted(written.expect("the deletion is logged").number);
    let works = Vec::from_iter(std::iter::from_fn(|| core.work(NOW)));
    let job = works.into_iter().find_map(|work| work.entry);

    let (responder, mut response) = oneshot::channel();
    let request = LeaseRequest::Renew(Renewals {
        caller: Principal::Root,
        leases: vec![renewed],
    });
    core.accept(DriverRequest::Leases(request, responder), NOW);
    finish_work(core);
    pass_seconds(core, 6);
    pass_seconds(core, 6);
    assert!(response.try_recv().is_err());

    core.entry_executed(job.expect("the deletion is long").run());
    finish_work(core);
    let exists = |id| (core.applier).with_store(|store| store.leases().get(id).is_some());
    assert!(exists(renewed) && !exists(abandoned));
    assert!(matches!(response.try_recv(), Ok(Ok(response)) if response.leases[0].is_some()));
}

#[test]
fn a_store_far_beyond_the_memory_is_not_cloned_for_a_long_entry() {
    // The three keys count as 771 bytes.
    for (capacity, keys_left) in [(771, 3), (400, 0)] {
        let core = &mut Cluster::new(1).cores[0];
        overwrite(core, 3, 0);
        finish_work(core);
        core.applier.long_entry_keys = 2;
        core.applier.capacity = Some(capacity);

        // No background job runs here, so only an entry that needs none is applied.
        submit(core, &delete_all());
        finish_work(core);
        assert_eq!(read_all(core).len(), keys_left);
    }
}

#[test]
fn the_old_store_is_freed_before_a_snapshot_is_loaded() {
    let mut cluster = Cluster::new(3);
    overwrite(&mut cluster.cores[0], 1, 0);
    cluster.run(3);
    cluster.cores[0].raft.ping();
    cluster.run(3);
    let from = cluster.cores[0].settings.member;
    let follower = &mut cluster.cores[1];
    let old_key = Arc::downgrade(&read_all(follower)[0]);

    // The member is writing a snapshot of its own, from a clone of the old store.
    follower.snapshots.request();
    let own = follower.work(NOW).and_then(|work| work.snapshot);
    let own = own.expect("a requested snapshot");
    let meta = SnapshotMeta {
        index: 100,
        ..own.meta.clone()
    };
    let message = Message {
        from,
        to: follower.settings.member,
        body: Body::Raft(RaftMessage {
            snapshot: Some(meta),
            ..RaftMessage::new(RaftKind::Snapshot, follower.term(), 0)
        }),
    };
    let load = move || {
        assert_eq!(old_key.strong_count(), 0);
        store_with(3, 0)
    };
    follower.snapshot_received(message, Box::new(load));
    finish_work(follower);
    assert_eq!(follower.applied_index(), own.meta.index);

    drop(own.store);
    follower.snapshot_written(own.meta, Some(1));
    finish_work(follower);
    assert_eq!(follower.applied_index(), 100);
}

#[test]
fn a_snapshot_that_waits_to_be_installed_is_not_sent_again() {
    let take_job = |core: &mut Core| {
        core.snapshots.request();
        let job = core.work(NOW).and_then(|work| work.snapshot);
        job.expect("a requested snapshot")
    };
    let is_snapshot = |message: &Message| matches!(&message.body, Body::Raft(raft) if raft.kind == RaftKind::Snapshot);
    // Returns the snapshots that the leader sends after a heartbeat, and delivers all other messages.
    let ping = |cluster: &mut Cluster| {
        cluster.cores[0].raft.ping();
        let mut snapshots = Vec::new();
        for sender in (0..3).cycle().take(12) {
            let mut messages = finish_work(&mut cluster.cores[sender]);
            snapshots.extend(messages.extract_if(.., |message| is_snapshot(message)));
            cluster.deliver(messages, 3);
        }
        snapshots
    };

    // The third member is writing a snapshot of its own, and misses an entry that the leader then drops.
    let mut cluster = Cluster::new(3);
    ping(&mut cluster);
    let own = take_job(&mut cluster.cores[2]);
    overwrite(&mut cluster.cores[0], 1, 0);
    cluster.run(2);
    let leader = &mut cluster.cores[0];
    let job = take_job(leader);
    leader.snapshot_written(job.meta.clone(), Some(1));
    leader.raft.mut_store().forget(job.meta.index);

    let message = ping(&mut cluster).pop().expect("a snapshot");
    cluster.cores[0].snapshot_sent(message.to, true);
    cluster.cores[2].snapshot_received(message, Box::new(|| job.store));
    overwrite(&mut cluster.cores[0], 1, 0);
    assert!(ping(&mut cluster).is_empty());

    cluster.cores[2].snapshot_written(own.meta, Some(1));
    assert!(ping(&mut cluster).is_empty() && ping(&mut cluster).is_empty());
    assert_eq!(read_all(&cluster.cores[2])[0].version, 2);
}

#[test]
fn a_write_that_times_out_behind_a_snapshot_is_refused_as_busy() {
    let core = &mut Cluster::new(1).cores[0];
    let settings = Settings {
        capacity: Some(0),
        ..core.settings.clone()
    };
    core.snapshots = SnapshotSchedule::new(&settings, 1, 0);
    core.snapshots.request();
    for _ in 0..3 {
        finish_work(core);
        overwrite(core, 1, 4_000_000);
    }
    finish_work(core);

    let mut response = write(core);
    finish_work(core);
    core.tick(NOW + settings.request_timeout());
    assert!(matches!(response.try_recv(), Ok(Err(Refused::Busy))));
}

#[test]
fn writes_that_outpace_a_snapshot_wait_for_it() {
    // The log may have 16 MiB, of which a leader needs two copies.
    for (slow, accepted) in [(0, 3), (1, 5)] {
        let mut cluster = Cluster::new(2);
        let core = &mut cluster.cores[slow];
        let settings = Settings {
            capacity: Some(0),
            ..core.settings.clone()
        };
        core.snapshots = SnapshotSchedule::new(&settings, 1, 0);
        overwrite(&mut cluster.cores[0], 1, 0);
        // One heartbeat makes the leader resend dropped entries, and the next one carries their commit.
        let run = |cluster: &mut Cluster| {
            for _ in 0..2 {
                cluster.cores[0].raft.ping();
                cluster.run(2);
            }
        };
        run(&mut cluster);

        let core = &mut cluster.cores[slow];
        core.snapshots.request();
        let job = core.work(NOW).and_then(|work| work.snapshot);
        for _ in 0..6 {
            overwrite(&mut cluster.cores[0], 1, 4_000_000);
            run(&mut cluster);
        }
        let count_writes = |cluster: &Cluster| read_all(&cluster.cores[slow])[0].version - 1;
        assert_eq!(count_writes(&cluster), accepted);

        cluster.cores[slow].snapshot_written(job.expect("a requested snapshot").meta, Some(1));
        cluster.cores[0].forward_retries(NOW);
        run(&mut cluster);
        assert_eq!(count_writes(&cluster), 6);
    }
}

#[test]
fn the_smallest_member_limits_the_quota_and_counts_the_overhead_of_v2_keys() {
    // The keys count as 10 kB, and need 256 kB more.
    let mut cluster = Cluster::with_store(3, &store_with(3, 1000));
    set_capacity(&mut cluster.cores[0], 2 << 30);
    set_capacity(&mut cluster.cores[2], 300_000);
    assert!(!has_alarm(&mut cluster));

    overwrite(&mut cluster.cores[0], 1, 40_000);
    assert!(has_alarm(&mut cluster));
    submit(&mut cluster.cores[0], &delete_all());
    assert!(!has_alarm(&mut cluster));
}

#[test]
fn a_store_that_is_too_large_at_the_start_gets_headroom_once() {
    let start = |store: &Store| {
        let mut cluster = Cluster::with_store(1, store);
        set_capacity(&mut cluster.cores[0], 100_000);
        cluster
    };
    let mut cluster = start(&store_with(1, 1000));
    assert!(!has_alarm(&mut cluster));
    overwrite(&mut cluster.cores[0], 1, 10_000);
    assert!(!has_alarm(&mut cluster));
    overwrite(&mut cluster.cores[0], 2, 10_000);
    assert!(has_alarm(&mut cluster));

    let full = cluster.cores[0].applier.with_store(Store::clone);
    let mut restarted = start(&full);
    restarted.cores[0].writes = PendingWrites::new(&Settings {
        boot: 2,
        ..cluster.cores[0].settings.clone()
    });
    assert!(has_alarm(&mut restarted));

    // The alarm ends as it would have without the restart, far above the capacity.
    for number in 0..100 {
        let command = Command::Delete {
            path: Path::parse(&format!("/{number:04}")).expect("a key"),
            directory: false,
            recursive: false,
        };
        let core = &mut restarted.cores[0];
        core.queue(core.stamp(NOW), None, &codec::encode_command(&command));
    }
    assert!(!has_alarm(&mut restarted));
}

#[test]
fn tombstones_that_no_compaction_can_free_do_not_keep_the_alarm() {
    let mut cluster = Cluster::with_store(1, &store_with(1, 0));
    cluster.cores[0].keep_history(true);
    cluster.cores[0].settings.store_bytes_max = Some(25_000);
    overwrite(&mut cluster.cores[0], 100, 0);
    assert!(has_alarm(&mut cluster));

    submit(&mut cluster.cores[0], &delete_all());
    assert!(has_alarm(&mut cluster));
    submit(&mut cluster.cores[0], &Operation::Compact(3));
    assert!(!has_alarm(&mut cluster));
}

#[test]
fn the_headroom_of_a_follower_covers_the_history_that_it_retains_as_leader() {
    let mut earlier = Cluster::with_store(3, &store_with(3, 0));
    for _ in 0..3 {
        overwrite(&mut earlier.cores[0], 1, 40_000);
        earlier.run(u64::MAX);
    }
    let store = earlier.cores[0].applier.with_store(Store::clone);

    let mut cluster = Cluster::with_store(3, &store);
    cluster.cores[1].keep_history(true);
    set_capacity(&mut cluster.cores[1], 100_000);
    assert!(!has_alarm(&mut cluster));
    assert!(cluster.cores[1].find_quota(&store) > Some(120_000));
}

#[test]
fn a_follower_with_less_memory_has_the_history_compacted_before_its_alarm() {
    let mut cluster = Cluster::with_store(3, &store_with(3, 0));
    set_capacity(&mut cluster.cores[0], 2 << 30);
    set_capacity(&mut cluster.cores[2], 8 << 20);
    let read_compacted = |cluster: &Cluster| {
        let leader = &cluster.cores[0];
        leader
            .applier
            .with_store(|store| store.keyspace().compacted())
    };
    let start = read_compacted(&cluster);

    // After the last write, the nine old versions have 9 MB.
    for _ in 0..10 {
        assert!(!has_alarm(&mut cluster));
        assert_eq!(read_compacted(&cluster), start);
        overwrite(&mut cluster.cores[0], 1, 1_000_000);
        cluster.run(u64::MAX);
        cluster.cores[0].raft.ping();
        cluster.run(u64::MAX);
        cluster.cores[2].request_compaction(NOW);
    }
    assert!(!has_alarm(&mut cluster));
    assert!(read_compacted(&cluster) > start);
}

#[test]
fn the_others_keep_to_the_capacity_of_a_member_that_is_down() {
    let mut cluster = Cluster::with_store(3, &store_with(3, 0));
    set_capacity(&mut cluster.cores[0], 4 << 30);
    set_capacity(&mut cluster.cores[2], 100_000);
    assert!(!has_alarm(&mut cluster));
    for core in &mut cluster.cores {
        core.record_capacity(NOW);
    }
    cluster.run(3);

    // The record outlasts a restart of the others, which read it from their snapshots.
    let image = cluster.cores[0]
        .applier
        .with_store(|store| Vec::from_iter(image::encode(store)).concat());
    let store = image::decode(&image, HistoryLimits::default()).expect("a valid image");
    let [large, small] = [0, 2].map(|number| cluster.cores[number].settings.member);
    let recorded = Vec::from_iter(store.capacities());
    assert_eq!(recorded, [(large, 4 << 30), (small, 100_000)]);

    let mut restarted = Cluster::with_store(3, &store);
    restarted.cores.pop();
    set_capacity(&mut restarted.cores[0], 4 << 30);
    let leader = &mut restarted.cores[0];
    leader.maintain_quota();
    assert_eq!(
        leader.find_quota(&store),
        Some(100_000 - store.count_index_bytes() as u64)
    );
}

#[test]
fn a_capacity_above_the_quota_limits_the_small_keys_of_the_others() {
    // The keys count as 10 kB, and need 256 kB more.
    let store = store_with(3, 1000);
    let mut cluster = Cluster::with_store(3, &store);
    for (core, capacity) in cluster.cores.iter_mut().zip([4 << 30, 4 << 30, 300_000]) {
        core.settings.store_bytes_max = Some(100_000);
        core.settings.capacity = Some(capacity);
    }
    assert!(!has_alarm(&mut cluster));
    cluster.cores[2].record_capacity(NOW);
    cluster.run(3);

    let leader = &mut cluster.cores[0];
    leader.maintain_quota();
    assert!(leader.find_quota(&store) < Some(45_000));
}
