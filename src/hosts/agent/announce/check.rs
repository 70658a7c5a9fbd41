//! Runs a service's health check command once, with a timeout, and captures its last output lines
//! to explain a failure.

use std::io::{self, Write};
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use oxetcd_fleet::report::HealthRedirect;

use super::health::Reason;
use super::output::LastLine;
use crate::inherit::set_environment;
use crate::probe::REPORT_VARIABLE;

/// The beginning of the health check of every generated announcer.
pub(super) const GENERATED_CHECK: &str = "etcdctl site probe ";

/// The time to wait for a check's pipes to close. A process that has left the process group may keep them open.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(500);

/// A shell command that exits with 0 while the service is healthy.
pub struct Check<'a> {
    pub command: &'a str,
    pub timeout: Duration,
}

/// A guard that kills a process group on drop.
struct Group(Pid);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = killpg(self.0, Signal::SIGKILL);
    }
}

impl Check<'_> {
    pub(super) fn is_generated(&self) -> bool {
        self.command.starts_with(GENERATED_CHECK)
    }

    /// Runs the health check. Kills the check's process group when the command exits or the future
    /// is dropped. Returns the redirect if a generated check has passed with one.
    pub(super) async fn run(&self) -> Result<Option<HealthRedirect>, Reason> {
        let mut child = set_environment(&mut Command::new("/bin/sh"), None)
            .args(["-c", self.command])
            .env(REPORT_VARIABLE, "1")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()
            .map_err(|error| Reason {
                end: format!("cannot start /bin/sh: {error}"),
                output: Vec::new(),
            })?;
        let group = child.id().map(|id| Group(Pid::from_raw(id.cast_signed())));
        let lines = [
            child.stdout.take().map(|pipe| read(pipe, io::sink())),
            child.stderr.take().map(|pipe| read(pipe, io::stderr())),
        ];

        let failure = match timeout(self.timeout, child.wait()).await {
            Ok(Ok(status)) if status.success() && self.is_generated() => None,
            Ok(Ok(status)) if status.success() => return Ok(None),
            Ok(Ok(status)) => Some(status.to_string()),
            Ok(Err(error)) => Some(format!("cannot wait for /bin/sh: {error}")),
            Err(_) => Some(format!(
                "timed out after the check-timeout of {:.1?}",
                self.timeout
            )),
        };

        drop(group);
        let deadline = Instant::now() + OUTPUT_TIMEOUT;
        let mut output = Vec::new();
        for mut line in lines.into_iter().flatten() {
            let _ = timeout_at(deadline, async { while line.changed().await.is_ok() {} }).await;
            output.extend(line.borrow().to_text());
        }

        match failure {
            Some(end) => Err(Reason { end, output }),
            None => Ok(output
                .first()
                .and_then(|json| serde_json::from_str(json).ok())),
        }
    }
}

/// Spawns a task that copies `pipe` to `copy`. Returns a channel that holds the last line read. The
/// channel closes when the pipe does.
fn read(
    mut pipe: impl AsyncRead + Send + Unpin + 'static,
    mut copy: impl Write + Send + 'static,
) -> watch::Receiver<LastLine> {
    let (sender, line) = watch::channel(LastLine::default());
    tokio::spawn(async move {
        let mut buffer = vec![0; 8192];
        while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
            sender.send_modify(|line| line.push(&buffer[..length]));
            // Ignore write errors, so that a closed stderr does not fail the check.
            let _ = copy.write_all(&buffer[..length]);
        }
    });
    line
}

/// Lists the units that the health check of a generated announcer names.
pub(super) fn list_checked_units(check: &str) -> Vec<String> {
    let arguments = check.strip_prefix(GENERATED_CHECK).unwrap_or_default();
    let mut words = arguments.split(' ');

    let mut units = Vec::new();
    while let (Some("--unit"), Some(unit)) = (words.next(), words.next()) {
        units.push(unit.trim_matches('\'').to_owned());
    }
    units
}
