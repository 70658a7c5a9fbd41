//! Client certificates of X.509 version 1.
//!
//! `openssl x509 -req` makes them when it is given no extensions. Go accepts them, so clients of etcd have them; the TLS
//! library does not. Such a certificate must be signed directly by one in the CA file.

use std::sync::Arc;

use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::sign::SigningKey;
use tokio_rustls::rustls::{CertificateError, DigitallySignedStruct, Error};
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Version;

use super::{certificate, validity};

/// A certificate of version 1.
pub(super) struct Version1<'a> {
    der: &'a [u8],
    parsed: X509Certificate<'a>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl<'a> Version1<'a> {
    /// Parses a certificate; `None` for any other version.
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let (rest, parsed) = parse_x509_certificate(der).ok()?;
        let is_plain = rest.is_empty()
            && parsed.version() == X509Version::V1
            && parsed.extensions().is_empty();
        is_plain.then(|| Self {
            der,
            parsed,
            algorithms: ring::default_provider().signature_verification_algorithms,
        })
    }

    /// Returns the signer with this private key, if it is the certificate's.
    pub(super) fn to_signer(&self, key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
        let signer = ring::sign::any_supported_type(key).ok()?;
        let is_own = signer.public_key().as_deref() == Some(self.parsed.public_key().raw);
        is_own.then_some(signer)
    }

    /// Checks its dates, and that one of `authorities` has signed it.
    pub(super) fn verify(
        &self,
        authorities: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        validity::check(&self.der.into(), now)?;
        let mut issuers = authorities.iter().filter(|one| certificate::may_issue(one));
        if issuers.any(|issuer| {
            certificate::is_marked_as_issuer(issuer)
                && parse_x509_certificate(issuer)
                    .is_ok_and(|(_, issuer)| self.is_signed_by(&issuer))
        }) {
            return Ok(());
        }
        Err(CertificateError::UnknownIssuer.into())
    }

    fn is_signed_by(&self, issuer: &X509Certificate<'_>) -> bool {
        let key = &issuer.public_key().subject_public_key.data;
        let (signed, signature) = (
            self.parsed.tbs_certificate.as_ref(),
            &self.parsed.signature_value.data,
        );
        issuer.subject().as_raw() == self.parsed.issuer().as_raw()
            // They would have to be applied to its subject.
            && matches!(issuer.name_constraints(), Ok(None))
            && (self.algorithms.all.iter()).any(|one| one.verify_signature(key, signed, signature).is_ok())
    }

    /// Checks that its holder has signed a handshake of TLS 1.2.
    pub(super) fn verify_tls12_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = &self.parsed.public_key().subject_public_key.data;
        let of_scheme = self
            .algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|one| {
            one.verify_signature(key, message, signed.signature())
                .is_ok()
        }) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    /// Checks that its holder has signed a handshake of TLS 1.3.
    pub(super) fn verify_tls13_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = self.parsed.public_key().raw.into();
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }
}
