//! Prevents split brain while some of a cluster's initial voters have not joined.
//!
//! Raft counts only the voters that have joined, so its quorum may be a minority of the initial
//! voters. The missing voters could be serving as a second cluster, or still be running etcd.
//!
//! Each read or write therefore waits for the *full quorum*: a majority of all initial voters must
//! answer a heartbeat sent after the request arrived. Admitting a missing host needs only Raft's
//! own quorum.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tracing::{info, warn};

use super::Core;
use crate::cluster::MemberId;
use crate::cluster::quorum::majority;
use crate::consensus::message::{Forwarded, RaftMessage};
use crate::store::Store;

/// The leader's state while some of the cluster's initial voters have not joined. Raft does not
/// count those voters, so requests may need a larger quorum than Raft's own.
#[derive(Default)]
pub(super) struct FullQuorum {
    /// Whether the leader has recently heard from too few voters to reach this larger quorum.
    pub(super) is_lost: bool,
    /// Whether to force a new term, which resets each lease to its full TTL. Set when a lost quorum
    /// has kept clients from renewing their leases.
    needs_new_term: bool,
    /// The voters that have responded to each pending read-index query, keyed by the context bytes
    /// that identify the query.
    responses: BTreeMap<Bytes, BTreeSet<MemberId>>,
    /// The batches of writes that are delayed until a read-index query confirms the quorum. Each
    /// batch's sequence number is the context of its query.
    held: VecDeque<(u64, Vec<Forwarded>)>,
    last_batch: u64,
}

impl Core {
    /// Returns the size of a majority of all voters, including initial voters that have not joined.
    /// Returns `None` if Raft's own quorum is just as large.
    pub(super) fn full_quorum_size(&self) -> Option<usize> {
        let voters = self.applier.configuration().voters.len();
        let missing = (self.applier).with_store(|store| store.missing_voters().count());
        Some(majority(voters + missing)).filter(|size| *size > majority(voters))
    }

    /// Returns whether enough voters exist and respond to confirm a read-index query.
    pub(super) fn may_reach_full_quorum(&self) -> bool {
        let voters = self.applier.configuration().voters.len();
        !self.full_quorum.is_lost && self.full_quorum_size().is_none_or(|size| size <= voters)
    }

    /// Returns whether keys and leases may expire. If some initial voters have not joined, this
    /// leader needs recent responses from a majority of all voters, counting the missing voters in
    /// the total.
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

    /// Updates whether this leader is in contact with a majority of all voters, including initial
    /// voters that have not joined.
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
            // Clients could not renew leases while the quorum was lost. Transfer leadership,
            // because a new term restarts the leases' TTLs. Each tick retries until the transfer
            // succeeds and clears `needs_new_term`.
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

    /// Holds writes back until the next read-index query confirms the quorum.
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

    /// Queues for proposal the writes that were waiting for a quorum check. `context` encodes the
    /// number of the last batch that the check covers.
    pub(super) fn release_writes(&mut self, context: &[u8], now: Duration) {
        let last = context.try_into().map_or(0, u64::from_be_bytes);
        let held = &mut self.full_quorum.held;
        let count = held.partition_point(|(number, _)| *number <= last);
        let released = held.drain(..count).flat_map(|(_, batch)| batch).collect();
        self.queue_commands(released, now);
    }

    /// Counts a heartbeat response towards a pending read. Until `full_quorum_size` voters have
    /// responded, strips the response's read-index context, so that the raft crate cannot confirm
    /// the read with its smaller quorum.
    pub(super) fn count_response(&mut self, from: MemberId, response: &mut RaftMessage) {
        let Some(size) = self.full_quorum_size() else {
            return;
        };

        let context = std::mem::take(&mut response.context);
        let is_voter = self.applier.configuration().voters.contains(&from.get());
        if !is_voter || response.term != self.term() {
            return;
        }

        let queries = &mut self.raft.raft.read_only;
        let responses = &mut self.full_quorum.responses;
        responses.entry(context.clone()).or_default().insert(from);
        responses.retain(|context, _| queries.pending_read_index.contains_key(&context[..]));

        // Add one for the leader, which does not respond to itself.
        if let Some(voters) = responses
            .get(&context)
            .filter(|voters| voters.len() + 1 >= size)
        {
            for voter in voters {
                queries.recv_ack(voter.get(), &context);
            }
            response.context = context;
        }
    }
}
