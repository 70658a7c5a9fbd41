//! Sends and answers Raft read-index queries. A query returns the commit index that a member must
//! apply before it serves a linearizable read.

use std::time::Duration;

use bytes::Bytes;
use raft::ReadState;

use oxetcd_base::cluster::MemberId;

use super::Core;
use crate::consensus::applied_state::DiskStatus;
use crate::consensus::message::{Body, Message, RaftMessage};
use crate::consensus::response::Refused;

impl Core {
    /// Starts a read-index query if one is due.
    pub(super) fn query_commit(&mut self, now: Duration) {
        let term = self.term();
        if self.query_due_at().is_some()
            && let Some(leader) = self.leader()
            && let Some(context) = self.reads.start_query(term, now)
        {
            if self.leads() {
                self.ask_for_confirmation(&context);
            } else {
                self.send_raft(leader, RaftMessage::read_index(term, context));
            }
        }
    }

    /// Returns when the next read-index query is due, or `None` if no query is needed or none could succeed now.
    pub(super) fn query_due_at(&self) -> Option<Duration> {
        let due = self.reads.query_due_at(self.term())?;
        let can_query = if self.leads() {
            self.knows_commit() && self.may_reach_full_quorum()
        } else {
            self.leader().is_some() && self.is_term_on_disk()
        };
        can_query.then_some(due)
    }

    /// Refuses the reads and lease queries that have timed out. While writes are arriving, also
    /// schedules a measurement of the round-trip time to a quorum.
    pub(super) fn tick_reads(&mut self, now: Duration) {
        let reason = match (self.leader(), self.raft_status.disk) {
            (None, _) => Refused::NoLeader,
            (Some(_), DiskStatus::Stalled) => Refused::DiskStalled,
            (Some(_), DiskStatus::Working | DiskStatus::Full) => Refused::Unanswered,
        };
        self.lease_queries.tick(now, reason);
        let expired = self.reads.expire(now, reason);
        match self.leader() {
            Some(_) => self.metrics.slow_reads.add(expired),
            None => self.metrics.leaderless_reads.add(expired),
        }

        // While writes are arriving, request a read-index query just to measure the round-trip
        // time. The leader uses that time to decide how long to delay writes for batching.
        if self
            .pipeline
            .is_active_since(now.saturating_sub(self.settings.heartbeat))
        {
            self.reads.probe();
        }
    }

    /// Handles a follower's read-index query on the leader. Responds once a quorum is known to
    /// still accept this leader.
    pub(super) fn take_query(&mut self, from: MemberId, message: &mut RaftMessage) {
        // Drop a query meant for another leader or term. The sender retries once it knows the new leader.
        if !self.leads() || message.term != self.term() {
            return;
        }

        if let Some(entry) = message.entries.pop() {
            if self.is_confirmed_by(from, message.term) {
                self.respond_to_query(from, self.raft.raft.raft_log.committed, entry.data)
            } else {
                self.reads.add_query(from, entry.data)
            }
        }
    }

    /// Handles the response to a read-index query, and unblocks whatever waited for it:
    ///
    /// - This member's reads.
    /// - The writes that `hold_writes` delayed until enough voters were known to be reachable.
    /// - The read-index queries that followers have sent to this member.
    pub(super) fn confirm_query(&mut self, state: &ReadState, now: Duration) {
        let requesters = self
            .reads
            .confirm(&state.request_ctx, state.index, self.term(), now);
        for (to, context) in requesters {
            if to == self.settings.member {
                self.release_writes(&context, now);
            } else {
                self.respond_to_query(to, state.index, context);
            }
        }
    }

    fn respond_to_query(&mut self, to: MemberId, index: u64, context: Bytes) {
        self.commit_notifier.awaits(to.get(), index);
        let response = RaftMessage::read_index_response(self.term(), index, context);
        self.send_raft(to, response);
    }

    /// Returns whether this leader has committed an entry of its own term. Until it has, its commit
    /// index may be out of date.
    fn knows_commit(&self) -> bool {
        self.raft.raft.commit_to_current_term()
    }

    /// Returns whether the current term is on disk. Messages must not carry the term before then,
    /// because this member would forget the term in a crash.
    pub(super) fn is_term_on_disk(&self) -> bool {
        self.hard_state.term == self.term() && !self.pending_readies.has_vote()
    }

    /// Returns whether a query that `follower` has sent in `term` confirms this leader without a round
    /// of heartbeats. If the two form a majority, a newer leader would need a vote from one of them,
    /// and the query shows that the follower was still in this term.
    pub(super) fn is_confirmed_by(&self, follower: MemberId, term: u64) -> bool {
        follower != self.settings.member
            && term == self.term()
            && self.knows_commit()
            && self.is_majority_with(follower)
    }

    fn is_majority_with(&self, other: MemberId) -> bool {
        let configuration = self.applier.configuration();
        let voters = &configuration.voters;
        let both = [self.settings.member, other];
        configuration.voters_outgoing.is_empty()
            && self.full_quorum_size().is_none()
            && voters.len() < 2 * both.len()
            && both.iter().all(|id| voters.contains(&id.get()))
    }

    fn send_raft(&mut self, to: MemberId, message: RaftMessage) {
        let from = self.settings.member;
        let body = Body::Raft(message);
        self.outgoing.push(Message { from, to, body });
    }
}
