//! No file that all users can read has a secret of the document.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use crate::case::Host;
use crate::command_line::{case, run};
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
