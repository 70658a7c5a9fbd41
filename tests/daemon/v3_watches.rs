//! The end of v3 watches: by a change of rights or of the login, and not by a compaction that they kept up with.

use std::io::{BufRead, BufReader};

use serde_json::{Value, json};
use tonic::Code;

use crate::cluster::Cluster;
use crate::etcdctl::lock_down;
use crate::grpc::{Call, Channel, frame};
use crate::proxy::start_proxy;
use crate::v3_keys::{Keys, decode, encode, open};
use crate::v3_transport::{proxy_of, wait_for_metric};

fn create(key: &str) -> Value {
    json!({"create_request": {"key": encode(key), "prev_kv": true}})
}

async fn watch(channel: &Channel, key: &str) -> Call {
    let request = frame(create(key).to_string());
    let call = channel.open("Watch/Watch", request, true).await;
    let mut call = call.expect("a stream");
    let created = call.next().await;
    assert!(created["canceled"].is_null(), "{created}");
    call
}

fn token(keys: &Keys, name: &str) -> String {
    let response = keys.call(
        "auth/authenticate",
        &json!({"name": name, "password": "pw"}),
    );
    response["token"].as_str().expect("a token").to_owned()
}

#[track_caller]
fn assert_denied(response: &Value) {
    let reason = response["cancel_reason"].as_str().unwrap_or_default();
    assert!(reason.ends_with("permission denied"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_right_ends_an_idle_watch() {
    let cluster = Cluster::start(1);
    let member = cluster.members[0].client;
    lock_down(member);
    let root = Keys::at(member).log_in("root", "pw");
    root.add_user("app", "READ", "app");
    let channel = Channel::connect(member).await;
    let mut idle = watch(&channel.with("token", &token(&root, "app")), "app/a").await;
    root.call("auth/user/revoke", &json!({"name": "app", "role": "app"}));
    assert_denied(&idle.next().await);
}

/// The stream reads no requests and checks no rights while its responses wait. The rules end as they began.
#[tokio::test(flavor = "multi_thread")]
async fn a_right_that_was_granted_and_revoked_during_a_stall_ends_its_watch() {
    let cluster = Cluster::start(1);
    let member = cluster.members[0].client;
    lock_down(member);
    let root = Keys::at(member).log_in("root", "pw");
    root.add_user("app", "READ", "app");
    let token = token(&root, "app");
    let mut stalled = Vec::new();
    let count_watches = |count| wait_for_metric(&cluster, &format!("oxetcd_v3_watches {count}\n"));
    // A stream takes a request or checks its rights first by chance. It stalls with two unsent responses.
    for _ in 0..8 {
        let channel = Channel::connect_with_window(member, 1).await;
        let channel = channel.with("token", &token);
        let requests = ["app/a", "app/b"].map(|key| frame(create(key).to_string()));
        let call = channel.open("Watch/Watch", requests.concat().into(), true);
        stalled.push(call.await.expect("a stream"));
    }
    count_watches(16);
    let secret = json!({"key": encode("secret")});
    root.call("auth/role/grant", &json!({"name": "app", "perm": secret}));
    for (count, call) in stalled.iter_mut().enumerate() {
        call.send(frame(create("secret").to_string()));
        assert_eq!(call.next().await["created"], true);
        count_watches(16 + count + 1);
    }
    root.call(
        "auth/role/revoke",
        &json!({"role": "app", "key": secret["key"]}),
    );
    root.put("secret", "1");
    for call in &mut stalled {
        for _ in ["app/b", "secret"] {
            assert_eq!(call.next().await["created"], true);
        }
        assert_denied(&call.next().await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_whose_login_has_ended_tells_its_client_to_reconnect() {
    let cluster = Cluster::start(1);
    let proxy = proxy_of(&cluster, &[]);
    let ends = [&cluster, &proxy].map(|host| host.members[0].client);
    let ended = |text: &str| (Code::Unavailable, format!("etcdserver: {text}"));
    let mut streams = Vec::new();
    for address in ends {
        streams.push(watch(&Channel::connect(address).await, "app/a").await);
    }
    let gateway = open(ends[0], "watch", &create("app/a"));
    let mut lines = BufReader::new(gateway).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains("created")));
    lock_down(ends[0]);
    for mut stream in streams.drain(..) {
        assert_eq!(stream.end().await, ended("user name is empty"));
    }
    assert!(lines.any(|line| line.starts_with(r#"{"error":{"grpc_code":14,"#)));

    // A client without credentials must not reconnect for ever.
    let channel = Channel::connect(ends[0]).await;
    let refused = channel.open("Watch/Watch", frame(create("app/a").to_string()), true);
    assert_eq!(
        refused.await.expect("a stream").next().await["canceled"],
        true
    );

    let root = Keys::at(ends[0]).log_in("root", "pw");
    root.add_user("app", "READWRITE", "app");
    root.put("app/e/leader", "");
    for change in ["auth/user/changepw", "auth/user/delete"] {
        let token = token(&root, "app");
        for address in ends {
            let channel = Channel::connect(address).await.with("token", &token);
            streams.push(watch(&channel, "app/a").await);
            let name = frame(json!({"name": encode("app/e")}).to_string());
            let observer = channel.open("v3electionpb.Election/Observe", name, false);
            let mut observer = observer.await.expect("a stream");
            observer.next().await;
            streams.push(observer);
        }
        root.call(change, &json!({"name": "app", "password": "pw"}));
        for mut stream in streams.drain(..) {
            assert_eq!(stream.end().await, ended("invalid auth token"), "{change}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_at_a_paused_follower_outlast_compactions() {
    check_watches_at_a_paused_follower(Route::Direct).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_at_a_paused_follower_outlast_compactions_through_a_worker() {
    check_watches_at_a_paused_follower(Route::Worker).await;
}

enum Route {
    Direct,
    Worker,
}

async fn check_watches_at_a_paused_follower(route: Route) {
    let cluster = Cluster::start(3);
    let leader = cluster.wait_for_leader(0);
    let follower = &cluster.members[(leader + 1) % 3];
    let keys = Keys::at(cluster.members[leader].client);

    let worker;
    let endpoint = match route {
        Route::Direct => follower.client,
        Route::Worker => {
            let peers = format!("-peers={}", follower.client);
            worker = start_proxy(&[&peers]);
            worker.members[0].client
        }
    };

    let channel = Channel::connect(endpoint).await;
    let (mut idle, mut busy) = (watch(&channel, "idle").await, watch(&channel, "k").await);
    follower.signal("-STOP");
    for values in [["1", "2"], ["3", "4"]] {
        let [_, last] = values.map(|value| keys.put("k", value));
        keys.call(
            "kv/compaction",
            &json!({"revision": last, "physical": true}),
        );
    }
    follower.signal("-CONT");
    let mut seen = Vec::new();
    while seen.len() < 4 {
        let response = busy.next().await;
        let events = response["events"].as_array();
        let values = |event: &Value| {
            ["prev_kv", "kv"]
                .map(|kv| decode(&event[kv]["value"]))
                .concat()
        };
        seen.extend(
            events
                .unwrap_or_else(|| panic!("{response}"))
                .iter()
                .map(values),
        );
    }
    assert_eq!(seen, ["1", "12", "23", "34"]);
    let revision = keys.put("idle", "");
    assert_eq!(
        idle.next().await["events"][0]["kv"]["mod_revision"],
        revision
    );
}
