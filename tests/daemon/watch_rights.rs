//! A watch ends when the rights behind it change, and only then.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;

use crate::access::basic;
use crate::cluster::{Cluster, Member, TIMEOUT};
use crate::http::request_with;

/// The end of a chunked body.
const END: &str = "0\r\n";

/// A stream and a long poll.
const KINDS: [&str; 2] = ["&stream=true", ""];

/// A watch of `/orders` whose head has arrived.
struct Watch(BufReader<Box<dyn Read>>);

impl Watch {
    fn on(mut connection: impl Read + Write + 'static, kind: &str, headers: &str) -> Self {
        let target = format!("/v2/keys/orders?wait=true&recursive=true{kind}");
        write!(
            connection,
            "GET {target} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n"
        )
        .expect("sent");
        let mut watch = Self(BufReader::new(Box::new(connection)));
        let head: String = std::iter::repeat_with(|| watch.line())
            .take_while(|line| line.len() > 2)
            .collect();
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        assert!(head.contains("X-Accel-Buffering: no"), "{head}");
        watch
    }

    fn both(member: &Member, headers: &str) -> [Self; 2] {
        KINDS.map(|kind| {
            let connection = TcpStream::connect(member.client).expect("connected");
            connection.set_read_timeout(Some(TIMEOUT)).expect("set");
            Self::on(connection, kind, headers)
        })
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("a line in time");
        line
    }
}

fn as_root(member: &Member, method: &str, path: &str, body: &str) {
    let path = format!("/v2/{path}");
    let response = request_with(
        member.client,
        method,
        &path,
        &basic("root:r"),
        body,
        TIMEOUT,
    )
    .expect("a response");
    assert!(response.status < 300, "{path}: {response:?}");
}

/// Starts a cluster in which alice may read `/orders`.
fn secured(size: usize, arguments: &[&str]) -> Cluster {
    let cluster = Cluster::start_with(size, arguments);
    for (path, body) in [
        ("auth/users/root", r#"{"user":"root","password":"r"}"#),
        (
            "auth/roles/a",
            r#"{"role":"a","permissions":{"kv":{"read":["/orders","/orders/*"]}}}"#,
        ),
        (
            "auth/users/alice",
            r#"{"user":"alice","password":"a","roles":["a"]}"#,
        ),
        (
            "auth/roles/guest",
            r#"{"role":"guest","permissions":{"kv":{"read":["/*"],"write":["/*"]}}}"#,
        ),
        ("auth/enable", ""),
    ] {
        as_root(&cluster.members[0], "PUT", path, body);
    }
    cluster
}

#[test]
fn switching_access_control_ends_watches_on_tcp_and_on_the_socket() {
    let folder = tempfile::tempdir().expect("a folder");
    let socket = folder.path().join("socket");
    let cluster = secured(1, &[&format!("-unix-socket={}", socket.display())]);
    let member = &cluster.members[0];
    for method in ["DELETE", "PUT"] {
        let local = KINDS.map(|kind| {
            let connection = UnixStream::connect(&socket).expect("connected");
            connection.set_read_timeout(Some(TIMEOUT)).expect("set");
            Watch::on(connection, kind, "")
        });
        let watches = local.into_iter().chain(Watch::both(member, ""));
        as_root(member, method, "auth/enable", "");
        for mut watch in watches {
            assert_eq!(watch.line(), END, "{method}");
        }
    }
}

#[test]
fn a_change_of_the_callers_rights_ends_its_watches_at_another_member() {
    let cluster = secured(2, &[]);
    let alice = basic("alice:a");
    for (headers, method, path, body) in [
        (
            "",
            "PUT",
            "auth/roles/guest",
            r#"{"role":"guest","revoke":{"kv":{"read":["/*"]}}}"#,
        ),
        (
            &alice,
            "PUT",
            "auth/roles/a",
            r#"{"role":"a","revoke":{"kv":{"read":["/orders/*"]}}}"#,
        ),
        (
            &alice,
            "PUT",
            "auth/users/alice",
            r#"{"user":"alice","grant":["root"]}"#,
        ),
        (
            &alice,
            "PUT",
            "auth/users/alice",
            r#"{"user":"alice","password":"a"}"#,
        ),
        (&alice, "DELETE", "auth/users/alice", ""),
    ] {
        let watches = Watch::both(&cluster.members[0], headers);
        as_root(&cluster.members[1], method, path, body);
        for mut watch in watches {
            assert_eq!(watch.line(), END, "{path} {body}");
        }
    }
}

#[test]
fn changes_of_other_rights_leave_a_watch_open() {
    let cluster = secured(1, &[]);
    let member = &cluster.members[0];
    let watches = Watch::both(member, &basic("alice:a"));
    as_root(member, "DELETE", "auth/roles/guest", "");
    as_root(
        member,
        "PUT",
        "auth/roles/a",
        r#"{"role":"a","grant":{"kv":{"write":["/x"]}}}"#,
    );
    as_root(member, "PUT", "keys/orders/2", "value=2");
    for mut watch in watches {
        assert_ne!(watch.line(), END);
        assert!(watch.line().contains("/orders/2"));
    }
}

#[test]
fn a_member_that_is_behind_does_not_list_as_guest_for_a_user() {
    let cluster = secured(3, &[]);
    let leader = cluster.wait_for_leader(0);
    let behind = &cluster.members[(leader + 1) % 3];
    let leader = &cluster.members[leader];
    as_root(leader, "PUT", "keys/orders/1", "value=1");
    as_root(
        leader,
        "PUT",
        "auth/roles/guest",
        r#"{"role":"guest","grant":{"kv":{"read":["/orders"]}},"revoke":{"kv":{"read":["/*"]}}}"#,
    );
    as_root(behind, "DELETE", "auth/enable", "");
    let mut connection = TcpStream::connect(behind.client).expect("connected");
    behind.signal("-STOP");
    // The request is parsed long before this backlog is applied.
    as_root(
        leader,
        "PUT",
        "keys/backlog",
        &format!("value={}", "x".repeat(1 << 20)),
    );
    as_root(leader, "PUT", "auth/enable", "");
    write!(
        connection,
        "GET /v2/keys/orders?quorum=true HTTP/1.0\r\n{}\r\n",
        basic("alice:a")
    )
    .expect("sent");
    behind.signal("-CONT");
    let response = std::io::read_to_string(connection).expect("a response");
    assert!(response.contains("/orders/1"), "{response}");
}
