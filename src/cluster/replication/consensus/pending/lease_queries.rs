//! The queries about leases that this member has accepted, and that the leader has not answered yet.
//!
//! A query is sent again after a leader change or a timeout. That needs no deduplication, because a
//! repeated renewal only restarts the same TTL.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::oneshot;

use crate::consensus::driver::wakes::{Waiter, batch_wakeups};
use crate::consensus::message::{LeaseQuery, LeaseRequest, LeaseResponse};
use crate::consensus::response::Refused;
use crate::consensus::settings::Settings;

/// The maximum number of times that a query is sent to the same leader before it times out.
const ATTEMPTS: u32 = 5;

type Responder = oneshot::Sender<Result<LeaseResponse, Refused>>;

pub(crate) struct PendingLeaseQueries {
    timeout: Duration,
    /// The number of the next query.
    next: u64,
    pending: BTreeMap<u64, PendingQuery>,
    /// The numbers of the queries to send as soon as there is a leader.
    unsent: BTreeSet<u64>,
}

struct PendingQuery {
    request: LeaseRequest,
    responder: Responder,
    since: Duration,
    sent_at: Duration,
}

impl PendingLeaseQueries {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            timeout: settings.request_timeout(),
            next: settings.first_id(),
            pending: BTreeMap::new(),
            unsent: BTreeSet::new(),
        }
    }

    pub(crate) fn add(&mut self, request: LeaseRequest, responder: Responder, now: Duration) {
        let query = PendingQuery {
            request,
            responder,
            since: now,
            sent_at: now,
        };
        self.pending.insert(self.next, query);
        self.unsent.insert(self.next);
        self.next += 1;
    }

    /// Returns up to `limit` queries that must be sent, and marks them as sent.
    pub(crate) fn take_unsent(&mut self, limit: usize, now: Duration) -> Vec<LeaseQuery> {
        let mut queries = Vec::new();
        while queries.len() < limit
            && let Some(number) = self.unsent.pop_first()
        {
            if let Some(query) = self.pending.get_mut(&number) {
                query.sent_at = now;
                let request = query.request.clone();
                queries.push(LeaseQuery { number, request });
            }
        }
        queries
    }

    /// Marks all queries as unsent, because the leader has changed.
    pub(crate) fn resend_all(&mut self) {
        self.unsent.extend(self.pending.keys());
    }

    /// Passes the leader's responses to the callers.
    pub(crate) fn complete(&mut self, responses: Vec<LeaseResponse>) {
        batch_wakeups(Waiter::Request, || {
            for response in responses {
                if let Some(query) = self.pending.remove(&response.number) {
                    // Ignore the error, because the client may have disconnected.
                    let _ = query.responder.send(Ok(response));
                }
            }
        });
    }

    /// Refuses the queries that have timed out, and drops those whose clients have disconnected.
    /// Marks a query as unsent if its response is overdue.
    pub(crate) fn tick(&mut self, now: Duration, reason: Refused) {
        let has_ended = |_: &u64, query: &mut PendingQuery| {
            now.saturating_sub(query.since) >= self.timeout || query.responder.is_closed()
        };
        for (number, query) in self.pending.extract_if(.., has_ended) {
            self.unsent.remove(&number);
            let _ = query.responder.send(Err(reason));
        }

        for (number, query) in &self.pending {
            if now.saturating_sub(query.sent_at) >= self.timeout / ATTEMPTS {
                self.unsent.insert(*number);
            }
        }
    }
}
