//! Runs a hook's commands in one environment, and captures their output.

use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use oxetcd_fleet::report::TurnStep;

use super::ApplyError;
use crate::health::TcpCheck;
use crate::hook::install::durability::allow_unmounts;
use crate::hook::plan::TIMEOUT;
use crate::hook::plan::state::StatePlan;
use crate::hook::process::command::{self, CommandSpec, Input, Outcome};
use crate::hook::process::shutdown::{Stage, run_until};
use crate::hook::process::unconfined;
use crate::hook::record::error::StateError;
use crate::hook::record::lock_file::Lock;
use crate::hook::status::tail::OutputTail;
use crate::systemd::UnitState;

/// The polling interval while another hook holds a lock.
const LOCK_EVERY: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(crate) struct CommandRunner {
    /// The environment variables that every command receives.
    pub(crate) context: Vec<(&'static str, String)>,
    /// The output of the last command.
    pub(crate) output: OutputTail,
    /// The stage at which the running command is terminated.
    pub(crate) stage: watch::Receiver<Stage>,
    /// The port check of a site's service, which all runs of `verify` share.
    pub(crate) tcp: TcpCheck,
}

impl CommandRunner {
    /// Runs a command, and adds to the output.
    pub(crate) async fn run(&self, spec: CommandSpec) -> Result<(), Outcome> {
        self.run_in(None, spec).await
    }

    /// Runs a command in the transient `unit`, if there is one.
    pub(crate) async fn run_in(
        &self,
        unit: Option<String>,
        spec: CommandSpec,
    ) -> Result<(), Outcome> {
        let input = Input {
            tail: Some(self.output.clone()),
            context: self.context.clone(),
            unit,
            ..Input::default()
        };
        let running = command::run(Arc::new(spec), input, self.stage.clone());
        Box::pin(running).await.require_success()
    }

    /// Runs the step `name` outside the sandbox of the hook service, which hides most of what it changes.
    pub(crate) async fn run_step(
        &self,
        plan: &StatePlan,
        name: &'static str,
        words: &[String],
    ) -> Result<(), Outcome> {
        let unit = unconfined::choose_unit(&plan.name, &plan.state);
        self.output
            .begin_step(TurnStep::of_command(name).unwrap_or_default());

        match self.run_in(unit, plan.to_spec(words)).await {
            result @ (Ok(()) | Err(Outcome::Stopped)) => result,
            Err(outcome) => Err(Outcome::InStep(name, Box::new(outcome))),
        }
    }

    /// Awaits `work` in this process, and ends it like a command: after `limit`, or at a shutdown.
    pub(crate) async fn supervise<T>(
        &self,
        limit: Option<Duration>,
        work: impl Future<Output = T>,
    ) -> Result<T, Outcome> {
        let limit = limit.unwrap_or(Duration::MAX);
        match run_until(self.stage.clone(), Stage::Terminating, timeout(limit, work)).await {
            Some(Ok(result)) => Ok(result),
            Some(Err(_)) => Err(Outcome::TimedOut(limit)),
            None => Err(Outcome::Stopped),
        }
    }

    /// Waits for a lock that keeps the commands of several hooks from overlapping.
    pub(crate) async fn lock(&self, path: &Path) -> Result<Option<Lock>, ApplyError> {
        loop {
            match Lock::take(path) {
                Err(StateError::InUse(_)) if *self.stage.borrow() >= Stage::Stopping => {
                    return Err(ApplyError::Interrupted);
                }
                Err(StateError::InUse(_)) => sleep(LOCK_EVERY).await,
                // Continue without the lock after other errors, because a full disk must not prevent a rollback.
                taken => return Ok(taken.ok()),
            }
        }
    }

    pub(crate) async fn call_systemctl(&self, arguments: &[&str]) -> Result<(), ApplyError> {
        self.run_call(to_systemctl(arguments, Some(TIMEOUT))).await
    }

    /// Stops, restarts or reloads `unit`, with enough time for its own limits.
    pub(crate) async fn control(&self, verb: &str, unit: &str) -> Result<(), ApplyError> {
        let call = to_unit_call(verb, &[unit]).await;
        allow_unmounts(Box::pin(self.run_call(call))).await
    }

    pub(crate) async fn run_call(&self, call: CommandSpec) -> Result<(), ApplyError> {
        let mut words = Vec::from_iter(call.words.iter().map(|word| word.to_string_lossy()));
        words.retain(|word| word != "--no-ask-password");
        let name = words.join(" ");

        self.run_named(&name, self.run(call)).await
    }

    /// Awaits `work` as the command `name`, whose output replaces that of the last one.
    pub(crate) async fn run_named(
        &self,
        name: &str,
        work: impl Future<Output = Result<(), Outcome>>,
    ) -> Result<(), ApplyError> {
        self.output.take();
        work.await
            .map_err(|outcome| ApplyError::Command(name.to_owned(), outcome))
    }
}

/// Returns a call of `systemctl`. It runs as the user that writes the files, not as the hook's `user`.
pub(crate) fn to_systemctl(arguments: &[&str], timeout: Option<Duration>) -> CommandSpec {
    let words = ["systemctl", "--no-ask-password"].iter().chain(arguments);
    CommandSpec {
        words: words.map(OsString::from).collect(),
        environment: Vec::new(),
        user: None,
        json: false,
        timeout,
        stops_at_failure: false,
    }
}

/// Returns the call that stops, restarts or reloads `units`, with enough time for their own limits.
pub(crate) async fn to_unit_call(verb: &str, units: &[&str]) -> CommandSpec {
    let states = UnitState::read_all(units).await.unwrap_or_default();
    let limit = add_own_limits(Some(TIMEOUT), &states);
    to_systemctl(&[&[verb, "--"], units].concat(), limit)
}

/// Returns `timeout` plus the time that `units` allow themselves.
pub(crate) fn add_own_limits<'u>(
    timeout: Option<Duration>,
    units: impl IntoIterator<Item = &'u UnitState>,
) -> Option<Duration> {
    let mut limits = units.into_iter().map(|unit| unit.time_limit);
    limits.try_fold(timeout?, |sum, limit| sum.checked_add(limit?))
}
