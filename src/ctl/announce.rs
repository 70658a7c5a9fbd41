//! `etcdctl announce`: a key that exists while this process runs and a health check passes.

use std::future::pending;
use std::process::Stdio;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::lock::{Signals, parse_ttl};
use super::session::{self, Session};
use super::{Exit, GlobalOptions, args};
use crate::client::{Answer, Client, Delete, Put, Request};
use crate::host::{stderr, systemd};

const SECOND: Duration = Duration::from_secs(1);

/// The delay before a failed request is repeated.
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// The longest time for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The time for removing the key at the end; after it the key is left to expire.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);

/// The statuses for a key that does not exist, and for one with another value.
const NOT_OURS: [u16; 2] = [404, 412];

/// Returns the command line.
pub(super) fn command() -> Command {
    Command::new("announce")
        .about("Register a service: keep its key alive while it is running and healthy.")
        .after_help(
            "Example: etcdctl announce /services/web/$(hostname) 10.0.0.5:80 --ttl 10 --check 'curl -fs localhost'\n\n\
             The key is removed when the check fails or a signal ends this command. It expires after a crash, and is \
             written again after an outage of the cluster. Renewals do not trigger watches. The unit \
             etcd-announce@NAME.service runs this command for NAME.service.",
        )
        .args([
            args::key("Key to announce.").env("ETCD_ANNOUNCE_KEY"),
            Arg::new("value")
                .value_name("VALUE")
                .env("ETCD_ANNOUNCE_VALUE")
                .help("Value of the key, such as the address of the service."),
            args::option("ttl", "SECONDS", "Time to live of the key, in seconds.")
                .env("ETCD_ANNOUNCE_TTL")
                .value_parser(parse_ttl)
                .default_value("30"),
            args::option("check", "COMMAND", "Shell command that exits with 0 while the service is healthy.")
                .env("ETCD_ANNOUNCE_CHECK"),
            args::option(
                "check-interval",
                "SECONDS",
                "Time between checks, and their timeout, in seconds (default: a third of the TTL, at least 1).",
            )
            .env("ETCD_ANNOUNCE_CHECK_INTERVAL")
            .value_parser(parse_ttl),
        ])
}

/// The state of the announced service.
#[derive(Clone, PartialEq)]
enum Health {
    /// The first check has not ended.
    Unknown,
    Passing,
    /// The check failed, for this reason.
    Failing(String),
    Stopping,
}

/// The failure of a request.
enum Failure {
    /// A retry may succeed.
    Unavailable(String),
    Refused(Exit),
}

/// The owner of the key.
struct Announcer<'a> {
    global: &'a GlobalOptions,
    key: &'a str,
    value: &'a str,
    ttl: Duration,
    session: Option<Session>,
    /// Whether the key was written to a server that supports `refresh`. etcd 0.4 would erase the value.
    can_refresh: bool,
    status: String,
    /// Whether `status` reports an outage of the cluster.
    is_waiting: bool,
}

/// Announces a key until a signal arrives.
pub(super) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let seconds = |name| matches.get_one(name).copied().map(Duration::from_secs);
    let (key, ttl) = (args::read_key(matches)?, seconds("ttl").unwrap_or_default());
    let value = args::text(matches, "value").ok_or_else(|| {
        Exit::refused("Value required: give it as an argument, or set ETCD_ANNOUNCE_VALUE")
    })?;
    let check = args::text(matches, "check").filter(|check| !check.is_empty());
    let interval = seconds("check-interval").unwrap_or(SECOND.max(ttl / 3));
    let announcer = Announcer {
        global,
        key,
        value,
        ttl,
        session: None,
        can_refresh: false,
        status: String::new(),
        is_waiting: false,
    };
    let runtime = session::runtime()?;
    let result = runtime.block_on(async {
        let mut signals = Signals::fatal()?;
        systemd::ready("starting");
        let (health, changes) = watch::channel(Health::Unknown);
        let control = async {
            tokio::select! {
                _ = signals.next() => {}
                () = monitor(check, interval, &health) => {}
            }
            // A request in flight is not cancelled: it could arrive after the removal.
            health.send_replace(Health::Stopping);
            sleep(STOP_TIMEOUT.min(ttl + SECOND)).await;
            stderr::line(format_args!(
                "etcdctl: cannot remove {key}; it expires within {} s",
                ttl.as_secs()
            ));
        };
        tokio::select! {
            result = announcer.follow(changes) => result,
            () = control => Ok(()),
        }
    });
    runtime.shutdown_background();
    result
}

/// Publishes the results of the check. Never returns.
async fn monitor(check: Option<&str>, interval: Duration, health: &watch::Sender<Health>) {
    let Some(check) = check else {
        health.send_replace(Health::Passing);
        return pending().await;
    };
    let mut pause = SECOND;
    loop {
        let result = match timeout(interval, run_check(check)).await {
            Ok(Ok(status)) if status.success() => Health::Passing,
            Ok(Ok(status)) => Health::Failing(status.to_string()),
            Ok(Err(error)) => Health::Failing(format!("cannot start /bin/sh: {error}")),
            Err(_) => Health::Failing("timed out".to_owned()),
        };
        // A service that is still starting is checked more often.
        if result == Health::Passing {
            pause = interval;
        }
        if *health.borrow() != result {
            health.send_replace(result);
        }
        sleep(pause).await;
    }
}

/// Runs the check. Its process group is killed when it ends or is cancelled.
async fn run_check(check: &str) -> std::io::Result<std::process::ExitStatus> {
    struct Group(Pid);
    impl Drop for Group {
        fn drop(&mut self) {
            let _ = killpg(self.0, Signal::SIGKILL);
        }
    }
    let mut child = crate::hook::use_own_api(&mut tokio::process::Command::new("/bin/sh"))
        .args(["-c", check])
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .process_group(0)
        .spawn()?;
    let _group = child.id().map(|id| Group(Pid::from_raw(id.cast_signed())));
    child.wait().await
}

impl Announcer<'_> {
    /// Makes the key follow the health of the service, until it has been removed for a stop.
    async fn follow(mut self, mut changes: watch::Receiver<Health>) -> Result<(), Exit> {
        let key = self.key;
        loop {
            let health = changes.borrow_and_update().clone();
            let mut next = Instant::now() + self.ttl / 3;
            let (result, status) = match &health {
                Health::Unknown => {
                    let _ = changes.changed().await;
                    continue;
                }
                Health::Stopping if self.session.is_none() => return Ok(()),
                Health::Stopping => (self.withdraw().await, format!("withdrew {key}")),
                Health::Passing => (self.announce().await, format!("announcing {key}")),
                Health::Failing(why) => (
                    self.withdraw().await,
                    format!("not announcing {key}: check failed ({why})"),
                ),
            };
            match result {
                Ok(()) => {
                    self.report(status);
                    if health == Health::Stopping {
                        return Ok(());
                    }
                    if let Some(session) = &self.session {
                        // After a failure the known members stay in use.
                        let _ =
                            timeout(SECOND.min(self.ttl / 6), session.client.sync_again()).await;
                    }
                }
                Err(Failure::Refused(exit)) => return Err(exit),
                Err(Failure::Unavailable(why)) => {
                    // The reason differs from member to member; one line for each outage is enough.
                    if !self.is_waiting {
                        self.report(format!("waiting for the cluster: {why}"));
                        self.is_waiting = true;
                    }
                    next = Instant::now() + RETRY_AFTER;
                }
            }
            let _ = timeout_at(next, changes.changed()).await;
        }
    }

    fn report(&mut self, status: String) {
        self.is_waiting = false;
        if status != self.status {
            stderr::line(&status);
            systemd::status(&status);
            self.status = status;
        }
    }

    /// Returns the `prevValue` that protects a key which another process has taken over. The API accepts no empty one.
    fn condition(&self) -> Option<String> {
        (!self.value.is_empty()).then(|| self.value.to_owned())
    }

    async fn announce(&mut self) -> Result<(), Failure> {
        let ttl = Some(self.ttl.as_secs());
        if self.can_refresh {
            let refresh = Put {
                ttl,
                refresh: true,
                prev_exist: Some(true),
                prev_value: self.condition(),
                ..Put::default()
            };
            if self
                .send(&refresh.request(self.key), &NOT_OURS)
                .await?
                .is_success()
            {
                return Ok(());
            }
            self.report(format!(
                "{} has expired or was changed; writing it again",
                self.key
            ));
            self.can_refresh = false;
        }
        let set = Put {
            ttl,
            value: Some(self.value.to_owned().into()),
            ..Put::default()
        };
        self.can_refresh = self.send(&set.request(self.key), &[]).await?.is_oxetcd;
        Ok(())
    }

    async fn withdraw(&mut self) -> Result<(), Failure> {
        self.can_refresh = false;
        let delete = Delete {
            prev_value: self.condition(),
            ..Delete::default()
        };
        self.send(&delete.request(self.key), &NOT_OURS)
            .await
            .map(drop)
    }

    /// Sends a request. Returns the response if it is a success or has an `expected` status.
    async fn send(&mut self, request: &Request, expected: &[u16]) -> Result<Answer, Failure> {
        let limit = (self.ttl / 6).clamp(SECOND, REQUEST_TIMEOUT);
        let client = self.client().await?;
        let why = match timeout(limit, client.send(request)).await {
            Ok(Ok(response)) if response.is_success() || expected.contains(&response.status) => {
                return Ok(response);
            }
            Ok(Ok(response)) if matches!(response.status, 408 | 409 | 429 | 500..) => {
                Exit::from_answer(&response).message
            }
            Ok(Ok(response)) => return Err(Failure::Refused(Exit::from_answer(&response))),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no response".to_owned(),
        };
        client.prefer_next();
        Err(Failure::Unavailable(why))
    }

    async fn client(&mut self) -> Result<&Client, Failure> {
        let session = match self.session.take() {
            Some(session) => session,
            None => Session::open(self.global)
                .await
                .map_err(|exit| Failure::Unavailable(exit.message))?,
        };
        Ok(&self.session.insert(session).client)
    }
}
