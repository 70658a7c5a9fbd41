//! The quorum of a cluster whose initial voters have not all joined.
//!
//! Raft knows only those that have, and a majority of them may be a minority of all: the others could serve as a second cluster,
//! or as etcd. So the leader confirms a read, and proposes a write, only after a majority of all has responded to a later
//! heartbeat. Raft's own quorum still admits a missing host.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tracing::{info, warn};

use super::Core;
use crate::cluster::MemberId;
use crate::cluster::quorum::majority;
use crate::consensus::message::{Forwarded, RaftMessage};
use crate::store::Store;

/// The leader's state while it needs more voters than Raft does.
#[derive(Default)]
pub(super) struct FullQuorum {
    /// Whether too few voters have been heard from recently.
    pub(super) is_lost: bool,
    /// Whether leases could not be renewed in this term. The next one gives each its full TTL.
    needs_new_term: bool,
    /// The voters that have responded to each pending query.
    responses: BTreeMap<Bytes, BTreeSet<MemberId>>,
    /// The writes that wait for a query, by the number of their batch.
    held: VecDeque<(u64, Vec<Forwarded>)>,
    last_batch: u64,
}

impl Core {
    /// Returns the majority of the voters and the missing ones; none if that is Raft's own quorum.
    pub(super) fn full_quorum_size(&self) -> Option<usize> {
        let voters = self.applier.configuration().voters.len();
        let missing = (self.applier).with_store(|store| store.missing_voters().count());
        Some(majority(voters + missing)).filter(|size| *size > majority(voters))
    }

    /// Returns whether a query could get enough responses.
    pub(super) fn may_reach_full_quorum(&self) -> bool {
        let voters = self.applier.configuration().voters.len();
        !self.full_quorum.is_lost && self.full_quorum_size().is_none_or(|size| size <= voters)
    }

    /// Returns whether this leader may let keys and leases expire: enough voters have responded since it leads.
    pub(super) fn may_expire(&self, now: Duration) -> bool {
        let has_responded = |size| {
            let liveness = self.liveness(now);
            let limit = liveness.led_for.min(liveness.silence_max);
            let heard = liveness.last_heard.iter().filter(|(id, silence)| {
                **id != liveness.leader && liveness.voters.contains(id) && **silence < limit
            });
            heard.count() + 1 >= size
        };
        !self.full_quorum.needs_new_term && self.full_quorum_size().is_none_or(has_responded)
    }

    /// Records whether this leader hears from enough voters.
    pub(super) fn watch_full_quorum(&mut self, now: Duration) {
        let size = self.full_quorum_size();
        let size = size.filter(|_| !self.applier.with_store(Store::is_forming));
        let is_lost = size.is_some_and(|size| {
            let liveness = self.liveness(now);
            let voters = liveness.voters.iter();
            voters.filter(|id| liveness.may_be_alive(**id)).count() < size
        });
        self.metrics.set_quorum_lost(is_lost, now);
        if is_lost {
            self.full_quorum.needs_new_term =
                (self.applier).with_store(|store| store.leases().count() > 0);
        } else if self.full_quorum.needs_new_term {
            // Repeated until it succeeds, which resets this state.
            self.transfer_leadership();
        }
        if std::mem::replace(&mut self.full_quorum.is_lost, is_lost) == is_lost {
            return;
        }
        if is_lost {
            warn!(
                needed = size,
                "no quorum, since initial members that have not joined count too: start another member"
            );
            let held = self.full_quorum.held.drain(..);
            let ids = held.flat_map(|(_, batch)| batch).map(|write| write.id);
            self.writes.mark_unsent(ids);
        } else {
            info!("the cluster has a quorum again");
        }
    }

    /// Holds writes until the next query is confirmed.
    pub(super) fn hold_writes(&mut self, batch: Vec<Forwarded>) {
        if !self.may_reach_full_quorum() {
            return self.writes.mark_unsent(batch.iter().map(|write| write.id));
        }
        let quorum = &mut self.full_quorum;
        quorum.last_batch += 1;
        quorum.held.push_back((quorum.last_batch, batch));
        let context = Bytes::copy_from_slice(&quorum.last_batch.to_be_bytes());
        self.reads.add_query(self.settings.member, context);
    }

    /// Queues the writes that were held up to the batch in `context`.
    pub(super) fn release_writes(&mut self, context: &[u8], now: Duration) {
        let last = context.try_into().map_or(0, u64::from_be_bytes);
        let held = &mut self.full_quorum.held;
        let count = held.partition_point(|(number, _)| *number <= last);
        let released = held.drain(..count).flat_map(|(_, batch)| batch).collect();
        self.queue_commands(released, now);
    }

    /// Hides the query in a response to a heartbeat from the raft crate, until enough voters have responded to it.
    pub(super) fn count_response(&mut self, from: MemberId, response: &mut RaftMessage) {
        let Some(size) = self.full_quorum_size() else {
            return;
        };
        let context = std::mem::take(&mut response.context);
        let is_voter = self.applier.configuration().voters.contains(&from.get());
        if !is_voter || response.term != self.term() {
            return;
        }
        let (queries, responses) = (
            &mut self.raft.raft.read_only,
            &mut self.full_quorum.responses,
        );
        responses.entry(context.clone()).or_default().insert(from);
        responses.retain(|context, _| queries.pending_read_index.contains_key(&context[..]));
        // The leader is one of them.
        if let Some(voters) = responses.get(&context).filter(|all| all.len() + 1 >= size) {
            for voter in voters {
                queries.recv_ack(voter.get(), &context);
            }
            response.context = context;
        }
    }
}
