//! The cluster version.

use std::fmt;

/// The set of commands, apply rules and formats that all members of a cluster use.
///
/// A release must apply a log exactly as earlier releases do at the same version. A new command or a changed rule
/// therefore needs a new version, which takes effect at the log entry that raises the cluster to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The version of programs that report none.
    pub const V1: Self = Self(1);

    /// A full quota refuses only growth, idempotency keys outlive their cached responses, in-order names follow the last
    /// one in their directory, and user names may contain a colon.
    pub const V2: Self = Self(2);

    /// The v3 API: its commands in the log, and its state in images.
    pub const V3: Self = Self(3);

    /// Join permits, learners that wait for an operator, the mark of a cluster formed from etcd 3, bcrypt password hashes,
    /// certificates that name no user, a recorded role `root`, merged renewals, maintenance that does not compact, and
    /// enrolled hosts.
    pub const V4: Self = Self(4);

    /// Final revocation, the dates and lifetimes of enrolments, one space of host names, and roles that name the caller.
    pub const V5: Self = Self(5);

    /// The coordinator: the leader decides on rollouts, drains and reboots, and the log holds only the resulting records.
    pub const V6: Self = Self(6);

    /// Queued changes, and the records with which the coordinator decides from evidence, such as remembered followers.
    pub const V7: Self = Self(7);

    /// The record of the cluster's secrets, by which a dropped secret stays dropped.
    pub const V8: Self = Self(8);

    /// An apply of a single key, which the history then tracks, the leader's time on an automatic undo, and a
    /// client's compaction after an automatic one.
    pub const V9: Self = Self(9);

    /// The history retains the changes that rollouts still need, however many writes follow them.
    pub const V10: Self = Self(10);

    /// The history records every write of a permanent key that a state hook watches, and the leader
    /// keeps the deadlines of renewed leases.
    pub const V11: Self = Self(11);

    /// The lowest version at which a member serves. Data of a lower version is migrated to it at the start.
    pub const OLDEST_SERVED: Self = Self::V10;

    /// The highest version that this program supports.
    pub const LATEST: Self = Self::V11;

    /// Returns the version with this number, if this program supports it.
    pub fn supported(number: u64) -> Option<Self> {
        let version = Self(u32::try_from(number).ok()?);
        (Self::V1..=Self::LATEST)
            .contains(&version)
            .then_some(version)
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
