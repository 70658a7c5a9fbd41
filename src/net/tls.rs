//! TLS 1.2 and 1.3, as a server and as a client.
//!
//! An [`Acceptor`] belongs to a port, a [`Connector`] to the code that opens connections. Both are cheap to clone.
//! `reload` reads the files again for all clones. New connections use them at once; for open ones, `reloads`
//! notifies, and `is_trusted` tells whether a connection with that certificate would still be accepted.

mod variants;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, Der, PrivateKeyDer, TrustAnchor, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{
    self, ClientConfig, InconsistentKeys, RootCertStore, ServerConfig, SupportedProtocolVersion,
};
use tokio_rustls::{StartHandshake, TlsAcceptor, TlsConnector, client, server};

use super::guarded::Guarded;
use super::pinned::Pinned;
use super::restricted::{Restricted, read_revoked};
use super::tls_failures::TlsFailures;
use super::version1::Version1;
use super::{certificate, explain, generated, pem, validity};
use crate::config::{TlsFiles, TlsPolicy, TlsVersion};

/// The timeout for a TLS handshake; then the connection is closed.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Performs the handshake of accepted connections.
#[derive(Clone)]
pub struct Acceptor {
    /// None for a generated certificate.
    files: Option<Arc<TlsFiles>>,
    policy: Arc<TlsPolicy>,
    current: Arc<RwLock<Accepting>>,
    reloads: watch::Sender<u64>,
}

/// The versions of HTTP that a server offers in the handshake.
#[derive(Clone, Copy)]
pub(crate) enum Alpn {
    /// No negotiation, which means HTTP/1.
    None,
    /// HTTP/2 only for a client without HTTP/1, such as one of gRPC. Only HTTP/1 takes all request targets of etcd 0.4.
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
}

/// Performs the handshake of opened connections. The default one trusts the system's CA certificates.
#[derive(Clone, Default)]
pub struct Connector {
    trust: Arc<Trust>,
    identity: Option<Arc<TlsFiles>>,
    policy: Arc<TlsPolicy>,
    /// None until it is first needed: most clients do not use TLS.
    current: Arc<RwLock<Option<Connecting>>>,
    reloads: watch::Sender<u64>,
    pub(crate) failures: TlsFailures,
}

/// The loaded settings of a client.
#[derive(Clone)]
struct Connecting {
    connector: TlsConnector,
    servers: Arc<dyn ServerCertVerifier>,
}

/// New certificates, read and valid, that are not in effect yet. Several are read before the first takes effect,
/// so that a reload is complete or changes nothing.
pub struct Prepared(Box<dyn FnOnce() + Send>);

impl Prepared {
    /// Wraps the function that activates the certificates.
    pub(super) fn new(apply: impl FnOnce() + Send + 'static) -> Self {
        Self(Box::new(apply))
    }

    /// Use the new certificates for new connections, and notify the open ones.
    pub fn apply(self) {
        (self.0)();
    }
}

/// The CA certificates for verifying servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// The CAs in this file.
    Only(PathBuf),
    /// The CAs of the system, and those in these files.
    SystemAnd(Vec<PathBuf>),
}

/// An unusable certificate or key. The message names the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read {0}: {1}")]
    Unreadable(PathBuf, String),
    /// A file has other content.
    #[error("{0}: {1}")]
    Content(PathBuf, &'static str),
    /// The private key does not match the certificate.
    #[error("the private key in {1} does not match the certificate in {0}")]
    Mismatch(PathBuf, PathBuf),
    /// The certificate is not valid at this time.
    #[error("the certificate in {0} {1}")]
    Outdated(PathBuf, String),
    /// The TLS library does not support the content of a file.
    #[error("cannot use {0}: {1}")]
    Unusable(PathBuf, String),
    /// The system has no CA certificates.
    #[error(
        "no CA certificates on this system to verify an https server: install the package \
         ca-certificates, or set a CA file"
    )]
    NoCaCertificates,
    /// The TLS library refuses its own settings, or a certificate made here.
    #[error("cannot set up TLS: {0}")]
    Library(String),
}

impl Error {
    pub(super) fn library(error: impl fmt::Display) -> Self {
        Self::Library(error.to_string())
    }

    /// The file that cannot be used.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Unreadable(path, _)
            | Self::Content(path, _)
            | Self::Mismatch(path, _)
            | Self::Outdated(path, _)
            | Self::Unusable(path, _) => Some(path),
            Self::NoCaCertificates | Self::Library(_) => None,
        }
    }
}

impl Default for Trust {
    fn default() -> Self {
        Self::SystemAnd(Vec::new())
    }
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
    pub(crate) fn with_policy(files: Option<TlsFiles>, policy: TlsPolicy) -> Result<Self, Error> {
        let current = acceptor(files.as_ref(), &policy)?;
        Ok(Self {
            files: files.map(Arc::new),
            policy: Arc::new(policy),
            current: Arc::new(RwLock::new(current)),
            reloads: watch::Sender::default(),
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

    fn current(&self) -> Accepting {
        let current = self.current.read();
        current.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Perform the handshake with a client, within [`HANDSHAKE_TIMEOUT`].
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
    pub(crate) async fn accept_with(
        &self,
        alpn: Alpn,
        stream: tokio::net::TcpStream,
    ) -> io::Result<server::TlsStream<tokio::net::TcpStream>> {
        let current = self.current();
        let acceptor = match alpn {
            Alpn::None => current.acceptor,
            Alpn::Http1First => current.http1_first,
            Alpn::Http2First => current.http2_first,
        };
        with_timeout(acceptor.accept(stream)).await
    }

    /// Continue a handshake whose first message was read, within [`HANDSHAKE_TIMEOUT`].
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

impl Connector {
    /// Verify servers by `trust`, and send the client certificate of `identity` to servers that request one.
    ///
    /// # Errors
    ///
    /// The [`Error`] of the first file that cannot be used.
    pub fn open(trust: Trust, identity: Option<TlsFiles>) -> Result<Self, Error> {
        let connector = Self {
            trust: Arc::new(trust),
            identity: identity.map(Arc::new),
            ..Self::default()
        };
        connector.load()?;
        Ok(connector)
    }

    /// The connector of a member: with the certificate of `files`, and their CA certificates, or those of the
    /// system without a CA file.
    ///
    /// # Errors
    ///
    /// The [`Error`] of the first file that cannot be used.
    pub fn of_member(files: TlsFiles) -> Result<Self, Error> {
        Self::with_policy(Some(files), TlsPolicy::default())
    }

    /// Opens the connector of a member as [`Connector::of_member`] does, with the policy of its peer port. If that has a
    /// generated certificate, so have the other members, and any is accepted.
    pub(crate) fn with_policy(files: Option<TlsFiles>, policy: TlsPolicy) -> Result<Self, Error> {
        let ca = files.as_ref().and_then(|files| files.ca.clone());
        let connector = Self {
            trust: Arc::new(ca.map_or_else(Trust::default, Trust::Only)),
            identity: files.map(Arc::new),
            policy: Arc::new(policy),
            ..Self::default()
        };
        if connector.identity.is_some() {
            connector.load()?;
        }
        Ok(connector)
    }

    /// The connector of a client with an optional CA file and client certificate. Without both it reads no file
    /// until it is used.
    ///
    /// # Errors
    ///
    /// The [`Error`] of the first file that cannot be used.
    pub fn of_client(ca: Option<PathBuf>, identity: Option<TlsFiles>) -> Result<Self, Error> {
        match (ca, identity) {
            (None, None) => Ok(Self::default()),
            (ca, identity) => Self::open(ca.map_or_else(Trust::default, Trust::Only), identity),
        }
    }

    /// Read the files, or those of the system, again, if they were read before.
    ///
    /// # Errors
    ///
    /// The same as for [`Connector::prepare`]; the previous certificates stay in use.
    pub fn reload(&self) -> Result<(), Error> {
        self.prepare().map(Prepared::apply)
    }

    /// Read the files, or those of the system, again, without using them yet; nothing if they were not read before.
    ///
    /// # Errors
    ///
    /// The [`Error`] of the first file that cannot be used; [`Error::Outdated`] for an expired certificate.
    pub fn prepare(&self) -> Result<Prepared, Error> {
        if self.current().is_none() {
            return Ok(Prepared(Box::new(|| {})));
        }
        let new = connector(&self.trust, self.identity.as_deref(), &self.policy)?;
        if let Some(files) = &self.identity {
            check_validity(files)?;
        }
        let connector = self.clone();
        Ok(Prepared(Box::new(move || {
            connector.replace(new);
            connector.reloads.send_modify(|count| *count += 1);
        })))
    }

    /// Notifies of each reload. Then [`Connector::is_trusted`] tells which open connections must end.
    pub fn reloads(&self) -> watch::Receiver<u64> {
        self.reloads.subscribe()
    }

    /// Whether the server `host` with this certificate chain, its own certificate first, would be accepted now.
    pub fn is_trusted(&self, host: &str, chain: &[CertificateDer<'_>]) -> bool {
        let (Some(current), Some((own, others))) = (self.current(), chain.split_first()) else {
            return false;
        };
        let Ok(name) = certificate::server_name(host) else {
            return false;
        };
        let verified = current
            .servers
            .verify_server_cert(own, others, &name, &[], UnixTime::now());
        verified.is_ok()
    }

    /// Perform the handshake with the server `host`, within [`HANDSHAKE_TIMEOUT`].
    ///
    /// # Errors
    ///
    /// The handshake failed or timed out; `host` is not a valid name; there are no CA certificates.
    pub async fn connect<S>(&self, host: &str, stream: S) -> io::Result<client::TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let connector = match self.current() {
            Some(current) => current.connector,
            None => self.load().map_err(io::Error::other)?,
        };
        let name = certificate::server_name(host)?;
        with_timeout(connector.connect(name, stream)).await
    }

    fn load(&self) -> Result<TlsConnector, Error> {
        let new = connector(&self.trust, self.identity.as_deref(), &self.policy)?;
        let connector = new.connector.clone();
        self.replace(new);
        Ok(connector)
    }

    fn replace(&self, new: Connecting) {
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        *current = Some(new);
    }

    fn current(&self) -> Option<Connecting> {
        let current = self.current.read();
        current.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

pub(super) async fn with_timeout<T>(
    handshake: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout(HANDSHAKE_TIMEOUT, handshake)
        .await
        .unwrap_or_else(|_| {
            let what = "TLS handshake timed out";
            Err(io::Error::new(io::ErrorKind::TimedOut, what))
        })
        .map_err(explain::io_error)
}

/// Returns the cipher suites and the versions that a policy permits for HTTP.
fn protocols(
    policy: &TlsPolicy,
) -> (
    Arc<CryptoProvider>,
    &'static [&'static SupportedProtocolVersion],
) {
    static VERSIONS: [&SupportedProtocolVersion; 2] =
        [&rustls::version::TLS13, &rustls::version::TLS12];
    let (mut provider, listed) = (ring::default_provider(), &policy.cipher_suites);
    provider.cipher_suites.retain(|suite| {
        let is_listed = listed
            .iter()
            .any(|name| suite.suite().as_str() == Some(name));
        is_listed || listed.is_empty() || suite.tls13().is_some()
    });
    let versions = match policy.only_version {
        None => &VERSIONS[..],
        Some(TlsVersion::V13) => &VERSIONS[..1],
        Some(TlsVersion::V12) => &VERSIONS[1..],
    };
    (Arc::new(provider), versions)
}

fn acceptor(files: Option<&TlsFiles>, policy: &TlsPolicy) -> Result<Accepting, Error> {
    let (provider, versions) = protocols(policy);
    let ((mut config, clients), expiry) = match files {
        Some(files) => {
            let expiry = certificates(&files.cert)?
                .first()
                .and_then(certificate::expiry);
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
    let offering = |protocols: [&str; 3]| {
        let mut config = config.clone();
        config.alpn_protocols = protocols.map(Vec::from).into();
        TlsAcceptor::from(Arc::new(config))
    };
    Ok(Accepting {
        http1_first: offering(["http/1.1", "http/1.0", "h2"]),
        http2_first: offering(["h2", "http/1.1", "http/1.0"]),
        acceptor: TlsAcceptor::from(Arc::new(config)),
        clients,
        expiry,
    })
}

/// The settings of a server with the certificate of `files`, and what verifies its clients if there is a CA file.
pub(super) fn server_config(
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
    let mut clients: Option<Arc<dyn ClientCertVerifier>> = None;
    let builder = match &files.ca {
        None => builder.with_no_client_auth(),
        Some(ca) => {
            let mut roots = RootCertStore::empty();
            let listed = add_ca_certificates(&mut roots, ca)?;
            let verifier =
                WebPkiClientVerifier::builder_with_provider(to_issuers(&listed), provider)
                    .clear_root_hint_subjects()
                    .add_root_hint_subjects(roots.subjects());
            let verifier = verifier.build().map_err(|error| unusable(ca, &error))?;
            let verifier: Arc<dyn ClientCertVerifier> = Pinned::new(verifier, listed.clone());
            let verifier = Restricted::new(verifier, policy, listed);
            clients = Some(verifier.clone());
            builder.with_client_cert_verifier(verifier)
        }
    };
    let (chain, key) = identity(files)?;
    builder
        .with_single_cert(chain, key)
        .map(|config| (config, clients))
        .map_err(|error| mismatch(files, &error))
}

fn connector(
    trust: &Trust,
    own: Option<&TlsFiles>,
    policy: &TlsPolicy,
) -> Result<Connecting, Error> {
    let (provider, versions) = protocols(policy);
    let (config, servers) = if policy.is_generated {
        generated::client_config(provider, versions).map_err(Error::library)?
    } else {
        client_config(trust, own, policy, provider, versions)?
    };
    let connector = TlsConnector::from(Arc::new(config));
    Ok(Connecting { connector, servers })
}

/// The settings of a client with the certificate of `own` if there is one, and what verifies its servers: `trust`.
pub(super) fn client_config(
    trust: &Trust,
    own: Option<&TlsFiles>,
    policy: &TlsPolicy,
    provider: Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<(ClientConfig, Arc<dyn ServerCertVerifier>), Error> {
    let mut roots = RootCertStore::empty();
    let mut listed = Vec::new();
    match trust {
        Trust::Only(path) if policy.pins_servers => {
            listed = certificates(path)?;
            roots.add_parsable_certificates(listed.iter().cloned());
        }
        Trust::Only(path) => listed = add_ca_certificates(&mut roots, path)?,
        Trust::SystemAnd(paths) => {
            // Damaged certificates are skipped, as by other programs of the system.
            listed.extend(rustls_native_certs::load_native_certs().certs);
            roots.add_parsable_certificates(listed.iter().cloned());
            for path in paths {
                listed.extend(add_ca_certificates(&mut roots, path)?);
            }
        }
    }
    if roots.is_empty() {
        return Err(Error::NoCaCertificates);
    }
    let servers =
        WebPkiServerVerifier::builder_with_provider(to_issuers(&listed), provider.clone())
            .build()
            .map_err(|_| Error::NoCaCertificates)?;
    let servers: Arc<dyn ServerCertVerifier> = if policy.pins_servers {
        Pinned::with_any_issuer(servers, listed)
    } else {
        Pinned::new(servers, listed)
    };
    let servers = Restricted::new(servers, policy, Vec::new());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .map_err(Error::library)?
        .dangerous()
        .with_custom_certificate_verifier(servers.clone());
    let config = match policy.client_identity.as_ref().or(own) {
        None => builder.with_no_client_auth(),
        Some(files) => {
            let (chain, key) = identity(files)?;
            let certified = match Version1::parse(&chain[0]).and_then(|old| old.to_signer(&key)) {
                Some(signer) => Ok(CertifiedKey::new(chain, signer)),
                None => CertifiedKey::from_der(chain, key, builder.crypto_provider()),
            };
            let certified = certified.map_err(|error| mismatch(files, &error))?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
        }
    };
    Ok((config, servers))
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Check that the certificate is valid at this time.
fn check_validity(files: &TlsFiles) -> Result<(), Error> {
    let chain = certificates(&files.cert)?;
    match validity::find_problem(&chain, UnixTime::now()) {
        Some(why) => Err(Error::Outdated(files.cert.clone(), why)),
        None => Ok(()),
    }
}

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The certificate with its chain, and the private key.
fn identity(files: &TlsFiles) -> Result<Identity, Error> {
    let chain = certificates(&files.cert)?;
    let pem = read(&files.key)?;
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| {
        let what = "not a private key in PEM format without a passphrase (openssl pkey -in FILE converts one)";
        Error::Content(files.key.clone(), what)
    })?;
    if ring::sign::any_supported_type(&key).is_err() {
        return Err(Error::Content(files.key.clone(), explain::KEY));
    }
    Ok((chain, key))
}

fn mismatch(files: &TlsFiles, error: &rustls::Error) -> Error {
    if matches!(
        error,
        rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)
    ) {
        return Error::Mismatch(files.cert.clone(), files.key.clone());
    }
    Error::Unusable(files.cert.clone(), explain::describe(error))
}

/// Adds the certificates of a file to `roots`, and returns them.
fn add_ca_certificates(
    roots: &mut RootCertStore,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, Error> {
    let found = certificates(path)?;
    if !found.iter().any(certificate::can_verify) {
        let what = "contains no CA certificate, only those of servers or clients";
        return Err(Error::Content(path.to_path_buf(), what));
    }
    if !found.iter().any(certificate::has_supported_key) {
        return Err(Error::Content(path.to_path_buf(), explain::KEY));
    }
    for certificate in &found {
        let added = roots.add(certificate.clone());
        added.map_err(|error| Error::Unusable(path.to_path_buf(), explain::describe(&error)))?;
    }
    Ok(found)
}

/// Returns the roots of chains. A certificate with `CA:FALSE` is none: if it is self-signed, [`Pinned`] accepts it alone.
fn to_issuers(listed: &[CertificateDer<'static>]) -> Arc<RootCertStore> {
    let mut issuers = RootCertStore::empty();
    let permitted = listed
        .iter()
        .filter(|one| certificate::can_verify(one) && certificate::may_issue(one));
    issuers.add_parsable_certificates(permitted.cloned());
    if issuers.is_empty() {
        // The library requires a root. This one has no key, so it verifies nothing.
        issuers.roots.push(TrustAnchor {
            subject: Der::from_slice(&[]),
            subject_public_key_info: Der::from_slice(&[]),
            name_constraints: None,
        });
    }
    Arc::new(issuers)
}

/// The certificates in a file: at least one.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let pem = read(path)?;
    let damaged = |_| Error::Content(path.to_path_buf(), "damaged PEM");
    let found: Result<Vec<_>, Error> = CertificateDer::pem_slice_iter(pem.as_bytes())
        .map(|certificate| certificate.map_err(damaged))
        .collect();
    match found? {
        none if none.is_empty() => Err(Error::Content(
            path.to_path_buf(),
            "no certificate in PEM format",
        )),
        some => Ok(some),
    }
}

fn read(path: &Path) -> Result<String, Error> {
    pem::read(path).map_err(|error| Error::Unreadable(path.to_path_buf(), error.to_string()))
}

#[cfg(test)]
#[path = "tls_tests.rs"]
mod tests;
