//! Detects and recovers log entries that this member acknowledged and then lost, because its disk
//! was damaged or replaced by an older copy.
//!
//! The member notices the loss when a heartbeat or vote message carries a commit index beyond the
//! end of its log. The current leader then resends the missing entries.
//!
//! Until they arrive, the member neither campaigns nor votes for a candidate that also lacks
//! entries, because a leader with an incomplete log would lose acknowledged writes.

use std::time::Duration;

use raft::{Progress, ProgressState};
use tracing::{error, warn};

use oxetcd_base::cluster::MemberId;

use super::Core;
use crate::consensus::message::{Body, Message, RaftKind, RaftMessage};

/// The number of election timeouts for which a member stays out of elections after finding a partly
/// written record at the end of its log.
///
/// That record may have held committed entries. The delay lets peers report their commit index, so
/// that the member detects such a loss before it votes.
const ABSTENTION_TIMEOUTS: u32 = 3;

/// How long this member must be without a leader before it reports that its Raft log lacks
/// committed entries.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// The interval between repeated reports that this member's Raft log lacks committed entries.
const REPORT_EVERY: Duration = Duration::from_secs(60);

/// The state for detecting that committed entries are missing from this member's Raft log. It
/// tracks what the peers have reported as committed.
#[derive(Default)]
pub(super) struct KnownEntries {
    /// The term and index of the last entry known to be committed.
    ///
    /// A heartbeat gives only the entry's index. In that case, the term of this member's last log
    /// entry is stored as a lower bound.
    committed: (u64, u64),
    /// The time until which this member does not vote, after it found a torn WAL record at startup
    /// (see `ABSTENTION_TIMEOUTS`).
    abstains_until: Duration,
    /// The time of the next error message about missing Raft entries. The message is printed only
    /// while there is no leader.
    report_at: Option<Duration>,
}

impl Core {
    /// Delays this member's first vote, unless it is the only voter. Called when the WAL ends in a
    /// torn record.
    ///
    /// The torn record may have held committed entries. The delay lets peers report their commit
    /// index, so that this member detects the loss before it votes.
    pub(super) fn abstain_for_now(&mut self, now: Duration) {
        if self.applier.configuration().voters.len() > 1 {
            let wait = self.settings.election_timeout() * ABSTENTION_TIMEOUTS;
            self.known_entries.abstains_until = now + wait;
        }
    }

    /// Returns whether this member's Raft log has all entries that are known to be committed, which
    /// is required to start an election.
    pub(super) fn is_log_whole(&self) -> bool {
        // If the WAL ended in a partly written record at startup, committed entries could be lost.
        // In that case, return false until the peers have had time to report their commit index.
        self.last_entry() >= self.known_entries.committed && !self.abstains()
    }

    /// Logs an error periodically while there is no leader and this member lacks committed entries.
    ///
    /// The member keeps waiting for a leader that has the entries, because going on without them
    /// would lose acknowledged writes. An operator can accept the loss by restarting the member,
    /// which then forgets that entries are missing.
    pub(super) fn report_missing_entries(&mut self, now: Duration) {
        let (term, index) = self.known_entries.committed;
        if self.leader().is_some() || self.last_entry() >= (term, index) {
            self.known_entries.report_at = None;
            return;
        }

        let report_at = &mut self.known_entries.report_at;
        if now >= *report_at.get_or_insert(now + REPORT_AFTER) {
            *report_at = Some(now + REPORT_EVERY);
            let last = self.last_entry().1;
            error!(
                last,
                committed = index,
                "ALARM: this member elects no leader without entries that were committed: start the member that has them \
                 (if it is lost for good, restart this member to go on without them)"
            );
        }
    }

    fn abstains(&self) -> bool {
        self.ticked_until < self.known_entries.abstains_until
    }

    /// Returns the term and index of the last entry in this member's Raft log, committed or not.
    pub(super) fn last_entry(&self) -> (u64, u64) {
        let log = &self.raft.raft.raft_log;
        (log.last_term(), log.last_index())
    }

    /// Checks a message for signs that this member or the sender has lost log entries. Returns
    /// whether to pass the message to the raft crate.
    pub(super) fn check_for_losses(&mut self, from: MemberId, message: &mut RaftMessage) -> bool {
        match message.kind {
            RaftKind::Heartbeat => {
                // A member that may have lost log entries does not vote for a while after startup.
                // End that wait now, because the heartbeat's commit index shows whether entries are
                // missing.
                self.known_entries.abstains_until = Duration::ZERO;
                self.report_lost_entries(from, message);
            }
            RaftKind::AppendResponse => return self.check_rejection(from, message),
            RaftKind::Vote | RaftKind::PreVote => {
                self.learn_commit(message);
                let known = self.known_entries.committed;
                return (message.log_term, message.index) >= known && !self.abstains();
            }
            RaftKind::VoteResponse | RaftKind::PreVoteResponse => self.learn_commit(message),
            RaftKind::Append
            | RaftKind::Snapshot
            | RaftKind::HeartbeatResponse
            | RaftKind::TransferLeader
            | RaftKind::TimeoutNow
            | RaftKind::ReadIndex
            | RaftKind::ReadIndexResponse => {}
        }
        true
    }

    fn learn_commit(&mut self, message: &RaftMessage) {
        let committed = (message.commit_term, message.commit);
        self.known_entries.committed = self.known_entries.committed.max(committed);
    }

    /// Asks the leader to resend entries if `heartbeat` shows that this member has lost some.
    fn report_lost_entries(&mut self, from: MemberId, heartbeat: &mut RaftMessage) {
        let (last_term, last) = self.last_entry();
        // A heartbeat's commit index never exceeds what this member has acknowledged. If the local
        // log ends before that index, entries were lost.
        let acknowledged = heartbeat.commit;
        if heartbeat.term < self.term() || acknowledged <= last {
            return;
        }

        // The heartbeat does not give the lost entry's term, so use the last local entry's term as
        // a lower bound.
        let lost = (last_term, acknowledged);
        if self.known_entries.committed < lost {
            self.known_entries.committed = lost;
            error!(
                first = last + 1,
                last = acknowledged,
                "entries that this member had acknowledged are missing from its log: the disk is damaged, or the data \
                 directory is an older copy. They are requested from the leader"
            );
        }

        // Replace the heartbeat's commit index with this member's own. The raft crate panics on a
        // commit index that is beyond the end of the local log.
        heartbeat.commit = self.raft.raft.raft_log.committed;
        if heartbeat.term == self.term() {
            let rejection = RaftMessage {
                kind: RaftKind::AppendResponse,
                index: acknowledged,
                reject: true,
                reject_hint: last,
                clock: None,
                ..heartbeat.clone()
            };
            self.outgoing.push(Message {
                from: self.settings.member,
                to: from,
                body: Body::Raft(rejection),
            });
        }
    }

    /// Makes the leader resend entries if `response` shows that the follower has lost some that it
    /// had acknowledged. Returns whether to pass `response` on to the raft crate.
    fn check_rejection(&mut self, from: MemberId, response: &RaftMessage) -> bool {
        let is_current = response.reject && response.term == self.term() && self.leads();

        if !is_current {
            return true;
        }

        let committed = self.raft.raft.raft_log.committed;
        let Some(progress) = self.raft.raft.mut_prs().get_mut(from.get()) else {
            return true;
        };

        match Rejection::of(response, progress, committed) {
            // The follower has since acknowledged these entries, so avoid a needless resend.
            Rejection::Late => false,
            Rejection::Plain => true,
            Rejection::Lost => {
                warn!(
                    member = %from,
                    first = response.reject_hint + 1,
                    "a member lost entries that it had acknowledged: they are sent again"
                );
                progress.become_probe();
                progress.matched = 0;
                // Set `next_idx` to just after the rejected index. With any other value, the raft
                // crate would ignore this rejection as stale.
                progress.next_idx = response.index + 1;
                true
            }
        }
    }
}

/// The reason why a follower rejected an append from the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rejection {
    /// An ordinary mismatch: the follower lacks the entry that precedes the append.
    Plain,
    /// The follower no longer has entries that it had acknowledged.
    Lost,
    /// The follower has since acknowledged the entries that it rejected. The leader drops this
    /// stale rejection, so that the raft crate does not resend the entries.
    Late,
}

impl Rejection {
    fn of(response: &RaftMessage, progress: &Progress, committed: u64) -> Self {
        if response.request_snapshot != 0 || progress.state == ProgressState::Snapshot {
            return Self::Plain;
        }

        let index = response.index;
        let matched = progress.matched;
        if response.reject_hint < matched && index >= matched.min(committed) {
            Self::Lost
        } else if index <= matched {
            Self::Late
        } else {
            Self::Plain
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn rejection(index: u64, reject_hint: u64) -> RaftMessage {
        RaftMessage {
            kind: RaftKind::AppendResponse,
            term: 5,
            log_term: 0,
            index,
            entries: Vec::new(),
            commit: 0,
            commit_term: 0,
            reject: true,
            reject_hint,
            request_snapshot: 0,
            context: Bytes::new(),
            snapshot: None,
            clock: None,
        }
    }

    /// Version 0.7 of the raft crate forgets in some cases what a follower has.
    #[test]
    fn no_rejection_makes_the_leader_send_what_the_follower_has() {
        let mut late = 0;
        for matched in 0..5 {
            for next in matched + 1..7 {
                for (index, hint) in
                    (0..7).flat_map(|index| (0..=index).map(move |hint| (index, hint)))
                {
                    let mut progress = Progress::new(next, 10);
                    progress.matched = matched;
                    let found = Rejection::of(&rejection(index, hint), &progress, matched);
                    progress.maybe_decr_to(index, hint, 0);
                    if progress.next_idx <= matched {
                        assert_ne!(found, Rejection::Plain, "{index} {hint} {matched} {next}");
                        late += u64::from(found == Rejection::Late);
                    }
                }
            }
        }
        assert!(late > 0, "the raft crate no longer needs this");
    }
}
