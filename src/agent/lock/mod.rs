//! A job under a lock.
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

use super::drain::{CHECK_TIMEOUT, DrainWatch, HostState};
use crate::agent::hook::Api;
use crate::client::Client;
use crate::client::report::Publisher;
use crate::fleet::report::{DRAINED, HOLDING, Item, Items, Level};
use crate::host::{stderr, systemd};
pub(crate) use error::LockError;
pub(crate) use holder::DRAIN_GRACE;
use holder::Holder;
use queue::QueueNode;
pub(crate) use rival::{Rivals, end_of};
pub(crate) use signals::Signals;
pub(crate) use tie::{Contender, Turn};

/// A shell adds this to the number of the signal that ended a command.
pub(crate) const CODE_SIGNALLED: i32 = 128;

/// The time that a signal leaves for a pending request to join the queue.
const CREATE_GRACE: Duration = Duration::from_secs(2);

/// The longest time for which a granted lock waits to learn whether this host is drained.
const DRAIN_CHECK_TIMEOUT: Duration = Duration::from_secs(15);

/// A command and its lock.
pub(crate) struct Job<'a> {
    pub(crate) client: &'a Arc<Client>,
    pub(crate) key: &'a str,
    pub(crate) ttl: u64,
    pub(crate) words: &'a [OsString],
    pub(crate) publisher: &'a Publisher,
    pub(crate) drain: &'a DrainWatch,
}

impl Job<'_> {
    /// Runs the command under the lock once the host is not drained. Returns the exit code.
    pub(crate) async fn run(&self, signals: &mut Signals) -> Result<i32, LockError> {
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
    async fn run_locked(&self, signals: &mut Signals) -> Result<Option<i32>, LockError> {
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
            }
            Ok(false) => Ok(None),
            Err(ended) => ended,
        };
        node.release().await;
        result
    }

    /// Waits until the lock is granted, and returns whether the host is not drained then.
    async fn wait_for_lock(&self, node: &mut QueueNode<'_>) -> Result<bool, LockError> {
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
                    return Err(LockError::DrainUnknown(why));
                }
                (HostState::Active | HostState::Unknown, _) => {
                    tokio::time::sleep(ttl.min(CHECK_TIMEOUT) / 10).await
                }
            }
        }
    }
}

/// Returns whether systemd started this very process, and not a script around it.
pub(crate) fn is_service() -> bool {
    match env::var("SYSTEMD_EXEC_PID") {
        Ok(pid) => pid == std::process::id().to_string(),
        // Older versions of systemd do not set it.
        Err(_) => env::var_os("NOTIFY_SOCKET").is_some(),
    }
}

/// Sets the status of the unit. A waiting unit is ready too, or it would hold up the boot.
pub(crate) fn report(status: &str) {
    if is_service() {
        systemd::ready(status);
    }
}

/// Sets the state of a lock in the report of this host.
pub(crate) fn publish(publisher: &Publisher, key: &str, state: &str, level: Level) {
    let item = Item::new(key, state, level).with_detail(format!("pid {}", std::process::id()));
    publisher.set(Items {
        locks: vec![item],
        ..Items::default()
    });
}
