//! Commit notifications from the leader to its followers.
//!
//! Each message with entries carries it. The leader waits a moment for the next one: to tell at once costs two messages for
//! each write and follower. Only a follower whose own clients wait for a response is told at once.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::eraftpb::MessageType;

use super::Core;

/// Maximum delay before a follower is notified of a commit, if no client of it waits for that and no further write
/// follows.
const DELAY_MAX: Duration = Duration::from_millis(1);

/// The commit index sent to each follower.
#[derive(Default)]
pub(super) struct CommitNotifier {
    /// By the member's id.
    followers: BTreeMap<u64, SentCommit>,
    /// The deadline for notifying the followers that lack the commit index.
    due: Option<Duration>,
}

#[derive(Clone, Copy, Default)]
struct SentCommit {
    /// The commit index in the last message to it.
    committed: u64,
    /// The last entry that one of its clients waits for.
    awaited: u64,
}

impl CommitNotifier {
    /// Records that a client of this follower waits until the entry `index` is applied there.
    pub(super) fn awaits(&mut self, follower: u64, index: u64) {
        let told = self.followers.entry(follower).or_default();
        told.awaited = told.awaited.max(index);
    }

    /// Returns when a follower must be told the commit index; none if all know it.
    pub(super) fn due(&self) -> Option<Duration> {
        self.due
    }

    /// Records the commit index in a message to this follower.
    fn sent(&mut self, follower: u64, committed: u64) {
        let told = self.followers.entry(follower).or_default();
        told.committed = told.committed.max(committed);
    }

    /// Returns the followers that must be sent this commit index now.
    fn take_due(
        &mut self,
        followers: impl Iterator<Item = u64>,
        committed: u64,
        now: Duration,
    ) -> Vec<u64> {
        let is_late = self.due.is_some_and(|due| now >= due);
        let mut due = Vec::new();
        let mut knows_all = true;
        for follower in followers {
            let told = self.followers.entry(follower).or_default();
            if told.committed >= committed {
                continue;
            }
            if is_late || told.awaited > told.committed {
                told.committed = committed;
                due.push(follower);
            } else {
                knows_all = false;
            }
        }
        self.due = if knows_all {
            None
        } else {
            self.due.or(Some(now + DELAY_MAX))
        };
        due
    }
}

impl Core {
    /// Tells the followers what is committed, as far as they have to know it now. A follower that cannot be sent entries at the
    /// moment learns it with the next heartbeat.
    pub(super) fn notify_commit(&mut self, now: Duration) {
        if !self.leads() {
            self.commit_notifier = CommitNotifier::default();
            return;
        }
        let raft = &mut self.raft.raft;
        for message in &raft.msgs {
            if message.get_msg_type() == MessageType::MsgAppend {
                self.commit_notifier.sent(message.to, message.commit);
            }
        }
        let (me, committed) = (raft.id, raft.raft_log.committed);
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
