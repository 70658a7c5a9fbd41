//! `etcdctl with-lock`.

use std::time::Duration;

use clap::{ArgMatches, Command};
use nix::sys::signal::Signal;

use oxetcd_agent::drain::DrainWatch;
use oxetcd_agent::lock::{CODE_SIGNALLED, Job, LockError, Signals};
use oxetcd_client::report::Publisher;
use oxetcd_hookfile::announce_settings::SECONDS;
use oxetcd_system::host::systemd::is_main_process;

use super::drain::watch_drains;
use crate::frame::{args, number, session};
use crate::{Exit, GlobalOptions};

/// The default time to live, in seconds.
const TTL: &str = "60";

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("with-lock")
        .about("Run a command while holding a lock.")
        .long_about(
            "Wait for a lock, run a command while holding it, and release it when all processes of the command's \
             process group have ended.\n\n\
             Locks are granted in the order of the requests. If the lock can no longer be renewed, or its node is \
             removed, the command gets SIGTERM, and SIGKILL at the latest when the lock may expire.\n\n\
             The command also waits for a holder of the same name in the v3 keyspace, such as etcdctl v3 lock.\n\n\
             When this host is drained, the command gets SIGTERM, and SIGKILL after 30 seconds. No command starts until the \
             host is resumed.\n\n\
             A command that was paused may still write after the lock has passed to another holder. ETCD_LOCK_INDEX in the \
             command's environment is a fencing token that grows with each holder: the protected resource should refuse writes \
             with a lower token than the highest it has seen.",
        )
        .override_usage("etcdctl with-lock [OPTIONS] KEY -- COMMAND [ARGUMENT]...")
        .after_help(
            "Example: etcdctl with-lock /locks/job -- sh -c 'job --fence \"$ETCD_LOCK_INDEX\"'\n\n\
             Signals are passed on to the process group; Ctrl-Z is refused. As the main process of a systemd unit, \
             etcdctl reports whether it waits or holds the lock, and exits with 0 on a stop.\n\n\
             The exit status is that of the command; 128 plus the signal number if a signal ended the command or the wait; \
             4 if the lock was lost, the host was drained, or --once-within could not read or record a success.",
        )
        .args([
            args::key("Directory of the lock; it is created if it does not exist."),
            args::command(),
            args::option(
                "ttl",
                "SECONDS",
                "Time to live of the lock, in seconds or with a unit: if this host fails, the next holder waits up to this long.",
            )
            .value_parser(parse_ttl)
            .default_value(TTL),
            args::option(
                "once-within",
                "SECONDS",
                "Skip the command, with status 0, if it has succeeded on any host within this time, in seconds or with a unit.",
            )
            .value_parser(parse_ttl),
            args::switch("ignore-drain", "Run the command also while this host is drained."),
        ])
}

/// Returns the same command as `lock`, which is etcd's command on a host with the setting.
pub(crate) fn old_command() -> Command {
    let about = "Do the same as with-lock; with ETCDCTL_API=3, the same as v3 lock.";
    command()
        .name("lock")
        .about(about)
        .long_about(format!(
            "{about}\n\nUse with-lock in units and scripts: it has the same meaning on every host."
        ))
        .override_usage("etcdctl lock [OPTIONS] KEY -- COMMAND [ARGUMENT]...")
}

/// Run a command while holding a lock.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(global, async |session| {
        let words = args::read_command(matches);
        let key = args::read_key(matches)?;
        if words.is_empty() {
            return Err(Exit::refused("Key and command to run required"));
        }
        let ttl = matches.get_one::<u64>("ttl").copied().unwrap_or_default();
        let once_within = matches.get_one::<u64>("once-within").copied();
        let mut signals = Signals::fatal()?;
        let publisher = Publisher::start(&session.client);
        let drain = if matches.get_flag("ignore-drain") {
            DrainWatch::disabled()
        } else {
            watch_drains(session)
        };
        let job = Job {
            client: &session.client,
            key,
            ttl,
            words: &words,
            once_within: once_within.map(Duration::from_secs),
            publisher: &publisher,
            drain: &drain,
        };
        let code = tokio::select! {
            code = job.run(&mut signals) => code,
            never = drain.follow() => never,
        };
        publisher.finish().await;
        let code = code?;
        let is_stopped = signals.is_terminating && code == CODE_SIGNALLED + Signal::SIGTERM as i32;
        if code == 0 || is_stopped && is_main_process() {
            return Ok(());
        }
        Err(Exit::plain(u8::try_from(code).unwrap_or(u8::MAX), ""))
    })
}

impl From<LockError> for Exit {
    fn from(error: LockError) -> Self {
        let text = error.to_string();
        match error {
            LockError::Client(error) => error.into(),
            LockError::NoRandomNumbers | LockError::Signal(..) | LockError::Start(..) => {
                Self::usage(text)
            }
            LockError::NoResponse(..) => Self::unreachable(text),
            LockError::Removed(_)
            | LockError::Drained(_)
            | LockError::DrainUnknown(_)
            | LockError::Unrecorded(_) => Self::refused(text),
            LockError::NotRenewed(_, cause) => Self::refused(text)
                .unauthorized_if(cause.is_some_and(|cause| cause.is_unauthorized())),
        }
    }
}

/// Parse a time to live: a lock without one would stay after the loss of its holder.
pub(super) fn parse_ttl(text: &str) -> Result<u64, String> {
    match number::parse_whole_seconds(text)? {
        ttl if SECONDS.contains(&ttl) => Ok(ttl),
        _ => Err(format!("expected 1 to {} seconds", SECONDS.end())),
    }
}
