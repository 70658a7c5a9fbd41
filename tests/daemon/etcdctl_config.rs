//! The client configuration: flags, variables and the file.

use std::fs;

use crate::cluster::{Cluster, free_ports};
use crate::etcdctl::{at, expect, lock_down};
use crate::mock_discovery::Mock;

#[test]
fn flags_precede_variables_and_these_the_file() {
    let cluster = Cluster::start(1);
    let member = cluster.members[0].client;
    lock_down(member);
    let path = |name| cluster.directory().join(name).display().to_string();
    let (file, password) = (path("client.conf"), path("password"));
    fs::write(&password, "pw\r\n").expect("written");
    let text = format!(
        "\u{feff}endpoints = ['{member}']\r\nusername = 'root'\r\npassword_file = 'password'"
    );
    fs::write(&file, text).expect("written");
    let config = ("ETCDCTL_CONFIG", file.as_str());
    let wrong = ("ETCDCTL_USERNAME", "root:wrong");
    expect(&[config], "get /formed", 0, "yes");
    expect(&[config, wrong], "get /formed", 4, "110");
    expect(&[config, wrong], "-u root:pw get /formed", 0, "yes");
    let get = format!("-C {member} get /formed");
    expect(&[config], &get, 0, "yes");
    expect(&[("ETCDCTL_USERNAME", "root:pw")], &get, 0, "yes");
    expect(
        &[
            ("ETCDCTL_USERNAME", "root"),
            ("ETCDCTL_PASSWORD_FILE", &password),
        ],
        &get,
        0,
        "yes",
    );
    // The user of the file is not sent to an endpoint that the file does not name.
    expect(
        &[config],
        &format!("-C localhost:{} get /formed", member.port()),
        4,
        "110",
    );
}

#[test]
fn a_faulty_file_is_named_without_its_secrets() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("client.conf").display().to_string();
    let closed = free_ports(1)[0];
    let list = format!("--config {file} ls");
    at(closed, &list, 1, "cannot read");
    for (text, problem) in [
        ("\nca-file = 'x'", "line 2: unknown field `ca-file`"),
        ("password = 'hunter2'", "password_file"),
        ("username = 'root:hunter2'", "password_file"),
        ("password_file = 'x'", "needs username"),
        ("cert_file = 'x'", "key_file"),
        ("peers = 5", "list of URLs"),
    ] {
        fs::write(&file, text).expect("written");
        let said = at(closed, &list, 1, problem);
        assert!(said.contains(&file) && !said.contains("hunter2"), "{said}");
    }
    at(closed, &format!("--config {file} completion bash"), 0, "");
}

#[test]
fn urls_are_refused_with_the_true_reason() {
    let closed = free_ports(1)[0];
    for user in ["u:hunter2", "u:hunter2,x", "u:hunter2/x", "u"] {
        let said = at(format!("http://{user}@{closed}"), "ls", 1, "use --username");
        assert!(!said.contains("hunter2"), "{said}");
    }
    for rest in ["/etcd", "/v2/keys/", "?a=b"] {
        at(
            format!("http://{closed}{rest}"),
            "ls",
            1,
            "has a path or a query",
        );
    }
}

#[test]
fn flags_of_etcdctl_2_work_or_name_their_replacement() {
    let silent = Mock::start(|_| None).address;
    at(silent, "--timeout 250ms ls", 2, "within 0.25 s");
    at(
        silent,
        "--timeout 1m30s --total-timeout 0.2s ls",
        4,
        "--total-timeout",
    );
    at(silent, "--total-timeout soon ls", 1, "500ms");
    at(
        silent,
        "-D example.invalid --insecure-discovery ls",
        1,
        "--peers",
    );
    at(silent, "backup", 1, "snapshot save");
}

#[test]
fn failed_and_overdue_backups_are_reported() {
    let cluster = Cluster::start(1);
    let state = cluster.directory().display().to_string();
    let peers = cluster.members[0].client.to_string();
    let variables = [
        ("ETCDCTL_BACKUP_STATE", state.as_str()),
        ("ETCDCTL_PEERS", &peers),
    ];
    let success = fs::File::create(format!("{state}/.last-success")).expect("created");
    let age = std::time::Duration::from_secs(30 * 3600);
    success
        .set_modified(std::time::SystemTime::now() - age)
        .expect("set");
    for (record, failing, overdue, text) in [
        ("success 170", 0, 0, ": the newest backup is 30 h old"),
        ("success 1d 12h", 0, 0, ": the newest backup is 30 h old"),
        ("success 26", 0, 1, "overdue"),
        ("exit-code 170", 1, 0, "failed (exit-code)"),
        ("", 1, 1, "failed (not recorded)"),
    ] {
        fs::write(format!("{state}/.last-result"), record).expect("written");
        let run = |command, code, part: &str| {
            expect(
                &variables,
                &format!("{command} --state-dir {state}"),
                code,
                part,
            )
        };
        run("hook status", 0, text);
        run(
            "hook metrics",
            0,
            &format!("oxetcd_backup_failing {failing}"),
        );
        run(
            "hook metrics",
            0,
            &format!("oxetcd_backup_overdue {overdue}"),
        );
        if failing + overdue > 0 {
            run("doctor", 5, text);
        }
    }
}
