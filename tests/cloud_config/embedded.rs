//! The document that user-data embeds in `write_files`.

use std::fs;
use std::process::Output;

use base64::prelude::{BASE64_STANDARD, Engine};
use oxetcd_testing::process::isolated;

use crate::case::Host;
use crate::command_line::{case, run, stderr_of};

const DROP_IN: &str = "/run/systemd/system/etcd.service.d/20-cloudinit.conf";
const PATH: &str = "/etc/credstore/etcd.cloud-config";
const INNER: &str =
    "#cloud-config\ncoreos:\n  etcd:\n    name: mine\n    addr: $private_ipv4:4001\n";

/// Returns user-data in which the document begins on line 6, in column 7.
fn wrap(document: &str) -> String {
    let lines = document.lines().map(|line| format!("      {line}\n"));
    format!(
        "#cloud-config\nwrite_files:\n  - path: {PATH}\n    permissions: \"0600\"\n    content: |\n{}",
        lines.collect::<String>()
    )
}

/// Runs the command of the unit on what cloud-init has left. Returns the output, and the options of etcd.
fn boot(user_data: &str, merged: &str, credential: Option<&str>) -> (Output, String) {
    let host = Host::new(&case(""));
    let instance = host.path("/var/lib/cloud/instance");
    fs::create_dir_all(&instance).expect("a directory");
    fs::write(instance.join("user-data.txt"), user_data).expect("a file");
    fs::write(instance.join("cloud-config.txt"), merged).expect("a file");
    if let Some(text) = credential {
        fs::write(host.path("/tmp/etcd.cloud-config"), text).expect("a file");
    }
    let output = isolated(env!("CARGO_BIN_EXE_etcd-cloudinit"))
        .args([
            "--from-systemd-credentials",
            "--sections",
            "coreos",
            "--root",
        ])
        .arg(host.path("/"))
        .env("CREDENTIALS_DIRECTORY", host.path("/tmp"))
        .env("COREOS_PRIVATE_IPV4", "10.0.0.7")
        .output()
        .expect("the program runs");
    (
        output,
        fs::read_to_string(host.path(DROP_IN)).unwrap_or_default(),
    )
}

fn validate(text: &str) -> Vec<(u64, String)> {
    let output = run(&Host::new(&case("")), text, &["--validate", "-o", "json"]);
    let findings: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).expect("JSON");
    let locate = |one: &serde_json::Value| {
        (
            one["line"].as_u64().expect("a line"),
            one["message"].to_string(),
        )
    };
    findings.iter().map(locate).collect()
}

#[test]
fn findings_are_those_of_the_plain_form_at_the_lines_of_the_file() {
    assert_eq!(validate(&wrap(INNER)), []);
    for more in [
        "    adr: x\n",
        "  units:\n\n    - {name: a.service, command: begin}\n",
        "  announce: [{unit: a}]\n",
    ] {
        let document = format!("{INNER}{more}");
        let [(line, message)] = &validate(&document)[..] else {
            panic!("{more}");
        };
        assert_eq!(validate(&wrap(&document)), [(line + 5, message.clone())]);
        let encoded = wrap("").replace('|', &BASE64_STANDARD.encode(document.as_bytes()))
            + "    encoding: b64\n";
        assert_eq!(validate(&encoded), [(5, message.clone())]);
    }
    assert_eq!(validate(&wrap(&format!("{INNER}    a: b: c\n")))[0].0, 11);
    assert_eq!(validate(&wrap(INNER).replace("0600", "0644"))[0].0, 4);
}

#[test]
fn every_way_to_the_host_gives_the_same_options() {
    let (wrapped, expected) = (wrap(INNER), boot(INNER, INNER, None).1);
    assert!(expected.contains("10.0.0.7:4001"), "{expected}");
    let template = format!(
        "## template: jinja\n{}",
        wrapped.replace("mine", "{{ v1.local_hostname }}")
    );
    for credential in [None, Some(INNER), Some("")] {
        assert_eq!(boot(&wrapped, &wrapped, credential).1, expected);
        assert_eq!(boot(&template, &wrapped, credential).1, expected);
    }
    assert_eq!(boot("", "", Some(&wrapped)).1, expected);

    let (output, edited) = boot(&wrapped, &wrapped, Some(&INNER.replace("mine", "edited")));
    assert_eq!(edited, expected.replace("mine", "edited"));
    assert!(stderr_of(&output).contains("overrides the different document"));

    let host = Host::new(&case(""));
    fs::write(
        host.path("/etc/environment"),
        "COREOS_PRIVATE_IPV4=10.0.0.7\n",
    )
    .expect("a file");
    assert!(run(&host, &wrapped, &[]).status.success());
    assert_eq!(fs::read_to_string(host.path(PATH)).expect("a file"), INNER);
}

#[test]
fn a_typo_around_the_document_keeps_etcd_from_starting() {
    let path = format!("  - path: {PATH}\n");
    for (right, wrong, credential) in [
        ("write_files:", "write_file:", None),
        ("write_files:\n", "", None),
        (&path, "", None),
        (&path, "  - path: /opt/job\n    content: x\n", None),
        ("- path", "  path", None),
        ("path:", "paht:", None),
        (PATH, "", None),
        ("credstore", "credstor", None),
        ("etcd.cloud-config", "etcd.cloudconfig", None),
        ("content:", "contents:", Some("")),
        ("content: |", "content:", None),
        ("content: |", "content: >", None),
        ("      #cloud-config\n", "", None),
        ("      coreos:", "    coreos:", Some("#cloud-config\n")),
        ("      coreos:\n", "", None),
        (
            "          addr:",
            "    addr:",
            Some("#cloud-config\ncoreos:\n  etcd:\n    name: mine\n"),
        ),
    ] {
        let text = wrap(INNER).replacen(right, wrong, 1);
        let (output, options) = boot(&text, &text, credential);
        assert_eq!(
            (output.status.code(), options.as_str()),
            (Some(1), ""),
            "{text}"
        );
    }
    let part = BASE64_STANDARD.encode(wrap(INNER).as_bytes());
    let mime = format!(
        "Content-Type: multipart/mixed; boundary=b\n\n--b\nContent-Transfer-Encoding: base64\n\n{part}\n\n--b--\n"
    );
    assert_eq!(
        boot(
            &mime,
            "#cloud-config\nwrite_files: [{path: /other}]\n",
            None
        )
        .0
        .status
        .code(),
        Some(1)
    );
    assert_eq!(
        boot(&wrap(INNER).replacen('#', "# ", 1), "", None)
            .0
            .status
            .code(),
        Some(1)
    );

    let for_others = wrap(INNER).replace(PATH, "/var/www/member.yaml");
    assert!(boot(&for_others, &for_others, None).0.status.success());
}
