//! `--wait`, with which the packaged unit outlasts a late address.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use oxetcd_testing::process::isolated;

use crate::case::Host;
use crate::command_line::{case, in_a_namespace, stderr_of};
use crate::edits::{apply, read, write};

const USER_DATA: &str = "/var/lib/cloud/instance/user-data.txt";
pub const DROP_IN: &str = "/run/systemd/system/etcd.service.d/20-cloudinit.conf";
const NEEDS_ADDRESS: &str = "coreos: {etcd: {addr: '$private_ipv4:4001'}}";

/// Runs the unit's command, calls `react` with the first line of its log, and returns its exit status.
fn boot(host: &Host, document: &str, react: impl FnOnce(&str)) -> Option<i32> {
    write(host, USER_DATA, &format!("#cloud-config\n{document}"));
    let mut child = isolated("timeout")
        .args(["60", env!("CARGO_BIN_EXE_etcd-cloudinit")])
        .args(["--wait", "--from-cloud-init", "--sections=coreos", "--root"])
        .arg(host.path("/"))
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program runs");

    let mut log = BufReader::new(child.stderr.take().expect("a pipe")).lines();
    react(&log.next().expect("a line").expect("text"));
    child.wait().expect("the program ends").code()
}

#[test]
fn the_document_is_applied_when_the_host_has_what_it_needs() {
    let credential =
        "write_files: [{path: /etc/credstore/etcd.ca, defer: true}]\ncoreos: {etcd: {name: a}}";
    let key =
        "write_files: [{path: /k, defer: true}]\ncoreos: {etcd: {cert-file: /k, key-file: /k}}";
    for (document, need, path, text, option) in [
        (
            NEEDS_ADDRESS,
            "$private_ipv4",
            "/etc/environment",
            "COREOS_PRIVATE_IPV4=10.0.0.5",
            "ADDR=10.0.0.5:4001",
        ),
        (
            "coreos: {etcd: {name: $hostname}}",
            "$hostname",
            "/etc/hostname",
            "late",
            "NAME=late",
        ),
        (
            credential,
            "etcd.ca",
            "/etc/credstore/etcd.ca",
            "a",
            "NAME=a",
        ),
        (key, "write /k", "/k", "a", "KEY_FILE=/k"),
    ] {
        let host = Host::new(&case(""));
        write(&host, "/etc/hostname", "localhost");
        let status = boot(&host, document, |line| {
            assert!(
                line.contains("waiting for ") && line.contains(need),
                "{line}"
            );
            assert!(!host.path(DROP_IN).exists());
            write(&host, path, text);
        });

        assert_eq!(status, Some(0));
        assert!(read(&host, DROP_IN).contains(option));
    }
}

#[test]
fn an_invalid_document_is_refused_at_once() {
    let document = "runcmd: [echo $public_ipv4]\ncoreos: {etcd: {discovry: a}}";
    let status = boot(&Host::new(&case("")), document, |line| {
        assert!(line.contains("discovry"), "{line}")
    });
    assert_eq!(status, Some(1));
}

#[test]
fn a_run_by_hand_ends_the_wait() {
    // A run by hand finds the addresses of the machine that runs this test. Hardly any machine has all four kinds.
    let document = "coreos: {etcd: {addr: '$private_ipv4:4001'}, \
                    fleet: {metadata: 'a=$public_ipv4,b=$private_ipv6,c=$public_ipv6'}}";
    let host = Host::new(&case(""));
    let status = boot(&host, document, |_| {
        apply(&host, "#cloud-config\ncoreos: {etcd: {name: manual}}");
    });
    assert_eq!(status, Some(0));

    // A configured host does not wait again.
    assert_eq!(boot(&host, document, |_| {}), Some(1));
    assert!(read(&host, DROP_IN).contains("NAME=manual"));
}

#[test]
fn an_invalid_document_does_not_wait_for_its_address() {
    let document = "coreos: {etcd: {addr: '$public_ipv4:4001', name: $hostname, discovry: x}}";
    assert_eq!(boot(&Host::new(&case("")), document, |_| {}), Some(1));
}

/// Runs `script` in the root of a new host, in namespaces of its own. Returns the host and the log.
fn run_script(document: &str, script: &str) -> (Host, String) {
    const FUNCTIONS: &str = r#"set -e; cd "$1"; program=$2
        run() { timeout 60 "$program" --from-cloud-init --root "$PWD" "$@"; }
        begin_wait() { run --wait "$@" 2>log & timeout 30 sh -c 'until grep -qs waiting log; do sleep 0.1; done'; }
        small_disk() { cp -a var saved; mount -t tmpfs -o size=8m,mode=755 none var; cp -a saved/. var; }
        fill() { cat /dev/zero >var/filler || true; }"#;

    let host = Host::new(&case(""));
    write(&host, USER_DATA, &format!("#cloud-config\n{document}"));
    let output = in_a_namespace(&host, &format!("{FUNCTIONS}\n{script}"));
    assert!(output.status.success(), "{output:?}");
    (host, stderr_of(&output))
}

#[test]
#[ignore = "needs user and network namespaces, and ip"]
fn a_tunnel_does_not_end_the_wait() {
    let script = "ip tuntap add wg0 mode tun; ip address add 10.99.0.7 dev wg0
        run --detect-addresses --dry-run
        begin_wait --detect-addresses
        ip link add eth0 up type bridge; ip address add 10.0.0.5 dev eth0
        wait $!";
    let (host, by_hand) = run_script(NEEDS_ADDRESS, script);
    assert!(by_hand.contains("is 10.99.0.7"), "{by_hand}");
    assert!(read(&host, DROP_IN).contains("ADDR=10.0.0.5:4001"));
}

#[test]
#[ignore = "needs user and mount namespaces"]
fn empty_user_data_is_restored_only_on_a_full_disk() {
    let script = format!(
        "small_disk; run --wait
        test $(stat -c %a var/lib/etcd-cloudinit/user-data) = 600
        rm .{DROP_IN}; : >.{USER_DATA}; fill; run --wait
        mv .{DROP_IN} restored; rm var/filler; run --wait
        test ! -e var/lib/etcd-cloudinit/user-data"
    );
    let (host, _) = run_script("coreos: {etcd: {name: a}}", &script);
    assert!(read(&host, "/restored").contains("NAME=a"));
    assert!(!host.path(DROP_IN).exists());
}

#[test]
#[ignore = "needs user and mount namespaces"]
fn only_a_new_host_waits_for_space_for_its_hooks() {
    const HOOK: &str = "/etc/etcd/hooks.d/a.yaml";
    let document =
        "coreos: {etcd: {name: a}, unrelated: 1, hooks: [{name: a, key: /a, reload: a}]}";

    let member = "mkdir -p var/lib/etcd; touch var/lib/etcd/member; small_disk; fill
        run --wait || echo status $? >&2";
    let (host, log) = run_script(document, member);
    assert!(
        log.contains("status 3") && log.contains("hooks are not updated"),
        "{log}"
    );
    assert!(host.path(DROP_IN).exists() && !host.path(HOOK).exists());

    let (host, _) = run_script(
        document,
        "small_disk; fill; begin_wait; rm var/filler; wait $!",
    );
    assert!(host.path(HOOK).exists());
    assert_eq!(read(&host, "/log").matches("unrelated").count(), 1);
}
