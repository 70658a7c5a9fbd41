//! Trusts a CA only within its validity period, as Go does. The TLS library ignores the dates of a root.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, PoisonError};

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
};

use super::pinned::delegate_signatures;
use super::validity;

/// Makes the verifier that trusts these certificates.
type Build<V> = Box<dyn Fn(Vec<CertificateDer<'static>>) -> Option<Arc<V>> + Send + Sync>;

/// A verifier that trusts those certificates of a CA file that are valid at the time of the handshake.
pub(super) struct Dated<V: ?Sized> {
    listed: Vec<(CertificateDer<'static>, Option<RangeInclusive<UnixTime>>)>,
    /// The verifier that trusts all of them.
    undated: Arc<V>,
    build: Build<V>,
    /// Which of them were valid at the last handshake, and their verifier.
    current: Mutex<(Vec<bool>, Arc<V>)>,
}

impl<V: ?Sized> Dated<V> {
    pub(super) fn new(
        undated: Arc<V>,
        listed: &[CertificateDer<'static>],
        build: Build<V>,
    ) -> Arc<Self> {
        Arc::new(Self {
            listed: listed
                .iter()
                .map(|one| (one.clone(), validity::read_period(one)))
                .collect(),
            current: Mutex::new((vec![true; listed.len()], undated.clone())),
            undated,
            build,
        })
    }

    fn verify<T>(
        &self,
        now: UnixTime,
        verify: impl Fn(&V) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let current = self
            .find_verifier(now)
            .ok_or(CertificateError::UnknownIssuer)?;
        verify(&current).or_else(|error| {
            if Arc::ptr_eq(&current, &self.undated) {
                return Err(error);
            }
            // An outdated CA has another remedy than an unknown one.
            verify(&self.undated).and(Err(CertificateError::Expired.into()))
        })
    }

    fn find_verifier(&self, now: UnixTime) -> Option<Arc<V>> {
        let periods = self.listed.iter().map(|(_, period)| period.as_ref());
        let valid: Vec<bool> = periods
            .map(|period| period.is_some_and(|period| period.contains(&now)))
            .collect();
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.0 != valid {
            let kept = self
                .listed
                .iter()
                .zip(&valid)
                .filter(|(_, is_valid)| **is_valid);
            let verifier = (self.build)(kept.map(|((one, _), _)| one.clone()).collect())?;
            *current = (valid, verifier);
        }
        Some(current.1.clone())
    }
}

impl<V: ?Sized> fmt::Debug for Dated<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dated").finish_non_exhaustive()
    }
}

impl ClientCertVerifier for Dated<dyn ClientCertVerifier> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.undated.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(now, |verifier| {
            verifier.verify_client_cert(leaf, intermediates, now)
        })
    }

    delegate_signatures!(undated: verify_tls12_signature, verify_tls13_signature);
}

impl ServerCertVerifier for Dated<dyn ServerCertVerifier> {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(now, |verifier| {
            verifier.verify_server_cert(leaf, intermediates, name, ocsp, now)
        })
    }

    delegate_signatures!(undated: verify_tls12_signature, verify_tls13_signature);
}
