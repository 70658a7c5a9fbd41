//! Runs a hook's command, and checks that the new files are in force afterwards.
//!
//! The exit status alone does not prove that. systemd restarts a service from its cached unit, and
//! `systemctl reload` only sends a signal to nginx or HAProxy, which may keep its old configuration.
//!
//! - `units` makes systemd read the unit files that a hook has written.
//! - `reload` waits for the result of a balancer's reload.
//! - `master` inspects a balancer's processes.

mod master;
mod reload;
mod units;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::watch;

use oxetcd_system::host::stderr;

use self::reload::ReloadWatch;
pub(super) use self::units::{UNIT_DIRECTORIES, UnitFiles};
use super::plan::StatePlan;
use crate::hook::command::{self, CommandSpec, Input, Outcome};
use crate::hook::shutdown::Stage;
use crate::unit::run_systemctl;

/// The directory that exists only if systemd has booted the host.
pub(super) const SYSTEMD_MARKER: &str = "/run/systemd/system";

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
/// The caller enforces the timeout, by raising `stage`.
pub(super) async fn run_command(
    plan: Arc<StatePlan>,
    spec: Arc<CommandSpec>,
    input: Input,
    stage: watch::Receiver<Stage>,
) -> Outcome {
    if !Path::new(SYSTEMD_MARKER).exists() {
        return run_if_any(spec, input, stage).await;
    }

    let words = split_words(&spec);
    let dests: Vec<PathBuf> = plan.files.iter().map(|file| file.dest.clone()).collect();
    let preparing = async {
        let unread = plan.unit_files.load(&dests, &words).await;
        if let Some(unit) = plan.hook.site_unit() {
            // Clear the start limit, which would block a rollback. This fails for an unloaded unit.
            run_systemctl(&["reset-failed", "--", unit]).await;
        }
        (unread, ReloadWatch::start_all(&dests, &words).await)
    };
    let Some((unread, reloads)) = unless_terminated(preparing, stage.clone()).await else {
        return Outcome::Stopped;
    };

    let tail = input.tail.clone().unwrap_or_default();
    let outcome = run_if_any(spec, input, stage.clone()).await;
    if !outcome.is_success() {
        return outcome;
    }

    let confirming = async {
        units::confirm(&unread).await?;
        for reload in &reloads {
            reload.confirm(&words).await?;
        }
        Ok(())
    };
    match unless_terminated(confirming, stage).await {
        Some(Ok(())) => outcome,
        Some(Err(NotLoaded { reason, messages })) => {
            for message in messages {
                tail.push(format!("{message}\n").as_bytes());
                stderr::line(message);
            }
            Outcome::NotLoaded(reason)
        }
        None => Outcome::Stopped,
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
