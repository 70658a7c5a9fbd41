//! The protocols of a port: HTTP, with or without TLS, and at the peer port also the peer protocol. A link begins with a
//! TLS handshake for that protocol, whether HTTP uses TLS or not.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::server::TlsStream;

use oxetcd_replication::transport::PeerPort;
use oxetcd_system::net::Guarded;
use oxetcd_system::net::links::{HANDSHAKE_BYTE, Incoming, is_link, read_client_hello};
use oxetcd_system::net::tls::{Acceptor, Alpn, HANDSHAKE_TIMEOUT};

use super::threads::ClientThreads;

/// The protocols of a port.
#[derive(Clone, Default)]
pub(crate) struct Protocols {
    /// The TLS of HTTP connections; none for plain HTTP.
    pub tls: Option<Acceptor>,
    /// Takes the links; none at other ports than the peer port.
    pub links: Option<Arc<PeerPort>>,
    /// The threads for the connections; none for those of the runtime that accepts them.
    pub lanes: Option<Arc<ClientThreads>>,
}

/// A TLS connection that ends when its certificate is no longer trusted.
pub(crate) type HttpTls<S> = Box<Guarded<TlsStream<S>>>;

/// An accepted connection, by protocol.
pub(crate) enum Opened {
    Http(HttpStream),
    /// The peer protocol, between these addresses, the caller's first.
    Link(Box<Incoming>, [SocketAddr; 2]),
}

/// An accepted connection that speaks HTTP.
pub(crate) enum HttpStream {
    /// Without TLS.
    Plain(TcpStream),
    /// With TLS, and the certificate of the client if it has one.
    Tls(HttpTls<TcpStream>, Option<CertificateDer<'static>>),
    /// The same at the peer port.
    Peer(
        HttpTls<BufReader<TcpStream>>,
        Option<CertificateDer<'static>>,
    ),
}

impl HttpStream {
    /// Returns the certificate of the client.
    pub(crate) fn certificate(&self) -> Option<&CertificateDer<'static>> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(_, certificate) | Self::Peer(_, certificate) => certificate.as_ref(),
        }
    }
}

impl Protocols {
    /// Finds out what an accepted connection speaks, and performs the TLS handshake for HTTP. The
    /// client may wait for `idle_max` before it begins; zero for no limit.
    ///
    /// # Errors
    ///
    /// The handshake failed or timed out, or the client sent nothing.
    pub(crate) async fn open(
        &self,
        stream: TcpStream,
        idle_max: Duration,
        alpn: Alpn,
    ) -> io::Result<Opened> {
        if self.links.is_none() {
            return Ok(Opened::Http(match &self.tls {
                None => HttpStream::Plain(stream),
                Some(tls) => {
                    let acceptor = tls.clone();
                    let handshake = async move { acceptor.accept_with(alpn, stream).await };
                    let stream = match &self.lanes {
                        Some(threads) => threads.offload(handshake).await?,
                        None => handshake.await?,
                    };
                    let certificate = certificate_of(&stream);
                    HttpStream::Tls(Box::new(tls.guard(stream)), certificate)
                }
            }));
        }
        let mut first = [0];
        let peeked = stream.peek(&mut first);
        let length = if idle_max.is_zero() {
            peeked.await?
        } else {
            timeout(idle_max, peeked).await??
        };
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if first != [HANDSHAKE_BYTE] && self.tls.is_none() {
            return Ok(Opened::Http(HttpStream::Plain(stream)));
        }
        let ends = [stream.peer_addr()?, stream.local_addr()?];
        let incoming = timeout(HANDSHAKE_TIMEOUT, read_client_hello(stream)).await??;
        if is_link(&incoming) {
            return Ok(Opened::Link(Box::new(incoming), ends));
        }
        match &self.tls {
            Some(tls) => {
                let stream = tls.continue_handshake(incoming).await?;
                let certificate = certificate_of(&stream);
                Ok(Opened::Http(HttpStream::Peer(
                    Box::new(tls.guard(stream)),
                    certificate,
                )))
            }
            None => {
                let what = "this port serves HTTP without TLS";
                Err(io::Error::new(io::ErrorKind::InvalidData, what))
            }
        }
    }
}

/// Returns the certificate of the client. It was verified, unless TLS is managed.
pub(super) fn certificate_of<S>(stream: &TlsStream<S>) -> Option<CertificateDer<'static>> {
    let (_, session) = stream.get_ref();
    session.peer_certificates()?.first().cloned()
}
