//! Leaving the queue of a lock or an election without harm to other calls.
//!
//! All calls with one lease share a key, and a client that gives up and retries has several, on any members and in any order.
//! Each writes the key, so its versions count them. The key is removed only if no call can hold it or wait on it:
//!
//! - **All its versions are withdrawn.** A call that leaves records its versions in [`WITHDRAWN`], unless it wrote all of
//!   them. A call that was granted withdraws nothing.
//! - **It stays unclaimed at the head of the queue**, as when a member died with a call. A call that shares its key writes it
//!   once more to take its turn. So a key that was last written while it waited has no holder. Older members and client
//!   libraries take their turn without a write, so this needs a record of each other version as that of a waiting call.
//!
//! Each removal compares the revision of the last write, so it fails if another call came in between.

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

/// The time for which a shared key may be first in its queue without a call that takes its turn.
const UNCLAIMED_MAX: Duration = Duration::from_secs(15);

/// The TTL of a record. Without its records, a key lasts as long as its lease.
const RECORD_TTL: Duration = Duration::from_secs(600);

/// The wait after which a call records that it waits. Most calls get their turn sooner.
const RECORD_WAITING_AFTER: Duration = Duration::from_secs(1);

/// The delay before the next attempt to withdraw while the cluster is unavailable.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A fact about a key.
#[derive(Clone, Copy)]
enum Record {
    /// The call that wrote this version has left.
    Withdrawn(i64),
    /// The call that wrote this version waits, and writes the key again to take its turn.
    Waiting(i64),
    /// The key was removed as unclaimed.
    Unclaimed,
}

/// The writes of one call since its key was created.
#[derive(Default)]
pub(super) struct Writes {
    pub(super) done: Vec<Written>,
    /// The write whose result has not arrived. It yields none if the key was gone.
    pub(super) pending: Option<BoxFuture<'static, Result<Option<Written>, V3Error>>>,
    /// Held until they are withdrawn, so that a member that stops leaves no key behind.
    pub(super) stop_delay: Option<StopDelay>,
}

/// A version that a call wrote.
#[derive(Clone)]
pub(super) struct Written {
    pub(super) own: Arc<KeyValue>,
    /// Whether the key was first in its queue at that revision.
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
    /// Withdraws the versions of a call. It acts as root: the caller was allowed to write them, and may have lost that right.
    pub(super) async fn withdraw(self, mut writes: Writes) {
        // A snapshot that this member installs meanwhile hides the result, and with it the version.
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

    /// Returns whether a key that is gone was removed as unclaimed.
    pub(super) fn was_unclaimed(&self, kv: &KeyValue) -> bool {
        self.is_recorded(kv, Record::Unclaimed)
    }

    /// Keeps the record that the call which wrote this version waits, until this is dropped.
    pub(super) async fn record_waiting(&self, kv: &KeyValue) -> Infallible {
        tokio::time::sleep(RECORD_WAITING_AFTER).await;
        loop {
            // Without the record, the key is only kept longer.
            let _ = self.record(kv, Record::Waiting(kv.version)).await;
            tokio::time::sleep(RECORD_TTL / 2).await;
        }
    }

    /// Returns whether each call up to this version has left, or writes the key to take its turn.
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
        let is_own = |version| written.iter().any(|one| one.own.version == version);
        if (1..=last.own.version).all(is_own) && self.remove(&last.own).await? {
            return Ok(());
        }
        for one in written {
            self.record(&one.own, Record::Withdrawn(one.own.version))
                .await?;
        }
        // Of two calls that leave together, the one whose record is applied later sees both records.
        let Some(Position { own, .. }) = self.locate(&Principal::Root, &last.own).await? else {
            return Ok(());
        };
        if (1..=own.version).all(|version| self.is_recorded(&own, Record::Withdrawn(version))) {
            self.remove(&own).await?;
        } else if !last.is_first {
            writes.stop_delay = None;
            self.remove_if_unclaimed(&last.own).await?;
        }
        Ok(())
    }

    /// Removes a key that stays first in its queue for [`UNCLAIMED_MAX`], unless a call writes it after `last`.
    async fn remove_if_unclaimed(&self, last: &KeyValue) -> Result<(), V3Error> {
        let mut are_known = false;
        while let Some(position) = self.locate(&Principal::Root, last).await?
            && position.own.mod_revision == last.mod_revision
        {
            // The records may expire while the key waits.
            are_known = are_known || self.has_only_known_calls(last);
            let is_first = position.before.is_none();
            tokio::select! {
                biased;
                changed = self.wait_for_change(&Principal::Root, position, false) => changed?,
                () = tokio::time::sleep(UNCLAIMED_MAX), if is_first => {
                    if !are_known {
                        break;
                    }
                    self.record(last, Record::Unclaimed).await?;
                    self.remove(last).await?;
                }
            }
        }
        Ok(())
    }

    /// Removes a key if this is its current version. Returns whether it is.
    async fn remove(&self, kv: &KeyValue) -> Result<bool, V3Error> {
        let written = Operand::Mod(kv.mod_revision);
        let removal = only_if(kv.key.clone(), written, delete(kv.key.clone()));
        let (result, _) = self.service.execute(&Principal::Root, removal).await?;
        Ok(matches!(result, OpResult::Txn { succeeded, .. } if succeeded))
    }

    /// Writes a record. A store that is full refuses it, and a shared key may then last as long as its lease.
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

/// Returns the key in the tree for a record of a v3 key.
fn to_path(kv: &KeyValue, record: Record) -> Path {
    let (created, key) = (kv.create_revision, encoding::hash::bytes(&kv.key));
    let fact = match record {
        Record::Withdrawn(version) => version.to_string(),
        Record::Waiting(version) => format!("{version}-waiting"),
        Record::Unclaimed => "unclaimed".to_owned(),
    };
    let path = Path::parse(&format!("{WITHDRAWN}/{created}-{key:016x}-{fact}"));
    path.unwrap_or_else(|error| unreachable!("a name of letters and digits is valid: {error}"))
}
