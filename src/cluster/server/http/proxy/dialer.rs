//! Opens and keeps the connections of a proxy.
//!
//! All requests for an address wait for one attempt, which outlives their timeouts. So a stalled member gets few new
//! connections, and is used as soon as it responds. A new connection has served a request, so that no write is sent to a frozen
//! process, a standby, or a member that rejects the certificate after the handshake.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::Response;
use tokio::sync::{Notify, SetOnce};
use tokio::time::{sleep, timeout};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::backoff::{Backoff, jitter};
use oxetcd_lifecycle::membership::enrolment::Verdict;
use oxetcd_system::net::pool::Pool;
use oxetcd_system::net::tls::Connector;
use oxetcd_system::net::{ConnectOptions, ProxyRule, http, open_duplex};

use super::channels::Channel;
use super::connection::{Connection, Exclusive, Transport};
use super::messages::{SendError, make_get, read_short};
use crate::http::reply::is_host_refusal;

/// The number of idle connections of HTTP/1 that are kept; further ones are closed.
const IDLE_MAX: usize = 64;

/// The time after which an idle connection is not reused: the member might close it just as a write is sent.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);

/// The time for which a shared connection to a member that is not in use stays open.
const UNUSED_TIME_MAX: Duration = Duration::from_secs(5);

/// The idle time before a TCP keepalive probe.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// The pause after a failed attempt. It is short, because requests wait for the next attempt.
const RETRY_PAUSE: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));

/// The time for which an attempt goes on after its first request has timed out.
const OVERTIME: Backoff = Backoff::new(Duration::from_secs(6), Duration::from_secs(10));

/// The time after which HTTP/2 is tried again at a host that lacked it.
const HTTP1_FOR: Duration = Duration::from_secs(60);

/// The time that a silent connection gets to respond once a new one has done so.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(1);

/// The connections to all hosts.
pub(crate) struct Dialer {
    pub(super) tls: Connector,
    time_limit: Duration,
    hosts: Mutex<HashMap<Address, Host>>,
    pool: Pool<Exclusive>,
    on_close: Arc<Notify>,
}

/// The state of one address.
#[derive(Default)]
struct Host {
    channels: Vec<Arc<Channel>>,
    attempt: Option<Attempt>,
    /// The consecutive failed attempts.
    failures: u32,
    retry_at: Option<Instant>,
    /// The time at which it served plain requests only in HTTP/1, as peer ports and most reverse proxies do.
    needed_http1: Option<Instant>,
    last_use: Option<Instant>,
}

/// A running attempt to connect.
struct Attempt {
    started: Instant,
    /// Whether the host has accepted HTTP/2.
    result: Arc<SetOnce<Result<bool, Arc<io::Error>>>>,
}

/// A member's reason for not admitting this host, such as its revocation.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct HostRefused(String);

impl HostRefused {
    /// Finds the refusal in an error of [`Dialer::share`].
    pub(super) fn find(error: &io::Error) -> Option<&Self> {
        let shared = error.get_ref()?.downcast_ref::<Arc<io::Error>>()?;
        shared.get_ref()?.downcast_ref()
    }
}

impl Dialer {
    /// Creates a dialer that notifies `on_close` whenever a shared connection ends.
    pub(super) fn new(tls: Connector, time_limit: Duration, on_close: Arc<Notify>) -> Arc<Self> {
        Arc::new(Self {
            tls,
            time_limit,
            hosts: Mutex::default(),
            pool: Pool::new(IDLE_MAX, IDLE_TIME_MAX),
            on_close,
        })
    }

    /// Returns a connection for a plain request: the shared one, unless the host needs HTTP/1.
    pub(crate) async fn connect(self: &Arc<Self>, address: &Address) -> io::Result<Connection> {
        if !self.needs_http1(address) {
            let channel = self.share(address).await?;

            // The attempt may have found that HTTP/2 is served only for gRPC.
            if let Some(channel) = channel
                && !self.needs_http1(address)
            {
                return Ok(self.wrap(Transport::Shared(channel)));
            }
        }
        self.connect_exclusively(address).await
    }

    /// Returns a pooled or a new connection of HTTP/1.
    pub(super) async fn connect_exclusively(&self, address: &Address) -> io::Result<Connection> {
        let connection = match self.pool.take(address) {
            Some(connection) => connection,
            None => {
                let opened = timeout(self.time_limit, self.open_http1(address)).await;
                let opened = opened.unwrap_or_else(|elapsed| Err(elapsed.into()));
                if opened.is_err() {
                    // Further requests share one attempt again.
                    self.with_host(address, Host::forget_protocol);
                }
                opened?
            }
        };
        Ok(self.wrap(Transport::Exclusive(Box::new(connection))))
    }

    /// Returns a shared connection with capacity for a request; none if the host lacks HTTP/2.
    pub(super) async fn share(
        self: &Arc<Self>,
        address: &Address,
    ) -> io::Result<Option<Arc<Channel>>> {
        let sharing = async {
            loop {
                let found = self.with_host(address, |host| {
                    if let Some(channel) = host.find_ready() {
                        return Ok(channel);
                    }
                    let attempt = host
                        .attempt
                        .get_or_insert_with(|| self.start_attempt(address));
                    Err(attempt.result.clone())
                });
                let result = match found {
                    Ok(channel) => return Ok(Some(channel)),
                    Err(attempt) => attempt.wait().await.clone(),
                };

                let has_http2 = result.map_err(|error| io::Error::new(error.kind(), error))?;
                if !has_http2 {
                    return Ok(None);
                }
            }
        };
        timeout(self.time_limit, sharing).await?
    }

    /// Returns the shared connection for a plain request, if one is open.
    pub(crate) fn find_shared(&self, address: &Address) -> Option<Connection> {
        if self.needs_http1(address) {
            return None;
        }
        let channel = self.with_host(address, |host| host.find_ready())?;
        Some(self.wrap(Transport::Shared(channel)))
    }

    /// Returns whether a response of this host is overdue, so that a further connection would only add to its load.
    pub(crate) fn is_stalled(&self, address: &Address) -> bool {
        self.with_host(address, |host| {
            let is_overdue = |attempt: &Attempt| attempt.started.elapsed() >= self.time_limit;
            host.find_silent().is_some() || host.attempt.as_ref().is_some_and(is_overdue)
        })
    }

    /// Waits for `time`, and longer while the shared connection to this host delivers responses.
    pub(crate) async fn quiet_for(&self, address: &Address, time: Duration) {
        match self.with_host(address, |host| host.channels.first().cloned()) {
            Some(channel) => channel.quiet_for(time).await,
            None => sleep(time).await,
        }
    }

    /// Takes a connection back after its response was read to the end.
    pub(crate) fn release(&self, connection: Connection) {
        if let Transport::Exclusive(connection) = connection.transport {
            self.pool.release(*connection);
        }
    }

    /// Closes the connections that have no more use, once their requests have ended.
    pub(crate) fn close_unused(&self, in_use: &Address) {
        self.pool.close_expired();
        self.lock().retain(|address, host| {
            let is_used = host
                .last_use
                .is_some_and(|time| time.elapsed() < UNUSED_TIME_MAX);
            address == in_use || is_used || host.attempt.is_some()
        });
    }

    fn start_attempt(self: &Arc<Self>, address: &Address) -> Attempt {
        let result = Arc::new(SetOnce::new());
        let attempt = Attempt {
            started: Instant::now(),
            result: Arc::clone(&result),
        };

        let connecting = Arc::clone(self).attempt(address.clone());
        tokio::spawn(async move {
            let _ = result.set(connecting.await.map_err(Arc::new));
        });
        attempt
    }

    /// Connects after the pause, and records the result. Returns whether the host has accepted HTTP/2.
    async fn attempt(self: Arc<Self>, address: Address) -> io::Result<bool> {
        if let Some(time) = self.with_host(&address, |host| host.retry_at.take()) {
            sleep(time.saturating_duration_since(Instant::now())).await;
        }

        let failures = self.with_host(&address, |host| host.failures);
        let time_limit = self.time_limit + jitter(OVERTIME.delay_after(failures));
        let opened = timeout(time_limit, self.recover_or_open(&address)).await;
        let opened = opened.unwrap_or_else(|elapsed| Err(elapsed.into()));

        self.with_host(&address, |host| {
            host.attempt = None;
            if opened.is_ok() {
                host.failures = 0;
            } else {
                host.failures = failures.saturating_add(1);
                host.retry_at = Some(Instant::now() + jitter(RETRY_PAUSE.delay_after(failures)));
            }
        });
        opened
    }

    /// Adds a shared connection, unless a silent one responds again: its watches then go on.
    async fn recover_or_open(&self, address: &Address) -> io::Result<bool> {
        let channel = match self.with_host(address, |host| host.find_silent()) {
            None => self.open(address).await?,
            Some(silent) => {
                let replacing = async {
                    let channel = self.open(address).await?;
                    sleep(RECOVERY_TIME_MAX).await;
                    silent.give_up();
                    io::Result::Ok(channel)
                };
                tokio::select! {
                    () = silent.recovered() => return Ok(true),
                    channel = replacing => channel?,
                }
            }
        };

        let Some(channel) = channel else {
            return Ok(false);
        };
        self.with_host(address, |host| host.channels.push(Arc::new(channel)));
        Ok(true)
    }

    /// Opens a connection of HTTP/2. If the host serves no plain request on it, one of HTTP/1 goes into the pool.
    async fn open(&self, address: &Address) -> io::Result<Option<Channel>> {
        let stream = open_duplex(address, &self.tls, self.options()).await?;
        let on_close = Arc::clone(&self.on_close);
        let started = Channel::start(address, stream, self.time_limit, on_close).await;

        // The handshake waits for nothing, so only a response shows that the host speaks HTTP/2.
        if let Ok(mut channel) = started
            && let Ok(response) = channel.probe().await
        {
            channel.cluster = match read_cluster(&response)? {
                Some(cluster) => cluster,
                None => self.fall_back(address).await?,
            };
            return Ok(Some(channel));
        }

        self.fall_back(address).await?;
        Ok(None)
    }

    /// Makes plain requests use HTTP/1, if the host is a member. Returns its cluster id.
    async fn fall_back(&self, address: &Address) -> io::Result<String> {
        let connection = self.open_http1(address).await?;
        let cluster = connection.cluster.clone();
        self.pool.release(connection);

        self.with_host(address, |host| {
            host.needed_http1 = Some(Instant::now());
        });
        Ok(cluster)
    }

    /// Opens a connection of HTTP/1. A response that is not HTTP is [`io::ErrorKind::InvalidData`], as a failed TLS handshake is.
    async fn open_http1(&self, address: &Address) -> io::Result<Exclusive> {
        let opening =
            http::Connection::open(address, &self.tls, &ProxyRule::Direct, self.options());
        let mut connection = Exclusive {
            http: opening.await?,
            cluster: String::new(),
        };

        let response = match connection.send(make_get("/version")).await {
            Ok(response) => read_short(response).await?,
            Err(error @ SendError::NotHttp) => {
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
            Err(error) => return Err(io::Error::other(error)),
        };

        let cluster = read_cluster(&response)?;
        connection.cluster =
            cluster.ok_or_else(|| io::Error::other("it is not a member of a cluster"))?;
        Ok(connection)
    }

    fn needs_http1(&self, address: &Address) -> bool {
        self.with_host(address, |host| host.needed_http1.is_some())
    }

    fn options(&self) -> ConnectOptions {
        ConnectOptions {
            timeout: self.time_limit,
            keepalive: Some(KEEPALIVE),
        }
    }

    fn wrap(&self, transport: Transport) -> Connection {
        Connection {
            transport,
            time_limit: self.time_limit,
        }
    }

    /// Calls `action` with the current state of an address, which counts as a use.
    fn with_host<T>(&self, address: &Address, action: impl FnOnce(&mut Host) -> T) -> T {
        let mut hosts = self.lock();
        let host = hosts.entry(address.clone()).or_default();
        host.last_use = Some(Instant::now());
        host.channels.retain(|channel| !channel.is_closed());

        if host
            .needed_http1
            .is_some_and(|time| time.elapsed() >= HTTP1_FOR)
        {
            host.forget_protocol();
        }
        action(host)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Address, Host>> {
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Host {
    /// Makes the next request try HTTP/2 again, on a new connection: the present ones may be only for gRPC.
    fn forget_protocol(&mut self) {
        if self.needed_http1.take().is_some() {
            self.channels.clear();
        }
    }

    fn find_ready(&self) -> Option<Arc<Channel>> {
        self.channels
            .iter()
            .find(|channel| channel.is_ready())
            .cloned()
    }

    fn find_silent(&self) -> Option<Arc<Channel>> {
        self.channels
            .iter()
            .find(|channel| channel.is_silent())
            .cloned()
    }
}

/// Returns the cluster id in a response to `/version`. The error is a member's reason for refusing this host.
fn read_cluster(response: &Response<Bytes>) -> io::Result<Option<String>> {
    if response.status().is_client_error()
        && let Ok(Verdict {
            message: Some(why), ..
        }) = serde_json::from_slice(response.body())
    {
        if is_host_refusal(response.status()) {
            return Err(io::Error::other(HostRefused(why)));
        }
        return Err(io::Error::other(why));
    }
    if !response.status().is_success() {
        return Ok(None);
    }

    let id = response.headers().get("x-etcd-cluster-id");
    Ok(id.and_then(|id| id.to_str().ok()).map(str::to_owned))
}
