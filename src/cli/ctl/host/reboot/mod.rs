//! `etcdctl reboot`: reboots under CoreOS's reboot lock.

mod cluster;
mod operator;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use clap::parser::ValueSource;
use clap::{ArgGroup, ArgMatches, Command};
use nix::sys::signal::Signal;

use oxetcd_agent::lock::CODE_SIGNALLED;
use oxetcd_agent::reboot::{RebootError, finish, read_machine_id, reboot};
use oxetcd_base::util::user_file;
use oxetcd_fleet::rollout::semaphore::DIRECTORY;
use oxetcd_hookfile::reboot_window::{
    LENGTH_VARIABLE, LOCKSMITH_PREFIX, RebootWindow, START_VARIABLE, parse_file,
};
use oxetcd_system::host::stderr;
use oxetcd_system::host::systemd::is_main_process;

use crate::frame::args;
use crate::frame::session::{self, Session};
use crate::{Exit, GlobalOptions};

/// Returns the command line.
pub(crate) fn command() -> Command {
    Command::new("reboot")
        .about("Reboot this host when it is its turn, under CoreOS's reboot lock.")
        .long_about(
            "Wait for blocking inhibitors, the package manager, the cluster's reboot lock and room in rollouts, drain the \
             host, and reboot it. After the boot, etcd-reboot-finish.service ends the drain, and releases the lock once etcd is \
             healthy and the announced services are back.\n\n\
             The lock has no TTL, so a host that does not come back stops the others. At most one member holds it, whatever its \
             maximum, and only while all voters are healthy. The lock is that of locksmith, which other hosts may use.",
        )
        .after_help(
            "Example: sudo etcdctl reboot\n\n\
             A signal or --total-timeout calls the reboot off: the drain ends, and the lock is released. The unit \
             etcd-reboot.path runs this command when /run/reboot-required or /run/reboot-needed appears, within the window of \
             /etc/etcd/reboot.conf.",
        )
        .args([
            args::switch("force", "Reboot also if the cluster has fewer than three voters, and so becomes unavailable."),
            args::option("window-start", "TIME", "Local time at which the reboot window opens, as 04:00, 'Thu 04:00' or 'Mon-Fri 04:00' (default: always open).")
                .env(START_VARIABLE),
            args::option("window-length", "DURATION", "Length of the reboot window, with a unit, as 1h30m.").env(LENGTH_VARIABLE),
            args::option("window-file", "FILE", "File that overrides the two variables of the window, as /etc/etcd/reboot.conf.")
                .env("REBOOT_WINDOW_FILE"),
            args::switch("status", "Print the maximum and the holders of the lock."),
            args::switch("release", "Release the lock of a host that does not come back, and end the drain of its reboot."),
            args::positional("host", "HOST", "Name or machine id for --release (default: this host).")
                .requires("release")
                .conflicts_with_all(["force", "status", "max", "finish"]),
            args::option("max", "COUNT", "Set how many hosts may hold the lock (at first: 1). 0 pauses all reboots.")
                .value_parser(clap::value_parser!(u16)),
            args::switch("finish", "Complete a reboot, or clean up after a killed one, as etcd-reboot-finish.service does."),
        ])
        .group(ArgGroup::new("action").args(["force", "status", "release", "max", "finish"]))
}

/// Runs the command.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    if matches.get_flag("status") {
        return session::run(global, operator::print_status);
    }
    if matches.get_flag("release") {
        let host = args::text(matches, "host");
        let host = &host.map_or_else(read_machine_id, |host| Ok(host.to_owned()))?;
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
        return session::block_on(global.total_timeout, async {
            Ok(finish(&Session::new(global)).await?)
        });
    }
    let window = read_window(matches)?;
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
    session::block_on(None, async {
        let (session, is_forced) = (Session::new(global), matches.get_flag("force"));
        reboot(
            &session,
            session.sync(),
            global.total_timeout,
            is_forced,
            window,
        )
        .await
        .map_err(|exit| session.explain_refusal(exit))
    })
}

/// Reads the window from the flags, else the file, else the variables with locksmith's prefix, else the plain ones.
fn read_window(matches: &ArgMatches) -> Result<Option<RebootWindow>, Exit> {
    let is_typed = |flag: &str| matches.value_source(flag) == Some(ValueSource::CommandLine);
    let path = args::text(matches, "window-file").unwrap_or_default();
    let file = match user_file::read(Path::new(path), user_file::SIZE_MAX) {
        Ok(text) => parse_file(&text).map_err(|error| Exit::usage(format!("{path}: {error}")))?,
        Err(error) if error.kind() == ErrorKind::NotFound && !is_typed("window-file") => {
            BTreeMap::new()
        }
        Err(error) => return Err(Exit::usage(format!("cannot read {path}: {error}"))),
    };
    let read = |flag: &'static str, variable: &str| {
        let prefixed = std::env::var(format!("{LOCKSMITH_PREFIX}{variable}")).ok();
        let prefixed = prefixed.filter(|text| !text.is_empty());
        let preferred = file
            .get(variable)
            .cloned()
            .or(prefixed)
            .filter(|_| !is_typed(flag));
        preferred.unwrap_or_else(|| args::text(matches, flag).unwrap_or_default().to_owned())
    };
    let (start, length) = (
        read("window-start", START_VARIABLE),
        read("window-length", LENGTH_VARIABLE),
    );
    RebootWindow::parse(&start, &length).map_err(|error| {
        Exit::usage(format!(
            "{error}; correct --window-start and --window-length, /etc/etcd/reboot.conf or coreos.locksmith"
        ))
    })
}

impl From<RebootError> for Exit {
    fn from(error: RebootError) -> Self {
        match error {
            RebootError::Local(text) => Self::usage(text),
            RebootError::NoDaemon(text) => Self::unreachable(text),
            RebootError::Refused(text) => Self::refused(text),
            RebootError::Client(error) => error.into(),
            RebootError::Records(error) => error.into(),
            RebootError::LockResponse(response) => {
                let mut exit = Self::from_answer(&response);
                if response.status == 401 && !response.is_unavailable() {
                    exit.message += &format!(
                        "\nhint: the reboot lock needs a role that may write {DIRECTORY}/*"
                    );
                }
                exit
            }
            RebootError::SignalHandler(error) => error.into(),
            RebootError::Interrupted(signal) => explain_signal(signal),
            RebootError::TimedOut => {
                Self::refused("--total-timeout has passed; this host was not rebooted")
            }
        }
    }
}

fn explain_signal(signal: Signal) -> Exit {
    if signal == Signal::SIGTERM && is_main_process() {
        return Exit::success();
    }
    Exit::plain(
        u8::try_from(CODE_SIGNALLED + signal as i32).unwrap_or(u8::MAX),
        "",
    )
}
