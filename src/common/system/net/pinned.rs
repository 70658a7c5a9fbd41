//! Accepts a self-signed certificate that is itself in the CA file.
//!
//! `openssl req -x509` marks its certificates as CAs, which the library refuses for servers and clients. Such a
//! certificate has no chain: it is compared byte by byte, and its dates, usage and name are checked. The library
//! verifies all other certificates, and in every case that the other side holds the key.

use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
};

use super::certificate::{self, Usage};
use super::validity;

/// A verifier of the library, and the self-signed certificates that are trusted as they are.
#[derive(Debug)]
pub(super) struct Pinned<V: ?Sized> {
    library: Arc<V>,
    certificates: Vec<CertificateDer<'static>>,
}

impl<V: ?Sized> Pinned<V> {
    pub(super) fn new(
        library: Arc<V>,
        mut certificates: Vec<CertificateDer<'static>>,
    ) -> Arc<Self> {
        certificates.retain(certificate::is_self_issued);
        Self::with_any_issuer(library, certificates)
    }

    /// Also trusts those of the certificates that a CA has issued.
    pub(super) fn with_any_issuer(
        library: Arc<V>,
        certificates: Vec<CertificateDer<'static>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            library,
            certificates,
        })
    }

    fn contains(&self, leaf: &CertificateDer<'_>) -> bool {
        self.certificates
            .iter()
            .any(|pinned| pinned[..] == leaf[..])
    }
}

fn check<'a>(
    leaf: &'a CertificateDer<'a>,
    usage: Usage,
    now: UnixTime,
) -> Result<ParsedCertificate<'a>, Error> {
    validity::check(leaf, now)?;
    if !certificate::allows(leaf, usage) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    ParsedCertificate::try_from(leaf)
}

/// Delegates the methods that both verifier traits have.
macro_rules! delegate_signatures {
    ($inner:ident: $($method:ident),*) => {
        $(fn $method(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.$inner.$method(message, leaf, signed)
        })*

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.$inner.supported_verify_schemes()
        }
    };
}
pub(super) use delegate_signatures;

impl<V: ServerCertVerifier + ?Sized> ServerCertVerifier for Pinned<V> {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.contains(leaf) {
            let verified = self
                .library
                .verify_server_cert(leaf, intermediates, name, ocsp, now);
            return verified.map_err(|error| untrusted(leaf, error));
        }
        verify_server_name(&check(leaf, Usage::Server, now)?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    delegate_signatures!(library: verify_tls12_signature, verify_tls13_signature);
}

impl ClientCertVerifier for Pinned<dyn ClientCertVerifier> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.library.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if !self.contains(leaf) {
            let verified = self.library.verify_client_cert(leaf, intermediates, now);
            return verified.map_err(|error| untrusted(leaf, error));
        }
        check(leaf, Usage::Client, now).map(|_| ClientCertVerified::assertion())
    }

    delegate_signatures!(library: verify_tls12_signature, verify_tls13_signature);
}

/// Reports a self-signed CA certificate as unknown, since adding it to the CA file is all it needs.
fn untrusted(leaf: &CertificateDer<'_>, error: Error) -> Error {
    if certificate::is_self_issued(leaf) && certificate::is_ca(leaf) {
        CertificateError::UnknownIssuer.into()
    } else {
        error
    }
}
