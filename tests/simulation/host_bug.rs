//! Bugs that hosts have in a test, to see that the checks catch them. One build has them all.

use std::time::Duration;

use bytes::Bytes;
use oxetcd_base::cluster::MemberId;
use oxetcd_replication::consensus::core::Recovered;
use oxetcd_replication::consensus::message::{Body, Message, RaftKind};
use oxetcd_store::Command;

use oxetcd_testing::random::Random;

/// How far a wall clock is set forward at once.
const CLOCK_JUMP: Duration = Duration::from_secs(2);

/// How long after the network was repaired [`HostBug::StaleReadAfterRepair`] shows.
const STALE_AFTER_REPAIR: Duration = Duration::from_millis(20);

/// How long a host interrupts a member, in microseconds.
const INTERRUPTED_MAX_MICROS: u64 = 30_000;

/// A bit that the numbers of a member's own writes do not have.
const FOREIGN_SEQUENCE: u64 = 1 << 62;

/// A bug in what surrounds the core of a member: its disk, its clock, its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostBug {
    /// A restarted member does not know for whom it voted.
    ForgottenVote,
    /// A member votes for every candidate that asks.
    DoubleVote,
    /// The last entries of the log were acknowledged before they were on disk.
    UnsyncedEntries,
    /// A snapshot is stored in place of a newer one.
    SnapshotOverNewer,
    /// A linearizable read is answered without asking the leader.
    StaleRead,
    /// The same, only while a member catches up after the network was repaired.
    StaleReadAfterRepair,
    /// A watch that continues after a lost connection misses a change.
    LostEvent,
    /// A watch shows keys that its user may not read.
    UncheckedWatch,
    /// Keys expire by a clock that can be set.
    WallClock,
    /// A member looks at its clock before it takes messages and requests, and may be interrupted in between.
    EarlyClock,
    /// Only the first step of a transaction is applied.
    TornTransaction,
    /// A request that is sent again with its idempotency key counts as a new one.
    ForgottenRequest,
    /// The leader takes a write from a member that was removed.
    RemovedMember,
    /// A request for the progress of v3 watches is answered at once, before their events.
    EarlyProgress,
    /// A leader renews a lease by itself, although another one was elected.
    DeposedRenewal,
    /// A compaction also drops the deletions at its own revision.
    DeletionLostAtCompaction,
}

impl HostBug {
    /// Returns the seed to try first for a bug that few seeds expose. If it no longer does, the search only takes longer.
    pub fn likely_seed(self) -> Option<u64> {
        let known = [
            (Self::StaleReadAfterRepair, 10),
            (Self::RemovedMember, 5),
            (Self::DeposedRenewal, 13),
        ];
        known
            .into_iter()
            .find_map(|(bug, seed)| (bug == self).then_some(seed))
    }

    /// All bugs, each with a part of the message of the check that finds it.
    pub const ALL: [(Self, &str); 16] = [
        (Self::ForgottenVote, "voted for"),
        (Self::DoubleVote, "voted for"),
        (Self::UnsyncedEntries, "acknowledged entry"),
        (Self::SnapshotOverNewer, "differs"),
        (Self::StaleRead, "was answered before"),
        (Self::StaleReadAfterRepair, "was answered before"),
        (Self::LostEvent, "received"),
        (Self::UncheckedWatch, "received"),
        (Self::WallClock, "expired too early"),
        (Self::EarlyClock, "expired too early"),
        (Self::TornTransaction, "answered with entry"),
        (Self::ForgottenRequest, "Once"),
        (Self::RemovedMember, "a removed member's write"),
        (Self::EarlyProgress, "progress overtook an event"),
        (Self::DeposedRenewal, "renewed until"),
        (Self::DeletionLostAtCompaction, "a watch from"),
    ];

    /// Whether only clients of the v3 API notice it.
    pub fn is_in_v3(self) -> bool {
        matches!(
            self,
            Self::EarlyProgress | Self::DeposedRenewal | Self::DeletionLostAtCompaction
        )
    }

    /// Change what a member found on its disk, as a member with this bug would have left it.
    pub fn forget(self, recovered: &mut Recovered) {
        if self == Self::ForgottenVote {
            recovered.hard_state.vote = 0;
        }
        if self == Self::UnsyncedEntries {
            let commit = recovered.hard_state.commit;
            recovered.entries.retain(|entry| entry.index <= commit);
        }
    }

    /// Change a message that a member sends.
    pub fn send(self, message: &mut Message) {
        if self == Self::DoubleVote
            && let Body::Raft(raft) = &mut message.body
            && raft.kind == RaftKind::VoteResponse
        {
            raft.reject = false;
        }
    }

    /// Change a message of a member that was removed: it looks like one of another member.
    pub fn receive_from_removed(self, message: &mut Message, other: MemberId) {
        if self == Self::RemovedMember
            && let Body::Forward(commands) = &mut message.body
        {
            message.from = other;
            for forwarded in commands {
                forwarded.id.member = other;
                forwarded.id.sequence |= FOREIGN_SEQUENCE;
            }
        }
    }

    /// The snapshot that a member stores when it receives `body`; `first` is the first one that it received.
    pub fn store_snapshot(self, first: &mut Option<Bytes>, body: Bytes) -> Bytes {
        if self == Self::SnapshotOverNewer {
            first.get_or_insert(body).clone()
        } else {
            body
        }
    }

    /// What a member proposes for the command of a client.
    pub fn propose(self, command: Command) -> Command {
        match (self, command) {
            (Self::TornTransaction, Command::Transaction(mut transaction)) => {
                transaction.then.truncate(1);
                Command::Transaction(transaction)
            }
            (_, command) => command,
        }
    }

    /// A request that is sent again, as a member sees it.
    pub fn repeat(self, request: Command) -> Command {
        match (self, request) {
            (Self::ForgottenRequest, Command::Once { command, .. }) => {
                let key = Bytes::from("another request");
                Command::Once { key, command }
            }
            (_, request) => request,
        }
    }

    /// Whether a linearizable read is answered at once, this long after the last repair of the network.
    pub fn reads_at_once(self, since_repair: Duration) -> bool {
        self == Self::StaleRead
            || self == Self::StaleReadAfterRepair && since_repair < STALE_AFTER_REPAIR
    }

    /// How long before its inputs a member looks at its clock.
    pub fn looks_early(self, random: &mut Random) -> Duration {
        if self == Self::EarlyClock {
            random.micros(0, INTERRUPTED_MAX_MICROS)
        } else {
            Duration::ZERO
        }
    }

    /// How far the clock of a host jumps at a fault.
    pub fn clock_jump(self) -> Duration {
        if self == Self::WallClock {
            CLOCK_JUMP
        } else {
            Duration::ZERO
        }
    }
}
