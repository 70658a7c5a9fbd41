//! Runs a hook's command, and checks that the new files are in force afterwards.
//!
//! The exit status alone does not prove that. systemd restarts a service from its cached unit, and
//! `systemctl reload` only sends a signal to nginx or HAProxy, which may keep its old configuration.
//!
//! - `units` starts, restarts and reloads the units in `reload` or `restart`.
//! - `command` guards the units that the hook's command restarts or reloads.
//! - `reload` waits for the result of a balancer's reload.
//! - `master` inspects a balancer's processes.

pub(crate) mod command;
mod master;
mod reload;
pub(crate) mod units;

use std::path::PathBuf;
use std::sync::Arc;

use oxetcd_fleet::report::TurnStep;
use oxetcd_hookfile::loaded_units::list_named_units;

use self::command::run_with_guards;
use self::reload::ReloadWatch;
use self::units::{activate, clear_start_limits};
use super::deploy::runner::CommandRunner;
use super::setup;
use super::units::owned_units::has_systemd;
use super::units::unit_files::find_stale;
use crate::hook::plan::state::StatePlan;
use crate::hook::plan::units::UnitTurn;
use crate::hook::process::command::{CommandSpec, Outcome};

/// Runs the hook's command `spec`, which may be empty, and waits until its effects are loaded. The
/// new files must already be in place.
///
/// The caller enforces the timeout, by raising the runner's stage. In a turn of the unit planner, each step
/// has a timeout of its own instead.
pub(super) async fn run_command(
    plan: Arc<StatePlan>,
    spec: CommandSpec,
    runner: CommandRunner,
) -> Result<(), Outcome> {
    let (Some(turn), Some(site)) = (&plan.unit_turn, &plan.hook.site) else {
        return load(&plan, spec, &runner).await;
    };

    Box::pin(setup::finish(&plan, &turn.change.changed, &runner)).await?;
    if turn.runs_before_start
        && let Some(script) = &site.before_start
    {
        run_script(&plan, "before-start", script, &runner).await?;
    }

    Box::pin(load(&plan, spec, &runner)).await?;

    Box::pin(setup::start_held_units(&plan, &[], &runner)).await?;
    if let Some(script) = &site.after_start {
        run_script(&plan, "after-start", script, &runner).await?;
    }
    Ok(())
}

/// Runs the `script` of a site's setting `step`, outside the sandbox of the hook service.
async fn run_script(
    plan: &StatePlan,
    step: &'static str,
    script: &str,
    runner: &CommandRunner,
) -> Result<(), Outcome> {
    let words = ["/bin/sh", "-c", script].map(String::from);

    // Keep the output of the other steps out of the report of a failure.
    runner.output.take();
    runner.run_step(plan, step, &words).await?;
    runner.output.take();
    Ok(())
}

/// Makes systemd read the new files, runs `spec` or activates the hook's units, and confirms the result.
async fn load(plan: &StatePlan, spec: CommandSpec, runner: &CommandRunner) -> Result<(), Outcome> {
    let turn = plan.find_planner_turn();
    let output = &runner.output;
    if !spec.words.is_empty() {
        output.begin_step(name_step(plan));
    }

    let timeout = turn.and(plan.spec.timeout);
    if !has_systemd() {
        return run_if_any(CommandSpec { timeout, ..spec }, runner).await;
    }

    let reload = turn.and_then(UnitTurn::describe_reload);
    let line = reload.map_or_else(|| join_words(&spec), |words| words.join(" "));
    let words = split_words(&line);
    let dests: Vec<PathBuf> = plan.files.iter().map(|file| file.dest.clone()).collect();
    let preparing = async {
        let unread = plan.unit_files.load(&dests, &words).await;
        if turn.is_none() {
            clear_start_limits(plan.hook.site_units().iter().map(String::as_str)).await;
        }
        (unread, ReloadWatch::start_all(&dests, &line).await)
    };
    let (unread, reloads) = runner.supervise(None, Box::pin(preparing)).await?;

    let watched = Vec::from_iter(reloads.iter().map(ReloadWatch::to_service_name));
    match plan.unit_turn.as_deref() {
        Some(turn) if turn.runs_command => {
            let units = plan.hook.list_loaded_units();
            Box::pin(run_with_guards(
                spec,
                &units,
                &turn.change,
                &watched,
                runner,
            ))
            .await?;
        }
        Some(turn) => Box::pin(activate(&turn.change, &watched, timeout, runner)).await?,
        None => run_if_any(spec, runner).await?,
    }

    let confirming = async {
        if let Some(unit) = find_stale(&unread).await {
            return Err(Outcome::NotLoaded(format!(
                "systemd has not read the changed {unit}; begin the command with `systemctl daemon-reload`"
            )));
        }
        for reload in &reloads {
            reload.confirm(&words, output).await?;
        }
        Ok(())
    };
    runner.supervise(timeout, Box::pin(confirming)).await?
}

fn name_step(plan: &StatePlan) -> TurnStep {
    match plan.find_planner_turn() {
        Some(_) if list_named_units(&plan.hook).is_empty() => TurnStep::Command,
        Some(turn) if turn.describe_reload().is_some() => TurnStep::Reload,
        Some(_) => TurnStep::Restart,
        None => TurnStep::Command,
    }
}

async fn run_if_any(spec: CommandSpec, runner: &CommandRunner) -> Result<(), Outcome> {
    if spec.words.is_empty() {
        return Ok(());
    }
    runner.run(spec).await
}

fn join_words(spec: &CommandSpec) -> String {
    Vec::from_iter(spec.words.iter().filter_map(|word| word.to_str())).join(" ")
}

/// Splits a command, including a shell script in its arguments, into words without quotes and
/// operators. The words only tell which units to look at, so this need not be exact.
fn split_words(command: &str) -> Vec<String> {
    let is_separator = |letter: char| letter.is_whitespace() || ";&|()<>'\"`".contains(letter);

    command
        .split(is_separator)
        .filter(|word| !word.is_empty())
        .map(String::from)
        .collect()
}
