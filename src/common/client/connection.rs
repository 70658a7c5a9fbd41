//! One exchange with one server: its connection, credentials and timeout.

use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::{Body as _, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, USER_AGENT};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::mutex::lock;
use oxetcd_fleet::change_header::{CHANGE_HEADER, ChangeHeader};
use oxetcd_fleet::history::CLAIM_HEADER;
use oxetcd_fleet::report::SHOW_OUTPUT_HEADER;
use oxetcd_system::net::http::{AS_HOST, Connection, OWN_AGENT, SendError};
use oxetcd_system::net::pool::Pool;
use oxetcd_system::net::tls::Connector;
use oxetcd_system::net::{ConnectOptions, ProxyRule};

use super::error::{Cause, Failure};
use super::fallback::FallbackRoute;
use super::relay::{V3_PREFIX, V3_WATCH};
use super::request::is_for_keys;
use super::response::{BODY_BYTES_MAX, Response};
use super::{Client, Request, v3};

/// The longest request and response of a v3 call, in bytes of protobuf; none for no limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct MessageLimits {
    pub request: Option<usize>,
    pub response: Option<usize>,
}

/// How a connection to a member is opened; after the timeout the next member is tried.
const OPTIONS: ConnectOptions = ConnectOptions {
    timeout: Duration::from_secs(2),
    keepalive: Some(Duration::from_secs(3)),
};

/// The number of idle connections that are kept; one more is closed.
const IDLE_MAX: usize = 128;

/// The timeout of a request that precedes the real one.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

#[doc(hidden)]
impl Client {
    /// Connects through the HTTP proxy that `rule` selects; by default there is none.
    pub fn with_proxy(mut self, rule: ProxyRule) -> Self {
        self.transport.proxy = rule;
        self
    }

    /// Asks for the output of commands also where it may quote a secret.
    pub fn with_secret_output(mut self) -> Self {
        self.transport.asks_for_output = true;
        self
    }

    /// Makes each write of keys a change with these terms.
    #[doc(hidden)]
    #[must_use]
    pub fn with_change_header(mut self, header: &ChangeHeader) -> Self {
        self.transport.change = Some(header.encode());
        self
    }

    /// Names the person behind the requests, which the history shows as a claim.
    pub fn with_claim(mut self, name: &str) -> Self {
        self.transport.claim = Some(utf8_percent_encode(name, NON_ALPHANUMERIC).to_string());
        self
    }

    /// Asks for the rights of the host whose certificate the connector shows. A member's certificate gives root's.
    pub fn with_host_rights(mut self) -> Self {
        self.transport.acts_as_host = true;
        self
    }

    /// Refuses to use a server without TLS while there is a user, if `is_protected`. A unix socket needs no TLS.
    pub fn with_protected_password(mut self, is_protected: bool) -> Self {
        self.transport.protects_password = is_protected;
        self
    }

    /// Adds `parameters` to the query of each request for v2 keys. An observer sees the requests without them.
    pub fn with_implied_parameters(mut self, parameters: &'static [&'static str]) -> Self {
        self.transport.implied_parameters = parameters;
        self
    }

    /// Sets the timeout for opening a connection.
    pub fn with_connect_timeout(mut self, limit: Duration) -> Self {
        self.transport.options.timeout = limit;
        self
    }
}

/// The connections of a client, and the credentials that are sent on them.
pub(super) struct Transport {
    pub(super) pool: Pool,
    pub(super) tls: Mutex<Connector>,
    proxy: ProxyRule,
    pub(super) options: ConnectOptions,
    /// The connections for v3 calls.
    pub(super) channels: v3::Channels,
    pub(super) message_limits: MessageLimits,
    /// The longest body that is read.
    pub(super) body_bytes_max: usize,
    /// The header with the credentials of a user.
    pub(super) authorization: Mutex<Option<HeaderValue>>,
    /// The same credentials for the v3 API.
    pub(super) login: v3::Login,
    /// The value of [`CLAIM_HEADER`].
    pub(super) claim: Option<String>,
    /// The value of [`CHANGE_HEADER`].
    pub(super) change: Option<String>,
    /// Whether requests have [`SHOW_OUTPUT_HEADER`].
    asks_for_output: bool,
    /// Whether requests have the header [`AS_HOST`].
    acts_as_host: bool,
    pub(super) fallback: Mutex<FallbackRoute>,
    /// Whether the credentials are kept from servers without TLS.
    protects_password: bool,
    /// The parameters that are added to each request for v2 keys.
    implied_parameters: &'static [&'static str],
    /// The servers that are sent the credentials.
    trusted: Mutex<Vec<Address>>,
}

impl Transport {
    /// Creates a transport that sends credentials to the `trusted` servers.
    pub(super) fn new(trusted: Vec<Address>) -> Self {
        Self {
            trusted: Mutex::new(trusted),
            pool: Pool::new(IDLE_MAX, Duration::MAX),
            tls: Mutex::default(),
            proxy: ProxyRule::Direct,
            options: OPTIONS,
            channels: v3::Channels::default(),
            message_limits: MessageLimits::default(),
            claim: None,
            change: None,
            asks_for_output: false,
            acts_as_host: false,
            fallback: Mutex::default(),
            protects_password: false,
            implied_parameters: &[],
            body_bytes_max: BODY_BYTES_MAX,
            authorization: Mutex::default(),
            login: v3::Login::default(),
        }
    }

    /// Returns whether `server` is sent the credentials.
    pub(super) fn trusts(&self, server: &Address) -> bool {
        let trusted = lock(&self.trusted);
        trusted.contains(server) || server.ip.is_some() && trusted.contains(&server.with_ip(None))
    }

    /// Returns whether `member` is shown the certificate of this host.
    pub(super) fn shows_host_certificate(&self, member: &Address) -> bool {
        lock(&self.fallback).find_connector(member).is_some()
    }

    /// Returns whether requests to `member` have the header [`AS_HOST`].
    pub(super) fn asks_as_host(&self, member: &Address) -> bool {
        self.acts_as_host || self.shows_host_certificate(member)
    }

    /// Returns the TLS settings for `member`.
    pub(super) fn find_connector(&self, member: &Address) -> Connector {
        let of_host = lock(&self.fallback).find_connector(member).cloned();
        of_host.unwrap_or_else(|| lock(&self.tls).clone())
    }

    /// Sends the credentials to `member` from now on.
    pub(super) fn trust(&self, member: &Address) {
        if !self.trusts(member) {
            lock(&self.trusted).push(member.clone());
        }
    }

    /// Returns whether requests name a user, by a password or by a token.
    pub(super) fn has_user(&self) -> bool {
        lock(&self.authorization).is_some() || self.login.has_given_token()
    }

    /// Fails if a request to `server` would expose a password that must be protected, or a token that stands for it.
    pub(super) fn check_encryption(&self, server: &Address) -> Result<(), Failure> {
        let is_exposed = server.is_plain_tcp() && self.has_user();
        if self.protects_password && is_exposed {
            return Err(Failure::unsent(Cause::Unencrypted(server.url())));
        }
        Ok(())
    }

    /// Reads a small endpoint of a server, without following redirects.
    pub(super) async fn probe(&self, server: &Address, path: &str) -> Result<Response, Cause> {
        let request = Request {
            timeout: Some(PROBE_TIMEOUT),
            ..Request::page(path)
        };
        let response = self.exchange(server, path, &request).await;
        response.map_err(|failure| failure.cause)
    }

    /// Sends a request to a member and read the whole response.
    ///
    /// # Errors
    ///
    /// A [`Failure`]: no connection, no response in time, a connection that failed, or an incomplete response.
    pub(super) async fn exchange(
        &self,
        member: &Address,
        target: &str,
        request: &Request,
    ) -> Result<Response, Failure> {
        let work = self.exchange_without_timeout(member, target, request);
        match request.timeout {
            None => work.await,
            Some(limit) => tokio::time::timeout(limit, work)
                .await
                .unwrap_or_else(|_| Err(Failure::sent(Cause::Timeout(limit)))),
        }
    }

    async fn exchange_without_timeout(
        &self,
        member: &Address,
        target: &str,
        request: &Request,
    ) -> Result<Response, Failure> {
        let (connection, response) = self.send_pooled(member, target, request).await?;
        let response = Response::read(response, self.body_bytes_max).await?;
        self.pool.release(connection);
        Ok(response)
    }

    /// Sends a request that may start a stream, and returns the response without the body of that stream.
    pub(super) async fn peek(
        &self,
        member: &Address,
        request: &Request,
    ) -> Result<Response, Failure> {
        let (connection, response) = self.send_pooled(member, &request.target, request).await?;
        if response.body().size_hint().exact().is_none() {
            return Ok(Response {
                status: response.status(),
                headers: response.headers().clone(),
                body: Bytes::new(),
            });
        }

        let response = Response::read(response, self.body_bytes_max).await?;
        self.pool.release(connection);
        Ok(response)
    }

    /// Sends a request on an idle connection, or on a new one.
    async fn send_pooled(
        &self,
        member: &Address,
        target: &str,
        request: &Request,
    ) -> Result<(Connection, hyper::Response<Incoming>), Failure> {
        loop {
            let message = self.message(member, target, request)?;
            let (mut connection, is_pooled) = match self.pool.take(member) {
                Some(connection) => (connection, true),
                None => (self.connect(member).await?, false),
            };
            match connection.send(message).await {
                Ok(response) => return Ok((connection, response)),
                // The server closed it while it was idle.
                Err(error) if is_pooled && !error.is_sent => {}
                Err(error) => return Err(self.to_failure(member, &error)),
            }
        }
    }

    /// Sends a request on a connection that then lives as long as the response's body.
    ///
    /// # Errors
    ///
    /// A [`Failure`]: no connection, or one that failed before the response's headers.
    pub(super) async fn open(
        &self,
        member: &Address,
        request: &Request,
    ) -> Result<hyper::Response<Incoming>, Failure> {
        let (_, response) = self.send_pooled(member, &request.target, request).await?;
        Ok(response)
    }

    async fn connect(&self, member: &Address) -> Result<Connection, Failure> {
        let tls = self.find_connector(member);
        let opened = Box::pin(Connection::open(member, &tls, &self.proxy, self.options)).await;
        opened.map_err(|error| Failure::unsent(Cause::Connect(error)))
    }

    fn to_failure(&self, member: &Address, error: &SendError) -> Failure {
        // In TLS 1.3 the verdict on the client's certificate follows the handshake.
        lock(&self.tls).failures.record(member, &error.error);
        Failure {
            sent: error.is_sent,
            ..Failure::unsent(Cause::Connection(error.to_string()))
        }
    }

    /// Returns `target` with the implied parameters that it lacks. The target of a redirect has them already.
    fn add_parameters(&self, target: &str) -> String {
        let mut complete = target.to_owned();
        if !is_for_keys(target) {
            return complete;
        }

        let query = target.split_once('?').map_or("", |(_, query)| query);
        for parameter in self.implied_parameters {
            if !query.split('&').any(|given| given == *parameter) {
                complete.push(if complete.contains('?') { '&' } else { '?' });
                complete.push_str(parameter);
            }
        }
        complete
    }

    fn message(
        &self,
        member: &Address,
        target: &str,
        request: &Request,
    ) -> Result<hyper::Request<Full<Bytes>>, Failure> {
        self.check_encryption(member)?;

        let mut message = hyper::Request::builder()
            .method(request.method.clone())
            .uri(self.add_parameters(target))
            .header(USER_AGENT, OWN_AGENT);
        let authorization = if request.target.starts_with(V3_PREFIX) {
            self.login.token()
        } else {
            lock(&self.authorization).clone()
        };
        if let Some(authorization) = authorization
            && self.trusts(member)
        {
            message = message.header(AUTHORIZATION, authorization);
        }
        if self.asks_for_output {
            message = message.header(SHOW_OUTPUT_HEADER, "true");
        }
        if let Some(claim) = self.claim.as_ref().filter(|_| !request.method.is_safe()) {
            message = message.header(CLAIM_HEADER, claim);
        }
        if let Some(change) = self.change.as_ref().filter(|_| !request.method.is_safe()) {
            message = message.header(CHANGE_HEADER, change);
        }
        if self.asks_as_host(member) {
            message = message.header(AS_HOST.0, AS_HOST.1);
        }
        if request.target == V3_WATCH {
            // A member that loses its leader ends the stream.
            message = message.header("Grpc-Metadata-Hasleader", "true");
        }
        if let Some(key) = &request.idempotency_key {
            message = message.header("Idempotency-Key", key);
        }
        let mut bytes = Bytes::new();
        if let Some(body) = &request.body {
            let (sent, kind) = body.parts();
            message = message.header(CONTENT_TYPE, kind);
            bytes = sent.clone();
        }
        message
            .body(Full::new(bytes))
            .map_err(|_| Failure::unsent(Cause::Target(target.to_owned())))
    }
}
