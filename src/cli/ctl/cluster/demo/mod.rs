//! `etcdctl demo`: shows a rollout, an undo and a failover on three members in a temporary directory.
//!
//! `tour` has the steps, `pace` the pauses between them, `hosts` the members and their hooks, and `sandbox` runs their commands.

mod hosts;
mod pace;
mod programs;
mod sandbox;
mod tour;

use std::io;

use clap::{ArgMatches, Command};
use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};

use oxetcd_agent::lock::Signals;

use crate::frame::session;
use crate::{Exit, GlobalOptions};
use hosts::Host;
use programs::Programs;
use sandbox::{DemoError, Sandbox};

pub(crate) const NAME: &str = "demo";

pub(crate) fn command() -> Command {
    Command::new(NAME)
        .about("Show a rollout, an undo and a failover in a temporary cluster.")
        .after_help(
            "Example: etcdctl demo\n\n\
             It needs no root, systemd or network, and ignores your own cluster and settings. On a terminal, \
             it waits for Enter between the steps, and the cluster stays up until Ctrl-C. The exit status is 5 if a step has an unexpected result.",
        )
}

pub(crate) fn run(_: &GlobalOptions, _: &ArgMatches) -> Result<(), Exit> {
    start()
}

/// Runs the demo, which has no options.
pub(crate) fn start() -> Result<(), Exit> {
    let programs = Programs::find()?;
    session::block_on(None, async { present(&programs).await.map_err(to_exit) })
}

async fn present(programs: &Programs) -> Result<(), DemoError> {
    // Listen first, so that no signal can skip the removal of the sandbox.
    let mut signals = Signals::of(&[SIGHUP, SIGINT, SIGQUIT, SIGTERM]).map_err(io::Error::other)?;
    let mut hosts = Host::reserve_all()?;
    let sandbox = Sandbox::create(programs, &hosts::list_endpoints(&hosts))?;

    let result = tokio::select! {
        result = tour::show(&sandbox, &mut hosts) => result,
        signal = signals.next() => Err(DemoError::Interrupted(signal)),
    };
    if let Err(DemoError::Unexpected(_)) = result {
        hosts::print_logs(&sandbox, &hosts);
    }
    result?;

    if pace::has_terminal() {
        tour::invite(&sandbox, &hosts, programs)?;
        signals.next().await;
    }
    Ok(())
}

fn to_exit(error: DemoError) -> Exit {
    match error {
        DemoError::Interrupted(signal) => Exit::plain(128 + signal as u8, ""),
        DemoError::Unexpected(_) => Exit::incomplete(error.to_string()),
        DemoError::Directory(..) | DemoError::Ports(_) | DemoError::Io(_) => {
            Exit::usage(error.to_string())
        }
    }
}
