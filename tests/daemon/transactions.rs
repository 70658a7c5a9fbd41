//! Transactions and idempotency keys, at all members of a cluster.

use std::io::Write;
use std::process::Stdio;

use oxetcd_testing::process::isolated;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Member, TIMEOUT};
use crate::http::{Answer, request, request_with};

fn transact(member: &Member, transaction: &Value) -> Answer {
    let text = transaction.to_string();
    request(member.client, "POST", "/v2/txn", &text, TIMEOUT).expect("an answer")
}

fn set(key: &str, value: &str) -> Value {
    json!({ "action": "set", "key": key, "value": value })
}

#[test]
fn a_transaction_is_one_step_at_every_member() {
    let cluster = Cluster::start(3);
    let first = cluster.members[0].put("/v2/keys/a", "value=1");
    let start = first.expect("an answer").number("X-Etcd-Index");
    let start = start.expect("an index");
    for (number, member) in cluster.members.iter().enumerate() {
        let (before, after) = (format!("{}", number + 1), format!("{}", number + 2));
        let transaction = json!({
            "compare": [{ "key": "/a", "value": before }],
            "then": [set("/a", &after), set("/d/b", &after), { "action": "get", "key": "/d/b" }],
            "else": [{ "action": "get", "key": "/a" }],
        });
        let answer = transact(member, &transaction);
        assert_eq!(answer.status, 200, "{answer:?}");
        let result = answer.json();
        assert_eq!(result["succeeded"], true, "{result}");
        let index = start + 2 * number as u64 + 1;
        assert_eq!(result["results"][0]["node"]["modifiedIndex"], index);
        assert_eq!(result["results"][1]["node"]["modifiedIndex"], index + 1);
        assert_eq!(result["results"][2]["action"], "get");
        assert_eq!(answer.number("X-Etcd-Index"), Some(index + 1));
        // A long poll that resumes after the first event gets the second.
        let target = format!("/v2/keys/?recursive=true&wait=true&waitIndex={}", index + 1);
        let event = member.get(&target).expect("an answer").json();
        assert_eq!(event["node"]["key"], "/d/b");

        let again = transact(member, &transaction).json();
        assert_eq!(again["succeeded"], false);
        assert_eq!(again["results"][0]["node"]["value"], after);
    }
    let missing = json!({ "then": [set("/a", "x"), { "action": "delete", "key": "/none" }] });
    let refused = transact(&cluster.members[1], &missing);
    assert_eq!(
        (refused.status, refused.json()["errorCode"].as_u64()),
        (404, Some(100))
    );
    let kept = cluster.members[1].get("/v2/keys/a").expect("an answer");
    assert_eq!(kept.json()["node"]["value"], "4");
    let form = request(cluster.members[0].client, "POST", "/v2/txn", "a=1", TIMEOUT);
    assert_eq!(form.expect("an answer").status, 415);
}

#[test]
fn a_request_with_a_known_key_is_answered_and_not_applied() {
    let cluster = Cluster::start(3);
    let post = |member: usize, key: &str, value: &str| {
        let (to, head) = (
            cluster.members[member].client,
            format!("Idempotency-Key: {key}\r\n"),
        );
        request_with(to, "POST", "/v2/keys/queue", &head, value, TIMEOUT).expect("an answer")
    };
    let first = post(0, "k1", "value=1");
    assert_eq!(first.status, 201, "{first:?}");
    let other = post(1, "k2", "value=1");
    assert_ne!(first.body, other.body);
    for member in [1, 2, 0] {
        let repeated = post(member, "k1", "value=1");
        assert_eq!((repeated.status, &repeated.body), (201, &first.body));
        assert_eq!(
            repeated.number("X-Etcd-Index"),
            first.number("X-Etcd-Index")
        );
    }
    assert_eq!(post(2, "k1", "value=2").status, 400);
    assert_eq!(post(2, "two words", "value=2").status, 400);
    let queue = cluster.members[0].get("/v2/keys/queue").expect("an answer");
    let nodes = queue.json()["node"]["nodes"].as_array().map(Vec::len);
    assert_eq!(nodes, Some(2));
}

#[test]
fn etcdctl_prints_the_results_of_a_transaction() {
    let cluster = Cluster::start(1);
    let run = |transaction: &Value| {
        let mut child = isolated(env!("CARGO_BIN_EXE_etcdctl"))
            .arg(format!("--peers={}", cluster.members[0].client))
            .arg("txn")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("etcdctl starts");
        let mut stdin = child.stdin.take().expect("a pipe");
        stdin
            .write_all(transaction.to_string().as_bytes())
            .expect("written");
        drop(stdin);
        let output = child.wait_with_output().expect("it ends");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        (output.status.code(), text)
    };
    let transaction = json!({
        "compare": [{ "key": "/a", "exists": false }],
        "then": [set("/a", "1"), set("/b", "2")],
        "else": [{ "action": "get", "key": "/b" }],
    });
    assert_eq!(run(&transaction), (Some(0), "1\n2\n".to_owned()));
    assert_eq!(run(&transaction), (Some(4), "2\n".to_owned()));
    assert_eq!(run(&json!({ "then": 1 })).0, Some(4));
}

#[test]
fn a_watch_from_long_ago_finds_its_events() {
    let cluster = Cluster::start(1);
    let member = &cluster.members[0];
    let first = member.put("/v2/keys/rare", "value=1").expect("an answer");
    let start = first.number("X-Etcd-Index").expect("an index");
    let many: Vec<Value> = (0..128)
        .map(|number| set("/often", &number.to_string()))
        .collect();
    for _ in 0..40 {
        assert_eq!(transact(member, &json!({ "then": many })).status, 200);
    }
    let last = member.put("/v2/keys/rare", "value=2").expect("an answer");
    let last = last.number("X-Etcd-Index").expect("an index");
    for (since, found) in [(start, start), (start + 1, last), (last, last)] {
        let target = format!("/v2/keys/rare?wait=true&waitIndex={since}");
        let event = member.get(&target).expect("an answer").json();
        assert_eq!(event["node"]["modifiedIndex"], found);
    }
}
