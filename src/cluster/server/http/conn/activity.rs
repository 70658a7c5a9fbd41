//! The activity of a connection, and the timeouts of its phases.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use oxetcd_base::util::tick::next_tick;
use oxetcd_system::limits::{Client, Exceeded, Resource, Share};

use crate::http::Limits;

/// Timeout for the head of a request, from its first byte to its last; a shorter -http-read-timeout applies
/// instead.
pub(crate) const HEAD_TIME_MAX: Duration = Duration::from_secs(30);

/// Timeout for a client of a watch that does not read, once all buffers are full.
pub(crate) const STREAM_STALL_MAX: Duration = Duration::from_secs(300);

/// The longest interval between the checks of a connection. A timeout can be late by 1.2 intervals.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// Timeout for the next request while no more connections can be accepted.
const CROWDED_IDLE_MAX: Duration = Duration::from_secs(5);

/// A handler that reads a body has its own timeout, and responds; this much later the connection is closed in any case.
const BODY_GRACE: Duration = Duration::from_secs(1);

/// An unread body up to this length is skipped, if it was received; the connection stays open then.
pub(crate) const SKIPPED_BYTES_MAX: u64 = 4 << 10;

/// A request up to this length is not counted in the budget of bytes.
pub(super) const FREE_BYTES_MAX: usize = 64 << 10;

/// The amount taken from that budget at once.
const CHARGE_BYTES: usize = 256 << 10;

/// The length of the body of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyLength {
    /// This number of bytes.
    Known(u64),
    /// It is sent in chunks.
    Chunked,
}

/// No length: the head is not parsed.
const NOT_PARSED: u64 = u64::MAX;
/// No length: the body is chunked.
const CHUNKED: u64 = u64::MAX - 1;

/// The activity of a connection: shared by the socket, the requests on it, and the task that checks the
/// timeouts.
pub(crate) struct Activity {
    opened: Instant,
    phase: AtomicU8,
    /// When the phase began, in milliseconds after `opened`.
    since: AtomicU64,
    /// Since when writing blocks, in milliseconds after `opened` plus one; 0 if it does not block.
    blocked: AtomicU64,
    /// The length of the body of the request, or [`NOT_PARSED`] or [`CHUNKED`].
    body: AtomicU64,
    /// Number of bytes that had been received behind the head.
    behind_head: AtomicUsize,
    /// Whether the whole body was received.
    has_body: AtomicBool,
    /// Whether the connection is being closed.
    is_closing: AtomicBool,
    /// Whether the client has asked for a notice when the server stops.
    wants_stop_notice: AtomicBool,
    /// The query string of the request, if it is too long for its URI.
    long_query: Mutex<Option<Bytes>>,
    client: Client,
    /// The request's share of the budget of bytes.
    charged: Mutex<Option<Share>>,
}

/// The result of inactivity on a connection: see [`Activity::next_idle_event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdleEvent {
    /// The connection is idle: its request buffers can be freed.
    Idle,
    /// The connection timed out, and must be closed.
    TimedOut,
}

/// Idle: waiting for a request.
const IDLE: u8 = 0;
/// Reading the head of a request.
const HEAD: u8 = 1;
/// Handling a request.
const REQUEST: u8 = 2;
/// Sending the events of a watch.
const WATCH: u8 = 3;
/// Sending a v3 stream of the gateway: a watch to which the write timeout applies.
const STREAM: u8 = 4;

/// Held while a request is handled; dropped when the response is sent.
pub(crate) struct RequestGuard {
    activity: Arc<Activity>,
    /// The response's share of the budget.
    share: Option<Share>,
    /// Whether the body of the request is read while the response is sent.
    is_duplex: AtomicBool,
}

impl Activity {
    /// Returns the activity of a new connection of `client`.
    pub(crate) fn new(client: Client) -> Arc<Self> {
        Arc::new(Self {
            opened: Instant::now(),
            phase: AtomicU8::new(IDLE),
            since: AtomicU64::new(0),
            blocked: AtomicU64::new(0),
            body: AtomicU64::new(NOT_PARSED),
            behind_head: AtomicUsize::new(0),
            has_body: AtomicBool::new(false),
            is_closing: AtomicBool::new(false),
            wants_stop_notice: AtomicBool::new(false),
            long_query: Mutex::new(None),
            client,
            charged: Mutex::new(None),
        })
    }

    /// Returns the client of the connection.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Notes that the head of a request was parsed, with a body of this length.
    pub(crate) fn start_request(self: &Arc<Self>, body: BodyLength) -> RequestGuard {
        let length = match body {
            BodyLength::Known(length) => length.min(CHUNKED - 1),
            BodyLength::Chunked => CHUNKED,
        };
        self.body.store(length, Ordering::Relaxed);
        if length == 0 {
            self.note_body_received();
        }
        self.enter(REQUEST);
        RequestGuard {
            activity: self.clone(),
            share: None,
            is_duplex: AtomicBool::new(false),
        }
    }

    /// Waits until one of the timeouts has expired, or no request has come since the last check.
    pub(crate) async fn next_idle_event(&self, limits: &Limits) -> IdleEvent {
        let shortest = [limits.read, limits.write, HEAD_TIME_MAX, STREAM_STALL_MAX]
            .into_iter()
            .filter(|limit| !limit.is_zero())
            .fold(CHECK_INTERVAL_MAX, Duration::min);

        // Start at a shared tick, so that one wakeup checks many connections. There are five ticks
        // per interval, so that the checks of a busy port do not all run at once.
        let tick = (shortest / 5).max(Duration::from_millis(1));
        let mut checks = interval_at(next_tick(tick) + shortest, shortest);
        checks.set_missed_tick_behavior(MissedTickBehavior::Skip);

        loop {
            checks.tick().await;
            if self.is_timed_out(limits) {
                return IdleEvent::TimedOut;
            }
            if self.is_idle_for(shortest) {
                return IdleEvent::Idle;
            }
        }
    }

    /// Returns whether the last response was sent this long ago, and nothing has come since.
    fn is_idle_for(&self, time: Duration) -> bool {
        let idle = self
            .now()
            .saturating_sub(self.since.load(Ordering::Relaxed));
        self.phase.load(Ordering::Relaxed) == IDLE
            && self.blocked.load(Ordering::Relaxed) == 0
            && u128::from(idle) >= time.as_millis()
    }

    fn is_timed_out(&self, limits: &Limits) -> bool {
        let now = self.now();
        let phase = self.phase.load(Ordering::Relaxed);
        let expired = |since: u64, limit: Duration| {
            !limit.is_zero() && u128::from(now.saturating_sub(since)) >= limit.as_millis()
        };
        if let Some(since) = self.blocked.load(Ordering::Relaxed).checked_sub(1)
            && (self.is_watch() && expired(since, STREAM_STALL_MAX)
                || phase != WATCH && expired(since, limits.write))
        {
            return true;
        }
        let since = self.since.load(Ordering::Relaxed);
        match phase {
            // The end of a response is still being sent.
            IDLE if self.blocked.load(Ordering::Relaxed) != 0 => false,
            IDLE if self.client.is_exhausted(Resource::Connections) => {
                expired(since, CROWDED_IDLE_MAX)
            }
            IDLE => expired(since, limits.read),
            HEAD => expired(since, HEAD_TIME_MAX) || expired(since, limits.read),
            REQUEST if !self.has_body() && !limits.read.is_zero() => {
                expired(since, limits.read + BODY_GRACE)
            }
            // All that a response waits for has timeouts of its own.
            _ => false,
        }
    }

    fn enter(&self, phase: u8) {
        self.since.store(self.now(), Ordering::Relaxed);
        self.phase.store(phase, Ordering::Relaxed);
    }

    fn now(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Notes that something was read.
    pub(crate) fn note_read(&self) {
        if self.phase.load(Ordering::Relaxed) == IDLE {
            self.enter(HEAD);
        }
    }

    /// Returns whether the connection waits for a request or reads its head.
    pub(crate) fn has_no_request(&self) -> bool {
        matches!(self.phase.load(Ordering::Relaxed), IDLE | HEAD)
    }

    /// Returns whether the last response was sent, nothing of the next one has come, and the connection stays open.
    pub(crate) fn has_responded(&self) -> bool {
        let is_closing = self.is_closing.load(Ordering::Relaxed);
        self.phase.load(Ordering::Relaxed) == IDLE && !self.is_blocked() && !is_closing
    }

    /// Notes that the connection is being closed.
    pub(crate) fn note_close(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
    }

    /// Notes that the client has asked for a notice when the server stops.
    pub(crate) fn request_stop_notice(&self) {
        self.wants_stop_notice.store(true, Ordering::Relaxed);
    }

    /// Returns whether the client has asked for that notice, once.
    pub(crate) fn take_stop_notice(&self) -> bool {
        self.wants_stop_notice.swap(false, Ordering::Relaxed)
    }

    /// Returns whether a write waits: the client does not take it, or it is deferred.
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked.load(Ordering::Relaxed) != 0
    }

    /// Returns whether the response is a watch.
    pub(crate) fn is_watch(&self) -> bool {
        matches!(self.phase.load(Ordering::Relaxed), WATCH | STREAM)
    }

    /// Notes that the next head is given to hyper, and how many bytes were received behind it.
    pub(crate) fn note_head(&self, behind: usize) {
        self.behind_head.store(behind, Ordering::Relaxed);
        self.body.store(NOT_PARSED, Ordering::Relaxed);
        self.has_body.store(false, Ordering::Relaxed);
    }

    /// Returns the length of the body, once the head is parsed.
    pub(crate) fn body_length(&self) -> Option<BodyLength> {
        match self.body.load(Ordering::Relaxed) {
            NOT_PARSED => None,
            CHUNKED => Some(BodyLength::Chunked),
            length => Some(BodyLength::Known(length)),
        }
    }

    /// Notes that the whole body was received.
    pub(crate) fn note_body_received(&self) {
        self.has_body.store(true, Ordering::Relaxed);
    }

    /// Returns whether the whole body was received.
    pub(crate) fn has_body(&self) -> bool {
        self.has_body.load(Ordering::Relaxed)
    }

    /// Keeps a query string that is too long for the URI of the next request.
    pub(crate) fn set_long_query(&self, query: Option<Bytes>) {
        *self
            .long_query
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = query;
    }

    /// Takes that query string.
    pub(crate) fn take_long_query(&self) -> Option<Bytes> {
        let mut query = self
            .long_query
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        query.take()
    }

    /// Counts a request of which `received` bytes are here, or will be.
    ///
    /// # Errors
    ///
    /// [`Exceeded`]: too many bytes of requests are being received.
    pub(crate) fn charge(&self, received: usize) -> Result<(), Exceeded> {
        // The body of a v3 stream has no end; its messages are counted one by one.
        if received <= FREE_BYTES_MAX || self.is_watch() {
            return Ok(());
        }
        let mut charged = self.charged.lock().unwrap_or_else(PoisonError::into_inner);
        let missing = received.saturating_sub(charged.as_ref().map_or(0, Share::amount));
        if missing > 0 {
            let amount = missing.next_multiple_of(CHARGE_BYTES);
            match charged.as_mut() {
                Some(share) => share.grow(amount)?,
                None => *charged = Some(self.client.take(Resource::RequestBytes, amount)?),
            }
        }
        Ok(())
    }

    fn release(&self) {
        *self.charged.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Notes a write, and whether it has to be repeated.
    pub(crate) fn note_write(&self, blocked: bool) {
        let since = self.blocked.load(Ordering::Relaxed);
        if blocked && since == 0 {
            self.blocked.store(self.now() + 1, Ordering::Relaxed);
        } else if !blocked && since != 0 {
            self.blocked.store(0, Ordering::Relaxed);
        }
    }
}

impl RequestGuard {
    /// Returns whether the client may still be sending a body that was not read: its connection must be closed.
    pub(crate) fn has_unread_body(&self) -> bool {
        let behind_head = self.activity.behind_head.load(Ordering::Relaxed) as u64;
        let can_skip = match self.activity.body_length() {
            Some(BodyLength::Known(length)) => length <= behind_head.min(SKIPPED_BYTES_MAX),
            Some(BodyLength::Chunked) | None => false,
        };
        !can_skip && !self.activity.has_body()
    }

    /// Checks that there is capacity for the body of the request now, if its length is known. It is counted while it is received. One
    /// above `bytes_max` will be refused and not received.
    ///
    /// # Errors
    ///
    /// As [`Activity::charge`].
    pub(crate) fn check_body(&self, bytes_max: usize) -> Result<(), Exceeded> {
        let Some(BodyLength::Known(length)) = self.activity.body_length() else {
            return Ok(());
        };
        match usize::try_from(length) {
            Ok(length) if length > FREE_BYTES_MAX && length <= bytes_max => {
                let permit = self.activity.client.take(Resource::RequestBytes, length);
                permit.map(drop)
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Counts the response as one of `resource`, until it is sent.
    ///
    /// # Errors
    ///
    /// [`Exceeded`]: too many of these are being sent.
    pub(crate) fn take(&mut self, resource: Resource) -> Result<(), Exceeded> {
        self.share = Some(self.activity.client.take(resource, 1)?);
        Ok(())
    }

    /// Notes that the body of the request is read while the response is sent.
    pub(crate) fn set_duplex(&self) {
        self.is_duplex.store(true, Ordering::Relaxed);
    }

    /// Returns whether the body of the request is read while the response is sent.
    pub(crate) fn is_duplex(&self) -> bool {
        self.is_duplex.load(Ordering::Relaxed)
    }

    /// Notes that the response is a watch, to which other timeouts apply.
    pub(crate) fn set_watch(&self) {
        self.activity.enter(WATCH);
    }

    /// Notes that the response is a v3 stream: a watch that keeps the write timeout, since it may hold a long response.
    pub(crate) fn set_stream(&self) {
        self.activity.enter(STREAM);
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.activity.release();
        self.activity.enter(IDLE);
    }
}
