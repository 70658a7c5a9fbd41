//! A corrected document takes effect, or the run says why not. The booted case `corrections` has the keys that need systemd
//! or the record of an earlier run.

use std::fs;

use crate::case::{Host, Manifest};
use crate::command_line::{case, run, stderr_of};
use crate::commands;
use crate::edits::{apply, write};

/// (A document with `@` in place of a value, the mistaken value, the correct one.)
#[rustfmt::skip]
const EFFECTIVE: &[(&str, &str, &str)] = &[
    ("{hostname: @, coreos: {etcd: {name: $hostname}}}", "a", "b"),
    ("write_files: [{path: /a, content: @}]", "a", "b"),
    ("write_files: [{path: /a, content: YQ==, encoding: @}]", "''", "b64"),
    ("write_files: [{path: /a, permissions: @}]", "'0600'", "'0755'"),
    ("write_files: [{path: /a, @}]", "permissions: '0755'", "content: ''"),
    ("write_files: [{path: /a, owner: @}]", "'core:docker'", "'root:core'"),
    ("write_files: [{path: /etc/group, content: 'root:x:0:', append: @}]", "true", "false"),
    ("write_files: [{path: /a, content: a, append: true, permissions: @}]", "'0600'", "'0640'"),
    ("write_files: [{path: /a, content: a, defer: @}, {path: /a, content: b}]", "false", "true"),
    ("coreos: {units: [{name: a.service, content: @}]}", "a", "b"),
    ("coreos: {units: [{name: a.service, drop_ins: [{name: a.conf, content: @}]}]}", "a", "b"),
    ("coreos: {units: [{name: a.service, content: a, mask: @}]}", "false", "true"),
    ("coreos: {units: [{name: a.service, content: a, mask: @}]}", "true", "false"),
    ("coreos: {units: [{name: a.service, runtime: true, mask: @}]}", "true", "false"),
    ("coreos: {etcd: {name: a, @}}", "snapshot-count: 5", "cors: b"),
    ("coreos: {fleet: {@}}", "verbosity: 1", "metadata: a=b"),
    ("coreos: {flannel: {@}}", "interface: a", "ip_masq: true"),
    ("coreos: {locksmith: {@}}", "group: a", "endpoint: b"),
];

/// The same, and what the second run says.
#[rustfmt::skip]
const EXPLAINED: &[(&str, &str, &str, &str)] = &[
    ("users: [{name: app, shell: @}]", "/bin/sh", "/bin/bash", "usermod --shell /bin/bash app"),
    ("users: [{name: app, gecos: @}]", "An App", "The App", "usermod --comment 'The App' app"),
    ("users: [{name: app, homedir: @}]", "/srv/app/", "/opt/app", "--home /opt/app app"),
    ("users: [{name: app, primary_group: @}]", "app", "docker", "usermod --gid docker app"),
    ("users: [{name: app, groups: @}]", "sudo", "[sudo, docker]", "usermod --append --groups docker app"),
    ("users: [{name: app, system: @}]", "false", "true", "system is not applied"),
    ("users: [{name: app, no_user_group: @}]", "false", "true", "no_user_group is not applied"),
    ("coreos: {units: [{name: a.service, mask: @}]}", "true", "false", "a.service is still masked"),
    ("coreos: {units: [{name: a.service, @}]}", "mask: true, runtime: true", "command: start", "a.service is still masked"),
    ("coreos: {units: [{name: a.service, content: a, runtime: @}]}", "false", "true", "rm /etc/systemd/system/a.service"),
    (
        "coreos: {units: [{name: a.service, drop_ins: [{name: a.conf, content: a}], runtime: @}]}",
        "false", "true", "rm /etc/systemd/system/a.service.d/a.conf",
    ),
];

fn fill(document: &str, value: &str) -> String {
    format!("#cloud-config\n{}\n", document.replace('@', value))
}

fn list_files(host: &Host) -> Manifest {
    fs::remove_file(host.path("/tmp/input")).expect("a file");
    host.manifest()
}

#[test]
fn a_corrected_value_gives_the_host_that_it_would_have_given_at_first() {
    for (document, mistaken, correct) in EFFECTIVE {
        let corrected = Host::new(&case(""));
        apply(&corrected, &fill(document, mistaken));
        let before = list_files(&corrected);
        let said = apply(&corrected, &fill(document, correct));

        let fresh = Host::new(&case(""));
        let usual = apply(&fresh, &fill(document, correct));
        assert_eq!(said.lines().count(), usual.lines().count(), "{said}");
        let expected = list_files(&fresh);
        assert_eq!(list_files(&corrected), expected, "{document}");

        let needs_root = document.contains("owner") && !fresh.runs_as_root();
        assert!(before != expected || needs_root, "{document}");
    }
}

#[test]
fn a_correction_without_effect_is_explained() {
    for (document, mistaken, correct, explanation) in EXPLAINED {
        let host = Host::new(&case(""));
        write(
            &host,
            "/etc/passwd",
            "app:x:1000:1000:\"An App\":/srv/app:/bin/sh\n",
        );
        write(
            &host,
            "/etc/group",
            "app:x:1000:\nsudo:x:150:core,app\ndocker:x:233:core\n",
        );

        for _ in 0..2 {
            assert_eq!(apply(&host, &fill(document, mistaken)), "", "{document}");
        }
        for options in [&["--dry-run"][..], &[]] {
            let output = run(&host, &fill(document, correct), options);
            assert!(output.status.success(), "{output:?}");
            assert!(stderr_of(&output).contains(explanation), "{output:?}");
        }
    }
}

#[test]
fn a_corrected_password_is_set() {
    let host = Host::new(&case(""));
    write(&host, "/etc/shadow", "core:old:::::::\n");
    for (hash, count) in [("old", 0), ("new", 1)] {
        let output = run(&host, &fill("users: [{name: core, passwd: @}]", hash), &[]);
        assert_eq!(commands(&output), vec![["chpasswd", "-e"]; count]);
    }
}
