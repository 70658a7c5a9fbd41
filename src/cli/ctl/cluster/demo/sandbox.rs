//! The demo's directory, environment and process group. Dropping the sandbox removes all of them.
//!
//! Each command is one line for the shell, so the printed text is exactly what runs.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};
use std::{env, thread};

use nix::sys::prctl::set_child_subreaper;
use nix::sys::signal::{Signal, killpg};
use nix::sys::stat::{Mode, umask};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use oxetcd_client::random_key;
use oxetcd_fleet::rollout::advice::quote;
use oxetcd_system::host::stderr;

use super::programs::Programs;
use crate::frame::terminal::output;

/// The script that leads the process group. It cleans up if the demo gets SIGKILL, which closes its stdin.
const WATCHDOG: &str = r#"trap '' HUP TERM; read -r _; kill 0; sleep 2; rm -rf "$0"; kill -KILL 0"#;

/// The longest `TMPDIR` that is used, because the path of a unix socket must fit into 108 bytes.
const PARENT_BYTES_MAX: usize = 70;

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const WAIT_INTERVAL: Duration = Duration::from_millis(200);

const REAP_TIMEOUT: Duration = Duration::from_secs(3);
const REAP_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug, thiserror::Error)]
pub(super) enum DemoError {
    #[error("the demo has failed: {0}")]
    Unexpected(String),
    #[error("the demo was interrupted by {0}")]
    Interrupted(Signal),
    #[error("cannot create {0}: {1}; set TMPDIR to a directory that you may write")]
    Directory(String, io::Error),
    #[error("cannot use 127.0.0.1: {0}; the demo needs the loopback interface")]
    Ports(io::Error),
    #[error("cannot run the demo: {0}")]
    Io(#[from] io::Error),
}

pub(super) struct Sandbox {
    /// The absolute path of the directory. It needs no quotes in a shell, in YAML or in a URL.
    pub(super) directory: String,
    variables: Vec<(&'static str, String)>,
    watchdog: std::process::Child,
}

impl Sandbox {
    /// Creates a sandbox whose `etcdctl` uses `endpoints`.
    pub(super) fn create(programs: &Programs, endpoints: &str) -> Result<Self, DemoError> {
        // Keep other users out of all files. A hook also refuses files that the group may write.
        umask(Mode::S_IRWXG | Mode::S_IRWXO);
        // Adopt orphans where the system permits it, so that `drop` can wait for them.
        let _ = set_child_subreaper(true);

        let directory = choose_directory();
        fs::create_dir(&directory)
            .map_err(|error| DemoError::Directory(directory.clone(), error))?;
        let variables = list_variables(&directory, endpoints);
        let watchdog = std::process::Command::new("/bin/sh")
            .args(["-c", WATCHDOG, &directory])
            .env_clear()
            .envs(variables.clone())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .inspect_err(|_| remove_directory(&directory))?;
        let sandbox = Self {
            directory,
            variables,
            watchdog,
        };

        fs::create_dir(sandbox.path("bin"))?;
        symlink(&programs.etcd, sandbox.path("bin/etcd"))?;
        symlink(&programs.etcdctl, sandbox.path("bin/etcdctl"))?;
        Ok(sandbox)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        PathBuf::from(&self.directory).join(name)
    }

    /// Writes a file, and creates its directories.
    pub(super) fn write(&self, name: &str, text: &str) -> io::Result<()> {
        let path = self.path(name);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::write(path, text)
    }

    /// Writes the script `./etcdctl`, which has the sandbox's environment in any other terminal.
    pub(super) fn write_client(&self) -> io::Result<()> {
        let mut script = String::from("#!/bin/sh\nexec env -i TERM=\"$TERM\"");
        for (name, value) in &self.variables {
            script += &format!(" {name}={}", quote(value));
        }
        script += " etcdctl \"$@\"\n";

        self.write("etcdctl", &script)?;
        fs::set_permissions(self.path("etcdctl"), fs::Permissions::from_mode(0o700))
    }

    /// Prints a command, and starts it in the background.
    pub(super) fn start(&self, line: &str) -> Result<Child, DemoError> {
        say(&format!("$ {line} &"))?;
        Ok(self.shell(&format!("exec {line}")).spawn()?)
    }

    /// Prints and runs a command that must succeed. Prints and returns the lines of its output.
    pub(super) async fn run(&self, line: &str) -> Result<Vec<String>, DemoError> {
        self.run_expecting(0, line).await
    }

    /// Does the same as [`Sandbox::run`] for a command that must exit with `code`.
    pub(super) async fn run_expecting(
        &self,
        code: i32,
        line: &str,
    ) -> Result<Vec<String>, DemoError> {
        say(&format!("$ {line}"))?;
        let mut shell = self.shell(&format!("exec 2>&1; {line}"));
        let mut child = shell.stdout(Stdio::piped()).spawn()?;

        let mut printed = Vec::new();
        let mut reader = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        while let Some(text) = reader.next_line().await? {
            say(&format!("  {text}"))?;
            printed.push(text);
        }

        let status = child.wait().await?;
        if status.code() != Some(code) {
            return Err(DemoError::Unexpected(format!(
                "`{line}` should exit with {code}, but has ended with {status}"
            )));
        }
        Ok(printed)
    }

    /// Repeats a command until `find` returns something from its JSON output.
    pub(super) async fn wait_for<T>(
        &self,
        goal: &str,
        line: &str,
        find: impl Fn(&Value) -> Option<T>,
    ) -> Result<T, DemoError> {
        say(&format!("# Waiting for {goal}, with: {line}"))?;

        let deadline = Instant::now() + WAIT_TIMEOUT;
        while Instant::now() < deadline {
            let output = self.shell(line).output().await?;
            if let Some(found) = find(&serde_json::from_slice(&output.stdout).unwrap_or_default()) {
                return Ok(found);
            }
            tokio::time::sleep(WAIT_INTERVAL).await;
        }
        Err(DemoError::Unexpected(format!(
            "the wait for {goal} has timed out"
        )))
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", script])
            .current_dir(&self.directory)
            .env_clear()
            .envs(self.variables.clone())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .process_group(self.group().as_raw());
        command
    }

    fn group(&self) -> Pid {
        Pid::from_raw(self.watchdog.id().cast_signed())
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // Skip an orderly shutdown, because no data is kept.
        let _ = killpg(self.group(), Signal::SIGKILL);

        // Wait also for the hooks' commands, which have their own groups and may still write a file.
        let deadline = Instant::now() + REAP_TIMEOUT;
        while waitpid(None, Some(WaitPidFlag::WNOHANG)).is_ok() && Instant::now() < deadline {
            thread::sleep(REAP_INTERVAL);
        }
        remove_directory(&self.directory);
    }
}

/// Prints a line. A closed pipe interrupts the demo.
pub(super) fn say(line: &str) -> Result<(), DemoError> {
    match output::print(&format!("{line}\n")) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => {
            Err(DemoError::Interrupted(Signal::SIGPIPE))
        }
        result => Ok(result?),
    }
}

/// Returns a new path in `TMPDIR`, or in `/tmp` if the former is missing, too long, or would need quotes.
fn choose_directory() -> String {
    let given = env::temp_dir().canonicalize().unwrap_or_default();
    let given = given.to_string_lossy();
    let is_plain = given
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte));
    let fits = (1..=PARENT_BYTES_MAX).contains(&given.len());

    let parent = if is_plain && fits { &given } else { "/tmp" };
    format!("{parent}/etcd-demo-{:.8}", random_key().unwrap_or_default())
}

fn remove_directory(directory: &str) {
    if let Err(error) = fs::remove_dir_all(directory) {
        stderr::line(format_args!(
            "etcdctl: warning: cannot remove {directory}: {error}"
        ));
    }
}

/// Returns the whole environment of the commands. It overrides each default that leads to the
/// files or the daemon of an installed package.
fn list_variables(directory: &str, endpoints: &str) -> Vec<(&'static str, String)> {
    let search = env::var("PATH").unwrap_or_default();
    vec![
        ("PATH", format!("{directory}/bin:{search}:/usr/bin:/bin")),
        ("HOME", directory.to_owned()),
        ("TMPDIR", directory.to_owned()),
        ("ETCD_CONFIG", "/dev/null".to_owned()),
        ("ETCDCTL_CONFIG", "/dev/null".to_owned()),
        ("ETCDCTL_DEFAULT_API", "2".to_owned()),
        ("ETCDCTL_BACKUP_STATE", format!("{directory}/backup")),
        ("ETCDCTL_PEERS", endpoints.to_owned()),
    ]
}
