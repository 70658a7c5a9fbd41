//! The Lock and Election services of the v3 API.

use std::io::{BufRead, BufReader};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};

use serde_json::{Value, json};
use tonic::Code;

use crate::cluster::Cluster;
use crate::etcdctl::lock_down;
use crate::exec_watch::wait;
use crate::grpc::{Channel, frame};
use crate::v3_keys::{Keys, decode, encode, open};
use crate::v3_transport::{post, proxy_of};

fn start() -> (Cluster, Keys) {
    let cluster = Cluster::start(1);
    let keys = Keys::at(cluster.members[0].client);
    (1..=4).chain([26]).for_each(|lease| keys.grant(lease, 600));
    (cluster, keys)
}

/// Returns the request of a lock or a campaign for the name `q`.
fn entry(lease: i64, value: &str) -> Value {
    json!({"name": encode("q"), "lease": lease, "value": encode(value)})
}

fn in_thread(keys: &Keys, path: &'static str, body: Value) -> JoinHandle<Result<Value, String>> {
    let keys = keys.clone();
    thread::spawn(move || keys.try_call(path, &body))
}

fn wait_for_queue(keys: &Keys, expected: &[&str]) {
    wait(
        || keys.list("q") == expected,
        || format!("{:?}", keys.list("q")),
    );
}

#[test]
fn waiters_get_the_lock_in_order_unless_they_leave_or_their_lease_ends() {
    let (cluster, keys) = start();
    // A client-side lock of etcd's library is such a key.
    keys.put("q/library", "");
    let gone = open(cluster.members[0].client, "lock/lock", &entry(1, ""));
    wait_for_queue(&keys, &["q/library", "q/1"]);
    let revoked = in_thread(&keys, "lock/lock", entry(2, ""));
    wait_for_queue(&keys, &["q/library", "q/1", "q/2"]);
    let first = in_thread(&keys, "lock/lock", entry(26, ""));
    wait_for_queue(&keys, &["q/library", "q/1", "q/2", "q/1a"]);
    let second = in_thread(&keys, "lock/lock", entry(3, ""));
    wait_for_queue(&keys, &["q/library", "q/1", "q/2", "q/1a", "q/3"]);

    drop(gone);
    keys.call("lease/revoke", &json!({"ID": 2}));
    let revoked = revoked.join().expect("no panic");
    assert_eq!(revoked, Err(String::from("mutex: session is expired")));
    wait_for_queue(&keys, &["q/library", "q/1a", "q/3"]);
    assert!(!first.is_finished());

    keys.delete("q/library");
    let lock = first.join().expect("no panic").expect("the lock");
    assert_eq!(decode(&lock["key"]), "q/1a");
    assert_eq!(keys.call("lock/lock", &entry(26, ""))["key"], lock["key"]);
    assert!(!second.is_finished());
    keys.call("lock/unlock", &json!({"key": lock["key"]}));
    let lock = second.join().expect("no panic").expect("the lock");
    assert_eq!(decode(&lock["key"]), "q/3");
}

#[test]
fn a_call_that_was_given_up_does_not_release_the_lock_of_its_repetition() {
    let (cluster, keys) = start();
    keys.call("lock/lock", &entry(1, ""));
    let given_up = open(cluster.members[0].client, "lock/lock", &entry(2, ""));
    wait_for_queue(&keys, &["q/1", "q/2"]);
    let repeated = in_thread(&keys, "lock/lock", entry(2, ""));
    let own = || keys.call("kv/range", &json!({"key": encode("q/2")}));
    wait(|| own()["kvs"][0]["version"] == "2", || own().to_string());
    // The removal of a later waiter shows that the member has seen both connections close.
    let later = open(cluster.members[0].client, "lock/lock", &entry(3, ""));
    wait_for_queue(&keys, &["q/1", "q/2", "q/3"]);
    drop((given_up, later));
    wait_for_queue(&keys, &["q/1", "q/2"]);
    keys.delete("q/1");
    repeated.join().expect("no panic").expect("the lock");
    assert_eq!(keys.list("q"), ["q/2"]);
}

#[test]
fn a_lock_has_one_holder_across_members() {
    let cluster = Cluster::start(3);
    let holders = AtomicUsize::new(0);
    thread::scope(|scope| {
        for member in cluster.members.iter().cycle().take(6) {
            let (keys, holders) = (Keys::at(member.client), &holders);
            scope.spawn(move || {
                for _ in 0..5 {
                    // Without a lease, the call gets one.
                    let lock = keys.call("lock/lock", &entry(0, ""));
                    assert_eq!(holders.fetch_add(1, Ordering::SeqCst), 0);
                    assert_eq!(keys.list("q")[0], decode(&lock["key"]));
                    holders.fetch_sub(1, Ordering::SeqCst);
                    keys.call("lock/unlock", &json!({"key": lock["key"]}));
                }
            });
        }
    });
}

#[test]
fn an_observer_sees_each_leader_and_value() {
    let (cluster, keys) = start();
    let name = json!({"name": encode("q")});
    let error = |path, body: &Value| keys.try_call(path, body).expect_err("refused");
    assert_eq!(error("election/leader", &name), "election: no leader");
    let stream = open(cluster.members[0].client, "election/observe", &name);
    let lines = BufReader::new(stream).lines();
    let mut observed = lines.filter_map(|line| {
        let message: Value = serde_json::from_str(&line.expect("a line")).ok()?;
        Some(decode(&message.get("result")?["kv"]["value"]))
    });

    let leader = keys.call("election/campaign", &entry(1, "a"))["leader"].take();
    assert_eq!(observed.next().as_deref(), Some("a"));
    let next = in_thread(&keys, "election/campaign", entry(2, "d"));
    wait_for_queue(&keys, &["q/1", "q/2"]);
    let proclaim = |value| json!({"leader": leader, "value": encode(value)});
    keys.call("election/proclaim", &proclaim("b"));
    keys.call("election/proclaim", &proclaim("c"));
    let current = keys.call("election/leader", &name);
    assert_eq!(decode(&current["kv"]["value"]), "c");
    keys.call("election/resign", &json!({"leader": leader}));
    let next = next.join().expect("no panic").expect("elected");
    assert_eq!(decode(&next["leader"]["key"]), "q/2");
    assert_eq!(Vec::from_iter(observed.by_ref().take(3)), ["b", "c", "d"]);
    assert_eq!(
        error("election/proclaim", &proclaim("e")),
        "election: not leader"
    );

    let revoked = in_thread(&keys, "election/campaign", entry(3, "f"));
    wait_for_queue(&keys, &["q/2", "q/3"]);
    keys.call("lease/revoke", &json!({"ID": 3}));
    assert!(revoked.join().expect("no panic").is_err());
    keys.call("lease/revoke", &json!({"ID": 2}));
    keys.call("election/campaign", &entry(4, "g"));
    assert_eq!(observed.next().as_deref(), Some("g"));
}

#[test]
fn bad_requests_and_missing_rights_change_nothing() {
    let (cluster, keys) = start();
    let long = json!({"name": encode("n".repeat(1 << 19)), "lease": 1});
    for (path, body, message) in [
        ("lock/lock", entry(9, ""), "requested lease not found"),
        ("lock/lock", long, "request is too large"),
        ("lock/unlock", json!({}), "key is not provided"),
        ("election/resign", json!({}), "field must be provided"),
        ("election/proclaim", json!({}), "field must be provided"),
    ] {
        let error = keys.try_call(path, &body).expect_err(path);
        assert!(error.ends_with(message), "{path}: {error}");
    }
    lock_down(cluster.members[0].client);
    let root = keys.log_in("root", "pw");
    root.add_user("reader", "READ", "q");
    root.add_user("writer", "READWRITE", "q");
    let denied = keys.log_in("reader", "pw");
    let denied = denied.try_call("lock/lock", &entry(1, ""));
    assert_eq!(denied, Err(String::from("etcdserver: permission denied")));
    assert!(keys.try_call("lock/lock", &entry(1, "")).is_err());
    assert!(root.list("q").is_empty());
    keys.log_in("writer", "pw").call("lock/lock", &entry(1, ""));
    assert_eq!(root.list("q"), ["q/1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deadline_ends_a_call_and_removes_its_waiter_also_through_a_proxy() {
    let (cluster, keys) = start();
    let proxy = proxy_of(&cluster, &[]);
    keys.call("lock/lock", &entry(1, ""));
    let request = entry(2, "").to_string();
    for address in [&cluster, &proxy].map(|host| host.members[0].client) {
        let call = |timeout| {
            let head = format!("Grpc-Timeout: {timeout}\r\n");
            let response = post(address, "/v3/election/campaign", &head, &request);
            (response.status, response.json()["code"].as_i64())
        };
        assert_eq!(call("100m"), (504, Some(4)));
        assert_eq!(call("1 second"), (400, Some(3)));
        // This client does not reset the stream by itself.
        let channel = Channel::connect(address).await.with("grpc-timeout", "100m");
        let (code, _) = channel.fail("v3lockpb.Lock/Lock", &request).await;
        assert_eq!(code, Code::DeadlineExceeded);
        let watch = channel.open("Watch/Watch", frame("{}"), true).await;
        assert_eq!(
            watch.expect("a stream").end().await.0,
            Code::DeadlineExceeded
        );
        wait_for_queue(&keys, &["q/1"]);
    }
}

#[test]
fn a_repeated_campaign_sets_its_value() {
    let (_cluster, keys) = start();
    let [first, second] = ["a", "b"].map(|value| keys.call("election/campaign", &entry(1, value)));
    assert_eq!(first["leader"], second["leader"]);
    let leader = keys.call("election/leader", &json!({"name": encode("q")}));
    assert_eq!(decode(&leader["kv"]["value"]), "b");
}

#[test]
fn clients_cannot_record_a_call_as_withdrawn() {
    let (cluster, _) = start();
    for path in ["/v2/keys/_etcd/withdrawn", "/v2/keys/_etcd/withdrawn/1"] {
        let response = cluster.members[0].put(path, "value=").expect("a response");
        assert_eq!(response.json()["errorCode"], 106, "{path}");
    }
}
