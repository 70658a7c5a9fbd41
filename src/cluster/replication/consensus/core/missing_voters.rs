//! Prevents split brain while some of a cluster's initial voters have not joined.
//!
//! Raft counts only the voters that have joined, so its quorum may be a minority of the initial
//! voters. The missing voters could be serving as a second cluster, or still be running etcd during
//! a migration.
//!
//! Each read or write therefore waits for the *full quorum*: a majority of all initial voters must
//! answer a heartbeat sent after the request arrived. Admitting a missing voter is exempt, and
//! needs only Raft's own quorum.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tracing::{info, warn};

use oxetcd_base::cluster::MemberId;
use oxetcd_base::cluster::quorum::majority;
use oxetcd_store::Store;

use super::Core;
use crate::consensus::message::{Forwarded, RaftMessage};

/// The leader's state for preventing split brain while some of the configured initial voters have
/// not joined.
///
/// The missing voters could have formed a separate cluster. The leader therefore serves requests
/// only with a majority of all voters, joined or not.
#[derive(Default)]
pub(super) struct FullQuorum {
    /// Whether the leader must stop serving reads and writes because it cannot reach a majority of
    /// all voters. The count includes the cluster's initial voters that have not joined yet.
    pub(super) is_lost: bool,
    /// Whether v3 leases must be reset to their full TTL, because clients could not renew them
    /// while the quorum was lost. The leader resets them by forcing a new Raft term.
    needs_new_term: bool,
    /// The voters that have responded to each pending read-index query, keyed by the context bytes
    /// that identify the query.
    responses: BTreeMap<Bytes, BTreeSet<MemberId>>,
    /// The batches of writes that wait for a read-index query to confirm the quorum. The `u64` is
    /// the batch's sequence number, and also the ID of its query.
    held: VecDeque<(u64, Vec<Forwarded>)>,
    last_batch: u64,
}

impl Core {
    /// Returns how many voters form a majority when the initial voters that have not joined yet are
    /// counted too. Returns `None` if that number equals Raft's own quorum.
    ///
    /// For example, if 3 of 5 initial voters have joined, Raft needs 2 and this returns 3.
    pub(super) fn full_quorum_size(&self) -> Option<usize> {
        let voters = self.applier.configuration().voters.len();
        let missing = (self.applier).with_store(|store| store.missing_voters().count());
        Some(majority(voters + missing)).filter(|size| *size > majority(voters))
    }

    /// Returns whether a majority of all voters is reachable, as far as this member knows. Initial
    /// voters that have not joined yet count as unreachable.
    pub(super) fn may_reach_full_quorum(&self) -> bool {
        let voters = self.applier.configuration().voters.len();
        !self.full_quorum.is_lost && self.full_quorum_size().is_none_or(|size| size <= voters)
    }

    /// Returns whether this leader is allowed to expire keys and leases.
    pub(super) fn may_expire(&self, now: Duration) -> bool {
        // Require recent responses from a majority of all voters, including the initial voters that
        // have not joined yet. This prevents split brain if those voters have formed a separate
        // cluster.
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

    /// Rechecks whether this leader can reach a majority of all voters, and records the result.
    /// Initial voters that have not joined yet count towards the total.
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
            // Enough voters are reachable again, but clients could not renew their leases during
            // the outage. Transfer leadership, because a new Raft term resets each lease to its
            // full TTL. This repeats on every tick until the transfer succeeds.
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

    /// Delays the writes in `batch` until a majority of all voters confirms this leader in a
    /// read-index query.
    ///
    /// The total includes the cluster's initial voters that have not joined yet, because they could
    /// be running as a second cluster.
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

    /// Queues the writes that `hold_writes` delayed, now that the quorum is confirmed. `context`
    /// holds the sequence number of the last batch to release.
    pub(super) fn release_writes(&mut self, context: &[u8], now: Duration) {
        let last = context.try_into().map_or(0, u64::from_be_bytes);
        let held = &mut self.full_quorum.held;
        let count = held.partition_point(|(number, _)| *number <= last);
        let released = held.drain(..count).flat_map(|(_, batch)| batch).collect();
        self.queue_commands(released, now);
    }

    /// Counts a heartbeat response towards the quorum for a pending read.
    ///
    /// The read needs a majority of all voters, including the initial voters that have not joined
    /// yet. Does nothing if Raft's own quorum is already that large.
    pub(super) fn count_response(&mut self, from: MemberId, response: &mut RaftMessage) {
        let Some(size) = self.full_quorum_size() else {
            return;
        };

        // Hide the read's ID from the raft crate until enough voters have responded. The crate
        // would otherwise confirm the read with its smaller quorum.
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
