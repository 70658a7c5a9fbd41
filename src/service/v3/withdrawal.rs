//! Leaving the queue of a lock or an election without harm to other calls.
//!
//! All calls with one lease share a key, and a client that gives up and retries has several, on any members and in any order.
//! Each writes the key, so its versions count them. The key is removed only if no call can hold it or wait on it:
//!
//! - **All its versions are withdrawn.** A call that leaves records its versions in [`WITHDRAWN`], unless it wrote all of
//!   them. A call that was granted withdraws nothing.
//! - **It stays unclaimed at the head of the queue**, as when a member died with a call. A call that shares its key writes it
//!   once more to take its turn. So a key that was last written while it waited has no holder.
//!
//! Each removal compares the revision of the last write, so it fails if another call came in between.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tracing::warn;

use super::queue::{Position, Queue, delete, only_if};
use super::{Header, V3Error};
use crate::access::Caller;
use crate::consensus::StopDelay;
use crate::service::Refused;
use crate::store::mvcc::{KeyValue, OpResult, Operand};
use crate::store::reserved::WITHDRAWN;
use crate::store::{Command, Content, Path, codec};

/// The time for which a shared key may be first in its queue without a call that takes its turn.
const UNCLAIMED_MAX: Duration = Duration::from_secs(15);

/// The TTL of the record of a withdrawn version. Without the record, its key can only be removed as unclaimed.
const RECORD_TTL: Duration = Duration::from_secs(600);

/// The version, which no write has, whose record says that the key was removed as unclaimed.
const UNCLAIMED: i64 = 0;

/// The delay before the next attempt to withdraw while the cluster is unavailable.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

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
        self.is_recorded(kv, UNCLAIMED)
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
            self.record(&one.own, one.own.version).await?;
        }
        // Of two calls that leave together, the one whose record is applied later sees both records.
        let Some(Position { own, .. }) = self.locate(&Caller::Root, &last.own).await? else {
            return Ok(());
        };
        if (1..=own.version).all(|version| self.is_recorded(&own, version)) {
            self.remove(&own).await?;
        } else if !last.is_first {
            writes.stop_delay = None;
            self.remove_if_unclaimed(&last.own).await?;
        }
        Ok(())
    }

    /// Removes a key that stays first in its queue for [`UNCLAIMED_MAX`], unless a call writes it after `last`.
    async fn remove_if_unclaimed(&self, last: &KeyValue) -> Result<(), V3Error> {
        while let Some(position) = self.locate(&Caller::Root, last).await?
            && position.own.mod_revision == last.mod_revision
        {
            let is_first = position.before.is_none();
            tokio::select! {
                biased;
                changed = self.wait_for_change(&Caller::Root, position, false) => changed?,
                () = tokio::time::sleep(UNCLAIMED_MAX), if is_first => {
                    self.record(last, UNCLAIMED).await?;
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
        let (result, _) = self.service.execute(&Caller::Root, removal).await?;
        Ok(matches!(result, OpResult::Txn { succeeded, .. } if succeeded))
    }

    /// Records a version of a key as withdrawn. A store that is full refuses that, which only delays the removal.
    async fn record(&self, kv: &KeyValue, version: i64) -> Result<(), Refused> {
        let command = Command::Set {
            path: to_record(kv, version),
            content: Content::Value(Bytes::new()),
            ttl: Some(RECORD_TTL),
        };
        self.service.handle.write(command).await.map(drop)
    }

    fn is_recorded(&self, kv: &KeyValue, version: i64) -> bool {
        (self.service.applied().store).contains(&to_record(kv, version))
    }
}

/// Returns the key in the tree for a version of a v3 key.
fn to_record(kv: &KeyValue, version: i64) -> Path {
    let (created, key) = (kv.create_revision, codec::hash::bytes(&kv.key));
    let path = Path::parse(&format!("{WITHDRAWN}/{created}-{key:016x}-{version}"));
    path.unwrap_or_else(|error| unreachable!("a name of digits is valid: {error}"))
}
