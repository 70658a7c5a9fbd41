//! HTTP proxies, for servers outside the cluster.

use std::io;
use std::net::Ipv4Addr;

use hyper::Uri;
use hyper::header::HeaderValue;
use hyper_util::client::proxy::matcher::Matcher;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use oxetcd_base::cluster::Address;

use super::connect::{ConnectError, ConnectOptions, connect_tcp};
use super::tls::HANDSHAKE_TIMEOUT;

/// The size limit of the response to CONNECT, in bytes.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// The rule that selects the proxy for a server.
#[derive(Clone)]
pub enum ProxyRule {
    /// No proxy.
    Direct,
    /// `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`, also in lower case. Loopback and link-local servers are exempt.
    Environment,
    /// The proxy with this URL.
    Always(String),
}

/// An HTTP proxy.
pub(super) struct Proxy {
    address: Address,
    /// The value of `Proxy-Authorization`.
    pub(super) authorization: Option<HeaderValue>,
}

impl ProxyRule {
    /// Returns the proxy for `server`. An unusable one is an error, not a reason to connect directly.
    pub(super) fn select(&self, server: &Address) -> Result<Option<Proxy>, ConnectError> {
        let name = if server.tls {
            "HTTPS_PROXY"
        } else {
            "HTTP_PROXY"
        };
        let (name, url) = match self {
            Self::Always(url) => ("the proxy", url.clone()),
            Self::Environment if !is_exempt(server) => (name, variable(name)),
            Self::Environment | Self::Direct => return Ok(None),
        };
        if url.is_empty() {
            return Ok(None);
        }
        let unusable = || {
            let message = format!("{name} is not of the form http://[USER:PASSWORD@]HOST:PORT");
            ConnectError::System(io::ErrorKind::InvalidInput, message)
        };
        Proxy::parse(url).map(Some).ok_or_else(unusable)
    }
}

impl Proxy {
    fn parse(url: String) -> Option<Self> {
        let found = Matcher::builder()
            .all(url)
            .build_lossy()
            .intercept(&Uri::from_static("http://any/"))?;
        let address = Address::parse_with_port(&found.uri().to_string(), 80).ok()?;
        let authorization = found.basic_auth().cloned();
        (!address.tls).then_some(Self {
            address,
            authorization,
        })
    }

    /// Connects to the proxy, and for an `https` server opens a tunnel.
    pub(super) async fn connect(
        &self,
        server: &Address,
        options: ConnectOptions,
    ) -> Result<TcpStream, ConnectError> {
        let connecting = async {
            let mut stream = connect_tcp(&self.address, options).await?;
            if server.tls {
                tokio::time::timeout(HANDSHAKE_TIMEOUT, self.tunnel(&mut stream, server)).await??;
            }
            io::Result::Ok(stream)
        };
        let failed = |error: io::Error| {
            ConnectError::System(error.kind(), format!("proxy {}: {error}", self.address))
        };
        connecting.await.map_err(failed)
    }

    async fn tunnel(&self, stream: &mut TcpStream, server: &Address) -> io::Result<()> {
        let credentials = self
            .authorization
            .as_ref()
            .and_then(|value| value.to_str().ok());
        let header = credentials
            .map(|value| format!("Proxy-Authorization: {value}\r\n"))
            .unwrap_or_default();
        stream
            .write_all(
                format!("CONNECT {server} HTTP/1.1\r\nHost: {server}\r\n{header}\r\n").as_bytes(),
            )
            .await?;
        // Nothing follows a successful response: in TLS, the client speaks first.
        let mut head = Vec::new();
        while head.len() < HEAD_BYTES_MAX && stream.read_buf(&mut head).await? > 0 {
            let mut headers = [httparse::EMPTY_HEADER; 64];
            let mut response = httparse::Response::new(&mut headers);
            if response
                .parse(&head)
                .map_err(io::Error::other)?
                .is_complete()
            {
                return match response.code.unwrap_or_default() {
                    200..300 => Ok(()),
                    status => Err(io::Error::other(format!(
                        "CONNECT {server} was refused with status {status}"
                    ))),
                };
            }
        }
        Err(io::Error::other("incomplete response to CONNECT"))
    }
}

fn is_exempt(server: &Address) -> bool {
    let is_link_local = server.host.contains('%')
        || server
            .host
            .parse()
            .is_ok_and(|ip: Ipv4Addr| ip.is_link_local());
    // Remove the server's port from the entries, because the matcher knows no ports.
    let (list, port) = (variable("NO_PROXY"), format!(":{}", server.port));
    let entries: Vec<&str> = list
        .split(',')
        .map(|entry| entry.trim().trim_end_matches(&port))
        .collect();
    let matcher = Matcher::builder()
        .all("http://any")
        .no(entries.join(","))
        .build_lossy();
    let is_listed = server
        .url()
        .parse()
        .is_ok_and(|url| matcher.intercept(&url).is_none());
    server.is_socket() || server.is_loopback() || is_link_local || is_listed
}

fn variable(name: &str) -> String {
    let values = [name.to_owned(), name.to_lowercase()].map(std::env::var);
    values
        .into_iter()
        .flatten()
        .find(|value| !value.is_empty())
        .unwrap_or_default()
}
