//! IPv6 and inherited sockets, each in a network namespace of its own.

use oxetcd_testing::process::isolated;

use crate::user_files::{ETCD, ETCDCTL, run};

/// `reach ADDRESS OPTION...` waits until a write succeeds there.
const SETUP: &str = r#"
ip link set lo up
trap 'kill $(jobs -p); wait' EXIT
reach() { for _ in $(seq 200); do $ctl --no-sync -C "$@" set /a 1 2>err && return; sleep 0.1; done; cat err; false; }
"#;

/// Runs a script that must succeed, and returns its output.
pub fn run_in_namespace(script: &str) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    let (status, text) = run(isolated("unshare")
        .args(["--net", "bash", "-ec", &format!("{SETUP}{script}")])
        .envs([("daemon", ETCD), ("ctl", ETCDCTL)])
        .current_dir(&directory));
    assert_eq!(status, 0, "{script}: {text}");
    text
}

#[test]
#[ignore = "needs root and iproute2"]
fn wildcards_serve_both_families() {
    for options in [
        "-addr 10.0.0.1:4001",
        "-addr '[::1]:4001' -bind-addr 0.0.0.0",
        "-bind-addr '[::],0.0.0.0'",
    ] {
        for v6_only in [0, 1] {
            run_in_namespace(&format!(
                "echo {v6_only} >/proc/sys/net/ipv6/bindv6only; $daemon {options} & reach 127.0.0.1; reach '[::1]'"
            ));
        }
    }
}

#[test]
#[ignore = "needs root and iproute2"]
fn members_form_a_cluster_on_link_local_addresses() {
    run_in_namespace(
        "ip address add fe80::1/64 dev lo nodad; a='[fe80::1%lo]'; set -f
         $ctl tls init . --hosts n=fe80::1; tls='-cert-file n/etcd.cert -key-file n/etcd.key -ca-file ca.crt'
         $daemon -name a -addr $a:4001 -bind-addr $a -peer-addr $a:7001 -peer-open-join & reach $a
         $daemon -name b -addr $a:4002 -peer-addr $a:7002 -peers $a:7001 -peer-open-join $tls &
         reach 'https://[fe80::1%25lo]:4002' $tls",
    );
}

#[test]
#[ignore = "needs root, iproute2 and systemd-socket-activate"]
fn an_inherited_socket_beyond_loopback_is_a_warning() {
    for (listen, warns) in [("4001", true), ("127.0.0.1:4001", false)] {
        let log = run_in_namespace(&format!(
            "systemd-socket-activate -l {listen} --fdname client $daemon & reach 127.0.0.1"
        ));
        assert_eq!(
            log.contains("where other hosts can connect"),
            warns,
            "{log}"
        );
    }
}
