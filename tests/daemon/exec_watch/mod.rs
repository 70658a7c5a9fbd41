//! `etcdctl exec-watch` and hooks as real processes.

mod catching_up;
mod commands;
mod confd;
mod credentials;
mod every_change;
mod failures;
mod following;
mod hooks;
mod missing_keys;
mod other_etcd;
mod proxy;
mod rendering;
mod schema;
mod secured;
mod site;
mod state_file;
mod templates;
mod v3;
mod watch_forever;

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};

use oxetcd_testing::process::isolated;

pub use crate::wait::{TIMEOUT, wait};

/// A running `etcdctl` that watches.
pub struct Watcher {
    process: Child,
    err: PathBuf,
}

impl Watcher {
    /// Start it with these arguments and members. Its output and that of its commands goes to files in `directory`.
    pub fn start(directory: &Path, members: &[SocketAddr], arguments: &[&str]) -> Self {
        Self::start_with(directory, members, arguments, &[])
    }

    /// Start it with additional variables.
    pub fn start_with(
        directory: &Path,
        members: &[SocketAddr],
        arguments: &[&str],
        variables: &[(&str, &str)],
    ) -> Self {
        let members: Vec<String> = members.iter().map(SocketAddr::to_string).collect();
        Self::start_at(directory, &members.join(","), arguments, variables)
    }

    /// Starts it with endpoints of any kind, such as a Unix socket.
    pub fn start_at(
        directory: &Path,
        endpoints: &str,
        arguments: &[&str],
        variables: &[(&str, &str)],
    ) -> Self {
        let err = directory.join("err");
        let mut command = isolated(env!("CARGO_BIN_EXE_etcdctl"));
        command
            .args(["--no-sync", "-C", endpoints])
            .args(arguments)
            .current_dir(directory)
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .stdout(append(&directory.join("out")))
            .stderr(append(&err));
        let process = command.spawn().expect("etcdctl starts");
        Self { process, err }
    }

    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Send it a signal.
    pub fn signal(&self, name: &str) {
        let id = self.id().to_string();
        let status = isolated("kill").args([name, &id]).status();
        assert!(status.expect("kill").success());
    }

    /// Wait for its exit.
    pub fn end(&mut self) -> ExitStatus {
        let mut status = None;
        let has_ended = crate::wait::eventually(|| {
            status = self.process.try_wait().expect("a child");
            status.is_some()
        });
        assert!(has_ended, "it does not end: {}", self.said());
        status.expect("it has ended")
    }

    /// Stop it and check its exit status.
    pub fn stop(&mut self, code: i32) {
        self.signal("-TERM");
        let status = self.end();
        assert_eq!(status.code(), Some(code), "{}", self.said());
    }

    /// Stderr of all watchers in this directory.
    pub fn said(&self) -> String {
        fs::read_to_string(&self.err).unwrap_or_default()
    }

    /// Wait until stderr has this text.
    #[track_caller]
    pub fn wait_until_said(&self, text: &str) {
        wait(|| self.said().contains(text), || self.said());
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The lines of a file, none if it does not exist.
pub fn lines(path: &Path) -> Vec<String> {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

/// Wait until a file has these lines.
#[track_caller]
pub fn wait_for_lines(path: &Path, expected: &[&str]) {
    wait(
        || lines(path).len() >= expected.len(),
        || format!("{:?}", lines(path)),
    );
    assert_eq!(lines(path), expected);
}

fn append(path: &Path) -> File {
    File::options()
        .create(true)
        .append(true)
        .open(path)
        .expect("a file")
}
