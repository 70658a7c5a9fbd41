//! Protection that an option asks for is enforced, or the member does not start.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use oxetcd_system::config::sources::env::Variables;
use oxetcd_system::config::{self, Action, MemberConfig};
use oxetcd_testing::process::isolated;
use proptest::prelude::*;
use proptest::sample::select;

use oxetcd_testing::authority::Authority;

use crate::cluster::Cluster;
use crate::user_files::{ETCD, ETCDCTL, run};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Source {
    Flag,
    Variable,
    Toml,
    FileVariable,
    Credential,
}
use Source::{Credential, FileVariable, Flag, Toml, Variable};

const SOURCES: &[Source] = &[Flag, Variable, Toml, FileVariable, Credential];

/// Reads the configuration of a new member.
fn read(options: &[(Source, impl AsRef<str>, &str)]) -> Result<MemberConfig, config::ConfigError> {
    let data = tempfile::tempdir().expect("a directory");
    read_for(data.path(), options)
}

/// Reads the configuration of the member in `data`, with these options, each named as its variable in lower case.
fn read_for(
    data: &Path,
    options: &[(Source, impl AsRef<str>, &str)],
) -> Result<MemberConfig, config::ConfigError> {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("file");
    let mut flags = vec![
        format!("-config={}", path.display()),
        format!("-data-dir={}", data.display()),
    ];
    let mut variables =
        Variables::from([("CREDENTIALS_DIRECTORY".to_owned(), directory.path().into())]);
    let mut lines = Vec::new();
    for (source, name, value) in options {
        let name = name.as_ref();
        let (flag, variable) = (
            name.replace('_', "-"),
            format!("ETCD_{}", name.to_uppercase()),
        );
        match source {
            Flag => flags.push(format!("-{flag}={value}")),
            Variable => drop(variables.insert(variable, value.into())),
            Toml => lines.push(format!("{} = '{value}'", name.replace("peer_", "peer."))),
            FileVariable => lines.push(format!("{variable}={value}")),
            Credential => {
                let name = format!("etcd.{}", flag.trim_end_matches("-file"));
                fs::write(directory.path().join(name), "").expect("written");
            }
        }
    }
    fs::write(path, lines.join("\n")).expect("written");
    let read = config::read_action(flags.into_iter().map(OsString::from), &variables)?;
    let Action::Run { config, .. } = read else {
        panic!("{read:?}");
    };
    Ok(*config)
}

/// Returns the file names of the CAs of the client port and the peer port; empty for none.
fn authorities(config: &MemberConfig) -> [&str; 2] {
    [&config.client_tls, &config.peer_tls].map(|files| {
        let ca = files.as_ref().and_then(|files| files.ca.as_deref());
        ca.and_then(Path::file_name)
            .and_then(|name| name.to_str())
            .unwrap_or_default()
    })
}

/// Options that ask for client certificates, also misspelled ones.
const DEMANDS: &[(&str, &str)] = &[
    ("ca_file", "/ca"),
    ("ca_file", "/other"),
    ("trusted_ca_file", "/ca"),
    ("client_cert_auth", "true"),
    ("cafile", "/ca"),
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn verification_that_a_source_asks_for_is_enforced_or_refused(
        identities in prop::collection::vec((select(SOURCES), 0..2_usize), 0..6),
        demands in prop::collection::vec((select(SOURCES), 0..2_usize, select(DEMANDS)), 1..4),
    ) {
        let name = |port: usize, name: &str| format!("{}{name}", ["", "peer_"][port]);
        let mut options = Vec::new();
        for (source, port) in identities {
            options.extend(["cert_file", "key_file"].map(|file| (source, name(port, file), "/x")));
        }
        for &(source, port, (option, value)) in &demands {
            options.push((source, name(port, if source == Credential { "ca_file" } else { option }), value));
        }
        if let Ok(config) = read(&options) {
            for (_, port, _) in demands {
                prop_assert_ne!(authorities(&config)[port], "", "{:?}", options);
            }
        }
    }
}

#[test]
fn a_ca_from_any_source_goes_with_a_certificate_from_any_other() {
    for &identity in SOURCES {
        for &source in SOURCES {
            let with = |more: &[(&'static str, &'static str)]| {
                let files = ["cert_file", "key_file", "peer_cert_file", "peer_key_file"];
                let mut options = files.map(|name| (identity, name, "/x")).to_vec();
                options.extend(more.iter().map(|&(name, value)| (source, name, value)));
                read(&options).map(|config| authorities(&config).join(" "))
            };
            let both = Ok("etcd.ca etcd.peer-ca".to_owned());
            assert_eq!(
                with(&[("ca_file", "etcd.ca"), ("peer_ca_file", "etcd.peer-ca")]),
                both
            );
            if source == Credential {
                continue;
            }
            let (client, peer) = (
                ("trusted_ca_file", "etcd.ca"),
                ("peer_trusted_ca_file", "etcd.peer-ca"),
            );
            assert_eq!(
                with(&[
                    client,
                    peer,
                    ("client_cert_auth", "true"),
                    ("peer_client_cert_auth", "1")
                ]),
                both
            );
            assert_eq!(
                with(&[client, ("client_cert_auth", "false")]),
                Ok(" ".to_owned())
            );
            assert!(with(&[client, ("client_cert_auth", "ture")]).is_err());
            assert!(with(&[client, ("ca_file", "another")]).is_err());
        }
    }
}

#[test]
fn the_ca_of_clients_does_not_replace_that_of_peers() {
    let credentials = ["cert_file", "key_file", "ca_file"].map(|name| (Credential, name, ""));
    for (in_file, used) in [("peers", "peers"), ("", "etcd.ca")] {
        let options = [&credentials[..], &[(Toml, "peer_ca_file", in_file)]].concat();
        assert_eq!(
            authorities(&read(&options).expect("valid")),
            ["etcd.ca", used]
        );
    }
}

#[test]
fn unknown_security_options_are_errors_and_others_are_not() {
    // A member without the file `etcd3-options` does not know the variables of etcd 3, such as `ETCD_AUTO_TLS`.
    let data = tempfile::tempdir().expect("a directory");
    fs::write(data.path().join("member"), "").expect("written");
    let read = |options: &[(Source, &str, &str)]| read_for(data.path(), options);

    let names = "cafile ca_flie cacert client_ca_file peer_cafile client_auth auto_tls cipher_suites client_crl_file \
                 peer_cert_allowed_cn peer_secret bindaddr unix_socket_mod";
    for source in [Variable, Toml, FileVariable] {
        for name in names.split(' ') {
            let error = read(&[(source, name, "hunter2")])
                .expect_err(name)
                .to_string();
            assert!(
                error.contains("security option") && !error.contains("hunter2"),
                "{error}"
            );
        }
        for (name, value) in [
            ("auto_tls", "false"),
            ("cafile", ""),
            ("ssl_dir", "/x"),
            ("log_file", "/x"),
        ] {
            read(&[(source, name, value)]).expect(name);
        }
        let may_found = |state| {
            let config = read(&[(source, "initial_cluster_state", state)]).expect("valid");
            config.misspelled.is_empty() && !config.is_declared_existing
        };
        assert_eq!([may_found("new"), may_found("existing")], [true, false]);
    }
    for name in [
        "client.ca_file",
        "cluster.ca_file",
        "ca-file",
        "tls.enabled",
    ] {
        read(&[(Toml, name, "x")]).expect_err(name);
    }
    read(&[(Flag, "bind_addr", "https://127.0.0.1:4001")]).expect_err("plain HTTP");
}

#[test]
fn a_member_enforces_the_options_of_etcd_2_and_refuses_a_typo_at_a_restart() {
    let mut cluster = Cluster::prepare(1, &[]);
    let authority = Authority::new(cluster.directory());
    let (cert, key) = authority.sign("m0");
    let identity = [
        format!("--cert-file={}", cert.display()),
        format!("--key-file={}", key.display()),
    ];
    let ca = authority.certificate().display().to_string();
    let member = &mut cluster.members[0];
    identity.iter().for_each(|flag| member.add_argument(flag));
    member.start_under(&[
        "env",
        "ETCD_CLIENT_CERT_AUTH=true",
        &format!("ETCD_TRUSTED_CA_FILE={ca}"),
    ]);
    let url = format!("https://{}", member.client);
    let set = |flags: &[String]| {
        run(isolated(ETCDCTL)
            .args(["-C", &url, "--ca-file", &ca, "set", "/a", "1"])
            .args(flags))
    };
    cluster.wait_for(0, |_| set(&identity).0 == 0);
    assert!(set(&[]).1.contains("requires a client certificate"));

    let member = &mut cluster.members[0];
    member.kill();
    member.start_under(&["env", &format!("ETCD_CAFILE={ca}")]);
    assert_eq!(
        member
            .end(crate::cluster::TIMEOUT)
            .and_then(|status| status.code()),
        Some(78)
    );
}

#[test]
fn a_credential_that_systemd_did_not_pass_is_an_error() {
    let list = tempfile::NamedTempFile::new().expect("a file");
    for (stored, status, message) in [
        ("etcd.cert", 78, "LoadCredential=NAME:PATH"),
        ("etcd.peer-secret", 78, "LoadCredential=NAME:PATH"),
        ("etcd.ca.crt", 78, "renamed"),
        ("etcd.cert.old", 0, ""),
        ("etcd*", 0, ""),
    ] {
        fs::write(&list, format!("/etc/credstore/{stored}\n")).expect("written");
        let output = run(isolated(ETCD)
            .args(["-config=", "-print-config"])
            .env("OXETCD_CREDSTORE_LIST", list.path()));
        assert!(
            output.0 == status && output.1.contains(message),
            "{stored}: {output:?}"
        );
    }
}

#[test]
fn a_cloud_config_passes_verification_on_or_is_refused() {
    for (section, expected) in [
        (
            "etcd2: {TLS, trusted-ca-file: /ca, client-cert-auth: True}",
            Ok("ETCD_CA_FILE=/ca"),
        ),
        (
            "etcd2: {TLS, ca-file: /ca, trusted-ca-file: ''}",
            Ok("ETCD_CA_FILE=/ca"),
        ),
        (
            "etcd: {TLS, trusted-ca-file: /ca, client-cert-auth: true}",
            Ok("ETCD_TRUSTED_CA_FILE=/ca"),
        ),
        (
            "etcd2: {TLS, client-cert-auth: true}",
            Err("requires -ca-file"),
        ),
        (
            "etcd2: {peer-client-cert-auth: true}",
            Err("requires -peer-ca-file"),
        ),
        (
            "etcd2: {listen-client-urls: 'https://0.0.0.0:2379'}",
            Err("uses https"),
        ),
        ("etcd2: {TLS, client-ca: /ca}", Err("security option")),
        (
            "etcd: {TLS, client-cert-atuh: true}",
            Err("security option"),
        ),
        (
            "etcd: {TLS}, etcd2: {TLS, ca-file: /ca}",
            Err("move this TLS option"),
        ),
    ] {
        let root = tempfile::tempdir().expect("a directory");
        let section = section.replace("TLS", "name: a, cert-file: /c, key-file: /k");
        fs::write(
            root.path().join("f"),
            format!("#cloud-config\ncoreos: {{{section}}}\n"),
        )
        .expect("written");
        let mut command = isolated(env!("CARGO_BIN_EXE_etcd-cloudinit"));
        command
            .current_dir(&root)
            .args(["--from-file", "f", "--root"])
            .arg(root.path());
        let (status, text) = run(command.args(expected.is_err().then_some("--validate")));
        let drop_in = fs::read_to_string(
            root.path()
                .join("run/systemd/system/etcd.service.d/20-cloudinit.conf"),
        );
        match expected {
            Ok(variable) => assert!(drop_in.expect(&text).contains(variable), "{section}"),
            Err(message) => assert!(status == 1 && text.contains(message), "{section}: {text}"),
        }
    }
}

#[test]
fn a_secret_in_the_wrong_place_is_refused_and_not_printed() {
    let directory = tempfile::tempdir().expect("a directory");
    let secret = "cf86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";
    let body = "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgxKfTq2LmZp0aWc7d";
    let token = format!("oxetcd1.0123456789abcdef.{body}");
    let key = format!("-----BEGIN PRIVATE KEY-----\n{body}\n-----END PRIVATE KEY-----");
    let all = [secret, &secret[..63], &token];
    // In the arguments and in the file `f`, `@` stands for each of the secrets.
    for (program, arguments, file, secrets) in [
        (ETCD, "-check -peer-secret-file=@", "", &all[..]),
        (ETCD, "-check -secret:@", "", &all),
        (ETCD, "-check -peers-file=f", "@", &all),
        (ETCD, "-check -config=f", "secret = '@'", &all),
        (
            ETCD,
            "-check -config=f",
            "password = @",
            &["hunter2hunter2"],
        ),
        (ETCD, "-check -config-file=f", "{peer-secret:@}", &all),
        (ETCD, "-check -cert-file=f -key-file=@", "", &[&key]),
        (ETCD, "-check -discovery=http://u:@@127.0.0.1:1/t", "", &all),
        (ETCDCTL, "token new --role=a --secret-file=@", "", &all),
        (ETCDCTL, "secret new @", "", &all),
        (ETCDCTL, "--config=f ls", "no_sync = '@'", &all),
        (ETCDCTL, "--config=f ls", "ca_file = ['@']", &all),
        (ETCDCTL, "--config=f ls", "[tls]\nca_file = '@'", &all),
        (ETCDCTL, "--config=f ls", "ca_flie = '@'", &all),
    ] {
        for secret in secrets {
            fs::write(directory.path().join("f"), file.replace('@', secret)).expect("written");
            let words = arguments
                .split(' ')
                .map(|word| word.replacen('@', secret, 1));
            let (status, said) = run(isolated(program).args(words).current_dir(directory.path()));
            let middle = &secret[secret.len() / 2..][..6];
            assert!(
                matches!(status, 1 | 78) && !said.contains(middle),
                "{arguments} {file}: {said}"
            );
        }
    }
}
