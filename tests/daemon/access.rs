//! Who may do what: each route is tried by each caller on each way in.

use std::io::{Read, Write};
use std::net::TcpStream;

use oxetcd::client::{Address, Body, Client, Connector, Request, TlsFiles, Trust};
use tokio::runtime::Runtime;

use oxetcd_testing::authority::Authority;

use crate::cluster::{Cluster, TIMEOUT};
use crate::http::{open_watch, receive, request_with};

/// A request, and whether it goes to the peer port.
pub type Route = (&'static str, &'static str, &'static str, bool);

const USER: &str = r#"{"user":"new","password":"x"}"#;
const ROLE: &str = r#"{"role":"new"}"#;
const SETTINGS: &str = r#"{"activeSize":5}"#;

const READ: Route = ("GET", "/v2/keys/a/1", "", false);
const READ_OTHER: Route = ("GET", "/v2/keys/b/1", "", false);
const READ_QUORUM: Route = ("GET", "/v2/keys/b/1?quorum=true", "", false);
const WATCH_OTHER: Route = ("GET", "/v2/keys/b/1?wait=true&waitIndex=1", "", false);
const WRITE: Route = ("PUT", "/v2/keys/a/1", "value=1", false);
const WRITE_OTHER: Route = ("PUT", "/v2/keys/b/1", "value=1", false);
const SWAP_OTHER: Route = ("PUT", "/v2/keys/b/1?prevValue=2", "value=1", false);
const POST_OTHER: Route = ("POST", "/v2/keys/b", "value=1", false);
const DELETE_ALL: Route = ("DELETE", "/v2/keys/none?recursive=true", "", false);
const COMPARE_OTHER: Route = (
    "POST",
    "/v2/txn",
    r#"{"compare":[{"key":"/b/1","exists":true}]}"#,
    false,
);
const TRANSACT_OTHER: Route = (
    "POST",
    "/v2/txn",
    r#"{"else":[{"action":"set","key":"/b/1","value":"1"}]}"#,
    false,
);
const MEMBERS: Route = ("GET", "/v2/members", "", false);
const STATS: Route = ("GET", "/v2/stats/store", "", false);
const REMOVE: Route = ("DELETE", "/v2/members/1f", "", false);
const USERS: Route = ("GET", "/v2/auth/users", "", false);
const ADD_USER: Route = ("PUT", "/v2/auth/users/new", USER, false);
const REMOVE_USER: Route = ("DELETE", "/v2/auth/users/new", "", false);
const IS_ENABLED: Route = ("GET", "/v2/auth/enable", "", false);
const ROLES: Route = ("GET", "/v2/auth/roles", "", false);
const ADD_ROLE: Route = ("PUT", "/v2/auth/roles/new", ROLE, false);
const REMOVE_ROLE: Route = ("DELETE", "/v2/auth/roles/new", "", false);
const BACKUP: Route = ("GET", "/v2/snapshot", "", false);
const ALARMS: Route = ("GET", "/v2/alarms", "", false);
const DISARM: Route = ("DELETE", "/v2/alarms", "", false);
const RAISE: Route = ("PUT", "/v2/cluster-version", "", false);
const READ_SETTINGS: Route = ("GET", "/v2/admin/config", "", true);
const SET_SETTINGS: Route = ("PUT", "/v2/admin/config", SETTINGS, true);
const REMOVE_BY_NAME: Route = ("DELETE", "/v2/admin/machines/none", "", true);
const REMOVE_OLD: Route = ("DELETE", "/remove/none", "", true);

/// What monitoring and the members of 2.x clients read: nothing of the keys, so every caller may.
const PUBLIC: [Route; 14] = [
    ("GET", "/v2/cluster-version", "", false),
    ("GET", "/health", "", false),
    ("GET", "/metrics", "", false),
    ("GET", "/v2/leader", "", false),
    ("GET", "/v2/machines", "", false),
    ("GET", "/v2/members/leader", "", false),
    ("GET", "/v2/stats/self", "", false),
    ("GET", "/v2/stats/leader", "", false),
    ("GET", "/mod/dashboard/", "", false),
    ("GET", "/mod/dashboard/status", "", false),
    ("GET", "/mod/dashboard/secrets", "", false),
    ("GET", "/v2/admin/machines", "", true),
    ("GET", "/v2/admin/status", "", true),
    ("GET", "/hash", "", true),
];

/// The other routes, with the status for a caller who may do everything.
const ALL: [(Route, u16); 29] = [
    (READ, 200),
    (READ_OTHER, 200),
    (READ_QUORUM, 200),
    (WATCH_OTHER, 200),
    (WRITE, 200),
    (WRITE_OTHER, 200),
    (SWAP_OTHER, 412),
    (POST_OTHER, 201),
    (DELETE_ALL, 404),
    (COMPARE_OTHER, 200),
    (TRANSACT_OTHER, 200),
    (MEMBERS, 200),
    (STATS, 200),
    (REMOVE, 404),
    (USERS, 200),
    (ADD_USER, 201),
    (REMOVE_USER, 200),
    (IS_ENABLED, 200),
    (ROLES, 200),
    (ADD_ROLE, 201),
    (REMOVE_ROLE, 200),
    (BACKUP, 200),
    (ALARMS, 200),
    (DISARM, 200),
    (RAISE, 200),
    (READ_SETTINGS, 200),
    (SET_SETTINGS, 200),
    (REMOVE_BY_NAME, 404),
    (REMOVE_OLD, 404),
];

/// The routes that change members and settings, or show users.
const ADMINISTRATION: [Route; 13] = [
    ROLES,
    ADD_ROLE,
    REMOVE_ROLE,
    BACKUP,
    DISARM,
    RAISE,
    REMOVE,
    USERS,
    ADD_USER,
    REMOVE_USER,
    SET_SETTINGS,
    REMOVE_BY_NAME,
    REMOVE_OLD,
];

/// The routes that use keys below `/b`.
const OTHER_KEYS: [Route; 9] = [
    READ_OTHER,
    READ_QUORUM,
    WATCH_OTHER,
    WRITE_OTHER,
    SWAP_OTHER,
    POST_OTHER,
    DELETE_ALL,
    COMPARE_OTHER,
    TRANSACT_OTHER,
];

/// Send requests to one member and return the statuses.
pub struct Caller<'a> {
    name: &'static str,
    pub send: Box<dyn Fn(Route) -> u16 + 'a>,
}

impl<'a> Caller<'a> {
    /// A caller at the ports, with these headers.
    pub fn with_headers(name: &'static str, cluster: &'a Cluster, head: String) -> Self {
        let member = &cluster.members[0];
        let send = move |(method, path, body, is_peer): Route| {
            let to = if is_peer { member.peer } else { member.client };
            let answer = request_with(to, method, path, &head, body, TIMEOUT);
            answer.expect("an answer").status
        };
        let send = Box::new(send);
        Self { name, send }
    }

    /// A caller with one client for each port.
    fn with_clients(name: &'static str, [client, peer]: [Client; 2]) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let send = move |(method, path, body, is_peer): Route| {
            let client = if is_peer { &peer } else { &client };
            let body = (!body.is_empty()).then(|| match body.starts_with('{') {
                true => Body::Json(body.into()),
                false => Body::Form(body.into()),
            });
            let request = Request {
                method: method.parse().expect("a method"),
                body,
                ..Request::page(path)
            };
            let answer = runtime.block_on(client.send(&request));
            answer.expect("an answer").status
        };
        let send = Box::new(send);
        Self { name, send }
    }

    /// Try every route: `denied` with this status, all others as for a caller who may do everything.
    fn expect(&self, denied: &[Route], status: u16) {
        let public = PUBLIC.into_iter().map(|route| (route, 200));
        for (route, allowed) in ALL.into_iter().chain(public) {
            let expected = if denied.contains(&route) {
                status
            } else {
                allowed
            };
            let answered = (self.send)(route);
            assert_eq!(answered, expected, "{}: {} {}", self.name, route.0, route.1);
        }
    }
}

pub fn basic(credentials: &str) -> String {
    use base64::Engine;
    let encoded = base64::engine::general_purpose::STANDARD.encode(credentials);
    format!("Authorization: Basic {encoded}\r\n")
}

fn is_root() -> bool {
    nix::unistd::geteuid().is_root()
}

/// Write the keys, and make alice a user who may use keys below `/a`; guests may do nothing.
pub fn set_up(root: &Caller<'_>) {
    let put = |path, body| ("PUT", path, body, false);
    for route in [
        WRITE,
        WRITE_OTHER,
        put("/v2/auth/users/root", r#"{"user":"root","password":"top"}"#),
        put(
            "/v2/auth/roles/r",
            r#"{"role":"r","permissions":{"kv":{"read":["/a/*"],"write":["/a/*"]}}}"#,
        ),
        put(
            "/v2/auth/users/alice",
            r#"{"user":"alice","password":"al","roles":["r"]}"#,
        ),
        put("/v2/auth/enable", ""),
    ] {
        let status = (root.send)(route);
        assert!(status < 300, "{} {}: {status}", route.0, route.1);
    }
}

#[test]
fn each_caller_may_do_what_it_should() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("socket");
    let socket = format!("-unix-socket={}", path.display());
    let cluster = Cluster::start_with(1, &[&socket]);
    let address = Address::parse_server(&format!("unix://{}", path.display()), 0);
    let address = address.expect("an address");
    let at_socket = || Client::new(vec![address.clone()]);
    let proxied = "X-Forwarded-For: 10.0.0.9\r\n";

    let local = Caller::with_headers("local", &cluster, String::new());
    for route in [WRITE, WRITE_OTHER] {
        assert_eq!((local.send)(route), 201);
    }
    let no_rights = Caller::with_headers("behind a proxy", &cluster, proxied.to_owned());
    no_rights.expect(&ADMINISTRATION, 403);
    local.expect(&[], 0);
    Caller::with_clients("socket", [at_socket(), at_socket()]).expect(&[], 0);

    set_up(&Caller::with_headers("local", &cluster, String::new()));
    let everything: Vec<Route> = ADMINISTRATION
        .into_iter()
        .chain(OTHER_KEYS)
        .chain([READ, WRITE])
        .collect();
    local.expect(&everything, 401);
    no_rights.expect(&everything, 401);
    let wrong = Caller::with_headers("wrong password", &cluster, basic("root:x"));
    // Each password takes a while to check.
    for route in [READ, WRITE, USERS, BACKUP, SET_SETTINGS] {
        assert_eq!((wrong.send)(route), 401, "wrong password: {}", route.1);
    }
    let root = Caller::with_headers("root", &cluster, basic("root:top"));
    root.expect(&[], 0);
    let root = Caller::with_headers("root behind a proxy", &cluster, basic("root:top") + proxied);
    root.expect(&[], 0);
    let others: Vec<Route> = ADMINISTRATION.into_iter().chain(OTHER_KEYS).collect();
    let alice = Caller::with_headers("alice", &cluster, basic("alice:al"));
    alice.expect(&others, 401);
    let alice = || at_socket().with_credentials("alice", "al");
    Caller::with_clients("alice at the socket", [alice(), alice()]).expect(&others, 401);
    let denied = if is_root() { &[][..] } else { &everything };
    Caller::with_clients("socket", [at_socket(), at_socket()]).expect(denied, 401);
}

/// At the client port a certificate shows a user. At the peer port it gives the right to change the cluster if it has an
/// allowed name, and none otherwise.
#[test]
fn certificates_give_the_rights_of_their_port() {
    let mut cluster = Cluster::prepare(1, &["-peer-allowed-names=admin"]);
    let authority = Authority::new(&cluster.directory().join("tls"));
    let ca = authority.certificate();
    let (cert, key) = authority.sign("m0");
    for port in ["", "peer-"] {
        for (option, file) in [("cert", &cert), ("key", &key), ("ca", &ca)] {
            let flag = format!("-{port}{option}-file={}", file.display());
            cluster.members[0].add_argument(&flag);
        }
    }
    cluster.members[0].start();
    let client = |name: &str, port| {
        let (cert, key) = authority.sign_for(name, &[name]);
        let own = TlsFiles {
            cert,
            key,
            ca: None,
        };
        let tls = Connector::open(Trust::Only(ca.clone()), Some(own)).expect("good files");
        let address = Address::parse(&format!("https://{port}")).expect("an address");
        Client::new(vec![address]).with_tls(tls)
    };
    let (clients, peers) = (cluster.members[0].client, cluster.members[0].peer);
    let caller = |name| Caller::with_clients(name, [client(name, clients), client(name, peers)]);
    let runtime = Runtime::new().expect("a runtime");
    let any = client("any", clients);
    cluster.wait_for(0, |_| {
        let health = runtime.block_on(any.send(&Request::page("/health")));
        health.is_ok_and(|answer| answer.is_success())
    });
    let at_peer_port = [SET_SETTINGS, REMOVE_BY_NAME, REMOVE_OLD];
    for route in [WRITE, WRITE_OTHER] {
        assert_eq!((caller("alice").send)(route), 201);
    }
    caller("alice").expect(&at_peer_port, 403);
    caller("admin").expect(&[], 0);

    set_up(&caller("admin"));
    caller("root").expect(&at_peer_port, 401);
    let others: Vec<Route> = ADMINISTRATION.into_iter().chain(OTHER_KEYS).collect();
    caller("alice").expect(&others, 401);
    let everything: Vec<Route> = others.into_iter().chain([READ, WRITE]).collect();
    caller("bob").expect(&everything, 401);
    let at_client_port: Vec<Route> = everything
        .into_iter()
        .filter(|route| !at_peer_port.contains(route))
        .collect();
    caller("admin").expect(&at_client_port, 401);
}

/// Listings and watches show only what may be read, and the answer to a write not what was there before.
#[test]
fn answers_do_not_show_what_may_not_be_read() {
    let cluster = Cluster::start(1);
    let local = Caller::with_headers("local", &cluster, String::new());
    set_up(&local);
    let member = &cluster.members[0];
    let ask = |user: &str, method: &str, path: &str, body: &str| {
        let answer = request_with(member.client, method, path, &basic(user), body, TIMEOUT);
        answer.expect("an answer")
    };
    let root = |method: &str, path: &str, body: &str| {
        let answer = ask("root:top", method, path, body);
        assert!(answer.status < 300, "{answer:?}");
        answer
    };
    let role = r#"{"role":"r","grant":{"kv":{"read":["/"],"write":["/b/secret"]}}}"#;
    root("PUT", "/v2/auth/roles/r", role);
    root(
        "PUT",
        "/v2/auth/roles/r",
        r#"{"role":"r","grant":{"kv":{"read":["/a"]}}}"#,
    );
    root("PUT", "/v2/keys/b/secret", "value=hidden");
    for query in [
        "",
        "?recursive=true",
        "?recursive=true&quorum=true&hidden=true",
    ] {
        let listing = ask("alice:al", "GET", &format!("/v2/keys/{query}"), "");
        assert_eq!(listing.status, 200, "{listing:?}");
        assert!(listing.body.contains("\"/a\""), "{listing:?}");
        assert!(!listing.body.contains("/b"), "{listing:?}");
    }
    let transaction = r#"{"then":[{"action":"set","key":"/b/secret","value":"mine"}]}"#;
    let written = ask("alice:al", "POST", "/v2/txn", transaction);
    assert_eq!(written.status, 200, "{written:?}");
    assert!(!written.body.contains("hidden"), "{written:?}");
    root("PUT", "/v2/keys/b/secret", "value=hidden");
    for (path, body) in [
        ("/v2/keys/b/secret?prevValue=guess", "value=mine"),
        ("/v2/keys/b/secret", "refresh=true&ttl=60&prevExist=true"),
        ("/v2/keys/b/secret", "value=mine"),
    ] {
        let written = ask("alice:al", "PUT", path, body);
        assert!(written.status != 401, "{written:?}");
        assert!(!written.body.contains("hidden"), "{written:?}");
    }

    // A watch for one event passes over those that may not be read, past and new ones.
    let index = member.get("/health").expect("an answer").json()["etcdIndex"].as_u64();
    let since = index.expect("an index") + 1;
    root("PUT", "/v2/keys/b/secret", "value=hidden");
    let path = format!("/v2/keys/?wait=true&recursive=true&waitIndex={since}");
    let watch = open_watch(member.client, &path, &basic("alice:al"));
    root("PUT", "/v2/keys/b/secret", "value=hidden");
    root("PUT", "/v2/keys/a/seen", "value=shown");
    let event = receive(watch).expect("an event");
    assert!(event.body.contains("shown"), "{event:?}");
    assert!(!event.body.contains("hidden"), "{event:?}");

    // A stream ends with the rights of its user.
    let path = "/v2/keys/a?wait=true&recursive=true&stream=true";
    let watch = open_watch(member.client, path, &basic("alice:al"));
    root("PUT", "/v2/keys/a/1", "value=before");
    let mut received = [0; 4096];
    cluster.wait_for(0, |_| {
        let length = watch.peek(&mut received).expect("it is open");
        String::from_utf8_lossy(&received[..length]).contains("before")
    });
    let password = r#"{"user":"alice","password":"new"}"#;
    root("PUT", "/v2/auth/users/alice", password);
    root("PUT", "/v2/keys/a/1", "value=after");
    let events = receive(watch).expect("the stream ends");
    let after = events.body.matches("\"value\":\"after\"").count();
    assert_eq!(after, 0, "{events:?}");
    assert_eq!(ask("alice:al", "GET", "/v2/keys/a/1", "").status, 401);
    assert_eq!(ask("alice:new", "GET", "/v2/keys/a/1", "").status, 200);
}

/// Users and roles are on every member, also after a restart from a snapshot.
#[test]
fn users_are_replicated_and_kept() {
    let mut cluster = Cluster::start_with(3, &["-snapshot-count=10"]);
    set_up(&Caller::with_headers("local", &cluster, String::new()));
    let read = |cluster: &Cluster, number: usize, user: &str| {
        let to = cluster.members[number].client;
        let answer = request_with(to, "GET", "/v2/keys/a/1", &basic(user), "", TIMEOUT);
        answer.map(|answer| answer.status).unwrap_or_default()
    };
    let root = basic("root:top");
    for number in 0..3 {
        cluster.wait_for(number, |_| read(&cluster, number, "alice:al") == 200);
        assert_eq!(read(&cluster, number, "alice:no"), 401);
    }
    for _ in 0..30 {
        let to = cluster.members[1].client;
        let put = request_with(to, "PUT", "/v2/keys/c", &root, "value=1", TIMEOUT);
        assert!(put.expect("an answer").status < 300);
    }
    cluster.members[2].kill();
    cluster.members[2].start();
    cluster.wait_for(2, |_| read(&cluster, 2, "alice:al") == 200);
    assert_eq!(read(&cluster, 2, "alice:no"), 401);
}

/// While access control is off, a host of the same machine may join; then it needs a proof, as it would see all keys.
#[test]
fn with_access_control_a_member_needs_a_proof_on_one_host_too() {
    let cluster = Cluster::start(1);
    let peers = format!("-peers={}", cluster.members[0].peer);
    let mut early = Cluster::prepare(1, &["-name=early", &peers]);
    early.members[0].start();
    cluster.wait_for_size(0, 2);
    set_up(&Caller::with_headers("local", &cluster, String::new()));
    let mut late = Cluster::prepare(1, &["-name=late", &peers]);
    let log = late.members[0].start_failing(1);
    assert!(log.contains("has not proved that it may join"), "{log}");
    // A member needs none to come back.
    early.members[0].kill();
    early.members[0].start();
    let read = |member: &crate::cluster::Member| {
        let headers = basic("alice:al");
        let answer = request_with(member.client, "GET", "/v2/keys/a/1", &headers, "", TIMEOUT);
        answer.is_ok_and(|answer| answer.status == 200)
    };
    early.wait_for(0, read);
}

/// A client can send its request slowly. It loses the rights that it had at the beginning.
#[test]
fn a_right_that_has_ended_is_of_no_use_for_a_request_that_began_before() {
    let cluster = Cluster::start(1);
    set_up(&Caller::with_headers("local", &cluster, String::new()));
    let root = Caller::with_headers("root", &cluster, basic("root:top"));
    let put = |path, body| (root.send)(("PUT", path, body, false));
    let admin = r#"{"user":"admin","password":"a","roles":["root"]}"#;
    assert_eq!(put("/v2/auth/users/admin", admin), 200);

    let begin = |path: &str, is_peer: bool, body: &str| {
        let member = &cluster.members[0];
        let to = if is_peer { member.peer } else { member.client };
        let mut stream = TcpStream::connect(to).expect("a connection");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let (head, length) = (basic("admin:a"), body.len());
        let text = format!(
            "PUT {path} HTTP/1.1\r\nHost: {to}\r\n{head}Content-Length: {length}\r\n\
             Content-Type: application/json\r\nConnection: close\r\nExpect: 100-continue\r\n\r\n"
        );
        stream.write_all(text.as_bytes()).expect("sent");
        // The server asks for the body once it has checked the caller.
        let mut text = [0; 25];
        stream.read_exact(&mut text).expect("an answer");
        assert!(text.starts_with(b"HTTP/1.1 100 "));
        (stream, body.to_owned())
    };
    let back = r#"{"user":"back","password":"x","roles":["root"]}"#;
    let begun = [
        begin("/v2/auth/users/back", false, back),
        begin("/v2/admin/config", true, SETTINGS),
    ];
    assert_eq!(
        (root.send)(("DELETE", "/v2/auth/users/admin", "", false)),
        200
    );
    for (mut stream, body) in begun {
        stream.write_all(body.as_bytes()).expect("sent");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("an answer");
        assert!(text.starts_with("HTTP/1.1 401 "), "{text}");
    }
    assert_eq!((root.send)(("GET", "/v2/auth/users/back", "", false)), 404);
}

/// A member that was paused does not know yet that access control was enabled, and has a request waiting.
#[test]
fn a_member_that_is_behind_lets_nobody_write_by_old_rules() {
    let cluster = Cluster::start(3);
    let behind = (cluster.wait_for_leader(0) + 1) % 3;
    let asked = &cluster.members[(behind + 1) % 3];
    let (paused, client) = (&cluster.members[behind], cluster.members[behind].client);
    paused.signal("-STOP");
    let root = Caller {
        name: "local",
        send: Box::new(|(method, path, body, _)| {
            let answer = request_with(asked.client, method, path, "", body, TIMEOUT);
            answer.expect("an answer").status
        }),
    };
    let writing = std::thread::spawn(move || {
        request_with(client, "PUT", "/v2/keys/b/1", "", "value=stolen", TIMEOUT)
    });
    set_up(&root);
    paused.signal("-CONT");
    let answer = writing.join().expect("no panic").expect("an answer");
    assert!(matches!(answer.status, 401 | 503), "{answer:?}");
    let root = basic("root:top");
    let read = request_with(
        asked.client,
        "GET",
        "/v2/keys/b/1?quorum=true",
        &root,
        "",
        TIMEOUT,
    );
    assert_eq!(read.expect("an answer").json()["node"]["value"], "1");
}

/// A member that was paused takes a value for the directory that it replaced, and has a request waiting.
#[test]
fn a_member_that_is_behind_lets_nobody_delete_what_replaced_a_directory() {
    let cluster = Cluster::start(3);
    let behind = (cluster.wait_for_leader(0) + 1) % 3;
    let asked = &cluster.members[(behind + 1) % 3];
    let (paused, client) = (&cluster.members[behind], cluster.members[behind].client);
    let root = basic("root:top");
    let send = |method, path, body| {
        let answer = request_with(asked.client, method, path, &root, body, TIMEOUT);
        let status = answer.expect("an answer").status;
        assert!(status < 300, "{method} {path}: {status}");
    };
    let role = r#"{"role":"below","permissions":{"kv":{"read":["/d/*"],"write":["/d/*"]}}}"#;
    let user = r#"{"user":"bob","password":"b","roles":["below"]}"#;
    set_up(&Caller::with_headers("local", &cluster, String::new()));
    send("PUT", "/v2/auth/roles/below", role);
    send("PUT", "/v2/auth/users/bob", user);
    send("PUT", "/v2/keys/d/1", "value=1");
    let delete = move || {
        let (path, bob) = ("/v2/keys/d/?recursive=true", basic("bob:b"));
        request_with(client, "DELETE", path, &bob, "", TIMEOUT)
    };
    let deletes = |_: &_| delete().is_ok_and(|answer| answer.status == 200);
    cluster.wait_for(behind, deletes);
    send("PUT", "/v2/keys/d/1", "value=1");
    paused.signal("-STOP");
    let deleting = std::thread::spawn(delete);
    send("DELETE", "/v2/keys/d?recursive=true", "");
    send("PUT", "/v2/keys/d", "value=1");
    paused.signal("-CONT");
    let answer = deleting.join().expect("no panic").expect("an answer");
    assert_eq!(answer.status, 401, "{answer:?}");
    send("GET", "/v2/keys/d?quorum=true", "");
}
