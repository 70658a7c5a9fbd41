//! The server side of TLS.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{
    NoServerSessionStorage, VerifierBuilderError, WebPkiClientVerifier,
};
use tokio_rustls::rustls::{HandshakeKind, RootCertStore, ServerConfig, SupportedProtocolVersion};
use tokio_rustls::{StartHandshake, TlsAcceptor, server};

use super::files::{
    add_ca_certificates, certificates, check_validity, identity, mismatch, read_ca_expiry,
    read_expiry, to_issuers,
};
use super::{Error, Prepared, SERVER_GROUPS, protocols, with_timeout};
use crate::config::{TlsFiles, TlsPolicy};
use crate::net::dated::Dated;
use crate::net::go_chain::GoVerifier;
use crate::net::guarded::Guarded;
use crate::net::managed::MemberTls;
use crate::net::pinned::Pinned;
use crate::net::restricted::{Restricted, read_revoked};
use crate::net::{Expiry, explain, generated, validity};

/// Performs the handshake of accepted connections.
#[derive(Clone)]
pub struct Acceptor {
    /// None for a generated certificate.
    files: Option<Arc<TlsFiles>>,
    policy: Arc<TlsPolicy>,
    current: Arc<RwLock<Accepting>>,
    reloads: watch::Sender<u64>,
    /// Set with managed TLS, where the handshake does not verify who has signed a client's certificate.
    pub managed: Option<Arc<MemberTls>>,
}

/// The versions of HTTP that a server offers in the handshake.
#[derive(Clone, Copy)]
pub enum Alpn {
    /// No negotiation, which means HTTP/1.
    None,
    /// HTTP/2 only for a client without HTTP/1, such as one of gRPC. libcurl sends a long target only over HTTP/1.
    Http1First,
    /// HTTP/2 if the client has it: a reverse proxy offers both, and may forward gRPC.
    Http2First,
}

/// The loaded settings of a server.
#[derive(Clone)]
struct Accepting {
    acceptor: TlsAcceptor,
    /// The same with each order of [`Alpn`].
    http1_first: TlsAcceptor,
    http2_first: TlsAcceptor,
    /// Verifies clients; none without a CA file.
    clients: Option<Arc<dyn ClientCertVerifier>>,
    /// When its certificate expires, in seconds since 1970.
    expiry: i64,
    /// The same for its CA; none without a CA file.
    ca_expiry: Option<i64>,
    /// The subject and the expiry of each CA in the CA file.
    cas: Arc<[(String, Expiry)]>,
}

impl Acceptor {
    /// Serve with the certificate of `files`; if they have a CA file, clients without a certificate signed by it
    /// are rejected.
    ///
    /// # Errors
    ///
    /// The [`Error`] of the first file that cannot be used.
    pub fn open(files: TlsFiles) -> Result<Self, Error> {
        Self::with_policy(Some(files), TlsPolicy::default())
    }

    /// Opens it as [`Acceptor::open`] does, with a policy. Without `files` it generates a certificate.
    pub fn with_policy(files: Option<TlsFiles>, policy: TlsPolicy) -> Result<Self, Error> {
        let current = acceptor(files.as_ref(), &policy)?;
        Ok(Self {
            files: files.map(Arc::new),
            policy: Arc::new(policy),
            current: Arc::new(RwLock::new(current)),
            reloads: watch::Sender::default(),
            managed: None,
        })
    }

    /// Serves with managed certificates, and the versions and cipher suites of `policy`.
    pub fn of_managed(tls: &Arc<MemberTls>, policy: &TlsPolicy) -> Result<Self, Error> {
        let (provider, versions) = protocols(policy, SERVER_GROUPS);
        let config = tls.server_config(provider, versions)?;
        let current = Accepting::new(config, None, generated::EXPIRY);
        Ok(Self {
            files: None,
            policy: Arc::default(),
            current: Arc::new(RwLock::new(current)),
            reloads: watch::Sender::default(),
            managed: Some(tls.clone()),
        })
    }

    /// Read the files again.
    ///
    /// # Errors
    ///
    /// The same as for [`Acceptor::prepare`]; the previous certificates stay in use.
    pub fn reload(&self) -> Result<(), Error> {
        self.prepare().map(Prepared::apply)
    }

    /// Read the files again, without using them yet.
    ///
    /// # Errors
    ///
    /// The [`Error`] of the first file that cannot be used; [`Error::Outdated`] for an expired certificate.
    pub fn prepare(&self) -> Result<Prepared, Error> {
        let Some(files) = &self.files else {
            return Ok(Prepared::new(|| {}));
        };
        let new = acceptor(Some(files), &self.policy)?;
        check_validity(files)?;
        let acceptor = self.clone();
        Ok(Prepared(Box::new(move || {
            *acceptor
                .current
                .write()
                .unwrap_or_else(PoisonError::into_inner) = new;
            acceptor.reloads.send_modify(|count| *count += 1);
        })))
    }

    /// Notifies of each reload. Then [`Acceptor::is_trusted`] tells which open connections must end.
    pub fn reloads(&self) -> watch::Receiver<u64> {
        self.reloads.subscribe()
    }

    /// Whether a client with this certificate chain, the client's own certificate first, would be accepted now.
    pub fn is_trusted(&self, chain: &[CertificateDer<'_>]) -> bool {
        let verifier = self.current().clients;
        match (verifier, chain.split_first()) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(verifier), Some((own, others))) => verifier
                .verify_client_cert(own, others, UnixTime::now())
                .is_ok(),
        }
    }

    /// The stream of an accepted connection, which ends with an error once the client's certificate is no longer
    /// trusted after a reload.
    pub fn guard<S>(&self, stream: server::TlsStream<S>) -> Guarded<server::TlsStream<S>> {
        let chain = stream.get_ref().1.peer_certificates();
        let Some(chain) = chain.map(<[_]>::to_vec) else {
            return Guarded::new(stream, None);
        };
        let (acceptor, mut reloads) = (self.clone(), self.reloads());
        let distrusted = async move {
            while acceptor.is_trusted(&chain) {
                if reloads.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        Guarded::new(stream, Some(Box::pin(distrusted)))
    }

    /// A warning if the certificate has expired or expires within a month; none otherwise.
    pub fn expiry_warning(&self) -> Option<String> {
        let path = &self.files.as_ref()?.cert;
        validity::describe_expiry(path, &certificates(path).ok()?)
    }

    /// When the certificate in use expires, in seconds since 1970; 0 if it does not say.
    pub fn expiry(&self) -> i64 {
        self.current().expiry
    }

    /// Returns when the CA in use expires, in seconds since 1970; none without a CA file.
    pub fn ca_expiry(&self) -> Option<i64> {
        self.current().ca_expiry
    }

    /// Tells whether the certificates that an expired CA has signed are refused.
    pub fn checks_ca_dates(&self) -> bool {
        self.policy.checks_ca_dates
    }

    /// Returns a warning for each CA in use that has expired.
    pub fn describe_expired_cas(&self) -> Vec<String> {
        let effect = if self.checks_ca_dates() {
            "refused"
        } else {
            "still accepted"
        };
        let cas = self.current().cas;
        let expired = cas.iter().filter(|(_, expiry)| expiry.has_passed());
        expired.map(|(subject, Expiry { file, time })| {
  let file = file.display();
  format!("the CA {subject:?} in {file} expired on {time}, and its certificates are {effect}: renew or remove it")
 }).collect()
    }

    fn current(&self) -> Accepting {
        let current = self.current.read();
        current.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Perform the handshake with a client, within [`HANDSHAKE_TIMEOUT`](super::HANDSHAKE_TIMEOUT).
    ///
    /// # Errors
    ///
    /// The handshake failed, or timed out.
    pub async fn accept<S>(&self, stream: S) -> io::Result<server::TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        with_timeout(self.current().acceptor.accept(stream)).await
    }

    /// Performs the handshake as [`Acceptor::accept`] does, and agrees on a version of HTTP.
    pub async fn accept_with(
        &self,
        alpn: Alpn,
        stream: tokio::net::TcpStream,
    ) -> io::Result<server::TlsStream<tokio::net::TcpStream>> {
        self.negotiate(alpn, stream).await
    }

    /// Does the same as [`Acceptor::accept_with`] for any kind of stream.
    pub async fn negotiate<S>(&self, alpn: Alpn, stream: S) -> io::Result<server::TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let current = self.current();
        let acceptor = match alpn {
            Alpn::None => current.acceptor,
            Alpn::Http1First => current.http1_first,
            Alpn::Http2First => current.http2_first,
        };
        let stream = with_timeout(acceptor.accept(stream)).await?;
        // A resumed session may have outlasted its certificate. The guard would end it without a reason in the log.
        let session = stream.get_ref().1;
        if session.handshake_kind() == Some(HandshakeKind::Resumed)
            && let Some(verifier) = current.clients
            && let Some([own, others @ ..]) = session.peer_certificates()
            && let Err(error) = verifier.verify_client_cert(own, others, UnixTime::now())
        {
            return Err(explain::io_error(io::Error::new(
                io::ErrorKind::InvalidData,
                error,
            )));
        }
        Ok(stream)
    }

    /// Continue a handshake whose first message was read, within [`HANDSHAKE_TIMEOUT`](super::HANDSHAKE_TIMEOUT).
    ///
    /// # Errors
    ///
    /// The handshake failed, or timed out.
    pub async fn continue_handshake<S>(
        &self,
        started: StartHandshake<S>,
    ) -> io::Result<server::TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let config = self.current().acceptor.config().clone();
        with_timeout(started.into_stream(config)).await
    }
}

fn acceptor(files: Option<&TlsFiles>, policy: &TlsPolicy) -> Result<Accepting, Error> {
    let (provider, versions) = protocols(policy, SERVER_GROUPS);
    let ((mut config, clients), expiry) = match files {
        Some(files) => {
            // The peer port may have a second certificate, for the connections that its member opens.
            let all = policy
                .client_identity
                .iter()
                .chain([files])
                .filter_map(read_expiry);
            let expiry = all.map(|expiry| expiry.time.as_second()).min();
            (
                server_config(files, policy, provider, versions)?,
                expiry.unwrap_or(0),
            )
        }
        None => (
            (
                generated::server_config(provider, versions).map_err(Error::library)?,
                None,
            ),
            generated::EXPIRY,
        ),
    };
    if policy.crl_file.is_some() {
        // A resumed session would not be checked against the current list.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    let ca = files.and_then(|files| read_ca_expiry(files.ca.as_ref()?, Some(files)));
    let cas = files.and_then(|files| {
        let path = files.ca.as_ref()?;
        Some(validity::list_ca_expiries(path, &certificates(path).ok()?))
    });
    Ok(Accepting {
        cas: cas.unwrap_or_default().into(),
        ca_expiry: ca.map(|ca| ca.time.as_second()),
        ..Accepting::new(config, clients, expiry)
    })
}

impl Accepting {
    fn new(
        config: ServerConfig,
        clients: Option<Arc<dyn ClientCertVerifier>>,
        expiry: i64,
    ) -> Self {
        let offering = |protocols: [&str; 3]| {
            let mut config = config.clone();
            config.alpn_protocols = protocols.map(Vec::from).into();
            TlsAcceptor::from(Arc::new(config))
        };
        Self {
            http1_first: offering(["http/1.1", "http/1.0", "h2"]),
            http2_first: offering(["h2", "http/1.1", "http/1.0"]),
            acceptor: TlsAcceptor::from(Arc::new(config)),
            clients,
            expiry,
            ca_expiry: None,
            cas: Arc::default(),
        }
    }
}

/// The settings of a server with the certificate of `files`, and what verifies its clients if there is a CA file.
pub(in crate::net) fn server_config(
    files: &TlsFiles,
    policy: &TlsPolicy,
    provider: Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<(ServerConfig, Option<Arc<dyn ClientCertVerifier>>), Error> {
    let unusable =
        |path: &Path, why: &dyn fmt::Display| Error::Unusable(path.to_path_buf(), why.to_string());
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(versions)
        .map_err(|error| unusable(&files.cert, &error))?;
    if let Some(path) = &policy.crl_file {
        read_revoked(path).map_err(|error| Error::Unreadable(path.clone(), error.to_string()))?;
    }
    let clients = (files.ca.as_ref())
        .map(|ca| open_client_verifier(ca, policy, provider))
        .transpose()?;
    let builder = match &clients {
        None => builder.with_no_client_auth(),
        Some(verifier) => builder.with_client_cert_verifier(verifier.clone()),
    };
    let (chain, key) = identity(files)?;
    builder
        .with_single_cert(chain, key)
        .map(|config| (config, clients))
        .map_err(|error| mismatch(files, &error))
}

/// Returns the verifier of the clients of a port with this CA file.
pub(in crate::net) fn open_client_verifier(
    ca: &Path,
    policy: &TlsPolicy,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    let mut roots = RootCertStore::empty();
    let listed = match certificates(ca)? {
        listed if policy.has_go_clients && listed.iter().any(GoVerifier::can_use) => listed,
        _ => add_ca_certificates(&mut roots, ca)?,
    };
    let rules = policy.clone();
    let build = move |listed: Vec<CertificateDer<'static>>| -> Result<Arc<dyn ClientCertVerifier>, VerifierBuilderError> {
        let chains: Arc<dyn ClientCertVerifier> = if rules.has_go_clients {
            Arc::new(GoVerifier::new(&listed, provider.signature_verification_algorithms))
        } else {
            let library = WebPkiClientVerifier::builder_with_provider(to_issuers(&listed, &rules), provider.clone())
                .clear_root_hint_subjects()
                .add_root_hint_subjects(roots.subjects());
            Pinned::new(library.build()?, listed)
        };
        Ok(Restricted::new(chains, &rules))
    };
    let mut verifier =
        build(listed.clone()).map_err(|error| Error::Unusable(ca.to_owned(), error.to_string()))?;
    if policy.checks_ca_dates {
        verifier = Dated::new(verifier, &listed, Box::new(move |valid| build(valid).ok()));
    }
    Ok(verifier)
}
