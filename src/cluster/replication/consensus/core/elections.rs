//! Election timing: converts elapsed time to ticks of the raft crate, and avoids split votes.
//!
//! A tick is much shorter than the heartbeat interval, but the member does not wake up for each
//! tick. It runs all elapsed ticks at its next wakeup.

use std::time::Duration;

use raft::{INVALID_ID, StateRole};

use oxetcd_base::cluster::MemberId;

use super::Core;
use crate::consensus::message::{RaftKind, RaftMessage};
use crate::consensus::settings::HEARTBEAT_TICKS;

/// The shortest election timeout after the leader has refused a connection. It covers one heartbeat that comes late.
const REFUSED_TIMEOUT_TICKS: usize = 2 * HEARTBEAT_TICKS as usize;

impl Core {
    /// Campaigns at once if this member is the only voter: waiting for an election timeout is not necessary.
    pub fn campaign_if_alone(&mut self) {
        if self.applier.configuration().voters == [self.settings.member.get()] {
            // Ignore the error. `campaign` fails if committed entries have yet to be applied, and
            // the member then campaigns after the election timeout instead.
            let _ = self.raft.campaign();
        }
    }

    /// Advances the raft crate's logical clock. A leader advances it by one heartbeat interval, and
    /// any other member by the elapsed time.
    pub(super) fn tick_raft(&mut self, now: Duration) {
        if !self.leads() {
            return self.pass_time(now);
        }

        self.ticked_until = now;
        for _ in 0..HEARTBEAT_TICKS {
            // Check on every tick, because a tick can make the leader step down.
            if self.leads() {
                self.raft.tick();
            }
        }
    }

    /// Runs the Raft ticks that are due, unless this member is the leader. Starts an election if
    /// the election timeout has expired.
    pub(crate) fn pass_time(&mut self, now: Duration) {
        let tick = self.settings.raft_tick();
        // Run at most 1.5 heartbeat intervals of overdue ticks. A process that was paused would
        // otherwise start an election before reading the leader's queued messages.
        let earliest = now.saturating_sub(self.settings.heartbeat * 3 / 2);
        self.ticked_until = self.ticked_until.max(earliest);

        // Check this once, outside the loop, because ticks cannot change the result.
        let may_campaign = self.may_campaign();
        while !self.leads() && self.ticked_until + tick <= now {
            self.ticked_until += tick;
            let has_campaigned = if may_campaign {
                self.raft.tick()
            } else {
                self.tick_without_campaign()
            };
            if has_campaigned && self.raft.raft.state == StateRole::PreCandidate {
                // Pick a new random election timeout. The raft crate would reuse the old timeout,
                // so two members that campaigned at the same time would do so again.
                self.raft.raft.reset_randomized_election_timeout();
            }
        }
    }

    /// Advances the election timer of a member that is not allowed to campaign. Always returns
    /// false, meaning that no election started.
    ///
    /// The timer must still run so that this member can vote. The raft crate ignores vote requests
    /// until the timer shows that the old leader has timed out.
    fn tick_without_campaign(&mut self) -> bool {
        let raft = &mut self.raft.raft;
        raft.election_elapsed = (raft.election_elapsed + 1).min(raft.election_timeout());
        if raft.election_elapsed == raft.election_timeout() && raft.leader_id != INVALID_ID {
            raft.become_follower(raft.term, INVALID_ID);
        }
        false
    }

    /// Advances the election timer to `now`. Call this before handling a Raft message of type
    /// `kind`.
    pub(super) fn pass_time_before(&mut self, kind: RaftKind, now: Duration) {
        let is_from_leader = matches!(
            kind,
            RaftKind::Append | RaftKind::Heartbeat | RaftKind::Snapshot
        );
        if is_from_leader {
            // Discard the Raft ticks that are due, because a message from the leader restarts the
            // election timeout anyway.
            self.ticked_until = now;
        } else {
            self.pass_time(now);
        }
    }

    /// Records that the host of `member` has refused a connection. If that is the leader, its process has
    /// probably ended, so this shortens the election timeout.
    ///
    /// The timeout keeps its random part, and the leader's next message restores it in full.
    pub fn record_refusal(&mut self, member: MemberId) {
        self.forget_confirmer(member);
        if self.leads() || self.leader() != Some(member) {
            return;
        }

        let raft = &mut self.raft.raft;
        let skipped = raft
            .election_timeout()
            .saturating_sub(REFUSED_TIMEOUT_TICKS);
        raft.election_elapsed = raft.election_elapsed.max(skipped);
    }

    /// Returns whether to pass a vote request to the raft crate. Returns false only if the request
    /// could cause a split vote.
    pub(super) fn may_see_vote_request(&mut self, from: MemberId, message: &RaftMessage) -> bool {
        let local_last = self.last_entry();
        let raft = &mut self.raft.raft;
        // Two members that campaign at once with equally recent logs could split the vote.
        let is_tie = message.kind == RaftKind::PreVote
            && raft.state == StateRole::PreCandidate
            && (message.log_term, message.index) == local_last;

        // The higher id wins a tie. If that is the sender, abandon this member's campaign.
        if is_tie && from > self.settings.member {
            raft.become_follower(raft.term, INVALID_ID);
            return true;
        }

        // If this member won the tie, ignore the vote request, but only for the first half of the
        // election timeout. The sender can thus still be elected if this member's campaign stalls.
        !is_tie || raft.election_elapsed > self.settings.election_ticks / 2
    }

    /// Returns the time at which the next scheduled action is due, not counting the regular tick.
    ///
    /// The action is to start an election, or to send delayed entries, a read-index query or a
    /// commit notification.
    pub fn due_at(&self) -> Option<Duration> {
        let due = [
            self.campaigns_at(),
            self.proposals_wait_until(),
            self.query_due_at(),
            self.commit_notifier.due(),
        ];
        due.into_iter().flatten().min()
    }

    /// Returns the time at which this member will start an election, or `None` if it leads or may not campaign.
    fn campaigns_at(&self) -> Option<Duration> {
        let raft = &self.raft.raft;
        if self.leads() || !raft.promotable() || !self.may_campaign() {
            return None;
        }

        let ticks = raft
            .randomized_election_timeout()
            .saturating_sub(raft.election_elapsed);
        let ticks = u32::try_from(ticks).unwrap_or(u32::MAX).max(1);
        Some(self.ticked_until + self.settings.raft_tick().saturating_mul(ticks))
    }
}
