//! Notifies followers of the leader's commit index.
//!
//! A separate notification costs two messages per write and follower. The leader therefore waits
//! briefly for the next append, which carries the commit index anyway. A follower is notified at
//! once if its clients are waiting for the commit, or if writes are too rare for that wait to pay.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::eraftpb::MessageType;

use super::Core;

/// Maximum time to wait for an append on which to piggyback a new commit index.
const DELAY_MAX: Duration = Duration::from_millis(1);

/// The leader's state for deciding when to tell each follower about a new commit index.
#[derive(Default)]
pub(super) struct CommitNotifier {
    /// The commit index that each follower was sent, and the index that it is waiting for, by
    /// member id.
    followers: BTreeMap<u64, SentCommit>,
    /// The deadline for sending the latest commit index to the followers that do not have it yet.
    due: Option<Duration>,
    /// The highest commit index so far.
    committed: u64,
    /// The time of the last commit, until new entries follow it.
    committed_at: Option<Duration>,
    /// Whether the last entries came too late to carry the commit index before them.
    are_writes_rare: bool,
}

#[derive(Clone, Copy, Default)]
struct SentCommit {
    /// The highest commit index sent to the follower.
    committed: u64,
    /// The highest log index that the follower must apply before it can respond to its waiting
    /// clients.
    awaited: u64,
}

impl CommitNotifier {
    /// Records that a client of `follower` is waiting for that follower to apply the log entry at
    /// `index`.
    pub(super) fn awaits(&mut self, follower: u64, index: u64) {
        let told = self.followers.entry(follower).or_default();
        told.awaited = told.awaited.max(index);
    }

    /// Returns the deadline for the next commit notification, or `None` if all followers have been sent the commit index.
    pub(super) fn due(&self) -> Option<Duration> {
        self.due
    }

    /// Records that a message carrying the commit index `committed` was sent to `follower`.
    fn sent(&mut self, follower: u64, committed: u64) {
        let told = self.followers.entry(follower).or_default();
        told.committed = told.committed.max(committed);
    }

    /// Records the leader's commit index, and whether it sends new entries now.
    fn observe(&mut self, committed: u64, has_entries: bool, now: Duration) {
        if committed > self.committed {
            (self.committed, self.committed_at) = (committed, Some(now));
        }
        if has_entries && let Some(since) = self.committed_at.take() {
            self.are_writes_rare = now.saturating_sub(since) >= DELAY_MAX;
        }
    }

    /// Returns the followers that must be sent the commit index `committed` now, and marks them as
    /// notified.
    fn take_due(
        &mut self,
        followers: impl Iterator<Item = u64>,
        committed: u64,
        now: Duration,
    ) -> Vec<u64> {
        let is_late = self.are_writes_rare || self.due.is_some_and(|due| now >= due);
        let mut due = Vec::new();
        let mut all_notified = true;

        for follower in followers {
            let told = self.followers.entry(follower).or_default();
            if told.committed >= committed {
                continue;
            }
            if is_late || told.awaited > told.committed {
                told.committed = committed;
                due.push(follower);
            } else {
                all_notified = false;
            }
        }

        self.due = if all_notified {
            None
        } else {
            self.due.or(Some(now + DELAY_MAX))
        };
        due
    }
}

impl Core {
    /// Sends the commit index to the followers whose notification is due. If replication to a
    /// follower is paused, that follower gets the index with the next heartbeat.
    pub(super) fn notify_commit(&mut self, now: Duration) {
        if !self.leads() {
            self.commit_notifier = CommitNotifier::default();
            return;
        }

        let raft = &mut self.raft.raft;
        let mut has_entries = false;
        for message in &raft.msgs {
            if message.get_msg_type() == MessageType::MsgAppend {
                has_entries |= !message.entries.is_empty();
                self.commit_notifier.sent(message.to, message.commit);
            }
        }

        let me = raft.id;
        let committed = raft.raft_log.committed;
        self.commit_notifier.observe(committed, has_entries, now);
        let followers = raft.prs().iter().map(|(id, _)| *id).filter(|id| *id != me);
        for follower in self.commit_notifier.take_due(followers, committed, now) {
            raft.send_append(follower);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn take_due(told: &mut CommitNotifier, committed: u64, now: Duration) -> Vec<u64> {
        told.take_due([2, 3].into_iter(), committed, now)
    }

    #[test]
    fn a_follower_is_told_at_once_if_its_client_waits() {
        let mut told = CommitNotifier::default();
        told.awaits(2, 10);
        assert_eq!(take_due(&mut told, 10, MS), [2]);
        assert_eq!(told.due(), Some(MS + DELAY_MAX));
        assert!(take_due(&mut told, 11, MS).is_empty());
        told.awaits(3, 12);
        assert_eq!(take_due(&mut told, 12, MS), [3]);
    }

    #[test]
    fn all_are_told_at_once_while_writes_are_rare() {
        let mut told = CommitNotifier::default();
        told.observe(10, false, MS);
        told.observe(10, true, 20 * MS);
        told.observe(11, false, 21 * MS);
        assert_eq!(take_due(&mut told, 11, 21 * MS), [2, 3]);

        told.observe(11, true, 21 * MS + DELAY_MAX / 2);
        told.observe(12, false, 22 * MS);
        assert!(take_due(&mut told, 12, 22 * MS).is_empty());
    }

    #[test]
    fn the_others_learn_it_from_the_next_entries_or_a_little_later() {
        let mut told = CommitNotifier::default();
        assert!(take_due(&mut told, 10, MS).is_empty());
        told.sent(2, 10);
        assert!(take_due(&mut told, 10, MS + DELAY_MAX / 2).is_empty());
        assert_eq!(take_due(&mut told, 10, MS + DELAY_MAX), [3]);
        assert_eq!(told.due(), None, "nobody has to be told");
        assert!(take_due(&mut told, 11, MS * 9).is_empty());
        assert_eq!(told.due(), Some(MS * 9 + DELAY_MAX), "counted again");
    }
}
