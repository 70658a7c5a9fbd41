//! `etcdctl lock`: order, release, loss, and the loss of the leader.

use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use oxetcd_testing::process::isolated;

use crate::cluster::{Cluster, QUICK_ELECTIONS, TIMEOUT};
use crate::exec_watch::{Watcher, wait};
use crate::http::request;
use crate::proxy::start_proxy;

/// Notes the number and the lock's index, then waits until the file `end-NUMBER` exists.
fn holder(number: usize) -> String {
    format!(
        "trap 'echo {number} term >>log; exit 7' TERM; echo {number} $ETCD_LOCK_INDEX >>log; \
         until [ -e end-{number} ]; do sleep 0.05; done; echo {number} end >>log; exit 3"
    )
}

fn contend(directory: &Path, members: &[SocketAddr], ttl: &str, number: usize) -> Watcher {
    let script = holder(number);
    let arguments = ["lock", "/lock", "--ttl", ttl, "--", "sh", "-c", &script];
    Watcher::start(directory, members, &arguments)
}

fn log(directory: &Path) -> Vec<String> {
    let text = fs::read_to_string(directory.join("log")).unwrap_or_default();
    text.lines().map(String::from).collect()
}

fn wait_for_lines(directory: &Path, count: usize) -> Vec<String> {
    wait(
        || log(directory).len() >= count,
        || format!("{:?}", log(directory)),
    );
    log(directory)
}

fn end(directory: &Path, number: usize) {
    fs::write(directory.join(format!("end-{number}")), "").expect("a file");
}

fn index(line: &str) -> u64 {
    let last = line.split(' ').next_back();
    last.and_then(|index| index.parse().ok()).expect("an index")
}

/// The keys in the queue, each with its modifiedIndex.
fn queue(cluster: &Cluster) -> Vec<(String, u64)> {
    let running = cluster.members.iter().filter(|member| member.is_running());
    let mut answers = running.filter_map(|member| member.get("/v2/keys/lock?quorum=true").ok());
    let listing = answers.next().expect("an answer").json();
    let nodes = listing["node"]["nodes"].as_array().cloned();
    let nodes = nodes.unwrap_or_default();
    let keys = nodes.iter().filter_map(|node| {
        Some((
            node["key"].as_str()?.to_owned(),
            node["modifiedIndex"].as_u64()?,
        ))
    });
    keys.collect()
}

#[test]
fn locks_are_granted_in_order_and_released() {
    let cluster = Cluster::start(3);
    let directory = tempfile::tempdir().expect("a directory");
    let here = directory.path();
    let members: Vec<SocketAddr> = cluster.members.iter().map(|member| member.client).collect();
    let mut first = contend(here, &members, "60", 1);
    let start = index(&wait_for_lines(here, 1)[0]);
    let mut second = contend(here, &members, "60", 2);
    wait(|| queue(&cluster).len() == 2, || first.said());
    let mut third = contend(here, &members, "60", 3);
    wait(|| queue(&cluster).len() == 3, || first.said());
    // The second one gives up, and the third one still waits for the first.
    second.signal("-INT");
    assert_eq!(second.end().code(), Some(130), "{}", second.said());
    wait(|| queue(&cluster).len() == 2, || first.said());
    assert_eq!(log(here).len(), 1);
    end(here, 1);
    assert_eq!(first.end().code(), Some(3), "{}", first.said());
    let lines = wait_for_lines(here, 3);
    assert_eq!(lines[1], "1 end");
    assert!(index(&lines[2]) > start, "{lines:?}");
    // A signal is passed on, and the command's status returned.
    third.signal("-TERM");
    assert_eq!(third.end().code(), Some(7), "{}", third.said());
    assert_eq!(log(here).last().map(String::as_str), Some("3 term"));
    assert!(queue(&cluster).is_empty());
}

#[test]
fn a_command_is_terminated_when_its_lock_is_lost() {
    let cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    let members: Vec<SocketAddr> = cluster.members.iter().map(|member| member.client).collect();
    check_lock_loss(cluster, &members);
}

#[test]
fn a_command_is_terminated_when_its_lock_is_lost_through_a_worker() {
    let cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    // Begin at the leader, so that its loss makes the worker fail over.
    let leader = cluster.members[cluster.wait_for_leader(0)].client;
    let worker = start_proxy(&[QUICK_ELECTIONS, &format!("-peers={leader}")]);
    check_lock_loss(cluster, &[worker.members[0].client]);
}

/// Removes the key of a holder, then the leader, then the quorum. The contenders use `endpoints`.
fn check_lock_loss(mut cluster: Cluster, endpoints: &[SocketAddr]) {
    let directory = tempfile::tempdir().expect("a directory");
    let here = directory.path();
    let mut first = contend(here, endpoints, "6", 1);
    wait_for_lines(here, 1);
    let target = format!("/v2/keys{}", queue(&cluster).remove(0).0);
    let removed = request(cluster.members[0].client, "DELETE", &target, "", TIMEOUT);
    assert_eq!(removed.expect("an answer").status, 200);
    assert_eq!(first.end().code(), Some(4), "{}", first.said());
    assert!(first.said().contains("lock /lock lost"), "{}", first.said());
    assert_eq!(log(here)[1], "1 term");

    // The lock outlives the leader, for at least its time to live, and not the quorum.
    let mut second = contend(here, endpoints, "6", 2);
    wait_for_lines(here, 3);
    let leader = cluster.wait_for_leader(0);
    cluster.members[leader].kill();
    let mut third = contend(here, endpoints, "6", 3);
    wait(|| queue(&cluster).len() == 2, || third.said());
    for _ in 0..3 {
        let renewed = queue(&cluster).remove(0).1;
        let is_renewed = || {
            queue(&cluster)
                .first()
                .is_some_and(|(_, index)| *index > renewed)
        };
        wait(is_renewed, || second.said());
    }
    assert_eq!(log(here).len(), 3, "{}", second.said());
    let other = (leader + 1) % 3;
    cluster.members[other].kill();
    assert_eq!(second.end().code(), Some(4), "{}", second.said());
    assert_eq!(log(here)[3], "2 term");
    third.signal("-KILL");
    third.end();
}

#[test]
fn a_command_on_a_terminal_can_read_from_it() {
    let cluster = Cluster::start(1);
    let etcdctl = env!("CARGO_BIN_EXE_etcdctl");
    let line = format!(
        "{etcdctl} -C {} lock /lock head -n 1",
        cluster.members[0].client
    );
    let mut script = isolated("script")
        .args(["--quiet", "--return", "--command", &line, "/dev/null"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script is installed");
    let typed = writeln!(script.stdin.as_mut().expect("piped"), "typed");
    typed.expect("it reads");
    let output = script.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&output.stdout);
    // Once as the echo of the terminal, and once from the command.
    assert!(
        output.status.success() && said.matches("typed").count() == 2,
        "{said}"
    );
}
