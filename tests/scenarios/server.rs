//! The server that scenarios are played against.

use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use oxetcd_testing::ports::free_ports;
use oxetcd_testing::process::isolated;

use crate::exchange::{Exchange, Request};

/// Timeout of a start, also on a busy host.
const START_MAX: Duration = Duration::from_secs(120);

/// An election timeout so long that a proxy does not give up on its member under load.
const RARE_ELECTIONS: &str = "-peer-election-timeout=10000";

/// Gives every server its own name.
static NUMBER: AtomicUsize = AtomicUsize::new(0);

/// A running server with a temporary directory.
pub struct Server {
    pub client: String,
    pub peer: String,
    pub name: String,
    process: Child,
    _directory: tempfile::TempDir,
}

impl Server {
    /// Start a server with additional options and wait until it serves.
    pub fn start(options: &[&str]) -> Self {
        Self::start_with_files(options, "unlimited")
    }

    /// The same, with a limit on open files, as the shell's `ulimit` takes it.
    pub fn start_with_files(options: &[&str], files_max: &str) -> Self {
        Self::launch(options, files_max).wait_until_it_serves()
    }

    fn launch(options: &[&str], files_max: &str) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let name = format!("member{}", NUMBER.fetch_add(1, Ordering::Relaxed));
        let [client, peer] = [(); 2].map(|()| free_ports(1)[0].to_string());
        // More than the hard limit is refused, and the limit stays as it is.
        let limited = format!("ulimit -n {files_max} 2>/dev/null; exec \"$0\" \"$@\"");
        let process = isolated("sh")
            .args(["-c", &limited])
            .arg(crate::program("etcd"))
            .arg(format!("-name={name}"))
            .arg(format!("-addr={client}"))
            .arg(format!("-peer-addr={peer}"))
            .arg(format!(
                "-data-dir={}",
                directory.path().join("data").display()
            ))
            .arg(RARE_ELECTIONS)
            .args(options)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the server is there");
        Self {
            client,
            peer,
            name,
            process,
            _directory: directory,
        }
    }

    /// Wait until it serves.
    fn wait_until_it_serves(mut self) -> Self {
        let started = Instant::now();
        while !self.serves() {
            assert_eq!(self.process.try_wait().expect("a child"), None);
            assert!(started.elapsed() < START_MAX, "the server does not serve");
            std::thread::sleep(Duration::from_millis(20));
        }
        self
    }

    fn serves(&self) -> bool {
        let health = Exchange::start(&self.client, Request::get("/health"));
        health.wait(START_MAX);
        let named = format!("\"{}\"", self.name);
        health
            .answer()
            .is_some_and(|answer| answer.status == 200 && answer.body.contains(&named))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
