//! Chooses the followers that the leader asks to confirm a read.
//!
//! A quorum is enough, so the leader asks only the followers that answered first last time. If one
//! of them has failed, a heartbeat carries the query to all, and the choice changes.

use oxetcd_base::cluster::MemberId;
use oxetcd_base::cluster::quorum::majority;

use super::Core;

impl Core {
    /// Starts a round of heartbeats that confirms this leader for the read-index query `context`.
    pub(super) fn ask_for_confirmation(&mut self, context: &[u8]) {
        let earlier_messages = self.raft.raft.msgs.len();
        let chosen = self.choose_confirmers();
        self.raft.read_index(context.to_vec());

        if let Some(chosen) = chosen {
            let messages = &mut self.raft.raft.msgs;
            let spared = messages.extract_if(earlier_messages.., |sent| !chosen.contains(&sent.to));
            spared.for_each(drop);
        }
    }

    /// Records a follower's response to a heartbeat, if it has come in time to count for the query `context`.
    pub(super) fn record_confirmer(&mut self, follower: MemberId, context: &[u8]) {
        let pending = &self.raft.raft.read_only.pending_read_index;
        if pending.contains_key(context) {
            self.confirmers.retain(|id| *id != follower.get());
            self.confirmers.push_front(follower.get());
        }
    }

    /// Stops relying on a follower that cannot be reached, and sends its pending query to all.
    pub(super) fn forget_confirmer(&mut self, follower: MemberId) {
        let Some(place) = self.confirmers.iter().position(|id| *id == follower.get()) else {
            return;
        };
        self.confirmers.remove(place);
        if self.raft.raft.pending_read_count() > 0 {
            self.raft.ping();
        }
    }

    /// Returns the followers that complete a quorum, or `None` if all must be asked.
    fn choose_confirmers(&mut self) -> Option<Vec<u64>> {
        let configuration = self.applier.configuration();
        (self.confirmers).retain(|id| configuration.voters.contains(id));
        let needed = majority(configuration.voters.len()) - 1;

        // An unanswered query may mean that a chosen follower has failed.
        let is_settled = self.raft.raft.pending_read_count() == 0
            && configuration.voters_outgoing.is_empty()
            && self.full_quorum_size().is_none();
        let chosen = Vec::from_iter(self.confirmers.iter().copied().take(needed));
        (is_settled && chosen.len() == needed).then_some(chosen)
    }
}
