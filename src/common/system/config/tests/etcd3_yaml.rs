//! The YAML file of etcd 3, and the options that it replaces.

use std::path::Path;

use super::etcd3::{CLUSTER, URLS, read};
use crate::config::{TlsVersion, Verbosity};

#[test]
fn the_yaml_file_replaces_the_flags_and_variables_of_etcd() {
    let text = "name: from-file\nheartbeat-interval: 250\nsnapshot-count: 0\ndebug: no\ncipher-suites:\n- TLS_AES_128_GCM_SHA256\n\
                socket-options: {reuse-port: true}\nlisten-peer-urls: 'https://10.0.0.1:2380'\n\
                client-transport-security:\npeer-transport-security: {cert-file: c, key-file: k, trusted-ca-file: ca, allowed-cn: [a, b]}\n";
    let files = [
        ("y", text),
        (
            "conf",
            "ETCD_CONFIG_FILE=none\nETCD_CORS=*\nconsole = 'edit'\n",
        ),
    ];
    for way in [
        "ETCD_CONFIG_FILE=DIR/y",
        "DAEMON_ARGS=--config-file+\"DIR/y\"",
        "--config-file=DIR/y",
    ] {
        let line = format!(
            "ETCD_DATA_DIR=/elsewhere ETCD_ENABLE_V2=true {way} --name=flag -max-connections=7"
        );
        let (config, notes) = read(&line, &files).expect(way);
        assert_eq!(
            (config.name.as_str(), config.data_dir.to_str()),
            ("from-file", Some("from-file.etcd"))
        );
        assert!(
            config.cors.is_empty() && !config.etcd3.has_v2 && config.verbosity == Verbosity::Normal
        );
        assert_eq!(
            (config.client_limits.connections, config.console),
            (7, crate::config::Console::Edit)
        );
        assert_eq!(
            config.peer_tls.and_then(|files| files.ca),
            Some("ca".into())
        );
        let policy = config.etcd3.peer_tls;
        assert_eq!(
            (policy.allowed_common_names.len(), policy.only_version),
            (2, Some(TlsVersion::V13))
        );
        assert!(
            notes.contains("-name, ETCD_DATA_DIR, ETCD_ENABLE_V2, "),
            "{notes}"
        );
    }
    for (before, text, wanted) in [
        ("ETCD_CLIENT_CERT_AUTH=true", "", "asks for protection"),
        (
            "",
            "name: n\ncert-file: c",
            "y:2: cert-file: \"c\" asks for protection",
        ),
        (
            "",
            "client-transport-securty:\n  cert-file: c",
            "security option",
        ),
        ("", "name: [", "y:2:"),
        ("", "ETCD_NAME=n", "expected YAML"),
        ("", "name: {a: b}", "y:1:1: name is neither"),
        ("", "name: a\n---\nname: b", "more than one"),
        (
            "",
            "name: n\nelection-timeout: soon",
            "y:2: election-timeout: \"soon\"",
        ),
    ] {
        let error = read(&format!("{before} --config-file=DIR/y"), &[("y", text)]).expect_err(text);
        assert!(error.contains(wanted), "{text}: {error}");
    }
    let error = read("", &[("conf", "name: n\n")]).expect_err("not TOML");
    assert!(error.contains("name it with -config-file"), "{error}");
}

#[test]
fn the_mistakes_of_popular_guides_are_accepted_where_nothing_is_lost() {
    let section = "peer-transport-security:\n  cert-file: c\n  key-file: k\n  ca-file: ca\n  peer-client-cert-auth: true\n";
    let read_yaml = |text: &str| read("--config-file=DIR/y", &[("y", text)]);
    let (config, _) = read_yaml(&format!(
        "{section}  trusted-ca-file: ca\nauto-tls: true\nhearbeat-interval: 1"
    ))
    .expect("valid");
    assert!(
        config.peer_tls.is_some_and(|files| files.ca.is_some()) && config.misspelled.is_empty()
    );
    assert!(
        read_yaml(section)
            .expect_err("no CA")
            .contains("ca-file: \"ca\" asks for protection")
    );

    let typo = "ETCD_SNAPSHOT_COUNTER=5";
    let count = |line: &str| read(line, &[]).expect(line).0.misspelled.len();
    assert_eq!([count(typo), count(&format!("{typo} {URLS}"))], [1, 0]);

    let of_rhel = "[member]\nETCD_DATA_DIR=/srv/etcd\nETCD_LISTEN_CLIENT_URLS=http://10.0.0.1:1\n[proxy]\nETCDCTL_CACERT=/ca\n";
    let (config, _) = read("ETCD_DATA_DIR=/var/lib/etcd", &[("conf", of_rhel)]).expect("valid");
    let is_in_use = crate::config::data_dir::is_claimed(Path::new("/var/lib/etcd"));
    assert_eq!(config.data_dir == Path::new("/srv/etcd"), !is_in_use);
}

#[test]
fn an_option_that_the_yaml_file_replaces_never_lets_a_cluster_be_founded() {
    let own_list = "initial-cluster: n=http://localhost:2380\ninitial-cluster-state: new";
    for (option, text, count) in [
        ("ETCD_INITIAL_CLUSTER_STATE=existing", "", 1),
        ("--initial-cluster-state=existing", "", 1),
        (CLUSTER, "", 1),
        ("ETCD_DISCOVERY_SRV=example", "", 1),
        ("ETCD_DISCOVERY=http://10.0.0.9:1/t", "", 1),
        ("ETCD_PROXY=on", own_list, 1),
        ("ETCD_PROXY=off ETCD_INITIAL_CLUSTER_STATE=new", "", 0),
        ("--initial-cluster=n=http://localhost:2380", "", 0),
        (CLUSTER, own_list, 0),
        ("--initial-cluster-state=existing", own_list, 0),
    ] {
        let (line, text) = (
            format!("{option} --config-file=DIR/y"),
            format!("name: n\n{text}"),
        );
        let (config, _) = read(&line, &[("y", &text)]).expect(option);
        assert_eq!(config.misspelled.len(), count, "{option} {text}");
    }
}

#[test]
fn a_weaker_value_in_the_yaml_file_does_not_replace_protection() {
    let section =
        "client-transport-security:\n  cert-file: c\n  key-file: k\n  client-cert-auth: false";
    let with_ca = format!("{section}\n  trusted-ca-file: ca");
    let crl = |name| format!("{with_ca}\nclient-crl-file: {name}");
    for (option, weaker, enough) in [
        ("--client-cert-auth", section, with_ca.as_str()),
        (
            "--tls-min-version=TLS1.3",
            "tls-min-version: TLS1.2",
            "tls-min-version: TLS1.3",
        ),
        (
            "--host-whitelist=a,b",
            "host-whitelist: '*'",
            "host-whitelist: a",
        ),
        (
            "--host-whitelist=a,b",
            "host-whitelist: a,c",
            "host-whitelist: [b, a]",
        ),
        ("--client-crl-file=new", &crl("old"), &crl("new")),
    ] {
        let line = format!("{option} --config-file=DIR/y");
        let error = read(&line, &[("y", weaker)]).expect_err(weaker);
        assert!(error.contains("asks for protection"), "{error}");
        read(&line, &[("y", enough)]).expect(enough);
    }
}
