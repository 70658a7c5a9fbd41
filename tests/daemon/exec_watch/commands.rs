//! Start and stop of `exec-watch`, and its commands.

use std::cell::Cell;
use std::os::unix::net::UnixDatagram;

use super::{Watcher, lines, wait, wait_for_lines};
use crate::cluster::Cluster;

/// A script that prints a line for each change.
pub const PRINT_CHANGE: &str = "echo $ETCD_WATCH_ACTION $ETCD_WATCH_KEY $ETCD_WATCH_VALUE";

/// A cluster of one member, and a directory for the watcher.
pub struct Scene {
    pub cluster: Cluster,
    pub directory: tempfile::TempDir,
}

impl Scene {
    pub fn new(arguments: &[&str]) -> Self {
        Self {
            cluster: Cluster::start_with(1, arguments),
            directory: tempfile::tempdir().expect("a directory"),
        }
    }

    /// Starts `exec-watch` with these arguments.
    pub fn start(&self, arguments: &[&str]) -> Watcher {
        let all = [&["exec-watch"], arguments].concat();
        let member = [self.cluster.members[0].client];
        Watcher::start(self.directory.path(), &member, &all)
    }

    /// Starts `exec-watch` with the words of `flags` and a shell script, and waits until it watches.
    pub fn watch_script(&self, flags: &str, script: &str) -> Watcher {
        self.watch(&with_script(flags, script))
    }

    /// Starts a watch of `/w` with a state file, which prints a line for each change.
    pub fn watch_with_state(&self) -> Watcher {
        self.watch_script("--state state --recursive /w", PRINT_CHANGE)
    }

    /// Start `exec-watch` with these arguments and wait until it watches.
    pub fn watch(&self, arguments: &[&str]) -> Watcher {
        // The watch of a process that was stopped may still be counted.
        let lowest = Cell::new(self.watchers());
        let watcher = self.start(arguments);
        let is_watching = || {
            let now = self.watchers();
            lowest.set(lowest.get().min(now));
            now > lowest.get()
        };
        wait(is_watching, || watcher.said());
        watcher
    }

    /// Number of watches that the member serves.
    pub fn watchers(&self) -> u64 {
        let stats = self.cluster.members[0]
            .get("/v2/stats/store")
            .expect("it serves");
        stats.json()["watchers"].as_u64().expect("a number")
    }

    pub fn put(&self, key: &str, value: &str) -> u64 {
        let form = format!("value={value}");
        let answer = self.cluster.members[0].put(&format!("/v2/keys{key}"), &form);
        let answer = answer.expect("it serves");
        assert!(answer.status < 300, "{answer:?}");
        answer.json()["node"]["modifiedIndex"]
            .as_u64()
            .expect("an index")
    }

    /// Writes a key that no test watches `count` times, and returns the last index.
    pub fn put_elsewhere(&self, count: usize) -> Option<u64> {
        let put = |number: usize| self.put("/elsewhere", &number.to_string());
        (0..count).map(put).max()
    }

    /// Found another cluster at the same address, without keys.
    pub fn replace_cluster(&mut self) {
        self.cluster.members[0].kill();
        let data = self.cluster.directory().join("m0.etcd");
        std::fs::remove_dir_all(data).expect("removed");
        self.cluster.members[0].start();
        self.cluster.wait_until_formed();
    }

    pub fn out(&self) -> std::path::PathBuf {
        self.directory.path().join("out")
    }
}

/// Returns the arguments of `exec-watch` for the words of `flags` and a shell script.
pub fn with_script<'a>(flags: &'a str, script: &'a str) -> Vec<&'a str> {
    flags.split(' ').chain(["--", "sh", "-c", script]).collect()
}

/// Starts a watch of `/a`, and kills the member after the watch has delivered the value 1, which proves that it was
/// established. Checks the report of the outage.
fn interrupt_watch(scene: &mut Scene) -> Watcher {
    // The timeout is also the grace period of a stop, which then cannot end within a wait of the test.
    let watcher = scene.watch_script("--timeout 600 /a", "echo $ETCD_WATCH_VALUE");
    scene.put("/a", "1");
    wait_for_lines(&scene.out(), &["1"]);
    scene.cluster.members[0].kill();
    watcher.wait_until_said("); trying all members\n");
    let said = watcher.said();
    assert!(said.contains("watch interrupted ("), "{said}");
    assert!(!said.contains("retrying"), "{said}");
    watcher
}

#[test]
fn commands_get_the_whole_change() {
    let scene = Scene::new(&[]);
    scene.put("/w/a", "1");
    let script = "echo $ETCD_WATCH_ACTION $ETCD_WATCH_KEY $ETCD_WATCH_VALUE $ETCD_WATCH_PREV_VALUE \
                  $ETCD_WATCH_TTL $ETCD_WATCH_DIR; cat";
    let mut watcher = scene.watch(&["--json", "--recursive", "/w", "--", "sh", "-c", script]);
    let answer = scene.cluster.members[0].put("/v2/keys/w/a", "value=2&ttl=100");
    let sent = answer.expect("it serves").body;
    wait(|| lines(&scene.out()).len() == 2, || watcher.said());
    let output = lines(&scene.out());
    assert!(
        output[0].starts_with("set /w/a 2 1 ") && output[0].ends_with(" false"),
        "{output:?}"
    );
    let event: serde_json::Value = serde_json::from_str(&output[1]).expect("JSON");
    let sent: serde_json::Value = serde_json::from_str(&sent).expect("JSON");
    assert_eq!(event["prevNode"], sent["prevNode"]);
    assert_eq!(event["node"]["value"], "2");
    watcher.stop(0);
}

#[test]
fn a_stop_waits_for_the_running_command() {
    let scene = Scene::new(&[]);
    let arguments = ["--state", "state", "/a", "--", "sh", "-c"];
    let slow = "echo begin $ETCD_WATCH_VALUE; sleep 2; echo end $ETCD_WATCH_VALUE";
    let mut watcher = scene.watch(&[&arguments[..], &[slow]].concat());
    scene.put("/a", "1");
    scene.put("/a", "2");
    wait_for_lines(&scene.out(), &["begin 1"]);
    watcher.signal("-INT");
    assert_eq!(watcher.end().code(), Some(0), "{}", watcher.said());
    wait_for_lines(&scene.out(), &["begin 1", "end 1"]);
    // The change without a command is handled after the next start.
    let mut watcher = scene.watch(&[&arguments[..], &["echo $ETCD_WATCH_VALUE"]].concat());
    wait_for_lines(&scene.out(), &["begin 1", "end 1", "2"]);
    watcher.stop(0);
}

#[test]
fn a_second_stop_kills_the_command() {
    let scene = Scene::new(&[]);
    let arguments = ["--state", "state", "/a", "--", "sh", "-c"];
    let mut watcher = scene.watch(&[&arguments[..], &["echo begin; sleep 60; echo end"]].concat());
    scene.put("/a", "1");
    wait_for_lines(&scene.out(), &["begin"]);
    // Two different signals, because two pending ones of a kind are delivered as one.
    watcher.signal("-INT");
    watcher.stop(0);
    assert!(
        watcher.said().contains("was terminated at shutdown"),
        "{}",
        watcher.said()
    );
    let mut watcher = scene.watch(&[&arguments[..], &["echo again $ETCD_WATCH_VALUE"]].concat());
    wait_for_lines(&scene.out(), &["begin", "again 1"]);
    watcher.stop(0);
}

#[test]
fn it_stops_without_a_member() {
    let mut scene = Scene::new(&[]);
    interrupt_watch(&mut scene).stop(0);
}

#[test]
fn it_continues_when_the_member_is_back() {
    let mut scene = Scene::new(&[]);
    let mut watcher = interrupt_watch(&mut scene);
    scene.cluster.members[0].start();
    scene.cluster.wait_for(0, |member| member.serves());
    scene.put("/a", "2");
    wait_for_lines(&scene.out(), &["1", "2"]);
    watcher.stop(0);
}

#[test]
fn the_service_manager_is_notified_by_it_alone() {
    let scene = Scene::new(&[]);
    let path = scene.directory.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    socket
        .set_read_timeout(Some(super::TIMEOUT))
        .expect("a limit");
    let path = path.to_string_lossy().into_owned();
    let member = [scene.cluster.members[0].client];
    let mut watcher = Watcher::start_with(
        scene.directory.path(),
        &member,
        &[
            "exec-watch",
            "/a",
            "--",
            "sh",
            "-c",
            "echo [$NOTIFY_SOCKET]",
        ],
        &[("NOTIFY_SOCKET", &path), ("WATCHDOG_USEC", "2000000")],
    );
    let receive = || {
        let mut bytes = [0; 4096];
        let length = socket.recv(&mut bytes).expect("a notification");
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    };
    let until = |text: &str| while !receive().contains(text) {};
    until("READY=1");
    until("WATCHDOG=1");
    let index = scene.put("/a", "1");
    until(&format!("STATUS=watching /a, handled up to index {index}"));
    watcher.signal("-TERM");
    until("STOPPING=1");
    assert_eq!(watcher.end().code(), Some(0));
    assert_eq!(lines(&scene.out()), ["[]"]);
}
