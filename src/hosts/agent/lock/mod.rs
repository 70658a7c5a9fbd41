//! Runs a command while holding a cluster-wide lock.
//!
//! Each process that wants the lock adds a key to the lock's queue. The owner of the oldest key
//! holds the lock.
//!
//! - `queue` maintains this process's key.
//! - `holder` runs the command.
//! - `success` records when the command last succeeded.
//! - `rival` and `tie` make v2 and v3 locks of the same name mutually exclusive, including locks
//!   taken by etcd's `lock` command.

pub mod clock;
mod error;
mod holder;
mod queue;
mod rival;
mod signals;
mod success;
mod terminal;
mod tie;

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::pin::pin;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use oxetcd_base::api::Api;
use oxetcd_client::Client;
use oxetcd_client::report::Publisher;
use oxetcd_fleet::report::{DRAINED, HOLDING, Item, Items, Level};
use oxetcd_system::host::{stderr, systemd};

use super::drain::{CHECK_TIMEOUT, DrainWatch, HostState};
pub use error::LockError;
pub use holder::{DRAIN_GRACE, Holder, JobScope, Loss};
use queue::QueueNode;
pub use queue::stop_margin;
pub use rival::{Rivals, end_of};
pub use signals::Signals;
pub use tie::{Contender, TieBreak};

/// The offset that is added to a fatal signal's number to form the exit code, as in a shell.
pub const CODE_SIGNALLED: i32 = 128;

/// The maximum wait for the cluster's response if a signal arrives while this process is adding its
/// key to the lock's queue. Waiting lets the process remove the key, which would otherwise block
/// the lock until its TTL expires.
const CREATE_GRACE: Duration = Duration::from_secs(2);

/// The time allowed, once the lock is granted, for finding out whether this host is drained. A
/// drained host must not run the job, so the job fails if there is no answer in time.
const DRAIN_CHECK_TIMEOUT: Duration = Duration::from_secs(15);

/// A command to run while holding the lock `key`.
pub struct Job<'a> {
    pub client: &'a Arc<Client>,
    pub key: &'a str,
    pub ttl: u64,
    pub words: &'a [OsString],
    /// The time after a success of the job, on any host, during which a start of this process skips it.
    pub once_within: Option<Duration>,
    pub publisher: &'a Publisher,
    pub drain: &'a DrainWatch,
}

impl Job<'_> {
    /// Waits for any drain of the host to end, and runs the command while holding the lock. Returns
    /// the exit code.
    pub async fn run(&self, signals: &mut Signals) -> Result<i32, LockError> {
        let key = self.key;
        let started = clock::now();
        loop {
            report(&format!("waiting for {key}"));
            publish(self.publisher, key, "waiting", Level::Ok);
            if let Some(code) = self.run_locked(started, signals).await? {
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

    /// Acquires the lock, runs the command and releases the lock.
    ///
    /// Returns the exit code, or `None` if the host was drained before the command started.
    async fn run_locked(
        &self,
        started: Duration,
        signals: &mut Signals,
    ) -> Result<Option<i32>, LockError> {
        let key = self.key;
        let mut creating = pin!(QueueNode::create(self.client, key, self.ttl));
        let mut node = tokio::select! {
            node = &mut creating => node?,
            signal = signals.next() => {
                // Let the request that creates the queue node finish, and then remove the node. An
                // abandoned node would block the lock until its TTL expires.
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
                Box::pin(self.run_if_due(started, &mut node, signals))
                    .await
                    .map(Some)
            }
            Ok(false) => Ok(None),
            Err(ended) => ended,
        };

        node.release().await;
        result
    }

    /// Runs the command, unless it has succeeded within `once_within` before `started` or since then.
    /// Returns the exit code.
    async fn run_if_due(
        &self,
        started: Duration,
        node: &mut QueueNode<'_>,
        signals: &mut Signals,
    ) -> Result<i32, LockError> {
        let Some(period) = self.once_within else {
            return self.run_command(node, signals).await;
        };

        let latest = tokio::select! {
            latest = success::read(self.client, self.key) => latest?,
            lost = node.keep() => return Err(lost),
            signal = signals.next() => return Ok(CODE_SIGNALLED + signal as i32),
        };

        // Do not let a wait for the lock or for the end of a drain make the job due again.
        let period = period + clock::now().saturating_sub(started);
        if let Some(latest) = latest.filter(|latest| latest.age < period) {
            let (host, seconds) = (&latest.host, latest.age.as_secs());
            stderr::line(format_args!(
                "etcdctl: skipping the job of {}, which succeeded on {host} {seconds} s ago",
                self.key
            ));
            return Ok(0);
        }

        // A job that exits with 0 after a request to stop has not finished its work.
        let code = self.run_command(node, signals).await?;
        if code != 0 || signals.is_terminating {
            return Ok(code);
        }

        let recorded = tokio::select! {
            recorded = success::record(self.client, self.key) => recorded.map_err(LockError::from),
            lost = node.keep() => Err(lost),
        };
        recorded.map_err(|cause| LockError::Unrecorded(Box::new(cause)))?;
        Ok(0)
    }

    /// Runs the command while `node` holds the lock, and returns its exit code.
    async fn run_command(
        &self,
        node: &mut QueueNode<'_>,
        signals: &mut Signals,
    ) -> Result<i32, LockError> {
        let mut words = self.words.iter();
        let mut command = Command::new(words.next().cloned().unwrap_or_default());
        command
            .args(words)
            .env("ETCD_LOCK_INDEX", node.index.to_string());

        let keeping = async {
            let error = node.keep().await;
            let time_left = node.deadline.saturating_sub(clock::now());
            Loss { error, time_left }
        };
        let status = Holder::run(command, JobScope::Group, keeping, signals, self.drain).await?;

        let signal = status.signal().unwrap_or_default();
        Ok(status.code().unwrap_or(CODE_SIGNALLED + signal))
    }

    /// Waits until the lock is granted. Returns false if the host is drained by then.
    async fn wait_for_lock(&self, node: &mut QueueNode<'_>) -> Result<bool, LockError> {
        let ttl = Duration::from_secs(self.ttl);
        let mut deadline = None;
        let mut rivals = Rivals::new(self.client, Api::V2, self.key, ttl);

        loop {
            node.wait_for_lock().await?;
            node.wait_for_rivals(&mut rivals).await?;

            let deadline = *deadline.get_or_insert(clock::now() + DRAIN_CHECK_TIMEOUT);
            // Refresh the host's drain state, because a drained host must not use the lock.
            let checked = self.drain.check((ttl / 6).min(CHECK_TIMEOUT)).await;
            // If the refresh has failed, this uses the last known state. That state should be
            // recent, because the cluster granted the lock a moment ago.
            match (self.drain.state(), checked) {
                (HostState::Drained(_), _) => return Ok(false),
                (HostState::Active, _) if clock::now() + ttl / 2 < node.deadline => {
                    return Ok(true);
                }
                (HostState::Unknown, Err(why)) if clock::now() > deadline => {
                    return Err(LockError::DrainUnknown(why));
                }
                (HostState::Active | HostState::Unknown, _) => {
                    tokio::time::sleep(ttl.min(CHECK_TIMEOUT) / 10).await
                }
            }
        }
    }
}

/// Sets the systemd unit's status text. Also reports readiness, so that waiting for the lock does not block the boot.
pub fn report(status: &str) {
    if systemd::is_main_process() {
        systemd::ready(status);
    }
}

/// Publishes the state of the lock `key` in this host's status report.
pub fn publish(publisher: &Publisher, key: &str, state: &str, level: Level) {
    let item = Item::new(key, state, level).with_detail(format!("pid {}", std::process::id()));
    publisher.set(Items {
        locks: vec![item],
        ..Items::default()
    });
}
