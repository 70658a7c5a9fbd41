//! Runs a hook's command and `verify` during a turn, in which the host applies one change or
//! rollback.
//!
//! The processes are started without a timeout. The turn's state machine enforces the timeouts
//! instead, because it may need to pause the countdown, as during a cluster outage.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use oxetcd_rollout::host::turn::TICK;

use super::runner::CommandRunner;
use super::verify::verify;
use super::{Applier, ApplyError};
use crate::hook::install::loading;
use crate::hook::plan::state::StatePlan;
use crate::hook::process::command::{CommandSpec, Outcome};
use crate::hook::process::shutdown::Stage;

/// The child process that runs the hook's command or `verify`. At most one runs at a time.
pub(crate) struct TurnProcess {
    task: JoinSet<Outcome>,
    /// The shutdown signal for the child process alone. Sending it does not stop the hook.
    stage: watch::Sender<Stage>,
    /// The configured timeout, kept only for reporting in `Outcome::TimedOut`. The caller enforces
    /// the timeout by calling `time_out`.
    limit: Duration,
    is_timed_out: bool,
    pub(crate) started_at: Instant,
}

impl TurnProcess {
    pub(crate) fn idle() -> Self {
        Self {
            task: JoinSet::new(),
            stage: watch::Sender::new(Stage::Running),
            limit: Duration::ZERO,
            is_timed_out: false,
            started_at: Instant::now(),
        }
    }

    /// Starts the hook's command, which ends once the new files are loaded.
    pub(crate) fn start_command(applier: &Applier) -> Self {
        applier.runner.output.take();
        Self::spawn(applier, &applier.plan.spec, loading::run_command)
    }

    /// Runs the hook's command as a reload outside a turn, and enforces its timeout.
    pub(crate) async fn reload(applier: &Applier) -> Result<(), ApplyError> {
        let limit = applier.plan.spec.timeout;
        let mut process = Self::start_command(applier);

        loop {
            if let Some(limit) = limit {
                process.enforce(limit);
            }
            let stage = *applier.stage.borrow();
            match process.wait(stage).await {
                Some(outcome) if outcome.is_success() => return Ok(()),
                Some(outcome) => return Err(ApplyError::Command("the reload".to_owned(), outcome)),
                None => {}
            }
        }
    }

    pub(crate) fn start_verify(applier: &Applier, spec: &CommandSpec) -> Self {
        let address = applier.record.site.address.clone();
        Self::spawn(applier, spec, |plan, spec, runner| async move {
            verify(&plan, spec, address.as_deref(), &runner).await
        })
    }

    fn spawn<F: Future<Output = Result<(), Outcome>> + 'static>(
        applier: &Applier,
        spec: &CommandSpec,
        run: impl FnOnce(Arc<StatePlan>, CommandSpec, CommandRunner) -> F,
    ) -> Self {
        let mut process = Self::idle();
        process.limit = spec.timeout.unwrap_or_default();

        let unlimited = CommandSpec {
            timeout: None,
            ..spec.clone()
        };
        let stage = process.stage.subscribe();
        let mut runner = applier.runner.clone();
        runner.stage = stage.clone();

        let running = run(Arc::clone(&applier.plan), unlimited, runner);
        process.task.spawn_local(async move {
            match running.await {
                // An exit status of 0 after SIGTERM does not show that the step has passed.
                Ok(()) if *stage.borrow() >= Stage::Terminating => Outcome::Stopped,
                Ok(()) => Outcome::Exited(0),
                Err(outcome) => outcome,
            }
        });
        process
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.task.is_empty()
    }

    /// Terminates the process if it has run for `limit`.
    pub(crate) fn enforce(&mut self, limit: Duration) {
        if self.is_running() && self.started_at.elapsed() >= limit {
            self.limit = limit;
            self.time_out();
        }
    }

    pub(crate) fn time_out(&mut self) {
        self.is_timed_out = true;
        self.raise(Stage::Terminating);
    }

    /// Waits up to one `TICK` for the child process to end, and returns its outcome if it does.
    pub(crate) async fn wait(&mut self, shutdown: Stage) -> Option<Outcome> {
        if !self.is_running() {
            sleep(TICK).await;
            return None;
        }

        // Forward the hook's shutdown to the child: SIGTERM at `Terminating`, SIGKILL at `Killing`.
        self.raise(shutdown);
        match timeout(TICK, self.task.join_next()).await.ok()?? {
            Ok(Outcome::Stopped) if self.is_timed_out => Some(Outcome::TimedOut(self.limit)),
            Ok(outcome) => Some(outcome),
            Err(error) => Some(Outcome::Lost(error.to_string())),
        }
    }

    /// Terminates the process if it is running, and waits for it to exit.
    pub(crate) async fn terminate(&mut self) {
        self.raise(Stage::Terminating);
        self.task.join_next().await;
    }

    fn raise(&self, stage: Stage) {
        if stage > *self.stage.borrow() {
            self.stage.send_replace(stage);
        }
    }
}
