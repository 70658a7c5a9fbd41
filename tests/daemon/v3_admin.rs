//! The services Auth, Cluster and Maintenance of the v3 API, through the JSON gateway.

use std::net::SocketAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::cluster::{Cluster, TIMEOUT, free_ports};
use crate::etcdctl::{at, run};
use crate::http::request_with;

const REMOTE: &str = "X-Forwarded-For: 10.0.0.9\r\n";

/// A client of one member, with the headers that it sends.
#[derive(Clone)]
struct Client(SocketAddr, String);

impl Client {
    fn of(cluster: &Cluster, number: usize) -> Self {
        Self(cluster.members[number].client, String::new())
    }

    fn with(&self, headers: &str) -> Self {
        Self(self.0, headers.to_owned())
    }

    fn send(&self, path: &str, body: &Value) -> crate::http::Answer {
        let (path, body) = (format!("/v3/{path}"), body.to_string());
        request_with(self.0, "POST", &path, &self.1, &body, TIMEOUT).expect("a response")
    }

    #[track_caller]
    fn call(&self, path: &str, body: &Value) -> Value {
        let response = self.send(path, body);
        assert_eq!(response.status, 200, "{path} {body}: {response:?}");
        response.json()
    }

    #[track_caller]
    fn fail(&self, path: &str, body: &Value, code: u64, text: &str) {
        let error = self.send(path, body).json();
        let message = error["message"].as_str().unwrap_or_default();
        assert!(
            error["code"] == code && message.contains(text),
            "{path} {body}: {error}"
        );
    }

    fn log_in(&self, name: &str, password: &str) -> Self {
        let response = self.call(
            "auth/authenticate",
            &json!({"name": name, "password": password}),
        );
        let token = response["token"].as_str().expect("a token");
        self.with(&format!("Authorization: {token}\r\n"))
    }

    /// Enables access control as etcd's manual does, with `alice:a` in the role `web`. Returns a client of root.
    fn enable_auth(&self) -> Self {
        for (name, password, role) in [("root", "pw", "root"), ("alice", "a", "web")] {
            self.call(
                "auth/user/add",
                &json!({"name": name, "password": password}),
            );
            self.call("auth/role/add", &json!({"name": role}));
            self.call("auth/user/grant", &json!({"user": name, "role": role}));
        }
        self.call("auth/enable", &json!({}));
        self.log_in("root", "pw")
    }
}

fn key(text: &str) -> Value {
    json!({"key": STANDARD.encode(text)})
}

#[test]
fn a_token_works_at_every_member_until_the_password_changes() {
    let cluster = Cluster::start(3);
    let root = Client::of(&cluster, 0).enable_auth();
    let peers = cluster.members[0].client;
    at(
        peers,
        "-u root:pw role grant web --key /web/ --prefix --readwrite",
        0,
        "updated",
    );
    let token = root.log_in("alice", "a").1;
    let clients = [0, 1, 2].map(|number| Client::of(&cluster, number).with(&token));
    for alice in &clients {
        alice.call("kv/put", &key("/web/a"));
        alice.fail("kv/put", &key("/other"), 7, "etcdserver: permission denied");
        alice.with("").fail(
            "kv/put",
            &key("/web/a"),
            3,
            "etcdserver: user name is empty",
        );
    }
    root.call(
        "auth/user/changepw",
        &json!({"name": "alice", "password": "b"}),
    );
    for alice in &clients {
        alice.fail(
            "kv/range",
            &key("/web/a"),
            16,
            "etcdserver: invalid auth token",
        );
        // A client sends its old token along when it authenticates again.
        alice.log_in("alice", "b").call("kv/range", &key("/web/a"));
    }
    let basic = |text: &str| {
        root.with(&format!(
            "Authorization: Basic {}\r\n",
            STANDARD.encode(text)
        ))
    };
    basic("alice:b").call("kv/range", &key("/web/a"));
    basic("alice:a").fail("kv/range", &key("/web/a"), 3, "authentication failed");

    at(
        peers,
        "-u root:pw role revoke web --key /web/ --prefix --write",
        0,
        "updated",
    );
    at(
        peers,
        "-u root:pw role get web",
        0,
        "V3 Read:\n\t[/web/, /web0) (prefix /web/)\nV3 Write:\n",
    );
    basic("alice:b").fail("kv/put", &key("/web/a"), 7, "permission denied");
}

#[test]
fn changes_of_users_and_roles_have_the_results_of_etcd() {
    let cluster = Cluster::start(1);
    let open = Client::of(&cluster, 0);
    open.fail("auth/enable", &json!({}), 9, "root user does not exist");
    open.fail(
        "auth/authenticate",
        &json!({"name": "a"}),
        9,
        "authentication is not enabled",
    );
    for path in [
        "auth/user/list",
        "auth/role/add",
        "auth/enable",
        "maintenance/snapshot",
    ] {
        let response = open.with(REMOTE).send(path, &json!({}));
        assert!(
            response.body.contains("permission denied"),
            "{path}: {response:?}"
        );
    }
    let root = open.enable_auth();
    root.call("auth/enable", &json!({}));
    root.call("auth/user/grant", &json!({"user": "alice", "role": "web"}));
    root.call(
        "auth/user/add",
        &json!({"name": "cert", "options": {"no_password": true}}),
    );
    let backwards = json!({"key": "Yg==", "range_end": "YQ=="});
    for (path, body, code, text) in [
        ("user/add", json!({}), 3, "user name is empty"),
        (
            "user/add",
            json!({"name": "alice"}),
            9,
            "user name already exists",
        ),
        (
            "user/add",
            json!({"name": "a".repeat(1025)}),
            3,
            "not a valid name",
        ),
        (
            "user/add",
            json!({"name": "b", "hashedPassword": "x"}),
            3,
            "hashedPassword",
        ),
        (
            "user/changepw",
            json!({"name": "b", "password": "x"}),
            9,
            "user name not found",
        ),
        (
            "user/delete",
            json!({"name": "root"}),
            3,
            "invalid auth management",
        ),
        (
            "user/grant",
            json!({"user": "alice", "role": "no"}),
            9,
            "role name not found",
        ),
        (
            "user/revoke",
            json!({"name": "cert", "role": "web"}),
            9,
            "role is not granted to the user",
        ),
        (
            "user/revoke",
            json!({"name": "root", "role": "root"}),
            3,
            "invalid auth management",
        ),
        ("role/add", json!({}), 3, "role name is empty"),
        (
            "role/add",
            json!({"name": "web"}),
            9,
            "role name already exists",
        ),
        (
            "role/delete",
            json!({"role": "root"}),
            3,
            "invalid auth management",
        ),
        (
            "role/grant",
            json!({"name": "web"}),
            3,
            "permission not given",
        ),
        (
            "role/grant",
            json!({"name": "web", "perm": backwards}),
            3,
            "invalid auth management",
        ),
        (
            "role/grant",
            json!({"name": "no", "perm": key("a")}),
            9,
            "role name not found",
        ),
        (
            "role/revoke",
            json!({"role": "web", "key": "YQ=="}),
            9,
            "permission is not granted to the role",
        ),
        (
            "authenticate",
            json!({"name": "alice", "password": "x"}),
            3,
            "invalid user ID or password",
        ),
        (
            "authenticate",
            json!({"name": "cert", "password": "!"}),
            3,
            "invalid user ID or password",
        ),
    ] {
        root.fail(&format!("auth/{path}"), &body, code, text);
    }

    let alice = open.log_in("alice", "a");
    assert_eq!(
        alice.call("auth/user/get", &json!({"name": "alice"}))["roles"],
        json!(["web"])
    );
    alice.call("auth/role/get", &json!({"role": "web"}));
    alice.call("cluster/member/list", &json!({}));
    open.fail("cluster/member/list", &json!({}), 3, "user name is empty");
    // Patroni 4.0 lists the members before it logs in.
    let patroni = open.with("User-Agent: Patroni/4.0.7 Python/3.13.5 Linux\r\n");
    assert_eq!(
        patroni.call("cluster/member/list", &json!({}))["members"][0]["name"],
        "m0"
    );
    patroni.fail("auth/user/list", &json!({}), 3, "user name is empty");
    open.fail("cluster/member/add", &json!({}), 3, "user name is empty");
    for client in [&open, &alice] {
        assert_eq!(client.call("auth/status", &json!({}))["enabled"], true);
    }
    for path in [
        "auth/user/get",
        "auth/role/get",
        "auth/disable",
        "cluster/member/add",
        "cluster/member/promote",
        "cluster/member/remove",
        "cluster/member/update",
        "maintenance/hash",
    ] {
        alice.fail(path, &json!({}), 7, "etcdserver: permission denied");
    }
    root.call("auth/role/delete", &json!({"role": "web"}));
    assert_eq!(
        root.call("auth/user/get", &json!({"name": "alice"}))["roles"],
        Value::Null
    );
    assert_eq!(
        root.call("auth/user/list", &json!({}))["users"],
        json!(["alice", "cert", "root"])
    );
    root.call("auth/disable", &json!({}));
    assert_eq!(open.call("auth/status", &json!({}))["enabled"], Value::Null);
}

#[test]
fn the_member_list_has_the_v3_addresses_that_the_caller_can_use() {
    let (mut cluster, v3) = (Cluster::prepare(1, &[]), free_ports(1)[0]);
    let (local, option) = (Client::of(&cluster, 0), format!("-v3-addr={v3}"));
    let has_url = |client: &Client, address: SocketAddr| {
        let list = client.call("cluster/member/list", &json!({}));
        list["members"][0]["clientURLs"] == json!([format!("http://{address}")])
    };
    cluster.members[0].add_argument(&option);
    cluster.members[0].start();
    cluster.wait_until_formed();
    cluster.wait_for(0, |_| has_url(&local, v3));
    assert!(has_url(&local.with(REMOTE), local.0));

    cluster.members[0].kill();
    cluster.members[0].remove_argument(&option);
    cluster.members[0].start();
    cluster.wait_until_formed();
    cluster.wait_for(0, |_| has_url(&local, local.0));
}

#[test]
fn v3_addresses_are_announced() {
    let cluster = Cluster::start_with(3, &["-v3-addr=127.0.0.1:0"]);
    let client = Client::of(&cluster, 1);
    cluster.wait_for(1, |_| {
        let list = client.call("cluster/member/list", &json!({})).to_string();
        let mut members = cluster.members.iter();
        members.all(|member| !list.contains(&format!("{}\"", member.client)))
    });
}

#[test]
fn members_agree_on_hashes_and_move_leadership_on_request() {
    let cluster = Cluster::start(3);
    let clients = [0, 1, 2].map(|number| Client::of(&cluster, number));
    let status = |number: usize| clients[number].call("maintenance/status", &json!({}));
    let hash = |client: &Client, revision: u64| {
        client.call("maintenance/hashkv", &json!({"revision": revision}))["hash"].clone()
    };
    clients[0].call("kv/put", &key("a"));
    let first = hash(&clients[0], 0);
    clients[0].call("kv/put", &key("b"));
    for client in &clients {
        client.call("kv/range", &key("b"));
        assert_eq!(hash(client, 2), first);
        assert_ne!(hash(client, 3), first);
    }
    clients[0].fail(
        "maintenance/hashkv",
        &json!({"revision": 9}),
        11,
        "future revision",
    );
    assert_eq!(status(0)["version"], "3.7.5");

    // Asked at the leader, at the target, and at a third member.
    for (asked, target) in [(0, 0), (0, 1), (2, 2), (1, 0)] {
        let id = status(target)["header"]["member_id"].clone();
        clients[asked].call("maintenance/transfer-leadership", &json!({"targetID": id}));
        assert_eq!(status(asked)["leader"], id);
    }
    let unknown = json!({"targetID": "7"});
    clients[0].fail(
        "maintenance/transfer-leadership",
        &unknown,
        9,
        "bad leader transferee",
    );
}

#[test]
fn v3_keys_count_in_metrics_and_alarms_and_are_in_the_snapshot() {
    let cluster = Cluster::start_with(1, &["-quota-backend-bytes=100000"]);
    let (client, member) = (Client::of(&cluster, 0), &cluster.members[0]);
    client.call(
        "kv/put",
        &json!({"key": "YQ==", "value": STANDARD.encode([7; 100_000])}),
    );
    let alarms = |body: Value| client.call("maintenance/alarm", &body)["alarms"].clone();
    cluster.wait_for(0, |_| alarms(json!({}))[0]["alarm"] == "NOSPACE");
    assert_eq!(alarms(json!({"alarm": "CORRUPT"})), Value::Null);
    client.fail("maintenance/alarm", &json!({"action": "ACTIVATE"}), 12, "");
    at(member.client, "doctor", 5, "% of its quota");
    let metrics = member.get("/metrics").expect("a response").body;
    for line in ["oxetcd_v3_keys 1", "etcd_debugging_mvcc_current_revision 2"] {
        assert!(metrics.lines().any(|found| found == line), "{line}");
    }

    let mut file = Vec::new();
    let mut remaining = Value::Null;
    for line in client.send("maintenance/snapshot", &json!({})).body.lines() {
        let message: Value = serde_json::from_str(line).expect("JSON");
        let blob = message["result"]["blob"].as_str().expect("a blob");
        file.extend(STANDARD.decode(blob).expect("base64"));
        remaining = message["result"]["remaining_bytes"].clone();
    }
    assert!(remaining.is_null() && file.len() % 512 == 32 && file.len() > 100_000);
    let path = cluster.directory().join("sent.snap");
    std::fs::write(&path, &file).expect("written");
    let status = format!("snapshot status {}", path.display());
    at(member.client, &status, 0, "m0");
    file[1000] ^= 1;
    std::fs::write(&path, &file).expect("written");
    assert_ne!(run(&[], &status).0, Some(0));
}
