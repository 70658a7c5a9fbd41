//! `etcdctl with-lock`.
//!
//! The processes that want a lock have a node each in the lock's directory, in order; the first one holds it. `queue`
//! keeps this process's node, `holder` runs the command. `rival` and `tie` exclude a holder of the same name in the other
//! keyspace, also for etcd's `lock`.

mod clock;
mod error;
mod holder;
mod queue;
mod rival;
mod signals;
mod terminal;
mod tie;

use std::env;
use std::ffi::OsString;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgMatches, Command};
use nix::sys::signal::Signal;

use super::drain::{CHECK_TIMEOUT, DrainWatch, HostState, watch_drains};
use super::{Exit, GlobalOptions, args, number, session};
use crate::announce::settings::SECONDS;
use crate::client::Client;
use crate::client::report::Publisher;
use crate::hook::Api;
use crate::host::{stderr, systemd};
use crate::report::{DRAINED, HOLDING, Item, Items, Level};
pub(super) use error::LockError;
pub(super) use holder::DRAIN_GRACE;
use holder::Holder;
use queue::QueueNode;
pub(super) use rival::{Rivals, end_of};
pub(super) use signals::Signals;
pub(super) use tie::{Contender, Turn};

/// A shell adds this to the number of the signal that ended a command.
pub(super) const CODE_SIGNALLED: i32 = 128;

/// The default time to live, in seconds.
const TTL: &str = "60";

/// The time that a signal leaves for a pending request to join the queue.
const CREATE_GRACE: Duration = Duration::from_secs(2);

/// The longest time for which a granted lock waits to learn whether this host is drained.
const DRAIN_CHECK_TIMEOUT: Duration = Duration::from_secs(15);

/// The command line.
pub(super) fn command() -> Command {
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
            "Example: etcdctl with-lock /locks/backup --ttl 30 -- sh -c 'backup --fence \"$ETCD_LOCK_INDEX\"'\n\n\
             Signals are passed on to the process group; Ctrl-Z is refused. As the main process of a systemd unit, \
             etcdctl reports whether it waits or holds the lock, and exits with 0 on a stop.\n\n\
             The exit status is that of the command; 128 plus the signal number if a signal ended the command or the wait; \
             4 if the lock was lost or the host was drained.",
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
            args::switch("ignore-drain", "Run the command also while this host is drained."),
        ])
}

/// Returns the same command as `lock`, which is etcd's command on a host with the setting.
pub(super) fn old_command() -> Command {
    let about = "Do the same as with-lock; with ETCDCTL_DEFAULT_API=3, the same as v3 lock.";
    command()
        .name("lock")
        .about(about)
        .long_about(format!(
            "{about}\n\nUse with-lock in units and scripts: it has the same meaning on every host."
        ))
        .override_usage("etcdctl lock [OPTIONS] KEY -- COMMAND [ARGUMENT]...")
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
        if code == 0 || is_stopped && is_service() {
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
            LockError::Removed(_) | LockError::Drained(_) => Self::refused(text),
            LockError::NotRenewed(_, cause) => Self::refused(text)
                .unauthorized_if(cause.is_some_and(|cause| cause.is_unauthorized())),
        }
    }
}

/// A command and its lock.
struct Job<'a> {
    client: &'a Arc<Client>,
    key: &'a str,
    ttl: u64,
    words: &'a [OsString],
    publisher: &'a Publisher,
    drain: &'a DrainWatch,
}

impl Job<'_> {
    /// Runs the command under the lock once the host is not drained. Returns the exit code.
    async fn run(&self, signals: &mut Signals) -> Result<i32, Exit> {
        let key = self.key;
        loop {
            report(&format!("waiting for {key}"));
            publish(self.publisher, key, "waiting", Level::Ok);
            if let Some(code) = self.run_locked(signals).await? {
                return Ok(code);
            }
            if let Some(reason) = self.drain.state().reason() {
                let status = format!("not requesting {key}: {reason}");
                stderr::line(format_args!("etcdctl: {status}"));
                report(&status);
                publish(self.publisher, key, DRAINED, Level::Ok);
            }
            tokio::select! {
                signal = signals.next() => return Ok(CODE_SIGNALLED + signal as i32),
                () = self.drain.resumed() => {}
            }
        }
    }

    /// Acquires the lock, runs the command and releases the lock. Returns the exit code; none if a drain came first.
    async fn run_locked(&self, signals: &mut Signals) -> Result<Option<i32>, Exit> {
        let key = self.key;
        let mut creating = pin!(QueueNode::create(self.client, key, self.ttl));
        let mut node = tokio::select! {
            node = &mut creating => node?,
            signal = signals.next() => {
                // An abandoned node would block the queue for its TTL.
                if let Some(Ok(node)) = clock::timeout(CREATE_GRACE, creating).await {
                    node.release().await;
                }
                return Ok(Some(CODE_SIGNALLED + signal as i32));
            }
        };
        let granted = tokio::select! {
            biased;
            signal = signals.next() => Err(Ok(Some(CODE_SIGNALLED + signal as i32))),
            _ = self.drain.drained() => Err(Ok(None)),
            granted = self.wait_for_lock(&mut node) => granted.map_err(Err),
        };
        let result = match granted {
            Ok(true) => {
                report(&format!("holding {key}"));
                publish(self.publisher, key, HOLDING, Level::Ok);
                Holder::run(self.words, &mut node, signals, self.drain)
                    .await
                    .map(Some)
                    .map_err(Exit::from)
            }
            Ok(false) => Ok(None),
            Err(ended) => ended,
        };
        node.release().await;
        result
    }

    /// Waits until the lock is granted, and returns whether the host is not drained then.
    async fn wait_for_lock(&self, node: &mut QueueNode<'_>) -> Result<bool, Exit> {
        let ttl = Duration::from_secs(self.ttl);
        let mut deadline = None;
        let mut rivals = Rivals::new(self.client, Api::V2, self.key);
        loop {
            node.wait_for_lock().await?;
            node.wait_for_rivals(&mut rivals).await?;
            let deadline = *deadline.get_or_insert(clock::now() + DRAIN_CHECK_TIMEOUT);
            // The cluster has just responded, so after a failure the last known state counts.
            let checked = self.drain.check((ttl / 6).min(CHECK_TIMEOUT)).await;
            match (self.drain.state(), checked) {
                (HostState::Drained(_), _) => return Ok(false),
                (HostState::Active, _) if clock::now() + ttl / 2 < node.deadline => {
                    return Ok(true);
                }
                (HostState::Unknown, Err(why)) if clock::now() > deadline => {
                    return Err(Exit::refused(why));
                }
                (HostState::Active | HostState::Unknown, _) => {
                    tokio::time::sleep(ttl.min(CHECK_TIMEOUT) / 10).await
                }
            }
        }
    }
}

/// Returns whether systemd started this very process, and not a script around it.
pub(super) fn is_service() -> bool {
    match env::var("SYSTEMD_EXEC_PID") {
        Ok(pid) => pid == std::process::id().to_string(),
        // Older versions of systemd do not set it.
        Err(_) => env::var_os("NOTIFY_SOCKET").is_some(),
    }
}

/// Sets the status of the unit. A waiting unit is ready too, or it would hold up the boot.
pub(super) fn report(status: &str) {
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
    match number::parse_whole_seconds(text)? {
        ttl if SECONDS.contains(&ttl) => Ok(ttl),
        _ => Err(format!("expected 1 to {} seconds", SECONDS.end())),
    }
}
