//! Verifies client certificates by the rules of Go's `crypto/x509`, so that a member admits the clients that etcd did.
//!
//! The TLS library has the rules of the web, which differ both ways: it refuses X.509 version 1, `CA:TRUE` in a client and
//! critical policies, and it ignores the key usage of issuers and most limits of a root. `ring` verifies all signatures.

mod defect;
#[cfg(test)]
mod fuzz_tests;
mod names;
mod rules;
mod signature;

use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;

use super::validity;
pub(super) use defect::ChainDefect;
use signature::KeyKind;

/// The number of issuers that are tried for one client, as in Go. It bounds the time and the depth of the search.
const ISSUERS_MAX: usize = 100;

/// A verifier of clients. It leaves the dates of the roots to [`Dated`](super::dated::Dated).
#[derive(Debug)]
pub(super) struct GoVerifier {
    roots: Vec<CertificateDer<'static>>,
    /// The subject of each root.
    subjects: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// The search for a chain from a client's certificate to a root.
struct ChainSearch<'a> {
    roots: &'a [X509Certificate<'a>],
    intermediates: &'a [X509Certificate<'a>],
    now: UnixTime,
    issuers_left: usize,
}

impl GoVerifier {
    /// Trusts the certificates of a CA file.
    pub(super) fn new(
        listed: &[CertificateDer<'static>],
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let with_subject = |root: &CertificateDer<'static>| {
            let subject = parse(root).ok()?.subject().as_raw().to_vec();
            Some((root.clone(), DistinguishedName::from(subject)))
        };
        let (roots, subjects) = listed.iter().filter_map(with_subject).unzip();
        Self {
            roots,
            subjects,
            algorithms,
        }
    }

    /// Returns whether the type of a certificate's key is supported.
    pub(super) fn can_use(root: &CertificateDer<'_>) -> bool {
        parse(root).is_ok_and(|root| KeyKind::of(&root).is_some())
    }
}

impl ClientCertVerifier for GoVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let sent = [leaf]
            .into_iter()
            .chain(intermediates)
            .map(|one| parse(one));
        let sent = sent.collect::<Result<Vec<_>, _>>()?;
        validity::check(leaf, now)?;
        signature::check_client_key(&sent[0])?;
        rules::check_extensions(&sent[0])?;
        if !self.roots.iter().any(|root| root[..] == leaf[..]) {
            // A bundle may have hundreds.
            let named = (self.roots.iter().zip(&self.subjects)).filter(|(_, subject)| {
                sent.iter()
                    .any(|one| one.issuer().as_raw() == subject.as_ref())
            });
            let roots: Vec<_> = named.filter_map(|(root, _)| parse(root).ok()).collect();
            let mut search = ChainSearch {
                roots: &roots,
                intermediates: &sent[1..],
                now,
                issuers_left: ISSUERS_MAX,
            };
            search.complete(&[], &sent[0])?;
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let leaf = parse(leaf)?;
        let key = &leaf.public_key().subject_public_key.data;
        let of_scheme =
            (self.algorithms.mapping.iter()).filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|one| {
            one.verify_signature(key, message, signed.signature())
                .is_ok()
        }) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let leaf = parse(leaf)?;
        verify_tls13_signature_with_raw_key(
            message,
            &leaf.public_key().raw.into(),
            signed,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ChainSearch<'_> {
    /// Finds a way from `last` to a root. `below` is the chain so far, the client's certificate first.
    fn complete(
        &mut self,
        below: &[&X509Certificate<'_>],
        last: &X509Certificate<'_>,
    ) -> Result<(), CertificateError> {
        let chain = [below, &[last]].concat();
        let roots = self.roots.iter().map(|root| (root, true));
        let mut failure = CertificateError::UnknownIssuer;
        for (issuer, is_root) in roots.chain(self.intermediates.iter().map(|one| (one, false))) {
            let is_in_chain = chain.iter().any(|one| is_same_holder(one, issuer));
            if is_in_chain || issuer.subject().as_raw() != last.issuer().as_raw() {
                continue;
            }
            self.issuers_left =
                (self.issuers_left.checked_sub(1)).ok_or(ChainDefect::TooManyIssuers)?;
            let outcome = signature::verify(last, issuer).and_then(|()| {
                rules::check_issuer(issuer, is_root, &chain)?;
                if is_root {
                    // These take quadratic time, so only what a trusted CA has signed gets here.
                    names::check_constraints(&[&chain[..], &[issuer]].concat())?;
                    return rules::check_policies(&chain);
                }
                validity::check(&issuer.as_raw().into(), self.now)?;
                self.complete(&chain, issuer)
            });
            let Err(error) = outcome else {
                return Ok(());
            };
            // Of several issuers with one name, the one that has signed has the useful error.
            if matches!(
                failure,
                CertificateError::UnknownIssuer | CertificateError::BadSignature
            ) {
                failure = error;
            }
        }
        Err(failure)
    }
}

/// Returns whether a chain with both certificates would have a loop.
fn is_same_holder(one: &X509Certificate<'_>, other: &X509Certificate<'_>) -> bool {
    one.subject().as_raw() == other.subject().as_raw()
        && one.public_key().raw == other.public_key().raw
        && names::list(one) == names::list(other)
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match parse_x509_certificate(der) {
        Ok(([], parsed)) => Ok(parsed),
        Ok(_) | Err(_) => Err(CertificateError::BadEncoding),
    }
}
