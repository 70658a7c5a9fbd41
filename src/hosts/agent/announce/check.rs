//! Runs an announcer's health check once, with a timeout.

use std::env;
use std::io::{self, Write};
use std::process::ExitStatus;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::{Instant, timeout_at};

use oxetcd_fleet::report::{HealthRedirect, HealthResult};
use oxetcd_hookfile::schema::probe::{PROBE_VARIABLE, Probe};

use super::health::Reason;
use super::output::LastLine;
use crate::health::{HealthFault, HealthTracker, to_health_command};
use crate::inherit::set_environment;
use crate::process;

pub struct Check<'a> {
    /// A shell command that exits with 0 while the service is healthy.
    command: &'a str,
    /// The check of a site's service, which runs in this process in place of `command`.
    probe: Option<Probe>,
    address: Option<String>,
    pub(super) timeout: Duration,
    /// Whether the command's stderr is kept out of the announcer's, because failures are normal.
    is_quiet: bool,
}

impl<'a> Check<'a> {
    pub fn new(command: &'a str, timeout: Duration) -> Self {
        // Ignore the unit's probe if a drop-in has set another command.
        let json = env::var(PROBE_VARIABLE).unwrap_or_default();
        let given = serde_json::from_str::<Probe>(&json).ok();
        let probe = given.filter(|probe| probe.to_command_line() == command);

        Self {
            command,
            probe,
            address: env::var("ETCD_HOST_ADDRESS").ok(),
            timeout,
            is_quiet: false,
        }
    }

    /// Returns a check that logs nothing, and runs `probe` if there is one, or else `command`.
    pub(super) fn quiet(command: &'a str, probe: Option<Probe>, timeout: Duration) -> Self {
        Self {
            probe,
            is_quiet: true,
            ..Self::new(command, timeout)
        }
    }

    pub(super) fn is_generated(&self) -> bool {
        self.probe.is_some()
    }

    pub(super) fn starts_process(&self) -> bool {
        let probe = self.probe.as_ref();
        probe.is_none_or(|probe| probe.command.is_some())
    }

    /// Runs the health check. Returns the redirect if a site's check has passed with one.
    pub(super) async fn run(
        &self,
        tracker: &mut HealthTracker,
    ) -> Result<Option<HealthRedirect>, Reason> {
        let deadline = Instant::now() + self.timeout;
        let Some(probe) = &self.probe else {
            let words = ["/bin/sh", "-c", self.command];
            let explain = |status: ExitStatus| {
                HealthFault::Failed(HealthResult::FailedCommand, status.to_string())
            };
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
        let text = format!("timed out after the check-timeout of {limit:.1?}");
        HealthFault::Failed(HealthResult::Unavailable, text)
    }

    /// Runs a command. Kills its process group when it exits or the future is dropped.
    async fn run_shell(
        &self,
        words: &[&str],
        deadline: Instant,
        explain: impl Fn(ExitStatus) -> HealthFault,
    ) -> Result<(), Reason> {
        let mut command = Command::new(words[0]);
        set_environment(&mut command, None).args(&words[1..]);

        let (mut stdout, mut stderr) = (LastLine::default(), LastLine::default());
        let on_stdout = |bytes: &[u8]| stdout.push(bytes);
        let on_stderr = |bytes: &[u8]| {
            stderr.push(bytes);
            if !self.is_quiet {
                // Ignore write errors, so that a closed stderr does not fail the check.
                let _ = io::stderr().write_all(bytes);
            }
        };

        let limit = deadline.saturating_duration_since(Instant::now());
        let fault = match process::run(&mut command, limit, on_stdout, on_stderr).await {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => explain(status),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => self.to_timeout(),
            Err(error) => HealthFault::Unknown(format!("cannot start /bin/sh: {error}")),
        };

        let output = Vec::from_iter([stdout, stderr].iter().filter_map(LastLine::to_text));
        Err(Reason { fault, output })
    }
}
