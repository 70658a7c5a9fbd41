//! Removes an abandoned lock or election request (a *call*) from its queue, without affecting other
//! calls.
//!
//! All calls with the same lease share one key in the queue. A client that gives up and retries
//! makes several such calls, which can reach different members in any order. Each call writes the
//! key, so each version of the key belongs to one call.
//!
//! The key is removed only when no call can be holding the lock or waiting for it. There are two
//! such cases:
//!
//! - **Every call that wrote the key was abandoned.** To make this detectable, an abandoned call
//!   records its key versions in [`WITHDRAWN`]. If it was the only writer, it just removes the key.
//!   A call that got the lock is never withdrawn.
//! - **The key reaches the head of the queue, and no call claims it.** This happens if a member
//!   dies during a call. A waiting call claims a shared key by writing it again. Older members and
//!   client libraries take the lock without that write. To rule them out, every version of the key
//!   must be recorded as withdrawn or waiting.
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

/// The time within which a waiting call must claim a shared lock or election key, by rewriting it,
/// once the key is first in its queue. An unclaimed key is removed as abandoned.
const UNCLAIMED_MAX: Duration = Duration::from_secs(15);

/// The TTL of a [`Record`], which marks a lock or election call as withdrawn or waiting. Abandoned
/// keys are recognized by these markers. Once the markers expire, an abandoned key stays until its
/// lease ends.
const RECORD_TTL: Duration = Duration::from_secs(600);

/// The time that a lock or election call waits in the queue before it writes a [`Record::Waiting`]
/// marker. Most calls reach the head of the queue sooner, and avoid that write.
const RECORD_WAITING_AFTER: Duration = Duration::from_secs(1);

/// The delay between attempts to remove an abandoned call from a lock's or election's queue, while
/// the cluster is unavailable.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A replicated marker about a key in a lock or election queue, used to clean up after abandoned
/// calls. It is stored in the v2 tree under [`WITHDRAWN`].
#[derive(Clone, Copy)]
enum Record {
    /// The call that wrote this version of the key was abandoned.
    Withdrawn(i64),
    /// The call that wrote this version of the key is still waiting. If the key is shared, the call
    /// will claim it with another write once it reaches the head of the queue.
    Waiting(i64),
    /// The key was removed because it reached the head of the queue, and no waiting call took the
    /// lock or leadership.
    Unclaimed,
}

/// The writes that one lock or election call has made to its queue key. The list starts over if the
/// key is deleted and created again.
#[derive(Default)]
pub(super) struct Writes {
    pub(super) done: Vec<Written>,
    /// The write in flight. It resolves to `None` if it finds that the queue key was deleted.
    pub(super) pending: Option<BoxFuture<'static, Result<Option<Written>, V3Error>>>,
    /// A guard that delays the member's shutdown until these writes are withdrawn, so that no
    /// abandoned key is left in the queue.
    pub(super) stop_delay: Option<StopDelay>,
}

/// A version of a queue key, as written by one lock or election call.
#[derive(Clone)]
pub(super) struct Written {
    pub(super) own: Arc<KeyValue>,
    /// Whether the key was first in the queue of its lock or election when this version was
    /// written.
    pub(super) is_first: bool,
    pub(super) header: Header,
}

impl Writes {
    /// Waits for the result of the pending write, if there is one. It is safe to cancel.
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
        // Wait for the write in flight, because withdrawing it requires knowing which key version
        // it created. Warn if the write's result is lost, which can happen when this member
        // installs a snapshot.
        if let Err(V3Error::Unavailable(Refused::Unanswered)) = writes.finish().await {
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

    /// Returns whether the queue key `kv` was deleted as unclaimed. That happens if the key reaches
    /// the head of its queue, and no waiting request takes the lock or leadership.
    pub(super) fn was_unclaimed(&self, kv: &KeyValue) -> bool {
        self.is_recorded(kv, Record::Unclaimed)
    }

    /// Records in the store that the lock or election call that wrote `kv` is still waiting.
    /// Refreshes that record until the future is dropped.
    pub(super) async fn record_waiting(&self, kv: &KeyValue) -> Infallible {
        tokio::time::sleep(RECORD_WAITING_AFTER).await;
        loop {
            // Ignore a failure, because the record is only an optimization. It speeds up the
            // removal of the queue key if this call is abandoned.
            let _ = self.record(kv, Record::Waiting(kv.version)).await;
            tokio::time::sleep(RECORD_TTL / 2).await;
        }
    }

    /// Returns whether every lock or election call that has written the key `kv` is recorded as
    /// either abandoned or still waiting. Each version of the key belongs to one call.
    fn has_only_known_calls(&self, kv: &KeyValue) -> bool {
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

        // Reread the key only after this call's withdrawal is recorded. If two calls withdraw
        // concurrently, the later call then sees both withdrawals and can remove the key.
        let Some(Position { own, .. }) = self.locate(&Principal::Root, &last.own).await? else {
            return Ok(());
        };
        let is_fully_withdrawn =
            (1..=own.version).all(|version| self.is_recorded(&own, Record::Withdrawn(version)));
        if is_fully_withdrawn {
            self.remove(&own).await?;
        } else if !last.is_first {
            writes.stop_delay = None;
            self.remove_if_unclaimed(&last.own).await?;
        }
        Ok(())
    }

    /// Removes the key `last` from its lock or election queue if it stays at the head for
    /// [`UNCLAIMED_MAX`] without being claimed. A waiting request claims the key by writing it
    /// again.
    async fn remove_if_unclaimed(&self, last: &KeyValue) -> Result<(), V3Error> {
        let mut are_calls_known = false;
        while let Some(position) = self.locate(&Principal::Root, last).await?
            && position.own.mod_revision == last.mod_revision
        {
            // The key may be removed only if every request that wrote it is marked as withdrawn or
            // waiting. Remember a positive result, because the markers may expire while the key is
            // still queued.
            are_calls_known = are_calls_known || self.has_only_known_calls(last);
            let is_first = position.before.is_none();

            tokio::select! {
                biased;
                changed = self.wait_for_change(&Principal::Root, position, false) => changed?,
                () = tokio::time::sleep(UNCLAIMED_MAX), if is_first => {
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

    /// Stores `record`, a marker that helps to clean up the lock queue key `kv` after abandoned
    /// calls.
    ///
    /// A full store does not accept the marker. If several calls shared the key and all were
    /// abandoned, the key may then remain until its lease ends.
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

/// Returns the reserved v2 path of the marker `record`. `kv` is the v3 lock or election key that
/// the marker describes.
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
