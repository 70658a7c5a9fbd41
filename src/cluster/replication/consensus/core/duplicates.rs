//! Keeps retries of forwarded writes out of the Raft log. The store would skip the duplicates
//! anyway, but replicating them would add load to a cluster that is already slow.

use std::collections::BTreeSet;

use raft::GetEntriesContext;
use raft::eraftpb::EntryType;

use oxetcd_base::cluster::MemberId;
use oxetcd_store::{CommandId, codec};

use super::Core;
use crate::consensus::message::Forwarded;
use crate::consensus::response::Refused;

impl Core {
    /// Removes duplicates from the `commands` that a follower has forwarded. A command is a
    /// duplicate if this leader has already queued, appended or applied it.
    pub(super) fn drop_duplicates(&mut self, from: MemberId, commands: &mut Vec<Forwarded>) {
        let sequences = || commands.iter().map(|command| command.id.sequence);
        let known = self.last_forwarded.get(&from).copied();
        let mut last = sequences().max().max(known);

        // Search the log only in the two cases in which a duplicate is possible:
        //
        // - This is the follower's first batch in this term. An earlier leader may have appended
        //   the same commands.
        // - The batch has a sequence number at or below the highest that this follower has sent
        //   before.
        if known.is_none() || sequences().min() <= known {
            let unapplied = self.find_unapplied(from);
            last = last.max(unapplied.last().copied());
            self.applier.with_store(|store| {
                commands.retain(|command| {
                    !unapplied.contains(&command.id.sequence) && !store.has_applied(command.id)
                });
            });
        }

        self.last_forwarded.extend(last.map(|last| (from, last)));
    }

    /// Removes from `retries` the writes that the store has already applied, and fails them with
    /// `Refused::Unanswered`.
    ///
    /// This happens if a write reached this member as part of a snapshot. The member then never
    /// executed the write, and has no result to return.
    pub(super) fn refuse_skipped(&mut self, retries: &mut Vec<Forwarded>) {
        self.applier.with_store(|store| {
            for skipped in retries.extract_if(.., |retry| store.has_applied(retry.id)) {
                if let Some(responder) = self.writes.take(skipped.id) {
                    responder.refuse(Refused::Unanswered);
                }
            }
        });
    }

    /// Returns the sequence numbers of a member's commands that are queued or in the log, and not applied yet.
    fn find_unapplied(&self, member: MemberId) -> BTreeSet<u64> {
        let log = &self.raft.raft.raft_log;
        let first = self.applied_index() + 1;
        let entries = log.entries(first, None, GetEntriesContext::empty(false));
        let normal = (entries.iter().flatten())
            .filter(|entry| entry.get_entry_type() == EntryType::EntryNormal);

        let queued = self.proposals.iter().filter_map(|(id, _)| *id);
        let ids = queued.chain(normal.filter_map(|entry| codec::id_of(&entry.data)));
        ids.filter(|id: &CommandId| id.member == member)
            .map(|id| id.sequence)
            .collect()
    }
}
