//! Runs an announcer's health check once, with a timeout.

use std::env;
use std::io::{self, Write};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use oxetcd_fleet::report::HealthRedirect;
use oxetcd_hookfile::schema::probe::{PROBE_VARIABLE, Probe};

use super::health::Reason;
use super::output::LastLine;
use crate::compat::probe::parse_probe;
use crate::health::{HealthFault, HealthTracker, to_health_command};
use crate::inherit::set_environment;

/// The time to wait for a check's pipes to close. A process that has left the process group may keep them open.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(500);

pub struct Check<'a> {
    /// A shell command that exits with 0 while the service is healthy.
    command: &'a str,
    /// The check of a site's service, which runs in this process in place of `command`.
    probe: Option<Probe>,
    address: Option<String>,
    pub(super) timeout: Duration,
}

/// A guard that kills a process group on drop.
struct Group(Pid);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = killpg(self.0, Signal::SIGKILL);
    }
}

impl<'a> Check<'a> {
    pub fn new(command: &'a str, timeout: Duration) -> Self {
        // Ignore the unit's probe if a drop-in has set another command.
        let json = env::var(PROBE_VARIABLE).unwrap_or_default();
        let given = serde_json::from_str::<Probe>(&json).ok();
        let probe = given.filter(|probe| probe.to_command_line() == command);

        Self {
            command,
            probe: probe.or_else(|| parse_probe(command)),
            address: env::var("ETCD_HOST_ADDRESS").ok(),
            timeout,
        }
    }

    pub(super) fn is_generated(&self) -> bool {
        self.probe.is_some()
    }

    /// Runs the health check. Returns the redirect if a site's check has passed with one.
    pub(super) async fn run(
        &self,
        tracker: &mut HealthTracker,
    ) -> Result<Option<HealthRedirect>, Reason> {
        let deadline = Instant::now() + self.timeout;
        let Some(probe) = &self.probe else {
            let words = ["/bin/sh", "-c", self.command];
            let explain = |status: ExitStatus| HealthFault::Failed(status.to_string());
            self.run_shell(&words, deadline, explain).await?;
            return Ok(None);
        };

        let checked = timeout_at(deadline, tracker.check(probe, self.address.as_deref())).await;
        let redirect = checked.map_err(|_| self.to_timeout())??;

        if let Some(command) = &probe.command {
            let words = to_health_command(command);
            let explain = |status| HealthFault::from_exit(command, status);
            // Publish none of the output, because it may quote a secret.
            let result = self.run_shell(&words, deadline, explain).await;
            result.map_err(|reason| reason.fault)?;
        }
        Ok(redirect)
    }

    fn to_timeout(&self) -> HealthFault {
        let limit = self.timeout;
        HealthFault::Failed(format!("timed out after the check-timeout of {limit:.1?}"))
    }

    /// Runs a command. Kills its process group when it exits or the future is dropped.
    async fn run_shell(
        &self,
        words: &[&str],
        deadline: Instant,
        explain: impl Fn(ExitStatus) -> HealthFault,
    ) -> Result<(), Reason> {
        let mut child = set_environment(&mut Command::new(words[0]), None)
            .args(&words[1..])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()
            .map_err(|error| HealthFault::Unknown(format!("cannot start /bin/sh: {error}")))?;
        let group = child.id().map(|id| Group(Pid::from_raw(id.cast_signed())));
        let lines = [
            child.stdout.take().map(|pipe| read(pipe, io::sink())),
            child.stderr.take().map(|pipe| read(pipe, io::stderr())),
        ];

        let fault = match timeout_at(deadline, child.wait()).await {
            Ok(Ok(status)) if status.success() => return Ok(()),
            Ok(Ok(status)) => explain(status),
            Ok(Err(error)) => HealthFault::Unknown(format!("cannot wait for /bin/sh: {error}")),
            Err(_) => self.to_timeout(),
        };

        drop(group);
        let deadline = Instant::now() + OUTPUT_TIMEOUT;
        let mut output = Vec::new();
        for mut line in lines.into_iter().flatten() {
            let _ = timeout_at(deadline, async { while line.changed().await.is_ok() {} }).await;
            output.extend(line.borrow().to_text());
        }

        Err(Reason { fault, output })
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
