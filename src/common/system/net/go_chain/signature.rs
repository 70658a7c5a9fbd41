//! Selects the algorithm of `ring` for the signature of a certificate.

use ring::signature::{self as algorithm, UnparsedPublicKey, VerificationAlgorithm};
use tokio_rustls::rustls::CertificateError;
use x509_parser::certificate::X509Certificate;
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry as oid;
use x509_parser::public_key::PublicKey;

use super::defect::ChainDefect;

/// The first byte of an elliptic curve point that is not compressed.
const UNCOMPRESSED: u8 = 4;

/// A type of public key that both Go and `ring` support.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyKind {
    /// RSA below 2048 bits. `ring` has no PSS for it, which handshakes use.
    ShortRsa,
    Rsa,
    P256,
    P384,
    Ed25519,
}

impl KeyKind {
    pub(super) fn of(certificate: &X509Certificate<'_>) -> Option<Self> {
        let key = certificate.public_key();
        match key.parsed() {
            Ok(PublicKey::RSA(rsa)) => match BigUint::from_bytes_be(rsa.modulus).bits() {
                // `ring` counts whole bytes.
                1024..=2040 => Some(Self::ShortRsa),
                2041..=8192 => Some(Self::Rsa),
                _ => None,
            },
            Ok(PublicKey::EC(point)) if point.data().first() == Some(&UNCOMPRESSED) => {
                let curve = key.algorithm.parameters.as_ref()?.as_oid().ok()?;
                (curve == oid::OID_EC_P256)
                    .then_some(Self::P256)
                    .or((curve == oid::OID_NIST_EC_P384).then_some(Self::P384))
            }
            _ => (key.algorithm.algorithm == oid::OID_SIG_ED25519).then_some(Self::Ed25519),
        }
    }
}

/// Checks that a handshake with this certificate can be verified.
pub(super) fn check_client_key(leaf: &X509Certificate<'_>) -> Result<(), CertificateError> {
    match KeyKind::of(leaf) {
        None | Some(KeyKind::ShortRsa) => Err(ChainDefect::ClientKey.into()),
        Some(_) => Ok(()),
    }
}

/// Checks that `issuer` has signed `certificate`.
pub(super) fn verify(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> Result<(), CertificateError> {
    use KeyKind::{Ed25519, P256, P384, Rsa, ShortRsa};
    let supported: [(_, _, &'static dyn VerificationAlgorithm); _] = [
        (
            P256,
            oid::OID_SIG_ECDSA_WITH_SHA256,
            &algorithm::ECDSA_P256_SHA256_ASN1,
        ),
        (
            P256,
            oid::OID_SIG_ECDSA_WITH_SHA384,
            &algorithm::ECDSA_P256_SHA384_ASN1,
        ),
        (
            P384,
            oid::OID_SIG_ECDSA_WITH_SHA256,
            &algorithm::ECDSA_P384_SHA256_ASN1,
        ),
        (
            P384,
            oid::OID_SIG_ECDSA_WITH_SHA384,
            &algorithm::ECDSA_P384_SHA384_ASN1,
        ),
        (Ed25519, oid::OID_SIG_ED25519, &algorithm::ED25519),
        (
            Rsa,
            oid::OID_PKCS1_SHA256WITHRSA,
            &algorithm::RSA_PKCS1_2048_8192_SHA256,
        ),
        (
            Rsa,
            oid::OID_PKCS1_SHA384WITHRSA,
            &algorithm::RSA_PKCS1_2048_8192_SHA384,
        ),
        (
            Rsa,
            oid::OID_PKCS1_SHA512WITHRSA,
            &algorithm::RSA_PKCS1_2048_8192_SHA512,
        ),
        (
            Rsa,
            oid::OID_PKCS1_RSASSAPSS,
            &algorithm::RSA_PSS_2048_8192_SHA256,
        ),
        (
            Rsa,
            oid::OID_PKCS1_RSASSAPSS,
            &algorithm::RSA_PSS_2048_8192_SHA384,
        ),
        (
            Rsa,
            oid::OID_PKCS1_RSASSAPSS,
            &algorithm::RSA_PSS_2048_8192_SHA512,
        ),
        (
            ShortRsa,
            oid::OID_PKCS1_SHA256WITHRSA,
            &algorithm::RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY,
        ),
        (
            ShortRsa,
            oid::OID_PKCS1_SHA512WITHRSA,
            &algorithm::RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY,
        ),
    ];
    let (signed, named) = (
        &certificate.tbs_certificate,
        &certificate.signature_algorithm,
    );
    if signed.signature != *named {
        return Err(CertificateError::BadEncoding);
    }
    let kind =
        KeyKind::of(issuer).ok_or_else(|| ChainDefect::IssuerKey(issuer.subject().to_string()))?;
    let mut fitting = supported
        .iter()
        .filter(|(key, id, _)| *key == kind && *id == named.algorithm)
        .peekable();
    if fitting.peek().is_none() {
        return Err(ChainDefect::Algorithm(certificate.subject().to_string()).into());
    }
    let (key, signature) = (
        &issuer.public_key().subject_public_key.data,
        &certificate.signature_value.data,
    );
    let is_valid = fitting.any(|(.., one)| {
        UnparsedPublicKey::new(*one, key)
            .verify(signed.as_ref(), signature)
            .is_ok()
    });
    is_valid.ok_or(CertificateError::BadSignature)
}
