//! `etcdctl reboot`: reboots under CoreOS's reboot lock.
//!
//! `plan` decides, `before` acts up to the reboot, and `after` from the boot on. `pending` connects the two.

mod after;
mod before;
mod daemon;
mod lock;
mod operator;
mod pending;
mod plan;
mod system;

use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Arg, ArgGroup, ArgMatches, Command};
use tokio::time::{sleep, timeout};

use super::{Exit, GlobalOptions, args, session};
use crate::client::{self, Client, Fault, RecordError};
use crate::ctl::terminal::output::escape_controls;
use crate::host::{stderr, systemd};
use crate::report::Item;

/// The delay before the facts are read again.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The timeout for reading the facts, or for one change.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// The failure of a step.
enum Failure {
    /// The lock has changed since it was read.
    Conflict,
    /// A retry may succeed.
    Unavailable(Exit),
    Fatal(Exit),
}

impl From<Exit> for Failure {
    fn from(exit: Exit) -> Self {
        Self::Fatal(exit)
    }
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Self {
        Self::Unavailable(error.into())
    }
}

impl From<RecordError> for Failure {
    fn from(error: RecordError) -> Self {
        if error.fault() == Fault::Unavailable {
            Self::Unavailable(error.into())
        } else {
            Self::Fatal(error.into())
        }
    }
}

/// Returns the command line.
pub(super) fn command() -> Command {
    Command::new("reboot")
        .about("Reboot this host when it is its turn, under CoreOS's reboot lock.")
        .long_about(
            "Take the cluster's reboot lock, wait for this host's turns in rollouts and for its package manager, drain the \
             host, and reboot it. After the boot, etcd-reboot-finish.service ends the drain, and releases the lock once etcd is \
             healthy and the announced services are back.\n\n\
             The lock has no TTL, so a host that does not come back stops the others. At most one member holds it, whatever its \
             maximum, and only while all voters are healthy. The lock is that of locksmith, which other hosts may use.",
        )
        .after_help(
            "Example: sudo etcdctl reboot\n\n\
             A signal or --total-timeout calls the reboot off: the drain ends, and the lock is released. The unit \
             etcd-reboot.path runs this command when /run/reboot-required appears.",
        )
        .args([
            args::switch("force", "Reboot also if the cluster has fewer than three voters, and so becomes unavailable."),
            args::switch("status", "Print the maximum and the holders of the lock."),
            args::switch("release", "Release the lock of a host that does not come back, and end the drain of its reboot."),
            Arg::new("host")
                .value_name("HOST")
                .requires("release")
                .conflicts_with_all(["force", "status", "max", "finish"])
                .help("Name or machine id for --release (default: this host)."),
            args::option("max", "COUNT", "Set how many hosts may hold the lock (at first: 1). 0 pauses all reboots.")
                .value_parser(clap::value_parser!(u16)),
            args::switch("finish", "Complete a reboot, or clean up after a killed one, as etcd-reboot-finish.service does."),
        ])
        .group(ArgGroup::new("action").args(["force", "status", "release", "max", "finish"]))
}

/// Runs the command.
pub(super) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    if matches.get_flag("status") {
        return session::run(global, operator::print_status);
    }
    if matches.get_flag("release") {
        let host = args::text(matches, "host");
        let host = &host.map_or_else(system::read_machine_id, |host| Ok(host.to_owned()))?;
        return session::run(global, async |session| {
            operator::release(session, host).await
        });
    }
    if let Some(max) = matches.get_one::<u16>("max") {
        return session::run(global, async |session| {
            operator::set_max(session, *max).await
        });
    }
    if !nix::unistd::geteuid().is_root() {
        return Err(Exit::usage("only root can reboot this host"));
    }
    if matches.get_flag("finish") {
        return session::block_on(global.total_timeout, after::finish(global));
    }
    let flags = ["peers", "config", "username", "cert-file"];
    let is_set = |flag: &&str| {
        (matches.value_source(flag)).is_some_and(|source| source != ValueSource::DefaultValue)
    };
    if let Some(flag) = flags.into_iter().find(is_set) {
        stderr::line(format_args!(
            "warning: after the boot, the lock is released without --{flag} or its variable: through the local etcd, or as \
             /etc/etcd/client.conf says"
        ));
    }
    session::block_on(None, before::reboot(global, matches.get_flag("force")))
}

/// The status line, on stderr and for systemd.
#[derive(Default)]
struct Progress {
    last: String,
}

impl Progress {
    fn show(&mut self, status: &str) {
        if status != self.last {
            let line = escape_controls(status).replace('\n', "; ");
            stderr::line(&line);
            systemd::ready(&line);
            status.clone_into(&mut self.last);
        }
    }

    async fn wait_for(&mut self, reason: &str) {
        self.show(&format!("waiting for {reason}"));
        sleep(POLL_INTERVAL).await;
    }

    /// Prepares the retry of a step, or returns the error that ends the command.
    async fn recover(&mut self, client: &Client, failure: Failure) -> Result<(), Exit> {
        match failure {
            Failure::Conflict => {}
            Failure::Unavailable(exit) => {
                client.prefer_next();
                // The reason differs from member to member; one line for each outage is enough.
                if !self.last.starts_with("waiting for the cluster") {
                    self.show(&format!("waiting for the cluster: {}", exit.reason()));
                }
                sleep(POLL_INTERVAL).await;
            }
            Failure::Fatal(exit) => return Err(exit),
        }
        Ok(())
    }
}

/// Awaits the requests of one step.
async fn limit<T>(step: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let silence = || Failure::Unavailable(Exit::refused("no response"));
    timeout(STEP_TIMEOUT, step)
        .await
        .unwrap_or_else(|_| Err(silence()))
}

/// Repeats a change of the lock until no other change comes between.
async fn without_conflict<T>(change: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Exit> {
    loop {
        match change().await {
            Ok(result) => return Ok(result),
            Err(Failure::Conflict) => {}
            Err(Failure::Unavailable(exit) | Failure::Fatal(exit)) => return Err(exit),
        }
    }
}

/// Returns the keys of the services or locks that are in one of these states.
fn list_keys(items: &[Item], states: &[&str]) -> Vec<String> {
    let found = items
        .iter()
        .filter(|item| states.contains(&item.state.as_str()));
    found
        .map(|item| item.key.as_ref().unwrap_or(&item.name).clone())
        .collect()
}
