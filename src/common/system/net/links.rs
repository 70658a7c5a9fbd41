//! The TLS of links between members: always TLS 1.3, with or without configured certificates.
//!
//! Without certificates the listener makes one at its start, and the caller accepts any: who the other side is, both
//! prove afterwards by their members' keys, bound to this very connection by its [`Binding`]. With certificates, those
//! are verified as well.
//!
//! A link ends when a reload removes the CA that its certificates were verified with.
//!
//! A link is recognised by its application protocol, [`PROTOCOL`], so that the peer port serves HTTP too.

use std::io;
use std::sync::{Arc, PoisonError, RwLock};

use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
pub use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{Acceptor, NoServerSessionStorage};
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake, TlsConnector, TlsStream};

use super::generated;
use super::guarded::Guarded;
use super::tls::{Error, Prepared, Trust, client_config, server_config, with_timeout};
use crate::config::{TlsFiles, TlsPolicy};

/// The application protocol of a link, in every version of the peer protocol.
pub(crate) const PROTOCOL: &[u8] = b"oxetcd-peer";

/// The first byte of a TLS handshake. No HTTP request begins with it.
pub const HANDSHAKE_BYTE: u8 = 0x16;

/// Versions without renegotiation, and with the exporter that [`Binding`] needs.
const VERSIONS: &[&SupportedProtocolVersion] = &[&TLS13];

/// The label of the channel binding, from RFC 9266.
const BINDING_LABEL: &[u8] = b"EXPORTER-Channel-Binding";

/// The size of the read buffer: the TLS library would read a large message in many small pieces.
const READ_BYTES: usize = 64 << 10;

/// A socket below TLS.
type Socket = BufReader<TcpStream>;

/// An open connection of a link.
pub type LinkStream = Guarded<TlsStream<Socket>>;

/// An accepted connection of which the first message of the TLS handshake was read.
pub type Incoming = StartHandshake<Socket>;

/// A value that only the two ends of one TLS connection know (RFC 9266). What is signed together with it is of no value
/// on another connection.
pub type Binding = [u8; 32];

/// Accepts and opens the connections of links. Clones share their state.
#[derive(Clone)]
pub struct LinkTls {
    files: Option<Arc<TlsFiles>>,
    policy: Arc<TlsPolicy>,
    current: Arc<RwLock<Configs>>,
    reloads: watch::Sender<u64>,
}

#[derive(Clone)]
struct Configs {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    /// Verifies callers; none without a CA file.
    callers: Option<Arc<dyn ClientCertVerifier>>,
    /// Verifies listeners; none without files.
    listeners: Option<Arc<dyn ServerCertVerifier>>,
}

impl LinkTls {
    /// TLS with the peer certificate of `files`, or with a certificate made here.
    ///
    /// # Errors
    ///
    /// The [`Error`] of the first file that cannot be used; [`Error::Library`]: no certificate can be made.
    pub fn open(files: Option<TlsFiles>) -> Result<Self, Error> {
        Self::with_policy(files, TlsPolicy::default())
    }

    /// Opens it as [`LinkTls::open`] does, with the policy's rules for certificates.
    pub fn with_policy(files: Option<TlsFiles>, policy: TlsPolicy) -> Result<Self, Error> {
        let current = configs(files.as_ref(), &policy)?;
        Ok(Self {
            policy: Arc::new(policy),
            files: files.map(Arc::new),
            current: Arc::new(RwLock::new(current)),
            reloads: watch::Sender::default(),
        })
    }

    /// Read the files again, without using them yet. Open links whose CA is gone end when they are used.
    ///
    /// # Errors
    ///
    /// The [`Error`] of the first file that cannot be used.
    pub fn prepare(&self) -> Result<Prepared, Error> {
        let new = self
            .files
            .as_deref()
            .map(|files| configs(Some(files), &self.policy));
        let (new, tls) = (new.transpose()?, self.clone());
        Ok(Prepared::new(move || {
            if let Some(new) = new {
                *tls.current.write().unwrap_or_else(PoisonError::into_inner) = new;
                tls.reloads.send_modify(|count| *count += 1);
            }
        }))
    }

    /// Complete the handshake of an accepted connection.
    ///
    /// # Errors
    ///
    /// The handshake failed or timed out.
    pub async fn accept(&self, incoming: Incoming) -> io::Result<LinkStream> {
        let config = self.configs().server;
        let stream = with_timeout(incoming.into_stream(config)).await?;
        Ok(self.guard(check_protocol(stream.into())?, None))
    }

    /// Perform the handshake of a connection that was opened to `host`.
    ///
    /// # Errors
    ///
    /// The handshake failed or timed out, or the port does not speak the peer protocol.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<LinkStream> {
        let host = match self.files {
            Some(_) => host,
            // The certificate is not verified, so any name will do.
            None => generated::NAME,
        };
        let name = super::certificate::server_name(host)?;
        let connector = TlsConnector::from(self.configs().client);
        let socket = BufReader::with_capacity(READ_BYTES, stream);
        let stream = with_timeout(connector.connect(name.clone(), socket)).await?;
        Ok(self.guard(check_protocol(stream.into())?, Some(name)))
    }

    /// The stream, which ends with an error once a reload has removed the CA of the other side: the listener with this
    /// name, or a caller.
    fn guard(
        &self,
        stream: TlsStream<Socket>,
        listener: Option<ServerName<'static>>,
    ) -> LinkStream {
        let chain = stream.get_ref().1.peer_certificates().map(<[_]>::to_vec);
        let Some(chain) = chain.filter(|_| self.files.is_some()) else {
            return Guarded::new(stream, None);
        };
        let (tls, mut reloads) = (self.clone(), self.reloads.subscribe());
        let distrusted = async move {
            while tls.configs().trusts(&chain, listener.as_ref()) {
                if reloads.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        Guarded::new(stream, Some(Box::pin(distrusted)))
    }

    fn configs(&self) -> Configs {
        let current = self.current.read();
        current.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Configs {
    /// Whether the listener with this name, or a caller, would be accepted now with this certificate chain.
    fn trusts(&self, chain: &[CertificateDer<'_>], listener: Option<&ServerName<'_>>) -> bool {
        let Some((own, others)) = chain.split_first() else {
            return false;
        };
        let now = UnixTime::now();
        match (listener, &self.listeners, &self.callers) {
            (Some(name), Some(listeners), _) => listeners
                .verify_server_cert(own, others, name, &[], now)
                .is_ok(),
            (None, _, Some(callers)) => callers.verify_client_cert(own, others, now).is_ok(),
            (Some(_), None, _) | (None, _, None) => true,
        }
    }
}

/// Read the first message of the TLS handshake of an accepted connection.
///
/// # Errors
///
/// The connection was closed, or what it sent is not TLS.
pub async fn read_client_hello(stream: TcpStream) -> io::Result<Incoming> {
    let socket = BufReader::with_capacity(READ_BYTES, stream);
    LazyConfigAcceptor::new(Acceptor::default(), socket)
        .await
        .map_err(super::explain::io_error)
}

/// Whether the client wants to open a link, and not to send an HTTP request.
pub fn is_link(incoming: &Incoming) -> bool {
    let hello = incoming.client_hello();
    let mut protocols = hello.alpn().into_iter().flatten();
    protocols.any(|protocol| protocol == PROTOCOL)
}

/// The value that binds a signature to this connection.
///
/// # Errors
///
/// The connection has no keys: it failed before.
pub fn binding(stream: &LinkStream) -> io::Result<Binding> {
    let exported = match stream.get_ref() {
        TlsStream::Client(stream) => {
            let connection = stream.get_ref().1;
            connection.export_keying_material([0; 32], BINDING_LABEL, None)
        }
        TlsStream::Server(stream) => {
            let connection = stream.get_ref().1;
            connection.export_keying_material([0; 32], BINDING_LABEL, None)
        }
    };
    exported.map_err(io::Error::other)
}

/// The verified certificate of the other side; none if it was not asked for one.
pub fn certificate(stream: &LinkStream) -> Option<CertificateDer<'static>> {
    let certificates = stream.get_ref().get_ref().1.peer_certificates()?;
    certificates.first().cloned()
}

/// An empty agreement on the protocol is not an error of the TLS library.
fn check_protocol(stream: TlsStream<Socket>) -> io::Result<TlsStream<Socket>> {
    if stream.get_ref().1.alpn_protocol() == Some(PROTOCOL) {
        return Ok(stream);
    }
    let what = "the other side does not speak the peer protocol";
    Err(io::Error::new(io::ErrorKind::InvalidData, what))
}

/// Only the key exchange that members use. A stranger could ask for one that takes the listener twenty times as long.
fn provider() -> Arc<CryptoProvider> {
    Arc::new(super::tls::provider_with(&[ring::kx_group::X25519]))
}

fn configs(files: Option<&TlsFiles>, policy: &TlsPolicy) -> Result<Configs, Error> {
    let (mut server, mut client, callers, listeners) = match files {
        Some(files) => {
            let trust = files.ca.clone().map_or_else(Trust::default, Trust::Only);
            let (server, callers) = server_config(files, policy, provider(), VERSIONS)?;
            let (client, listeners) =
                client_config(&trust, Some(files), policy, provider(), VERSIONS)?;
            (server, client, callers, Some(listeners))
        }
        None => {
            // The members' keys say who the server is.
            let (client, _) =
                generated::client_config(provider(), VERSIONS).map_err(Error::library)?;
            (
                generated::server_config(provider(), VERSIONS).map_err(Error::library)?,
                client,
                None,
                None,
            )
        }
    };
    server.alpn_protocols = vec![PROTOCOL.to_vec()];
    // Each connection proves again who is there: nothing is resumed.
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    client.alpn_protocols = vec![PROTOCOL.to_vec()];
    client.resumption = Resumption::disabled();
    Ok(Configs {
        server: Arc::new(server),
        client: Arc::new(client),
        callers,
        listeners,
    })
}

#[cfg(test)]
#[path = "links_tests.rs"]
mod tests;
