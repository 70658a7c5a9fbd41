//! What a document given by hand sets up is still there after a boot.

use std::fs;
use std::os::unix::fs::MetadataExt;

use crate::case::Host;
use crate::command_line::{case, run, stderr_of};
use crate::edits::{apply, read, write};
use crate::{commands, systemd};

const ANNOUNCER: &str = "#cloud-config\ncoreos: {announce: [{unit: web, value: v, check: probe}]}";
const HOOK: &str = "#cloud-config\ncoreos: {hooks: [{name: a, key: /a, command: 'true'}]}";
const KEPT_ANNOUNCER: &str = "/etc/systemd/system/etcd-announce@web.service.d/19-cloudinit.conf";
const KEPT_OPTIONS: &str = "/etc/systemd/system/etcd.service.d/19-cloudinit.conf";

fn new_packaged_host() -> Host {
    let host = Host::new(&case(""));
    write(
        &host,
        "/usr/lib/systemd/system/etcd.service",
        include_str!("../../units/etcd.service"),
    );
    host
}

/// Clears `/run`, applies `sections` as the packaged unit does, and returns the commands.
fn boot(host: &Host, sections: &str) -> Vec<String> {
    fs::remove_dir_all(host.path("/run")).expect("a directory");
    fs::create_dir(host.path("/run")).expect("a directory");
    let user_data = format!("#cloud-config\ncoreos: {{{sections}}}\n");
    write(host, "/var/lib/cloud/instance/user-data.txt", &user_data);

    let output = host.run(
        &case(""),
        &[],
        &["--from-cloud-init", "--sections=coreos", "--wait"],
    );
    assert!(output.status.success(), "{output:?}");
    commands(&output)
        .iter()
        .map(|words| words[1..].join(" "))
        .collect()
}

#[test]
fn the_service_of_a_hook_is_enabled_and_the_boot_starts_it() {
    let host = new_packaged_host();
    let enable = [
        "systemctl",
        "enable",
        "--force",
        "--no-reload",
        "etcd-hooks.service",
    ];
    assert_eq!(commands(&run(&host, HOOK, &[]))[0], enable);
    assert_eq!(boot(&host, ""), ["start --no-block etcd-hooks.service"]);
}

#[test]
fn an_announcer_stays_until_its_own_document_drops_it() {
    let host = new_packaged_host();
    apply(&host, ANNOUNCER);
    assert_eq!(boot(&host, ""), [""; 0]);

    let drop_in = read(&host, KEPT_ANNOUNCER);
    assert_eq!(systemd::environment(&drop_in)["ETCD_ANNOUNCE_VALUE"], "v");
    let files = drop_in
        .lines()
        .filter_map(|line| line.strip_prefix("EnvironmentFile="));
    let [commands, own] = Vec::from_iter(files)[..] else {
        panic!("{drop_in}");
    };
    assert_eq!(read(&host, commands), "ETCD_ANNOUNCE_CHECK=probe\n");
    assert_eq!(own, "-/etc/etcd/announce.d/%i.conf");

    // A boot without a document leaves nothing below `/run`.
    fs::remove_dir_all(host.path("/run")).expect("a directory");
    let link = "/etc/systemd/system/web.service.wants/etcd-announce@web.service";
    write(&host, link, "");
    assert!(apply(&host, "#cloud-config\n").contains("announcer web is removed"));
    for path in [KEPT_ANNOUNCER, commands, link] {
        assert!(!host.path(path).exists(), "{path}");
    }
}

#[test]
fn options_stay_until_the_boot_has_its_own() {
    let host = new_packaged_host();
    apply(&host, "#cloud-config\ncoreos: {etcd: {name: a, cors: '*'}}");
    boot(&host, "");
    assert_eq!(
        systemd::environment(&read(&host, KEPT_OPTIONS))["ETCD_CORS"],
        "*"
    );

    boot(&host, "etcd: {name: a}");
    assert!(!host.path(KEPT_OPTIONS).exists());
}

#[test]
fn options_that_no_boot_would_bring_back_are_refused() {
    let host = new_packaged_host();
    apply(&host, "#cloud-config\ncoreos: {etcd: {name: a}}");
    boot(&host, "etcd: {name: a}");

    for section in ["etcd: {name: a, cors: '*'}", "flannel: {interface: eth0}"] {
        let output = run(&host, &format!("#cloud-config\ncoreos: {{{section}}}"), &[]);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(
            stderr_of(&output).contains("give it to --join"),
            "{output:?}"
        );
    }
}

#[test]
fn options_with_which_etcd_would_not_start_are_refused_by_hand() {
    let host = new_packaged_host();
    let section = "etcd: {name: a, cors: nonsense}";
    let output = run(&host, &format!("#cloud-config\ncoreos: {{{section}}}"), &[]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(
        stderr_of(&output).contains("nothing was changed"),
        "{output:?}"
    );
    assert!(!host.path(KEPT_OPTIONS).exists());

    // Nobody can answer at boot, so the rest of the document must still be applied.
    boot(&host, section);
}

#[test]
fn the_copy_of_a_public_drop_in_has_no_password() {
    let host = new_packaged_host();
    let public = "[Service]\nEnvironment=\"ETCD_ANNOUNCE_CHECK=psql postgres://u:hunter2@db/x\"\n\
                  Environment=\"ETCD_ANNOUNCE_VALUE=v\"\n";
    let running = "/run/systemd/system/etcd-announce@web.service.d/20-cloudinit.conf";
    write(&host, running, public);
    apply(
        &host,
        &ANNOUNCER.replace("probe", "'psql postgres://u:hunter2@db/x'"),
    );

    assert_eq!(read(&host, running), public);
    let secrets = "/var/lib/etcd-cloudinit/etcd-announce@web.service.env";
    let copy = read(&host, KEPT_ANNOUNCER);
    assert!(
        copy.contains(secrets) && !copy.contains("hunter2"),
        "{copy}"
    );
    assert!(read(&host, secrets).contains("hunter2"));
    assert_eq!(
        host.path(secrets).metadata().expect("a file").mode() & 0o777,
        0o600
    );
}
