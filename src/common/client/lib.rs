//! The client of the v2 and v3 APIs and of the fleet's routes: several members, pooled connections, redirects, and no
//! write applied twice. `oxetcd::client` re-exports the part that other projects may use.
//!
//! - `request`, `answer`, `response`, `error`: the inputs and outputs of [`Client`].
//! - `round`, `connection`, `redirect`: how a request reaches a member.
//! - `fault`, `failover`: the kinds of failure, and the limits of failover.
//! - `watch`: watches that resume. `liveness` checks their members.
//! - `v3`: the calls and watches of the v3 API.
//! - `fleet`, `records`, `report`, `renewal`, `history`, `hook_keys`, `site`: the fleet's routes.
//! - `exact`, `secret_marks`: values that are not UTF-8, and values that must not be shown.
//! - `daemon`, `fallback`: the daemon of this host, and the way to the members without it.
//! - `relay`: passes on the requests of a browser.

mod answer;
mod api_error;
mod connection;
mod credentials;
mod daemon;
mod download;
mod error;
pub mod error_code;
mod exact;
mod failover;
mod fallback;
mod fault;
pub mod fleet;
mod history;
mod hook_keys;
mod liveness;
pub mod other_etcd;
mod probe;
mod proxied;
mod records;
mod redirect;
mod refusal;
pub mod relay;
pub mod renewal;
pub mod report;
mod request;
mod response;
mod round;
mod secret_marks;
mod site;
mod sync;
pub mod v3;
pub mod watch;

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hyper::Method;
use ring::rand::{SecureRandom, SystemRandom};

pub use answer::{Answer, DEPTH_MAX, Event, Node, depth};
pub use api_error::ApiError;
pub use credentials::Credentials;
pub(crate) use credentials::ReadCredentials;
pub use daemon::LocalDaemon;
pub use error::{Cause, Error};
pub use exact::{EventValues, ExactValues, NodeValue};
pub use fault::Fault;
pub use fleet::FleetError;
pub use history::HistoryError;
pub use hook_keys::HookKeysError;
pub use probe::{fetch_time_since_recovery, is_v2_lock_free};
pub use records::RecordError;
pub use redirect::resolve_location;
pub use refusal::Refusal;
pub use request::{Body, Delete, Get, Put, Request, clean_key, clean_key_with_slash};
pub use secret_marks::SecretMarks;

// What the client's signatures need from other crates.
use oxetcd_base::cluster::Address;
#[doc(inline)]
use oxetcd_base::util::mutex::lock;
#[doc(inline)]
use oxetcd_system::net::tls::Connector;

use connection::Transport;
use error::Failure;
use response::Response;

/// The number of times that a write with an idempotency key is sent to all members again if its response was lost.
const REPEATS_MAX: usize = 3;

/// The delay before that.
const REPEAT_PAUSE: Duration = Duration::from_secs(1);

/// The delay before a watch is resumed that ended without an event.
const WATCH_PAUSE: Duration = Duration::from_millis(100);

/// A step of a client on the way to a response, for an observer.
#[derive(Clone, Copy, Debug)]
pub enum Step<'a> {
    /// A request is sent to a member.
    Request(&'a Address, &'a Request),
    /// The member sent no usable response.
    Failure(&'a Address, &'a Cause),
}

/// A client of one cluster. Many tasks may use it at once.
pub struct Client {
    /// The endpoints it was created with.
    configured: Vec<Address>,
    members: Mutex<Vec<Address>>,
    /// The time to fetch the members again; none if that was not asked for.
    sync_due: Mutex<Option<Instant>>,
    /// The index of the member that responded last; it is tried first.
    preferred: AtomicUsize,
    transport: Transport,
    liveness: liveness::Liveness,
    observer: Option<fn(Step<'_>)>,
    /// Replaces the timeout of a request that has one.
    timeout: Option<Duration>,
    /// The cluster's id in the last response that had one.
    cluster_id: Mutex<Option<String>>,
    /// Whether writes have an idempotency key.
    sends_idempotency_key: bool,
    /// Whether the last response came from a member of this project, which knows these keys.
    server_deduplicates: AtomicBool,
    /// Whether a member has responded at a unix socket, where it knows the caller's user id.
    is_local: AtomicBool,
    /// Whether a redirect has led to a server that is not known to be a member.
    has_left_cluster: AtomicBool,
    /// Whether requests are repeated during an outage of a proxy.
    is_patient: bool,
    /// Whether the last response was about such an outage.
    has_proxy_outage: AtomicBool,
    /// The addresses that are known to be reverse proxies.
    proxies: Mutex<Vec<Address>>,
    last_refusal: Mutex<Option<Refusal>>,
    credential_source: Mutex<Option<ReadCredentials>>,
    reloads: tokio::sync::watch::Sender<()>,
}

impl Client {
    /// A client that tries `members` in this order until one of them responds.
    pub fn new(members: Vec<Address>) -> Self {
        Self {
            configured: members.clone(),
            transport: Transport::new(members.clone()),
            members: Mutex::new(members),
            liveness: liveness::Liveness::default(),
            sync_due: Mutex::default(),
            preferred: AtomicUsize::new(0),
            observer: None,
            timeout: None,
            cluster_id: Mutex::new(None),
            sends_idempotency_key: false,
            server_deduplicates: AtomicBool::new(false),
            is_local: AtomicBool::new(false),
            has_left_cluster: AtomicBool::new(false),
            is_patient: false,
            has_proxy_outage: AtomicBool::new(false),
            proxies: Mutex::default(),
            last_refusal: Mutex::default(),
            credential_source: Mutex::default(),
            reloads: tokio::sync::watch::Sender::default(),
        }
    }

    /// Set the timeout for each response; a watch has none.
    #[must_use]
    pub fn with_timeout(self, limit: Duration) -> Self {
        Self {
            timeout: Some(limit),
            ..self
        }
    }

    /// Give each write an idempotency key, and send it again if no response came, to members that know these keys.
    #[must_use]
    pub fn with_idempotency_keys(self) -> Self {
        Self {
            sends_idempotency_key: true,
            ..self
        }
    }

    /// Read bodies of at most this many bytes; a longer one is an error.
    #[must_use]
    pub fn with_body_bytes_max(mut self, bytes_max: usize) -> Self {
        self.transport.body_bytes_max = bytes_max;
        self
    }

    /// Call `observer` with each step.
    #[must_use]
    pub fn with_observer(self, observer: fn(Step<'_>)) -> Self {
        Self {
            observer: Some(observer),
            ..self
        }
    }

    /// The members it knows.
    pub fn members(&self) -> Vec<Address> {
        lock(&self.members).clone()
    }

    /// Try another member first from now on. For a caller that does not accept what this one answers.
    pub fn prefer_next(&self) {
        self.preferred.fetch_add(1, Ordering::Relaxed);
    }

    /// The cluster's id (`X-Etcd-Cluster-Id`) as a member has told it last; none if none has.
    pub fn cluster_id(&self) -> Option<String> {
        lock(&self.cluster_id).clone()
    }

    /// Use `tls` for members whose URL is `https`; by default the system's CA certificates are trusted.
    #[must_use]
    pub fn with_tls(mut self, tls: Connector) -> Self {
        self.transport.tls = Mutex::new(tls);
        self
    }

    /// Sends the name and the password of a user with each request to a member. Other targets of a redirect do not
    /// get them.
    #[must_use]
    pub fn with_credentials(self, name: &str, password: &str) -> Self {
        self.set_user(Some((name.to_owned(), password.to_owned())));
        self
    }

    /// Read a key or a directory.
    ///
    /// # Errors
    ///
    /// The errors of [`Client::send`], [`Error::Api`] and [`Error::InvalidResponse`].
    pub async fn get(&self, key: &str, get: &Get) -> Result<Event, Error> {
        self.send(&get.request(key)).await?.event()
    }

    /// Write a key or a directory.
    ///
    /// # Errors
    ///
    /// The errors of [`Client::send`], [`Error::Api`] and [`Error::InvalidResponse`].
    pub async fn put(&self, key: &str, put: &Put) -> Result<Event, Error> {
        self.send(&put.request(key)).await?.event()
    }

    /// Create an in-order key in a directory.
    ///
    /// # Errors
    ///
    /// The errors of [`Client::send`], [`Error::Api`] and [`Error::InvalidResponse`].
    pub async fn post(&self, directory: &str, put: &Put) -> Result<Event, Error> {
        self.send(&put.request_in_order(directory)).await?.event()
    }

    /// Remove a key or a directory.
    ///
    /// # Errors
    ///
    /// The errors of [`Client::send`], [`Error::Api`] and [`Error::InvalidResponse`].
    pub async fn delete(&self, key: &str, delete: &Delete) -> Result<Event, Error> {
        self.send(&delete.request(key)).await?.event()
    }

    /// The first event of a key, or with `recursive` of the keys below it too, from index `since` on, or from
    /// now on, and the response it came in. After a lost connection the watch is resumed at its index.
    ///
    /// # Errors
    ///
    /// [`Error::NoMember`] if no member can be reached; [`Error::Api`], including 401 for a cleared history;
    /// [`Error::InvalidResponse`].
    pub async fn watch(
        &self,
        key: &str,
        recursive: bool,
        mut since: Option<u64>,
    ) -> Result<(Answer, Event), Error> {
        loop {
            let answer = match self.send(&Request::watch(key, recursive, since)).await {
                Ok(answer) => answer,
                Err(Error::NoResponse { index, .. }) => {
                    since = since.or(index.map(|index| index.saturating_add(1)));
                    tokio::time::sleep(WATCH_PAUSE).await;
                    continue;
                }
                Err(error) => return Err(error),
            };
            // A server may end a watch without an event with an empty response.
            if answer.is_success() && answer.body.is_empty() {
                since = since.or(answer.index.map(|index| index.saturating_add(1)));
                tokio::time::sleep(WATCH_PAUSE).await;
                continue;
            }
            let event = answer.event()?;
            return Ok((answer, event));
        }
    }

    /// Report a request to the observer.
    fn observe(&self, member: &Address, request: &Request) {
        self.report(Step::Request(member, request));
    }

    fn report(&self, step: Step<'_>) {
        if let Some(observer) = self.observer {
            observer(step);
        }
    }

    /// Send a request and return the response of the first member that responds. The next member is tried if
    /// one cannot be reached, if it certainly did not receive the request, or if the request may be sent twice: it
    /// only reads, or has an idempotency key that the members know.
    ///
    /// # Errors
    ///
    /// [`Error::NoMember`] if no member received the request; [`Error::NoResponse`] if a write was sent and no
    /// response came: it may have been executed. A response with any status is not an error here.
    pub async fn send(&self, request: &Request) -> Result<Answer, Error> {
        let request = self.add_key(request);
        let sending = self.outlast_proxy(
            || self.send_until_authorized(&request),
            |sent| sent.as_ref().is_ok_and(Answer::is_proxy_outage),
        );
        let mut result = sending.await;
        for _ in 0..REPEATS_MAX {
            let is_lost = matches!(&result, Err(Error::NoResponse { cause, .. })
                if !matches!(**cause, Cause::Timeout(_)));
            if !is_lost || !self.is_applied_once(&request) {
                break;
            }
            tokio::time::sleep(REPEAT_PAUSE).await;
            match self.send_until_authorized(&request).await {
                // It may still have been executed before.
                Err(Error::NoMember(_)) => {}
                Ok(answer) if is_inconclusive(&answer) => {}
                repeated => result = repeated,
            }
        }
        result
    }

    /// Add an idempotency key to a write, if this client does that.
    fn add_key<'r>(&self, request: &'r Request) -> Cow<'r, Request> {
        let is_write = request.method != Method::GET;
        if !self.sends_idempotency_key || !is_write || request.idempotency_key.is_some() {
            return Cow::Borrowed(request);
        }
        Cow::Owned(Request {
            idempotency_key: random_key(),
            ..request.clone()
        })
    }

    /// Whether the member that responded last applies a write with an idempotency key once, however often it is sent.
    #[doc(hidden)]
    pub fn repeats_writes(&self) -> bool {
        self.is_at_oxetcd()
    }

    /// Returns whether the member that responded last is of this project.
    #[doc(hidden)]
    pub fn is_at_oxetcd(&self) -> bool {
        self.server_deduplicates.load(Ordering::Relaxed)
    }

    /// Whether the members apply a request once, however often it is sent.
    fn is_applied_once(&self, request: &Request) -> bool {
        // Changes of members, settings, users and roles ignore the key.
        let is_for_keys = request::is_for_keys(&request.target);
        is_for_keys && request.idempotency_key.is_some() && self.repeats_writes()
    }

    async fn send_to_any(&self, request: &Request) -> Result<Answer, Error> {
        let (mut tried, mut lost) = (Vec::new(), None);
        let mut round = self.start_round();
        while let Some(member) = &round.next(&tried).await {
            self.observe(member, request);
            let outcome = self.send_to(member, request).await;
            if let Err(failure) = &outcome {
                self.report(Step::Failure(member, &failure.cause));
            }
            match outcome {
                // The refusal of a repetition says nothing about the first attempt.
                Ok(answer) if lost.is_some() && is_inconclusive(&answer) => {}
                Ok(answer) => {
                    // The caller may turn to the next member, which a name alone does not have.
                    if answer.is_worth_failover() && member.is_name() {
                        Box::pin(self.resolve_name(member)).await;
                    }
                    self.prefer(member);
                    return Ok(answer);
                }
                Err(failure) if failure.sent && !request.is_repeatable() => {
                    self.pass_over(member).await;
                    let error = Error::NoResponse {
                        member: member.clone(),
                        cause: Box::new(failure.cause),
                        index: failure.index,
                    };
                    if !self.is_applied_once(request) {
                        return Err(error);
                    }
                    lost = Some(error);
                }
                Err(failure) => tried.push((member.clone(), failure.cause)),
            }
        }
        Err(lost.unwrap_or(Error::NoMember(tried)))
    }

    fn note_cluster_id(&self, response: &Response) {
        if let Some(id) = response.cluster_id() {
            let mut known = lock(&self.cluster_id);
            if known.as_deref() != Some(id) {
                *known = Some(String::from(id));
            }
        }
    }

    /// Returns the index of the member to try first.
    fn preferred(&self) -> usize {
        self.unused_socket()
            .unwrap_or_else(|| self.preferred.load(Ordering::Relaxed))
    }

    /// Sends a request to one member, and follows its redirects.
    async fn send_to(&self, member: &Address, request: &Request) -> Result<Answer, Failure> {
        self.replace_expired_certificate();
        self.check_same_rights(member).await?;
        self.send_unchecked(member, request).await
    }

    /// Does the same as [`Client::send_to`], also if the caller has fewer rights at that member than at the socket.
    async fn send_with_any_rights(
        &self,
        member: &Address,
        request: &Request,
    ) -> Result<Answer, Failure> {
        self.replace_expired_certificate();
        self.send_unchecked(member, request).await
    }

    /// Sends a request with the present certificate, and without a check of the caller's rights.
    async fn send_unchecked(&self, member: &Address, request: &Request) -> Result<Answer, Failure> {
        let is_learned = self.is_learned(member);
        if request.method != Method::GET {
            self.probe_if_learned(member).await?;
        }
        let mut request = request.clone();
        request.timeout = request.timeout.map(|limit| self.timeout.unwrap_or(limit));
        let (responder, response) = match self.follow_redirects(member, &request).await {
            Ok(responded) => responded,
            Err(failure) => {
                let response = Box::pin(self.answer_for_grpc_port(member, failure)).await?;
                (member.clone(), response)
            }
        };
        if is_learned {
            self.check_same_cluster(&response).map_err(Failure::sent)?;
        }
        if member.is_socket() && response.status.is_success() {
            self.is_local
                .store(responder.is_socket(), Ordering::Relaxed);
        }
        self.note_cluster_id(&response);
        self.note_refusal(&response);
        self.note_proxy(&responder, &response);
        let answer = Answer::new(responder, response);
        let is_outage = answer.is_proxy_outage();
        self.has_proxy_outage.store(is_outage, Ordering::Relaxed);
        if !is_outage {
            self.server_deduplicates
                .store(answer.is_oxetcd, Ordering::Relaxed);
        }
        Ok(answer)
    }
}

/// Returns whether a repeated write was refused before the member looked for its first attempt.
fn is_inconclusive(answer: &Answer) -> bool {
    // 409 says that it has found the first attempt.
    answer.is_worth_failover() && answer.status != 409 || matches!(answer.status, 401 | 413)
}

/// A random idempotency key; none if the system has no random numbers.
pub fn random_key() -> Option<String> {
    let mut bytes = [0; 16];
    SystemRandom::new().fill(&mut bytes).ok()?;
    Some(format!("{:032x}", u128::from_le_bytes(bytes)))
}
