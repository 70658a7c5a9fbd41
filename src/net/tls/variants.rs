//! The variants of a connector that `etcdctl` needs.

use std::path::PathBuf;
use std::sync::Arc;

use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use super::{Connecting, Connector, TlsPolicy, Trust};
use crate::config::TlsFiles;
use crate::net::pinned::delegate_signatures;

impl Connector {
    /// Opens the connector of a client whose file `ca` may also have the server's own certificate.
    ///
    /// # Errors
    ///
    /// The error of the first file that cannot be used.
    pub(crate) fn pinning(ca: PathBuf, identity: Option<TlsFiles>) -> Result<Self, super::Error> {
        let policy = TlsPolicy {
            pins_servers: true,
            ..TlsPolicy::default()
        };
        let connector = Self {
            trust: Arc::new(Trust::Only(ca)),
            identity: identity.map(Arc::new),
            policy: Arc::new(policy),
            ..Self::default()
        };
        connector.load()?;
        Ok(connector)
    }

    /// Offers HTTP/2 and nothing else, until a reload.
    ///
    /// # Errors
    ///
    /// The error of the first file that cannot be used.
    pub(crate) fn offer_h2(&self) -> Result<(), super::Error> {
        self.adjust(|config, _| config.alpn_protocols = vec![b"h2".to_vec()])
    }

    /// Accepts the certificate of any server, until a reload.
    ///
    /// # Errors
    ///
    /// The error of the first file that cannot be used.
    pub(crate) fn skip_verification(&self) -> Result<(), super::Error> {
        self.adjust(|config, library| {
            let verifier = Arc::new(Unverified { library });
            config.dangerous().set_certificate_verifier(verifier);
        })
    }

    fn adjust(
        &self,
        change: impl FnOnce(&mut ClientConfig, Arc<dyn ServerCertVerifier>),
    ) -> Result<(), super::Error> {
        if self.current().is_none() {
            self.load()?;
        }
        if let Some(Connecting { connector, servers }) = self.current() {
            let mut config = ClientConfig::clone(connector.config());
            change(&mut config, servers.clone());
            let connector = TlsConnector::from(Arc::new(config));
            self.replace(Connecting { connector, servers });
        }
        Ok(())
    }
}

/// A verifier that checks only that the server has the key of its certificate.
#[derive(Debug)]
struct Unverified {
    library: Arc<dyn ServerCertVerifier>,
}

impl ServerCertVerifier for Unverified {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    delegate_signatures!(library: verify_tls12_signature, verify_tls13_signature);
}
