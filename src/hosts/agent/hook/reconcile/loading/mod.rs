//! Runs a hook's command, and checks that the new files are in force afterwards.
//!
//! The exit status alone does not prove that. systemd restarts a service from its cached unit, and
//! `systemctl reload` only sends a signal to nginx or HAProxy, which may keep its old configuration.
//!
//! - `reload` waits for the result of a balancer's reload.
//! - `master` inspects a balancer's processes.

mod master;
mod reload;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use oxetcd_fleet::report::TurnStep;
use oxetcd_hookfile::units::list_named_units;
use oxetcd_system::host::stderr;

use self::reload::ReloadWatch;
use super::owned_units::has_systemd;
use super::plan::StatePlan;
use super::setup::{self, Runner};
use super::unit_files::find_stale;
use super::units::{UnitTurn, activate};
use crate::hook::command::{self, CommandSpec, Input, Outcome};
use crate::hook::shutdown::Stage;
use crate::systemd::run_systemctl;

/// The reason why a program still uses its old configuration.
struct NotLoaded {
    reason: String,
    /// The program's own error messages. They may quote its configuration, so they are shown only
    /// as the command's output.
    messages: Vec<String>,
}

/// Runs the hook's command `spec`, which may be empty, and waits until its effects are loaded. The
/// new files must already be in place.
///
/// The caller enforces the timeout, by raising `stage`. In a turn of the unit planner, each step
/// has a timeout of its own instead.
pub(super) async fn run_command(
    plan: Arc<StatePlan>,
    spec: Arc<CommandSpec>,
    input: Input,
    stage: watch::Receiver<Stage>,
) -> Outcome {
    let (Some(turn), Some(site)) = (&plan.unit_turn, &plan.hook.site) else {
        return load(&plan, spec, input, stage).await;
    };

    let setting_up = setup::finish(&plan, turn.changed_paths(), &input, &stage);
    if let Err(failure) = Box::pin(setting_up).await {
        return failure;
    }
    if turn.runs_before_start
        && let Some(script) = &site.before_start
        && let Err(failure) = run_step(&plan, "before-start", script, &input, &stage).await
    {
        return failure;
    }

    let outcome = Box::pin(load(&plan, spec, input.clone(), stage.clone())).await;
    if !outcome.is_success() {
        return outcome;
    }

    if let Err(failure) = Box::pin(setup::start_held_units(&plan, &[], &input, &stage)).await {
        return failure;
    }
    if let Some(script) = &site.after_start
        && let Err(failure) = run_step(&plan, "after-start", script, &input, &stage).await
    {
        return failure;
    }
    outcome
}

/// Runs the `script` of a site's setting `step`, outside the sandbox of the hook service.
async fn run_step(
    plan: &StatePlan,
    step: &'static str,
    script: &str,
    input: &Input,
    stage: &watch::Receiver<Stage>,
) -> Result<(), Outcome> {
    let words = ["/bin/sh", "-c", script].map(String::from);
    let tail = input.tail.clone().unwrap_or_default();

    // Keep the output of the other steps out of the report of a failure.
    tail.take();
    Runner { plan, input, stage }.run(step, &words).await?;
    tail.take();
    Ok(())
}

/// Makes systemd read the new files, runs `spec` or activates the hook's units, and confirms the result.
async fn load(
    plan: &StatePlan,
    spec: Arc<CommandSpec>,
    input: Input,
    stage: watch::Receiver<Stage>,
) -> Outcome {
    let turn = plan.unit_turn.as_deref();
    let tail = input.tail.clone().unwrap_or_default();
    if !spec.words.is_empty() {
        tail.begin_step(name_step(plan));
    }

    let timeout = turn.and(plan.spec.timeout);
    if !has_systemd() {
        let spec = CommandSpec {
            timeout,
            ..CommandSpec::clone(&spec)
        };
        return run_if_any(Arc::new(spec), input, stage).await;
    }

    let reload = turn.and_then(UnitTurn::describe_reload);
    let words = reload.unwrap_or_else(|| split_words(&spec));
    let dests: Vec<PathBuf> = plan.files.iter().map(|file| file.dest.clone()).collect();
    let preparing = async {
        let unread = plan.unit_files.load(&dests, &words).await;
        if turn.is_none() {
            // Clear the start limits, which would block a start. This fails for an unloaded unit.
            for unit in plan.hook.site_units() {
                run_systemctl(&["reset-failed", "--", unit]).await;
            }
        }
        (unread, ReloadWatch::start_all(&dests, &words).await)
    };
    let Some((unread, reloads)) = unless_terminated(preparing, stage.clone()).await else {
        return Outcome::Stopped;
    };

    let watched = Vec::from_iter(reloads.iter().map(ReloadWatch::to_service_name));
    let outcome = match turn {
        Some(turn) => Box::pin(activate(&turn.change, &watched, timeout, &input, &stage)).await,
        None => run_if_any(spec, input, stage.clone()).await,
    };
    if !outcome.is_success() {
        return outcome;
    }

    let confirming = async {
        confirm_units(&unread).await?;
        for reload in &reloads {
            reload.confirm(&words, &tail.secrets()).await?;
        }
        Ok(())
    };
    let limit = timeout.unwrap_or(Duration::MAX);
    match unless_terminated(tokio::time::timeout(limit, confirming), stage).await {
        Some(Ok(Ok(()))) => outcome,
        Some(Err(_)) => Outcome::TimedOut(limit),
        Some(Ok(Err(NotLoaded { reason, messages }))) => {
            for message in messages {
                tail.push(format!("{message}\n").as_bytes());
                stderr::line(message);
            }
            Outcome::NotLoaded(reason)
        }
        None => Outcome::Stopped,
    }
}

fn name_step(plan: &StatePlan) -> TurnStep {
    match &plan.unit_turn {
        Some(_) if list_named_units(&plan.hook).is_empty() => TurnStep::Command,
        Some(turn) if turn.describe_reload().is_some() => TurnStep::Reload,
        Some(_) => TurnStep::Restart,
        None => TurnStep::Command,
    }
}

async fn run_if_any(
    spec: Arc<CommandSpec>,
    input: Input,
    stage: watch::Receiver<Stage>,
) -> Outcome {
    if spec.words.is_empty() {
        return Outcome::Exited(0);
    }
    Box::pin(command::run(spec, input, stage)).await
}

async fn unless_terminated<T>(
    work: impl Future<Output = T>,
    mut stage: watch::Receiver<Stage>,
) -> Option<T> {
    tokio::select! {
        biased;
        result = work => Some(result),
        _ = stage.wait_for(|stage| *stage >= Stage::Terminating) => None,
    }
}

/// Splits a command, including a shell script in its arguments, into words without quotes and
/// operators. The words only tell which units to look at, so this need not be exact.
fn split_words(spec: &CommandSpec) -> Vec<String> {
    let is_separator = |letter: char| letter.is_whitespace() || ";&|()<>'\"`".contains(letter);

    spec.words
        .iter()
        .filter_map(|argument| argument.to_str())
        .flat_map(|argument| argument.split(is_separator))
        .filter(|word| !word.is_empty())
        .map(String::from)
        .collect()
}

/// Checks that systemd has read the present files of `units`.
async fn confirm_units(units: &BTreeSet<String>) -> Result<(), NotLoaded> {
    match find_stale(units).await {
        None => Ok(()),
        Some(unit) => Err(NotLoaded {
            reason: format!(
                "systemd has not read the changed {unit}; begin the command with `systemctl daemon-reload`"
            ),
            messages: Vec::new(),
        }),
    }
}
