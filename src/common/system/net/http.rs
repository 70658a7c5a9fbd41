//! An HTTP/1.1 client connection.

use std::io;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{
    CACHE_CONTROL, HOST, HeaderName, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT,
};
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::TokioIo;
use tokio::task::JoinHandle;

use oxetcd_base::cluster::Address;

use super::connect::{ConnectError, ConnectOptions, Duplex, open_duplex, start_tls};
use super::proxy::ProxyRule;
use super::tls::Connector;

/// The copy of the `Server` header in a response to [`OWN_AGENT`], since reverse proxies replace the original.
pub const OWN_SERVER: HeaderName = HeaderName::from_static("x-oxetcd-server");

/// The `User-Agent` of our clients. A member whose v2 API is off still serves their requests for administration.
pub const OWN_AGENT: HeaderValue = HeaderValue::from_static("oxetcd");

/// The header with which a worker or standby marks the requests of root at its socket. It removes it from all requests that it gets.
pub const AS_HOST: (HeaderName, HeaderValue) = (
    HeaderName::from_static("x-oxetcd-as-host"),
    HeaderValue::from_static("true"),
);

/// A connection to one server. It closes once it and the body of its last response are dropped.
pub struct Connection {
    sender: SendRequest<Full<Bytes>>,
    server: Address,
    /// The task that does the IO; none once it has been awaited.
    task: Option<JoinHandle<hyper::Result<()>>>,
    /// Whether a request was sent on it.
    is_used: bool,
    /// The headers of every request.
    headers: HeaderMap,
    /// The URL of the server, if a proxy needs it in the request line.
    origin: Option<String>,
}

/// A request without a response.
#[derive(Debug, thiserror::Error)]
#[error("{}", root_cause(.error))]
pub struct SendError {
    /// Whether the server may have received the request.
    pub is_sent: bool,
    pub error: hyper::Error,
}

/// Returns the innermost error of a chain.
pub fn root_cause(error: &hyper::Error) -> &(dyn std::error::Error + 'static) {
    let mut cause: &(dyn std::error::Error + 'static) = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause
}

/// Adds [`OWN_AGENT`] to a request for administration that names no other agent.
pub fn name_own_agent<B>(request: &mut Request<B>) {
    let path = request.uri().path();
    if path.starts_with("/v2/") && !path.starts_with("/v2/keys") {
        request.headers_mut().entry(USER_AGENT).or_insert(OWN_AGENT);
    }
}

impl Connection {
    /// Connects to `server`, with TLS if its URL is `https`.
    pub async fn open(
        server: &Address,
        tls: &Connector,
        rule: &ProxyRule,
        options: ConnectOptions,
    ) -> Result<Self, ConnectError> {
        let failed = |error: String| ConnectError::System(io::ErrorKind::Other, error);
        let proxy = rule.select(server)?;
        let stream: Box<dyn Duplex> = match &proxy {
            Some(proxy) => {
                Box::new(start_tls(server, tls, proxy.connect(server, options).await?).await?)
            }
            None => open_duplex(server, tls, options).await?,
        };
        let host = if server.is_socket() {
            "localhost".to_owned()
        } else {
            server.without_zone().to_string()
        };
        let host = HeaderValue::try_from(host).map_err(|error| failed(error.to_string()))?;
        let mut headers = HeaderMap::from_iter([(HOST, host)]);
        let mut origin = None;
        if let Some(proxy) = proxy.filter(|_| !server.tls) {
            origin = Some(server.url());
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
            headers.extend(
                proxy
                    .authorization
                    .map(|value| (PROXY_AUTHORIZATION, value)),
            );
        }
        let (sender, connection) = handshake(TokioIo::new(stream))
            .await
            .map_err(|error| failed(error.to_string()))?;
        Ok(Self {
            sender,
            server: server.clone(),
            task: Some(tokio::spawn(connection)),
            is_used: false,
            headers,
            origin,
        })
    }

    /// Replaces the `Host` header of all requests, which is the server's address by default.
    pub fn set_host(&mut self, host: HeaderValue) {
        self.headers.insert(HOST, host);
    }

    /// Sends a request whose URI is a path. Returns the head of the response.
    pub async fn send(
        &mut self,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, SendError> {
        request.headers_mut().extend(self.headers.clone());
        name_own_agent(&mut request);
        if let Some(origin) = &self.origin
            && let Ok(url) = format!("{origin}{}", request.uri()).parse()
        {
            *request.uri_mut() = url;
        }
        if std::mem::replace(&mut self.is_used, true) {
            // A closed connection returns the request below.
            let _ = self.sender.ready().await;
        }
        let mut error = match self.sender.try_send_request(request).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        let is_sent = error.take_message().is_none();
        // The connection has failed. Its error, such as a TLS alert, is more specific than that of the request.
        let ended = match self.task.take() {
            Some(task) => task.await.ok().and_then(Result::err),
            None => None,
        };
        Err(SendError {
            is_sent,
            error: ended.unwrap_or_else(|| error.into_error()),
        })
    }

    pub(super) fn is_ready_for(&self, server: &Address) -> bool {
        self.server == *server && self.sender.is_ready()
    }

    /// Waits until the connection has ended. It is cancel safe.
    pub async fn closed(&mut self) {
        if let Some(task) = &mut self.task {
            let _ = task.await;
        }
        self.task = None;
    }

    /// Returns whether the connection has ended.
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}
