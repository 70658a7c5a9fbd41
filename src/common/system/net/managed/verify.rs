//! The verifiers of managed TLS. Neither reads the clock.

use std::sync::Arc;
use std::time::Duration;

use rcgen::PublicKeyData;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};

use oxetcd_base::cluster::join_token::P256Key;

use super::MEMBER_NAME;
use crate::net::generated::AnyCertificate;
use crate::net::is_for_name;
use crate::net::pinned::delegate_signatures;
use crate::net::tls::provider;

/// A time at which all managed certificates are valid.
const VALID_TIME: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1 << 30));

/// The verifier of members. It accepts each at any address, since members trust each other.
#[derive(Debug)]
pub(super) struct Members {
    pub(super) cas: Vec<P256Key>,
    roots: RootCertStore,
    /// The names of the CAs. By them a member with several secrets chooses its certificate.
    pub(super) names: Vec<DistinguishedName>,
    /// The error text for any other server.
    refusal: &'static str,
    signatures: AnyCertificate,
}

/// The verifier of clients. It accepts a client without a certificate, and any certificate whose key the client holds.
#[derive(Debug)]
pub(super) struct AnyKey {
    signatures: AnyCertificate,
}

impl Members {
    pub(super) fn new(cas: &[P256Key], refusal: &'static str) -> Arc<Self> {
        let roots: RootCertStore = cas.iter().map(to_anchor).collect();
        Arc::new(Self {
            cas: cas.to_vec(),
            names: roots.subjects(),
            roots,
            refusal,
            signatures: AnyCertificate::WithKey(provider()),
        })
    }

    /// Returns whether one of the CAs has issued a certificate to a member.
    pub(super) fn include(&self, certificate: &CertificateDer<'_>) -> bool {
        let algorithms = self.signatures.algorithms().all;
        let is_signed = |parsed| {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                &[],
                VALID_TIME,
                algorithms,
            )
            .is_ok()
        };
        is_for_name(certificate, MEMBER_NAME)
            && ParsedCertificate::try_from(certificate).is_ok_and(is_signed)
    }
}

impl ServerCertVerifier for Members {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.include(leaf).then(ServerCertVerified::assertion);
        verified.ok_or_else(|| Error::General(self.refusal.to_owned()))
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        Some(&self.names)
    }

    delegate_signatures!(signatures: verify_tls12_signature, verify_tls13_signature);
}

impl AnyKey {
    pub(super) fn new() -> Arc<Self> {
        let signatures = AnyCertificate::WithKey(provider());
        Arc::new(Self { signatures })
    }
}

impl ClientCertVerifier for AnyKey {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// Names no CA, so that clients go on sending their certificates after the secret was replaced.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    delegate_signatures!(signatures: verify_tls12_signature, verify_tls13_signature);
}

/// Returns the trust anchor of a CA. A token has no room for a whole certificate.
fn to_anchor(ca: &P256Key) -> TrustAnchor<'static> {
    // DER: a set with one common name, which is a UTF8String of 26 bytes.
    const HEAD: [u8; 11] = [0x31, 35, 0x30, 33, 0x06, 3, 0x55, 4, 3, 0x0c, 26];
    TrustAnchor {
        subject: [&HEAD, name_ca(ca).as_bytes()].concat().into(),
        // Without the tag and the length of its sequence.
        subject_public_key_info: ca.subject_public_key_info().split_off(2).into(),
        name_constraints: None,
    }
}

/// Returns the common name of a CA.
pub(super) fn name_ca(key: &P256Key) -> String {
    format!("oxetcd CA {}", key.id())
}
