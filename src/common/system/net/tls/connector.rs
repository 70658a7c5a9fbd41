//! The client side of TLS.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::client::{Resumption, WebPkiServerVerifier};
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use tokio_rustls::{TlsConnector, client};

use oxetcd_base::cluster::Address;

use super::files::{
    add_ca_certificates, certificates, check_validity, identity, mismatch, read_ca_expiry,
    read_expiry, to_issuers,
};
use super::{CLIENT_GROUPS, Error, Prepared, protocols, with_timeout};
use crate::config::{TlsFiles, TlsPolicy};
use crate::net::dated::Dated;
use crate::net::generated::{self, AnyCertificate};
use crate::net::pinned::Pinned;
use crate::net::restricted::Restricted;
use crate::net::tls_failures::TlsFailures;
use crate::net::{Expiry, certificate};

/// Performs the handshake of opened connections. The default one trusts the system's CA certificates.
#[derive(Clone, Default)]
pub struct Connector {
    trust: Arc<Trust>,
    identity: Option<Arc<TlsFiles>>,
    policy: Arc<TlsPolicy>,
    /// None until it is first needed: most clients do not use TLS.
    current: Arc<RwLock<Option<Connecting>>>,
    reloads: watch::Sender<u64>,
    /// Whether it offers HTTP/2, and nothing else.
    offers_http2: bool,
    #[doc(hidden)]
    pub failures: TlsFailures,
    /// Whether it uses TLS also for an `http` URL.
    #[doc(hidden)]
    pub is_required: bool,
}

/// The loaded settings of a client.
#[derive(Clone)]
struct Connecting {
    connector: TlsConnector,
    servers: Arc<dyn ServerCertVerifier>,
    /// The expiry of its own certificate.
    expiry: Option<Arc<Expiry>>,
    accepts_any_server: bool,
    /// The text of its managed credentials, which has a private key.
    managed: Option<Arc<str>>,
}

/// The CA certificates for verifying servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// The CAs in this file.
    Only(PathBuf),
    /// The CAs of the system, and those in these files.
    SystemAnd(Vec<PathBuf>),
}

impl Default for Trust {
    fn default() -> Self {
        Self::SystemAnd(Vec::new())
    }
}

impl Connector {
    /// Returns a connector that never opens a plain connection.
    #[doc(hidden)]
    pub fn required() -> Self {
        Self {
            is_required: true,
            ..Self::default()
        }
    }

    /// Has all clones show `own` and verify servers by `servers`, in place of any files. `exported` is
    /// the same as text.
    pub(in crate::net) fn use_managed(
        &self,
        own: Arc<CertifiedKey>,
        servers: Arc<dyn ServerCertVerifier>,
        exported: &str,
    ) -> Result<(), Error> {
        // TLS 1.2 cannot name the CAs of a client.
        let config = ClientConfig::builder_with_provider(super::provider())
            .with_protocol_versions(&[&tokio_rustls::rustls::version::TLS13])
            .map_err(Error::library)?
            .dangerous()
            .with_custom_certificate_verifier(servers.clone())
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
        let connector = TlsConnector::from(Arc::new(config));
        self.replace(Connecting {
            connector,
            servers,
            expiry: None,
            accepts_any_server: false,
            managed: Some(exported.into()),
        });
        Ok(())
    }

    /// Returns the managed credentials for [`import_credentials`](crate::net::managed::import_credentials).
    /// They include a private key, so do not log them.
    pub fn export_credentials(&self) -> Option<String> {
        self.current()?.managed.as_deref().map(String::from)
    }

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
    #[doc(hidden)]
    pub fn with_policy(files: Option<TlsFiles>, policy: TlsPolicy) -> Result<Self, Error> {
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

    /// Opens the connector of a client whose file `ca` may also have the server's own certificate.
    ///
    /// # Errors
    ///
    /// The error of the first file that cannot be used.
    #[doc(hidden)]
    pub fn pinning(ca: PathBuf, identity: Option<TlsFiles>) -> Result<Self, Error> {
        Self::open_pinning(Trust::Only(ca), identity)
    }

    /// Opens a connector as [`Connector::open`] does, but the files of `trust` may also have the server's own certificate.
    #[doc(hidden)]
    pub fn open_pinning(trust: Trust, identity: Option<TlsFiles>) -> Result<Self, Error> {
        let policy = TlsPolicy {
            pins_servers: true,
            ..TlsPolicy::default()
        };
        let connector = Self {
            trust: Arc::new(trust),
            identity: identity.map(Arc::new),
            policy: Arc::new(policy),
            ..Self::default()
        };
        connector.load()?;
        Ok(connector)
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

    /// Perform the handshake with the server `host`, within [`HANDSHAKE_TIMEOUT`](super::HANDSHAKE_TIMEOUT).
    ///
    /// # Errors
    ///
    /// The handshake failed or timed out; `host` is not a valid name; there are no CA certificates.
    pub async fn connect<S>(&self, host: &str, stream: S) -> io::Result<client::TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut connector = match self.current() {
            // In a resumed session a server can only close the connection. A full handshake tells both sides why.
            Some(current) if self.has_expired() => {
                let mut config = ClientConfig::clone(current.connector.config());
                config.resumption = Resumption::disabled();
                TlsConnector::from(Arc::new(config))
            }
            Some(current) => current.connector,
            None => self.load().map_err(io::Error::other)?,
        };
        if self.offers_http2 {
            let mut config = ClientConfig::clone(connector.config());
            config.alpn_protocols = vec![b"h2".to_vec()];
            connector = TlsConnector::from(Arc::new(config));
        }

        let name = certificate::server_name(host)?;
        with_timeout(connector.connect(name, stream)).await
    }

    /// Returns the expiry of the client certificate in use, if there is one.
    #[doc(hidden)]
    pub fn expiry(&self) -> Option<Arc<Expiry>> {
        self.current()?.expiry
    }

    /// Reads the expiry of the CA in the CA file, if there is one.
    #[doc(hidden)]
    pub fn read_ca_expiry(&self) -> Option<Expiry> {
        match &*self.trust {
            Trust::Only(ca) => read_ca_expiry(ca, self.identity.as_deref()),
            Trust::SystemAnd(_) => None,
        }
    }

    /// Returns whether the client certificate in use has expired.
    #[doc(hidden)]
    pub fn has_expired(&self) -> bool {
        self.expiry().is_some_and(|expiry| expiry.has_passed())
    }

    /// Returns a clone that offers HTTP/2, and nothing else.
    pub(in crate::net) fn for_http2(&self) -> Self {
        Self {
            offers_http2: true,
            ..self.clone()
        }
    }

    /// Accepts the certificate of any server, until a reload.
    ///
    /// # Errors
    ///
    /// The error of the first file that cannot be used.
    #[doc(hidden)]
    pub fn skip_verification(&self) -> Result<(), Error> {
        self.adjust(|config| {
            let verifier = Arc::new(AnyCertificate::Unchecked(config.crypto_provider().clone()));
            config.dangerous().set_certificate_verifier(verifier);
        })?;

        if let Some(mut current) = self.current() {
            current.accepts_any_server = true;
            self.replace(current);
        }
        Ok(())
    }

    /// Returns whether a connection to this address proves which server responds. Plain TCP does not, even on loopback.
    #[doc(hidden)]
    pub fn is_verifying(&self, server: &Address) -> bool {
        let accepts_any_server = match self.current() {
            Some(current) => current.accepts_any_server,
            None => self.policy.is_generated,
        };
        let uses_tls = server.tls || self.is_required;

        server.is_socket() || uses_tls && !accepts_any_server
    }

    pub(super) fn adjust(&self, change: impl FnOnce(&mut ClientConfig)) -> Result<(), Error> {
        if self.current().is_none() {
            self.load()?;
        }
        if let Some(current) = self.current() {
            let mut config = ClientConfig::clone(current.connector.config());
            change(&mut config);
            let connector = TlsConnector::from(Arc::new(config));
            self.replace(Connecting {
                connector,
                ..current
            });
        }
        Ok(())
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

fn connector(
    trust: &Trust,
    own: Option<&TlsFiles>,
    policy: &TlsPolicy,
) -> Result<Connecting, Error> {
    let (provider, versions) = protocols(policy, CLIENT_GROUPS);
    let (config, servers) = if policy.is_generated {
        generated::client_config(provider, versions).map_err(Error::library)?
    } else {
        client_config(trust, own, policy, provider, versions)?
    };
    let connector = TlsConnector::from(Arc::new(config));
    let own = policy.client_identity.as_ref().or(own);
    let expiry = own.and_then(read_expiry).map(Arc::new);
    Ok(Connecting {
        connector,
        servers,
        expiry,
        accepts_any_server: policy.is_generated,
        managed: None,
    })
}

/// The settings of a client with the certificate of `own` if there is one, and what verifies its servers: `trust`.
pub(in crate::net) fn client_config(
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
            for path in paths {
                listed.extend(if policy.pins_servers {
                    certificates(path)?
                } else {
                    add_ca_certificates(&mut roots, path)?
                });
            }
            roots.add_parsable_certificates(listed.iter().cloned());
        }
    }
    if roots.is_empty() {
        return Err(Error::NoCaCertificates);
    }
    let (rules, algorithms) = (policy.clone(), provider.clone());
    let build = move |listed: Vec<CertificateDer<'static>>| -> Option<Arc<dyn ServerCertVerifier>> {
        let chains = WebPkiServerVerifier::builder_with_provider(
            to_issuers(&listed, &rules),
            algorithms.clone(),
        )
        .build()
        .ok()?;
        Some(if rules.pins_servers {
            Pinned::with_any_issuer(chains, listed)
        } else {
            Pinned::new(chains, listed)
        })
    };
    let mut servers = build(listed.clone()).ok_or(Error::NoCaCertificates)?;
    if policy.checks_ca_dates {
        servers = Dated::new(servers, &listed, Box::new(build));
    }
    let servers = Restricted::new(servers, policy);
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .map_err(Error::library)?
        .dangerous()
        .with_custom_certificate_verifier(servers.clone());
    let mut config = match policy.client_identity.as_ref().or(own) {
        None => builder.with_no_client_auth(),
        Some(files) => {
            let (chain, key) = identity(files)?;
            // The server judges the certificate. The library would refuse to send some that Go accepts.
            let signer = ring::sign::any_supported_type(&key).ok().filter(|signer| {
                (signer.public_key()).is_some_and(|own| certificate::has_key(&chain[0], &own))
            });
            let certified = match signer {
                Some(signer) => Ok(CertifiedKey::new(chain, signer)),
                None => CertifiedKey::from_der(chain, key, builder.crypto_provider()),
            };
            let certified = certified.map_err(|error| mismatch(files, &error))?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
        }
    };
    if policy.checks_ca_dates {
        // A resumed session is not verified, and could outlast the CA.
        config.resumption = Resumption::disabled();
    }
    Ok((config, servers))
}
