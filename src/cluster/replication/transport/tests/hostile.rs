//! Links of strangers, and invalid bytes.

use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use oxetcd_base::cluster::{Member, MemberId, MemberKey, peer_address};

use super::endpoint::{Endpoint, PATIENCE, local};
use super::{append, heartbeat};
use crate::consensus::message::Body;
use crate::transport::handshake::caller::HELLO_TIMEOUT;
use crate::transport::wire::frame::{self, put_message};
use crate::transport::wire::kind::Kind;
use crate::transport::wire::stream::Ended;
use crate::transport::{DialError, Link, Local, Purpose, Report, dial, timeouts};
use crate::wal::SnapshotMeta;

/// The pause between two bytes of a slow request.
const BYTE_INTERVAL: Duration = Duration::from_millis(300);

async fn call(caller: &Local, to: &Endpoint, purpose: Purpose) -> Result<Link, DialError> {
    let address = peer_address(&format!("127.0.0.1:{}", to.port)).expect("fits");
    let expected = Some((to.local.id, to.local.key.public()));
    dial(caller, expected, &address, purpose).await
}

/// Returns the reason why a call is refused.
async fn refusal(caller: &Local, to: &Endpoint, purpose: Purpose) -> String {
    match call(caller, to, purpose).await {
        Ok(_) => panic!("let in"),
        Err(error) => error.to_string(),
    }
}

/// Sends bytes, and waits until the other side closes the link. Suspend the timeouts first, which would close it too.
async fn is_closed_after(mut link: Link, bytes: &[u8]) -> bool {
    link.stream.batch().extend_from_slice(bytes);
    let _ = link.stream.flush().await;
    timeout(PATIENCE, async {
        while link.stream.next(PATIENCE * 2).await.is_ok() {}
    })
    .await
    .is_ok()
}

fn frames(bodies: &[Body]) -> BytesMut {
    let mut out = BytesMut::new();
    for body in bodies {
        put_message(body, &mut out).expect("small enough");
    }
    out
}

const FOR_MEMBERS: [Purpose; 3] = [
    Purpose::Messages,
    Purpose::Snapshot,
    Purpose::Administration,
];

#[tokio::test]
async fn only_members_get_further_than_the_hello() {
    timeouts::suspend();
    let mut end = Endpoint::new(7, 1).await;
    let stranger = local(7, 99);
    let thief = Local {
        key: stranger.key.clone(),
        ..local(7, 2)
    };
    let without_cluster = Local {
        cluster: None,
        ..local(7, 2)
    };
    for (caller, expected) in [
        (&stranger, "is not the id of a member"),
        (&thief, "has another key"),
        (&local(8, 2), "cluster id mismatch: 0000000000000007"),
        (&local(7, 1), "the id of the receiver"),
        (&without_cluster, "is not the id of a member"),
    ] {
        for purpose in FOR_MEMBERS {
            let why = refusal(caller, &end, purpose).await;
            assert!(why.contains(expected), "{why}");
        }
    }
    assert!(end.report_soon().await.is_none(), "nothing had an effect");
    // Anybody may ask who is there, and ask to join.
    assert!(call(&stranger, &end, Purpose::AddressCheck).await.is_ok());
    let link = call(&stranger, &end, Purpose::Join).await.expect("let in");
    let response = link.ask(b"please", PATIENCE).await.expect("answered");
    assert_eq!(response, &b"please"[..]);
}

#[tokio::test]
async fn a_stranger_does_not_replace_the_link_of_a_member() {
    timeouts::suspend();
    let mut end = Endpoint::new(7, 1).await;
    let mut friend = Endpoint::new(7, 2).await;
    friend.peers.set_members(&[end.member()]);
    friend.send_until_received(&mut end, heartbeat(1)).await;
    while end.report_soon().await.is_some() {}
    let thief = Local {
        key: MemberKey::from_seed([99; 32]).expect("a key"),
        ..friend.local.clone()
    };
    for _ in 0..20 {
        assert!(call(&thief, &end, Purpose::Messages).await.is_err());
        assert!(end.listener.is_linked(friend.local.id));
    }
    friend.send(&end, heartbeat(2));
    assert_eq!(end.received().await.message.body, heartbeat(2));
    assert!(friend.report_soon().await.is_none(), "no link was lost");
}

#[tokio::test]
async fn the_expected_member_must_respond() {
    timeouts::suspend();
    let (end, other) = (Endpoint::new(7, 1).await, Endpoint::new(7, 3).await);
    let mut wrong = Endpoint::new(7, 3).await;
    wrong.port = end.port;
    let why = refusal(&local(7, 2), &wrong, Purpose::Messages).await;
    assert!(why.contains("(m1) here"), "{why}");
    // A host that claims to be the member, without its key.
    wrong.port = other.port;
    wrong.local.key = MemberKey::from_seed([99; 32]).expect("a key");
    let why = refusal(&local(7, 2), &wrong, Purpose::Messages).await;
    assert!(why.contains("another member answers there"), "{why}");
}

#[tokio::test]
async fn a_member_that_joined_later_proves_it_and_gets_responses() {
    timeouts::suspend();
    let mut lagging = Endpoint::new(7, 1).await;
    let mut leader = Endpoint::new(7, 99).await;
    let (founder, cluster) = (local(7, 2), leader.local.cluster.expect("known"));
    let admitted = (leader.local.id, leader.local.key.public());
    let by = (founder.id, &founder.key);
    leader.local.admissions = founder.admissions.admit(cluster, by, admitted);
    leader.local.peer_url = leader.member().peer_url;
    // The lagging member knows the founder only.
    let known = Member {
        id: founder.id,
        key: founder.key.public(),
        ..lagging.member()
    };
    lagging.peers.set_members(&[known]);
    let mut link = call(&leader.local, &lagging, Purpose::Messages)
        .await
        .expect("let in");
    link.stream
        .batch()
        .extend_from_slice(&frames(&[heartbeat(1)]));
    link.stream.flush().await.expect("sent");
    assert_eq!(lagging.received().await.message.from, leader.local.id);
    // It responds, although it has not applied the leader's admission.
    lagging.send_until_received(&mut leader, heartbeat(2)).await;
}

#[tokio::test]
async fn another_version_is_refused_with_a_reason() {
    timeouts::suspend();
    let end = Endpoint::new(7, 1).await;
    let caller = local(7, 2);
    let stream = TcpStream::connect(("127.0.0.1", end.port)).await;
    let stream = caller
        .tls
        .connect("127.0.0.1", stream.expect("there"))
        .await;
    let mut stream = stream.expect("TLS");
    let mut hello = BytesMut::new();
    let put = frame::put(Kind::Hello, &mut hello, |out| {
        out.extend_from_slice(b"\x09?")
    });
    put.expect("small");
    stream.write_all(&hello).await.expect("sent");
    stream.flush().await.expect("sent");
    let mut response = Vec::new();
    let read = timeout(PATIENCE, stream.read_to_end(&mut response)).await;
    read.expect("closed").expect("closed in order");
    assert_eq!(response[4], Kind::Refused.to_number());
    let text = String::from_utf8_lossy(&response[7..]);
    assert!(text.contains("version 9 by the caller"), "{text}");
}

#[tokio::test]
async fn invalid_frames_only_end_the_link() {
    timeouts::suspend();
    let mut end = Endpoint::new(7, 1).await;
    let mut friend = Endpoint::new(7, 3).await;
    friend.peers.set_members(&[end.member()]);
    friend.send_until_received(&mut end, heartbeat(1)).await;
    let evil = local(7, 2);
    let snapshot = Body::Raft(crate::consensus::message::RaftMessage {
        snapshot: Some(SnapshotMeta::default()),
        ..super::raft(crate::consensus::message::RaftKind::Snapshot, 0)
    });
    let append = frames(&[append(1, 1000)]);
    // A body with one byte too many.
    let mut longer = append.to_vec();
    longer[0] += 1;
    longer.push(0);
    let attacks = [
        vec![0xff; 100_000],
        vec![0; 100],
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        frames(&[snapshot]).to_vec(),
        longer,
    ];
    for (number, attack) in attacks.iter().enumerate() {
        let link = call(&evil, &end, Purpose::Messages).await.expect("let in");
        assert!(is_closed_after(link, attack).await, "attack {number}");
    }
    for bytes in [&[0xff; 100][..], &append] {
        let link = call(&evil, &end, Purpose::Snapshot).await.expect("let in");
        assert!(is_closed_after(link, bytes).await);
    }
    friend.send_until_received(&mut end, heartbeat(2)).await;
    while let Some(report) = end.report_soon().await {
        if let Report::Received(received) = report {
            assert_ne!(received.message.from, MemberId::new(2).expect("not zero"));
        }
    }
}

#[tokio::test]
async fn silent_connections_do_not_keep_members_out() {
    let mut end = Endpoint::new(7, 1).await;
    let caller = local(7, 99);
    let mut silent = Vec::new();
    for _ in 0..150 {
        let stream = TcpStream::connect(("127.0.0.1", end.port)).await;
        let stream = stream.expect("there");
        // Without a hello.
        silent.push(caller.tls.connect("127.0.0.1", stream).await);
    }
    let mut friend = Endpoint::new(7, 2).await;
    friend.peers.set_members(&[end.member()]);
    friend.send_until_received(&mut end, heartbeat(1)).await;
}

#[tokio::test]
async fn a_new_link_of_a_member_replaces_the_old_one() {
    timeouts::suspend();
    let mut end = Endpoint::new(7, 1).await;
    let caller = local(7, 2);
    let first = call(&caller, &end, Purpose::Messages)
        .await
        .expect("let in");
    let mut second = call(&caller, &end, Purpose::Messages)
        .await
        .expect("let in");
    assert!(is_closed_after(first, &[]).await);
    second
        .stream
        .batch()
        .extend_from_slice(&frames(&[heartbeat(4)]));
    second.stream.flush().await.expect("sent");
    assert_eq!(end.received().await.message.body, heartbeat(4));
}

#[tokio::test]
async fn a_request_that_arrives_slowly_is_dropped_in_time() {
    let end = Endpoint::new(7, 1).await;
    let stranger = local(7, 99);
    let mut link = call(&stranger, &end, Purpose::Join).await.expect("let in");
    let start = std::time::Instant::now();
    // The length of a body that never ends, and then a byte at a time.
    link.stream.batch().extend_from_slice(&[0, 9, 0, 0, 13]);
    while link.stream.flush().await.is_ok() {
        assert!(start.elapsed() < HELLO_TIMEOUT + PATIENCE, "it stays open");
        if link
            .stream
            .next(BYTE_INTERVAL)
            .await
            .is_err_and(|ended| matches!(ended, Ended::Closed))
        {
            break;
        }
        link.stream.batch().extend_from_slice(&[0]);
    }
}
