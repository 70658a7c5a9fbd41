//! The spellings that cloud-init and coreos-cloudinit accept for the keys that we share with them.
//!
//! The rows follow their sources: `cc_write_files.py`, `ug_util.py`, `add_user` and `create_user` of cloud-init, and the
//! package `config` of coreos-cloudinit.

use std::fs;
use std::os::unix::fs::MetadataExt;

use crate::case::{Host, Manifest};
use crate::command_line::{case, run, stderr_of};
use crate::commands;

/// `hello`, compressed with gzip, in base64.
const PACKED: &str = "H4sIAAAAAAAAA8tIzcnJBwCGphA2BQAAAA==";

const TRUE: &[&str] = &[
    "true", "True", "TRUE", "yes", "Yes", "on", "ON", "y", "'true'", "'Yes'", "' on '", "1", "'1'",
];
const FALSE: &[&str] = &[
    "false", "False", "no", "NO", "off", "n", "'false'", "'No'", "0", "'0'",
];

/// (A document with `@` in place of a spelling, the spellings that mean the same.)
#[rustfmt::skip]
const SAME: &[(&str, &[&str])] = &[
    ("@: [{path: /a}]", &["write_files", "write-files"]),
    ("@: [ssh-rsa A]", &["ssh_authorized_keys", "ssh-authorized-keys"]),
    ("@: localhost", &["manage_etc_hosts", "manage-etc-hosts"]),
    ("{hostname: a, manage_etc_hosts: @}", &["''", "false", "False", "no", "'off'", "0"]),
    ("hostname: @", &["'7'", "7"]),

    ("write_files: [{path: @}]", &["/a/b", "a/b", "/a//b", "/a/./b"]),
    ("write_files: [{path: /a, @}]", &[
        "content: hello",
        "content: !!binary aGVsbG8=",
        "content: hello, encoding: ''",
        "content: hello, encoding: text/plain",
        "content: aGVsbG8=, encoding: b64",
        "content: aGVsbG8=, encoding: base64",
        "content: aGVsbG8=, encoding: Base64",
        "content: aGVsbG8=, encoding: ' B64 '",
        "content: aGVs bG8=, encoding: b64",
        "content: !!binary PACKED, encoding: gz",
        "content: !!binary PACKED, encoding: GZIP",
        "content: PACKED, encoding: gz+b64",
        "content: PACKED, encoding: gz+base64",
        "content: PACKED, encoding: gzip+b64",
        "content: PACKED, encoding: gzip+base64",
    ]),
    ("write_files: [{path: /a, @}]", &["content: ''", "encoding: gzip", "encoding: gz+b64"]),
    ("write_files: [{path: /a, permissions: @}]", &["'0640'", "0640", "640", "'640'", "0o640", "'0o640'", "'0O640'", "' 0640 '", "0x1A0", "0b110100000"]),
    ("write_files: [{path: /a, owner: @}]", &["'core:docker'", "'500:233'", "core.docker", "'core: docker'", "' core : docker '"]),
    ("write_files: [{path: /a, owner: @}]", &["core", "500", "'core:none'", "'core:-1'"]),
    ("write_files: [{path: /a, owner: @}]", &["':docker'", "'None:docker'", "'-1:docker'"]),
    ("write_files: [{path: /a, owner: @}]", &["''", "none", "-1", "'-1:-1'", "':'"]),
    ("write_files: [{path: /etc/hostname, content: a, append: @}]", TRUE),
    ("write_files: [{path: /etc/hostname, content: a, append: @}]", FALSE),
    ("write_files: [{path: /a, content: a, defer: @}, {path: /a, content: b}]", TRUE),
    ("write_files: [{path: /a, content: a, defer: @}, {path: /a, content: b}]", FALSE),

    ("users: @", &[
        "[{name: a}, {name: b}]",
        "[a, b]",
        "[default, a, {name: b}]",
        "[{name: default, shell: /bin/sh, ssh_authorized_keys: [ssh-rsa A]}, a, b]",
        "['a, b']",
        "[[a, b]]",
        "a, b",
        "default,a,b",
        "{a: true, b: 'yes', c: false, default: true}",
        "{a: {}, b: {}}",
    ]),
    ("users: @", &["[{name: a, shell: /bin/sh}]", "{a: {shell: /bin/sh}}", "[{name: a, shell: /bin/sh, homedir: ''}]"]),
    ("users: [{name: a, groups: @}]", &["[sudo, docker]", "'sudo,docker'", "'sudo, docker'", "['sudo, docker']", "{sudo: ~, docker: ~}"]),
    ("users: [{name: a, groups: @}]", &["[sudo]", "sudo"]),
    ("users: [{name: a, @}]", &["primary_group: '233'", "primary-group: 233"]),
    ("users: [{name: core, @}]", &[
        "ssh_authorized_keys: [ssh-rsa A]",
        "ssh-authorized-keys: [ssh-rsa A]",
        "ssh_authorized_keys: ssh-rsa A",
        "ssh_authorized_keys: {laptop: ssh-rsa A}",
    ]),
    ("users: [{name: core, ssh_authorized_keys: @}]", &["[ssh-rsa A, \"ssh-rsa\\tB\"]", "\"ssh-rsa A\\nssh-rsa\\tB\\n\""]),
    ("users: [{name: a, system: @}]", TRUE),
    ("users: [{name: a, system: @}]", FALSE),
    ("users: [{name: a, @}]", &[
        "no_create_home: true, no_log_init: true, no_user_group: true",
        "no-create-home: 'true', no-log-init: 1, no-user-group: yes",
    ]),

    ("coreos: {units: [{name: a.service, enable: @}]}", &["true", "TRUE", "yes", "Y", "on"]),
    ("coreos: {units: [{name: a.service, mask: @, runtime: @}]}", &["true", "True", "YES", "y", "On"]),
    ("coreos: {units: [{name: a.service, @: [{name: a.conf, content: a}]}]}", &["drop_ins", "drop-ins"]),
    ("coreos: {fleet: {@: true}}", &["verify_units", "verify-units"]),
];

/// The options that coreos-cloudinit has in each section.
#[rustfmt::skip]
const OPTIONS: &[(&str, &str)] = &[
    ("etcd", "addr advertise_client_urls bind_addr ca_file cert_file cluster_active_size cluster_remove_delay \
        cluster_sync_interval cors data_dir discovery discovery_fallback discovery_srv discovery_proxy election_timeout \
        force_new_cluster graphite_host heartbeat_interval http_read_timeout http_write_timeout initial_advertise_peer_urls \
        initial_cluster initial_cluster_state initial_cluster_token key_file listen_client_urls listen_peer_urls \
        max_result_buffer max_retry_attempts max_snapshots max_wals name peer_addr peer_bind_addr peer_ca_file peer_cert_file \
        peer_election_timeout peer_heartbeat_interval peer_key_file peers peers_file proxy retry_interval snapshot \
        snapshot_count trace verbose very_verbose very_very_verbose"),
    ("etcd2", "advertise_client_urls ca_file cert_file client_cert_auth cors data_dir debug discovery discovery_fallback \
        discovery_srv discovery_proxy election_timeout enable_pprof force_new_cluster heartbeat_interval \
        initial_advertise_peer_urls initial_cluster initial_cluster_state initial_cluster_token key_file listen_client_urls \
        listen_peer_urls log_package_levels max_snapshots max_wals name peer_ca_file peer_cert_file peer_key_file \
        peer_client_cert_auth peer_trusted_ca_file proxy proxy_dial_timeout proxy_failure_wait proxy_read_timeout \
        proxy_refresh_interval proxy_write_timeout snapshot_count strict_reconfig_check trusted_ca_file wal_dir"),
    ("fleet", "agent_ttl authorized_keys_file disable_engine engine_reconcile_interval etcd_cafile etcd_certfile etcd_keyfile \
        etcd_key_prefix etcd_request_timeout etcd_servers etcd_username etcd_password metadata public_ip token_limit verbosity \
        verify_units"),
    ("flannel", "etcd_endpoints etcd_cafile etcd_certfile etcd_keyfile etcd_prefix etcd_username etcd_password ip_masq \
        subnet_file interface public_ip"),
    ("locksmith", "endpoint etcd_cafile etcd_certfile etcd_keyfile etcd_username etcd_password group window_start window_length"),
];

/// Applies a document that must give no warning, and returns the host's files and the commands.
fn apply(body: &str) -> (Manifest, Vec<Vec<String>>) {
    let host = Host::new(&case(""));
    let text = format!("#cloud-config\n{}\n", body.replace("PACKED", PACKED));
    let checked = run(&host, &text, &["--validate"]);
    assert!(checked.status.success(), "{body}: {checked:?}");

    let output = run(&host, &text, &[]);
    assert!(output.status.success(), "{body}: {output:?}");
    fs::remove_file(host.path("/tmp/input")).expect("a file");
    (host.manifest(), commands(&output))
}

#[test]
fn all_spellings_of_a_value_have_the_same_effect() {
    let nothing = apply("");
    for (document, spellings) in SAME {
        let usual = apply(&document.replace('@', spellings[0]));
        assert_ne!(usual, nothing, "{document}");

        for spelling in &spellings[1..] {
            let effect = apply(&document.replace('@', spelling));
            assert_eq!(effect, usual, "{spelling} in {document}");
        }
    }
}

#[test]
fn every_option_of_coreos_cloudinit_is_known() {
    let host = Host::new(&case(""));
    for (section, names) in OPTIONS {
        for separator in ["_", "-"] {
            let options = names.replace('_', separator).replace(' ', ": 1, ");
            let text = format!("#cloud-config\ncoreos: {{{section}: {{{options}: 1}}}}\n");
            let output = run(&host, &text, &["--validate"]);
            let said = String::from_utf8_lossy(&output.stdout);
            let is_unknown = ["unknown key", "not a known", "YAML"].map(|sign| said.contains(sign));
            assert_eq!(is_unknown, [false; 3], "{said}");
        }
    }
}

#[test]
fn a_number_never_gives_others_a_right_that_the_owner_lacks() {
    for (written, status, mode) in [
        ("420", 0, Some(0o644)),
        ("432", 0, Some(0o660)),
        ("436", 0, Some(0o664)),
        ("416", 0, Some(0o640)),
        ("384", 0, Some(0o600)),
        ("256", 0, Some(0o400)),
        ("365", 0, Some(0o555)),
        ("493", 0, Some(0o755)),
        ("438", 0, Some(0o666)),
        ("440", 0, Some(0o440)),
        ("604", 0, Some(0o604)),
        ("511", 0, Some(0o511)),
        ("'0420'", 0, Some(0o420)),
        ("0420", 3, None),
        ("64", 3, None),
        ("466", 3, None),
        ("'432'", 3, None),
        ("'493'", 1, None),
        ("778", 1, None),
    ] {
        let host = Host::new(&case(""));
        let text = format!("#cloud-config\nwrite_files: [{{path: /a, permissions: {written}}}]");
        let output = run(&host, &text, &[]);

        let applied = host
            .path("/a")
            .metadata()
            .ok()
            .map(|file| file.mode() & 0o7777);
        assert_eq!(
            (output.status.code(), applied),
            (Some(status), mode),
            "{written}"
        );
    }
}

#[test]
fn the_host_name_is_added_to_the_other_hosts_once() {
    const OTHERS: &str = "127.0.0.1\tlocalhost\n10.0.0.5 db\n";
    let host = Host::new(&case(""));
    let read = || fs::read_to_string(host.path("/etc/hosts")).expect("a file");
    fs::write(host.path("/etc/hosts"), OTHERS).expect("a file");

    let text = "#cloud-config\nhostname: u1\nmanage_etc_hosts: localhost\n";
    for _ in 0..2 {
        assert!(run(&host, text, &[]).status.success());
        assert_eq!(read(), format!("{OTHERS}127.0.0.1 u1\n"));
    }

    let text = format!("{text}write_files: [{{path: /etc/hosts, content: '::1 localhost'}}]");
    assert!(run(&host, &text, &[]).status.success());
    assert_eq!(read(), "::1 localhost\n127.0.0.1 u1\n");
}

#[test]
fn a_mode_keeps_its_special_bits() {
    let (files, _) =
        apply("write_files: [{path: /a, permissions: '4755'}, {path: /b, permissions: '01777'}]");
    assert!(files.contains("f 4755 root:root /a []") && files.contains("f 1777 root:root /b []"));
}

#[test]
fn a_missing_group_is_created_unless_useradd_would_then_fail() {
    for (users, created) in [
        (
            "{name: a, groups: [docker, 233]}, {name: b, groups: a}",
            Some(""),
        ),
        (
            "{name: a, groups: 'x, sudo'}, {name: b, groups: [x, z]}",
            Some("x z"),
        ),
        (
            "{name: a, no_user_group: true}, {name: b, primary_group: a}",
            Some("a"),
        ),
        ("{name: core, groups: x}", Some("")),
        ("{name: a, groups: a}", Some("")),
        ("{name: a, groups: [a]}", None),
        ("a, {name: a, groups: [x]}", Some("x")),
        ("{name: a, groups: [b]}, {name: b}", None),
        ("{name: a, groups: [234]}", None),
        ("{name: a, groups: sudo docker}", Some("")),
    ] {
        let host = Host::new(&case(""));
        let output = run(&host, &format!("#cloud-config\nusers: [{users}]"), &[]);
        let first = commands(&output)
            .into_iter()
            .take_while(|words| words[0] == "groupadd");
        let groups = Vec::from_iter(first.map(|words| words[1].clone())).join(" ");

        assert_eq!(
            output.status.success().then_some(&*groups),
            created,
            "{users}"
        );
        assert_eq!(
            stderr_of(&output).contains("and is created"),
            !groups.is_empty()
        );
    }
}

/// Release 0.7.0 ignored each of these forms, and applied the rest of the document.
#[test]
fn a_mistake_in_a_form_of_cloud_init_leaves_only_that_part_out() {
    for (users, created, warning) in [
        ("[{name: a, groups: 234}]", "a", "group \"234\" of user a"),
        (
            "[{name: a, groups: {234: ~}}]",
            "a",
            "group \"234\" of user a",
        ),
        (
            "[{name: a, groups: b}, {name: b}]",
            "a b",
            "group \"b\" of user a",
        ),
        (
            "[{name: a, groups: 234}, {name: b, groups: 234}]",
            "a b",
            "of user b",
        ),
        (
            "[{name: a, ssh_authorized_keys: \"a\\eb\"}]",
            "a",
            "a control character",
        ),
        (
            "{a: {homedir: srv}, b: {}, c: {gecos: 'x:y'}}",
            "b",
            "an absolute path",
        ),
        (
            "{a: {groups: [a]}, b: {primary_group: 234}}",
            "",
            "of user b",
        ),
        ("{a: shell:/bin/sh, b: true}", "b", "the user is ignored"),
    ] {
        let host = Host::new(&case(""));
        let text = format!("#cloud-config\nusers: {users}\nwrite_files: [{{path: /a}}]");
        let output = run(&host, &text, &[]);
        assert!(
            output.status.success() && host.path("/a").exists(),
            "{users}: {output:?}"
        );

        let mut commands = commands(&output);
        let has_groups = |words: &Vec<String>| words.iter().any(|word| word == "--groups");
        assert!(!commands.iter().any(has_groups), "{users}: {output:?}");
        let names = Vec::from_iter(commands.iter_mut().filter_map(Vec::pop));
        assert_eq!(names.join(" "), created, "{users}");

        let said = stderr_of(&output);
        assert!(said.contains(warning) && !said.contains("error"), "{said}");
    }
}

#[test]
fn what_is_not_applied_is_named() {
    for (body, warning) in [
        ("manage_etc_hosts: true", "is applied only by cloud-init"),
        (
            "manage_etc_hosts: template",
            "is applied only by cloud-init",
        ),
        (
            "users: [{name: core, sudo: ALL}]",
            "sudo of a user is applied only by cloud-init",
        ),
        ("users: {name: a, system: true}", "expected a list"),
        ("users: false", "expected a list"),
        ("users: [two words]", "expected a mapping"),
    ] {
        let host = Host::new(&case(""));
        let output = run(&host, &format!("#cloud-config\n{body}"), &[]);
        assert!(output.status.success(), "{output:?}");
        assert!(stderr_of(&output).contains(warning), "{output:?}");
        assert!(output.stdout.is_empty() && !host.path("/etc/hosts").exists());
    }
}
