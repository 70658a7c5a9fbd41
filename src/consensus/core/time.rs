//! The readings that this member's clock follows.

use std::time::Duration;

use super::Core;
use crate::cluster::MemberId;
use crate::consensus::core::clock::Clock;
use crate::consensus::message::{RaftKind, RaftMessage};
use crate::store::{ClusterTime, codec};
use crate::wal::{Entry, EntryKind, SnapshotMeta};

/// Returns the clock of a member that starts from its disk; `reading` is that of the snapshot.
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

/// A leader's reading of the clock, and the term of that leader.
type Reading = (u64, ClusterTime);

/// Returns the reading in a message: that of a heartbeat, or the last entry's stamp.
pub(super) fn reading_in(message: &RaftMessage) -> Option<Reading> {
    if message.kind == RaftKind::Heartbeat {
        return message.clock.map(|reading| (message.term, reading));
    }
    let last = message.entries.last();
    let last = last.filter(|_| message.kind == RaftKind::Append)?;
    stamp_of(last).map(|stamp| (last.term, stamp))
}

impl Core {
    /// Follows a reading in a message, if its sender is the leader.
    pub(super) fn follow_clock(&mut self, from: MemberId, reading: Option<Reading>, now: Duration) {
        if let Some((term, reading)) = reading
            && term <= self.term()
            && self.leader() == Some(from)
        {
            self.clock.follow(term, reading, now);
        }
    }
}

/// Returns the stamp of an entry: its leader's reading of the clock. The empty entry of a new leader has none.
fn stamp_of(entry: &Entry) -> Option<ClusterTime> {
    match entry.kind {
        EntryKind::Command => codec::stamp_of(&entry.data),
        EntryKind::Membership => None,
    }
}
