//! Starts the command for a change, and acts on its result.

use std::sync::Arc;
use std::time::Instant;

use tokio::sync::watch;
use tokio::task::JoinError;

use oxetcd_client::watch::Change;
use oxetcd_fleet::report::{FailureCause, StepFailure, StepOutput, TurnStep, bound_output};
use oxetcd_fleet::rollout::advice::format_command;
use oxetcd_hookfile::loaded_units::LoadedUnit;
use oxetcd_hookfile::schema::turn::ShowOutput;

use super::Run;
use crate::hook::event_hook::failures::{KeyFailure, LastRun};
use crate::hook::event_hook::ledger::{KeyUpdate, Version};
use crate::hook::event_hook::queue::{Attempt, Completion, Covered, Job};
use crate::hook::event_hook::state;
use crate::hook::install::loading::command::CommandUnits;
use crate::hook::plan::OnFailure;
use crate::hook::process::command::{self, CommandSpec, Input, Outcome};
use crate::hook::process::environment;
use crate::hook::process::shutdown::Stage;
use crate::hook::status::skips::SkipCause;
use crate::hook::status::tail::OutputTail;
use crate::hook::status::{self, Failing};

/// The end of one run of the command.
pub(super) struct Ended {
    pub(super) key: String,
    pub(super) change: Arc<Change>,
    pub(super) outcome: Outcome,
    /// The last lines of the command's output. `exec-watch` captures none.
    pub(super) output: String,
}

impl Run {
    pub(super) fn start_command(&mut self, job: Job) {
        let spec = Arc::clone(&self.plan.spec);
        let variables = environment::variables(&job.change);
        // Run no command without its value, because the command would take that for an empty one.
        let refusal = variables.find_refusal().filter(|_| !spec.json);
        if job.failures == 0 && refusal.is_none() {
            for (name, reason) in &variables.left_out {
                self.print(&format!("{}: {name} not set: {reason}", job.key));
            }
        }

        let stage = self.stage.clone();
        let name = self.plan.name.as_deref();
        let context = name.map(|name| environment::hook_variables(name, &self.client));
        let tail = name.is_some().then(OutputTail::default);
        let input = Input {
            context: context.unwrap_or_default(),
            variables,
            stdin: spec.json.then(|| job.change.json.clone()),
            tail: tail.clone(),
            unit: None,
        };

        let restarted = self.restarted.clone();
        self.running.spawn(async move {
            let outcome = match refusal {
                Some(reason) => Outcome::Refused(reason),
                None => run_and_confirm(spec, input, stage, &restarted).await,
            };
            Ended {
                key: job.key,
                change: job.change,
                outcome,
                output: tail.map(|tail| tail.take()).unwrap_or_default(),
            }
        });
        self.update_status(|status| {
            status.running_since.get_or_insert_with(status::now);
        });
    }

    pub(super) fn handle_exit(&mut self, ended: Result<Ended, JoinError>) {
        let ended = match ended {
            Ok(ended) => ended,
            Err(error) => {
                // Exit, because this is a bug: command tasks should never panic or be aborted.
                self.print(&format!("task of a command failed: {error}"));
                self.exit_code = Some(1);
                return;
            }
        };

        if ended.outcome == Outcome::Stopped {
            self.print(&self.describe(&ended));
            return;
        }

        self.note_outcome(&ended);
        let attempt = self.judge(&ended);
        let completion = self.queue.complete(&ended.key, attempt, Instant::now());
        let will_retry = matches!(completion, Some(Completion::Retry(_)));
        self.report_run(&ended.key, &ended.outcome, &ended.output, will_retry);

        match completion {
            Some(Completion::Handled(covered)) => self.mark_handled(&covered),
            Some(Completion::Retry(delay)) => {
                let seconds = delay.as_secs();
                self.print(&format!(
                    "{}; retrying in {seconds} s",
                    self.describe(&ended)
                ));
            }
            Some(Completion::Failed(covered)) => self.handle_failure(&ended, &covered),
            None => {}
        }
        self.show_failures();
    }

    fn judge(&self, ended: &Ended) -> Attempt {
        if ended.outcome.is_success() {
            return Attempt::Succeeded;
        }

        // Once a key has used up its retries, only its latest change gets new ones. Otherwise a
        // correction would wait for the retries of every bad value before it.
        let is_outdated = self.plan.on_failure == OnFailure::Keep
            && self.ledger.has_failed(&ended.key)
            && self.queue.has_later_change(&ended.key);
        let is_corrected = self.queue.is_corrected(&ended.key);
        if is_outdated || is_corrected || matches!(ended.outcome, Outcome::Refused(_)) {
            Attempt::FailedForGood
        } else {
            Attempt::Failed
        }
    }

    fn handle_failure(&mut self, ended: &Ended, covered: &Covered) {
        let outcome = &ended.outcome;
        if self.plan.prints_codes || !matches!(outcome, Outcome::Exited(_)) {
            self.print(&self.describe(ended));
        }

        let was_started = !matches!(outcome, Outcome::NotStarted { .. });
        match self.plan.on_failure {
            OnFailure::Stop => self.exit_code = Some(outcome.code()),
            OnFailure::Unset if !was_started => self.exit_code = Some(1),
            OnFailure::Unset | OnFailure::Continue => {
                if matches!(outcome, Outcome::Refused(_)) {
                    self.note_skip(SkipCause::Failure);
                }
                self.mark_handled(covered);
            }
            OnFailure::Keep => self.mark_failed(ended, covered),
        }
    }

    fn mark_handled(&mut self, covered: &Covered) {
        let update = KeyUpdate::from_change(&covered.item.change, self.plan.subject.api);
        self.failing_keys.clear(&update);
        self.record(covered, &update);
    }

    /// Records the key as failed, so that the next comparison of the keys finds its change again.
    fn mark_failed(&mut self, ended: &Ended, covered: &Covered) {
        let key = &ended.key;
        if self.queue.is_corrected(key) {
            self.print(&format!("{key}: going on with the change that corrects it"));
        } else if self.queue.has_later_change(key) {
            self.note_skip(SkipCause::Failure);
        } else {
            let retry = format_command("hook retry", &[self.hook_name()], &[]);
            self.print(&format!(
                "{key}: giving up until the key changes, or until you run {retry}"
            ));
        }

        let version = Version::of_failure(ended.change.event.node.modified_index);
        self.record(covered, &KeyUpdate::Set(key.clone(), version));
    }

    /// Takes the changes of a run out of the ledger's pending ones, and has the state file updated.
    fn record(&mut self, covered: &Covered, update: &KeyUpdate) {
        let mut lines = String::new();
        for &(position, place) in &covered.replaced {
            self.ledger.release(position);
            lines += &state::format_replaced(position, &self.ledger);
            lines += &self.record_place(position, place);
        }

        let item = &covered.item;
        self.ledger.complete(item.position, update);
        lines += &state::format_change(item.position, update, &self.ledger);
        lines += &self.record_place(item.position, item.place);
        if let Some(parent) = self.ledger.unknown_parent(&item.change, &self.plan.subject) {
            self.ledger.apply(&parent);
            lines += &state::format_change(item.position, &parent, &self.ledger);
        }

        let key = &item.change.event.node.key;
        if self.saver.is_off() {
            self.queue.settle(key);
        } else {
            self.saver.add(&lines, Some(key.clone()));
        }
    }

    /// Marks one event of a v3 revision as handled. Returns the line for the state file, if it needs one.
    fn record_place(&mut self, position: u64, place: Option<u64>) -> String {
        match place {
            Some(place) if self.ledger.add_place(position, place) => {
                state::format_place(position, place)
            }
            Some(_) | None => String::new(),
        }
    }

    fn note_outcome(&mut self, ended: &Ended) {
        let now = status::now();
        let is_idle = self.running.is_empty();
        self.update_status(|status| {
            if ended.outcome.is_success() {
                status.succeed(now);
            } else {
                status.fail(ended.outcome.summary(), now);
            }
            if is_idle {
                status.running_since = None;
            }
        });

        if !ended.outcome.is_success() {
            let last = LastRun {
                index: ended.change.event.node.modified_index,
                time: now,
                output: ended.output.clone(),
            };
            self.failing_keys
                .add(&ended.key, ended.outcome.summary(), last);
            // Report the failure now, because the hook may be about to drop the change.
            self.show_failures();
        }
    }

    /// Puts one of the failing keys into the status. Without such keys, the failure of a change that
    /// the hook has dropped stays there until the next success.
    pub(super) fn show_failures(&self) {
        self.update_status(|status| {
            status.failing_keys = self.failing_keys.count();

            match self.failing_keys.first() {
                Some((key, failure)) => {
                    status.failure = Some(self.to_report(key, failure));
                    if status.failing.is_none() || self.plan.on_failure == OnFailure::Keep {
                        status.failing = Some(failure.failing.clone());
                    }
                }
                None if self.plan.on_failure == OnFailure::Keep => status.failing = None,
                None => {}
            }
        });
    }

    /// Describes a failure for the host's report, with as much output as `show-output` allows.
    fn to_report(&self, key: &str, failure: &KeyFailure) -> StepFailure {
        let Failing { cause, .. } = &failure.failing;
        let audience = self.plan.show_output;

        let mut output = StepOutput::default();
        if audience != ShowOutput::Nobody {
            // Name the key only here, because the reason also reaches those who may not read that key.
            // It comes last, because a long output loses its start.
            let text = format!("{}\n-- for the key {key} --", failure.last.output);
            output.text = text.trim_start_matches('\n').to_owned();
            output.is_for_readers = audience == ShowOutput::Readers;
            bound_output(&mut output);
        }

        StepFailure {
            step: TurnStep::Command.to_failure_name().to_owned(),
            reason: cause.clone(),
            cause: Some(FailureCause {
                step: TurnStep::Command,
                ..FailureCause::default()
            }),
            time: failure.last.time,
            index: failure.last.index,
            api: self.plan.subject.api,
            keys: vec![self.plan.subject.key.clone()],
            output,
        }
    }

    pub(super) fn note_skip(&self, cause: SkipCause) {
        self.update_status(|status| status.skips.add(cause, status::now()));
    }

    fn describe(&self, ended: &Ended) -> String {
        format!("{}: {} {}", ended.key, self.plan.spec.name(), ended.outcome)
    }
}

/// Runs the command, and fails if one of the units that it has `restarted` dies right afterwards.
async fn run_and_confirm(
    spec: Arc<CommandSpec>,
    input: Input,
    stage: watch::Receiver<Stage>,
    restarted: &[LoadedUnit],
) -> Outcome {
    let units = Box::pin(CommandUnits::read(restarted)).await;
    let outcome = command::run(spec, input, stage).await;
    if !outcome.is_success() {
        return outcome;
    }
    Box::pin(units.confirm(&[])).await.err().unwrap_or(outcome)
}
