//! `--wait`, with which the packaged unit outlasts a late address.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use oxetcd_testing::process::isolated;

use crate::case::Host;
use crate::command_line::case;
use crate::edits::{apply, read, write};

const DROP_IN: &str = "/run/systemd/system/etcd.service.d/20-cloudinit.conf";
const NEEDS_ADDRESS: &str = "coreos: {etcd: {addr: '$private_ipv4:4001'}}";

/// Runs the unit's command, calls `react` with the first line of its log, and returns its exit status.
fn boot(host: &Host, document: &str, react: impl FnOnce(&str)) -> Option<i32> {
    write(
        host,
        "/var/lib/cloud/instance/user-data.txt",
        &format!("#cloud-config\n{document}"),
    );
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
    let host = Host::new(&case(""));
    let status = boot(&host, NEEDS_ADDRESS, |_| {
        apply(&host, "#cloud-config\ncoreos: {etcd: {name: manual}}");
    });
    assert_eq!(status, Some(0));

    // A configured host does not wait again.
    assert_eq!(boot(&host, NEEDS_ADDRESS, |_| {}), Some(1));
    assert!(read(&host, DROP_IN).contains("NAME=manual"));
}
