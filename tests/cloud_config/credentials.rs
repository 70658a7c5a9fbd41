//! `secret`, `join-token` and `coreos.etcd-roles`.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use oxetcd_testing::process::isolated;

use crate::case::Host;
use crate::command_line::{case, run, stderr_of};

const SECRET: &str = "/etc/credstore/etcd.peer-secret";
const DROP_IN: &str = "/run/systemd/system/etcd.service.d/20-cloudinit.conf";

pub fn etcdctl(arguments: &[&str]) -> String {
    let output = isolated(env!("CARGO_BIN_EXE_etcdctl"))
        .args(arguments)
        .output();
    String::from_utf8_lossy(&output.expect("it runs").stdout)
        .trim()
        .to_owned()
}

/// Applies the section `coreos`, checks that only root can read `secret`, and returns the findings.
fn apply(host: &Host, coreos: &str, secret: &str) -> String {
    let output = run(host, &format!("#cloud-config\ncoreos: {{{coreos}}}\n"), &[]);
    let findings = stderr_of(&output);
    assert!(output.status.success(), "{findings}");
    let drop_in = fs::read_to_string(host.path(DROP_IN)).expect("a drop-in");
    for public in [
        &findings,
        &drop_in,
        &*String::from_utf8_lossy(&output.stdout),
    ] {
        assert!(!public.contains(secret), "{public}");
    }
    for file in fs::read_dir(host.path("/etc/credstore"))
        .expect("a store")
        .flatten()
    {
        assert_eq!(
            file.metadata().expect("a file").permissions().mode() & 0o777,
            0o600
        );
    }
    findings
}

#[test]
fn a_secret_goes_to_the_store_and_a_reboot_keeps_its_replacement() {
    let host = Host::new(&case(""));
    let read = |path: &str| fs::read_to_string(host.path(path)).expect("a file");
    let [old, new] = [(); 2].map(|()| etcdctl(&["secret", "new"]));
    let member = |secret: &str| {
        format!(
            "etcd: {{peers: [10.0.0.1:7001], tls: managed, secret: {secret}}}, etcd-roles: {{web-1: {{write: ['/a/${{host}}/*']}}}}"
        )
    };
    assert_eq!(apply(&host, &member(&old), &old), "");
    assert_eq!(read(SECRET), format!("{old}\n"));
    assert!(read(DROP_IN).contains("ETCD_TLS=managed"));
    let roles: serde_json::Value =
        serde_json::from_str(&read("/etc/credstore/etcd.roles")).expect("JSON");
    assert_eq!(
        roles,
        serde_json::json!({"web-1": {"read": ["/a/${host}/*"], "write": ["/a/${host}/*"]}})
    );

    fs::write(host.path(SECRET), &new).expect("replaced");
    apply(&host, &member(&old), &old);
    assert_eq!(read(SECRET), new);
    apply(&host, &member(&format!("[{new}, {old}]")), &new);
    assert_eq!(read(SECRET), format!("{new}\n{old}\n"));
    fs::remove_file(host.path(SECRET)).expect("removed");
    apply(&host, &member(&format!("[{new}, {old}]")), &new);
    assert_eq!(read(SECRET), format!("{new}\n{old}\n"));
}

#[test]
fn a_secret_on_a_worker_or_one_that_is_not_random_is_an_error() {
    let (secret, patterned) = (etcdctl(&["secret", "new"]), "ab".repeat(32));
    for (options, expected, is_written) in [
        (
            format!("proxy: on, join-token: x, secret: {secret}"),
            "is only for members",
            false,
        ),
        (
            format!("tls: managed, secret: {patterned}"),
            "will not start: coreos.etcd.secret is not random",
            true,
        ),
    ] {
        let host = Host::new(&case(""));
        let text = format!("#cloud-config\ncoreos: {{etcd: {{{options}}}}}\n");
        let findings = stderr_of(&run(&host, &text, &[]));
        assert!(findings.contains(expected), "{findings}");
        assert_eq!(host.path(SECRET).exists(), is_written);
    }
}

#[test]
fn a_truncated_token_is_reported_and_left_for_etcd_to_refuse() {
    let host = Host::new(&case(""));
    let file = host.path("/tmp/secret");
    fs::write(&file, etcdctl(&["secret", "new"])).expect("a file");
    let token = etcdctl(&[
        "token",
        "new",
        "--role",
        "web",
        "--secret-file",
        &file.to_string_lossy(),
    ]);
    for (text, is_valid) in [(&token[..], true), (&token[..100], false)] {
        let worker = format!("etcd: {{proxy: on, peers: [10.0.0.1:7001], join-token: {text}}}");
        let findings = apply(&host, &worker, &token[30..90]);
        assert_eq!(
            findings.contains("truncated or damaged"),
            !is_valid,
            "{findings}"
        );
        let stored = fs::read_to_string(host.path("/etc/credstore/etcd.join-token"));
        assert_eq!(stored.expect("a file"), format!("{text}\n"));
    }
}

#[test]
fn a_credential_that_leaves_the_document_leaves_the_host() {
    let host = Host::new(&case(""));
    let [secret, other] = [(); 2].map(|()| etcdctl(&["secret", "new"]));
    let member =
        format!("etcd: {{tls: managed, secret: {secret}}}, etcd-roles: {{web: {{read: [/a]}}}}");
    let worker = "etcd: {proxy: on, peers: [10.0.0.1:7001]}";
    let find = || [SECRET, "/etc/credstore/etcd.roles"].map(|path| host.path(path).exists());
    for (coreos, expected) in [
        (&member[..], [true, true]),
        ("units: []", [true, true]),
        ("etcd: {tls: managed}", [true, false]),
        (&member, [true, true]),
        (worker, [false, false]),
        (&member, [true, true]),
    ] {
        let findings = apply(&host, coreos, &secret);
        if coreos == "etcd: {tls: managed}" {
            assert!(findings.contains("note: tls: managed needs secret"));
        } else {
            assert_eq!(findings, "");
        }
        assert_eq!(find(), expected, "{coreos}");
    }
    fs::write(host.path(SECRET), other).expect("replaced");
    assert!(apply(&host, worker, &secret).contains("was changed on this host"));
    assert_eq!(find(), [true, false]);
}

#[test]
fn a_secret_in_place_of_its_file_rejects_the_document_and_is_not_quoted() {
    let secret = etcdctl(&["secret", "new"]);
    for option in [
        format!("peer-secret-file: {secret}"),
        format!("join-token-file: oxetcd1.0123456789abcdef.{secret}"),
    ] {
        let host = Host::new(&case(""));
        let output = run(
            &host,
            &format!("#cloud-config\ncoreos: {{etcd: {{{option}}}}}\n"),
            &[],
        );
        let findings = stderr_of(&output);
        assert!(
            findings.contains("all users could read") && !findings.contains(&secret),
            "{findings}"
        );
        assert!(!output.status.success() && !host.path(DROP_IN).exists());
    }
}

#[test]
fn roles_that_cannot_be_applied_whole_reject_the_document() {
    for roles in [
        "[web]",
        "{web: {read: /a}}",
        "{web: {reed: [/a]}}",
        "{root: {read: [/a]}}",
    ] {
        let text =
            format!("#cloud-config\ncoreos: {{etcd: {{tls: managed}}, etcd-roles: {roles}}}\n");
        let output = run(&Host::new(&case("")), &text, &[]);
        assert_eq!(output.status.code(), Some(1), "{roles}");
    }
}
