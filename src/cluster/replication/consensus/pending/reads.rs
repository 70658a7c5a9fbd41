//! Linearizable reads, using Raft's ReadIndex: a member asks the leader for its commit index, and
//! serves the read after applying the log up to that index.
//!
//! Reads that arrive together share one query, and several queries can be in flight. Each query has
//! a unique ID, called its context, which the response echoes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::sync::oneshot;

use oxetcd_base::cluster::MemberId;

use super::round_trip::RoundTrip;
use crate::consensus::driver::wakes::{Waiter, batch_wakeups};
use crate::consensus::response::Refused;
use crate::consensus::settings::Settings;

/// The number of heartbeat intervals after which an unanswered read-index query is resent. Such
/// queries can be dropped silently.
const RETRY_HEARTBEATS: u32 = 2;

/// The linearizable reads that wait for this member to confirm that its store is up to date.
pub(crate) struct PendingReads {
    member: MemberId,
    timeout: Duration,
    retry_after: Duration,
    /// The sequence number of the last read-index query. It is incremented to give each query a
    /// unique request id.
    queries: u64,
    /// The reads that wait for the next read-index query to be sent.
    waiting: Vec<PendingRead>,
    /// The followers' read-index queries that this leader has yet to answer. They are batched with
    /// the leader's own next query, so that one quorum check answers all of them.
    waiting_followers: Followers,
    /// The pending queries, oldest first; each is dropped after `timeout`.
    in_flight: VecDeque<ReadIndexQuery>,
    /// Whether to send a read-index query just to measure the round-trip time, even if no reads are
    /// waiting.
    needs_probe: bool,
    round_trip: RoundTrip,
    /// The latency of the last query that got a response.
    latency: Duration,
    /// The reads that have a confirmed commit index, and wait for this member to apply the log up
    /// to that index.
    confirmed: Vec<(u64, Vec<PendingRead>)>,
}

/// The context (request id) of each follower's newest read-index query. Earlier queries need not be
/// kept, because the response to the newest query confirms them too.
type Followers = BTreeMap<MemberId, Bytes>;

struct PendingRead {
    responder: oneshot::Sender<Result<(), Refused>>,
    since: Duration,
}

struct ReadIndexQuery {
    context: Bytes,
    term: u64,
    at: Duration,
    reads: Vec<PendingRead>,
    followers: Followers,
}

impl PendingReads {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            member: settings.member,
            timeout: settings.request_timeout(),
            retry_after: settings.heartbeat * RETRY_HEARTBEATS,
            queries: settings.first_id(),
            waiting: Vec::new(),
            waiting_followers: Followers::new(),
            in_flight: VecDeque::new(),
            needs_probe: false,
            round_trip: RoundTrip::default(),
            latency: Duration::ZERO,
            confirmed: Vec::new(),
        }
    }

    /// Queues a read for the next read-index query.
    pub(crate) fn add(&mut self, responder: oneshot::Sender<Result<(), Refused>>, now: Duration) {
        self.waiting.push(PendingRead {
            responder,
            since: now,
        });
    }

    /// Queues a read-index query from `follower`, to be answered the next time that a quorum
    /// confirms this leader.
    ///
    /// `Core::hold_writes` passes the leader's own id as `follower`, to learn when a quorum has
    /// responded.
    pub(crate) fn add_query(&mut self, follower: MemberId, context: Bytes) {
        self.waiting_followers.insert(follower, context);
    }

    /// Schedules a read-index query even if no read is waiting, to measure the round-trip time to a
    /// quorum.
    pub(crate) fn probe(&mut self) {
        self.needs_probe = true;
    }

    /// Returns the round-trip time to a quorum, as measured by read-index queries.
    pub(crate) fn round_trip(&self) -> RoundTrip {
        self.round_trip
    }

    /// Returns when to send the next read-index query, or `None` if none is needed. `term` is the
    /// current Raft term.
    pub(crate) fn query_due_at(&self, term: u64) -> Option<Duration> {
        let has_new_requests =
            self.needs_probe || !self.waiting.is_empty() || !self.waiting_followers.is_empty();
        let delay = if has_new_requests {
            self.round_trip.hold(self.latency)
        } else if self.in_flight.iter().any(|query| !query.reads.is_empty()) {
            self.retry_after
        } else {
            return None;
        };

        let last = self.in_flight.back().filter(|last| last.term == term);
        Some(last.map_or(Duration::ZERO, |last| last.at + delay))
    }

    /// Starts a read-index query if one is due. Returns the query's Raft context, a unique id that
    /// identifies the response.
    pub(crate) fn start_query(&mut self, term: u64, now: Duration) -> Option<Bytes> {
        if now < self.query_due_at(term)? {
            return None;
        }

        self.needs_probe = false;
        self.queries += 1;
        let mut context = BytesMut::with_capacity(16);
        context.put_u64(self.member.get());
        context.put_u64(self.queries);
        let context = context.freeze();

        let reads = std::mem::take(&mut self.waiting);
        let followers = std::mem::take(&mut self.waiting_followers);
        self.in_flight.push_back(ReadIndexQuery {
            context: context.clone(),
            term,
            at: now,
            reads,
            followers,
        });
        Some(context)
    }

    /// Records `index` as the response to this member's read-index query with the id `context`.
    /// Returns the requests from followers that were waiting for this response.
    ///
    /// Ignores the response if the query has timed out.
    pub(crate) fn confirm(
        &mut self,
        context: &[u8],
        index: u64,
        term: u64,
        now: Duration,
    ) -> Followers {
        let has_response = |query: &ReadIndexQuery| query.context == context && query.term == term;
        let mut followers = Followers::new();
        if let Some(position) = self.in_flight.iter().position(has_response) {
            self.latency = now.saturating_sub(self.in_flight[position].at);
            self.round_trip.record(self.latency, now);
            // Confirm this query and all earlier ones. Later queries must keep waiting, because
            // `index` could be too old for their reads.
            for query in self.in_flight.drain(..=position) {
                self.confirmed.push((index, query.reads));
                followers.extend(query.followers);
            }
        }
        followers
    }

    /// Releases each pending read whose read index has been applied. `index` is the index of the
    /// last applied log entry.
    pub(crate) fn release(&mut self, index: u64) {
        let released = self
            .confirmed
            .extract_if(.., |(needed, _)| *needed <= index);
        batch_wakeups(Waiter::Request, || {
            for read in released.flat_map(|(_, reads)| reads) {
                // Ignore the error, because the client may have disconnected.
                let _ = read.responder.send(Ok(()));
            }
        });
    }

    /// Refuses the reads that timed out, and returns their number.
    pub(crate) fn expire(&mut self, now: Duration, reason: Refused) -> u64 {
        let mut count = 0;
        let is_late = |since| now.saturating_sub(since) >= self.timeout;
        let in_flight = self.in_flight.iter_mut().map(|query| &mut query.reads);
        let confirmed = self.confirmed.iter_mut().map(|(_, reads)| reads);

        for reads in in_flight.chain(confirmed).chain([&mut self.waiting]) {
            for read in reads.extract_if(.., |read| is_late(read.since)) {
                let _ = read.responder.send(Err(reason));
                count += 1;
            }
        }

        self.in_flight.retain(|query| !is_late(query.at));
        self.confirmed.retain(|(_, reads)| !reads.is_empty());
        count
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_base::cluster::ClusterId;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn reads() -> PendingReads {
        let settings = Settings::new(
            ClusterId::new(1).expect("not zero"),
            MemberId::new(7).expect("not zero"),
            1,
        );
        PendingReads::new(&settings.with_timing(200 * MS, 2_000 * MS))
    }

    #[test]
    fn reads_share_a_query_and_wait_for_apply() {
        let mut reads = reads();
        let (one, mut first) = oneshot::channel();
        let (two, mut second) = oneshot::channel();
        reads.add(one, MS);
        reads.add(two, MS);
        let context = reads.start_query(3, MS).expect("two are waiting");
        assert_eq!(reads.start_query(3, 2 * MS), None, "no read waits");
        reads.confirm(&context, 10, 3, MS);
        reads.release(9);
        assert!(first.try_recv().is_err());
        reads.release(10);
        assert_eq!(first.try_recv(), Ok(Ok(())));
        assert_eq!(second.try_recv(), Ok(Ok(())));
    }

    #[test]
    fn a_query_of_a_follower_shares_the_next_one_of_the_leader() {
        let mut reads = reads();
        let [two, three] = [2, 3].map(|id| MemberId::new(id).expect("not zero"));
        reads.add_query(two, Bytes::from("a"));
        let first = reads.start_query(3, MS).expect("a follower asks");
        reads.add_query(two, Bytes::from("b"));
        reads.add_query(three, Bytes::from("c"));
        reads.add_query(three, Bytes::from("d"));
        let covered = reads.confirm(&first, 10, 3, MS);
        assert_eq!(covered, Followers::from([(two, Bytes::from("a"))]));
        let second = reads.start_query(3, MS).expect("followers ask");
        assert!(reads.confirm(&first, 11, 3, MS).is_empty());
        let covered = reads.confirm(&second, 11, 3, MS);
        let latest = [(two, Bytes::from("b")), (three, Bytes::from("d"))];
        assert_eq!(covered, Followers::from(latest));
    }

    /// Adds a read and starts its query in term 3.
    fn query(reads: &mut PendingReads) -> (Bytes, oneshot::Receiver<Result<(), Refused>>) {
        let (sender, receiver) = oneshot::channel();
        reads.add(sender, MS);
        (reads.start_query(3, MS).expect("a read waits"), receiver)
    }

    #[test]
    fn a_late_response_confirms_earlier_reads_and_no_later_one() {
        let mut reads = reads();
        let mut queries = [(); 3].map(|()| query(&mut reads));
        assert!(reads.start_query(3, 501 * MS).is_some(), "a retry");
        for (term, expected) in [(4, [false; 3]), (3, [true, true, false])] {
            reads.confirm(&queries[1].0, 1, term, 900 * MS);
            reads.release(1);
            let released = queries.each_mut().map(|(_, read)| read.try_recv().is_ok());
            assert_eq!(released, expected);
        }
    }

    #[test]
    fn refuses_after_five_election_timeouts() {
        let mut reads = reads();
        let (_, mut read) = query(&mut reads);
        reads.expire(10_000 * MS, Refused::NoLeader);
        assert!(read.try_recv().is_err());
        reads.expire(10_001 * MS, Refused::NoLeader);
        assert_eq!(read.try_recv(), Ok(Err(Refused::NoLeader)));
        assert!(reads.in_flight.is_empty());
    }
}
