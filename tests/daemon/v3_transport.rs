//! The transports of the v3 API: gRPC and the gateway, and their limits.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde_json::{Value, json};
use tonic::Code;

use crate::cluster::{Cluster, QUICK_ELECTIONS, TIMEOUT, exited_with, free_ports};
use crate::grpc::{Channel, frame};
use crate::http::{Answer, request, request_with};
use crate::proxy::start_proxy;

pub const KEY: &str = r#"{"key":"YQ=="}"#;
pub const PUT: &str = r#"{"key":"YQ==","value":"MQ=="}"#;
const CREATE: &str = r#"{"create_request":{"key":"YQ=="}}"#;
const NO_REQUEST_BYTES: &str = "oxetcd_limit_used{port=\"client\",resource=\"request_bytes\"} 0\n";
pub const READING_TXN: &str =
    r#"{"success":[{"request_txn":{"failure":[{"request_range":{"key":"YQ=="}}]}}]}"#;

pub fn post(to: SocketAddr, path: &str, head: &str, body: &str) -> Answer {
    request_with(to, "POST", path, head, body, TIMEOUT).expect("a response")
}

/// Returns a request that puts this many bytes, rounded down to a multiple of three.
fn long_put(bytes: usize) -> String {
    format!(r#"{{"key":"YQ==","value":"{}"}}"#, "AAAA".repeat(bytes / 3))
}

pub fn proxy_of(cluster: &Cluster, arguments: &[&str]) -> Cluster {
    let peers = format!("-peers={}", cluster.members[0].peer);
    start_proxy(&[&[peers.as_str()], arguments].concat())
}

pub fn wait_for_metric(cluster: &Cluster, line: &str) {
    cluster.wait_for(0, |member| {
        member
            .get("/metrics")
            .is_ok_and(|metrics| metrics.body.contains(line))
    });
}

fn wait_for_watches(cluster: &Cluster, count: usize) {
    wait_for_metric(
        cluster,
        &format!("oxetcd_limit_used{{port=\"client\",resource=\"watches\"}} {count}\n"),
    );
}

/// A call at the gateway whose response is read chunk by chunk.
struct Streamed(BufReader<TcpStream>);

impl Streamed {
    /// Sends a request; without a `body`, it is chunked and stays open.
    fn start(to: SocketAddr, path: &str, body: Option<&str>) -> Self {
        let mut stream = TcpStream::connect(to).expect("it listens");
        stream.set_read_timeout(Some(TIMEOUT)).expect("an option");
        let rest = match body {
            Some(body) => format!("Content-Length: {}\r\n\r\n{body}", body.len()),
            None => "Transfer-Encoding: chunked\r\n\r\n".to_owned(),
        };
        write!(stream, "POST {path} HTTP/1.1\r\nHost: {to}\r\n{rest}").expect("it reads");
        Self(BufReader::new(stream))
    }

    fn send(&mut self, chunk: &str) {
        let chunk = format!("{:x}\r\n{chunk}\r\n", chunk.len());
        self.0
            .get_mut()
            .write_all(chunk.as_bytes())
            .expect("it reads");
    }

    /// Returns the next chunk, which must be one line of JSON.
    fn next(&mut self) -> Value {
        let lines = self.0.by_ref().lines().map(|line| line.expect("a line"));
        let mut lengths = lines.filter_map(|line| usize::from_str_radix(&line, 16).ok());
        let mut chunk = vec![0; lengths.next().expect("a chunk")];
        self.0.read_exact(&mut chunk).expect("its content");
        assert!(chunk.ends_with(b"}\n"), "{chunk:?}");
        serde_json::from_slice(&chunk).expect("one message")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_listeners_serve_v3_and_the_others_do_not() {
    let ports = free_ports(2);
    let options = [
        format!("-v3-addr={}", ports[0]),
        format!("-metrics-addr={}", ports[1]),
    ];
    let mut cluster = Cluster::prepare(1, &[&options[0], &options[1]]);
    let socket = cluster.directory().join("socket");
    cluster.members[0].add_argument(&format!("-unix-socket={}", socket.display()));
    cluster.members[0].start();
    cluster.wait_until_formed();
    let member = &cluster.members[0];
    let local = Channel::over(
        tokio::net::UnixStream::connect(socket)
            .await
            .expect("it listens"),
    )
    .await;
    let local = local.with("content-type", "application/grpc");
    local
        .send("KV/Put", frame(b"\x0a\x01a\x12\x02\xfb\xff"))
        .await
        .expect("written");
    for address in [member.client, ports[0]] {
        let found = Channel::connect(address)
            .await
            .call("KV/Range", KEY)
            .await
            .expect("read");
        let expected = json!([{"key":"YQ==","create_revision":"2","mod_revision":"2","version":"1","value":"+/8="}]);
        assert_eq!(found["kvs"], expected);
        // The space makes it a form, as `curl -d` sends it.
        let lenient = r#" {"key":"YQ==","rangeEnd":"/w==","limit":1,"revision":null,"sort_order":"ASCEND","new":[{}]}"#;
        assert_eq!(post(address, "/v3beta/kv/range", "", lenient).json(), found);
    }
    let version = |at| {
        request(at, "GET", "/version", "", TIMEOUT)
            .expect("a response")
            .body
    };
    assert_eq!(version(member.client), "etcd 0.4.6");
    assert_eq!(
        version(ports[0]),
        r#"{"etcdserver":"3.7.5","etcdcluster":"3.7.0","storage":"3.7.0"}"#
    );
    for address in [member.peer, ports[1]] {
        assert_eq!(post(address, "/v3/kv/range", "", KEY).status, 404);
        assert!(
            Channel::connect(address)
                .await
                .open("KV/Range", frame(KEY), false)
                .await
                .is_err()
        );
    }
    let labels =
        r#"{grpc_code="OK",grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#;
    wait_for_metric(&cluster, &format!("grpc_server_handled_total{labels} 4\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_requests_get_a_status_also_through_a_proxy() {
    let cluster = Cluster::start(1);
    let proxy = proxy_of(&cluster, &[]);
    for address in [cluster.members[0].client, proxy.members[0].client] {
        let channel = Channel::connect(address).await;
        let protobuf = channel.with("content-type", "application/grpc");
        let nested = (0..1000).fold(Vec::new(), |mut inner, _| {
            for tag in [0x22, 0x12] {
                let length = inner.len();
                inner.splice(..0, [tag, length as u8 | 0x80, (length >> 7) as u8]);
            }
            inner
        });
        for (body, code) in [
            (frame(b"\x0a\x05"), Code::Internal),
            (frame(nested), Code::Internal),
            (frame("cut").slice(..6), Code::Internal),
            (Bytes::new(), Code::Internal),
            (Bytes::from(vec![0; 10]), Code::Internal),
            (Bytes::from_static(b"\x01\0\0\0\0"), Code::Internal),
            (
                Bytes::from_static(b"\0\0\x20\0\x01"),
                Code::ResourceExhausted,
            ),
        ] {
            let (found, text) = protobuf.send("KV/Txn", body).await.expect_err("refused");
            assert_eq!(found, code, "{text}");
        }
        assert_eq!(channel.fail("KV/Stream", KEY).await.0, Code::Unimplemented);
        assert_eq!(
            channel
                .with("grpc-encoding", "deflate")
                .fail("KV/Range", KEY)
                .await
                .0,
            Code::Unimplemented
        );
        let mut watch = channel.watch().await;
        watch.send(Bytes::from_static(b"\0\x7f\0\0\0"));
        assert_eq!(watch.end().await.0, Code::ResourceExhausted);

        let text = "etcdserver: request is too large";
        let refused = post(address, "/v3/kv/put", "", &long_put(1600 << 10));
        assert_eq!(
            (refused.status, refused.json()),
            (400, json!({"error": text, "code": 3, "message": text}))
        );
        assert_eq!(
            post(address, "/v3/kv/put", "", &long_put(2400 << 10)).status,
            429
        );
        let deep = r#"{"success":[{"request_txn":"#.repeat(1000);
        for body in [
            "{",
            "[]",
            "{}{}",
            r#"{"compare":[{"key":"%"}]}"#,
            r#"{"compare":[{"target":"X"}]}"#,
            &deep,
        ] {
            assert_eq!(
                post(address, "/v3/kv/txn", "", body).json()["code"],
                3,
                "{body}"
            );
        }
        let refused = post(address, "/v3/watch", "", "[");
        assert_eq!(
            (refused.status, &refused.json()["error"]["grpc_code"]),
            (400, &json!(3))
        );
        assert_eq!(
            request(address, "GET", "/v3/kv/range", "", TIMEOUT)
                .expect("a response")
                .status,
            405
        );
        channel
            .call("KV/Put", &long_put(1400 << 10))
            .await
            .expect("the connection still works");
        let found = post(address, "/v3/kv/range", "", KEY).json();
        assert_eq!(
            found["kvs"][0]["value"].as_str().map(str::len),
            Some((1400 << 10) / 3 * 4)
        );
    }
}

#[test]
fn gateway_streams_run_in_both_directions_and_end_with_their_client() {
    let cluster = Cluster::start(1);
    let proxy = proxy_of(&cluster, &[]);
    for address in [cluster.members[0].client, proxy.members[0].client] {
        let mut closed = Streamed::start(address, "/v3/watch", Some(&CREATE.repeat(2)));
        let mut open = Streamed::start(address, "/v3/watch", None);
        open.send(&CREATE[..9]);
        open.send(&CREATE[9..]);
        assert_eq!(open.next()["result"]["created"], true);
        // More than a connection takes from the client of a v2 watch.
        open.send(&" ".repeat(100 << 10));
        open.send(CREATE);
        assert_eq!(open.next()["result"]["watch_id"], "1");
        open.send("");
        assert_eq!([closed.next(), closed.next()][1]["result"]["watch_id"], "1");
        assert_eq!(post(address, "/v3/kv/put", "", PUT).status, 200);
        for watch in [&mut open, &mut closed] {
            assert_eq!(watch.next()["result"]["events"][0]["kv"]["value"], "MQ==");
        }
        let mut unfinished = Streamed::start(address, "/v3/lease/keepalive", None);
        unfinished.send(r#"{"ID":7}"#);
        assert_eq!(unfinished.next()["result"]["ID"], "7");
        drop((open, closed, unfinished));
        wait_for_watches(&cluster, 0);

        let lock = || {
            let lease = post(address, "/v3/lease/grant", "", r#"{"TTL":60}"#).json();
            json!({"name": "bA==", "lease": lease["ID"]}).to_string()
        };
        let held = post(address, "/v3/lock/lock", "", &lock()).json();
        let wait_for_keys = |count: &str| {
            let all = r#"{"key":"bA==","range_end":"bQ=="}"#;
            cluster.wait_for(0, |_| {
                post(address, "/v3/kv/range", "", all).json()["count"] == count
            });
        };
        let waiting = Streamed::start(address, "/v3/lock/lock", Some(&lock()));
        wait_for_keys("2");
        drop(waiting);
        wait_for_keys("1");
        assert_eq!(
            post(address, "/v3/lock/unlock", "", &held.to_string()).status,
            200
        );
    }
}

#[test]
fn a_page_of_the_member_only_reads_and_other_pages_do_nothing() {
    let cluster = Cluster::start(1);
    let address = cluster.members[0].client;
    let writing_txn = READING_TXN.replace("request_range", "request_put");
    for (origin, of_reads) in [
        (address.to_string(), 200),
        ("other.example".to_owned(), 403),
    ] {
        let status =
            |path, body| post(address, path, &format!("Origin: http://{origin}\r\n"), body).status;
        assert_eq!(
            [
                status("/v3/kv/range", KEY),
                status("/v3/kv/txn", READING_TXN)
            ],
            [of_reads; 2]
        );
        assert_eq!(
            [
                status("/v3/kv/put", PUT),
                status("/v3/kv/txn", &writing_txn)
            ],
            [403; 2]
        );
    }
    assert_eq!(
        post(address, "/v3/kv/range", "", KEY).json()["header"]["revision"],
        "1"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_counted_in_the_budget_and_a_stalled_stream_delays_no_other() {
    let limits = [
        "-max-watches-per-address=4",
        "-max-request-bytes=1000000",
        "-max-value-bytes=1000",
    ];
    let cluster = Cluster::start_with(1, &limits);
    let channel = Channel::connect(cluster.members[0].client).await;
    // A sole request would fit.
    let mut incomplete = Streamed::start(cluster.members[0].client, "/v3/kv/put", None);
    incomplete.send(&" ".repeat(100_000));
    wait_for_metric(&cluster, "resource=\"request_bytes\"} 262144\n");
    let (code, text) = channel.fail("KV/Put", &long_put(600_000)).await;
    drop(incomplete);
    wait_for_metric(&cluster, NO_REQUEST_BYTES);
    assert!(
        code == Code::ResourceExhausted && text.contains("-max-request-bytes"),
        "{text}"
    );
    let unread = [channel.watch().await, channel.watch().await];
    let (code, text) = channel.fail("Lease/LeaseKeepAlive", "{}").await;
    assert!(
        code == Code::ResourceExhausted && text.contains("-max-watches-per-address"),
        "{text}"
    );
    // Each watch has more than its window of 2 MiB to send.
    for _ in 0..8 {
        channel
            .call("KV/Put", &long_put(300_000))
            .await
            .expect("written");
    }
    let puts = join_all((0..500).map(|_| channel.call("KV/Put", PUT))).await;
    assert!(puts.iter().all(Result::is_ok), "{puts:?}");
    drop(unread);
    wait_for_watches(&cluster, 0);
    wait_for_metric(&cluster, NO_REQUEST_BYTES);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_connection_without_calls_is_idle_and_a_stop_ends_streams() {
    let mut cluster = Cluster::start_with(1, &["-http-read-timeout=1"]);
    let address = cluster.members[0].client;
    let mut watch = Channel::connect(address).await.watch().await;
    let mut lines = Streamed::start(address, "/v3/watch", None);
    lines.send(CREATE);
    lines.next();
    let idle = Channel::connect(address).await;
    let unfinished = idle.open("KV/Put", frame(PUT).slice(..7), true).await;
    assert_eq!(
        unfinished.expect("a response").end().await.0,
        Code::DeadlineExceeded
    );
    cluster.wait_for(0, |_| idle.is_closed());
    cluster.members[0].signal("-TERM");
    assert_eq!(
        watch.end().await,
        (Code::Unavailable, "etcdserver: server stopped".to_owned())
    );
    assert_eq!(lines.next()["error"]["http_code"], 503);
    assert!(
        cluster.members[0]
            .end(TIMEOUT)
            .is_some_and(|status| exited_with(status, 0))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_small_messages_is_no_abuse() {
    let cluster = Cluster::start(1);
    let channel = Channel::connect(cluster.members[0].client).await;
    let mut watch = channel.watch().await;
    cluster.members[0].signal("-STOP");
    (0..5000).for_each(|_| watch.send(frame("{}")));
    watch.send(frame(CREATE));
    tokio::time::sleep(Duration::from_millis(500)).await;
    cluster.members[0].signal("-CONT");
    assert_eq!(watch.next().await["created"], true);
}

#[test]
fn pings_are_answered_without_a_stream() {
    let cluster = Cluster::start(1);
    let mut stream = TcpStream::connect(cluster.members[0].client).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("an option");
    stream.set_nodelay(true).expect("an option");
    for piece in [
        &b"PR"[..],
        b"I * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
    ] {
        stream.write_all(piece).expect("it reads");
        std::thread::sleep(Duration::from_millis(20));
    }
    stream
        .write_all(&b"\0\0\x08\x06\0\0\0\0\0pingping".repeat(200))
        .expect("it reads");
    let mut pongs = 0;
    while pongs < 200 {
        let mut head = [0; 9];
        stream.read_exact(&mut head).expect("a frame");
        stream
            .read_exact(&mut vec![0; head[2].into()])
            .expect("its payload");
        pongs += usize::from(head[3..5] == [6, 1]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_require_a_leader_end_without_one() {
    let mut cluster = Cluster::start_with(2, &[QUICK_ELECTIONS]);
    let address = cluster.members[0].client;
    let plain = Channel::connect(address).await;
    let strict = plain.with("hasleader", "true");
    let (mut patient, mut ended) = (plain.watch().await, strict.watch().await);
    cluster.members[1].kill();
    let no_leader = (Code::Unavailable, "etcdserver: no leader".to_owned());
    assert_eq!(ended.end().await, no_leader);
    let stale = r#"{"key":"YQ==","serializable":true}"#;
    assert_eq!(strict.fail("KV/Range", stale).await, no_leader);
    assert_eq!(
        post(
            address,
            "/v3/watch",
            "Grpc-Metadata-Hasleader: true\r\n",
            CREATE
        )
        .status,
        503
    );
    plain.call("KV/Range", stale).await.expect("read");
    cluster.members[1].start();
    cluster.wait_until_formed();
    strict.call("KV/Put", PUT).await.expect("written");
    assert_eq!(patient.next().await["events"][0]["kv"]["value"], "MQ==");
}
