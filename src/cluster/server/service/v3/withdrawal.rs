//! Removes an abandoned lock or election request from its queue, without affecting other requests.
//!
//! Deleting the request's key is not always safe, because all requests with the same lease share
//! that key. For example, a client that gives up and retries makes several such requests, which can
//! reach different members in any order.
//!
//! Each request writes the key, and so creates a new version of it. A request that is abandoned or
//! has to wait records that fact in a marker for its version. The markers are stored under
//! [`WITHDRAWN`].
//!
//! The key is deleted only when no request holds the lock or waits for it. That is certain in two
//! cases:
//!
//! - **Every request that wrote the key was abandoned.** The markers show this, but none is needed
//!   if there was only one request. A request that got the lock is never marked as abandoned.
//! - **The key reaches the head of the queue, and nobody rewrites it in time.** A waiting request
//!   must rewrite ("claim") a shared key to take the lock. That write never comes if the member
//!   that serves the request has died.
//!
//! The second case applies only if every version of the key has a marker. An unmarked version could
//! come from a client library, which takes the lock without rewriting the key.
//!
//! Each deletion is conditional on the key's `mod_revision`, so it fails if another request has
//! written the key in the meantime.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tracing::warn;

use oxetcd_base::access::Principal;
use oxetcd_replication::consensus::{Refused, StopDelay};
use oxetcd_store::mvcc::{KeyValue, OpResult, Operand};
use oxetcd_store::tree::reserved::WITHDRAWN;
use oxetcd_store::{Command, Content, Path, encoding};

use super::queue::{Position, Queue, delete, only_if};
use super::{Header, V3Error};

/// The time after which a shared key at the head of a lock or election queue is removed as
/// abandoned.
///
/// Requests with the same lease share one key. If one of them is abandoned, another can still be
/// waiting. The waiting request prevents the removal by writing the key again within this time.
const UNCLAIMED_MAX: Duration = Duration::from_secs(15);

/// The TTL of a [`Record`], which marks a lock or election request as waiting or abandoned.
///
/// If several requests share a key in the queue, their records show when the key is safe to delete.
/// If the records expire too early, an abandoned key stays in the queue until its lease ends.
const RECORD_TTL: Duration = Duration::from_secs(600);

/// The delay before a queued lock or election request records in the store that it is still waiting
/// ([`Record::Waiting`]). Most requests reach the head of the queue sooner, and so avoid that
/// write.
const RECORD_WAITING_AFTER: Duration = Duration::from_secs(1);

/// The delay between attempts to remove an abandoned call from a lock's or election's queue, while
/// the cluster is unavailable.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A marker that records whether a v3 lock or election call is still waiting or was abandoned. It
/// is stored in the v2 tree under [`WITHDRAWN`].
///
/// Calls with the same lease share one key in the lock's or election's queue. Members use the
/// markers to avoid removing that key while a call still needs it.
#[derive(Clone, Copy)]
enum Record {
    /// The lock or election call was abandoned. Holds the `version` of the queue key that the call
    /// wrote.
    Withdrawn(i64),
    /// The lock or election call is still waiting. Holds the `version` of the queue key that the
    /// call wrote.
    ///
    /// When a shared key reaches the head of the queue, a waiting call must rewrite it. Otherwise
    /// the key is removed as abandoned.
    Waiting(i64),
    /// The key was removed as abandoned: it had reached the head of the queue, but no waiting call
    /// came to take the lock or leadership.
    Unclaimed,
}

/// The writes that one lock or election request has made, kept so that the request can be withdrawn
/// if its client gives up.
///
/// A request joins the wait queue by writing a key. Only the writes since that key was last created
/// are kept.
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

/// The result of writing a key to the queue of a lock or election.
#[derive(Clone)]
pub(super) struct Written {
    pub(super) own: Arc<KeyValue>,
    /// Whether the key was first in the queue of its lock or election at the time of the write.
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
        // Let the abandoned call finish writing its key in the queue. Several calls can share that
        // key, so the cleanup must know which versions this call wrote.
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
    /// key is first in the queue, but no waiting call claims the lock or leadership within
    /// `UNCLAIMED_MAX`.
    pub(super) fn was_unclaimed(&self, kv: &KeyValue) -> bool {
        self.is_recorded(kv, Record::Unclaimed)
    }

    /// Records in the store that the lock or election call that wrote `kv` is still waiting.
    /// Refreshes that record until the future is dropped.
    pub(super) async fn record_waiting(&self, kv: &KeyValue) -> ! {
        tokio::time::sleep(RECORD_WAITING_AFTER).await;
        loop {
            // Ignore a failure, because the `Waiting` record is needed only for cleanup. At worst,
            // the key of an abandoned call stays in the queue until the key's lease ends.
            let _ = self.record(kv, Record::Waiting(kv.version)).await;
            tokio::time::sleep(RECORD_TTL / 2).await;
        }
    }

    /// Returns whether every lock or election request that wrote `kv` has recorded that it is
    /// waiting or was abandoned. A request without such a record could be holding the lock.
    fn has_only_known_calls(&self, kv: &KeyValue) -> bool {
        // Check every version of the key. All calls with the same lease share this key, and each
        // version belongs to the call that wrote it.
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

        // Reread the key only now that this call's withdrawal is recorded. If two calls withdraw
        // concurrently, this order ensures that at least one of them sees both withdrawals.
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

    /// Removes the key of an abandoned lock or election request, once the key has spent
    /// `UNCLAIMED_MAX` at the head of the queue. `last` is the key as that request last wrote it.
    ///
    /// Keeps the key if anyone writes it again. Requests with the same lease share the key, so a
    /// new write shows that another request still needs it.
    async fn remove_if_unclaimed(&self, last: &KeyValue) -> Result<(), V3Error> {
        let mut are_calls_known = false;
        while let Some(position) = self.locate(&Principal::Root, last).await?
            && position.own.mod_revision == last.mod_revision
        {
            // Check whether every request that wrote the key is marked as waiting or abandoned.
            // Once that is true, do not check again, because the markers can expire while the key
            // is still queued.
            are_calls_known = are_calls_known || self.has_only_known_calls(last);
            let is_first = position.before.is_none();

            tokio::select! {
                biased;
                changed = self.wait_for_change(&Principal::Root, position, false) => changed?,
                () = tokio::time::sleep(UNCLAIMED_MAX), if is_first => {
                    // Keep the key unless every request that wrote it is recorded as waiting or
                    // abandoned. Any other writer, such as a client library with its own lock
                    // implementation, could be holding the lock now.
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

    /// Stores a marker for the queued key `kv`, for example that the request which wrote the key
    /// was abandoned. The markers determine when the key can be removed from the queue.
    ///
    /// Returns `Ok` even if the store is too full for the marker. At worst, the key then stays
    /// queued until its lease ends.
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

/// Returns the internal v2 key at which the marker `record` is stored.
///
/// `kv` is the v3 lock or election key that the marker describes. For example, a marker can say
/// that a request for the lock was abandoned.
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
