//! The consensus settings of a member: timing, snapshots, and limits for the raft crate.

use std::time::Duration;

use oxetcd_base::cluster::{ClusterId, MemberId};

/// The number of Raft ticks per heartbeat interval. The raft crate randomizes election timeouts in
/// whole ticks, so shorter ticks give more distinct timeouts and fewer split votes.
pub(super) const HEARTBEAT_TICKS: u32 = 50;

/// Maximum bytes of entries in one append to a peer, unless a single entry is larger.
const APPEND_BYTES_MAX: u64 = 1 << 20;

/// The limit on unacknowledged appends to a follower that is far behind. It is lower than for other
/// followers, because these appends have the maximum size and could overflow the send queue.
pub(super) const APPENDS_IN_FLIGHT_MIN: usize = 4;

/// Number of bytes that may be proposed and uncommitted; beyond that, proposals wait.
const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;

/// Maximum bytes of entries applied under one acquisition of the store's lock, unless a single entry is larger.
pub(super) const APPLY_BYTES_MAX: u64 = 1 << 20;

/// The base timeout for a pending read or write. [`scale_timeout`] extends it on slow links.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Scales a timeout for slow links. Multiplies `base` by the election timeout in seconds, but never
/// returns less than `base`.
pub(crate) fn scale_timeout(base: Duration, election_timeout: Duration) -> Duration {
    base.max(election_timeout.mul_f64(base.as_secs_f64()))
}

/// A member's identity, and the timing, snapshot and quota settings with which it runs Raft.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The id that all members share, and that distinguishes their cluster from others.
    pub cluster: ClusterId,
    /// The id of this member, which is also its Raft node id.
    pub member: MemberId,
    /// The number of times that the data directory has been opened. It is part of each command id,
    /// so that ids are unique across restarts.
    pub boot: u32,
    /// A random offset, below 2^39, for the IDs of this process's commands and reads.
    ///
    /// The boot count alone cannot keep IDs unique, because it repeats if an old copy of the data
    /// directory is restored.
    pub first_number: u64,
    /// The time between two heartbeats of the leader, and between two calls of
    /// [`Core::tick`](super::core::Core::tick).
    pub heartbeat: Duration,
    /// The minimum election timeout, in ticks of the raft crate. The actual timeout is random, between one and two times
    /// this value.
    pub election_ticks: usize,
    /// A fixed election timeout in ticks that replaces the random one, to make simulations reproducible.
    pub election_ticks_fixed: Option<usize>,
    /// The number of log entries between periodic snapshots, or `None` to disable periodic
    /// snapshots.
    ///
    /// The timing also depends on size. A snapshot is postponed while the log is small compared to
    /// the previous snapshot. It is taken early if the log is very large, or if much of the saved
    /// data is obsolete.
    pub snapshot_every: Option<u64>,
    /// The number of log entries to keep from before a snapshot. They let a briefly disconnected
    /// follower catch up without a snapshot transfer. Fewer entries are kept if they are large.
    pub trailing_entries: u64,
    /// The interval at which the leader saves the cluster's clock, which measures TTLs, in the Raft
    /// log. Applies only while a TTL is running.
    ///
    /// If all members restart, the clock resumes from the last saved time. A remaining TTL can
    /// therefore grow by up to one interval.
    pub clock_written_every: Duration,
    /// The interval, in log entries, at which members compare the hashes of their stores.
    pub hash_every: u64,
    /// The quota: the total bytes of keys and values at which the NOSPACE alarm stops writes. `None` means no limit.
    pub store_bytes_max: Option<u64>,
    /// The size of the largest store that this member's memory holds, including the store's overhead. It lowers the quota.
    pub capacity: Option<u64>,
    /// The number of keys above which an entry that visits them is applied in the background.
    pub long_entry_keys: usize,
    /// Maximum number of entries by which a learner may lag behind the commit index and still be promoted to voter.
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
            capacity: None,
            long_entry_keys: 10_000,
            learner_lag_max: 1_000,
        }
    }

    /// Sets the heartbeat interval (at least 1 ms) and the election timeout (at least two heartbeat intervals).
    pub fn with_timing(mut self, heartbeat: Duration, election: Duration) -> Self {
        self.heartbeat = heartbeat.max(Duration::from_millis(1));
        let ticks = election.as_nanos().div_ceil(self.raft_tick().as_nanos());
        self.election_ticks = usize::try_from(ticks)
            .unwrap_or(usize::MAX / 4)
            .max(2 * HEARTBEAT_TICKS as usize);
        self
    }

    /// Returns the first sequence number that this process uses for commands and reads. It includes
    /// the boot count, so that numbers are not reused after a restart.
    pub(super) fn first_id(&self) -> u64 {
        (u64::from(self.boot) << 40) + self.first_number
    }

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

    /// Builds the raft crate's configuration, enabling the safety checks and limits that the crate leaves off by default.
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
            // Disable the raft crate's batching, because it can add entries to a queued message
            // whose index does not directly precede them. A follower would then acknowledge entries
            // that it never received. `Core` batches proposals instead.
            batch_append: false,
            // Confirm reads with a quorum. `LeaseBased` assumes that leadership lasts for a fixed
            // time, so a leader whose process was paused could serve stale reads.
            read_only_option: raft::ReadOnlyOption::Safe,
            // Disable the raft crate's broadcast of each new commit index.
            // `core/commit_notifier.rs` does the same job with fewer messages.
            skip_bcast_commit: true,
            ..Default::default()
        }
    }
}
