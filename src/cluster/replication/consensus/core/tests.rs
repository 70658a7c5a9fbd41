//! The order of a core's work, in small clusters whose disks and links take no time. `tests/simulation` has the faults.

mod lease_simulation;
mod memory;

use std::time::Instant;

use futures_util::FutureExt;
use tokio::sync::{Semaphore, mpsc, oneshot};

use oxetcd_base::access::Principal;
use oxetcd_base::cluster::{ClusterId, JoinRequest, Member, Permit, PublicKey, Refusal};
use oxetcd_store::mvcc::{self, Op, Operation, Put, Txn};
use oxetcd_store::{ClusterTime, Command, Content, HistoryLimits, Interest, Path, Store, codec};

use super::*;
use crate::consensus::input::Write;
use crate::consensus::response::Responder;
use crate::consensus::shared::Shared;
use crate::consensus::{
    ClusterChange, DriverInput, InputSender, LiveWatch, Refused, V2Written, WatchRest,
};
use crate::wal::Configuration;

const NOW: Duration = Duration::from_secs(1);

/// Voters, of which the first one leads.
struct Cluster {
    cores: Vec<Core>,
    /// Inputs that the cores queue for themselves.
    inputs: mpsc::UnboundedReceiver<DriverInput>,
    /// The time at which messages arrive.
    now: Duration,
}

impl Cluster {
    fn new(size: u64) -> Self {
        let store = Store::new(HistoryLimits::default()).at_latest_version();
        Self::with_store(size, &store)
    }

    fn with_store(size: u64, store: &Store) -> Self {
        let (sender, inputs) = mpsc::unbounded_channel();
        let cores = (1..=size)
            .map(|id| start(id, size, store.clone(), sender.clone()))
            .collect();
        let mut cluster = Self {
            cores,
            inputs,
            now: NOW,
        };
        cluster.cores[0].raft.campaign().expect("a voter");
        cluster.run(size);
        assert!(cluster.cores[0].leads());
        cluster
    }

    /// Runs until there is no work. Only the first `connected` members receive messages.
    fn run(&mut self, connected: u64) {
        while let Some(messages) = self
            .cores
            .iter_mut()
            .map(finish_work)
            .find(|sent| !sent.is_empty())
        {
            self.deliver(messages, connected);
        }
    }

    /// Lets one member work, and delivers its messages to the first `connected` members.
    fn run_once(&mut self, sender: usize, connected: u64) {
        let messages = finish_work(&mut self.cores[sender]);
        self.deliver(messages, connected);
    }

    fn deliver(&mut self, messages: Vec<Message>, connected: u64) {
        for message in messages
            .into_iter()
            .filter(|message| message.to.get() <= connected)
        {
            let to = self
                .cores
                .iter_mut()
                .find(|core| core.settings.member == message.to);
            to.expect("a member").step(message, self.now);
        }
    }
}

fn settings_of(id: u64) -> Settings {
    let (cluster, id) = ClusterId::new(7).zip(MemberId::new(id)).expect("not zero");
    Settings::new(cluster, id, 1)
}

fn start(id: u64, size: u64, store: Store, inputs: InputSender) -> Core {
    start_with(settings_of(id), size, store, inputs)
}

fn start_with(settings: Settings, size: u64, store: Store, inputs: InputSender) -> Core {
    let configuration = Configuration {
        voters: (1..=size).collect(),
        ..Configuration::default()
    };
    let snapshot = SnapshotMeta {
        index: 1,
        term: 1,
        configuration,
    };
    let applied = AppliedState::new(store, &snapshot, 1, Instant::now(), NOW);
    let hard_state = HardState {
        term: 1,
        vote: 0,
        commit: 1,
    };
    let recovered = Recovered {
        hard_state,
        snapshot,
        entries: Vec::new(),
        is_end_incomplete: false,
    };
    let applied = Arc::new(RwLock::new(applied));
    Core::new(settings, recovered, applied, Arc::default(), inputs, NOW).expect("valid settings")
}

/// Does all work of a core, with its writes. Returns its messages.
fn finish_work(core: &mut Core) -> Vec<Message> {
    finish_work_at(core, NOW)
}

fn finish_work_at(core: &mut Core, now: Duration) -> Vec<Message> {
    let works: Vec<Work> = std::iter::from_fn(|| core.work(now)).collect();
    let written = works
        .iter()
        .filter_map(|work| Some(work.write.as_ref()?.number))
        .max();
    let mut messages: Vec<_> = works.into_iter().flat_map(|work| work.messages).collect();
    if let Some(number) = written {
        core.persisted(number);
        messages.extend(finish_work_at(core, now));
    }
    messages
}

fn write(core: &mut Core) -> oneshot::Receiver<Result<V2Written, Refused>> {
    let (response, receiver) = oneshot::channel();
    let path = Path::parse("/key").expect("a key");
    let command = Command::Set {
        path,
        content: Content::Value("value".into()),
        ttl: None,
    };
    let permit = Arc::new(Semaphore::new(1))
        .try_acquire_owned()
        .expect("a permit");
    core.accept(
        DriverRequest::Write(Write {
            command: codec::encode_command(&command),
            responder: Responder::V2(response),
            permit,
            overdue: None,
        }),
        NOW,
    );
    receiver
}

fn long_poll(core: &mut Core) -> LiveWatch {
    let (response, mut receiver) = oneshot::channel();
    let interest = Interest {
        path: Path::root(),
        recursive: true,
    };
    core.accept(
        DriverRequest::Watch {
            interest,
            stream: false,
            since: None,
            response,
        },
        NOW,
    );
    let WatchRest::Live(live) = receiver.try_recv().expect("an answer").rest else {
        panic!("the watch does not wait");
    };
    live
}

/// Returns the index of the event that a watch has received.
fn received(watch: &mut LiveWatch) -> Option<u64> {
    Some(watch.next().now_or_never()??.index())
}

#[test]
fn a_linearizable_read_at_a_follower_needs_a_majority() {
    for (size, connected) in [(3, 2), (4, 2), (4, 3), (5, 2), (5, 3)] {
        let mut cluster = Cluster::new(size);
        let (response, mut receiver) = oneshot::channel();
        cluster.cores[1].accept(DriverRequest::Barrier(response), NOW);
        cluster.run(connected);
        let expected = (connected > size / 2).then_some(Ok(()));
        assert_eq!(receiver.try_recv().ok(), expected, "{connected} of {size}");
    }
}

#[test]
fn a_leader_asks_only_a_quorum_to_confirm_a_read_until_one_of_them_fails() {
    for (size, is_noticed) in [(3, false), (3, true), (5, false), (5, true)] {
        let mut cluster = Cluster::new(size);
        let begin_read = |cluster: &mut Cluster| {
            let (response, receiver) = oneshot::channel();
            cluster.cores[0].accept(DriverRequest::Barrier(response), NOW);
            (finish_work(&mut cluster.cores[0]), receiver)
        };
        let read = |cluster: &mut Cluster, failed: u64| {
            let (mut sent, receiver) = begin_read(cluster);
            let asked = Vec::from_iter(sent.iter().map(|message| message.to.get()));
            sent.retain(|message| message.to.get() != failed);
            cluster.deliver(sent, size);
            cluster.run(size);
            (asked, receiver)
        };

        let (asked, mut first) = read(&mut cluster, 0);
        assert_eq!(
            (asked.len() as u64, first.try_recv()),
            (size - 1, Ok(Ok(())))
        );
        let (quorum, mut second) = read(&mut cluster, 0);
        assert_eq!(
            (quorum.len() as u64, second.try_recv()),
            (size / 2, Ok(Ok(())))
        );

        let failed = quorum[0];
        let (_, mut delayed) = read(&mut cluster, failed);
        assert!(delayed.try_recv().is_err());
        if is_noticed {
            cluster.cores[0].unreachable(MemberId::new(failed).expect("not zero"));
        } else {
            cluster.cores[0].raft.ping();
        }
        let mut heartbeats = finish_work(&mut cluster.cores[0]);
        heartbeats.retain(|message| message.to.get() != failed);
        cluster.deliver(heartbeats, size);
        cluster.run(size);
        assert_eq!(delayed.try_recv(), Ok(Ok(())));

        let (asked, mut later) = read(&mut cluster, failed);
        assert!(!asked.contains(&failed));
        assert_eq!(later.try_recv(), Ok(Ok(())));
    }
}

#[test]
fn only_a_sole_member_with_a_settled_disk_skips_ticks() {
    let later = NOW + Duration::from_secs(1);
    for size in [1, 3] {
        let core = &mut Cluster::new(size).cores[0];
        core.tick(later);
        finish_work_at(core, later);
        assert_eq!(core.can_skip_ticks(later), size == 1);
    }

    let core = &mut Cluster::new(1).cores[0];
    let _response = write(core);
    assert!(!core.can_skip_ticks(later), "the write may time out");
    finish_work(core);
    assert!(!core.can_skip_ticks(later), "a tick saves the commit index");
    core.tick(later);
    finish_work_at(core, later);
    assert!(core.can_skip_ticks(later));

    core.disk_stuck(true);
    assert!(!core.can_skip_ticks(later));
}

#[test]
fn a_sole_member_ticks_before_a_key_or_a_lease_expires() {
    let ttl = Duration::from_secs(10);
    let set = Command::Set {
        path: Path::parse("/key").expect("a key"),
        content: Content::Value("value".into()),
        ttl: Some(ttl),
    };
    let grant = Operation::Grant { id: 1, ttl: 10 };

    for command in [
        codec::encode_command(&set),
        mvcc::encode(&Principal::Root, &grant),
    ] {
        let core = &mut Cluster::new(1).cores[0];
        core.queue(core.stamp(NOW), None, &command);
        finish_work(core);
        for second in 1..=2 {
            let now = NOW + Duration::from_secs(second);
            core.tick(now);
            finish_work_at(core, now);
        }

        assert!(core.can_skip_ticks(NOW + ttl / 2));
        assert!(!core.can_skip_ticks(NOW + ttl + Duration::from_secs(1)));
    }
}

#[test]
fn a_new_leader_is_announced_once() {
    let shared = Shared::default();
    let mut leadership = shared.leadership.subscribe();
    let follower = &Cluster::new(3).cores[1];

    follower.announce_leadership(&shared);
    assert_eq!(*leadership.borrow_and_update(), (2, MemberId::new(1)));
    follower.announce_leadership(&shared);
    assert_eq!(leadership.has_changed().ok(), Some(false));
}

#[test]
fn the_next_entries_are_written_before_responses_are_sent() {
    let core = &mut Cluster::new(1).cores[0];
    let mut first = write(core);
    let written = core.work(NOW).and_then(|work| work.write).expect("a write");
    assert!(core.work(NOW).is_none());
    core.persisted(written.number);
    let mut second = write(core);
    assert!(core.work(NOW).is_some_and(|work| work.write.is_some()));
    assert!(first.try_recv().is_err());
    while core.work(NOW).is_some() {}
    assert!(first.try_recv().is_ok());
    assert!(second.try_recv().is_err(), "it is not on disk");
}

#[test]
fn writes_overtake_the_delivery_to_many_long_polls_and_each_gets_its_own_event() {
    let Cluster {
        mut cores,
        mut inputs,
        ..
    } = Cluster::new(1);
    let core = &mut cores[0];
    let mut early: Vec<_> = (0..1_000).map(|_| long_poll(core)).collect();
    let mut first = write(core);
    finish_work(core);
    assert!(first.try_recv().is_ok());
    let mut late = long_poll(core);
    let mut second = write(core);
    finish_work(core);
    assert!(second.try_recv().is_ok());
    assert_eq!(
        (received(&mut early[999]), received(&mut late)),
        (None, Some(2))
    );
    while let Ok(DriverInput::Requests(requests)) = inputs.try_recv() {
        requests
            .into_iter()
            .for_each(|request| core.accept(request, NOW));
    }
    assert!(early.iter_mut().all(|watch| received(watch) == Some(1)));
}

#[test]
fn a_new_leader_does_not_record_a_member_whose_removal_it_inherited() {
    let mut cluster = Cluster::new(3);
    let request = |core: &mut Core, change| {
        let (response, receiver) = oneshot::channel();
        // A removal needs messages of the others from after its request.
        core.accept(DriverRequest::Change { change, response }, NOW / 2);
        receiver
    };
    let id = cluster.cores[2].settings.member;
    let _removal = request(&mut cluster.cores[0], ClusterChange::Remove(id));
    // The second member gets the entry, and takes over before it is committed.
    cluster.run_once(0, 2);
    finish_work(&mut cluster.cores[1]);
    cluster.cores[0].raft.raft.send_timeout_now(2);
    for sender in [0, 1, 0] {
        cluster.run_once(sender, 2);
    }
    assert!(cluster.cores[1].leads());
    assert!(cluster.cores[1].applier.configuration().contains(id.get()));
    let member = Member {
        id,
        key: PublicKey::new([7; 32]),
        name: "moved".to_owned(),
        client_url: "http://moved:4001".to_owned(),
        peer_url: "http://moved:7001".to_owned(),
    };
    let change = ClusterChange::Join(JoinRequest {
        member,
        cluster: None,
    });
    let mut moved = request(&mut cluster.cores[1], change);
    cluster.run(2);
    assert_eq!(moved.try_recv(), Ok(Err(Refusal::Removed)));
    assert_eq!(cluster.cores[1].applier.member(id), None);
}

#[test]
fn leadership_goes_to_the_requested_member() {
    // The member that gets the request, the requested one, and the leader afterwards.
    for (asked, target, expected) in [(1, 2, 2), (1, 3, 3), (3, 3, 3), (2, 3, 1)] {
        let mut cluster = Cluster::new(3);
        let target = MemberId::new(target).expect("not zero");
        cluster.cores[asked - 1].accept(DriverRequest::TransferLeadership(target), NOW);
        cluster.run(3);
        assert!(cluster.cores[expected - 1].leads(), "{target} at {asked}");
    }
}

/// Lets the second member forward a write. Returns its result, and a function that makes the same message again.
fn forward(
    cluster: &mut Cluster,
) -> (
    oneshot::Receiver<Result<V2Written, Refused>>,
    impl Fn(u64) -> Vec<Message> + use<>,
) {
    let result = write(&mut cluster.cores[1]);
    let from = cluster.cores[1].settings.member;
    let Some(Body::Forward(commands)) = finish_work(&mut cluster.cores[1]).pop().map(|it| it.body)
    else {
        panic!("the write is not forwarded");
    };
    let to_leader = move |leader| {
        let to = MemberId::new(leader).expect("not zero");
        let body = Body::Forward(commands.clone());
        vec![Message { from, to, body }]
    };
    (result, to_leader)
}

#[test]
fn a_retry_is_not_appended_while_its_write_is_queued_in_the_log_or_applied() {
    let mut cluster = Cluster::new(3);
    let before = cluster.cores[0].log_state().last_index;
    let (mut late_result, late) = forward(&mut cluster);
    let (mut result, retry) = forward(&mut cluster);
    cluster.deliver(retry(1), 3);
    cluster.deliver(retry(1), 3);
    cluster.cores[0].propose(NOW);
    cluster.deliver(retry(1), 3);
    cluster.run(3);
    assert!(matches!(result.try_recv(), Ok(Ok(_))));
    cluster.deliver(retry(1), 3);
    cluster.run(3);
    assert_eq!(cluster.cores[0].log_state().last_index, before + 1);
    // The first message of an earlier write was lost.
    cluster.deliver(late(1), 3);
    cluster.run(3);
    assert!(matches!(late_result.try_recv(), Ok(Ok(_))));
    assert_eq!(cluster.cores[0].log_state().last_index, before + 2);
}

#[test]
fn a_new_leader_does_not_append_a_write_that_it_inherited() {
    let mut cluster = Cluster::new(3);
    let before = cluster.cores[0].log_state().last_index;
    let (mut result, retry) = forward(&mut cluster);
    cluster.deliver(retry(1), 3);
    cluster.run_once(0, 3);
    (1..3).for_each(|follower| drop(finish_work(&mut cluster.cores[follower])));
    cluster.cores[0].raft.raft.send_timeout_now(3);
    for sender in [0, 2, 0] {
        cluster.run_once(sender, 3);
    }
    assert!(cluster.cores[2].leads());
    cluster.deliver(retry(3), 3);
    cluster.run(3);
    assert!(matches!(result.try_recv(), Ok(Ok(_))));
    // The write, and the empty entry of the new term.
    assert_eq!(cluster.cores[2].log_state().last_index, before + 2);
}

#[test]
fn a_write_that_a_snapshot_has_skipped_ends_at_its_next_retry() {
    let mut cluster = Cluster::new(3);
    let (mut result, retry) = forward(&mut cluster);
    cluster.deliver(retry(1), 3);
    for sender in [0, 2, 0] {
        let mut messages = finish_work(&mut cluster.cores[sender]);
        messages.retain(|message| message.to.get() != 2);
        cluster.deliver(messages, 3);
    }
    let store = cluster.cores[0].applier.with_store(Store::clone);
    let follower = &mut cluster.cores[1];
    let meta = follower.raft.store().snapshot_meta().clone();
    follower.applier.install(&meta, Box::new(|| store));
    follower.forward_retries(2 * NOW);
    assert!(matches!(result.try_recv(), Ok(Err(Refused::Unanswered))));
}

/// Returns the store of five initial voters of which three have joined, with a lease of 2 s.
fn incomplete_store() -> Store {
    let id = |number: u8| MemberId::new(number.into()).expect("not zero");
    let members = (1..=3).map(|number| {
        codec::encode_command(&Command::PutMember(Member {
            id: id(number),
            key: PublicKey::new([number; 32]),
            name: format!("m{number}"),
            client_url: format!("http://m{number}:4001"),
            peer_url: format!("http://m{number}:7001"),
        }))
    });
    let grant = mvcc::encode(&Principal::Root, &Operation::Grant { id: 7, ttl: 2 });
    let mut store = Store::new(HistoryLimits::default()).at_latest_version();
    for command in members.chain([grant]) {
        let entry = codec::entry(ClusterTime::ZERO, None, &command);
        let entry = codec::decode_entry(&entry).expect("valid");
        store
            .apply_entry(&entry, 1, &mut Vec::new())
            .expect("applied");
    }
    store.mark_as_etcd3([4, 5].map(|number| Permit {
        id: id(number),
        name: String::new(),
        peer_urls: Vec::new(),
        is_learner: false,
    }));
    store
}

/// Ticks the leader for this time, and delivers the messages that `arrives` accepts. Returns whether the lease is left.
fn pass(cluster: &mut Cluster, millis: u64, arrives: impl Fn(&Message) -> bool) -> bool {
    let end = cluster.now + Duration::from_millis(millis);
    while cluster.now < end {
        cluster.now += cluster.cores[0].settings.heartbeat;
        let now = cluster.now;
        let leader = cluster.cores.iter_mut().find(|core| core.leads());
        leader.expect("a leader").tick(now);
        let work = |core: &mut Core| finish_work_at(core, now);
        while let Some(mut messages) =
            (cluster.cores.iter_mut().map(work)).find(|sent| !sent.is_empty())
        {
            messages.retain(&arrives);
            cluster.deliver(messages, 3);
        }
    }
    (cluster.cores[0].applier).with_store(|store| store.leases().count() == 1)
}

#[test]
fn a_lease_runs_only_in_a_term_that_began_with_the_quorum_of_all_initial_voters() {
    let mut cluster = Cluster::with_store(3, &incomplete_store());
    let before = cluster.cores[0].log_state().last_index;
    // Two voters are Raft's quorum, but no client can renew. No entry may spend the lease's extension for a new term.
    assert!(pass(&mut cluster, 5_000, |message| message.to.get() != 3));
    assert_eq!(cluster.cores[0].log_state().last_index, before);

    let is_no_transfer = |message: &Message| !matches!(&message.body, Body::Raft(raft) if raft.kind == RaftKind::TimeoutNow);
    assert!(pass(&mut cluster, 5_000, is_no_transfer));
    assert!(cluster.cores[0].leads());
    assert_eq!(cluster.cores[0].log_state().last_index, before);

    assert!(pass(&mut cluster, 1_500, |_| true));
    assert!(!cluster.cores[0].leads());
    assert!(!pass(&mut cluster, 5_000, |_| true));
}

/// Lets the leader accept a transaction that overwrites `count` keys.
fn overwrite(leader: &mut Core, count: usize, value_bytes: usize) {
    let puts = (0..count).map(|number| {
        Op::Put(Put {
            key: number.to_string().into(),
            value: vec![0; value_bytes].into(),
            ..Put::default()
        })
    });
    let txn = Op::Txn(Txn {
        success: puts.collect(),
        ..Txn::default()
    });
    let permit = Arc::new(Semaphore::new(1)).try_acquire_owned();
    let write = Write {
        command: mvcc::encode(&Principal::Root, &Operation::Kv(txn)),
        responder: Responder::V3(oneshot::channel().0),
        permit: permit.expect("a permit"),
        overdue: None,
    };
    leader.accept(DriverRequest::Write(write), NOW);
}

/// Lets the leader's clock advance by `minutes`, and runs one heartbeat.
fn tick_after(cluster: &mut Cluster, minutes: u64) {
    let leader = &mut cluster.cores[0];
    let later = leader.stamp(NOW).plus(Duration::from_secs(minutes * 60));
    leader.clock.advance_to(later, NOW);
    leader.tick(NOW);
    cluster.run(u64::MAX);
}

fn read_keyspace(core: &Core) -> mvcc::Keyspace {
    core.applier.with_store(|store| store.keyspace().clone())
}

/// Returns what `work` logs.
fn capture_log(work: impl FnOnce()) -> String {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let writer = Arc::new(file.reopen().expect("the file"));
    let subscriber = tracing_subscriber::fmt()
        .with_writer(writer)
        .with_ansi(false);
    // With a single dispatcher, a thread without one could disable the events for all.
    let _other = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
    tracing::subscriber::with_default(subscriber.finish(), work);
    std::fs::read_to_string(file.path()).expect("the log")
}

#[test]
fn much_history_is_compacted_after_ten_minutes_unless_a_retention_keeps_it() {
    let mut cluster = Cluster::new(1);
    for _ in 0..66 {
        overwrite(&mut cluster.cores[0], 1, 1 << 20);
        cluster.run(1);
    }
    tick_after(&mut cluster, 9);
    cluster.cores[0].keep_history(true);
    tick_after(&mut cluster, 3);
    assert_eq!(read_keyspace(&cluster.cores[0]).compacted(), -1);
    cluster.cores[0].keep_history(false);
    let log = capture_log(|| tick_after(&mut cluster, 0));
    assert_eq!(read_keyspace(&cluster.cores[0]).past_bytes(), 0);
    assert!(
        log.contains("compacting automatically revision=67") && log.contains("reason=\"age\""),
        "{log}"
    );
}

#[test]
fn the_sweep_needs_no_heartbeats_and_keeps_up_with_writes() {
    const QUOTA: u64 = 2 << 20;
    let core = &mut Cluster::new(1).cores[0];
    core.settings.store_bytes_max = Some(QUOTA);
    // Each round trip to the disk adds 3 MiB of history, in three times the versions that one step frees.
    for _ in 0..20 {
        (0..96).for_each(|_| overwrite(core, 128, 0));
        let works = std::iter::from_fn(|| core.work(NOW));
        let written = works.filter_map(|work| Some(work.write?.number)).max();
        core.persisted(written.expect("a write"));
        assert!(read_keyspace(core).past_bytes() < 32 << 20);
    }
    finish_work(core);
    let keyspace = read_keyspace(core);
    assert!(keyspace.compacted() > 0 && keyspace.is_swept_to(keyspace.compacted()));
}

#[test]
fn only_the_retention_of_the_leader_counts_and_members_do_not_diverge() {
    const QUOTA: u64 = 100_000;
    for keeper in [0, 1] {
        let mut cluster = Cluster::new(3);
        cluster.cores[keeper].keep_history(true);
        for core in &mut cluster.cores {
            core.settings.store_bytes_max = Some(QUOTA);
        }
        for _ in 0..20 {
            overwrite(&mut cluster.cores[0], 1, 10_000);
        }
        cluster.run(3);
        let is_full = |core: &Core| {
            let bytes = (core.applier).with_store(|store| core.count_quota_bytes(store));
            bytes >= QUOTA
        };
        cluster.cores[0].raft.ping();
        cluster.run(3);
        let full: Vec<_> = cluster.cores.iter().map(is_full).collect();
        assert_eq!(full, [keeper == 0, false, false]);
        tick_after(&mut cluster, 0);
        cluster.cores[0].raft.ping();
        cluster.run(3);
        let read = |core: &Core| {
            let is_compacted = read_keyspace(core).compacted() > 0;
            (is_compacted, core.applier.with_store(Store::hash))
        };
        let (_, hash) = read(&cluster.cores[0]);
        let all: Vec<_> = cluster.cores.iter().map(read).collect();
        assert_eq!(all, [(keeper != 0, hash); 3]);
    }
}

/// Returns a cluster whose followers campaign after 210 ms and 390 ms, with a heartbeat interval of 50 ms.
fn start_with_known_timeouts() -> Cluster {
    let mut cluster = Cluster::new(3);
    // The timeouts of a new cluster are 200 to 400 ms, and each tick is a millisecond.
    cluster.cores[1]
        .raft
        .raft
        .set_randomized_election_timeout(210);
    cluster.cores[2]
        .raft
        .raft
        .set_randomized_election_timeout(390);
    cluster
}

/// Lets time pass without the first member, and returns the milliseconds until the second one leads.
fn time_failover(mut cluster: Cluster) -> u128 {
    cluster.cores.remove(0);
    while !cluster.cores[0].leads() {
        cluster.now += Duration::from_millis(1);
        assert!(cluster.now < NOW * 2, "no member has become the leader");

        for core in &mut cluster.cores {
            core.pass_time(cluster.now);
        }
        for sender in [0, 1, 0, 1] {
            let mut messages = finish_work_at(&mut cluster.cores[sender], cluster.now);
            messages.retain(|message| message.to.get() != 1);
            cluster.deliver(messages, 3);
        }
    }
    (cluster.now - NOW).as_millis()
}

/// Tells these followers that the member with the index `to` has refused a connection.
fn refuse(cluster: &mut Cluster, followers: &[usize], to: usize) {
    let member = cluster.cores[to].settings.member;
    for follower in followers {
        cluster.cores[*follower].record_refusal(member);
    }
}

#[test]
fn a_leader_that_refuses_connections_is_replaced_after_two_heartbeat_intervals() {
    let mut cluster = start_with_known_timeouts();
    for _ in 0..5 {
        refuse(&mut cluster, &[1, 2], 0);
    }
    assert_eq!(time_failover(cluster), 110);
}

#[test]
fn messages_that_a_slow_link_drops_keep_the_election_timeout() {
    let mut cluster = start_with_known_timeouts();
    let leader = cluster.cores[0].settings.member;
    for follower in [1, 2, 1, 2] {
        cluster.cores[follower].unreachable(leader);
    }
    assert_eq!(time_failover(cluster), 210);
}

#[test]
fn a_heartbeat_restores_the_election_timeout() {
    let mut cluster = start_with_known_timeouts();
    refuse(&mut cluster, &[1, 2], 0);
    cluster.cores[0].raft.ping();
    cluster.run(3);
    assert_eq!(time_failover(cluster), 210);
}

#[test]
fn a_minority_that_cannot_reach_the_leader_wins_no_early_election() {
    let mut cluster = start_with_known_timeouts();
    refuse(&mut cluster, &[1], 0);
    refuse(&mut cluster, &[2], 1);

    let leader = cluster.cores[0].settings.member;
    for millis in 1..200 {
        cluster.now = NOW + Duration::from_millis(millis);
        for follower in [1, 2] {
            cluster.cores[follower].pass_time(cluster.now);
        }
        cluster.run(3);
    }
    assert_eq!(cluster.cores[1].raft.raft.state, StateRole::PreCandidate);
    assert_eq!(cluster.cores[2].leader(), Some(leader));
    assert!(cluster.cores[0].leads());
}
