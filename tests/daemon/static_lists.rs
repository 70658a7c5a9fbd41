//! Forming a cluster on addresses other than loopback, in a network namespace of the test's own.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;

use oxetcd_testing::process::isolated;

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS};
use crate::discovery_service::Service;
use crate::etcdctl::{at, run};
use crate::founding::{count_founded, reinstall_each, wipe};

/// Runs the calling test again in a new network namespace that has 192.0.2.0/24, and `test` there.
pub fn in_namespace(test: impl FnOnce()) {
    const MARKER: &str = "OXETCD_TEST_IN_NAMESPACE";
    if std::env::var_os(MARKER).is_some() {
        return test();
    }
    let setup = "ip link set lo up && ip address add 192.0.2.1/24 dev lo && exec \"$@\"";
    let output = isolated("unshare")
        .args(["--net", "sh", "-c", setup, "sh"])
        .arg(std::env::current_exe().expect("this program"))
        .args([
            "--ignored",
            "--exact",
            std::thread::current().name().expect("the name of the test"),
        ])
        .env(MARKER, "1")
        .output()
        .expect("unshare");
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(text.contains(" 1 passed"), "{text}");
}

/// Prepares hosts without `-peers`, each at an address of its own.
fn prepare(size: usize) -> Cluster {
    let mut cluster = Cluster::prepare(
        size,
        &[
            QUICK_ELECTIONS,
            "-peers=",
            "-retry-interval=0.2",
            "-max-retry-attempts=0",
        ],
    );
    for (host, member) in (1..).zip(&mut cluster.members) {
        let moved = |old: SocketAddr| SocketAddr::from(([192, 0, 2, host], old.port()));
        member.move_to(moved(member.client), moved(member.peer));
    }
    cluster
}

fn add_to_all(cluster: &mut Cluster, argument: &str) {
    for member in &mut cluster.members {
        member.add_argument(argument);
    }
}

/// Gives all hosts the list of the first `listed`.
fn share_list(cluster: &mut Cluster, listed: usize) {
    let peers: Vec<String> = cluster.members[..listed]
        .iter()
        .map(|member| member.peer.to_string())
        .collect();
    add_to_all(cluster, &format!("-peers={}", peers.join(",")));
    add_to_all(cluster, "-cluster-size=5");
}

fn secret_flag(cluster: &Cluster) -> String {
    let path = cluster.directory().join("secret");
    fs::write(&path, "5".repeat(64)).expect("written");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("private");
    format!("-peer-secret-file={}", path.display())
}

fn assert_refused(member: &mut Member, status: i32, text: &str) {
    let log = member.start_failing(status);
    assert!(
        log.lines().last().is_some_and(|line| line.contains(text)),
        "{log}"
    );
}

#[test]
#[ignore = "needs root for a network namespace"]
fn a_common_list_admits_listed_hosts_only_and_until_access_control_is_on() {
    in_namespace(|| {
        let mut cluster = prepare(4);
        share_list(&mut cluster, 3);
        let mut unlisted = cluster.members.remove(3);
        reinstall_each(&mut cluster);
        assert_refused(&mut unlisted, 1, "has not proved");
        for (path, body) in [
            ("users/root", r#"{"user":"root","password":"pw"}"#),
            ("enable", ""),
        ] {
            let response = cluster.members[0].put(&format!("/v2/auth/{path}"), body);
            assert!(
                response
                    .as_ref()
                    .is_ok_and(|response| response.status < 300),
                "{response:?}"
            );
        }
        wipe(&mut cluster, 0);
        assert_refused(&mut cluster.members[0], 1, "has not proved");
    });
}

#[test]
#[ignore = "needs root for a network namespace"]
fn a_list_is_no_proof_where_a_secret_is_configured() {
    in_namespace(|| {
        let mut cluster = prepare(2);
        share_list(&mut cluster, 2);
        let secret = secret_flag(&cluster);
        cluster.members[0].add_argument(&secret);
        cluster.members[0].start();
        assert_refused(&mut cluster.members[1], 1, "has not proved");
        // The founder keeps what was written before anybody joined.
        cluster.wait_for_size(0, 1);
        let founder = cluster.members[0].client;
        at(
            founder,
            "cluster-health",
            5,
            "1 listed host has not joined yet",
        );
        cluster.members[0].kill();
        cluster.members[1].add_argument(&secret);
        cluster.members.iter_mut().for_each(Member::start);
        cluster.wait_until_formed();
        cluster.wait_for(0, |_| {
            run(&[], &format!("-C {founder} cluster-health")).0 == Some(0)
        });
        assert_eq!(count_founded(&cluster), 1);
    });
}

#[test]
#[ignore = "needs root for a network namespace"]
fn each_host_of_an_etcd2_document_rejoins() {
    in_namespace(|| {
        let mut cluster = prepare(3);
        let list = cluster.members.iter().enumerate();
        let list: Vec<String> = list
            .map(|(number, member)| format!("m{number}=http://{}", member.peer))
            .collect();
        for number in 0..3 {
            let root = cluster.directory().join(format!("root{number}"));
            fs::create_dir(&root).expect("a directory");
            let (document, config) = (root.join("user-data"), root.join("etcd.conf"));
            let text = format!(
                "#cloud-config\ncoreos:\n  etcd2:\n    name: m{number}\n    initial-cluster: {}\n",
                list.join(",")
            );
            fs::write(&document, text).expect("written");
            let mut apply = isolated(env!("CARGO_BIN_EXE_etcd-cloudinit"));
            let output = apply
                .arg("--root")
                .arg(&root)
                .arg("--from-file")
                .arg(document)
                .output();
            assert!(
                output.as_ref().is_ok_and(|output| output.status.success()),
                "{output:?}"
            );
            let drop_in = fs::read_to_string(
                root.join("run/systemd/system/etcd.service.d/20-cloudinit.conf"),
            );
            let drop_in = drop_in.expect("a drop-in").replace('"', "");
            let variables: Vec<&str> = drop_in
                .lines()
                .filter_map(|line| line.strip_prefix("Environment="))
                .collect();
            fs::write(&config, variables.join("\n")).expect("written");
            let default_peers = format!("-peers=127.0.0.1:{}", cluster.members[0].peer.port());
            let member = &mut cluster.members[number];
            member.remove_argument("-peers=");
            member.remove_argument(&default_peers);
            member.add_argument(&format!("-config={}", config.display()));
        }
        reinstall_each(&mut cluster);
    });
}

#[test]
#[ignore = "needs root for a network namespace"]
fn the_first_host_of_peers_rejoins_with_the_secret_and_refuses_without() {
    in_namespace(|| {
        let mut cluster = prepare(3);
        let (secret, peers) = (
            secret_flag(&cluster),
            format!("-peers={}", cluster.members[0].peer),
        );
        add_to_all(&mut cluster, &secret);
        add_to_all(&mut cluster, &peers);
        cluster.members[0].remove_argument(&peers);
        reinstall_each(&mut cluster);
        wipe(&mut cluster, 0);
        cluster.members[0].remove_argument(&secret);
        assert_refused(&mut cluster.members[0], 78, "no cluster is founded");
    });
}

#[test]
#[ignore = "needs root for a network namespace"]
fn a_founder_on_loopback_refuses_other_hosts() {
    in_namespace(|| {
        let mut cluster = prepare(2);
        let first = cluster.members[0].peer;
        add_to_all(&mut cluster, "-peer-open-join");
        cluster.members[0].add_argument(&format!("-peer-addr=127.0.0.1:{}", first.port()));
        cluster.members[0].add_argument("-peer-bind-addr=0.0.0.0");
        cluster.members[0].start();
        cluster.members[1].add_argument(&format!("-peers={first}"));
        assert_refused(&mut cluster.members[1], 1, "restart m0 with -peer-addr");
    });
}

/// Uses the arguments of `etcdctl recover` and `recover --join`.
#[test]
#[ignore = "needs root for a network namespace"]
fn the_proof_is_checked_before_force_sets_data_aside() {
    in_namespace(|| {
        let mut cluster = prepare(2);
        let service = Service::start(cluster.directory());
        add_to_all(&mut cluster, &format!("-discovery={}", service.url(0)));
        cluster.members.iter_mut().for_each(Member::start);
        cluster.wait_until_formed();
        cluster.members.iter_mut().for_each(Member::kill);
        cluster.members[0].add_argument("-force-new-cluster");
        cluster.members[0].start();
        cluster.wait_for_size(0, 1);
        for argument in [
            "-force",
            "-discovery=",
            &format!("-peers={}", cluster.members[0].peer),
        ] {
            cluster.members[1].add_argument(argument);
        }
        assert_refused(&mut cluster.members[1], 78, "has not proved");
        assert!(!cluster.directory().join("m1.etcd/aside-1").exists());
        cluster.members[1].remove_argument("-discovery=");
        cluster.members[1].start();
        cluster.wait_until_formed();
    });
}
