//! Members whose links have a round-trip time.

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep_until};

use crate::cluster::{Cluster, TIMEOUT, exited_with};
use crate::exec_watch::{Watcher, lines, wait};
use crate::writers::Writers;

/// Relays in front of the peer ports, which delay both directions.
struct Relays {
    round_trip_ms: Arc<AtomicU64>,
    _runtime: Runtime,
}

/// Starts three members behind relays, without a delay yet.
fn start(arguments: &[&str]) -> (Cluster, Relays) {
    let runtime = Runtime::new().expect("a runtime");
    let round_trip_ms = Arc::new(AtomicU64::new(0));
    let mut cluster = Cluster::prepare(3, arguments);
    for number in 0..3 {
        let member = &mut cluster.members[number];
        let listener = runtime
            .block_on(TcpListener::bind("127.0.0.1:0"))
            .expect("a port");
        let address = listener.local_addr().expect("an address");
        runtime.spawn(relay(listener, member.peer, round_trip_ms.clone()));
        member.add_argument(&format!("-peer-addr={address}"));
        member.add_argument(&format!("-peer-bind-addr={}", member.peer));
        member.start();
        cluster.wait_for_size(number, number + 1);
    }
    (
        cluster,
        Relays {
            round_trip_ms,
            _runtime: runtime,
        },
    )
}

pub async fn relay(listener: TcpListener, target: SocketAddr, round_trip_ms: Arc<AtomicU64>) {
    while let Ok((near, _)) = listener.accept().await {
        if let Ok(far) = TcpStream::connect(target).await {
            let (near, far) = (near.into_split(), far.into_split());
            tokio::spawn(forward(near.0, far.1, round_trip_ms.clone()));
            tokio::spawn(forward(far.0, near.1, round_trip_ms.clone()));
        }
    }
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, round_trip_ms: Arc<AtomicU64>) {
    let (sender, mut delayed) = tokio::sync::mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
    tokio::spawn(async move {
        to.as_ref().set_nodelay(true)?;
        while let Some((due, bytes)) = delayed.recv().await {
            sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    });
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        let due = Instant::now() + Duration::from_millis(round_trip_ms.load(Ordering::Relaxed)) / 2;
        if sender.send((due, buffer[..length].to_vec())).is_err() {
            return;
        }
    }
}

#[test]
fn linearizable_operations_work_at_a_round_trip_of_300_ms() {
    let (cluster, relays) = start(&[
        "-peer-heartbeat-interval=200",
        "-peer-election-timeout=2000",
    ]);
    relays.round_trip_ms.store(300, Ordering::Relaxed);
    let put = |value: &str| {
        let response = cluster.members[0].put("/v2/keys/app/a", &format!("value={value}"));
        assert!(response.expect("it serves").status < 300);
    };
    put("1");
    for member in &cluster.members {
        let response = member.get("/v2/keys/app/a?quorum=true").expect("it serves");
        assert_eq!(response.json()["node"]["value"], "1", "{response:?}");
    }
    let directory = cluster.directory();
    let etcdctl = |line: &str| {
        let arguments: Vec<_> = line.split(' ').collect();
        Watcher::start(directory, &[cluster.members[1].client], &arguments)
    };
    let hook = "key: /app\ntemplates:\n  - dest: DEST\n    inline: \"{{ ls('/app')[0].value }}\"\ncommand: echo ran >>ran\n";
    let rendered = directory.join("rendered");
    let hook = hook.replace("DEST", &rendered.to_string_lossy());
    fs::create_dir(directory.join("hooks")).expect("a directory");
    fs::write(directory.join("hooks/app.yaml"), hook).expect("a file");
    let hook = etcdctl("hook run --all --dir hooks --state-dir state");
    let commands = [
        "ls /app",
        "lock /lock -- echo locked",
        "snapshot save backup",
    ];
    for mut command in commands.map(etcdctl) {
        assert!(command.end().success(), "{}", command.said());
    }
    let output = lines(&directory.join("out")).join("\n");
    assert!(
        output.contains("/app/a") && output.contains("locked"),
        "{output}"
    );
    assert!(directory.join("backup").exists());
    wait(|| lines(&rendered) == ["1"], || hook.said());
    put("2");
    wait(|| lines(&directory.join("ran")).len() == 2, || hook.said());
    assert_eq!(lines(&rendered), ["2"]);
}

/// The handshake of a link takes longer than its default timeout.
#[test]
fn a_member_reconnects_at_a_round_trip_of_1600_ms() {
    let (mut cluster, relays) = start(&["-peer-election-timeout=16000"]);
    relays.round_trip_ms.store(1_600, Ordering::Relaxed);
    cluster.members[2].kill();
    cluster.members[2].start();
    let member = &cluster.members[2];
    let read = || member.get("/v2/keys/formed?quorum=true");
    wait(
        || read().is_ok_and(|response| response.status == 200),
        || member.log(),
    );
}

/// The election timeout is longer than any wait of the test, so only a transfer shows the leader its successor.
#[test]
fn a_leader_that_stops_under_load_transfers_leadership() {
    let (mut cluster, relays) = start(&["-peer-election-timeout=60000"]);
    let writers = Writers::start(
        4,
        cluster.members.iter().map(|member| member.client).collect(),
    );
    let mut leader = 0;
    for round_trip in [2, 20].repeat(10) {
        relays.round_trip_ms.store(round_trip, Ordering::Relaxed);
        let before = writers.answered();
        cluster.wait_for(leader, |_| writers.answered() >= before + 8);
        let logged = cluster.members[leader].log().len();
        cluster.members[leader].signal("-TERM");
        let status = cluster.members[leader].end(TIMEOUT);
        let log = cluster.members[leader].log();
        assert!(status.is_some_and(|status| exited_with(status, 0)), "{log}");
        assert!(log[logged..].contains("leader changed"), "{log}");
        cluster.wait_for_size((leader + 1) % 3, 3);
        cluster.members[leader].start();
        cluster.wait_for_size(leader, 3);
        let successor = cluster.wait_for_leader(leader);
        assert_ne!(std::mem::replace(&mut leader, successor), successor);
    }
    writers.stop().check_at(&cluster, leader);
    // Without a possible successor there is nothing to wait for.
    for other in [1, 2] {
        cluster.members[(leader + other) % 3].kill();
    }
    cluster.members[leader].signal("-TERM");
    assert!(cluster.members[leader].end(TIMEOUT).is_some());
    assert!(!cluster.members[leader].log().contains("transfer timed out"));
}
