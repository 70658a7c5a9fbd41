//! The options of etcd 3, from each source to the configuration.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::config::sources::env::Variables;
use crate::config::values::etcd3::parse_duration;
use crate::config::{Action, AutoCompaction, MemberConfig, read_action};

pub(super) const URLS: &str = "--listen-client-urls http://10.0.0.1:2379";
pub(super) const CLUSTER: &str =
    "--initial-cluster=b=http://10.0.0.2:2380,a=http://10.0.0.1:2380,a=http://127.0.0.1:2380";

/// Reads a command line whose first words may be variables. `DIR` stands for `directory`, whose file `conf` is ours.
fn read_in(directory: &Path, line: &str) -> Result<Action, String> {
    let line = line.replace("DIR/", &format!("{}/", directory.display()));
    let mut words = line.split(' ').filter(|word| !word.is_empty()).peekable();
    let mut variables = Variables::new();
    while let Some((name, value)) = words
        .next_if(|word| !word.starts_with('-'))
        .and_then(|word| word.split_once('='))
    {
        variables.insert(name.to_owned(), value.replace('+', " ").into());
    }
    let own = Some(directory.join("conf")).filter(|path| path.exists());
    let own = format!("-config={}", own.unwrap_or_default().display());
    let arguments = [own.as_str()].into_iter().chain(words).map(OsString::from);
    read_action(arguments, &variables).map_err(|error| error.to_string())
}

/// Returns the configuration and the warnings, in a directory with these files.
pub(super) fn read(line: &str, files: &[(&str, &str)]) -> Result<(MemberConfig, String), String> {
    let directory = tempfile::tempdir().expect("a directory");
    for (name, text) in files {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("created");
        fs::write(path, text).expect("written");
    }
    let Action::Run { config, notes } = read_in(directory.path(), line)? else {
        panic!("{line} does not run");
    };
    Ok((*config, notes.join("\n")))
}

fn config(line: &str) -> MemberConfig {
    read(line, &[]).expect(line).0
}

/// Describes the name, both ports and the peers.
fn addresses(config: &MemberConfig) -> String {
    let ports = [&config.client, &config.peer]
        .map(|port| format!("{} ({})", port.advertised.url(), port.listen));
    let peers: Vec<String> = config.peers.iter().map(ToString::to_string).collect();
    format!("{} {} [{}]", config.name, ports.join(" "), peers.join(","))
}

#[test]
fn addresses_that_are_not_given_are_those_of_etcd() {
    let local_peer = "http://localhost:2380 (127.0.0.1:2380)";
    let local_client = "http://localhost:2379 (127.0.0.1:2379)";
    for (line, wanted) in [
        (
            URLS,
            format!("default http://10.0.0.1:2379 (10.0.0.1:2379) {local_peer} []"),
        ),
        (
            "--listen-client-urls=http://127.0.0.1:1,http://0.0.0.0:1 --advertise-client-urls=http://0.0.0.0:1,http://n1:1",
            format!("default http://n1:1 ([::]:1) {local_peer} []"),
        ),
        (
            "--listen-client-http-urls=http://127.0.0.1:2382 --name=",
            format!(
                "default http://127.0.0.1:2379 (127.0.0.1:2379, 127.0.0.1:2382) {local_peer} []"
            ),
        ),
        (
            &format!("--listen-peer-urls=http://10.0.0.1:2380 {CLUSTER}"),
            format!(
                "a {local_client} http://10.0.0.1:2380 (10.0.0.1:2380) [10.0.0.1:2380,10.0.0.2:2380]"
            ),
        ),
        (
            &format!(
                "--name b --listen-peer-urls=http://0.0.0.0:2380 {CLUSTER} -initial-cluster-state existing"
            ),
            format!("b {local_client} http://10.0.0.2:2380 ([::]:2380) [10.0.0.1:2380]"),
        ),
        (
            "--initial-advertise-peer-urls=http://127.0.0.1:2380 --initial-cluster=default=http://localhost:2380",
            format!("default {local_client} {local_peer} []"),
        ),
    ] {
        let config = config(line);
        assert_eq!(addresses(&config), wanted, "{line}");
        assert!(
            config.is_etcd3
                && !config.etcd3.has_v2
                && config.election_timeout == Duration::from_secs(1)
        );
        assert_eq!(
            config.is_peer_address_chosen,
            line.contains("initial-advertise")
        );
        assert_eq!(config.is_declared_existing, line.contains("existing"));
        assert_eq!(config.cluster_size.is_some(), !config.peers.is_empty());
    }
}

#[test]
fn the_flags_of_a_recovery_override_the_static_list() {
    let config = config(&format!("--name=a {CLUSTER} -force -peers=10.0.0.9:2380"));
    assert!(
        addresses(&config).ends_with("(127.0.0.1:2380) [10.0.0.9:2380]")
            && config.cluster_size.is_none()
    );
}

#[test]
fn the_data_of_etcd_alone_gives_its_defaults() {
    let files = [("d/member/snap/db", "")];
    let line = "OXETCD_V3_ADDR_DEFAULT=127.0.0.1:3379 ETCD_WAL_DIR=/wal --name n --data-dir DIR/d";
    let (config, _) = read(line, &files).expect("valid");
    let wanted =
        "n http://localhost:2379 (127.0.0.1:2379) http://localhost:2380 (127.0.0.1:2380) []";
    assert_eq!((addresses(&config).as_str(), &config.v3), (wanted, &None));
    assert!(config.is_etcd3 && config.data_dir.ends_with("d/member/oxetcd"));
    assert_eq!(config.etcd_files.expect("found").wal_dir, Path::new("/wal"));

    // etcd reads these only at its first start.
    let (config, notes) =
        read(&format!("{line} {CLUSTER} --discovery-srv=example"), &files).expect("valid");
    assert!(config.peers.is_empty() && config.misspelled.is_empty());
    assert_eq!(
        notes.matches("only at the first start").count(),
        2,
        "{notes}"
    );

    let with_yaml = [files[0], ("y", "force-new-cluster: true")];
    for leftover in [
        "ETCD_FORCE_NEW_CLUSTER=true",
        "DAEMON_ARGS=--force-new-cluster",
    ] {
        let error = read(&format!("{leftover} {line}"), &with_yaml).expect_err(leftover);
        assert!(error.contains("without the other members"), "{error}");
    }
    assert!(read(&format!("ETCD_FORCE_NEW_CLUSTER=false {line}"), &files).is_ok());
    assert!(
        read(&format!("{line} -force-new-cluster"), &files)
            .expect("on purpose")
            .0
            .force_new_cluster
    );
}

#[test]
fn each_refusal_names_its_option_and_the_cause() {
    let tls = "--listen-client-urls=https://10.0.0.1:2379 --cert-file=c --key-file=k";
    for (line, wanted) in [
        (
            "--discovery-srv example",
            "-discovery-srv: \"example\" is not supported; expected initial-cluster",
        ),
        (
            &format!("ETCD_EXPERIMENTAL_ENABLE_V2V3=/v2 {URLS}"),
            "expected enable-v2",
        ),
        (
            "--name=n --initial-advertise-peer-urls=http://10.0.0.1:1 --initial-cluster=n=http://10.0.0.1:1,n=http://10.0.0.2:1",
            "has http://10.0.0.2:1 for n, which does not advertise",
        ),
        (
            "--name=n --listen-peer-urls=http://0.0.0.0:1 --initial-cluster=n=http://10.0.0.1:1,n=http://10.0.0.2:1",
            "which does not advertise",
        ),
        (
            "--name=n --initial-advertise-peer-urls=http://10.0.0.1:1 --initial-cluster=n=https://10.0.0.1:1",
            "has https://10.0.0.1:1 for n, which does not advertise",
        ),
        (
            "--name=n --listen-peer-urls=http://10.0.0.1:1 --initial-cluster=n=https://10.0.0.1:1",
            "are all http",
        ),
        (
            "--data-dir=DIR/d --initial-cluster=default=http://localhost:2380 --initial-cluster-state=existing -check",
            "no other member to join",
        ),
        ("--listen-client-url x", "did you mean -listen-client-urls?"),
        ("-v grpc-proxy start", "run a worker instead"),
        ("--listen-client-urls=10.0.0.1:2379", "has no scheme"),
        ("--listen-peer-urls=unix://socket:1", "only client URLs"),
        ("--listen-client-urls=unix://", "has no path"),
        (
            "--listen-client-urls=unix://a,unixs://a",
            "both unix and unixs",
        ),
        (
            "--listen-client-urls=unixs://a",
            "neither cert-file nor auto-tls",
        ),
        (
            "--listen-client-urls=http://0.0.0.0:1,https://10.0.0.1:1",
            "both http and https",
        ),
        (
            "--listen-client-urls=https://10.0.0.1:2379",
            "neither cert-file nor auto-tls",
        ),
        (
            "--listen-peer-urls=https://10.0.0.1:2380 --auto-tls",
            "neither peer-cert-file nor",
        ),
        (
            "--listen-metrics-urls=https://10.0.0.1:2381",
            "neither cert-file",
        ),
        (
            &format!("{URLS} --cert-file=c --key-file=k"),
            "would protect nothing",
        ),
        (
            &format!("{URLS} -bind-addr=10.0.0.2"),
            "cannot be combined with -bind-addr",
        ),
        (
            "ETCD_ELECTION_TIMEOUT=900 ETCD_PEER_ELECTION_TIMEOUT=800",
            "cannot be combined",
        ),
        (
            &format!("{tls} --client-cert-auth"),
            "requires -ca-file or -trusted-ca-file",
        ),
        (
            &format!("{tls} --client-crl-file=r"),
            "requires trusted-ca-file",
        ),
        (
            "--peer-auto-tls --peer-cert-allowed-cn=n",
            "requires peer-trusted-ca-file",
        ),
        ("--auto-tls --trusted-ca-file=ca", "requires -cert-file"),
        ("--peer-client-cert-file=c", "is set alone"),
        ("--tls-min-version=TLS1.1", "TLS1.2 or TLS1.3"),
        (
            "--tls-min-version=TLS1.3 --tls-max-version=TLS1.2",
            "is below",
        ),
        ("--cipher-suites=AES128-SHA", "is not a cipher suite"),
        (
            "--cipher-suites=TLS_RSA_WITH_RC4_128_SHA --tls-max-version=TLS1.2",
            "no suite of TLS 1.2",
        ),
        (&format!("--name=c {CLUSTER}"), "has neither the name nor"),
        (
            &format!("--name=c {CLUSTER} --listen-peer-urls=http://10.0.0.2:2380"),
            "of this member for b",
        ),
        (
            &format!("--name=a {CLUSTER} --initial-advertise-peer-urls=http://10.0.0.9:2380"),
            "which advertises",
        ),
        (
            &format!("{CLUSTER} --discovery=http://10.0.0.9:1/t"),
            "cannot be combined with -discovery",
        ),
        ("--initial-cluster-state=exists", "new or existing"),
        ("--auto-compaction-retention=1y", "is not a duration"),
        ("--enable-v2=maybe", "is not a boolean"),
        (
            "DAEMON_ARGS=--name+'n",
            "DAEMON_ARGS: \"--name 'n\" lacks a closing quote",
        ),
        (
            "DAEMON_ARGS=--log-level+loud",
            "DAEMON_ARGS: -log-level: \"loud\"",
        ),
    ] {
        let error = read(line, &[]).expect_err(line);
        assert!(error.contains(wanted), "{line}: {error}");
    }
}

#[test]
fn a_new_member_refuses_to_enable_the_v2_api_that_it_deprecates() {
    for stage in ["write-only", "gone"] {
        let line = format!("{URLS} --enable-v2 --v2-deprecation={stage}");
        let error = read(&line, &[]).expect_err(stage);
        assert!(error.contains("contradicts enable-v2"), "{error}");
    }

    for (options, has_v2) in [
        ("--enable-v2 --v2-deprecation=not-yet", true),
        ("--v2-deprecation=write-only", false),
    ] {
        let (config, _) = read(&format!("{URLS} {options}"), &[]).expect(options);
        assert_eq!(config.etcd3.has_v2, has_v2, "{options}");
    }
}

#[test]
fn a_misspelled_name_never_founds_a_cluster() {
    assert_eq!(
        config("ETCD_INITIAL_CLUSTR=a ETCD_CONFIGFILE=y")
            .misspelled
            .len(),
        2
    );
    assert!(
        config("ETCD_LOG_LEVL=info ETCD_VERSION=3.5.0 ETCD_UNSUPPORTED_ARCH=arm")
            .misspelled
            .is_empty()
    );
    for text in [
        "# name: a",
        "initial_cluster: a",
        "etcd:\n  initial-cluster: a",
        "peer-transport-security:\n  initial-cluster: a",
    ] {
        let (config, _) = read("--config-file DIR/y", &[("y", text)]).expect(text);
        assert_eq!(config.misspelled.len(), 1, "{text}");
    }
}

#[test]
fn the_request_limit_has_the_meaning_of_etcd_only_with_its_urls() {
    let limits = |line: &str| {
        let (config, notes) = read(line, &[]).expect(line);
        (
            config.etcd3.limits.request_bytes,
            config.client_limits.request_bytes,
            notes.contains("request"),
        )
    };
    assert_eq!(limits(URLS), (1_572_864, 256 << 20, false));
    assert_eq!(
        limits(&format!("{URLS} --max-request-bytes=10485760")),
        (10 << 20, 256 << 20, false)
    );
    assert_eq!(
        limits(&format!("{URLS} --max-request-bytes=1073741824")),
        (48 << 20, 256 << 20, true)
    );
    assert_eq!(
        limits("--max-request-bytes=10485760"),
        (1_572_864, 10 << 20, true)
    );
}

#[test]
fn retentions_and_durations_are_read_as_by_go() {
    let rule = |line| config(line).etcd3.auto_compaction;
    let minutes = |count: u64| Some(AutoCompaction::Periodic(Duration::from_secs(count * 60)));
    assert_eq!(rule("--auto-compaction-retention=8"), minutes(480));
    assert_eq!(rule("--auto-compaction-retention=1.5h10m"), minutes(100));
    assert_eq!(rule("--auto-compaction-retention=0"), None);
    for (value, is_noted) in [
        ("0", true),
        ("0s", true),
        ("72h --auto-compaction-mode=revision", true),
        ("72h", false),
    ] {
        let (_, notes) = read(&format!("--auto-compaction-retention={value}"), &[]).expect(value);
        assert_eq!(notes.contains("etcd never compacts"), is_noted, "{value}");
    }
    assert_eq!(
        rule("--auto-compaction-retention=9 --auto-compaction-mode=revision"),
        Some(AutoCompaction::Revisions(9))
    );
    assert_eq!(parse_duration("5000000000"), Ok(Duration::from_secs(5)));
    assert!(
        ["h", "1h1", "-1s", "1y", "."]
            .into_iter()
            .all(|text| parse_duration(text).is_err())
    );
    let ttl = config("--auth-token=jwt,sign-method=RS256,ttl=10m")
        .etcd3
        .limits
        .token_ttl;
    assert_eq!(ttl, Some(Duration::from_secs(600)));
}

#[test]
fn the_printed_configuration_is_the_same_configuration() {
    let directory = tempfile::tempdir().expect("a directory");
    let line = format!(
        "--name=a {CLUSTER} --listen-client-urls=https://0.0.0.0:2379 --cert-file=c --key-file=k --trusted-ca-file=ca \
         --election-timeout=2000 --max-request-bytes=99 --log-level=warn"
    );
    let Ok(Action::PrintConfig { text, .. }) =
        read_in(directory.path(), &format!("{line} -print-config"))
    else {
        panic!("not printed");
    };
    let (mut again, _) = read("", &[("conf", &text)]).expect(&text);
    let original = config(&line);
    again.values.clone_from(&original.values);
    assert_eq!(again, original, "{text}");
}

#[test]
fn the_first_start_after_a_restore_ignores_no_protection() {
    let yaml = "client-transport-security: {cert-file: c, key-file: k}";
    let files = [("d/member", ""), ("y", yaml), ("d/restored", "")];
    for variables in [
        "ETCD_CONFIG_FILE=DIR/y",
        "DAEMON_ARGS=--cert-file=c+--key-file=k",
        "ETCD_HOST_WHITELIST=a",
        "ETCD_LISTEN_CLIENT_URLS=https://10.0.0.1:1 ETCD_CERT_FILE=c ETCD_KEY_FILE=k",
    ] {
        let line = format!("{variables} -name=n -data-dir=DIR/d");
        let error = read(&line, &files).expect_err(variables);
        assert!(error.contains("d/etcd3-options"), "{error}");
        read(&line, &files[..2]).expect("the data of 0.1.0");
        read(&line, &[&files[..], &[("d/etcd3-options", "")]].concat()).expect("opted in");
    }
    let line = "ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:1 ETCD_FORCE_NEW_CLUSTER=true -name=n -data-dir=DIR/d";
    let (config, _) = read(line, &files).expect("left over");
    assert!(!config.is_etcd3 && !config.force_new_cluster);
}

#[test]
fn only_client_cert_auth_or_our_own_option_makes_common_names_users() {
    for (options, wanted) in [
        ("-ca-file=ca", true),
        ("-ca-file=ca --client-cert-auth=false", false),
        ("--trusted-ca-file=ca", false),
        ("--trusted-ca-file=ca --client-cert-auth=false", false),
        ("--trusted-ca-file=ca --client-cert-auth", true),
    ] {
        let config = config(&format!(
            "--listen-client-urls=https://10.0.0.1:1 --cert-file=c --key-file=k {options}"
        ));
        assert_eq!(config.etcd3.has_certificate_users, wanted, "{options}");
        assert!(config.client_tls.is_some_and(|files| files.ca.is_some()));
    }
}

#[test]
fn unusual_configurations_that_etcd_or_the_last_release_runs_are_accepted() {
    let metrics = config(&format!(
        "{URLS} --cert-file=c --key-file=k --listen-metrics-urls=https://10.0.0.1:2381"
    ));
    assert!(!metrics.client.advertised.tls && metrics.etcd3.plain_clients.len() == 1);
    assert_eq!(config("--max-txn-ops=0").etcd3.limits.txn_ops, 0);
    let leftovers =
        "ETCD_DISCOVERY_TOKEN=1 ETCD_DISCOVERY_SRV_NAME=a ETCD_EXPERIMENTAL_ENABLE_V2V3=/v2";
    assert!(config(leftovers).misspelled.is_empty());
    let both = "--initial-advertise-peer-urls=http://127.0.0.1:2380,http://10.0.0.1:2380";
    assert_eq!(config(&format!("--name=a {CLUSTER} {both}")).peers.len(), 2);

    let line = "--listen-peer-urls=https://10.0.0.1:1,http://10.0.0.1:2 --peer-cert-file=c --peer-key-file=k --peer-trusted-ca-file=ca";
    let (_, notes) = read(line, &[]).expect(line);
    assert!(
        notes.contains("no certificate at http://10.0.0.1:2"),
        "{notes}"
    );
}

#[test]
fn an_option_of_etcd_3_names_the_way_to_open_its_port() {
    for (line, is_named) in [
        ("--enable-v2=true", true),
        ("ETCD_AUTO_COMPACTION_RETENTION=1", true),
        ("--logger=zap", true),
        ("", false),
        ("--election-timeout=2000", false),
        ("--enable-v2=true -addr=127.0.0.1:2379", false),
        ("--enable-v2=true -v3-addr=off", false),
        (
            "--enable-v2=true --listen-client-urls=http://127.0.0.1:12379",
            false,
        ),
        (
            "OXETCD_V3_ADDR_DEFAULT=127.0.0.1:2379 --enable-v2=true",
            false,
        ),
    ] {
        let (config, notes) = read(&format!("{line} -data-dir=DIR/d"), &[]).expect(line);
        assert_eq!(notes.contains("set -v3-addr"), is_named, "{line}: {notes}");
        assert!(!is_named || config.v3.is_none(), "{line}");
    }
}

#[test]
fn a_dash_is_not_a_path() {
    let flags = "config config-file data-dir wal-dir unix-socket peers-file peer-secret-file roles-file join-token-file \
                 cert-file key-file ca-file trusted-ca-file peer-cert-file peer-key-file peer-ca-file";
    for flag in flags.split(' ') {
        let error = read(&format!("-{flag} -"), &[]).expect_err(flag);
        assert!(error.contains(flag) && error.contains("stdin"), "{error}");
    }
}
