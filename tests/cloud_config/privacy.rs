//! No file that all users can read has a secret of the document.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use crate::case::Host;
use crate::command_line::{case, run, stderr_of};
use crate::edits::{apply, write};

const HOOK: &str =
    "coreos: {hooks: [{name: a, key: /a, command: a, environment: {TOKEN: s3cret}}]}";

/// Lists the modes of the files below `directory` that have the secret.
fn list_modes(directory: &Path) -> Vec<u32> {
    let mut modes = Vec::new();
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            modes.extend(list_modes(&path));
        } else if fs::read_to_string(&path).expect("text").contains("s3cret") {
            modes.push(path.metadata().expect("a file").mode() & 0o777);
        }
    }
    modes
}

#[test]
fn generated_files_with_a_secret_are_private() {
    for body in [
        HOOK,
        "coreos: {announce: [{unit: a, value: a, check: 'curl -u a:s3cret localhost'}]}",
        "coreos: {announce: [{unit: a, value: a, primary: PGPASSWORD=s3cret psql}]}",
        "coreos: {etcd: {discovery-proxy: 'http://a:s3cret@proxy:3128'}}",
        "coreos: {fleet: {etcd-servers: 'http://b:4001,http://a:s3cret@a:4001'}}",
        "coreos: {locksmith: {etcd-password: s3cret}}",
        "write_files: [{path: /etc/credstore/etcd.key, content: s3cret}]",
    ] {
        let host = Host::new(&case(""));
        write(&host, "/usr/lib/systemd/system/etcd.service", "");
        apply(&host, &format!("#cloud-config\n{body}"));
        fs::remove_file(host.path("/tmp/input")).expect("a file");

        let modes = list_modes(&host.path("/"));
        assert!(
            !modes.is_empty() && modes.iter().all(|mode| *mode == 0o600),
            "{body}: {modes:?}"
        );
    }
}

#[test]
fn a_public_hook_file_is_not_touched_until_its_hook_changes() {
    let host = Host::new(&case(""));
    let (document, file) = (
        format!("#cloud-config\n{HOOK}"),
        host.path("/etc/etcd/hooks.d/a.yaml"),
    );
    apply(&host, &document);
    fs::set_permissions(&file, Permissions::from_mode(0o644)).expect("a mode");

    let output = run(&host, &document, &["--dry-run"]);
    assert!(
        !String::from_utf8_lossy(&output.stdout).contains("write"),
        "{output:?}"
    );
    apply(&host, &document.replace("s3cret", "other"));
    assert_eq!(file.metadata().expect("a file").mode() & 0o777, 0o600);
}

const KEY: &str = "'-----BEGIN EC PRIVATE KEY-----'";

/// Returns a host whose account `etcd` has the IDs 990 and 991.
fn new_host_with_etcd() -> Host {
    let host = Host::new(&case(""));
    write(
        &host,
        "/etc/passwd",
        "root:x:0:0::/root:\ncore:x:500:500::/home/core:\netcd:x:990:991::/:\n",
    );
    write(
        &host,
        "/etc/group",
        "root:x:0:\ncore:x:500:\ndocker:x:233:\netcd:x:991:\n",
    );
    host
}

/// Applies `body`, and checks the mode, the UID and the GID of `path`. Only root can set the IDs, which a second run must keep.
fn assert_access(host: &Host, body: &str, path: &str, (mode, uid, gid): (u32, u32, u32)) {
    let runs = if host.runs_as_root() { 2 } else { 1 };
    for _ in 0..runs {
        apply(host, &format!("#cloud-config\n{body}"));
        let found = host.path(path).metadata().expect("a file");
        assert_eq!(found.mode() & 0o777, mode, "{body}");
        if host.runs_as_root() {
            assert_eq!((found.uid(), found.gid()), (uid, gid), "{body}");
        }
    }
}

#[test]
fn a_private_file_gets_no_further_readers() {
    const PATH: &str = "/etc/app/db.env";
    for (mode, settings, expected) in [
        (0o600, "", (0o600, 500, 233)),
        (0o640, "", (0o640, 500, 233)),
        (0o640, ", owner: root", (0o640, 0, 233)),
        (0o640, ", owner: 'root:core'", (0o600, 0, 500)),
        (0o600, ", permissions: '0644'", (0o644, 0, 0)),
    ] {
        let host = new_host_with_etcd();
        write(&host, PATH, "PASSWORD=old");
        fs::set_permissions(host.path(PATH), Permissions::from_mode(mode)).expect("a mode");
        if host.runs_as_root() {
            chown(host.path(PATH), Some(500), Some(233)).expect("an owner");
        }

        let body = format!("write_files: [{{path: {PATH}, content: PASSWORD=new{settings}}}]");
        assert_access(&host, &body, PATH, expected);
    }
}

#[test]
fn a_new_key_is_private_but_etcd_can_read_its_own() {
    const PATH: &str = "/srv/tls/a.pem";
    const OPTION: &str = "coreos: {etcd: {cert-file: /srv/tls/a.pem, key-file: /srv/tls/a.pem}}";
    for (settings, more, drop_in, expected) in [
        ("", "", "", (0o600, 0, 0)),
        (", owner: core", "", "", (0o600, 500, 0)),
        (", owner: 'root:docker'", "", "", (0o640, 0, 233)),
        ("", OPTION, "", (0o640, 0, 991)),
        (", owner: 'root:root'", OPTION, "", (0o640, 0, 991)),
        (", owner: etcd", OPTION, "", (0o600, 990, 0)),
        (
            "",
            "",
            "Environment=ETCD_KEY_FILE=/srv/tls/a.pem",
            (0o640, 0, 991),
        ),
        ("", OPTION, "User=core", (0o640, 0, 500)),
    ] {
        let host = new_host_with_etcd();
        write(
            &host,
            "/etc/systemd/system/etcd.service.d/own.conf",
            &format!("[Service]\n{drop_in}\n"),
        );
        let body = format!("write_files: [{{path: {PATH}, content: {KEY}{settings}}}]\n{more}");
        assert_access(&host, &body, PATH, expected);
    }
}

#[test]
fn a_key_for_etcd_is_private_on_a_host_without_its_account() {
    const PATH: &str = "/etc/etcd/client.key";
    let body = format!("write_files: [{{path: {PATH}, content: {KEY}}}]");
    assert_access(&Host::new(&case("")), &body, PATH, (0o600, 0, 0));

    // Below `--root`, no user is created, so only a warning shows who would own the key.
    let host = Host::new(&case(""));
    let document = format!("#cloud-config\n{body}\nusers: [{{name: etcd}}]");
    let warnings = stderr_of(&run(&host, &document, &[]));
    let mut lines = warnings.lines().filter_map(|line| line.split_once(PATH));
    assert!(lines.any(|(_, rest)| rest.contains("etcd")), "{warnings}");
    let found = host.path(PATH).metadata().expect("a file");
    assert_eq!(found.mode() & 0o777, 0o600);
}
