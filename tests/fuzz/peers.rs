//! Checks of what other hosts send to the peer port: frames, admissions, Raft's messages, snapshots and requests.

use std::sync::{Arc, Mutex, OnceLock, RwLock};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use oxetcd_base::cluster::{
    AdmissionChain, ClusterId, Member, MemberId, MemberKey, PublicKey, SignedAdmission,
};
use oxetcd_lifecycle::membership::requests::{AdminRequest, decode_join, encode_join};
use oxetcd_replication::consensus::core::{Core, Recovered, Work};
use oxetcd_replication::consensus::message::{Body, Forwarded, Message, RaftKind, RaftMessage};
use oxetcd_replication::consensus::{AppliedState, Settings};
use oxetcd_replication::transport::codec::{
    decode_message, encode_again, encode_message, receive_snapshot,
};
use oxetcd_replication::transport::{Handlers, Identity};
use oxetcd_replication::wal::{Configuration, Entry, EntryKind, HardState, SnapshotMeta};
use oxetcd_store::{
    ClusterTime, Command, CommandId, Content, HistoryLimits, Path, Stamped, Store, codec, image,
};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc::unbounded_channel;

/// How long the transfer of a snapshot may take, which arrives at once.
const TIMEOUT: Duration = Duration::from_secs(10);

const TICK: Duration = Duration::from_millis(20);

fn id(number: u64) -> MemberId {
    MemberId::new(number).expect("not zero")
}

fn cluster() -> ClusterId {
    ClusterId::new(7).expect("not zero")
}

fn limits() -> HistoryLimits {
    HistoryLimits {
        events: 10,
        ..HistoryLimits::default()
    }
}

/// Frames of a peer: each is refused, or is the same after it was decoded and encoded again.
pub fn frames(bytes: &[u8]) {
    let mut rest = BytesMut::from(bytes);
    loop {
        let mut before = rest.clone();
        let Some(again) = encode_again(&mut rest) else {
            break;
        };
        assert_eq!(again, before[..before.len() - rest.len()]);
        if let Some(body) = decode_message(&mut before) {
            let sent = encode_message(&body).expect("small enough");
            // A list without commands is not sent.
            assert!(sent == again || sent.is_empty(), "{body:?}");
        }
    }
    // What a length announces is not allocated before it arrives.
    assert!(rest.capacity() <= bytes.len() + (128 << 10));
}

/// Changes of a chain of admissions, each of three bytes: where, and how. The changed chain proves nothing.
pub fn admissions(changes: &[u8]) {
    const BYTES: usize = 8 + 32 + 64;
    let (genuine, newest, founder) = chain();
    let mut bytes: Vec<u8> = Vec::new();
    for SignedAdmission { by, key, signature } in genuine.admissions() {
        bytes.extend(by.get().to_le_bytes());
        bytes.extend(key.as_bytes());
        bytes.extend(signature);
    }
    let original = bytes.clone();
    for &[low, high, mask] in changes.as_chunks().0.iter().take(100) {
        let at = usize::from(u16::from_le_bytes([low, high])) % bytes.len();
        bytes[at] ^= mask;
    }
    let admissions = bytes.as_chunks::<BYTES>().0.iter().filter_map(|part| {
        let (by, rest) = part.split_first_chunk()?;
        let (key, signature) = rest.split_first_chunk()?;
        Some(SignedAdmission {
            by: MemberId::new(u64::from_le_bytes(*by))?,
            key: PublicKey::new(*key),
            signature: signature.try_into().ok()?,
        })
    });
    let chain = AdmissionChain::new(admissions.collect()).expect("short enough");
    let key_of = |by| (by == founder.0).then_some(founder.1);
    let is_proved = chain.proves(cluster(), *newest, key_of, |_| false);
    assert_eq!(is_proved, bytes == original);
}

type Holder = (MemberId, PublicKey);

/// The admissions of a member that was admitted last, and the first member, which is known.
fn chain() -> &'static (AdmissionChain, Holder, Holder) {
    static CHAIN: OnceLock<(AdmissionChain, Holder, Holder)> = OnceLock::new();
    CHAIN.get_or_init(|| {
        let keys = [1, 2, 3, 4].map(|byte| MemberKey::from_seed([byte; 32]).expect("a key"));
        let holder = |number: u8| (id(number.into()), keys[usize::from(number) - 1].public());
        let chain = (2..=4).fold(AdmissionChain::default(), |chain, number| {
            let by = &keys[usize::from(number) - 2];
            chain.admit(cluster(), (id(u64::from(number) - 1), by), holder(number))
        });
        (chain, holder(4), holder(1))
    })
}

/// A request to join, or an administrative one: refused, or the same after it was decoded and encoded again.
pub fn join(body: &[u8]) {
    let caller = Identity {
        cluster: None,
        id: id(3),
        key: PublicKey::new([3; 32]),
        name: String::from("three"),
        peer_url: String::from("http://10.0.0.3:7001"),
    };
    if let Ok((proofs, member)) = decode_join(&caller, body) {
        assert_eq!(encode_join(&proofs, &member.client_url), body);
    }
    if let Ok(request) = AdminRequest::decode(&Bytes::copy_from_slice(body)) {
        assert_eq!(request.encode(), body);
    }
}

/// The stream of a snapshot: refused, or all bytes of the announced length are stored. Then the image in it, which
/// begins with its magic: refused, or a store whose image is the same after it was decoded again.
pub fn snapshot(bytes: &[u8]) {
    let stored = Arc::new(Mutex::new(None));
    let keep = stored.clone();
    let handlers = Handlers {
        inbox: Arc::new(|_| ()),
        receive: Arc::new(move |meta, length, bytes| {
            let mut image = Vec::new();
            bytes.read_to_end(&mut image)?;
            assert_eq!(image.len() as u64, length);
            *keep.lock().expect("no panic") = Some(meta.clone());
            Ok(())
        }),
        is_leader: Arc::new(|_, _| true),
        leader: Arc::new(|| None),
        answer: Arc::new(|_| Box::pin(async { Vec::new() })),
    };
    let from = Identity {
        cluster: Some(cluster()),
        id: id(2),
        key: PublicKey::new([2; 32]),
        name: String::from("two"),
        peer_url: String::from("http://10.0.0.2:7001"),
    };
    let received = crate::runtime().block_on(async {
        let (mut sender, receiver) = tokio::io::duplex(bytes.len() + 4096);
        sender.write_all(bytes).await.expect("there is room");
        sender.shutdown().await.expect("open");
        let receiving = receive_snapshot(receiver, (&from, id(1)), &handlers);
        let received = tokio::time::timeout(TIMEOUT, receiving).await;
        received.expect("the end is noticed")
    });
    if let Ok(message) = received {
        let Body::Raft(raft) = message.body else {
            panic!("another message");
        };
        assert_eq!(raft.snapshot, stored.lock().expect("no panic").take());
    }
    let magic = b"oxestore";
    let start = bytes.windows(magic.len()).position(|part| part == magic);
    if let Ok(store) = image::decode(&bytes[start.unwrap_or(0)..], limits()) {
        let encode = |store: &Store| image::encode(store).collect::<Vec<_>>().concat();
        let again = encode(&store);
        let store = image::decode(&again, limits()).expect("it was just encoded");
        assert_eq!(encode(&store), again);
    }
}

/// A program for the Raft core of one of three members: messages of the others, forwarded commands among them, time that
/// passes, and writes that reach the disk. Whatever they say, the member goes on, and what it applied stays.
pub fn raft(program: &[u8]) {
    let mut program = Program(program);
    let mut member = RaftMember::new(program.small() % 4 == 0);
    for _ in 0..200 {
        match program.byte() {
            None => break,
            Some(ticks @ 0..=15) => (0..=ticks).for_each(|_| member.tick()),
            Some(16..=40) => member.sync(),
            Some(choice) => {
                let from = id(2 + u64::from(choice % 2));
                let body = match choice {
                    41..=60 => program.forward(from),
                    61..=64 => Body::StoreHash {
                        index: program.number(),
                        hash: program.number(),
                    },
                    _ => Body::Raft(program.message()),
                };
                member.receive(from, body);
            }
        }
    }
}

/// A peer can say that another process with this member's key runs. A member that a leader serves goes on.
#[test]
fn a_member_with_a_leader_is_no_copy() {
    let mut member = RaftMember::new(false);
    assert!(!member.core.is_copy(id(2), member.now));
    (0..100).for_each(|_| member.tick());
    assert!(member.core.is_copy(id(2), member.now));
    assert!(!member.core.is_copy(id(4), member.now), "4 has no vote");
    let heartbeat = Program(&[5, 9]).message();
    assert_eq!(heartbeat.kind, RaftKind::Heartbeat);
    member.receive(id(3), Body::Raft(heartbeat));
    assert!(!member.core.is_copy(id(2), member.now));
}

/// One of three members, without disk and network.
struct RaftMember {
    core: Core,
    applied: Arc<RwLock<AppliedState>>,
    now: Duration,
    /// The number of the last write, which is not on disk yet.
    written: Option<u64>,
    index: u64,
}

impl RaftMember {
    /// A member that has the first snapshot, or one that has just joined and has nothing.
    fn new(has_joined: bool) -> Self {
        let mut store = Store::new(limits());
        for number in 1..=3 {
            let put = Command::PutMember(Member {
                id: id(number),
                key: PublicKey::new([7; 32]),
                name: format!("m{number}"),
                client_url: format!("http://m{number}:4001"),
                peer_url: format!("http://m{number}:7001"),
            });
            let put = Stamped {
                stamp: ClusterTime::ZERO,
                id: None,
                command: put,
            };
            store.apply(&put, &mut Vec::new()).expect("a member");
        }
        let first = u64::from(!has_joined);
        let voters = if has_joined { vec![] } else { vec![1, 2, 3] };
        let snapshot = SnapshotMeta {
            index: first,
            term: first,
            configuration: configuration(voters),
        };
        let now = Duration::from_secs(1);
        let applied = AppliedState::new(store, &snapshot, first, Instant::now(), now);
        let applied = Arc::new(RwLock::new(applied));
        let recovered = Recovered {
            hard_state: HardState {
                term: first,
                vote: 0,
                commit: first,
            },
            snapshot,
            entries: Vec::new(),
            is_end_incomplete: false,
        };
        let mut settings = Settings::new(cluster(), id(1), 1).with_timing(TICK, TICK * 4);
        settings.election_ticks_fixed = Some(settings.election_ticks);
        settings.snapshot_every = Some(8);
        settings.trailing_entries = 2;
        settings.hash_every = 8;
        let core = Core::new(
            settings,
            recovered,
            applied.clone(),
            Arc::default(),
            unbounded_channel().0,
            now,
        );
        Self {
            core: core.expect("valid settings"),
            applied,
            now,
            written: None,
            index: first,
        }
    }

    fn tick(&mut self) {
        self.now += TICK;
        self.core.tick(self.now);
        self.work();
    }

    fn sync(&mut self) {
        if let Some(number) = self.written.take() {
            self.core.persisted(number);
            self.work();
        }
    }

    fn receive(&mut self, from: MemberId, body: Body) {
        let Some(sent) = encode_message(&body) else {
            return;
        };
        // The transport refuses what no member sends.
        let Some(body) = decode_message(&mut BytesMut::from(&sent[..])) else {
            return;
        };
        let message = Message {
            from,
            to: id(1),
            body,
        };
        match &message.body {
            Body::Raft(raft) if raft.kind == RaftKind::Snapshot => {
                let store = self.applied.read().expect("no panic").store.clone();
                self.core.snapshot_received(message, Box::new(|| store));
            }
            Body::Raft(_) | Body::Forward(_) | Body::StoreHash { .. } | Body::Leases(_) => {
                self.core.step(message, self.now);
            }
        }
        self.work();
    }

    fn work(&mut self) {
        while let Some(work) = self.core.work(self.now) {
            let Work {
                write, snapshot, ..
            } = work;
            self.written = write.map(|write| write.number).or(self.written);
            if let Some(job) = snapshot {
                self.core.snapshot_written(job.meta, Some(100));
            }
        }
        let index = self.applied.read().expect("no panic").raft_index;
        assert!(index >= self.index, "{index} after {}", self.index);
        self.index = index;
    }
}

fn configuration(voters: Vec<u64>) -> Configuration {
    Configuration {
        voters,
        ..Configuration::default()
    }
}

/// Bytes as choices.
struct Program<'a>(&'a [u8]);

impl Program<'_> {
    fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*first)
    }

    fn small(&mut self) -> u8 {
        self.byte().unwrap_or_default()
    }

    /// A term or an index: nearly always one that a young cluster has.
    fn number(&mut self) -> u64 {
        match self.small() {
            250 => (1 << 62) - 1,
            251 => (1 << 62) - 2,
            252 => 1 << 40,
            253 => 1 << 62,
            254 => u64::MAX,
            near => u64::from(near % 16),
        }
    }

    fn message(&mut self) -> RaftMessage {
        const KINDS: [RaftKind; 13] = [
            RaftKind::Append,
            RaftKind::AppendResponse,
            RaftKind::Vote,
            RaftKind::VoteResponse,
            RaftKind::Snapshot,
            RaftKind::Heartbeat,
            RaftKind::HeartbeatResponse,
            RaftKind::TransferLeader,
            RaftKind::TimeoutNow,
            RaftKind::ReadIndex,
            RaftKind::ReadIndexResponse,
            RaftKind::PreVote,
            RaftKind::PreVoteResponse,
        ];
        let kind = KINDS[usize::from(self.small()) % KINDS.len()];
        let [term, log_term, index, commit] = [(); 4].map(|()| self.number());
        let flags = self.small();
        let term = if kind == RaftKind::ReadIndex { 0 } else { term };
        let rarely = |bits: u8, program: &mut Self| match flags & bits == bits {
            true => program.number(),
            false => 0,
        };
        let is_query = matches!(kind, RaftKind::ReadIndex | RaftKind::ReadIndexResponse);
        let count = if kind == RaftKind::Append {
            u64::from(flags >> 6)
        } else {
            u64::from(is_query)
        };
        let entries = (1..=count).map(|offset| Entry {
            index: index.wrapping_add(offset),
            term: log_term.max(term.min(u64::from(flags & 3))),
            kind: EntryKind::Command,
            data: entry(flags),
        });
        RaftMessage {
            kind,
            term,
            log_term,
            index,
            entries: entries.collect(),
            commit,
            commit_term: rarely(0b11, self),
            reject: flags & 4 != 0,
            reject_hint: rarely(4, self),
            request_snapshot: rarely(0b1_1000, self),
            context: Bytes::copy_from_slice(&self.0[..self.0.len().min(usize::from(flags >> 5))]),
            snapshot: (kind == RaftKind::Snapshot).then(|| SnapshotMeta {
                index,
                term: log_term,
                configuration: configuration(vec![
                    1 + u64::from(flags & 1),
                    rarely(8, self).wrapping_add(2),
                ]),
            }),
            clock: (kind == RaftKind::Heartbeat)
                .then(|| ClusterTime::from_nanos(rarely(0b10_0000, self))),
        }
    }

    fn forward(&mut self, from: MemberId) -> Body {
        let sequence = self.number();
        let command = match self.small() {
            0..=40 => Bytes::copy_from_slice(&self.0[..self.0.len().min(20)]),
            choice => codec::encode_command(&set(choice)),
        };
        Body::Forward(vec![Forwarded {
            id: CommandId {
                member: from,
                sequence,
            },
            command,
        }])
    }
}

fn set(choice: u8) -> Command {
    Command::Set {
        path: Path::parse(["/a", "/b"][usize::from(choice % 2)]).expect("clean"),
        content: Content::Value(Bytes::from_static(b"1")),
        ttl: None,
    }
}

/// The data of an entry: a new leader's is empty.
fn entry(choice: u8) -> Bytes {
    match choice & 0b1_1000 {
        0 => Bytes::new(),
        _ => codec::encode_stamped(&Stamped {
            stamp: ClusterTime::ZERO,
            id: None,
            command: set(choice),
        }),
    }
}
