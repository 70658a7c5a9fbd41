//! The sources of the host's addresses. `tests/system/cases_clouds.sh` has those that cloud-init itself writes.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::json;

use crate::case::Host;
use crate::command_line::{case, in_a_namespace, stderr_of};

const INSTANCE_DATA: &str = "/run/cloud-init/instance-data.json";
const FULL_INSTANCE_DATA: &str = "/run/cloud-init/instance-data-sensitive.json";

fn put(host: &Host, path: &str, text: &str) {
    fs::create_dir_all(host.path(path).parent().expect("a folder")).expect("a folder");
    fs::write(host.path(path), text).expect("a file");
}

fn new_host() -> Host {
    let host = Host::new(&case(""));
    let document = "#cloud-config\nwrite_files: [{path: /private, content: $private_ipv4}]\n";
    put(&host, "/var/lib/cloud/instance/user-data.txt", document);
    put(&host, "/drive/openstack/latest/user_data", document);
    host
}

fn private(host: &Host) -> Option<String> {
    fs::read_to_string(host.path("/private")).ok()
}

/// Applies the document and returns the log.
fn apply(host: &Host, options: &[&str]) -> String {
    let output = host.run(&case(""), &[], options);
    assert!(output.status.success(), "{}", stderr_of(&output));
    stderr_of(&output)
}

/// Checks that a file gives 10.0.0.2 and 203.0.113.7, and that their origin is logged.
fn check(path: &str, text: &str) {
    let host = new_host();
    put(&host, path, text);
    let (source, origin) = if path.starts_with("/drive") {
        ("--from-configdrive=/drive", "the config drive")
    } else {
        ("--from-cloud-init", path)
    };
    assert_eq!(
        apply(&host, &[source]),
        format!(
            "etcd-cloudinit: $private_ipv4 is 10.0.0.2, from {origin}\n\
                 etcd-cloudinit: $public_ipv4 is 203.0.113.7, from {origin}\n"
        ),
        "{text}"
    );
    assert_eq!(private(&host).as_deref(), Some("10.0.0.2"));
}

#[test]
fn azure_and_hetzner_are_read() {
    let addresses = json!([{"privateIpAddress": "10.0.0.2", "publicIpAddress": "203.0.113.7"}]);
    let azure = json!({"imds": {"network": {"interface": [{"ipv4": {"ipAddress": addresses}}]}}});
    let networks =
        json!([{"interface_num": 2, "ip": "10.2.0.2"}, {"interface_num": 1, "ip": "10.0.0.2"}]);
    let hetzner =
        json!({"local-ipv4": "", "public-ipv4": "203.0.113.7", "private-networks": networks});
    for metadata in [azure, hetzner] {
        check(
            INSTANCE_DATA,
            &json!({"ds": {"meta_data": metadata}}).to_string(),
        );
    }
}

#[test]
fn the_addresses_come_from_roots_file_and_nothing_else_of_it_is_printed() {
    let metadata =
        json!({"local-ipv4": "10.0.0.2", "public-ipv4": "203.0.113.7", "ipv6": "hunter2"});
    let full =
        json!({"ds": {"meta_data": metadata}, "merged_cfg": {"password": "hunter2"}}).to_string();
    check(FULL_INSTANCE_DATA, &full);

    // From cloud-init 26.2.1 on, the public file has only a placeholder.
    let host = new_host();
    put(
        &host,
        INSTANCE_DATA,
        r#"{"ds": "redacted for non-root user"}"#,
    );
    put(&host, FULL_INSTANCE_DATA, &full);
    apply(&host, &["--from-cloud-init"]);
    assert_eq!(private(&host).as_deref(), Some("10.0.0.2"));

    put(&host, FULL_INSTANCE_DATA, &full[..full.len() - 2]);
    let output = host.run(&case(""), &[], &["--from-cloud-init"]);
    assert_eq!(output.status.code(), Some(1));
    let printed = stderr_of(&output) + &String::from_utf8_lossy(&output.stdout);
    assert!(
        printed.contains(FULL_INSTANCE_DATA) && !printed.contains("hunter2"),
        "{printed}"
    );
}

#[test]
#[ignore = "needs user namespaces, and setpriv"]
fn without_access_to_roots_file_the_public_one_is_read() {
    let host = new_host();
    for (path, address) in [
        (INSTANCE_DATA, "10.0.0.2"),
        (FULL_INSTANCE_DATA, "10.0.0.3"),
    ] {
        put(
            &host,
            path,
            &json!({"ds": {"meta_data": {"local-ipv4": address}}}).to_string(),
        );
    }
    let forbidden = fs::Permissions::from_mode(0o000);
    fs::set_permissions(host.path(FULL_INSTANCE_DATA), forbidden).expect("a mode");

    let script = r#"setpriv --bounding-set=-dac_override,-dac_read_search "$2" --root "$1" --from-cloud-init"#;
    let output = in_a_namespace(&host, script);
    assert!(output.status.success(), "{}", stderr_of(&output));
    assert_eq!(private(&host).as_deref(), Some("10.0.0.2"));
}

#[test]
fn gce_without_addresses_is_explained() {
    let host = new_host();
    put(&host, INSTANCE_DATA, r#"{"v1": {"platform": "gce"}}"#);
    let output = host.run(&case(""), &[], &["--from-cloud-init"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr_of(&output).contains("no addresses on GCE"));
}

#[test]
fn afterburn_is_read() {
    for (provider, private, public) in [
        ("AWS", "IPV4_LOCAL", "IPV4_PUBLIC"),
        ("AZURE", "IPV4_DYNAMIC", "IPV4_VIRTUAL"),
        ("DIGITALOCEAN", "IPV4_PRIVATE_0", "IPV4_PUBLIC_0"),
        ("GCP", "IP_LOCAL_0", "IP_EXTERNAL_0"),
        ("HETZNER", "PRIVATE_IPV4_0", "PUBLIC_IPV4"),
    ] {
        let lines = [
            ("IPV4_ANCHOR_0", "10.19.0.5"),
            ("PRIVATE_IPV4_1", "10.1.0.2"),
            (private, "10.0.0.2"),
            (public, "203.0.113.7"),
        ];
        let text = lines
            .map(|(name, value)| format!("AFTERBURN_{provider}_{name}={value}\n"))
            .concat();
        check("/run/metadata/afterburn", &text);
        check(
            "/run/metadata/flatcar",
            &text.replace("AFTERBURN", "COREOS"),
        );
    }
}

#[test]
fn a_config_drive_is_read() {
    let ec2 = json!({"local-ipv4": "10.0.0.2", "public-ipv4": "203.0.113.7"});
    check("/drive/ec2/latest/meta-data.json", &ec2.to_string());
    let networks = [
        ("a", "203.0.113.7"),
        ("a", "10.19.0.5"),
        ("b", "10.0.0.2/20"),
    ]
    .map(|(link, address)| json!({"type": "ipv4", "link": link, "ip_address": address}));
    check(
        "/drive/openstack/latest/network_data.json",
        &json!({"networks": networks}).to_string(),
    );
}

#[test]
fn exported_addresses_follow_the_host_and_the_operators_lines_stay() {
    let host = new_host();
    let own = "LANG=C\nCOREOS_PUBLIC_IPV4=198.51.100.1";
    put(&host, "/etc/environment", own);
    for address in ["10.0.0.2", "10.0.0.3"] {
        let metadata = json!({"local-ipv4": address, "public-ipv4": "203.0.113.7"});
        put(
            &host,
            INSTANCE_DATA,
            &json!({"ds": {"meta-data": metadata}}).to_string(),
        );
        apply(&host, &["--from-cloud-init", "--export-addresses"]);
        assert_eq!(private(&host).as_deref(), Some(address));
        let text = fs::read_to_string(host.path("/etc/environment")).expect("a file");
        let lines: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(
            lines.join("\n"),
            format!("{own}\nCOREOS_PRIVATE_IPV4={address}")
        );
    }
    fs::write(host.path("/etc/environment"), b"A=\xff\n").expect("a file");
    let log = apply(&host, &["--from-cloud-init", "--export-addresses"]);
    assert!(log.contains("warning: cannot write the addresses"), "{log}");
}

#[test]
#[ignore = "needs user and network namespaces, and ip"]
fn the_private_network_is_detected() {
    // eth0 has the default route.
    for (layout, expected) in [
        (
            "eth0=203.0.113.7 eth0=10.19.0.5 eth1=10.114.0.2",
            Some("10.114.0.2"),
        ),
        (
            "eth0=203.0.113.7 eth0:1=10.19.0.5 wg0=10.8.0.1 ens4=10.114.0.2",
            Some("10.114.0.2"),
        ),
        ("eth0=100.64.0.9 enp7s0=10.0.0.2", Some("10.0.0.2")),
        (
            "eth1=10.1.0.2 eth0=10.0.0.2 eth0=2001:db8::1",
            Some("10.0.0.2"),
        ),
        (
            "docker0=172.17.0.1 eth0=203.0.113.7 eth0=192.168.0.2",
            Some("192.168.0.2"),
        ),
        (
            "docker0=172.17.0.1 br-0123456789ab=172.18.0.1 eth0=203.0.113.7",
            None,
        ),
    ] {
        let host = new_host();
        let script = format!(
            r#"set -e
            for one in {layout}; do
                label=${{one%=*}}; name=${{label%:*}}
                ip link show $name >/dev/null 2>&1 || ip link add $name up type bridge
                ip address add ${{one#*=}} dev $name label $label
            done
            ip route add default dev eth0
            "$2" --from-cloud-init --detect-addresses --root "$1""#
        );
        let log = stderr_of(&in_a_namespace(&host, &script));
        assert!(log.contains("from the interface"), "{layout}: {log}");
        assert_eq!(private(&host).as_deref(), expected, "{layout}: {log}");
    }
}
