//! `etcdctl lock`.
//!
//! The processes that want a lock have a node each in the lock's directory, in order; the first one holds it. `queue`
//! keeps this process's node, `holder` runs the command.

mod clock;
mod holder;
mod queue;
mod signals;
mod terminal;

use std::env;
use std::ffi::OsString;
use std::pin::pin;
use std::time::Duration;

use clap::{ArgMatches, Command};
use nix::sys::signal::Signal;

use super::{Exit, GlobalOptions, args, number, session};
use crate::client::Client;
use crate::client::report::Publisher;
use crate::host::systemd;
use crate::report::{Item, Items, Level};
use holder::Holder;
use queue::QueueNode;
pub(super) use signals::Signals;

/// A shell adds this to the number of the signal that ended a command.
const CODE_SIGNALLED: i32 = 128;

/// The default time to live, in seconds.
const TTL: &str = "60";

/// The time that a signal leaves for a pending request to join the queue.
const CREATE_GRACE: Duration = Duration::from_secs(2);

/// The command line.
pub(super) fn command() -> Command {
    Command::new("lock")
        .about("Run a command while holding a lock.")
        .long_about(
            "Wait for a lock, run a command while holding it, and release it when all processes of the command's \
             process group have ended.\n\n\
             Locks are granted in the order of the requests. If the lock can no longer be renewed, or its node is \
             removed, the command gets SIGTERM, and SIGKILL at the latest when the lock may expire.\n\n\
             A command that was paused may still write after the lock has passed to another holder. ETCD_LOCK_INDEX in the \
             command's environment is a fencing token that grows with each holder: the protected resource should refuse writes \
             with a lower token than the highest it has seen.",
        )
        .override_usage("etcdctl lock [OPTIONS] KEY -- COMMAND [ARGUMENT]...")
        .after_help(
            "Example: etcdctl lock /locks/backup --ttl 30 -- sh -c 'backup --fence \"$ETCD_LOCK_INDEX\"'\n\n\
             Signals are passed on to the process group; Ctrl-Z is refused. As the main process of a systemd unit, \
             etcdctl reports whether it waits or holds the lock, and exits with 0 on a stop.\n\n\
             The exit status is that of the command; 128 plus the signal number if a signal ended the command or the wait; \
             4 if the lock was lost.",
        )
        .args([
            args::key("Directory of the lock; it is created if it does not exist."),
            args::command(),
            args::option(
                "ttl",
                "SECONDS",
                "Time to live of the lock, in seconds: if this host fails, the next holder waits up to this long.",
            )
            .value_parser(parse_ttl)
            .default_value(TTL),
        ])
}

/// Run a command while holding a lock.
pub(super) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(global, async |session| {
        let words = args::read_command(matches);
        let key = args::read_key(matches)?;
        if words.is_empty() {
            return Err(Exit::refused("Key and command to run required"));
        }
        let ttl = matches.get_one::<u64>("ttl").copied().unwrap_or_default();
        let mut signals = Signals::fatal()?;
        report(&format!("waiting for {key}"));
        let publisher = Publisher::start(&session.client);
        publish(&publisher, key, "waiting", Level::Ok);
        let code = run_locked(&session.client, key, ttl, &words, &mut signals, &publisher).await;
        publisher.finish().await;
        let code = code?;
        let is_stopped = signals.is_terminating && code == CODE_SIGNALLED + Signal::SIGTERM as i32;
        if code == 0 || is_stopped && is_service() {
            return Ok(());
        }
        Err(Exit::plain(u8::try_from(code).unwrap_or(u8::MAX), ""))
    })
}

/// Acquires the lock, runs the command and releases the lock. Returns the exit code.
async fn run_locked(
    client: &Client,
    key: &str,
    ttl: u64,
    words: &[OsString],
    signals: &mut Signals,
    publisher: &Publisher,
) -> Result<i32, Exit> {
    let mut creating = pin!(QueueNode::create(client, key, ttl));
    let mut node = tokio::select! {
        node = &mut creating => node?,
        signal = signals.next() => {
            // An abandoned node would block the queue for its TTL.
            if let Some(Ok(node)) = clock::timeout(CREATE_GRACE, creating).await {
                node.release().await;
            }
            return Ok(CODE_SIGNALLED + signal as i32);
        }
    };
    let granted = tokio::select! {
        biased;
        signal = signals.next() => Ok(Some(signal)),
        granted = node.wait_for_lock() => granted.map(|()| None),
    };
    let result = match granted {
        Ok(None) => {
            report(&format!("holding {key}"));
            publish(publisher, key, "holding", Level::Ok);
            Holder::run(words, &mut node, signals).await
        }
        Ok(Some(signal)) => Ok(CODE_SIGNALLED + signal as i32),
        Err(exit) => Err(exit),
    };
    node.release().await;
    result
}

/// Returns whether systemd started this very process, and not a script around it.
fn is_service() -> bool {
    match env::var("SYSTEMD_EXEC_PID") {
        Ok(pid) => pid == std::process::id().to_string(),
        // Older versions of systemd do not set it.
        Err(_) => env::var_os("NOTIFY_SOCKET").is_some(),
    }
}

/// Sets the status of the unit. A waiting unit is ready too, or it would hold up the boot.
fn report(status: &str) {
    if is_service() {
        systemd::ready(status);
    }
}

/// Sets the state of a lock in the report of this host.
pub(super) fn publish(publisher: &Publisher, key: &str, state: &str, level: Level) {
    let item = Item::new(key, state, level).with_detail(format!("pid {}", std::process::id()));
    publisher.set(Items {
        locks: vec![item],
        ..Items::default()
    });
}

/// Parse a time to live: a lock without one would stay after the loss of its holder.
pub(super) fn parse_ttl(text: &str) -> Result<u64, String> {
    let longest = Duration::from_secs(366 * 24 * 60 * 60).as_secs();
    match number::parse(text)? {
        ttl if (1..=longest).contains(&ttl) => Ok(ttl),
        _ => Err(format!("expected 1 to {longest} seconds")),
    }
}
