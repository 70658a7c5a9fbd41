//! Makes v2 and v3 locks of the same name exclude each other. A process that takes a lock in one
//! keyspace also checks the lock's queue in the other keyspace.
//!
//! A restored or recovered cluster may lack the key of a lock's holder. Such a holder stops its job
//! within one TTL of its last renewal, so a lock also waits until the new cluster has run that long.

use std::env;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use oxetcd_base::api::Api;
use oxetcd_base::proto::{KeyValue, RangeRequest, SortOrder, SortTarget};
use oxetcd_base::util::backoff::Backoff;
use oxetcd_client::error_code::{NOT_A_DIRECTORY, NOT_FOUND};
use oxetcd_client::v3::{self, is_etcd_3, prefix_end};
use oxetcd_client::{
    Cause, Client, Error, Fault, Get, LocalDaemon, Node, Request, clean_key,
    fetch_time_since_recovery, is_v2_lock_free,
};
use oxetcd_system::host::stderr;

use super::tie::{Contender, TieBreak};

/// The backoff for polling the lock of the same name in the other keyspace (v2 or v3), until that
/// lock is free too.
const POLLING: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// The timeout for reading a lock's queues. It exceeds a member's base request timeout of 5 s, so
/// that the member has time to respond during a leader election.
const READ_TIMEOUT: Duration = Duration::from_secs(6);

/// The number of consecutive failures to read the other keyspace (v2 or v3) after which the problem
/// counts as lasting, and is shown to the user.
const FAILURES_MAX: u32 = 5;

/// A failure to check whether another process holds or wants the same lock in the other keyspace
/// (v3 for a v2 lock, and vice versa).
#[derive(Debug, thiserror::Error)]
enum Unread {
    /// A transient failure, such as a timeout. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// No endpoint responded over HTTP/1. Either the cluster is down, or the endpoints serve only gRPC.
    #[error("{0}")]
    Disconnected(String),
    /// This client cannot access the other keyspace (v2 or v3), where another process may hold the
    /// same lock.
    #[error("{0}")]
    Hidden(String),
    /// This client lacks permission to read the v3 lock under its exact name. It could read an
    /// alternative name, such as `a` for `/a`, and found no holder there.
    #[error("{0}")]
    PartlyHidden(String),
}

/// A detector of rivals: processes that want the same lock as this process, but use the other API
/// (v2 or v3).
pub struct Rivals {
    client: Arc<Client>,
    /// The local daemon, used as a fallback if the configured endpoints give no access to the other
    /// keyspace. `None` once the fallback has been tried.
    daemon: Option<LocalDaemon>,
    /// The keyspace (v2 or v3) in which this process queues for the lock. Rivals are looked up in
    /// the other keyspace.
    api: Api,
    name: String,
    ttl: Duration,
    polling: Backoff,
    failures: u32,
    /// Whether any process was ever seen queueing for this lock in the other keyspace (v2 or v3).
    has_seen_any: bool,
    last_line: String,
}

impl Rivals {
    /// Creates a reader for the contenders of lock `name` in the other keyspace: v3 if this
    /// process's `api` is v2, and vice versa. `client` must use HTTP/1.
    pub fn new(client: &Arc<Client>, api: Api, name: &str, ttl: Duration) -> Self {
        Self {
            client: Arc::clone(client),
            daemon: Some(client.local_daemon()),
            api,
            name: name.to_owned(),
            ttl,
            polling: POLLING,
            failures: 0,
            has_seen_any: false,
            last_line: String::new(),
        }
    }

    /// Decides whether `contender` should run, wait or yield, based on a linearizable read of the
    /// same lock in the other keyspace (v2 or v3). Sleeps before returning `TieBreak::Wait`.
    ///
    /// If connections to the v2 API keep failing, this function assumes that the server has only
    /// v3. An outage would look the same, so a caller with a v3 lock must check between calls that
    /// the server still responds.
    pub async fn check(&mut self, contender: &Contender) -> TieBreak {
        let read = self.read_anywhere().await;
        self.failures = read.as_ref().map_or(self.failures + 1, |_| 0);

        let is_lasting = self.failures >= FAILURES_MAX;
        let name = self.name.clone();
        let other = if self.api == Api::V2 { "v3" } else { "v2" };
        // Decide whether to run the job, with a warning, even though the read has failed.
        let may_run_blind = match read {
            Err(Unread::PartlyHidden(_)) => true,
            // Do not run the job if an earlier read found a process queued in the other keyspace.
            // That process could still hold the lock.
            _ if self.has_seen_any => false,
            Err(Unread::Hidden(_)) => true,
            // If this process locks in v3, the failed read went to the v2 API. If those connections
            // keep failing, assume that the server has only v3, and run the job.
            Err(Unread::Disconnected(_)) => is_lasting && self.api == Api::V3,
            Ok(_) | Err(Unread::Unavailable(_)) => false,
        };

        match read {
            Ok(rivals) => {
                self.has_seen_any |= !rivals.is_empty();
                match contender.decide(self.api, &rivals) {
                    TieBreak::Wait => {
                        self.show(format!("waiting for {name}, held in the {other} keyspace"))
                    }
                    TieBreak::Run if self.may_have_lost_holder().await.unwrap_or(true) => {}
                    turn @ (TieBreak::Run | TieBreak::Yield(_)) => return turn,
                }
            }
            Err(_) if may_run_blind && self.may_have_lost_holder().await == Some(true) => {}
            Err(why) if may_run_blind => {
                self.print(format!(
                    "warning: cannot tell whether {name} is held in the {other} keyspace, so a job there may run at the \
                     same time: {why}"
                ));
                return TieBreak::Run;
            }
            Err(why) => {
                self.client.prefer_next();
                if self.failures == FAILURES_MAX {
                    self.show(format!(
                        "waiting for {name}: cannot read the {other} keyspace: {why}"
                    ));
                }
            }
        }

        sleep(self.polling.next_delay()).await;
        TieBreak::Wait
    }

    /// Returns whether a job from before a restore or recovery may still run, or `None` if the cluster
    /// does not respond.
    async fn may_have_lost_holder(&mut self) -> Option<bool> {
        let fetching = Box::pin(fetch_time_since_recovery(&self.client));
        let Ok(Ok(elapsed)) = timeout(READ_TIMEOUT, fetching).await else {
            self.client.prefer_next();
            return None;
        };

        let is_early = elapsed.is_some_and(|elapsed| elapsed < self.ttl);
        if is_early {
            self.show(format!(
                "waiting for {} until the restored cluster has run for {} s, because an earlier holder may still run",
                self.name,
                self.ttl.as_secs()
            ));
        }
        Some(is_early)
    }

    fn show(&mut self, status: String) {
        super::report(&status);
        self.print(format!("etcdctl: {status}"));
    }

    fn print(&mut self, line: String) {
        if line != self.last_line {
            stderr::line(&line);
            self.last_line = line;
        }
    }

    /// Returns the processes that are first in line for this lock in the other keyspace (v2 or v3).
    async fn read_anywhere(&mut self) -> Result<Vec<Contender>, Unread> {
        let read = self.read().await;
        // Try the local daemon's socket if the configured endpoints give no access to that
        // keyspace. For example, after a migration from etcd, only the socket serves v2.
        if matches!(read, Err(Unread::Hidden(_) | Unread::PartlyHidden(_)))
            && let Some(daemon) = self.daemon.take()
            && let Some(socket) = daemon.find_socket_in(&self.client).await
        {
            self.client = Arc::new(self.client.at_socket(socket));
            return self.read().await;
        }
        read
    }

    async fn read(&self) -> Result<Vec<Contender>, Unread> {
        let reading = async {
            match self.api {
                Api::V2 => read_v3(&self.client, &self.name).await,
                Api::V3 => read_v2(&self.client, &self.name).await,
            }
        };
        let read = timeout(READ_TIMEOUT, Box::pin(reading)).await;
        read.unwrap_or_else(|_| Err(Unread::Unavailable(String::from("no response"))))
    }
}

impl From<Error> for Unread {
    fn from(error: Error) -> Self {
        let is_timeout = |(_, cause): &(_, Cause)| matches!(cause, Cause::Timeout(_));
        if matches!(&error, Error::NoMember(tried) if !tried.iter().any(is_timeout)) {
            Self::Disconnected(error.to_string())
        } else {
            Self::Unavailable(error.to_string())
        }
    }
}

/// Returns the process at the head of the v2 queue of lock `name`, or an empty list if the queue is
/// empty.
async fn read_v2(client: &Client, name: &str) -> Result<Vec<Contender>, Unread> {
    let get = Get {
        quorum: true,
        ..Get::default()
    };
    let response = client.send(&get.request(name)).await?;
    let nodes = match response.event() {
        Ok(event) => event.node.nodes,
        Err(error) if response.is_unavailable() => return Err(error.into()),
        Err(Error::Api(error)) if [NOT_FOUND, NOT_A_DIRECTORY].contains(&error.error_code) => {
            return Ok(Vec::new());
        }
        // The server is etcd 3 with its v2 API turned off, so nobody can hold a v2 lock.
        //
        // The check of `index` rules out oxetcd, which sends `X-Etcd-Index` and could still serve
        // v2 at another endpoint.
        Err(error) if error.fault() == Fault::Unsupported && response.index.is_none() => {
            return Ok(Vec::new());
        }
        Err(error) => {
            // A member that hides its v2 keys at this address still tells whether the queue is empty.
            if response.status == 404 && is_v2_lock_free(client, name).await? {
                return Ok(Vec::new());
            }
            return Err(Unread::Hidden(error.to_string()));
        }
    };

    if nodes.is_empty() && !client.may_read_below(name).await? {
        return Err(Unread::Hidden(String::from(
            "this user may not read the keys below it",
        )));
    }

    let first = queued(&nodes).min_by_key(|node| node.created_index);
    let first = first.filter(|node| {
        node.ttl.is_some()
            && !is_inherited("ETCD_LOCK_INDEX", node.created_index.to_string().as_bytes())
    });
    Ok(Vec::from_iter(first.map(|node| {
        let value = node.value.as_deref().unwrap_or_default();
        Contender::new(node.created_index, value.as_bytes())
    })))
}

/// Returns the process at the head of each v3 lock queue for `name`. There can be several queues,
/// because v3 treats `a`, `/a` and `a/` as different locks.
async fn read_v3(client: &Client, name: &str) -> Result<Vec<Contender>, Unread> {
    let mut found = Vec::new();
    let mut empty = Vec::<String>::new();
    let mut denial = None;
    let mut has_read_any = false;

    for (place, prefix) in list_prefixes(name).into_iter().enumerate() {
        if empty.iter().any(|wider| prefix.starts_with(wider)) {
            continue;
        }

        let request = end_of(&prefix.clone().into(), SortOrder::Ascend);
        let read = client.call(&request).await;
        has_read_any |= read.is_ok();
        match read.map(|mut range| range.kvs.pop()) {
            Ok(None) => empty.push(prefix),
            Ok(Some(first)) if is_contender(&first, &prefix) => {
                found.push(Contender::new(
                    first.create_revision.unsigned_abs(),
                    &first.value,
                ));
            }
            Ok(Some(_)) => {}
            // The prefixes after the first are alternative spellings of the lock's name, such as
            // `/a` for `a`. Ignore permission errors for them, because roles seldom cover every
            // spelling.
            Err(error) if error.is_permission_denied() && place > 0 => {}
            Err(error) if error.is_permission_denied() => {
                denial = Some(format!(
                    "{error}; allow it with 'etcdctl v3 role grant-permission ROLE read {prefix} --prefix'"
                ));
            }
            Err(error) => return accept_absence(client, error).await.map(|()| found),
        }
    }

    if !found.is_empty() {
        return Ok(found);
    }
    match denial {
        Some(why) if has_read_any => Err(Unread::PartlyHidden(why)),
        Some(why) => Err(Unread::Hidden(why)),
        None => Ok(found),
    }
}

/// Returns `Ok` if `error` shows that the cluster lacks a v3 keyspace. In that case, only a v2
/// client can hold the lock.
async fn accept_absence(client: &Client, error: v3::Error) -> Result<(), Unread> {
    let has_keyspace = match error.fault() {
        Fault::Unavailable => return Err(Unread::Unavailable(error.to_string())),
        // An unsupported request does not prove that there are no v3 keys: a proxy may not pass
        // gRPC. Decide by the server's version instead.
        Fault::Unsupported => {
            let version = client.send(&Request::page("/version")).await?;
            version.is_oxetcd || is_etcd_3(&version.body)
        }
        Fault::Refused => true,
    };

    if has_keyspace {
        return Err(Unread::Hidden(error.to_string()));
    }
    Ok(())
}

/// Returns the key prefixes of all v3 queues that correspond to the v2 lock `name`, starting with its exact spelling.
///
/// v2 ignores leading and trailing slashes, whereas v3 treats `a`, `/a`, `a/` and `/a/` as four different locks.
fn list_prefixes(name: &str) -> Vec<String> {
    let mut prefixes = vec![format!("{name}/")];
    let clean = clean_key(name);
    for stem in [&clean[..], &clean[1..]] {
        for prefix in [format!("{stem}/"), format!("{stem}//")] {
            if !prefixes.contains(&prefix) {
                prefixes.push(prefix);
            }
        }
    }
    prefixes
}

/// Returns whether `found` is the key of a process that holds or waits for the lock.
///
/// Returns false if the key belongs to an ancestor of this process, because waiting for that
/// ancestor to release the lock would deadlock.
fn is_contender(found: &KeyValue, prefix: &str) -> bool {
    // A contender's key is `prefix` plus its lease ID in hex. Require an exact match to exclude
    // other keys below `prefix`, such as ordinary data, or the keys of lock `a/b` when checking
    // lock `a`.
    found.lease != 0
        && found.key == format!("{prefix}{:x}", found.lease)
        && !is_inherited("ETCD_LOCK_KEY", &found.key)
}

/// Returns whether the lock's holder started this process, in which case waiting for the lock would
/// deadlock.
///
/// `holder` is the key or index that identifies the holding process. Its children inherit that
/// value in the environment variable named by `variable`.
fn is_inherited(variable: &str, holder: &[u8]) -> bool {
    env::var_os(variable).is_some_and(|value| value.as_encoded_bytes() == holder)
}

/// Returns a request for the oldest or the newest key in a v3 lock's queue, depending on `order`.
pub fn end_of(prefix: &Bytes, order: SortOrder) -> RangeRequest {
    RangeRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix),
        limit: 1,
        sort_target: SortTarget::Create as i32,
        sort_order: order as i32,
        ..RangeRequest::default()
    }
}

/// Returns the nodes that hold or wait for the lock. These are the keys with numeric names, as
/// created by `POST`.
pub(super) fn queued(nodes: &[Node]) -> impl Iterator<Item = &Node> {
    let is_in_order = |node: &Node| {
        let name = node.key.rsplit('/').next().unwrap_or_default();
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_digit())
    };
    nodes
        .iter()
        .filter(move |node| !node.dir && is_in_order(node))
}
