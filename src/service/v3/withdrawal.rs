//! Removes an abandoned lock or election request (a *call*) from its queue, without affecting other
//! calls.
//!
//! All calls with the same lease share one key in the queue. A client that gives up and retries
//! makes several such calls, which can reach different members in any order. Each call writes the
//! key, so each version of the key belongs to one call. Markers in the directory [`WITHDRAWN`]
//! record which versions belong to abandoned calls, and which to waiting calls.
//!
//! The key may be removed only if no call holds the lock or waits for it. That is certain in two
//! cases:
//!
//! - **Every call that wrote the key was abandoned.** The markers show this. If an abandoned call
//!   was the only writer, it just removes the key. A call that got the lock is never marked as
//!   abandoned.
//! - **The key reaches the head of the queue, and no call claims it.** A waiting call claims a
//!   shared key by writing the key again. The key stays unclaimed if the member that serves the
//!   call has died.
//!
//! The second case applies only if every version of the key has a marker. An unmarked version may
//! come from a client library or from a member of an older release, and both take the lock without
//! claiming the key.
//!
//! Each removal is conditional on the key's last write revision, so it fails if another call has
//! written the key in the meantime.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tracing::warn;

use super::queue::{Position, Queue, delete, only_if};
use super::{Header, V3Error};
use crate::access::Principal;
use crate::consensus::StopDelay;
use crate::service::Refused;
use crate::store::mvcc::{KeyValue, OpResult, Operand};
use crate::store::reserved::WITHDRAWN;
use crate::store::{Command, Content, Path, encoding};

/// The time after which an unclaimed key at the head of a lock or election queue is removed as
/// abandoned.
///
/// Requests with the same lease share one key in the queue. When a shared key reaches the head, any
/// request that is still waiting for it must claim it by writing it again.
const UNCLAIMED_MAX: Duration = Duration::from_secs(15);

/// The TTL of the markers ([`Record`]) that show whether a lock or election request is waiting or
/// was abandoned.
///
/// Requests with the same lease share one key in the queue, and the markers show when none of them
/// needs the key any more. If the markers expire before then, the key stays until its lease ends.
const RECORD_TTL: Duration = Duration::from_secs(600);

/// The delay before a queued lock or election request records in the store that it is still waiting
/// ([`Record::Waiting`]). Most requests reach the head of the queue sooner, and so avoid that
/// write.
const RECORD_WAITING_AFTER: Duration = Duration::from_secs(1);

/// The delay between attempts to remove an abandoned call from a lock's or election's queue, while
/// the cluster is unavailable.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A replicated marker that records whether a v3 lock or election call is still waiting or was
/// abandoned. The markers show when the call's key may be removed from the queue. They are stored
/// in the v2 tree under [`WITHDRAWN`].
#[derive(Clone, Copy)]
enum Record {
    /// The lock or election call was abandoned. Holds the `version` of the queue key that the call
    /// wrote.
    Withdrawn(i64),
    /// The lock or election call that wrote this version of the key is still waiting.
    ///
    /// If other calls share the key, this call promises to write it again at the head of the queue.
    /// A shared key that nobody rewrites there can thus be removed as abandoned.
    Waiting(i64),
    /// The key was removed as abandoned: it had reached the head of the queue, but no waiting call
    /// came to take the lock or leadership.
    Unclaimed,
}

/// The writes of one lock or election request to its key in the queue, kept so that an abandoned
/// request can be withdrawn. Covers only the writes since the key was last created.
#[derive(Default)]
pub(super) struct Writes {
    pub(super) done: Vec<Written>,
    /// The in-flight write to this request's key in the lock or election queue. The future yields
    /// `None` if that key has been deleted.
    pub(super) pending: Option<BoxFuture<'static, Result<Option<Written>, V3Error>>>,
    /// A guard that delays the member's shutdown, so that an abandoned lock or election call has
    /// time to remove its key from the queue.
    pub(super) stop_delay: Option<StopDelay>,
}

/// The result of a lock or election request's write to its key in the queue.
#[derive(Clone)]
pub(super) struct Written {
    pub(super) own: Arc<KeyValue>,
    /// Whether the key was first in the queue of its lock or election when this version was
    /// written.
    pub(super) is_first: bool,
    pub(super) header: Header,
}

impl Writes {
    /// Waits for the result of the write in flight, if there is one. Cancel safe: if this future is
    /// dropped, a later call still gets the result.
    pub(super) async fn finish(&mut self) -> Result<Option<Written>, V3Error> {
        let Some(pending) = &mut self.pending else {
            return Ok(None);
        };

        let result = pending.await;
        self.pending = None;
        self.done.extend(result.iter().flatten().cloned());
        result
    }
}

impl Queue {
    /// Withdraws an abandoned lock or election call from the queue. Acts as root, because the
    /// caller may have lost its write permission in the meantime.
    pub(super) async fn withdraw(self, mut writes: Writes) {
        // Wait for any write that is still in flight, to learn which key version to withdraw.
        if let Err(V3Error::Unavailable(Refused::Unanswered)) = writes.finish().await {
            // The write's result was lost, for example because this member installed a snapshot.
            let name = String::from_utf8_lossy(&self.range.key);
            warn!(
                ?name,
                "abandoned lock call not withdrawn: its key may last as long as its lease"
            );
        }

        while let Err(V3Error::Unavailable(refused)) = self.try_withdraw(&mut writes).await
            && refused != Refused::Stopping
        {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns whether the lock or election key `kv` was deleted as abandoned. That happens if the
    /// key reaches the head of its queue, but its request does not take the lock or leadership in
    /// time.
    pub(super) fn was_unclaimed(&self, kv: &KeyValue) -> bool {
        self.is_recorded(kv, Record::Unclaimed)
    }

    /// Records in the store that the lock or election call that wrote `kv` is still waiting.
    /// Refreshes that record until the future is dropped.
    pub(super) async fn record_waiting(&self, kv: &KeyValue) -> Infallible {
        tokio::time::sleep(RECORD_WAITING_AFTER).await;
        loop {
            // Ignore a failure, because the `Waiting` record is needed only to clean up abandoned
            // lock or election requests. At worst, their key stays in the queue until its lease
            // ends.
            let _ = self.record(kv, Record::Waiting(kv.version)).await;
            tokio::time::sleep(RECORD_TTL / 2).await;
        }
    }

    /// Returns whether every lock or election call that wrote the key `kv` is marked as abandoned
    /// or as waiting.
    fn has_only_known_calls(&self, kv: &KeyValue) -> bool {
        // Calls with the same lease share the key, and each version was written by one of them.
        (1..=kv.version).all(|version| {
            self.is_recorded(kv, Record::Withdrawn(version))
                || self.is_recorded(kv, Record::Waiting(version))
        })
    }

    async fn try_withdraw(&self, writes: &mut Writes) -> Result<(), V3Error> {
        let written = &writes.done;
        let Some(last) = written.last() else {
            return Ok(());
        };

        let is_own = |version| written.iter().any(|write| write.own.version == version);
        let is_only_writer = (1..=last.own.version).all(is_own);
        if is_only_writer && self.remove(&last.own).await? {
            return Ok(());
        }

        for write in written {
            self.record(&write.own, Record::Withdrawn(write.own.version))
                .await?;
        }

        // Reread the key only after recording this call's withdrawal. If two calls withdraw
        // concurrently, the later one then sees both records.
        let Some(Position { own, .. }) = self.locate(&Principal::Root, &last.own).await? else {
            return Ok(());
        };
        let is_fully_withdrawn =
            (1..=own.version).all(|version| self.is_recorded(&own, Record::Withdrawn(version)));
        if is_fully_withdrawn {
            // Every call that shared the key has been withdrawn, so nobody needs it.
            self.remove(&own).await?;
        } else if !last.is_first {
            writes.stop_delay = None;
            self.remove_if_unclaimed(&last.own).await?;
        }
        Ok(())
    }

    /// Removes `last`, the key of an abandoned lock or election request, once it has been at the
    /// head of the queue for [`UNCLAIMED_MAX`] without a write.
    ///
    /// Another request with the same lease may still need the key. That request keeps the key by
    /// writing it again.
    async fn remove_if_unclaimed(&self, last: &KeyValue) -> Result<(), V3Error> {
        let mut are_calls_known = false;
        while let Some(position) = self.locate(&Principal::Root, last).await?
            && position.own.mod_revision == last.mod_revision
        {
            // Remember a positive result, because the calls' markers can expire while the key is
            // still queued.
            are_calls_known = are_calls_known || self.has_only_known_calls(last);
            let is_first = position.before.is_none();

            tokio::select! {
                biased;
                changed = self.wait_for_change(&Principal::Root, position, false) => changed?,
                () = tokio::time::sleep(UNCLAIMED_MAX), if is_first => {
                    // Keep the key if one of its writers left no marker. That writer could be a
                    // client library, which takes the lock without writing the key again.
                    if !are_calls_known {
                        break;
                    }
                    self.record(last, Record::Unclaimed).await?;
                    self.remove(last).await?;
                }
            }
        }
        Ok(())
    }

    /// Deletes a key if `kv` is still its current version. Returns whether the key was deleted.
    async fn remove(&self, kv: &KeyValue) -> Result<bool, V3Error> {
        let written = Operand::Mod(kv.mod_revision);
        let removal = only_if(kv.key.clone(), written, delete(kv.key.clone()));
        let (result, _) = self.service.execute(&Principal::Root, removal).await?;
        Ok(matches!(result, OpResult::Txn { succeeded, .. } if succeeded))
    }

    /// Stores the marker `record` for `kv`, a key in a lock's or election's queue.
    ///
    /// Returns `Ok` even if the store is full and refuses the marker. At worst, an abandoned key
    /// then stays in the queue until its lease ends.
    async fn record(&self, kv: &KeyValue, record: Record) -> Result<(), Refused> {
        let command = Command::Set {
            path: to_path(kv, record),
            content: Content::Value(Bytes::new()),
            ttl: Some(RECORD_TTL),
        };
        self.service.handle.write_v2(command).await.map(drop)
    }

    fn is_recorded(&self, kv: &KeyValue, record: Record) -> bool {
        (self.service.applied().store).contains(&to_path(kv, record))
    }
}

/// Returns the internal v2 key that stores `record`, a marker about the v3 lock or election key
/// `kv`. For example, a marker can say that the request which wrote `kv` was abandoned.
fn to_path(kv: &KeyValue, record: Record) -> Path {
    let created = kv.create_revision;
    let key = encoding::hash::bytes(&kv.key);
    let fact = match record {
        Record::Withdrawn(version) => version.to_string(),
        Record::Waiting(version) => format!("{version}-waiting"),
        Record::Unclaimed => "unclaimed".to_owned(),
    };

    let path = Path::parse(&format!("{WITHDRAWN}/{created}-{key:016x}-{fact}"));
    path.unwrap_or_else(|error| unreachable!("a name of letters and digits is valid: {error}"))
}
