//! The operations of the service Maintenance that take time. They do not authorize their caller.

use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::{AdminError, Header};
use crate::cluster::MemberId;
use crate::service::{Refused, Service};
use crate::store::mvcc::Revision;

/// The time between two requests for a leadership transfer, and the time for all of them.
const TRANSFER_INTERVAL: Duration = Duration::from_millis(20);
const TRANSFER_WAIT_MAX: Duration = Duration::from_secs(7);

impl Service {
    /// Returns the hash of the v3 versions up to `revision` (0 for the current one), and the revision of the last compaction.
    pub(crate) async fn hash_keys(
        &self,
        revision: Revision,
    ) -> Result<(u64, Revision, Header), AdminError> {
        let (keyspace, header) = self.inspect(|applied| Ok(applied.store.keyspace().clone()))?;
        let revision = if revision > 0 {
            revision
        } else {
            header.revision
        };
        let compacted = keyspace.compacted();
        let hash = spawn_blocking(move || keyspace.hash_at(revision)).await;
        Ok((hash.map_err(|_| Refused::Stopping)??, compacted, header))
    }

    /// Frees the memory of the compacted versions, and their disk space by a snapshot. Returns whether that could be written.
    pub(crate) async fn defragment(&self) -> Result<bool, Refused> {
        let compacted = self.applied().store.keyspace().compacted();
        self.wait_for_sweep(compacted).await?;
        self.handle.take_snapshot().await
    }

    /// Makes the voter `target` the leader. Returns whether another member led. A follower can ask only for its own
    /// leadership, so one that is not the target leads in between.
    pub(crate) async fn move_leader(&self, own: MemberId, target: u64) -> Result<bool, AdminError> {
        let target = MemberId::new(target).filter(|id| self.applied().is_voter(*id));
        let target = target.ok_or(AdminError::BadTransferee)?;
        let leader = || self.applied().raft_status.leader;
        let is_moved = leader() != Some(target);
        let transfer = async {
            while leader() != Some(target) {
                self.handle
                    .request_leader(if leader() == Some(own) { target } else { own });
                sleep(TRANSFER_INTERVAL).await;
            }
        };
        timeout(TRANSFER_WAIT_MAX, transfer)
            .await
            .map_err(|_| Refused::Unanswered)?;
        Ok(is_moved)
    }
}
