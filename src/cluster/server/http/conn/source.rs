//! The source of a request.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::net::TcpStream;
use tokio_rustls::rustls::pki_types::CertificateDer;

use oxetcd_system::host::log_limit::network;

/// The other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A client on the network.
    Tcp {
        /// The address of the client.
        client: SocketAddr,
        /// The address of this host that the client connected to.
        server: SocketAddr,
        /// The certificate of the client, which was verified; none without one.
        certificate: Option<CertificateDer<'static>>,
    },
    /// A process on this host, through the unix socket.
    Unix {
        /// The id of its user.
        uid: u32,
    },
    /// This process.
    Internal,
}

impl Source {
    /// Returns the other end of a TCP connection without a certificate.
    ///
    /// # Errors
    ///
    /// The operating system's error: the connection was closed already.
    pub(crate) fn from_tcp(stream: &TcpStream) -> io::Result<Self> {
        Ok(Self::Tcp {
            client: stream.peer_addr()?,
            server: stream.local_addr()?,
            certificate: None,
        })
    }

    /// Adds the certificate of the client.
    pub(crate) fn with_certificate(self, certificate: Option<CertificateDer<'static>>) -> Self {
        match self {
            Self::Tcp { client, server, .. } => Self::Tcp {
                client,
                server,
                certificate,
            },
            other @ (Self::Unix { .. } | Self::Internal) => other,
        }
    }

    /// Returns the certificate of the client, which was verified.
    pub(crate) fn certificate(&self) -> Option<&CertificateDer<'static>> {
        match self {
            Self::Tcp { certificate, .. } => certificate.as_ref(),
            Self::Unix { .. } | Self::Internal => None,
        }
    }

    /// Returns the address by which a client is counted; none without a network.
    pub(crate) fn network(&self) -> Option<IpAddr> {
        match self {
            Self::Tcp { client, .. } => Some(network(client.ip())),
            Self::Unix { .. } | Self::Internal => None,
        }
    }

    /// Returns whether the other end is a process on this host. The kernel discards packets from the network that claim to
    /// come from loopback or from an address of this host. Other addresses of the loopback network than the one that
    /// the system itself uses are given to services that are kept apart.
    pub fn is_local(&self) -> bool {
        match self {
            Self::Tcp { client, server, .. } => {
                let client = client.ip().to_canonical();
                let own = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
                own.contains(&client) || client == server.ip().to_canonical()
            }
            Self::Unix { .. } | Self::Internal => true,
        }
    }
}

/// For log lines.
impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { client, .. } => client.ip().to_canonical().fmt(f),
            Self::Unix { uid } => write!(f, "user {uid} of this host"),
            Self::Internal => f.write_str("this process"),
        }
    }
}
