//! The samples in `docs/development/formats.md` and `docs/development/protocols.md` against the program: what the pages
//! show is what it writes, or what it reads.
//!
//! A sample is the fenced block after `<!-- sample: NAME -->`. In a hex dump each line is an offset, bytes,
//! and after a `|` what they mean.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::cluster::{AdmissionChain, ClusterId, Member, MemberId, MemberKey, peer_address};
use oxetcd_replication::consensus::command_of;
use oxetcd_replication::consensus::message::{Body, RaftKind};
use oxetcd_replication::transport::{
    Handlers, KnownMembers, Listener, Local, PeerPort, Purpose, Report, Unproved, dial,
};
use oxetcd_replication::wal::{
    Batch, Configuration, Credentials, Disk, Entry, EntryKind, Founding, HardState, Identity,
    LogOptions, RealDisk, SnapshotMeta, Wal, write_snapshot,
};
use oxetcd_store::{
    ClusterTime, Command, CommandId, Content, HistoryLimits, Path as Key, Stamped, Store, codec,
    image,
};
use oxetcd_system::net::links::{Binding, LinkStream, LinkTls, binding, read_client_hello};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

const DISK: &str = "formats.md";
const PEER: &str = "protocols.md";

/// The member n1 and the cluster of all samples, and the other member, n2.
const N1: u64 = 0x5e3f_0c1a_2b3c_4d5e;
const N2: u64 = 0xa1b2_c3d4_e5f6_0718;
const CLUSTER: u64 = 0x1f2e_3d4c_5b6a_7988;

/// The seed and the length of the sample's segment.
const SEED: u64 = 7;
const SEGMENT_BYTES: u64 = 4096;

/// The bytes of a frame before its body, and those of a signature.
const HEAD_BYTES: usize = 5;
const SIGNATURE_BYTES: usize = 64;

/// Far longer than anything here takes.
const PATIENCE: Duration = Duration::from_secs(20);

fn sample(page: &str, name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("docs/development")
        .join(page);
    let text = fs::read_to_string(path).expect("the page");
    let marker = format!("<!-- sample: {name} -->\n");
    let (_, after) = text.split_once(&marker).expect("the sample's marker");
    let (_, block) = after.split_once('\n').expect("the fence");
    let (block, _) = block.split_once("```").expect("the end of the block");
    block.to_owned()
}

fn hex_sample(page: &str, name: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for line in sample(page, name).lines() {
        let line = line.split('|').next().unwrap_or_default();
        let mut words = line.split_whitespace();
        let offset = words.next().map(|word| usize::from_str_radix(word, 16));
        assert_eq!(offset, Some(Ok(bytes.len())), "{name}: {line}");
        bytes.extend(words.map(|word| u8::from_str_radix(word, 16).expect("a byte")));
    }
    bytes
}

fn assert_shows(page: &str, name: &str, bytes: &[u8]) {
    let mut dump = String::new();
    for (line, row) in bytes.chunks(16).enumerate() {
        let _ = write!(dump, "\n{:04x}", line * 16);
        for byte in row {
            let _ = write!(dump, " {byte:02x}");
        }
    }
    let same = hex_sample(page, name) == bytes;
    assert!(same, "{page}: the sample {name} should be{dump}");
}

fn id(number: u64) -> MemberId {
    MemberId::new(number).expect("not zero")
}

/// The key of n1 is made of ones, that of n2 of twos.
fn key_of(number: u64) -> MemberKey {
    let byte = if number == N1 { 1 } else { 2 };
    MemberKey::from_seed([byte; 32]).expect("a key")
}

fn cluster() -> ClusterId {
    ClusterId::new(CLUSTER).expect("not zero")
}

fn member(number: u64, name: &str, host: &str) -> Member {
    Member {
        id: id(number),
        key: key_of(number).public(),
        name: name.to_owned(),
        client_url: format!("http://{host}:4001"),
        peer_url: format!("http://{host}:7001"),
    }
}

/// `PUT /v2/keys/a -d value=1`, the first write of the first start of n1, half a second into the
/// cluster's time.
fn command() -> Stamped {
    Stamped {
        stamp: ClusterTime::from_nanos(500_000_000),
        id: Some(CommandId {
            member: id(N1),
            sequence: 1 << 40,
        }),
        command: Command::Set {
            path: Key::parse("/a").expect("clean"),
            content: Content::Value(Bytes::from_static(b"1")),
            ttl: None,
        },
    }
}

fn first_snapshot() -> SnapshotMeta {
    SnapshotMeta {
        index: 1,
        term: 1,
        configuration: Configuration {
            voters: vec![N1],
            ..Configuration::default()
        },
    }
}

fn entry(index: u64, data: Bytes) -> Entry {
    Entry {
        index,
        term: 2,
        kind: EntryKind::Command,
        data,
    }
}

fn hard_state(term: u64, vote: u64, commit: u64) -> Option<HardState> {
    Some(HardState { term, vote, commit })
}

#[test]
fn the_segment_is_what_a_founder_writes() {
    let folder = tempfile::tempdir().expect("a folder");
    let disk = RealDisk::new(folder.path());
    let options = LogOptions {
        segment_bytes: SEGMENT_BYTES,
        seed: SEED,
    };
    Wal::create(&disk, options).expect("made");
    let (mut wal, _) = Wal::open(disk, options).expect("opened");
    let founded = Batch {
        hard_state: hard_state(1, 0, 1),
        reset: Some(first_snapshot()),
        ..Batch::default()
    };
    let elected = Batch {
        hard_state: hard_state(2, N1, 1),
        entries: vec![entry(2, Bytes::new())],
        ..Batch::default()
    };
    let written = Batch {
        hard_state: hard_state(2, N1, 2),
        entries: vec![entry(3, codec::encode_stamped(&command()))],
        ..Batch::default()
    };
    for batch in [founded, elected, written] {
        wal.write(&batch, true).expect("written");
    }
    let segment = fs::read(folder.path().join("wal/0000000000000001.wal")).expect("the segment");
    let end = segment.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1;
    let records = segment.get(..end.next_multiple_of(8)).expect("whole");
    assert_shows(DISK, "segment", records);
}

#[test]
fn the_snapshot_is_what_is_written_for_one_key() {
    let folder = tempfile::tempdir().expect("a folder");
    let disk = RealDisk::new(folder.path());
    disk.make_folder("snap").expect("made");
    let mut store = Store::new(HistoryLimits::default());
    let applied = store.apply(&command(), &mut Vec::new());
    assert!(applied.is_ok());
    write_snapshot(&disk, &first_snapshot(), image::encode(&store)).expect("written");
    let name = "snap/0000000000000001-0000000000000001.snap";
    let file = fs::read(folder.path().join(name)).expect("the snapshot");
    assert_shows(DISK, "snapshot", &file);
}

#[test]
fn the_member_file_is_what_is_written() {
    let folder = tempfile::tempdir().expect("a folder");
    let identity = Identity {
        id: id(N1),
        cluster: Some(cluster()),
        name: "n1".to_owned(),
        founding: Founding::Alone,
        boots: 1,
    };
    identity.save(&RealDisk::new(folder.path())).expect("saved");
    let file = fs::read_to_string(folder.path().join("member")).expect("the file");
    assert_eq!(sample(DISK, "member"), file);
}

#[test]
fn the_key_file_is_what_is_written() {
    let folder = tempfile::tempdir().expect("a folder");
    let (by, admitted) = (key_of(N1), (id(N2), key_of(N2).public()));
    let credentials = Credentials {
        key: key_of(N2),
        token: Some(Secret::new([3; 32])),
        admissions: AdmissionChain::default().admit(cluster(), (id(N1), &by), admitted),
    };
    let disk = RealDisk::new(folder.path());
    credentials.save(&disk).expect("saved");
    for name in ["key", "key.copy"] {
        let file = fs::read_to_string(folder.path().join(name)).expect("the file");
        assert_eq!(sample(DISK, "key"), file);
    }
}

#[test]
fn a_membership_entry_has_its_steps_before_the_command() {
    let stamped = Stamped {
        stamp: ClusterTime::from_nanos(2_000_000_000),
        id: None,
        command: Command::PutMember(member(N2, "n2", "10.0.0.2")),
    };
    let entry = Bytes::from(hex_sample(DISK, "membership"));
    let command = command_of(entry.clone()).expect("a membership entry");
    assert_eq!(codec::decode_stamped(&command), Ok(stamped));
    assert_eq!(entry.len() - command.len(), 1 + 9);
}

fn local(number: u64, name: &str, host: &str, tls: &LinkTls) -> Local {
    Local {
        cluster: Some(cluster()),
        id: id(number),
        key: key_of(number),
        admissions: AdmissionChain::default(),
        name: name.to_owned(),
        peer_url: format!("http://{host}:7001"),
        tls: tls.clone(),
    }
}

/// The signature of a hello, whose frame is given without it.
fn sign(number: u64, label: &str, binding: &Binding, frame: &[u8]) -> [u8; SIGNATURE_BYTES] {
    let message = [label.as_bytes(), binding, &frame[HEAD_BYTES..]].concat();
    key_of(number).sign(&message)
}

/// The next frame.
async fn read_frame(stream: &mut LinkStream) -> Vec<u8> {
    let mut frame = vec![0; HEAD_BYTES];
    let read = timeout(PATIENCE, stream.read_exact(&mut frame)).await;
    read.expect("in time").expect("a frame");
    let length = u32::from_le_bytes(frame[..4].try_into().expect("four bytes"));
    let end = HEAD_BYTES + usize::try_from(length).expect("small");
    frame.resize(end, 0);
    let read = timeout(PATIENCE, stream.read_exact(&mut frame[HEAD_BYTES..])).await;
    read.expect("in time").expect("a body");
    frame
}

/// The frame of a hello as the page shows it: signed for a binding of zeros. Checks its signature for the true one.
fn as_shown(number: u64, label: &str, binding: &Binding, mut frame: Vec<u8>) -> Vec<u8> {
    let signature = frame.split_off(frame.len() - SIGNATURE_BYTES);
    assert_eq!(signature, sign(number, label, binding, &frame));
    let shown = sign(number, label, &[0; 32], &frame);
    [&frame[..], &shown].concat()
}

#[tokio::test]
async fn the_hello_of_a_caller_is_as_shown() {
    let tls = LinkTls::open(None).expect("a certificate");
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = socket.local_addr().expect("an address").port();
    let caller = local(N2, "n2", "10.0.0.2", &tls);
    let called = tokio::spawn(async move {
        let address = peer_address(&format!("127.0.0.1:{port}")).expect("an address");
        let expected = Some((id(N1), key_of(N1).public()));
        dial(&caller, expected, &address, Purpose::Messages)
            .await
            .is_ok()
    });
    let (stream, _) = socket.accept().await.expect("a caller");
    let incoming = read_client_hello(stream).await.expect("TLS");
    let mut stream = tls.accept(incoming).await.expect("TLS");
    let hello = read_frame(&mut stream).await;
    let binding = binding(&stream).expect("a binding");
    assert_shows(
        PEER,
        "hello",
        &as_shown(N2, "oxetcd caller 1", &binding, hello),
    );
    drop(stream);
    assert!(!called.await.expect("no panic"));
}

#[tokio::test]
async fn a_link_opens_and_carries_frames_as_shown() {
    let tls = LinkTls::open(None).expect("a certificate");
    let (sender, mut news) = mpsc::unbounded_channel();
    let removed_ids = watch::Sender::new(BTreeSet::new());
    let known = KnownMembers::new(removed_ids.subscribe());
    known.set(&[member(N2, "n2", "10.0.0.2")]);
    let handlers = Handlers {
        inbox: Arc::new(move |news| {
            let _ = sender.send(news);
        }),
        receive: Arc::new(|_, _, _| Err(std::io::Error::other("no snapshots here"))),
        is_leader: Arc::new(|_, _| false),
        leader: Arc::new(|| None),
        answer: Arc::new(|_| Box::pin(async { Vec::new() })),
    };
    let n1 = local(N1, "n1", "10.0.0.1", &tls);
    let port = PeerPort::new(tls.clone());
    port.serve(Listener::new(n1, known, Arc::default(), handlers));
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = socket.local_addr().expect("an address");
    tokio::spawn(async move {
        let (stream, source) = socket.accept().await.expect("a caller");
        let incoming = read_client_hello(stream).await.expect("TLS");
        let ticket = Unproved::new(oxetcd_system::limits::peer_port(0)).enter(source.ip());
        port.take(incoming, [source, address], ticket);
    });
    let stream = TcpStream::connect(address).await.expect("open");
    let mut stream = tls.connect("127.0.0.1", stream).await.expect("TLS");
    let binding = binding(&stream).expect("a binding");
    let mut hello = hex_sample(PEER, "hello");
    hello.truncate(hello.len() - SIGNATURE_BYTES);
    let signature = sign(N2, "oxetcd caller 1", &binding, &hello);
    hello.extend_from_slice(&signature);
    for frame in [hello, hex_sample(PEER, "ping"), hex_sample(PEER, "append")] {
        stream.write_all(&frame).await.expect("sent");
    }
    stream.flush().await.expect("sent");
    let hello = read_frame(&mut stream).await;
    let hello = as_shown(N1, "oxetcd listener 1", &binding, hello);
    let accepted = read_frame(&mut stream).await;
    assert_shows(PEER, "accepted", &[hello, accepted].concat());
    assert_eq!(read_frame(&mut stream).await, hex_sample(PEER, "pong"));
    let message = loop {
        match timeout(PATIENCE, news.recv()).await.expect("in time") {
            Some(Report::Received(received)) => break received.into_parts().0,
            Some(Report::AddressChanged { from, peer_url: at }) => {
                assert_eq!((from, at.as_str()), (id(N2), "http://10.0.0.2:7001"));
            }
            Some(_) | None => panic!("something else"),
        }
    };
    assert_eq!((message.from, message.to), (id(N2), id(N1)));
    let Body::Raft(raft) = message.body else {
        panic!("not a message of Raft");
    };
    assert_eq!(raft.kind, RaftKind::Append);
    assert_eq!((raft.term, raft.log_term), (2, 2));
    assert_eq!((raft.index, raft.commit), (2, 2));
    let entries = [entry(3, codec::encode_stamped(&command()))];
    assert_eq!(raft.entries, entries);
}
