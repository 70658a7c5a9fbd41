//! `etcdctl v3`. `tests/v3` compares its output with that of etcd's program.

use crate::cluster::Cluster;
use crate::copies::succeed;
use crate::etcdctl::at;

/// Defines `await FILE TEXT`, which waits for a text in a file.
const AWAIT: &str = r#"await() { for i in $(seq 600); do grep -qs "$2" $1 && return; sleep 0.1; done; cat $1; exit 1; }"#;

#[test]
fn keys_of_any_bytes_are_written_read_and_deleted() {
    let cluster = Cluster::start(1);
    let output = succeed(
        &cluster,
        r#"printf 'a\0\377' | ctl v3 put "$(printf '/k/\376')"; ctl v3 put /k/a 1; ctl v3 put /k/a --prev-kv -- -2
           ctl v3 get --prefix /k/ --hex --order descend --limit 1
           ctl v3 get /k/a --rev 3 --print-value-only
           ctl v3 get '' --prefix --count-only -w fields | tail -n 1
           ctl v3 del /k/a /k/b --prev-kv; ctl v3 compaction 5"#,
    );
    let expected = "OK\nOK\nOK\n/k/a\n1\n\\x2f\\x6b\\x2f\\xfe\n\\x61\\x00\\xff\n1\n\"Count\" : 2\n1\n/k/a\n-2\n\
                    compacted revision 5\n";
    assert_eq!(output, expected);
    let member = cluster.members[0].client;
    for command in ["get", "watch"] {
        at(
            member,
            &format!("v3 {command} /k/a --rev 2"),
            4,
            "has been compacted",
        );
    }
    at(member, "-o json v3 get /k/a --rev 9", 4, r#""exitCode":4"#);
}

#[test]
fn a_flag_without_effect_is_refused() {
    for (line, fault) in [
        ("get a -w table", "table"),
        ("get a --hex -w json", "--hex"),
        ("get a --count-only", "--write-out=fields"),
        ("get a --print-value-only -w json", "--write-out=simple"),
        ("get a b --prefix", "--prefix"),
        ("get a --limit -1", "--limit"),
        ("del a --range", "RANGE_END"),
        ("put a b --ignore-value", "--ignore-value"),
        ("put a b --lease xyz", "hexadecimal"),
        ("watch a --progress-notify", "--progress-notify"),
        ("watch a b c", "too many arguments"),
    ] {
        at("unix:///nonexistent", &format!("v3 {line}"), 1, fault);
    }
    at("unix:///nonexistent", "v3 get a", 4, "not reachable");
}

#[test]
fn a_lease_is_kept_alive_and_a_watch_sees_its_end() {
    let cluster = Cluster::start(1);
    let script = format!(
        r#"{AWAIT}
           id=$(ctl v3 lease grant 6 | cut -d' ' -f2); ctl v3 put /a 1 --lease $id
           ctl v3 lease keep-alive $id --total-timeout 1 >renewals &
           ctl v3 watch /a --rev 2 -- sh -c 'test $ETCD_WATCH_EVENT_TYPE = \"PUT\"' >events 2>&1 &
           until test $(grep -sc keepalived renewals) -gt 1 2>/dev/null; do sleep 0.1; done
           ctl v3 lease list | grep -c $id; ctl v3 lease timetolive $id --keys | cut -d, -f3
           ctl v3 lease revoke $id >/dev/null; await renewals 'expired or revoked'; await events Error; cat events"#
    );
    assert_eq!(
        succeed(&cluster, &script),
        "OK\n1\n attached keys([/a])\nPUT\n/a\n1\nDELETE\n/a\n\nError:  sh: exit status: 1\n"
    );
}

#[test]
fn only_a_terminal_gets_escapes() {
    let cluster = Cluster::start(1);
    let member = cluster.members[0].client;
    succeed(&cluster, r"printf '\033\377' | ctl v3 put /new/a");

    let command = format!(
        "{} -C {member} v3 get /new/a",
        env!("CARGO_BIN_EXE_etcdctl")
    );
    let shown = succeed(
        &cluster,
        &format!("script -qc '{command}' /dev/null </dev/null"),
    );
    assert!(shown.contains(r"\x1b\xff"), "{shown}");
    let piped = succeed(&cluster, &command);
    assert!(!piped.contains(r"\x1b\xff"), "{piped}");
}
