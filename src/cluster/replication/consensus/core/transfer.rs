//! Chooses the best successor among the voters, and transfers leadership to it.

use raft::{Progress, ProgressState};

use oxetcd_base::cluster::MemberId;

use super::Core;

impl Core {
    /// Transfers leadership to the reachable voter whose log is most complete, if this member leads.
    pub fn transfer_leadership(&mut self) {
        self.transfer_leadership_beyond(0);
    }

    /// Tries to make `member` the leader. A leader can transfer to any reachable voter. A follower can request leadership
    /// only for itself.
    pub(super) fn request_leader(&mut self, member: MemberId) {
        if self.leads() {
            self.transfer_leadership_if(|id, _| id == member.get());
        } else if member == self.settings.member && self.may_campaign() {
            self.raft.transfer_leader(member.get());
        }
    }

    /// Transfers leadership to a voter that has replicated the log beyond `index`. If `index` is 0,
    /// any voter qualifies.
    pub(super) fn transfer_leadership_beyond(&mut self, index: u64) {
        self.transfer_leadership_if(|_, progress| index == 0 || progress.matched > index);
    }

    /// Transfers leadership to a voter for which `is_suitable` holds. Returns whether a transfer is in progress.
    pub(super) fn transfer_leadership_if(
        &mut self,
        is_suitable: impl Fn(u64, &Progress) -> bool,
    ) -> bool {
        if !self.leads() || self.raft.raft.lead_transferee.is_some() {
            return self.leads();
        }

        let timeout = self.settings.election_timeout();
        let voters = self.applier.configuration().voters.iter();
        let ranked = voters.filter_map(|&id| {
            let member = MemberId::new(id).filter(|id| *id != self.settings.member)?;
            // Judge reachability by the time of the voter's last message. The raft crate's
            // `recent_active` flag is unsuitable, because it is cleared once per election timeout.
            let heard = self.peer_activity.heard_within(member, timeout)?;
            let progress = self.raft.raft.prs().get(id)?;
            let is_replicating = progress.state == ProgressState::Replicate;
            is_suitable(id, progress).then_some((is_replicating, progress.matched, heard, id))
        });

        let best = ranked.max();
        if let Some((.., id)) = best {
            self.raft.transfer_leader(id);
        }
        best.is_some()
    }
}
