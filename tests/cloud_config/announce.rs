//! `coreos.announce` and `$hostname`.

use std::collections::BTreeMap;
use std::fs;

use crate::case::Host;
use crate::command_line::{case, run, stderr_of};
use crate::{commands, systemd};

const WEB: &str = r##"#cloud-config
coreos:
  announce:
    - unit: web.service
      key: /dns/$hostname
      value: '{"host": "$hostname", "text": "100% \$hostname"}'
      api: v3
      ttl: 010
      check: |
        test "$HOME" # why not
      check-interval: 2
      check_timeout: "5"
      check-failures: 3
      check-successes: 2
      primary: test -e /run/primary
      redundant: no
      ephemeral: true
      ignore-drain: no
"##;

fn drop_in(name: &str) -> String {
    format!("/run/systemd/system/etcd-announce@{name}.service.d/20-cloudinit.conf")
}

/// The private file with the commands of the announcer of `web`.
const COMMANDS: &str = "/run/etcd-cloudinit/etcd-announce@web.service.env";

/// Applies a document, and returns its commands without `systemctl`.
fn apply(host: &Host, text: &str, options: &[&str]) -> Vec<String> {
    let output = run(host, text, options);
    assert!(output.status.success(), "{}", stderr_of(&output));
    let commands = commands(&output);
    commands.iter().map(|words| words[1..].join(" ")).collect()
}

#[test]
fn each_setting_reaches_the_unit_and_a_second_run_changes_nothing() {
    let host = Host::new(&case(""));
    assert_eq!(
        apply(&host, WEB, &[]),
        [
            "enable --force --no-reload etcd-announce@web.service",
            "daemon-reload",
            "start --no-block web.service",
            "start --no-block etcd-announce@web.service",
        ]
    );
    let expected = [
        ("KEY", "/dns/host1"),
        ("VALUE", r#"{"host": "host1", "text": "100% $hostname"}"#),
        ("API", "v3"),
        ("TTL", "8"),
        ("CHECK_INTERVAL", "2"),
        ("CHECK_TIMEOUT", "5"),
        ("CHECK_FAILURES", "3"),
        ("CHECK_SUCCESSES", "2"),
        ("REDUNDANT", "false"),
        ("EPHEMERAL", "true"),
        ("IGNORE_DRAIN", "false"),
    ];
    let expected = expected.map(|(name, value)| (format!("ETCD_ANNOUNCE_{name}"), value.into()));
    let text = fs::read_to_string(host.path(&drop_in("web"))).expect("a drop-in");
    assert_eq!(systemd::environment(&text), BTreeMap::from(expected));
    assert_eq!(
        fs::read_to_string(host.path(COMMANDS)).expect("a file"),
        "ETCD_ANNOUNCE_CHECK=\"test \\\"\\$HOME\\\" # why not\n\"\nETCD_ANNOUNCE_PRIMARY=\"test -e /run/primary\"\n"
    );
    let again = run(&host, WEB, &["--dry-run"]);
    let printed = String::from_utf8_lossy(&again.stdout);
    assert!(again.status.success() && printed.lines().all(|line| line.starts_with("run ")));
}

#[test]
fn an_announcement_that_leaves_the_document_is_removed() {
    let host = Host::new(&case(""));
    apply(
        &host,
        &format!("{WEB}    - {{unit: db@1, value: x}}\n"),
        &[],
    );
    let link = "/run/systemd/system/db@1.service.wants/etcd-announce@db@1.service";
    fs::create_dir(host.path("/run/systemd/system/db@1.service.wants")).expect("a folder");
    host.link(link, "/lib/systemd/system/etcd-announce@.service");
    let exists = |path: &str| host.path(path).symlink_metadata().is_ok();
    let stop = String::from("stop --no-block etcd-announce@db@1.service");

    assert_eq!(apply(&host, WEB, &["--sections", "coreos.units"]), [""; 0]);
    assert!(exists(&drop_in("db@1")));
    assert!(apply(&host, WEB, &["--sections", "coreos.announce"]).contains(&stop));
    assert!(!exists(&drop_in("db@1")) && !exists(link) && exists(&drop_in("web")));
    assert!(!apply(&host, WEB, &[]).contains(&stop));
    assert_eq!(
        apply(&host, "#cloud-config\n", &[]),
        ["daemon-reload", "stop --no-block etcd-announce@web.service"]
    );
    assert_eq!(apply(&host, "#cloud-config\n", &[]), [""; 0]);
}

#[test]
fn the_units_of_the_document_decide_whether_an_announcer_starts() {
    for (unit, starts) in [
        ("{name: web.service, command: stop}", 0),
        ("{name: web.service, mask: true}", 0),
        ("{name: etcd-announce@web.service, mask: true}", 0),
        ("{name: etcd-announce@web.service, command: stop}", 0),
        ("{name: etcd-announce@web.service, command: start}", 1),
        ("{name: etcd-announce@web.service, enable: true}", 1),
    ] {
        let text = format!("{WEB}  units: [{unit}]\n");
        let commands = apply(&Host::new(&case("")), &text, &[]);
        for started in ["web.service", "etcd-announce@web.service"] {
            let found = commands
                .iter()
                .filter(|line| **line == format!("start --no-block {started}"));
            assert_eq!(found.count(), starts, "{unit}: {commands:?}");
        }
    }
}

#[test]
fn the_host_name_is_replaced_in_the_member_name_and_not_in_scripts() {
    let host = Host::new(&case(""));
    let read = |path: &str| fs::read_to_string(host.path(path)).expect("a file");
    let name = || {
        let text = read("/run/systemd/system/etcd.service.d/20-cloudinit.conf");
        systemd::environment(&text)["ETCD_NAME"].clone()
    };
    let text = "#cloud-config\nwrite_files: [{path: /script, content: echo $hostname \\$hostname}]\n\
                coreos:\n  etcd: {name: $hostname}\n";
    fs::write(host.path("/etc/hostname"), "# the name\n\nn7\n").expect("a file");
    apply(&host, text, &[]);
    assert_eq!(name(), "n7");
    assert_eq!(read("/script"), "echo $hostname \\$hostname");
    apply(&host, &format!("{text}hostname: chosen\n"), &[]);
    assert_eq!(name(), "chosen");
    apply(&host, &text.replace("etcd:", "etcd2:"), &[]);
    assert_eq!(name(), "$hostname");

    for shared in ["localhost", "LocalHost.localdomain"] {
        fs::write(host.path("/etc/hostname"), shared).expect("a file");
        let output = run(&host, text, &[]);
        assert_eq!(output.status.code(), Some(1));
        assert!(stderr_of(&output).contains("is localhost; set a unique hostname"));
        apply(&host, &text.replace("name: $hostname", "name: n1"), &[]);
    }

    fs::remove_file(host.path("/etc/hostname")).expect("removed");
    let output = run(&host, text, &[]);
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr_of(&output).contains(":4: error: $hostname is not known"));
}

#[test]
fn a_longer_name_is_not_the_host_name() {
    let host = Host::new(&case(""));
    let check = r"echo $hostname_f $hostnames \$hostname2 $hostname$hostname-a \$hostname";
    let text = format!(
        "#cloud-config\ncoreos:\n  etcd: {{name: $hostname_1}}\n  announce: [{{unit: web, value: x, check: '{check}'}}]\n"
    );
    let said = stderr_of(&run(&host, &text, &[]));
    assert!(said.contains(":3: warning: \"$hostname_1\" in"), "{said}");
    assert!(!said.contains(":4:"), "{said}");
    assert_eq!(
        fs::read_to_string(host.path(COMMANDS))
            .expect("a file")
            .trim_end(),
        r#"ETCD_ANNOUNCE_CHECK="echo \$hostname_f \$hostnames \\\$hostname2 host1host1-a \$hostname""#
    );
}

#[test]
fn a_misspelled_placeholder_in_a_key_or_value_gets_a_warning() {
    let host = Host::new(&case(""));
    for (written, found) in [
        ("/s/${hostname}", Some("${hostname}")),
        ("/s/%H", Some("%H")),
        ("${private_ipv4}:80", Some("${private_ipv4}")),
        ("$HOSTNAME:80", Some("$HOSTNAME")),
        ("$hostname_web", Some("$hostname_web")),
        (r"$hostname \$hostname \$private_ipv4", None),
        (r#"{"a": {"b": "/%C3%bc 100% $5 $ü $"}}"#, None),
    ] {
        let text = format!(
            "#cloud-config\ncoreos:\n  announce:\n    - unit: web\n      key: '{written}'\n      value: '{written}'\n"
        );
        let output = run(&host, &text, &[]);
        let said = stderr_of(&output);
        assert!(output.status.success(), "{said}");
        for (line, name) in [(5, "key"), (6, "value")] {
            let is_right = match found {
                Some(found) => said.contains(&format!(":{line}: warning: \"{found}\" in {name} ")),
                None => !said.contains("warning"),
            };
            assert!(is_right, "{written}: {said}");
        }
    }
}

#[test]
fn every_host_name_gives_a_dns_label_of_its_own() {
    let host = Host::new(&case(""));
    let text =
        "#cloud-config\ncoreos:\n  announce: [{unit: web, key: /skydns/$hostlabel, value: x}]\n";
    let label = |hostname: &str| {
        fs::write(host.path("/etc/hostname"), hostname).expect("a file");
        apply(&host, text, &[]);
        let text = fs::read_to_string(host.path(&drop_in("web"))).expect("a drop-in");
        systemd::environment(&text)["ETCD_ANNOUNCE_KEY"].replace("/skydns/", "")
    };
    assert_eq!(["db-1", "DB1"].map(label), ["db-1", "db1"]);
    let labels = [
        &"x".repeat(64),
        "any",
        "_db1",
        "db1-a",
        "db1_a",
        "db1.a",
        "db1.b",
    ]
    .map(label);
    for (index, one) in labels.iter().enumerate() {
        let is_allowed = |c| matches!(c, 'a'..='z' | '0'..='9' | '-');
        assert!(
            one.len() <= 63 && one.chars().all(is_allowed) && one != "any",
            "{one}"
        );
        assert!(!labels[..index].contains(one), "{one}");
    }
    let output = run(&host, &text.replace("$hostlabel", "$hostname"), &[]);
    assert!(stderr_of(&output).contains(":3: warning: CoreDNS cannot resolve"));
}

#[test]
fn the_specifier_of_the_host_name_is_replaced_in_addresses() {
    let host = Host::new(&case(""));
    for section in [
        "etcd: {peer-addr: '%H:2380'}",
        "etcd2: {name: '%H', initial-advertise-peer-urls: 'http://%H:2380'}",
    ] {
        apply(
            &host,
            &format!("#cloud-config\ncoreos:\n  {section}\n"),
            &[],
        );
        let path = host.path("/run/systemd/system/etcd.service.d/20-cloudinit.conf");
        let text = fs::read_to_string(path).expect("a drop-in");
        assert_eq!(systemd::environment(&text)["ETCD_PEER_ADDR"], "host1:2380");
    }
}

#[test]
fn a_name_differs_from_host_to_host_or_gets_a_warning() {
    let host = Host::new(&case(""));
    fs::write(host.path("/etc/hostname"), "DB1").expect("a file");
    let document = |section: &str| format!("#cloud-config\ncoreos:\n  {section}\n");
    apply(&host, &document("etcd: {name: $hostlabel}"), &[]);
    let path = host.path("/run/systemd/system/etcd.service.d/20-cloudinit.conf");
    let text = fs::read_to_string(path).expect("a drop-in");
    assert_eq!(systemd::environment(&text)["ETCD_NAME"], "db1");

    for section in [
        "etcd: {name: '%l'}",
        "etcd: {name: $HOSTNAME}",
        "etcd2: {name: $hostlabel}",
    ] {
        let output = run(&host, &document(section), &[]);
        assert!(stderr_of(&output).contains("all hosts get the same name"));
    }
    let listed = "etcd2: {name: '%H', initial-advertise-peer-urls: 'http://%H:2380', \
                  initial-cluster: 'a=http://a:2380,b=http://b:2380,c=http://c:2380'}";
    let output = run(&host, &document(listed), &["--validate"]);
    assert!(output.status.success(), "{output:?}");
}
