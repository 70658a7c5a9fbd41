//! A connection of HTTP/2 from a proxy to a member, which the requests of both APIs share.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::header::HOST;
use hyper::{Request, Response, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::sync::{Notify, watch};
use tonic::Status;

use oxetcd_base::cluster::Address;
use oxetcd_system::net::{Duplex, http};

use super::coalescing::Coalescing;
use super::messages::{SendError, make_get, read_short};

/// The open requests on one connection; with more, another connection is opened. Members allow four times as many.
const REQUESTS_MAX: usize = 1000;

/// The bytes that a member may send for one request before its client reads them.
const STREAM_WINDOW: u32 = 256 << 10;

/// The window of a connection, which is large enough for all requests: a slow client must not stall the others.
const CONNECTION_WINDOW: u32 = 1 << 30;

/// The time after which responses to other requests no longer extend a timeout.
const BUSY_TIME_MAX: Duration = Duration::from_secs(10);

/// The calls that leave a lock held if their cancellation reaches the member too late.
const LOCKING_CALLS: [&str; 2] = ["/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign"];

/// The body of a plain request, or of a gRPC call.
type RequestBody = UnsyncBoxBody<Bytes, Status>;

/// A connection. Each of its requests holds a reference.
pub(super) struct Channel {
    pub(super) member: Address,
    /// The cluster id that the member has named.
    pub(super) cluster: String,
    sender: SendRequest<RequestBody>,
    /// Whether writes are delayed to save packets. The first of the [`LOCKING_CALLS`] ends that.
    is_coalescing: Arc<AtomicBool>,
    state: watch::Sender<State>,
    /// The time at which the last head of a response arrived.
    last_response: Mutex<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    /// A response is overdue. New requests wait until the member responds again, so that none goes to a frozen process.
    Silent,
    /// The member responds on a new connection, but not on this one. Its requests fail.
    Lost,
}

impl Channel {
    /// Starts HTTP/2 on a stream to `member`. The connection ends if pings go unanswered for some multiples of `time_limit`.
    pub(super) async fn start(
        member: &Address,
        stream: Box<dyn Duplex>,
        time_limit: Duration,
        on_close: Arc<Notify>,
    ) -> io::Result<Self> {
        let is_coalescing = Arc::new(AtomicBool::new(true));
        let stream = Coalescing::new(stream, Arc::clone(&is_coalescing));

        let (sender, driver) = Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(time_limit * 2)
            .keep_alive_timeout(time_limit * 4)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            // Late events for cancelled watches count as such errors, and must not end the other watches.
            .max_local_error_reset_streams(None)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(io::Error::other)?;

        tokio::spawn(async move {
            let _ = driver.await;
            on_close.notify_one();
        });
        Ok(Self {
            member: member.clone(),
            cluster: String::new(),
            sender,
            is_coalescing,
            state: watch::Sender::new(State::Open),
            last_response: Mutex::new(Instant::now()),
        })
    }

    /// Returns whether it takes another request.
    pub(super) fn is_ready(self: &Arc<Self>) -> bool {
        *self.state.borrow() == State::Open && Arc::strong_count(self) <= REQUESTS_MAX
    }

    pub(super) fn is_silent(&self) -> bool {
        *self.state.borrow() == State::Silent
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed() || *self.state.borrow() == State::Lost
    }

    /// Sends a request whose URI is a path, and waits for the head of the response.
    pub(super) async fn send(
        &self,
        mut request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, SendError> {
        if LOCKING_CALLS.contains(&request.uri().path()) {
            self.is_coalescing.store(false, Ordering::Relaxed);
        }

        let origin = if self.member.is_socket() {
            "http://localhost".to_owned()
        } else {
            self.member.without_zone().url()
        };
        let uri = Uri::try_from(format!("{origin}{}", request.uri()));
        *request.uri_mut() = uri.map_err(|error| SendError::Unsent(error.to_string()))?;

        let response = self.sender.clone().try_send_request(request).await;
        if response.is_ok() {
            *self.last_response() = Instant::now();
        }
        response.map_err(|mut error| {
            let is_sent = error.take_message().is_none();
            SendError::from_http(is_sent, &error.into_error())
        })
    }

    /// Sends a request that is not a gRPC call.
    pub(super) async fn send_plain(
        &self,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, SendError> {
        request.headers_mut().remove(HOST);
        http::name_own_agent(&mut request);

        let request = request.map(|body| body.map_err(|never| match never {}).boxed_unsync());
        self.send(request).await
    }

    /// Fetches `/version`, without a timeout.
    pub(super) async fn probe(&self) -> io::Result<Response<Bytes>> {
        let response = self.send_plain(make_get("/version")).await;
        read_short(response.map_err(io::Error::other)?).await
    }

    /// Waits until no response has arrived for `time`. A request may be late only because it queues behind others, but that
    /// excuses no more than [`BUSY_TIME_MAX`].
    pub(super) async fn quiet_for(&self, time: Duration) {
        let started = Instant::now();
        let mut rest = time;
        while !rest.is_zero() && started.elapsed() < BUSY_TIME_MAX {
            tokio::time::sleep(rest).await;
            rest = time.saturating_sub(self.last_response().elapsed());
        }
    }

    fn last_response(&self) -> MutexGuard<'_, Instant> {
        self.last_response
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps new requests away until the member responds again.
    pub(super) fn mark_silent(self: &Arc<Self>) {
        if !self.change_state(State::Open, State::Silent) {
            return;
        }

        let channel = Arc::clone(self);
        tokio::spawn(async move {
            tokio::select! {
                () = channel.lost() => {}
                response = channel.probe() => {
                    if response.is_ok() {
                        channel.change_state(State::Silent, State::Open);
                    }
                }
            }
        });
    }

    /// Fails its requests if it is still silent.
    pub(super) fn give_up(&self) {
        self.change_state(State::Silent, State::Lost);
    }

    /// Waits until it is no longer silent.
    pub(super) async fn recovered(&self) {
        self.wait_for(State::Open).await;
    }

    /// Waits until it is given up.
    pub(super) async fn lost(&self) {
        self.wait_for(State::Lost).await;
    }

    async fn wait_for(&self, wanted: State) {
        let mut state = self.state.subscribe();
        let _ = state.wait_for(|state| *state == wanted).await;
    }

    /// Returns whether the state was `from`.
    fn change_state(&self, from: State, to: State) -> bool {
        self.state.send_if_modified(|state| {
            let applies = *state == from;
            if applies {
                *state = to;
            }
            applies
        })
    }
}
