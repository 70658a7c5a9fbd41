//! The settings of a member's part in the cluster: timing, snapshots, and limits for the raft crate.

use std::time::Duration;

use crate::cluster::{ClusterId, MemberId};

/// Number of ticks of the raft crate that make a heartbeat interval. Election timeouts are drawn in ticks: with few possible
/// ones, members that lose their leader at the same moment often campaign together, and none wins.
pub(super) const HEARTBEAT_TICKS: u32 = 50;

/// Number of bytes of entries that one message to a peer carries at most, unless a single entry is larger.
const APPEND_BYTES_MAX: u64 = 1 << 20;

/// Number of such messages in flight to a follower that is far behind; `core/pipeline.rs` allows the others more.
pub(super) const APPENDS_IN_FLIGHT_MIN: usize = 4;

/// Number of bytes that may be proposed and uncommitted; beyond that, proposals wait.
const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;

/// Number of bytes of entries that are applied while the lock is held once, unless a single entry is larger.
const APPLY_BYTES_MAX: u64 = 1 << 20;

/// Time after which a pending read or write is refused, before [scaling](scale_timeout).
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Adapts a timeout that waits for other members to slow links: each second of `base` lasts one election timeout, if that is
/// longer.
pub(crate) fn scale_timeout(base: Duration, election_timeout: Duration) -> Duration {
    base.max(election_timeout.mul_f64(base.as_secs_f64()))
}

/// The settings of a member's part in the cluster.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Its cluster.
    pub cluster: ClusterId,
    /// The id of this member.
    pub member: MemberId,
    /// Number of times its data directory was opened; makes ids unique across restarts.
    pub boot: u32,
    /// The first number of this start's commands and reads: a random number below 2^39. An older copy of the data
    /// directory counts the same starts again, and its commands must not have the ids of other ones.
    pub first_number: u64,
    /// The time between two heartbeats of the leader, and between two calls of
    /// [`Core::tick`](super::core::Core::tick).
    pub heartbeat: Duration,
    /// The number of ticks of the raft crate without a heartbeat after which a follower campaigns; drawn at random
    /// between this and its double.
    pub election_ticks: usize,
    /// A fixed number of ticks instead, which makes a simulation reproducible.
    pub election_ticks_fixed: Option<usize>,
    /// The number of entries after which a snapshot is taken, once the log since the last snapshot is as
    /// large as that snapshot; none to take no snapshots.
    pub snapshot_every: Option<u64>,
    /// Number of applied entries that are kept behind a snapshot, so that a follower that was away for a moment
    /// catches up without one; fewer if they are large.
    pub trailing_entries: u64,
    /// Interval at which the leader writes its reading of the clock while a deadline is pending. A restart of all
    /// members extends a time to live by this at most.
    pub clock_written_every: Duration,
    /// Members compare their stores at each multiple of this index.
    pub hash_every: u64,
    /// The length of all keys and values at which the alarm NOSPACE stops writes, in bytes; none for no limit.
    pub store_bytes_max: Option<u64>,
    /// Number of entries that a learner may be behind the commit index when it becomes a voter.
    pub learner_lag_max: u64,
}

impl Settings {
    /// Creates the default settings, with the timing of etcd 0.4.6: a heartbeat every 50 ms, an election after
    /// 200 ms.
    pub fn new(cluster: ClusterId, member: MemberId, boot: u32) -> Self {
        Self {
            cluster,
            member,
            boot,
            first_number: 0,
            heartbeat: Duration::from_millis(50),
            election_ticks: 4 * HEARTBEAT_TICKS as usize,
            election_ticks_fixed: None,
            snapshot_every: Some(10_000),
            trailing_entries: 5_000,
            clock_written_every: Duration::from_secs(10),
            hash_every: 16_384,
            store_bytes_max: None,
            learner_lag_max: 1_000,
        }
    }

    /// Sets the heartbeat interval to at least a millisecond, and the election timeout to more than that.
    pub fn with_timing(mut self, heartbeat: Duration, election: Duration) -> Self {
        self.heartbeat = heartbeat.max(Duration::from_millis(1));
        let ticks = election.as_nanos().div_ceil(self.raft_tick().as_nanos());
        self.election_ticks = usize::try_from(ticks)
            .unwrap_or(usize::MAX / 4)
            .max(2 * HEARTBEAT_TICKS as usize);
        self
    }

    /// Returns the number of the first command and of the first read of this start.
    pub(super) fn first_id(&self) -> u64 {
        (u64::from(self.boot) << 40) + self.first_number
    }

    /// Returns the length of a tick of the raft crate.
    pub(super) fn raft_tick(&self) -> Duration {
        self.heartbeat / HEARTBEAT_TICKS
    }

    /// Returns the shortest time without a heartbeat after which a follower campaigns.
    pub(super) fn election_timeout(&self) -> Duration {
        let ticks = u32::try_from(self.election_ticks).unwrap_or(u32::MAX);
        self.raft_tick().saturating_mul(ticks)
    }

    /// Returns the time after which a pending read or write is refused.
    pub(super) fn request_timeout(&self) -> Duration {
        scale_timeout(REQUEST_TIMEOUT, self.election_timeout())
    }

    /// Returns the raft crate's configuration, with the checks and limits that are off by default.
    pub(super) fn to_raft_config(&self, applied: u64) -> raft::Config {
        let (min, max) = self
            .election_ticks_fixed
            .map_or((0, 0), |ticks| (ticks, ticks + 1));
        raft::Config {
            id: self.member.get(),
            applied,
            election_tick: self.election_ticks,
            heartbeat_tick: HEARTBEAT_TICKS as usize,
            min_election_tick: min,
            max_election_tick: max,
            max_size_per_msg: APPEND_BYTES_MAX,
            max_inflight_msgs: APPENDS_IN_FLIGHT_MIN,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            max_committed_size_per_ready: APPLY_BYTES_MAX,
            check_quorum: true,
            pre_vote: true,
            // Batching may append entries to a queued message that does not directly precede them: a
            // follower then acknowledges entries that it did not receive. Proposals are sent together
            // without it.
            batch_append: false,
            // Not LeaseBased: after a pause a process would serve reads under an expired lease.
            read_only_option: raft::ReadOnlyOption::Safe,
            // The core tells the followers, see `core/commit_notifier.rs`.
            skip_bcast_commit: true,
            ..Default::default()
        }
    }
}
