//! `etcdctl lock` covers its whole process group: with signals, and on a terminal.

use std::fs;
use std::io::Write;
use std::process::{Child, Stdio};

use oxetcd_testing::process::isolated;

use crate::cluster::Cluster;
use crate::copies::succeed;
use crate::etcdctl::at;
use crate::exec_watch::{Watcher, lines, wait};

/// Starts a grandchild, and writes the ids of etcdctl and of the grandchild to files.
const WORK: &str = "ulimit -c 0; echo $PPID >ctl; sleep 100 & echo $! >work; wait";

/// Returns whether a process exists and is no zombie.
pub fn is_running(pid: &str) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

fn lock(cluster: &Cluster, script: &str) -> Watcher {
    let arguments = ["lock", "/lock", "--ttl=9", "--", "sh", "-c", script];
    Watcher::start(
        cluster.directory(),
        &[cluster.members[0].client],
        &arguments,
    )
}

/// Waits for a file, removes it, and returns its first line.
fn take(cluster: &Cluster, name: &str) -> String {
    let path = cluster.directory().join(name);
    wait(
        || !lines(&path).is_empty(),
        || format!("{name}: {:?}", lines(&cluster.directory().join("err"))),
    );
    let line = lines(&path).remove(0);
    fs::remove_file(path).expect("removed");
    line
}

fn holder(cluster: &Cluster) -> serde_json::Value {
    cluster.members[0]
        .get("/v2/keys/lock")
        .expect("a response")
        .json()["node"]["nodes"][0]
        .clone()
}

fn assert_renewed(cluster: &Cluster) {
    let index = || {
        holder(cluster)["modifiedIndex"]
            .as_u64()
            .expect("still held")
    };
    let before = index();
    wait(|| index() > before, String::new);
}

#[test]
fn no_signal_leaves_work_behind() {
    let cluster = Cluster::start(1);
    for signal in [
        "-TERM", "-HUP", "-QUIT", "-USR1", "-USR2", "-ALRM", "-ABRT", "-40",
    ] {
        let mut etcdctl = lock(&cluster, WORK);
        let work = take(&cluster, "work");
        etcdctl.signal(signal);
        assert!(etcdctl.end().code() > Some(128), "{signal}");
        assert!(!is_running(&work) && holder(&cluster).is_null(), "{signal}");
    }
}

#[test]
fn a_holder_is_not_suspended_and_takes_its_work_along_when_killed() {
    let cluster = Cluster::start(1);
    let etcdctl = lock(&cluster, WORK);
    let work = take(&cluster, "work");
    for signal in ["-TTIN", "-TTOU", "-TSTP"] {
        etcdctl.signal(signal);
    }
    assert_renewed(&cluster);
    etcdctl.signal("-KILL");
    wait(|| !is_running(&work), String::new);
}

#[test]
fn the_lock_is_held_until_the_group_is_empty() {
    let cluster = Cluster::start(1);
    let mut etcdctl = lock(
        &cluster,
        "until [ -e end ]; do sleep 0.1; done & echo $! >work; exit 3",
    );
    take(&cluster, "work");
    assert_renewed(&cluster);
    succeed(&cluster, "touch end");
    assert_eq!(etcdctl.end().code(), Some(3));
}

/// A shell script on a terminal of its own, in which `$lock` runs a script under the lock.
struct Terminal(Child);

impl Terminal {
    fn run(cluster: &Cluster, script: &str) -> Self {
        let (etcdctl, member) = (env!("CARGO_BIN_EXE_etcdctl"), cluster.members[0].client);
        // A test that runs in the background inherits ignored signals.
        let child = isolated("env")
            .args([
                "--default-signal",
                "script",
                "--quiet",
                "--flush",
                "--command",
                script,
                "err",
            ])
            .env("SHELL", "/bin/sh")
            .env("lock", format!("{etcdctl} -C {member} lock /lock -- sh -c"))
            .current_dir(cluster.directory())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn();
        Self(child.expect("script is installed"))
    }

    fn press(&mut self, keys: &str) {
        self.0
            .stdin
            .as_mut()
            .expect("piped")
            .write_all(keys.as_bytes())
            .expect("typed");
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn on_a_terminal_the_whole_group_ends() {
    let cluster = Cluster::start(1);
    let ends = [
        ("kill $(cat ctl)", "", "143"),
        ("ctl rm --recursive /lock", "", "4"),
        (":", "\x03", "interrupted"),
    ];
    for (command, keys, status) in ends {
        let script =
            format!("trap 'echo interrupted >status; exit' INT; $lock '{WORK}'; echo $? >status");
        let mut terminal = Terminal::run(&cluster, &script);
        let work = take(&cluster, "work");
        succeed(&cluster, command);
        terminal.press(keys);
        assert_eq!(take(&cluster, "status"), status);
        assert!(!is_running(&work), "{status}");
    }
}

#[test]
fn the_terminal_is_lent_to_the_command_and_returned() {
    let cluster = Cluster::start(1);
    for (before, after) in [
        ("", ""),
        ("echo x |", ""),
        ("", "| cat"),
        ("", "</dev/null"),
    ] {
        let ask = "read a </dev/tty; echo $a >first; read a </dev/tty; echo $a >second";
        let script = format!("{before} $lock '{ask}' {after}; read a; echo $a >third");
        let mut terminal = Terminal::run(&cluster, &script);
        for (keys, name) in [("", "first"), ("\x1a", "second"), ("", "third")] {
            terminal.press(&format!("{keys}{name}\n"));
            assert_eq!(take(&cluster, name), name, "{script}");
        }
    }
}

/// Starts `etcdctl v3` with the words of `line`, followed by `last`.
fn start_v3(cluster: &Cluster, line: &str, last: &str) -> Watcher {
    let arguments = Vec::from_iter(line.split(' ').chain([last]));
    Watcher::start(
        cluster.directory(),
        &[cluster.members[0].client],
        &arguments,
    )
}

#[test]
fn a_v3_job_ends_when_its_lock_is_lost() {
    let cluster = Cluster::start(1);
    let member = &cluster.members[0];
    let stubborn = format!("trap '' TERM; {WORK}");

    // The lease is long, so only the deletion can end the job.
    let mut etcdctl = start_v3(&cluster, "v3 lock /lock --ttl=600 -- sh -c", WORK);
    let work = take(&cluster, "work");
    at(member.client, "v3 del --prefix /lock/", 0, "1");
    assert_eq!(etcdctl.end().code(), Some(4));
    assert!(!is_running(&work));

    let etcdctl = start_v3(&cluster, "v3 lock /killed -- sh -c", &stubborn);
    let work = take(&cluster, "work");
    etcdctl.signal("-KILL");
    wait(|| !is_running(&work), String::new);

    let mut etcdctl = start_v3(&cluster, "v3 lock /lock --ttl=6 -- sh -c", &stubborn);
    let work = take(&cluster, "work");
    member.signal("-STOP");
    assert_eq!(etcdctl.end().code(), Some(4));
    assert!(!is_running(&work));
    member.signal("-CONT");
}

#[test]
fn a_leader_exits_when_its_key_is_deleted() {
    let cluster = Cluster::start(1);
    let mut leader = start_v3(&cluster, "v3 elect /election", "n1");
    let has_won = || lines(&cluster.directory().join("out")).contains(&"n1".to_owned());
    wait(has_won, String::new);

    at(
        cluster.members[0].client,
        "v3 del --prefix /election/",
        0,
        "1",
    );
    assert_eq!(leader.end().code(), Some(4));
}
