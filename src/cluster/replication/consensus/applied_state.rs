//! The state that every task of this member may read: the applied store and the Raft status.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use oxetcd_base::cluster::{ClusterVersion, MemberId};
use oxetcd_store::mvcc::LeaseKeeper;
use oxetcd_store::{ClusterTime, Store};

use super::core::clock::Clock;
use super::metrics::Metrics;
use super::response::Position;
use crate::wal::{Configuration, SnapshotMeta};

/// This member's state as of its last applied log entry. Only the consensus driver writes it, once
/// per batch of entries.
pub struct AppliedState {
    /// The keys and all other replicated data, as of `raft_index`.
    pub store: Store,
    /// The cluster version of the snapshot that `store` was loaded from, at the start or from the leader.
    pub loaded_version: ClusterVersion,
    /// The index of the last applied entry.
    pub raft_index: u64,
    /// The voters and learners as of the last applied entry.
    pub configuration: Configuration,
    /// This member's term, role and health.
    pub raft_status: RaftStatus,
    /// This member's Raft, WAL and snapshot metrics since the process started.
    pub metrics: Arc<Metrics>,
    /// The instant from which this process measures monotonic time. Timestamps of type `Duration`
    /// in this state are relative to it.
    pub origin: Instant,
    /// The renewals that this member has accepted as the leader. The keeper has a lock of its own,
    /// so that a renewal does not block the readers of the store.
    lease_keeper: Mutex<LeaseKeeper>,
}

/// A member's own view of its Raft state and health, as published to other threads.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RaftStatus {
    /// The latest Raft term that this member knows of. Each election starts a higher term.
    pub term: u64,
    /// Whether the member is the leader, a follower or a candidate. A learner counts as a follower.
    pub role: Role,
    /// The leader of the current term, if known.
    pub leader: Option<MemberId>,
    /// The time at which `leader` last changed, measured from `AppliedState::origin`.
    pub led_since: Duration,
    /// This member's estimate of the cluster clock, which follows the leader's.
    pub clock: Clock,
    /// Whether this member's store was found to differ from another member's at the same index.
    pub diverged: bool,
    /// Whether this member's store hash differs from the majority's. The member then counts as
    /// damaged, and gets replaced.
    pub outvoted: bool,
    /// The state of this member's disk. The member logs each change of this state.
    pub disk: DiskStatus,
}

/// Whether a member's disk can be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskStatus {
    /// The disk has free space, and completes writes in time.
    Working,
    /// A WAL write has been pending for at least 1.5 election timeouts, or the kernel reports stuck
    /// I/O.
    Stalled,
    /// The disk has run out of space, so this member refuses new keys and values.
    Full,
}

impl DiskStatus {
    /// Describes the disk's problem, or returns `None` if the disk works.
    pub fn problem(self) -> Option<&'static str> {
        match self {
            Self::Working => None,
            Self::Stalled => Some("the disk does not respond"),
            Self::Full => Some("the disk is full"),
        }
    }
}

/// A member's role in Raft. It does not distinguish voters from learners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The member won the current term's election, and replicates its log to the others.
    Leader,
    /// The member follows a leader, as voter or learner.
    Follower,
    /// The member is requesting votes or pre-votes.
    Candidate,
}

impl AppliedState {
    /// Creates the state of a member that starts as a follower in `term`.
    ///
    /// `snapshot` describes the snapshot that `store` was loaded from. `now` is the monotonic time
    /// since `origin`.
    pub fn new(
        store: Store,
        snapshot: &SnapshotMeta,
        term: u64,
        origin: Instant,
        now: Duration,
    ) -> Self {
        let raft_status = RaftStatus {
            term,
            role: Role::Follower,
            leader: None,
            led_since: now,
            clock: Clock::new(store.clock(), now),
            diverged: false,
            outvoted: false,
            disk: DiskStatus::Working,
        };

        Self {
            loaded_version: store.version(),
            store,
            raft_index: snapshot.index,
            configuration: snapshot.configuration.clone(),
            raft_status,
            metrics: Arc::default(),
            origin,
            lease_keeper: Mutex::default(),
        }
    }

    /// Locks the deadlines that this member keeps as the leader. The guard blocks the driver, so hold it briefly.
    pub fn lock_lease_keeper(&self) -> MutexGuard<'_, LeaseKeeper> {
        self.lease_keeper
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns this member's current estimate of the cluster clock, which follows the leader's
    /// clock.
    pub fn now(&self) -> ClusterTime {
        self.raft_status.clock.read(self.origin.elapsed())
    }

    /// Returns whether the store is still below the oldest cluster version that serves. The empty store of a member
    /// that has just joined is too.
    pub fn is_migrating(&self) -> bool {
        self.store.version() < ClusterVersion::OLDEST_SERVED
    }

    /// Returns whether `member` may vote. Returns false for a learner or an unknown id.
    pub fn is_voter(&self, member: MemberId) -> bool {
        self.configuration.voters.contains(&member.get())
    }

    /// Returns the cluster-wide settings `activeSize`, `removeDelay` and `syncInterval`, as stored
    /// at this member.
    pub fn settings(&self) -> oxetcd_base::cluster::Settings {
        super::change::read_settings(&self.store)
    }

    /// Returns the current v2 store index, Raft index and Raft term.
    pub fn position(&self) -> Position {
        Position {
            index: self.store.index(),
            raft_index: self.raft_index,
            raft_term: self.raft_status.term,
        }
    }
}
