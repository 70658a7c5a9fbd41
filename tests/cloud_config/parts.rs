//! User-data of several parts, of which cloud-init by default keeps only the last `coreos`.

use std::process::Output;

use base64::prelude::{BASE64_STANDARD, Engine};
use oxetcd_testing::process::isolated;

use crate::case::Host;
use crate::command_line::{case, stderr_of};
use crate::edits::{read, write};
use crate::waiting::DROP_IN;

const OPTIONS: &str =
    "#cloud-config\n---\ncoreos:\n  etcd:\n    name: a\n    peers: [10.0.0.1:7001]\n";
const HOOKS: &str = "#cloud-config\ncoreos:\n  hooks: [{name: a, key: /a, command: 'true'}]\n";
const DOCUMENT: &str = "/etc/credstore/etcd.cloud-config";
const HOOK: &str = "/etc/etcd/hooks.d/a.yaml";

/// Returns a message as Terraform makes it.
fn to_mime(parts: &[&str], is_base64: bool) -> String {
    let mut text = String::from(
        "Content-Type: multipart/mixed; boundary=\"MIMEBOUNDARY\"\nMIME-Version: 1.0\r\n\r\n",
    );
    for part in parts {
        let (encoding, body) = if is_base64 {
            ("base64", BASE64_STANDARD.encode(part))
        } else {
            ("7bit", String::from(*part))
        };
        text += &format!(
            "--MIMEBOUNDARY\r\nContent-Transfer-Encoding: {encoding}\r\nContent-Type: text/cloud-config\r\n\r\n{body}\r\n"
        );
    }
    text + "--MIMEBOUNDARY--\r\n"
}

fn to_item(document: &str) -> serde_json::Value {
    serde_json::json!({"path": DOCUMENT, "permissions": "0600", "content": document})
}

fn embed(documents: &[&str]) -> String {
    let items = serde_json::Value::from_iter(documents.iter().copied().map(to_item));
    format!("#cloud-config\nwrite_files: {items}\n")
}

/// Returns a host with the files that cloud-init leaves.
fn new_host(user_data: &str, merged: &str) -> Host {
    let host = Host::new(&case(""));
    write(&host, "/var/lib/cloud/instance/user-data.txt", user_data);
    write(&host, "/var/lib/cloud/instance/cloud-config.txt", merged);
    host
}

fn boot(host: &Host) -> Output {
    let mut program = isolated(env!("CARGO_BIN_EXE_etcd-cloudinit"));
    program.args([
        "--from-systemd-credentials",
        "--sections=coreos",
        "--wait",
        "--root",
    ]);
    program.arg(host.path("/"));
    program.env("CREDENTIALS_DIRECTORY", host.path("/etc/credstore"));
    program.output().expect("the program runs")
}

#[test]
fn a_new_host_does_not_start_without_the_options_of_a_dropped_part() {
    let renaming = "#cloud-config\ncoreos: {etcd: {name: b}}\n";
    let invalid = format!("{OPTIONS}  - [\n");

    let included = new_host("#include\nfile:///a\nfile:///b\n", HOOKS);
    write(
        &included,
        "/var/lib/cloud/instance/user-data.txt.i",
        &to_mime(&[OPTIONS, HOOKS], false),
    );
    let appended = new_host(
        &to_mime(&[&embed(&[OPTIONS]), &embed(&[HOOKS])], false),
        &embed(&[OPTIONS, HOOKS]),
    );
    write(&appended, DOCUMENT, HOOKS);
    let mixed = new_host(
        &to_mime(&[OPTIONS, &embed(&[HOOKS])], false),
        &(embed(&[HOOKS]) + "coreos: {etcd: {name: a, peers: [10.0.0.1:7001]}}"),
    );
    write(&mixed, DOCUMENT, HOOKS);

    for host in [
        new_host(&to_mime(&[OPTIONS, HOOKS], false), HOOKS),
        new_host(&to_mime(&[OPTIONS, HOOKS], true), HOOKS),
        new_host(&to_mime(&[OPTIONS, renaming], false), renaming),
        new_host(&to_mime(&[&invalid], true), ""),
        included,
        appended,
        mixed,
    ] {
        let output = boot(&host);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(
            stderr_of(&output).contains("coreos.etcd, which cloud-init has dropped"),
            "{output:?}"
        );
        assert!(!host.path(DROP_IN).exists() && !host.path(HOOK).exists());
    }
}

#[test]
fn a_host_that_has_run_without_those_options_starts_again() {
    let host = new_host(&to_mime(&[OPTIONS, HOOKS], false), HOOKS);
    write(&host, "/var/lib/etcd/member", "");
    assert_eq!(boot(&host).status.code(), Some(3));
    assert!(host.path(HOOK).exists());
}

#[test]
fn a_member_does_not_start_with_changed_user_data_that_drops_its_options() {
    let host = new_host(OPTIONS, OPTIONS);
    assert!(boot(&host).status.success());
    write(&host, "/var/lib/etcd/member", "");

    write(
        &host,
        "/var/lib/cloud/instance/user-data.txt",
        &to_mime(&[OPTIONS, HOOKS], false),
    );
    write(&host, "/var/lib/cloud/instance/cloud-config.txt", HOOKS);
    assert_eq!(boot(&host).status.code(), Some(1));
}

#[test]
fn only_a_dropped_setting_is_reported() {
    let both = format!("{OPTIONS}  hooks: [{{name: a, key: /a, command: 'true'}}]\n");
    for (parts, merged, status) in [
        ([OPTIONS, HOOKS], &*both, 0),
        ([HOOKS, OPTIONS], OPTIONS, 3),
    ] {
        let host = new_host(&to_mime(&parts, false), merged);
        let output = boot(&host);
        assert_eq!(output.status.code(), Some(status), "{output:?}");
        assert_eq!(stderr_of(&output).contains("coreos.hooks"), status == 3);
        assert!(read(&host, DROP_IN).contains("ETCD_PEERS"));
    }
}
