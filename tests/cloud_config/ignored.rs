//! `append`, and the rule that an ignored part of a document destroys nothing.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};

use crate::case::Host;
use crate::command_line::{case, run, stderr_of};
use crate::commands;
use crate::edits::{apply, apply_in_part, read, write};

fn with_files(items: &str) -> String {
    format!("#cloud-config\nwrite_files: [{items}]\n")
}

#[test]
fn append_adds_its_content_once() {
    for (before, added, after) in [
        ("a\n", "b\n", "a\nb\n"),
        ("a", "b\n", "a\nb\n"),
        ("a", "\nb\n", "a\nb\n"),
        ("#b\n", "b\n", "#b\nb\n"),
        ("b\na\n", "b\n", "b\na\n"),
        ("a\nb", "b\n", "a\nb"),
        ("a", " b", "a b"),
        ("a", "", "a"),
        ("10.0.0.1 db2\n", "10.0.0.1 db", "10.0.0.1 db2\n10.0.0.1 db"),
        ("b\na\n", "b", "b\na\n"),
        ("", "b\n", "b\n"),
    ] {
        let host = Host::new(&case(""));
        write(&host, "/etc/hosts", before);
        let document = with_files(&format!(
            "{{path: /etc/hosts, append: true, content: {added:?}}}"
        ));
        assert!(run(&host, &document, &["--validate"]).status.success());

        for _ in 0..2 {
            assert_eq!(apply(&host, &document), "");
            assert_eq!(read(&host, "/etc/hosts"), after);
        }
    }
}

#[test]
fn append_keeps_the_bytes_the_mode_and_a_link() {
    let host = Host::new(&case(""));
    let file = host.path("/etc/real");
    fs::write(&file, b"\xff\n").expect("a file");
    fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("a mode");
    fs::set_permissions(host.path("/etc"), Permissions::from_mode(0o755)).expect("a mode");
    symlink("../etc/real", host.path("/etc/link")).expect("a link");

    apply(
        &host,
        &with_files(
            "{path: /etc/link, append: yes, content: a}, {path: /etc/link, append: yes, encoding: b64, content: Yg==}",
        ),
    );
    assert_eq!(fs::read(&file).expect("a file"), b"\xff\nab");
    assert_eq!(
        file.metadata().expect("a file").permissions().mode() & 0o777,
        0o600
    );
    assert!(host.path("/etc/link").is_symlink());

    let output = run(
        &host,
        &with_files("{path: /etc, append: true, content: a}"),
        &[],
    );
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr_of(&output).contains("cannot append to /etc: "));
}

#[test]
fn a_deferred_item_is_written_last() {
    let host = Host::new(&case(""));
    write(&host, "/b", "old");
    let document = with_files(
        "{path: /a, append: true, defer: true, content: z}, {path: /a, content: x}, \
         {path: /b, defer: true, content: new}, {path: /c, append: true, content: c}",
    );

    for _ in 0..2 {
        assert_eq!(apply(&host, &document), "");
        assert_eq!(
            ["/a", "/b", "/c"].map(|path| read(&host, path)),
            ["xz", "new", "c"]
        );
    }
}

#[test]
fn an_item_with_an_ignored_part_is_skipped() {
    const PATH: &str = "/etc/systemd/system/a.service.d/a.conf";
    let files = [
        "apend: true, content: b",
        "append: always, content: b",
        "contents: b",
        "content: {a: b}",
        "source: {uri: b}",
        "content: b, permisions: '0600'",
        "content: b, mode: '0600'",
        "content: b, permissions: ~",
        "content: b, ownr: core",
    ]
    .map(|rest| with_files(&format!("{{path: {PATH}, {rest}}}")));
    let drop_ins = ["contents: b", "content: [Service]"]
        .map(|rest| format!("#cloud-config\ncoreos: {{units: [{{name: a.service, drop-ins: [{{name: a.conf, {rest}}}]}}]}}"));

    for document in files.iter().chain(&drop_ins) {
        let host = Host::new(&case(""));
        apply_in_part(&host, document);
        assert!(!host.path(PATH).exists(), "{document}");

        write(&host, PATH, "kept");
        apply_in_part(&host, document);
        assert_eq!(read(&host, PATH), "kept");
    }
}

#[test]
fn an_item_with_a_misspelled_key_is_skipped_alone() {
    let hook = "hooks: [{name: a, key: /a, reload: a, @}]";
    let unit = "units: [{name: a.service, command: start, @}]";
    for (section, slip) in [
        (hook, "verfy: 'true'"),
        (hook, "verify: {command: 'true'}"),
        (hook, "wait: {min: 1, max: 2, mxa: 9}"),
        (hook, "templates: [{dest: /a, inline: a, chek: 'true'}]"),
        (unit, "contents: '[Service]'"),
        (unit, "dropins: [{name: a.conf, content: User=a}]"),
        (unit, "drop-ins: {name: a.conf, content: User=a}"),
        (unit, "drop-ins: [{nmae: a.conf, content: User=a}]"),
    ] {
        let host = Host::new(&case(""));
        let section = section.replace('@', slip);
        let document = format!("#cloud-config\ncoreos: {{etcd: {{name: m}}, {section}}}");
        let output = run(&host, &document, &["--sections=coreos"]);

        assert_eq!(output.status.code(), Some(3), "{slip}: {output:?}");
        assert_eq!(
            commands(&output),
            [["systemctl", "daemon-reload"]],
            "{slip}"
        );
        assert!(!host.path("/etc/etcd/hooks.d/a.yaml").exists(), "{slip}");
        assert!(read(&host, crate::waiting::DROP_IN).contains("ETCD_NAME=m"));
    }

    let host = Host::new(&case(""));
    let users = "#cloud-config\nusers: [{name: a, sytem: true}, {name: b}]";
    let output = run(&host, users, &[]);
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    let names = Vec::from_iter(commands(&output).iter_mut().filter_map(Vec::pop));
    assert_eq!(names, ["b"]);
}

#[test]
fn a_misspelled_key_keeps_the_earlier_version_of_a_hook() {
    let host = Host::new(&case(""));
    let document =
        "#cloud-config\ncoreos: {hooks: [{name: a, key: /a, reload: a, verify: 'true'}]}";
    apply(&host, document);

    apply_in_part(&host, &document.replace("verify", "verfy"));
    assert!(read(&host, "/etc/etcd/hooks.d/a.yaml").contains("verify:"));
}

#[test]
fn what_a_member_or_a_service_needs_to_start_is_not_skipped() {
    let host = Host::new(&case(""));
    apply(
        &host,
        &with_files("{path: /etc/default/etcd, content: ETCD_NAME=m, comment: a}"),
    );
    assert_eq!(read(&host, "/etc/default/etcd"), "ETCD_NAME=m");

    for (unit, slip) in [
        ("etcd.service", "contents: a"),
        ("a.service", "enabled: true"),
    ] {
        let document =
            format!("#cloud-config\ncoreos: {{units: [{{name: {unit}, command: start, {slip}}}]}}");
        let output = run(&host, &document, &[]);
        assert_eq!(output.status.code(), Some(3), "{output:?}");
        assert_eq!(
            commands(&output),
            [["systemctl", "start", "--no-block", unit]]
        );
    }
}

#[test]
fn an_ignored_section_removes_nothing() {
    for (name, value, path) in [
        (
            "hooks",
            "[{name: a, key: /a, reload: a}]",
            "/etc/etcd/hooks.d/a.yaml",
        ),
        (
            "exec-watch",
            "[{name: a, key: /a, command: a}]",
            "/etc/etcd/hooks.d/a.yaml",
        ),
        (
            "announce",
            "[{unit: a.service, value: a}]",
            "/run/systemd/system/etcd-announce@a.service.d/20-cloudinit.conf",
        ),
        ("site", "shop", "/etc/etcd/hooks.d/hooks-from"),
    ] {
        let host = Host::new(&case(""));
        let start = "#cloud-config\ncoreos:\n  etcd:\n    name: a\n";
        apply(&host, &format!("{start}  {name}: {value}"));
        let written = read(&host, path);

        for slip in [
            format!("{name}: {value}"),
            format!("    {name}: {value}"),
            format!("  {name}: {{a: {value}}}"),
            format!("  {name}x: {value}"),
            format!("---\n  {name}: {value}"),
        ] {
            assert_ne!(
                stderr_of(&run(&host, &format!("{start}{slip}"), &[])),
                "",
                "{slip}"
            );
            assert_eq!(read(&host, path), written, "{slip}");
        }

        apply(&host, "#cloud-config\ncoreos: x");
        assert_eq!(read(&host, path), written);

        apply(&host, &format!("{start}  unrelated: 1"));
        assert!(!host.path(path).exists(), "{name}");
    }
}

#[test]
fn a_hook_is_not_applied_without_an_essential_part() {
    for rest in [
        "command: [mv, /a, /b, ~]",
        "templates: [{dest: /etc/hosts, inline: a, append: true}]",
    ] {
        let host = Host::new(&case(""));
        let document = format!("#cloud-config\ncoreos: {{hooks: [{{name: a, key: /a, {rest}}}]}}");
        assert!(apply_in_part(&host, &document).contains("hook a is not applied"));
        assert!(!host.path("/etc/etcd/hooks.d/a.yaml").exists());
    }
}

#[test]
fn the_parts_of_one_line_are_appended_once() {
    let host = Host::new(&case(""));
    let document =
        with_files("{path: /a, append: true, content: a}, {path: /a, append: true, content: b}");
    for _ in 0..2 {
        apply(&host, &document);
        assert_eq!(read(&host, "/a"), "ab");
    }
}

#[test]
fn append_keeps_the_exported_addresses() {
    let host = Host::new(&case(""));
    let document = with_files("{path: /etc/environment, append: true, content: A=1}");
    for address in ["10.0.0.2", "10.0.0.3"] {
        write(
            &host,
            "/run/metadata/afterburn",
            &format!("AFTERBURN_AWS_IPV4_LOCAL={address}"),
        );
        assert!(
            run(&host, &document, &["--export-addresses"])
                .status
                .success()
        );

        let text = read(&host, "/etc/environment");
        let lines: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(lines, ["A=1", &format!("COREOS_PRIVATE_IPV4={address}")]);
    }
}

#[test]
fn a_document_that_loses_its_cluster_is_refused() {
    for (document, is_refused) in [
        ("coreos:\netcd: {peers: 'a:7001'}", true),
        ("coreos:\netcd2: {initial-cluster: 'a=http://a:2380'}", true),
        ("coreos: {etcd: {name: a}, peers: 'a:7001'}", true),
        ("coreos: {etcd: [{discovery: 'http://a/b'}]}", true),
        ("coreos: [{etcd: {peers: 'a:7001'}}]", true),
        ("coreos: {fleet: {etcd: {peers: 'a:7001'}}}", true),
        ("coreos: {etcd: {name: a}}\npeers: b", false),
        ("etcd: &a {peers: 'a:7001'}\ncoreos: {etcd: *a}", false),
    ] {
        let host = Host::new(&case(""));
        let output = run(
            &host,
            &format!("#cloud-config\n{document}"),
            &["--sections=coreos"],
        );
        assert_eq!(output.status.code(), Some(is_refused.into()), "{document}");
        assert_eq!(
            stderr_of(&output).contains("would found a cluster"),
            is_refused,
            "{document}"
        );
    }
}
