//! Synchronization of this member's cluster clock with the timestamps in the leader's heartbeats and entries.

use std::time::Duration;

use oxetcd_base::cluster::MemberId;
use oxetcd_store::{ClusterTime, codec};

use super::Core;
use crate::consensus::core::clock::Clock;
use crate::consensus::message::{RaftKind, RaftMessage};
use crate::wal::{Entry, EntryKind, SnapshotMeta};

/// Restores the cluster clock at startup. Sets the clock to `reading`, the time stored in the
/// snapshot, and then adjusts it to the timestamp of each later log entry.
pub(super) fn recover_clock(
    reading: ClusterTime,
    snapshot: &SnapshotMeta,
    entries: &[Entry],
    now: Duration,
) -> Clock {
    let mut clock = Clock::new(reading, now);
    clock.follow(snapshot.term, reading, now);
    for entry in entries {
        if let Some(stamp) = stamp_of(entry) {
            clock.follow(entry.term, stamp, now);
        }
    }
    clock
}

/// A leader's term, and its reading of the cluster clock.
type Reading = (u64, ClusterTime);

/// Returns the leader's clock reading from a heartbeat, or from the last entry of an append.
pub(super) fn reading_in(message: &RaftMessage) -> Option<Reading> {
    if message.kind == RaftKind::Heartbeat {
        return message.clock.map(|reading| (message.term, reading));
    }
    if message.kind != RaftKind::Append {
        return None;
    }

    let last = message.entries.last()?;
    stamp_of(last).map(|stamp| (last.term, stamp))
}

impl Core {
    /// Adjusts this member's copy of the cluster clock to the timestamp in a message (`reading`),
    /// if the sender is the leader.
    pub(super) fn follow_clock(&mut self, from: MemberId, reading: Option<Reading>, now: Duration) {
        if let Some((term, reading)) = reading
            && term <= self.term()
            && self.leader() == Some(from)
        {
            self.clock.follow(term, reading, now);
        }
    }
}

/// Returns the cluster time at which the leader proposed `entry`. Returns `None` for a membership
/// entry, and for the empty entry that a new leader appends.
fn stamp_of(entry: &Entry) -> Option<ClusterTime> {
    match entry.kind {
        EntryKind::Command => codec::stamp_of(&entry.data),
        EntryKind::Membership => None,
    }
}
