//! The long-running operations of the v3 Maintenance service. These methods check no permissions.

use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use oxetcd_base::cluster::MemberId;
use oxetcd_replication::consensus::Refused;
use oxetcd_store::mvcc::Revision;

use super::{AdminError, Header};
use crate::service::Service;

/// The interval at which a leadership transfer request is repeated.
const TRANSFER_INTERVAL: Duration = Duration::from_millis(20);

/// The total time allowed for a leadership transfer, including retries.
const TRANSFER_WAIT_MAX: Duration = Duration::from_secs(7);

impl Service {
    /// Returns a hash of the v3 keys as they were at `revision`, where 0 means the current
    /// revision. Also returns the revision of the last compaction.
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

    /// Waits until compacted versions are freed from memory, and takes a snapshot to free their disk space. Returns whether
    /// the snapshot was written.
    pub(crate) async fn defragment(&self) -> Result<bool, Refused> {
        let compacted = self.applied().store.keyspace().compacted();
        self.wait_for_sweep(compacted).await?;
        self.handle.take_snapshot().await
    }

    /// Transfers leadership to the voter `target`, and returns whether the leader changed.
    ///
    /// If this member is a follower, it takes over leadership first, because a follower cannot
    /// request a transfer to a third member.
    pub(crate) async fn move_leader(
        &self,
        local_id: MemberId,
        target: u64,
    ) -> Result<bool, AdminError> {
        let target = MemberId::new(target).filter(|id| self.applied().is_voter(*id));
        let target = target.ok_or(AdminError::BadTransferee)?;

        let leader = || self.applied().raft_status.leader;
        let is_moved = leader() != Some(target);
        let transfer = async {
            loop {
                match leader() {
                    Some(current) if current == target => break,
                    Some(current) if current == local_id => self.handle.request_leader(target),
                    Some(_) => self.handle.request_leader(local_id),
                    // The target may be winning this election, and a request could then take its leadership away.
                    None => {}
                }
                sleep(TRANSFER_INTERVAL).await;
            }
        };

        timeout(TRANSFER_WAIT_MAX, transfer)
            .await
            .map_err(|_| Refused::Unanswered)?;
        Ok(is_moved)
    }
}
