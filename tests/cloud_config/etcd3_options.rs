//! The options of etcd 3 in `coreos.etcd`.

use std::fs;
use std::process::Output;

use oxetcd_system::config::help::list_etcd3_outcomes;
use oxetcd_testing::process::isolated;

use crate::case::Host;
use crate::command_line::{case, run, stderr_of};
use crate::edits::{read, write};
use crate::systemd;
use crate::waiting::DROP_IN;

/// The options of one document for all members of a cluster.
const MEMBER: &str = "name: $hostname, listen-peer-urls: 'http://$private_ipv4:2380', \
    initial-advertise-peer-urls: 'http://$private_ipv4:2380', \
    initial-cluster: ['a=http://10.0.0.1:2380', 'b=http://10.0.0.2:2380'], initial-cluster-token: shop, \
    auto-compaction-retention: 1h, max-txn-ops: 1024, enable-v2: yes";

const HTTPS: &str = "listen-client-urls: 'https://10.0.0.1:2379'";

/// Returns whether `--validate` accepts a document with these options and further lines, and its findings.
fn validate(options: &str, more: &str) -> (bool, String) {
    let text = format!("#cloud-config\ncoreos: {{etcd: {{{options}}}}}\n{more}");
    let output = run(&Host::new(&case("")), &text, &["--validate"]);
    let findings = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.success(), findings)
}

/// Boots a host with these options. Returns that run, and the daemon's for the variables in the drop-in.
fn boot(host: &Host, options: &str) -> (Output, Output) {
    let text = format!("#cloud-config\ncoreos: {{etcd: {{{options}}}}}\n");
    write(host, "/var/lib/cloud/instance/user-data.txt", &text);
    let applied = host.run(&case(""), &[], &["--wait", "--from-cloud-init"]);
    assert!(applied.status.success(), "{options}: {applied:?}");

    let daemon = isolated(env!("CARGO_BIN_EXE_etcd"))
        .arg("-print-config")
        .env("ETCD_DATA_DIR", host.path("/empty"))
        .envs(systemd::environment(&read(host, DROP_IN)))
        .output();
    (applied, daemon.expect("the daemon runs"))
}

#[test]
fn each_option_that_the_daemon_honours_reaches_it() {
    let outcomes = list_etcd3_outcomes().into_iter();
    let honoured = outcomes.filter(|(_, outcome, _)| *outcome == "honoured");
    let names = Vec::from_iter(honoured.flat_map(|(names, ..)| names));
    assert!(names.len() > 50);

    for name in names {
        let host = Host::new(&case(""));
        let text = format!("#cloud-config\ncoreos: {{etcd: {{{name}: 1}}}}\n");
        let output = run(&host, &text, &[]);

        // The daemon reads this one variable in both spellings.
        let variable = name.to_uppercase().replace('-', "_");
        let variable = variable.replace("SNAPSHOT_COUNT", "SNAPSHOTCOUNT");
        let drop_in = fs::read_to_string(host.path(DROP_IN)).unwrap_or_default();
        assert!(
            drop_in.contains(&format!("\"ETCD_{variable}=")),
            "{name}: {output:?}"
        );
    }
}

#[test]
fn validation_accepts_what_the_daemon_accepts() {
    let credentials = "write_files: [{path: /etc/credstore/etcd.cert, content: a}, {path: /etc/credstore/etcd.key, content: b}]";
    for (options, more) in [
        (
            format!("{MEMBER}, listen-client-urls: 'http://127.0.0.1:2379'"),
            "",
        ),
        (format!("{MEMBER}, initial-cluster-state: existing"), ""),
        (
            format!(
                "{HTTPS}, cert-file: /etc/ssl/a, key-file: /etc/ssl/b, tls-min-version: TLS1.3"
            ),
            "",
        ),
        (format!("{HTTPS}, auto-tls: true"), ""),
        (HTTPS.to_owned(), credentials),
    ] {
        let (is_valid, findings) = validate(&options, more);
        assert!(is_valid, "{options}: {findings}");
    }
}

#[test]
fn validation_refuses_what_the_daemon_refuses() {
    for (option, cause) in [
        (HTTPS, "ETCD_LISTEN_CLIENT_URLS"),
        (
            "listen-client-urls: '10.0.0.1:2379'",
            "ETCD_LISTEN_CLIENT_URLS",
        ),
        (
            "initial-cluster-state: exsting",
            "ETCD_INITIAL_CLUSTER_STATE",
        ),
        ("tls-min-version: TLS9", "ETCD_TLS_MIN_VERSION"),
        ("discovery-srv: example.com", "ETCD_DISCOVERY_SRV"),
    ] {
        let (is_valid, findings) = validate(&format!("{MEMBER}, {option}"), "");
        let expected = format!("etcd will not start: {cause}");
        assert!(
            !is_valid && findings.contains(&expected),
            "{option}: {findings}"
        );
    }
}

#[test]
fn validation_prints_the_error_of_the_daemon() {
    for options in [
        "tls: managed, cert-file: /a, key-file: /b",
        "tls: managed, listen-client-urls: 'http://127.0.0.1:2379'",
        "roles-file: /etc/roles",
        "v3-addr: '127.0.0.1:7001'",
        "initial-cluster: 'a=http://10.0.0.1:2380', discovery: 'http://10.0.0.9/v2/keys/a'",
        "client-cert-auth: ture",
        "enable-v2: maybe",
    ] {
        let (_, daemon) = boot(&Host::new(&case("")), options);
        assert!(!daemon.status.success(), "{options}");

        let error = stderr_of(&daemon).replacen("etcd: ", "etcd will not start: ", 1);
        let (is_valid, findings) = validate(options, "");
        assert!(!is_valid && findings.contains(&error), "{error}{findings}");
    }
}

/// Release 0.9.0 warned of these keys, left them out, and started the member.
#[test]
fn a_member_boots_without_an_invalid_option_that_was_unknown() {
    let options = "name: a, tls: managed, max-txn-ops: many, listen-client-http-urls: 'http://127.0.0.1:2381', \
        auto-compaction-retention: 7h";
    let host = Host::new(&case(""));
    let (_, daemon) = boot(&host, options);
    assert!(!daemon.status.success(), "a new host leaves nothing out");

    write(&host, "/var/lib/etcd/member", "");
    let (applied, daemon) = boot(&host, options);
    assert!(daemon.status.success(), "{daemon:?}");
    assert!(String::from_utf8_lossy(&daemon.stdout).contains("7h"));
    assert!(stderr_of(&applied).contains("ETCD_MAX_TXN_OPS is left out"));

    let (_, daemon) = boot(&host, "name: a, tls-min-version: TLS9");
    assert!(
        !daemon.status.success(),
        "a security option is never left out"
    );
}

#[test]
fn a_password_never_reaches_the_drop_in() {
    for option in ["discovery-password: s3cret", "discovery-user: 'a:s3cret'"] {
        let host = Host::new(&case(""));
        let (applied, daemon) = boot(&host, &format!("name: a, {option}"));
        assert!(daemon.status.success(), "{daemon:?}");

        let log = stderr_of(&applied);
        assert!(
            log.contains("is a password") && !log.contains("s3cret"),
            "{log}"
        );
        assert!(!read(&host, DROP_IN).contains("s3cret"));
    }
}

#[test]
fn an_option_for_a_single_start_fails_validation() {
    let (is_valid, findings) = validate("force-new-cluster: yes", "");
    assert!(!is_valid && findings.contains("single start"), "{findings}");
    assert!(validate("force-new-cluster: 'false', debug: 'true'", "").0);
}
