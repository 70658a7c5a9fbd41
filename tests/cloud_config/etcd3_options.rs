//! The options of etcd 3 in `coreos.etcd`.

use std::fs;

use oxetcd_system::config::help::list_etcd3_outcomes;

use crate::case::Host;
use crate::command_line::{case, run};

const DROP_IN: &str = "/run/systemd/system/etcd.service.d/20-cloudinit.conf";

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
fn a_password_never_reaches_the_drop_in() {
    let (is_valid, findings) = validate("discovery-password: s3cret", "");
    assert!(
        !is_valid && findings.contains("error") && !findings.contains("s3cret"),
        "{findings}"
    );
}
