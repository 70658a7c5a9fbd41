//! Clients with many leases, long backlogs, bursts and unread responses.

use std::net::SocketAddr;

use bytes::Bytes;
use futures_util::future::join_all;
use serde_json::json;
use tonic::Code;

use crate::cluster::{Cluster, Member};
use crate::etcdctl::lock_down;
use crate::grpc::{Call, Channel, frame};
use crate::v3_keys::{Keys, encode, open};
use crate::v3_transport::{KEY, proxy_of, wait_for_metric};

/// Two long responses for each address.
const FEW_RESPONSES: &str = "-max-long-responses=4";

fn to_renewals(ids: &[i64]) -> Bytes {
    let requests = ids.iter().map(|id| frame(json!({"ID": id}).to_string()));
    requests.collect::<Vec<_>>().concat().into()
}

fn count_entries(member: &Member) -> i64 {
    let status = Keys::at(member.client).call("maintenance/status", &json!({}));
    let index = status["raftIndex"].as_str().expect("an index");
    index.parse().expect("a number")
}

/// Starts a read of the key `a` on a connection of its own, and does not take its response.
async fn stall(address: SocketAddr) -> (Channel, Call) {
    let channel = Channel::connect_with_window(address, 1000).await;
    let call = channel.open("KV/Range", frame(KEY), false).await;
    (channel, call.expect("a response"))
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_renewals_share_entries_and_each_gets_its_response_in_order() {
    let cluster = Cluster::start(2);
    let channel = Channel::connect(cluster.members[0].client).await;
    let grant = async |id: i64| {
        let request = json!({"ID": id, "TTL": 1000 + id}).to_string();
        channel.call("Lease/LeaseGrant", &request).await
    };
    assert!(
        join_all((1..300).map(grant))
            .await
            .iter()
            .all(Result::is_ok)
    );
    // The last lease does not exist. The repeats are more than one batch takes.
    let ids: Vec<i64> = (1..=300).cycle().take(5000).collect();
    for member in &cluster.members {
        let (channel, before) = (Channel::connect(member.client).await, count_entries(member));
        let requests = [to_renewals(&ids), frame("{")].concat().into();
        let call = channel.open("Lease/LeaseKeepAlive", requests, false).await;
        let mut call = call.expect("a stream");
        for id in &ids {
            let response = call.next().await;
            let ttl = (*id < 300).then(|| (1000 + id).to_string());
            assert_eq!(response["ID"], id.to_string());
            assert_eq!(response["TTL"], json!(ttl));
        }
        assert_eq!(call.end().await.0, Code::InvalidArgument);
        let entries = count_entries(member) - before;
        assert!((2..20).contains(&entries), "{entries}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_listed_by_expiry_and_a_forbidden_renewal_follows_the_allowed_ones() {
    let cluster = Cluster::start(1);
    let address = cluster.members[0].client;
    lock_down(address);
    let root = Keys::at(address).log_in("root", "pw");
    for (id, ttl) in [(30, 100), (10, 300), (20, 200)] {
        root.grant(id, ttl);
    }
    let listed = root.call("lease/leases", &json!({}));
    let expected = json!([{"ID": "30"}, {"ID": "20"}, {"ID": "10"}]);
    assert_eq!(listed["leases"], expected);

    root.add_user("app", "READWRITE", "app");
    root.call("kv/put", &json!({"key": encode("secret"), "lease": 20}));
    let login = json!({"name": "app", "password": "pw"});
    let token = root.call("auth/authenticate", &login)["token"].take();
    let channel = Channel::connect(address).await;
    let channel = channel.with("token", token.as_str().expect("a token"));
    let call = channel.open("Lease/LeaseKeepAlive", to_renewals(&[10, 10, 20, 10]), true);
    let mut call = call.await.expect("a stream");
    for _ in 0..2 {
        assert_eq!(call.next().await["TTL"], "300");
    }
    assert_eq!(call.end().await.0, Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_that_catches_up_has_the_current_revision_in_each_header() {
    let cluster = Cluster::start(1);
    let keys = Keys::at(cluster.members[0].client);
    // Each is a response of its own.
    let revisions = [(); 3].map(|()| keys.put("a", &"v".repeat(300_000)));
    let create = frame(r#"{"create_request":{"key":"YQ==","start_revision":1}}"#);
    let channel = Channel::connect(cluster.members[0].client).await;
    let watch = channel.open("Watch/Watch", create, true).await;
    let mut watch = watch.expect("a stream");
    assert_eq!(watch.next().await["created"], true);
    for revision in &revisions {
        let response = watch.next().await;
        assert_eq!(response["events"][0]["kv"]["mod_revision"], *revision);
        assert_eq!(response["header"]["revision"], revisions[2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_that_flow_control_blocks_ends_with_reset_unless_it_is_a_short_event() {
    let options = [FEW_RESPONSES, "-http-write-timeout=1"];
    let cluster = Cluster::start_with(1, &options);
    let proxy = proxy_of(&cluster, &options);
    let keys = Keys::at(cluster.members[0].client);
    let mut waiting = Vec::new();
    let (mut long_watches, mut short_watches) = (Vec::new(), Vec::new());
    for host in [&cluster, &proxy] {
        let channel = Channel::connect_with_window(host.members[0].client, 1000).await;
        for (key, watches) in [("a", &mut long_watches), ("b", &mut short_watches)] {
            let create = json!({"create_request": {"key": encode(key)}});
            let watch = channel.open("Watch/Watch", frame(create.to_string()), true);
            let mut watch = watch.await.expect("a response");
            assert_eq!(watch.next().await["created"], true);
            watches.push(watch);
        }
        waiting.push(channel);
    }
    keys.put("b", &"v".repeat(20_000));
    keys.put("a", &"v".repeat(200_000));
    let snapshot = waiting[0].open("Maintenance/Snapshot", frame("{}"), false);
    let mut stalled = vec![snapshot.await.expect("a response")];
    let gateway = waiting[0].with("content-type", "application/json");
    let plain = gateway.open("v3/kv/range", KEY.into(), false).await;
    stalled.push(plain.expect("a response"));
    // The second round gets its capacity only after the resets of the first, and the last reads after those of the second.
    for channel in waiting.iter().rev().cycle().take(4) {
        for _ in 0..2 {
            let call = channel.open("KV/Range", frame(KEY), false).await;
            stalled.push(call.expect("a response"));
        }
    }
    for host in [&cluster, &proxy] {
        let channel = Channel::connect(host.members[0].client).await;
        channel.call("KV/Range", KEY).await.expect("read");
    }
    for call in stalled.drain(..6).chain(long_watches) {
        assert!(call.ends_with_reset().await);
    }
    for watch in &mut short_watches {
        assert_eq!(watch.next().await["events"][0]["kv"]["key"], "Yg==");
    }
}

/// Starts a watch of the whole history of `w`, and takes no event. It uses protobuf, since a debug build is slow at JSON.
async fn stall_watch(channel: &Channel) -> Call {
    let channel = channel.with("content-type", "application/grpc");
    let watch = channel.open("Watch/Watch", frame(b"\x0a\x05\x0a\x01w\x18\x01"), true);
    let mut watch = watch.await.expect("a stream");
    let created = watch.next_bytes().await.expect("a message");
    // `created` is its last field.
    assert!(created.ends_with(b"\x18\x01"), "{created:?}");
    watch
}

/// Starts a watch of the whole history of a key.
async fn watch_history(channel: &Channel, key: &str) -> Call {
    let create = json!({"create_request": {"key": encode(key), "start_revision": 1}});
    let watch = channel.open("Watch/Watch", frame(create.to_string()), true);
    let mut watch = watch.await.expect("a stream");
    assert_eq!(watch.next().await["created"], true);
    watch
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_watches_delay_only_the_long_events_of_their_own_client() {
    let cluster = Cluster::start_with(1, &[FEW_RESPONSES]);
    let proxy = proxy_of(&cluster, &[FEW_RESPONSES]);
    let member = &cluster.members[0];
    let keys = Keys::at(member.client);
    let value = "v".repeat(900_000);
    // A proxy takes the first event of `w`, and leaves the second with the member.
    for key in ["w", "w", "a"] {
        keys.put(key, &value);
    }
    for key in ["/one", "/two", "/three"] {
        member.set(key, &value[..60_000]);
    }
    let direct = Channel::connect_with_window(member.client, 1000).await;
    let proxied = Channel::connect_with_window(proxy.members[0].client, 1000).await;
    let mut stalled = Vec::new();
    // More than a connection's capacity.
    for _ in 0..22 {
        stalled.push(stall_watch(&direct).await);
        stalled.push(stall_watch(&proxied).await);
    }
    for _ in 0..3 {
        let channel = Channel::connect_with_window(member.client, 1000).await;
        stalled.push(stall_watch(&channel).await);
    }

    for host in [&cluster, &proxy] {
        let channel = Channel::connect(host.members[0].client).await;
        channel.call("KV/Range", KEY).await.expect("read");
        let response = watch_history(&channel, "a").await.next().await;
        assert!(response["events"][0]["kv"]["value"] == encode(&value));
        let listing = host.members[0].get("/v2/keys/").expect("a response");
        assert_eq!(listing.status, 200);
    }

    // Their own connection still reads, and a stream that waits still handles requests.
    let range = direct.open("KV/Range", frame(KEY), false).await;
    drop(range.expect("a response"));
    let [mut cancelled, mut waiting] = [
        watch_history(&direct, "a").await,
        watch_history(&direct, "a").await,
    ];
    waiting.send(frame(r#"{"progress_request":{}}"#));
    cancelled.send(frame(r#"{"cancel_request":{}}"#));
    assert_eq!(cancelled.next().await["canceled"], true);
    drop(stalled);
    assert_eq!(waiting.next().await["events"][0]["kv"]["key"], "YQ==");
    cancelled.send(frame(r#"{"progress_request":{}}"#));
    for watch in [&mut waiting, &mut cancelled] {
        assert_eq!(watch.next().await["watch_id"], "-1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_that_asks_for_progress_keeps_its_turn_for_capacity() {
    let cluster = Cluster::start(1);
    let address = cluster.members[0].client;
    Keys::at(address).put("a", &"v".repeat(900_000));
    let channel = Channel::connect_with_window(address, 1000).await;
    let mut stalled = Vec::new();
    // As many as fit a connection's capacity.
    for _ in 0..18 {
        stalled.push(watch_history(&channel, "a").await);
    }
    let mut first = watch_history(&channel, "a").await;
    let _second = watch_history(&channel, "a").await;
    first.send(frame(r#"{"progress_request":{}}"#));
    // A round trip, since that request has no response yet.
    let _third = watch_history(&channel, "a").await;
    stalled.pop();
    assert_eq!(first.next().await["events"][0]["kv"]["key"], "YQ==");
}

#[test]
fn an_unread_watch_over_http1_ends_at_the_write_timeout() {
    let cluster = Cluster::start_with(1, &["-http-write-timeout=1"]);
    let address = cluster.members[0].client;
    // Its events are more than the buffers of the sockets take.
    let create = json!({"create_request": {"key": encode("a"), "prev_kv": true}});
    let _unread = open(address, "watch", &create);
    let _quiet = open(
        address,
        "watch",
        &json!({"create_request": {"key": "Yg=="}}),
    );
    wait_for_metric(&cluster, "oxetcd_v3_watch_streams 2");
    for _ in 0..10 {
        Keys::at(address).put("a", &"v".repeat(900_000));
    }
    wait_for_metric(&cluster, "oxetcd_v3_watch_streams 1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_long_reads_waits_for_capacity_until_its_deadline() {
    let cluster = Cluster::start_with(1, &[FEW_RESPONSES]);
    let proxy = proxy_of(&cluster, &[FEW_RESPONSES]);
    let keys = Keys::at(cluster.members[0].client);
    let value = "v".repeat(200_000);
    keys.put("a", &value);
    for host in [&cluster, &proxy] {
        let address = host.members[0].client;
        let stalled = [stall(address).await, stall(address).await];
        let channel = Channel::connect(address).await;
        let burst = join_all((0..20).map(|_| channel.call("KV/Range", KEY)));
        let others = async {
            let hasty = channel.with("grpc-timeout", "200m");
            assert_eq!(hasty.fail("KV/Range", KEY).await.0, Code::DeadlineExceeded);
            // The response to a write does not wait.
            let put = json!({"key": "YQ==", "value": encode(&value), "prev_kv": true});
            let written = channel.call("KV/Put", &put.to_string()).await;
            assert!(written.expect("written")["prev_kv"].is_object());
            drop(stalled);
        };
        for found in tokio::join!(burst, others).0 {
            assert!(found.expect("read")["kvs"][0]["value"] == encode(&value));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operations_of_a_transaction_are_counted_before_it_is_decoded() {
    let cluster = Cluster::start(1);
    let proxy = proxy_of(&cluster, &["-proxy=readonly"]);
    // Decoding would fail at their ends.
    let json = format!(r#"{{"success":[{}7]}}"#, "{},".repeat(70_000));
    let protobuf = [&b"\x12\x00".repeat(70_000)[..], b"\x0a\x01\xff"].concat();
    let text = "etcdserver: too many operations in txn request";
    for host in [&cluster, &proxy] {
        let channel = Channel::connect(host.members[0].client).await;
        let binary = channel.with("content-type", "application/grpc");
        for (channel, request) in [(channel, frame(&json)), (binary, frame(&protobuf))] {
            let refused = channel.send("KV/Txn", request).await;
            assert_eq!(refused, Err((Code::InvalidArgument, text.to_owned())));
        }
    }
}
