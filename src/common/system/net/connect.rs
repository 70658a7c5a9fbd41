//! Opening a connection, with TLS if the address says so.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::time::timeout;

use oxetcd_base::cluster::Address;

use super::race::race;
use super::stream::Stream;
use super::tls::Connector;

/// The number of unanswered keepalive probes after which the kernel closes a connection.
const KEEPALIVE_PROBES: u32 = 3;

/// The timeout and keepalive of a connection.
#[derive(Clone, Copy, Debug)]
pub struct ConnectOptions {
    /// Timeout for name lookup and TCP handshake together; the TLS handshake has its own.
    pub timeout: Duration,
    /// Idle time before the first keepalive probe, and the time between probes; none for no keepalive.
    pub keepalive: Option<Duration>,
}

/// A failure to connect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// The host name has no address; the resolver's message.
    #[error("cannot resolve host {0:?}: {1}")]
    NameNotFound(String, String),
    /// The host refused the connection: no process listens on the port.
    #[error("connection refused")]
    Refused,
    /// No connection within this time.
    #[error("no connection within {} s", .0.as_secs_f64())]
    Timeout(Duration),
    /// Another error of the system, such as an unreachable network.
    #[error("cannot connect: {1}")]
    System(io::ErrorKind, String),
    /// TCP is connected, and the TLS handshake failed.
    #[error("connected, but the TLS handshake failed: {1}")]
    Tls(io::ErrorKind, String),
}

impl From<ConnectError> for io::Error {
    fn from(error: ConnectError) -> Self {
        let kind = match &error {
            ConnectError::NameNotFound(..) => io::ErrorKind::NotFound,
            ConnectError::Refused => io::ErrorKind::ConnectionRefused,
            ConnectError::Timeout(_) => io::ErrorKind::TimedOut,
            ConnectError::System(kind, _) | ConnectError::Tls(kind, _) => *kind,
        };
        Self::new(kind, error)
    }
}

/// A connection of any kind. [`Stream`] has no variant for TLS over a unix socket.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Duplex for S {}

/// Opens a connection as [`connect`] does, with TLS also for a `unixs` URL.
pub async fn open_duplex(
    to: &Address,
    tls: &Connector,
    options: ConnectOptions,
) -> Result<Box<dyn Duplex>, ConnectError> {
    let stream = connect(to, tls, options).await?;
    if !(to.is_socket() && to.tls) {
        return Ok(Box::new(stream));
    }
    // As in etcd, the server's name is that of the file, without a port.
    let file = to.host.rsplit('/').next().unwrap_or_default();
    let name = file.rsplit_once(':').map_or(file, |(name, _)| name);
    let secured = tls.connect(name, stream).await;
    Ok(Box::new(
        secured.map_err(|error| record_tls_failure(to, tls, &error))?,
    ))
}

/// Opens a connection as [`open_duplex`] does, for HTTP/2.
pub async fn open_for_http2(
    to: &Address,
    tls: &Connector,
    options: ConnectOptions,
) -> Result<Box<dyn Duplex>, ConnectError> {
    let tls = tls.for_http2();
    if to.is_socket() {
        return open_duplex(to, &tls, options).await;
    }

    let stream = connect_tcp(to, options).await?;
    // The kernel sends no keepalive probes while data is unacknowledged. Without this limit, one request on a dead
    // connection would keep the streams that share it waiting for many minutes.
    let silence_max = options.keepalive.map(|time| time * (KEEPALIVE_PROBES + 1));
    let _ = SockRef::from(&stream).set_tcp_user_timeout(silence_max);
    Ok(Box::new(start_tls(to, &tls, stream).await?))
}

/// Opens a connection to `to`, a unix socket or a host, with TLS by `tls` if its URL is `https`.
///
/// # Errors
///
/// The same as for [`connect_tcp`], and [`ConnectError::Tls`] if the handshake failed or timed out.
pub async fn connect(
    to: &Address,
    tls: &Connector,
    options: ConnectOptions,
) -> Result<Stream, ConnectError> {
    if to.is_socket() {
        let connected = timeout(options.timeout, UnixStream::connect(&to.host)).await;
        let connected = connected.map_err(|_| ConnectError::Timeout(options.timeout))?;
        return connected.map(Stream::Unix).map_err(to_connect_error);
    }
    start_tls(to, tls, connect_tcp(to, options).await?).await
}

/// Performs the TLS handshake if the URL of `to` is `https`.
pub(super) async fn start_tls(
    to: &Address,
    tls: &Connector,
    stream: TcpStream,
) -> Result<Stream, ConnectError> {
    if !to.tls && !tls.is_required {
        return Ok(Stream::Plain(stream));
    }
    let stream = tls
        .connect(&to.host, stream)
        .await
        .map_err(|error| record_tls_failure(to, tls, &error))?;
    Ok(Stream::Tls(Box::new(stream)))
}

fn record_tls_failure(to: &Address, tls: &Connector, error: &io::Error) -> ConnectError {
    tls.failures.record(to, error);
    ConnectError::Tls(error.kind(), error.to_string())
}

/// Open a TCP connection without delayed writes, trying each address of the host. The name is looked up each
/// time.
///
/// # Errors
///
/// [`ConnectError::NameNotFound`] if the name has no address; [`ConnectError::Refused`] and
/// [`ConnectError::System`] with the error of the last address; [`ConnectError::Timeout`].
pub async fn connect_tcp(to: &Address, options: ConnectOptions) -> Result<TcpStream, ConnectError> {
    let stream = timeout(options.timeout, try_addresses(to))
        .await
        .map_err(|_| ConnectError::Timeout(options.timeout))??;
    // Without these options a small request may wait for an acknowledgement, and a dead connection is
    // noticed later; the connection works all the same.
    let _ = stream.set_nodelay(true);
    if let Some(time) = options.keepalive {
        let keepalive = TcpKeepalive::new()
            .with_time(time)
            .with_interval(time)
            .with_retries(KEEPALIVE_PROBES);
        let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
    }
    Ok(stream)
}

async fn try_addresses(to: &Address) -> Result<TcpStream, ConnectError> {
    let no_name = |error: &str| ConnectError::NameNotFound(to.host.clone(), error.to_owned());
    let connected = connect_any(look_up(to).await?).await;
    connected.map_err(|mut errors| {
        errors
            .pop()
            .map_or_else(|| no_name("it has no address"), to_connect_error)
    })
}

/// Returns the sockets at which `address` may be reached, in the resolver's order.
pub(super) async fn look_up(address: &Address) -> Result<Vec<SocketAddr>, ConnectError> {
    if let Some(ip) = address.ip {
        return Ok(vec![SocketAddr::new(ip, address.port)]);
    }

    let found = lookup_host((address.host.as_str(), address.port)).await;
    let found = found
        .map_err(|error| ConnectError::NameNotFound(address.host.clone(), error.to_string()))?;
    Ok(found.collect())
}

/// Connects as in RFC 8305: the attempts overlap and alternate between IPv6 and IPv4, so that a silent address or a
/// filtered family does not hide the others.
async fn connect_any(mut addresses: Vec<SocketAddr>) -> Result<TcpStream, Vec<io::Error>> {
    let resolved = addresses.clone();
    addresses.sort_by_key(|address| {
        let mut family = resolved
            .iter()
            .filter(|other| other.is_ipv4() == address.is_ipv4());
        family.position(|other| other == address)
    });
    race(&addresses, TcpStream::connect).await
}

fn to_connect_error(error: io::Error) -> ConnectError {
    if error.kind() == io::ErrorKind::ConnectionRefused {
        return ConnectError::Refused;
    }
    ConnectError::System(error.kind(), error.to_string())
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const OPTIONS: ConnectOptions = ConnectOptions {
        timeout: Duration::from_secs(5),
        keepalive: Some(Duration::from_secs(3)),
    };

    #[tokio::test]
    async fn each_failure_has_its_cause() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let address = Address::parse(&address).expect("an address");
        connect_tcp(&address, OPTIONS).await.expect("connected");
        let none = ConnectOptions {
            timeout: Duration::ZERO,
            ..OPTIONS
        };
        if let Err(late) = connect_tcp(&address, none).await {
            assert_eq!(late, ConnectError::Timeout(Duration::ZERO));
        }
        drop(listener);
        let refused = connect_tcp(&address, OPTIONS).await.expect_err("closed");
        assert_eq!(refused, ConnectError::Refused);
        let kind = io::Error::from(refused).kind();
        assert_eq!(kind, io::ErrorKind::ConnectionRefused);
    }

    #[tokio::test]
    async fn a_silent_address_does_not_hide_the_next() {
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        // With its backlog full, a listener drops further SYNs.
        let full = socket.listen(0).expect("listening");
        let silent = full.local_addr().expect("bound");
        let _waiting = TcpStream::connect(silent).await.expect("connected");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let open = listener.local_addr().expect("bound");
        let connected = timeout(
            Duration::from_secs(30),
            connect_any(vec![silent, silent, open]),
        )
        .await;
        let stream = connected.expect("in time").expect("connected");
        assert_eq!(stream.peer_addr().ok(), Some(open));
    }

    #[tokio::test]
    async fn a_failed_handshake_is_not_an_unreachable_host() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let address = Address::parse_with_port(&format!("https://{address}"), 443);
        let address = address.expect("an address");
        tokio::spawn(async move {
            // Closed at once: no TLS is spoken here.
            let _ = listener.accept().await;
        });
        let connected = connect(&address, &Connector::default(), OPTIONS).await;
        let error = connected.err().expect("no TLS");
        assert!(matches!(error, ConnectError::Tls(..)), "{error}");
    }
}
