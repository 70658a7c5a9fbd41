//! `etcdctl hook write`: writes the files of the named hooks once and exits. A service can run it
//! in `ExecStartPre=`, so that its configuration exists before it starts.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::{ArgMatches, Command};

use oxetcd_agent::hook::{HookPlan, OnceError, StatePlan, write_once};
use oxetcd_hookfile::schema::directory::HookDirectory;

use super::key_hooks::to_verified_client;
use super::service::{ConnectRetry, serve};
use crate::frame::args;
use crate::frame::terminal::log::print_line;
use crate::{Exit, GlobalOptions};

/// The default for `--wait`, chosen to be shorter than systemd's default start timeout of 90 s.
const WAIT_SECONDS: u64 = 60;

/// The cap on `--wait`, which keeps the deadline from overflowing.
const WAIT_SECONDS_MAX: u64 = 1 << 30;

const ABOUT: &str = "Write the files of hooks once and exit, as for ExecStartPre=.";

const DETAILS: &str = "\
It runs the checks, and leaves the command to the hook service. While that service runs, it only waits until the files \
exist. If a hook takes turns, it writes the first files, restores lost ones and follows expiring keys, but leaves \
every other change to the hook service.

Exits with 0 if the files are in place, with 1 if a template or a check fails, and with 5 if the files are still missing \
after --wait.";

pub(crate) fn command() -> Command {
    Command::new("write")
        .about(ABOUT)
        .long_about(format!("{ABOUT}\n\n{DETAILS}"))
        .after_help("Example: etcdctl hook write proxy")
        .args([
            args::required("name", "NAME", "Hooks whose files are written.").num_args(1..),
            args::seconds(
                "wait",
                "Longest wait for missing files, in seconds or with a unit (default: 60).",
            ),
        ])
}

/// Writes the files of the named hooks, and stops at the first failure.
pub(super) fn run(
    global: &GlobalOptions,
    matches: &ArgMatches,
    hooks: &HookDirectory,
    names: &[String],
    state: &Path,
) -> Result<(), Exit> {
    let plans = names.iter().map(|name| read_plan(hooks, name, state));
    let plans: Vec<StatePlan> = plans.collect::<Result<_, _>>()?;
    std::fs::create_dir_all(state).map_err(Exit::cannot("create", state.display()))?;

    // Each staged path of a copied tree keeps a descriptor open.
    oxetcd_agent::hook::raise_open_files();

    let seconds = matches.get_one("wait").copied().unwrap_or(WAIT_SECONDS);
    let deadline = Instant::now() + Duration::from_secs(seconds.min(WAIT_SECONDS_MAX));

    // Do not fetch the member list at startup. The command must succeed while the cluster is
    // unreachable, if the hooks' files are already in place.
    let needs_members = false;
    serve(
        global,
        needs_members,
        ConnectRetry::Never,
        async |client, shutdown| {
            for plan in plans {
                let name = plan.name.clone();
                let is_from_key = hooks.read(&name).is_ok_and(|hook| hook.source.is_some());
                let client = if is_from_key {
                    to_verified_client(global, &client)
                } else {
                    Some(Arc::clone(&client))
                };
                let Some(client) = client else {
                    return Err(Exit::usage(format!(
                        "the hook {name} is from a key, and needs the unix socket or TLS with a CA"
                    )));
                };

                let written = write_once(plan, &client, deadline, shutdown, print_line).await;
                written.map_err(|error| to_exit(&name, &error))?;
            }
            Ok(0)
        },
    )
}

fn read_plan(hooks: &HookDirectory, name: &str, state: &Path) -> Result<StatePlan, Exit> {
    match HookPlan::read(hooks, name, state).map(|plan| plan.for_run(hooks.path(), state)) {
        Ok(HookPlan::State(plan)) if plan.has_templates() => Ok(*plan),
        Ok(HookPlan::State(_) | HookPlan::Events(_)) => Err(Exit::usage(format!(
            "the hook {name} has no `templates`, so it has no files to write"
        ))),
        Err(error) => Err(Exit::plain(1, error.to_string())),
    }
}

fn to_exit(name: &str, error: &OnceError) -> Exit {
    match error {
        OnceError::Blocked(cause) => Exit::incomplete(format!(
            "the hook {name} has not written its files: {cause}"
        )),
        OnceError::Failed(cause) => Exit::plain(1, format!("{name}: error: {cause}")),
    }
}
