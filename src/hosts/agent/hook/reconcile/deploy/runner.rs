//! Runs a hook's commands in one environment, and captures their output.

use std::sync::Arc;

use tokio::sync::watch;

use super::ApplyError;
use crate::hook::command::{self, CommandSpec, Input, Outcome};
use crate::hook::plan::TIMEOUT;
use crate::hook::reconcile::units::{to_systemctl, to_unit_call};
use crate::hook::shutdown::Stage;
use crate::hook::tail::OutputTail;

pub(crate) struct CommandRunner {
    /// The environment variables that every command receives.
    pub(crate) context: Vec<(&'static str, String)>,
    /// The output of the last command.
    pub(crate) output: OutputTail,
    pub(super) stage: watch::Receiver<Stage>,
}

impl CommandRunner {
    pub(crate) async fn execute(&self, spec: Arc<CommandSpec>) -> Outcome {
        Box::pin(command::run(spec, self.begin_input(), self.stage.clone())).await
    }

    /// Returns the `Input` for the next command. The commands share one buffer for captured output,
    /// so this first clears that buffer.
    pub(crate) fn begin_input(&self) -> Input {
        self.output.take();
        Input {
            tail: Some(self.output.clone()),
            context: self.context.clone(),
            ..Input::default()
        }
    }

    pub(crate) async fn call_systemctl(&self, arguments: &[&str]) -> Result<(), ApplyError> {
        self.run_call(to_systemctl(arguments, Some(TIMEOUT))).await
    }

    /// Stops, restarts or reloads `unit`, with enough time for its own limits.
    pub(crate) async fn control(&self, verb: &str, unit: &str) -> Result<(), ApplyError> {
        self.run_call(to_unit_call(verb, &[unit]).await).await
    }

    pub(crate) async fn run_call(&self, call: Arc<CommandSpec>) -> Result<(), ApplyError> {
        let outcome = self.execute(Arc::clone(&call)).await;
        if outcome.is_success() {
            return Ok(());
        }

        let words = call
            .words
            .iter()
            .filter(|word| *word != "--no-ask-password");
        let name = Vec::from_iter(words.map(|word| word.to_string_lossy())).join(" ");
        Err(ApplyError::Command(name, outcome))
    }
}
