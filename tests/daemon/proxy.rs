//! `-proxy`: forwarding, failover, membership changes, and the rights of callers.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, OnceLock};

use oxetcd_testing::authority::Authority;
use oxetcd_testing::process::isolated;

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS, TIMEOUT, exited_with};
use crate::discovery_service::Service;
use crate::founding::equip;
use crate::founding::wipe;
use crate::http::{request, request_with};
use crate::mock_discovery::Mock;

/// Starts a proxy and waits until it is healthy.
pub fn start_proxy(arguments: &[&str]) -> Cluster {
    let mut proxy = Cluster::prepare(1, &[&["-proxy=on"], arguments].concat());
    proxy.members[0].start();
    wait_for_status(&proxy, "/health", 200);
    proxy
}

fn wait_for_status(proxy: &Cluster, path: &str, status: u16) {
    proxy.wait_for(0, |proxy| {
        proxy
            .get(path)
            .is_ok_and(|response| response.status == status)
    });
}

pub fn wait_for_write(proxy: &Cluster) {
    proxy.wait_for(0, |proxy| {
        proxy
            .put("/v2/keys/a", "value=1")
            .is_ok_and(|response| response.status < 300)
    });
}

/// Returns the number of the member that a proxy uses. On a busy machine it may have left the one that it started with.
pub fn find_member_in_use(proxy: &Cluster) -> usize {
    let stats = proxy.members[0].get("/v2/stats/self");
    let stats = stats.expect("a response").json();
    let name = stats["name"].as_str().expect("a name");
    name.trim_start_matches('m').parse().expect("a number")
}

#[test]
fn it_follows_new_members_and_restarts_without_its_peer() {
    let mut cluster = Cluster::prepare(3, &[QUICK_ELECTIONS]);
    cluster.members[0].start();
    let mut proxy = start_proxy(&[
        QUICK_ELECTIONS,
        &format!("-peers={}", cluster.members[0].peer),
    ]);
    cluster.members[1..].iter_mut().for_each(Member::start);
    cluster.wait_until_formed();
    proxy.wait_for(0, |proxy| proxy.log().contains("members=3"));
    let address = proxy.members[0].client;
    let machines = proxy.members[0].get("/v2/machines").expect("a response");
    assert_eq!(machines.body, format!("http://{address}"));

    // A watch at a frozen member ends, so that its client can resume.
    let mut watch = TcpStream::connect(address).expect("it listens");
    watch.set_read_timeout(Some(TIMEOUT)).expect("set");
    let head = format!(
        "GET /v2/keys/never?wait=true&stream=true HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n"
    );
    watch.write_all(head.as_bytes()).expect("sent");
    // Until the head of the response is relayed, the proxy would repeat the request at another member.
    let mut status = [0; 12];
    watch.read_exact(&mut status).expect("a response");
    assert_eq!(&status, b"HTTP/1.1 200");

    let in_use = find_member_in_use(&proxy);
    cluster.members[in_use].signal("-STOP");
    watch.read_to_end(&mut Vec::new()).expect("it ends");
    wait_for_write(&proxy);
    cluster.members[in_use].signal("-CONT");

    cluster.members[0].kill();
    proxy.members[0].signal("-TERM");
    assert!(
        proxy.members[0]
            .end(TIMEOUT)
            .is_some_and(|status| exited_with(status, 0))
    );
    proxy.members[0].start();
    wait_for_write(&proxy);
    assert_eq!(cluster.members[1].members(), ["m0", "m1", "m2"]);
}

#[test]
fn it_follows_a_recovery_but_not_an_empty_cluster() {
    let mut cluster = Cluster::start(2);
    let proxy = start_proxy(&[&format!("-peers={}", cluster.members[0].client)]);
    cluster.members.iter_mut().for_each(Member::kill);
    cluster.members[0].add_argument("-force-new-cluster");
    cluster.members[0].start();
    wait_for_write(&proxy);
    wipe(&mut cluster, 0);
    cluster.members[0].remove_argument("-force-new-cluster");
    cluster.members[0].start();
    proxy.wait_for(0, |proxy| {
        proxy
            .get("/health")
            .is_ok_and(|health| health.body.contains("belongs to cluster"))
    });
    let refused = proxy.members[0]
        .put("/v2/keys/a", "value=2")
        .expect("a response");
    assert!(refused.body.contains("was not carried out"), "{refused:?}");
    wait_for_status(&cluster, "/v2/keys/a", 404);
}

#[test]
fn a_read_only_proxy_finds_members_by_a_token_without_using_it_up() {
    let mut cluster = Cluster::prepare(1, &[]);
    let service = Service::start(cluster.directory());
    let discovery = format!("-discovery={}", service.url(0));
    let mut proxy = Cluster::prepare(1, &["-proxy=readonly", &discovery]);
    proxy.members[0].start();
    wait_for_status(&proxy, "/v2/keys/formed", 503);
    cluster.members[0].add_argument(&discovery);
    cluster.members[0].start();
    cluster.wait_until_formed();
    wait_for_status(&proxy, "/v2/keys/formed", 200);
    for method in ["PUT", "POST", "DELETE"] {
        let response = request(
            proxy.members[0].client,
            method,
            "/v2/keys/formed",
            "",
            TIMEOUT,
        );
        assert_eq!(response.expect("a response").status, 501);
    }
}

#[test]
fn callers_are_neither_local_nor_the_user_of_the_certificate() {
    let mut cluster = Cluster::prepare(1, &[]);
    let authority = Authority::new(&cluster.directory().join("tls"));
    let socket = cluster.directory().join("socket").display().to_string();
    equip(&authority, &mut cluster.members[0], "", "client-port");
    equip(&authority, &mut cluster.members[0], "peer-", "peer-port");
    cluster.members[0].add_argument(&format!("-unix-socket={socket}"));
    cluster.members[0].start();
    let mut proxy = Cluster::prepare(
        1,
        &["-proxy=on", &format!("-peers={}", cluster.members[0].peer)],
    );
    equip(&authority, &mut proxy.members[0], "peer-", "root");
    proxy.members[0].start();
    wait_for_write(&proxy);
    let backup_status = |head| {
        let response = request_with(
            proxy.members[0].client,
            "GET",
            "/v2/snapshot",
            head,
            "",
            TIMEOUT,
        );
        response.expect("a response").status
    };
    assert_eq!(backup_status("Connection: via\r\n"), 403);
    for command in ["user add root:pw", "auth enable"] {
        let mut etcdctl = isolated(env!("CARGO_BIN_EXE_etcdctl"));
        let output = etcdctl
            .args(["-C", &format!("unix://{socket}")])
            .args(command.split(' '))
            .output();
        assert!(
            output.as_ref().is_ok_and(|output| output.status.success()),
            "{output:?}"
        );
    }
    assert_eq!(backup_status(""), 401);
    let as_root = "Authorization: Basic cm9vdDpwdw==\r\n";
    let users = request_with(
        proxy.members[0].client,
        "GET",
        "/v2/auth/users",
        as_root,
        "",
        TIMEOUT,
    );
    assert_eq!(users.expect("a response").status, 200);
}

#[test]
fn a_read_is_repeated_and_a_write_is_not() {
    let list: Arc<OnceLock<String>> = Arc::default();
    let members = [(); 2].map(|()| {
        let list = list.clone();
        // Status 0 is not valid HTTP: the connection fails after the request has arrived.
        Mock::start(move |asked| {
            Some((
                if asked.line.contains("/v2/keys") {
                    0
                } else {
                    200
                },
                list.wait().clone(),
            ))
        })
    });
    let urls = members
        .each_ref()
        .map(|mock| format!("http://{}", mock.address));
    list.get_or_init(|| serde_json::json!({"members": [{"clientURLs": urls}]}).to_string());
    let proxy = start_proxy(&[&format!("-peers={}", urls[0])]);
    for (method, times, outcome) in [
        ("GET", 2, "not carried out"),
        ("POST", 1, "may still"),
        ("PUT", 1, "may still"),
        ("DELETE", 1, "may still"),
    ] {
        let response = request(proxy.members[0].client, method, "/v2/keys/q", "", TIMEOUT)
            .expect("a response");
        assert!(
            response.status == 503 && response.body.contains(outcome),
            "{response:?}"
        );
        let asked = members.iter().flat_map(Mock::asked);
        assert_eq!(
            asked
                .filter(|asked| asked.line == format!("{method} /v2/keys/q"))
                .count(),
            times
        );
    }
}

#[test]
fn only_an_unused_member_becomes_a_proxy() {
    let mut cluster = Cluster::start(1);
    let peers = format!("-peers={}", cluster.members[0].peer);
    let mut packaged = Cluster::prepare(1, &[]);
    packaged.members[0].start();
    packaged.wait_for(0, Member::is_voter);
    packaged.members[0].kill();
    packaged.members[0].add_argument("-proxy=on");
    assert!(
        packaged.members[0]
            .start_failing(78)
            .contains("-peers or -discovery")
    );
    packaged.members[0].add_argument(&peers);
    packaged.members[0].start();
    wait_for_status(&packaged, "/v2/keys/formed", 200);
    let long = "x".repeat(100_000);
    let written = packaged.members[0].put(&format!("/v2/keys/long?value={long}"), "");
    assert!(written.expect("a response").body.contains(&long));

    let member = &mut cluster.members[0];
    member.kill();
    member.add_argument("-proxy=on");
    member.add_argument(&peers);
    assert!(
        member
            .start_failing(65)
            .contains("holds the data of a member")
    );
}
