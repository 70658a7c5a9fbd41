//! Hooks while access control is turned on, and after a restore.

use std::fs;

use super::hooks::Hooks;
use super::{Watcher, lines, wait, wait_for_lines};
use crate::cluster::Cluster;
use crate::etcdctl::{at, lock_down, run};

const ORDERS: (&str, &str) = (
    "orders.yaml",
    "key: /o\nrecursive: true\ncommand: echo $ETCD_WATCH_ACTION $ETCD_WATCH_KEY $ETCD_WATCH_VALUE\n",
);

const RUN: [&str; 7] = [
    "hook",
    "run",
    "--all",
    "--dir",
    "hooks.d",
    "--state-dir",
    "state",
];

impl Hooks {
    fn serve(&self) -> Watcher {
        let watcher = self.start(&["run", "--all", "--state-dir", "state"]);
        self.wait_for_status("up to date");
        watcher
    }

    #[track_caller]
    fn as_root(&self, line: &str) {
        at(
            self.scene.cluster.members[0].client,
            &format!("-u root:pw {line}"),
            0,
            "",
        );
    }

    fn report(&self, command: &str) -> (Option<i32>, String) {
        let (member, directory) = (
            self.scene.cluster.members[0].client,
            self.scene.directory.path().display(),
        );
        run(
            &[],
            &format!("-C {member} {command} --state-dir {directory}/state"),
        )
    }

    fn wait_for_status(&self, part: &str) {
        let status = || self.report("hook status").1;
        wait(|| status().contains(part), status);
    }

    pub(super) fn save(&self) {
        self.as_root(&format!(
            "snapshot save {}/backup",
            self.scene.cluster.directory().display()
        ));
    }

    pub(super) fn restore(&mut self) {
        self.scene.cluster.members[0].kill();
        let directory = self.scene.cluster.directory().display();
        fs::remove_dir_all(format!("{directory}/m0.etcd")).expect("removed");
        self.as_root(&format!(
            "snapshot restore {directory}/backup --data-dir {directory}/m0.etcd --name m0"
        ));
        self.scene.cluster.members[0].start();
        self.scene.cluster.wait_until_formed();
    }
}

#[test]
fn hooks_that_lose_their_rights_say_so_and_catch_up() {
    let hooks = Hooks::new(&[
        ORDERS,
        ("state.yaml", "key: /o\nonce: true\ncommand: echo >>ran\n"),
    ]);
    let _watcher = hooks.serve();
    hooks.wait_for_status("2 up to date");
    lock_down(hooks.scene.cluster.members[0].client);
    hooks.as_root("set /o/2 b");
    hooks.wait_for_status("2 waiting for the cluster (");
    hooks.wait_for_status("110");
    let (code, findings) = hooks.report("doctor");
    assert!(
        code == Some(5) && findings.contains("this host: 2 waiting"),
        "{findings}"
    );
    assert!(
        hooks
            .report("hook metrics")
            .1
            .contains("oxetcd_hook_waiting{hook=\"orders\"} 1")
    );
    let runs = || lines(&hooks.scene.directory.path().join("ran")).len();
    let before = runs();
    hooks.as_root("role grant guest --path /* --read");
    hooks.as_root("set /o/3 c");
    wait_for_lines(&hooks.scene.out(), &["set /o/2 b", "set /o/3 c"]);
    wait(|| runs() > before, || hooks.report("hook status").1);
    hooks.wait_for_status("2 up to date");
}

#[test]
fn keys_that_become_readable_are_handled() {
    let hooks = Hooks::new(&[ORDERS]);
    lock_down(hooks.scene.cluster.members[0].client);
    hooks.as_root("role grant guest --path /o --read");
    hooks.as_root("role grant guest --path /o/open --read");
    let _watcher = hooks.serve();
    hooks.as_root("set /o/closed 1");
    hooks.as_root("set /o/open 2");
    wait_for_lines(&hooks.scene.out(), &["set /o/open 2"]);
    hooks.as_root("role grant guest --path /o/* --read");
    hooks.as_root("set /o/last 3");
    wait_for_lines(
        &hooks.scene.out(),
        &["set /o/open 2", "set /o/closed 1", "set /o/last 3"],
    );
}

#[test]
fn a_hook_that_never_reached_a_member_has_a_status() {
    let mut hooks = Hooks::new(&[ORDERS]);
    hooks.scene.cluster.members[0].kill();
    let _watcher = hooks.start(&["run", "--all", "--state-dir", "state", "--no-sync=false"]);
    hooks.wait_for_status("connection refused");
}

#[test]
fn after_a_restore_only_differences_are_handled() {
    for has_digests in [true, false] {
        let mut hooks = Hooks::new(&[ORDERS]);
        let mut watcher = hooks.serve();
        let mut expected = vec!["set /o/same 1", "set /o/edited 1", "set /o/emptied/a 1"];
        expected.iter().for_each(|line| hooks.as_root(line));
        hooks.as_root("rm /o/emptied/a");
        expected.push("delete /o/emptied/a");
        hooks.save();
        for line in ["set /o/edited 2", "set /o/later 2"] {
            hooks.as_root(line);
            expected.push(line);
        }
        wait_for_lines(&hooks.scene.out(), &expected);
        if !has_digests {
            watcher.stop(0);
            let path = hooks.scene.directory.path().join("state/orders.state");
            let mut state = lines(&path);
            assert_eq!(
                state.extract_if(.., |line| line.contains("xxh3:")).count(),
                3
            );
            fs::write(path, state.join("\n") + "\n").expect("written");
        }
        hooks.restore();
        if !has_digests {
            watcher = hooks.serve();
        }
        hooks.as_root("set /o/last 3");
        expected.extend(["delete /o/later", "set /o/edited 1", "set /o/last 3"]);
        wait_for_lines(&hooks.scene.out(), &expected);
        watcher.stop(0);
    }
}

#[test]
fn another_value_at_the_handled_index_is_a_difference() {
    let mut hooks = Hooks::new(&[ORDERS]);
    let index = hooks.scene.put("/o/a", "saved");
    hooks.save();
    hooks.scene.replace_cluster();
    assert_eq!(hooks.scene.put("/o/a", "handled"), index);
    let _watcher = hooks.serve();
    hooks.restore();
    wait_for_lines(&hooks.scene.out(), &["set /o/a saved"]);
}

#[test]
#[ignore = "needs root"]
fn a_hook_leaves_the_socket_only_while_access_control_is_off() {
    let hooks = Hooks::new(&[ORDERS]);
    let mut cluster = Cluster::prepare(3, &[]);
    let socket = cluster.directory().join("sock").display().to_string();
    cluster.members[2].add_argument(&format!("-unix-socket={socket}"));
    cluster.members.iter_mut().for_each(|member| member.start());
    cluster.wait_until_formed();
    let (other, socket) = (
        cluster.members[0].client,
        format!("--peers={},unix://{socket}", cluster.members[0].client),
    );
    let _watcher = Watcher::start(
        hooks.scene.directory.path(),
        &[other],
        &[&RUN[..], &[&socket]].concat(),
    );
    hooks.wait_for_status("up to date");
    cluster.members[2].kill();
    cluster.wait_for_size(0, 3);
    at(other, "set /o/1 a", 0, "");
    wait_for_lines(&hooks.scene.out(), &["set /o/1 a"]);
    lock_down(other);
    // A guest's watch would be accepted, and show nothing.
    at(other, "-u root:pw role grant guest --path /o --read", 0, "");
    hooks.wait_for_status("access control is on");
    at(other, "-u root:pw set /o/2 b", 0, "");
    cluster.members[2].start();
    wait_for_lines(&hooks.scene.out(), &["set /o/1 a", "set /o/2 b"]);
}

#[test]
#[ignore = "needs root"]
fn a_command_of_another_user_gets_no_credentials() {
    let hook =
        |key, user| format!("key: /{key}\nuser: {user}\ncommand: echo $USER $ETCDCTL_USERNAME\n");
    let hooks = Hooks::new(&[
        ("a.yaml", &hook("a", "root")),
        ("b.yaml", &hook("b", "nobody")),
    ]);
    let member = [hooks.scene.cluster.members[0].client];
    let _watcher = Watcher::start_with(
        hooks.scene.directory.path(),
        &member,
        &RUN,
        &[("ETCDCTL_USERNAME", "root:pw")],
    );
    hooks.wait_for_status("2 up to date");
    hooks.scene.put("/a", "1");
    wait_for_lines(&hooks.scene.out(), &["root root:pw"]);
    hooks.scene.put("/b", "1");
    wait_for_lines(&hooks.scene.out(), &["root root:pw", "nobody"]);
}
