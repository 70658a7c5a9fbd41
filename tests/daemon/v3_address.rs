//! `-v3-addr`: its listeners, its default on a new installation, and the member list.

use std::net::{SocketAddr, TcpListener, TcpStream};

use crate::cluster::{Cluster, TIMEOUT, free_ports};
use crate::http::request;

fn version(address: SocketAddr) -> String {
    let response = request(address, "GET", "/version", "", TIMEOUT);
    response.expect("a response").body
}

fn is_v3(address: SocketAddr) -> bool {
    version(address).contains(r#""etcdserver":"3.7.5""#)
}

/// Starts the first member of a prepared cluster with the default that a new installation sets.
fn start_with_default(cluster: &mut Cluster, default: SocketAddr) {
    let variable = format!("OXETCD_V3_ADDR_DEFAULT={default}");
    cluster.members[0].kill();
    cluster.members[0].start_under(&["env", &variable]);
    cluster.wait_until_formed();
}

#[test]
fn members_standbys_and_proxies_listen_there() {
    let mut cluster = Cluster::prepare(3, &["-cluster-active-size=1"]);
    let v3 = free_ports(3);
    cluster.members[2].add_argument("-proxy=on");
    for (number, address) in v3.into_iter().enumerate() {
        cluster.members[number].add_argument(&format!("-v3-addr={address}"));
        cluster.members[number].start();
        cluster.wait_for(number, |_| {
            let keys = request(address, "GET", "/v2/keys/", "", TIMEOUT);
            keys.is_ok_and(|response| matches!(response.status, 200 | 307))
        });
        assert!(is_v3(address), "{number}: {}", version(address));
        assert_eq!(version(cluster.members[number].client), "etcd 0.4.6");
    }
}

#[test]
fn an_existing_listener_changes_only_its_version() {
    for host in ["127.0.0.1", "0.0.0.0"] {
        let (mut cluster, shared) = (Cluster::prepare(1, &[]), free_ports(1)[0]);
        let client = cluster.members[0].client;
        let listen = format!("-bind-addr={client},{host}:{}", shared.port());
        cluster.members[0].add_argument(&listen);
        start_with_default(&mut cluster, shared);
        assert_eq!(version(shared), "etcd 0.4.6", "the default yields");

        cluster.members[0].add_argument(&format!("-v3-addr={shared}"));
        start_with_default(&mut cluster, shared);
        assert!(is_v3(shared) && !is_v3(client));
    }
}

#[test]
fn only_the_default_may_be_skipped() {
    let (mut cluster, default) = (Cluster::prepare(1, &[]), free_ports(1)[0]);
    start_with_default(&mut cluster, default);
    assert!(is_v3(default));

    cluster.members[0].add_argument("-v3-addr=off");
    start_with_default(&mut cluster, default);
    assert!(TcpStream::connect(default).is_err());

    let _other_program = TcpListener::bind(default).expect("a free port");
    cluster.members[0].remove_argument("-v3-addr=off");
    start_with_default(&mut cluster, default);
    let member = &mut cluster.members[0];
    assert!(member.log().contains("default v3 address skipped"));

    member.kill();
    member.add_argument(&format!("-v3-addr={default}"));
    assert!(
        member
            .start_failing(1)
            .contains("another address with -v3-addr")
    );
    member.add_argument(&format!("-v3-addr={}", member.peer));
    assert!(
        member
            .start_failing(78)
            .contains("has the port of -peer-addr")
    );
}
