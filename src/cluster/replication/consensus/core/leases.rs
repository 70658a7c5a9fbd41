//! Routes queries about leases to the leader, which answers them from its [`LeaseKeeper`] once a
//! quorum has confirmed its leadership. The keeper's module explains why that is safe.

use std::time::Duration;

use tokio::sync::oneshot::{self, error::TryRecvError};

use oxetcd_base::access::Principal;
use oxetcd_base::cluster::MemberId;
use oxetcd_store::Store;
use oxetcd_store::mvcc::{self, LeaseKeeper};

use super::Core;
use crate::consensus::message::{
    Body, LeaseMessage, LeaseQuery, LeaseRequest, LeaseResponse, Message,
};
use crate::consensus::response::Refused;

/// The maximum number of queries in one message, which keeps the message far below the size limit of a frame.
const QUERIES_MAX: usize = 64;

/// A member's queries, which wait on the leader for the quorum's confirmation.
pub(super) struct UnconfirmedQueries {
    from: MemberId,
    queries: Vec<LeaseQuery>,
    /// A linearizable read that began when the queries arrived.
    barrier: oneshot::Receiver<Result<(), Refused>>,
}

impl Core {
    /// Sends this member's unsent queries to the leader, if there is one.
    pub(super) fn send_lease_queries(&mut self, now: Duration) {
        let Some(leader) = self.leader() else {
            return;
        };
        if !self.is_term_on_disk() {
            return;
        }

        loop {
            let queries = self.lease_queries.take_unsent(QUERIES_MAX, now);
            if queries.is_empty() {
                return;
            }
            let message = LeaseMessage::Queries(self.term(), queries);
            self.send_lease_message(leader, message, now);
        }
    }

    pub(super) fn take_lease_message(
        &mut self,
        from: MemberId,
        message: LeaseMessage,
        now: Duration,
    ) {
        match message {
            // Drop the queries, because this member does not lead. The sender retries with the new leader.
            LeaseMessage::Queries(..) if !self.leads() => {}
            LeaseMessage::Queries(term, queries) => {
                let is_applied = self.applied_index() >= self.raft.raft.raft_log.committed;
                if is_applied && self.is_confirmed_by(from, term) {
                    let responses = self.execute_lease_queries(&queries, now);
                    self.send_lease_message(from, LeaseMessage::Responses(responses), now);
                } else {
                    self.await_confirmation(from, queries, now);
                }
            }
            LeaseMessage::Responses(responses) => self.lease_queries.complete(responses),
        }
    }

    /// Responds to the queries that a quorum has confirmed. Call this after releasing the reads.
    pub(super) fn respond_to_lease_queries(&mut self, now: Duration) {
        while let Some(mut waiting) = self.unconfirmed_queries.pop_front() {
            match waiting.barrier.try_recv() {
                Ok(Ok(())) if self.leads() => {
                    let responses = self.execute_lease_queries(&waiting.queries, now);
                    self.send_lease_message(waiting.from, LeaseMessage::Responses(responses), now);
                }
                Err(TryRecvError::Empty) => return self.unconfirmed_queries.push_front(waiting),
                // Drop the queries. The sender retries them, or lets them time out.
                Ok(_) | Err(TryRecvError::Closed) => {}
            }
        }
    }

    /// Repeats the renewals whose responses wait for a long entry, so that their leases do not
    /// expire meanwhile. A client sends no further renewal until it has the response.
    pub(super) fn repeat_waiting_renewals(&self, now: Duration) {
        if self.applier.is_behind() {
            for waiting in &self.unconfirmed_queries {
                self.execute_lease_queries(&waiting.queries, now);
            }
        }
    }

    /// Queues a log entry that expires the leases that are due, if there are any.
    pub(super) fn propose_lease_expiry(&mut self, now: Duration) {
        let reading = self.stamp(now);
        let expiry = self.with_keeper(|keeper, store| keeper.choose_expiry(store, reading));
        if let Some(expiry) = expiry {
            self.maintenance_proposed = Some(reading);
            self.queue(reading, None, &mvcc::encode(&Principal::Root, &expiry));
        }
    }

    /// Runs `act` with the keeper of the current term, and the applied store.
    pub(super) fn with_keeper<T>(&self, act: impl FnOnce(&mut LeaseKeeper, &Store) -> T) -> T {
        let applied = self.applier.read();
        let mut keeper = applied.lock_lease_keeper();
        keeper.enter_term(self.term());
        act(&mut keeper, &applied.store)
    }

    fn await_confirmation(&mut self, from: MemberId, queries: Vec<LeaseQuery>, now: Duration) {
        // Renew the leases at once too, so that none expires while its renewal waits for the
        // quorum. Discard the responses, because nothing may be acknowledged yet.
        self.execute_lease_queries(&queries, now);

        let (responder, barrier) = oneshot::channel();
        self.reads.add(responder, now);
        self.unconfirmed_queries.push_back(UnconfirmedQueries {
            from,
            queries,
            barrier,
        });
    }

    fn execute_lease_queries(&self, queries: &[LeaseQuery], now: Duration) -> Vec<LeaseResponse> {
        let reading = self.stamp(now);
        self.with_keeper(|keeper, store| {
            let execute = |query: &LeaseQuery| LeaseResponse {
                number: query.number,
                term: self.term(),
                revision: store.keyspace().revision(),
                leases: match &query.request {
                    LeaseRequest::Renew(renewals) => keeper.renew(store, renewals, reading),
                    LeaseRequest::Inspect(ids) => (ids.iter())
                        .map(|id| keeper.find_countdown(store, *id, reading))
                        .collect(),
                },
            };
            queries.iter().map(execute).collect()
        })
    }

    fn send_lease_message(&mut self, to: MemberId, message: LeaseMessage, now: Duration) {
        let from = self.settings.member;
        if to == from {
            self.take_lease_message(from, message, now);
        } else {
            let body = Body::Leases(message);
            self.outgoing.push(Message { from, to, body });
        }
    }
}
