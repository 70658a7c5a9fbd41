//! `etcdctl -o json`: every result and every error is JSON.

use std::process::Output;

use oxetcd_testing::process::isolated;
use serde_json::Value;

use crate::cluster::Cluster;

/// Commands with their arguments, in an order in which each succeeds. DIR is a directory for files.
const COMMANDS: &[&str] = &[
    "set /a 1",
    "get /a",
    "ls /",
    "mk /b 1",
    "update /b 2",
    "mkdir /d",
    "setdir /e",
    "updatedir /e --ttl 60",
    "rmdir /d",
    "rm /b",
    "export",
    "snapshot save DIR/backup.snap",
    "snapshot status DIR/backup.snap",
    "snapshot restore DIR/backup.snap --data-dir DIR/restored --name n1",
    "cluster-health",
    "status",
    "debug DIR/debug.txt",
    "member list",
    "config get",
    "config set activeSize 5",
    "role add web",
    "role grant web --path /web/* --read",
    "role get web",
    "role list",
    "user add alice:secret",
    "user grant alice --roles web",
    "user get alice",
    "user list",
    "user remove alice",
    "role remove web",
    "hook new proxy --dir DIR",
    "secret new",
    "tls init DIR/tls --hosts n1=127.0.0.1",
    "tls renew DIR/tls",
];

fn run(cluster: &Cluster, line: &str) -> Output {
    let directory = cluster.directory().display().to_string();
    let mut command = isolated(env!("CARGO_BIN_EXE_etcdctl"));
    // As people copy it from a browser.
    command.arg(format!("--peers={}/", cluster.members[0].client));
    command.args(["-o", "json"]);
    let words = line.split(' ').map(|word| word.replace("DIR", &directory));
    command.args(words).output().expect("etcdctl starts")
}

#[test]
fn results_and_errors_are_json() {
    let cluster = Cluster::start(1);
    for line in COMMANDS {
        let output = run(&cluster, line);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{line}: {errors}");
        let result = serde_json::from_slice::<Value>(&output.stdout);
        assert!(result.is_ok(), "{line}: {result:?}");
    }
    for (line, status) in [("get /none", 4), ("sett /a 1", 1), ("user get bob", 1)] {
        let output = run(&cluster, line);
        let error: Value = serde_json::from_slice(&output.stderr).expect("JSON");
        assert_eq!(error["exitCode"], status, "{line}: {error}");
        assert_eq!(output.status.code(), Some(status), "{line}");
    }
}
