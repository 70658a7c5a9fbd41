//! The operations of the v3 API, shared by gRPC and the HTTP gateway.
//!
//! - `kv`: ranges, writes, transactions and compaction.
//! - `lease`: granting, renewing and revoking leases.
//! - `watch`: watch streams.
//! - `auth`, `token`, `jwt`: users, roles and logins.
//! - `cluster`: the addresses of members.
//! - `maintenance`: store hashes and leadership transfers.
//! - `concurrency`: locks and elections, built on keys, leases and watches.
//! - `queue`: the keys that form the queue of a lock or election.
//! - `claim`: joining that queue.
//! - `withdrawal`: removing abandoned requests from that queue.

mod admin_error;
mod auth;
mod claim;
mod cluster;
mod compactor;
mod concurrency;
mod error;
mod jwt;
mod kv;
mod lease;
mod maintenance;
mod queue;
mod token;
mod watch;
mod withdrawal;

pub(crate) use admin_error::AdminError;
pub(crate) use auth::Restriction;
pub(crate) use cluster::list_client_urls;
pub(crate) use concurrency::Observer;
pub(crate) use error::V3Error;
pub(crate) use jwt::to_auth_revision;
pub(crate) use lease::Renewed;
pub(crate) use queue::First;
pub(crate) use token::TokenUse;
pub(super) use token::Tokens;
pub(crate) use watch::{WatchResponse, Watches};

use std::time::Duration;

use oxetcd_base::access::Principal;
use oxetcd_replication::consensus::authorship::find_author;
use oxetcd_replication::consensus::{AppliedState, V3Written};
use oxetcd_store::Store;
use oxetcd_store::mvcc::{self, Error, Operation, Reply, Revision};

use super::Service;

/// The time without a leader after which [`Service::try_barrier`] returns at once, instead of
/// waiting for an election. Its callers then serve requests from this member's possibly stale
/// state.
const ELECTION_PATIENCE: Duration = Duration::from_secs(1);

/// The revision and Raft term reported in a v3 response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) revision: Revision,
    pub(crate) term: u64,
}

impl Header {
    fn of(applied: &AppliedState) -> Self {
        Self {
            revision: applied.store.keyspace().revision(),
            term: applied.raft_status.term,
        }
    }
}

impl Service {
    /// Returns this member's current revision and term.
    pub(crate) fn header(&self) -> Header {
        Header::of(&self.applied())
    }

    /// Returns how long this member has been without a working leader, or `None` if it has one.
    ///
    /// A working leader must reach a majority of all voters, counting initial voters that have not
    /// joined. For example, if three of five have joined and one then fails, Raft still has a
    /// leader, but that leader cannot serve clients.
    pub(crate) fn leaderless_for(&self) -> Option<Duration> {
        let applied = self.applied();
        let status = &applied.raft_status;
        let since = match status.leader {
            Some(_) => applied.metrics.quorum_lost_since()?,
            None => status.led_since,
        };
        Some(applied.origin.elapsed().saturating_sub(since))
    }

    /// Waits until this member has caught up with the leader, and returns true. Returns false if
    /// the cluster has no quorum, so that the caller can fall back to local state.
    ///
    /// Use this for requests that operators need during an outage, and that etcd also serves
    /// without a quorum.
    ///
    /// # Errors
    ///
    /// This member could not catch up although there is a leader, so its access rules may be out of
    /// date.
    pub(crate) async fn try_barrier(&self) -> Result<bool, V3Error> {
        if self.leaderless_for().unwrap_or_default() >= ELECTION_PATIENCE {
            return Ok(false);
        }
        match self.barrier().await {
            Ok(_) => Ok(true),
            Err(_) if self.leaderless_for().is_some() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Runs `check` on this member's store. If the check fails, catches up with the leader and runs
    /// it again, because this member may not yet have applied a new permission.
    pub(crate) async fn check<T>(
        &self,
        check: impl Fn(&Store) -> Result<T, Error>,
    ) -> Result<(T, Header), V3Error> {
        if let Ok(passed) = self.inspect(|applied| check(&applied.store)) {
            return Ok(passed);
        }
        self.barrier().await?;
        self.inspect(|applied| check(&applied.store))
    }

    /// Commits `operation` with the permissions of `caller`.
    pub(crate) async fn submit(
        &self,
        caller: &Principal,
        operation: &Operation,
    ) -> Result<(Reply, Header), V3Error> {
        // Check permissions now, to keep denied operations out of the Raft log. They are checked
        // again when the entry is applied, in case the access rules have changed.
        let (is_tracked, _) = self.check(|store| admit(store, caller, operation)).await?;
        require_author(is_tracked)?;

        let V3Written {
            result,
            revision,
            term,
        } = (self.handle.write_v3(mvcc::encode(caller, operation), None)).await?;

        // A write to an audited key is denied unless it names its author, and auditing could have
        // begun since the check above. So if a denied write had no author, have the request handler
        // add the author and retry.
        require_author(matches!(
            (&result, operation),
            (Err(Error::PermissionDenied), Operation::Kv(_))
        ))?;
        Ok((result?, Header { revision, term }))
    }

    /// Reads the applied state, and returns the result with a response header for the same revision.
    fn inspect<T>(
        &self,
        read: impl FnOnce(&AppliedState) -> Result<T, Error>,
    ) -> Result<(T, Header), V3Error> {
        let applied = self.applied();
        Ok((read(&applied)?, Header::of(&applied)))
    }
}

/// Fails unless `caller` has permission for `operation`. Returns whether the operation might write
/// a key that the audit log tracks, in which case the write must name its author.
fn admit(store: &Store, caller: &Principal, operation: &Operation) -> Result<bool, Error> {
    store.authorize(caller, operation)?;
    Ok(store.is_tracked_operation(operation))
}

#[inline]
fn require_author(is_needed: bool) -> Result<(), V3Error> {
    if is_needed && find_author().is_none() {
        return Err(V3Error::NeedsAuthor);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use oxetcd_base::cluster::MemberId;
    use oxetcd_replication::consensus::Handle;
    use oxetcd_store::HistoryLimits;
    use oxetcd_system::config::V3Limits;

    use super::*;

    #[tokio::test]
    async fn a_failed_barrier_permits_a_local_read_only_without_a_leader() {
        for (leader, expected) in [(None, Some(false)), (MemberId::new(2), None)] {
            let store = Store::new(HistoryLimits::default());
            let snapshot = Default::default();
            let mut applied =
                AppliedState::new(store, &snapshot, 1, Instant::now(), Duration::ZERO);
            applied.raft_status.leader = leader;
            let service = Service::new(Handle::without_driver(applied), V3Limits::default());
            assert_eq!(service.try_barrier().await.ok(), expected);
        }
    }
}
