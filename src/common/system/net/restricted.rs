//! Applies a [`TlsPolicy`] to the certificates of the other side: allowed names and revocation.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, ServerName, UnixTime,
};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
};
use tracing::error;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use oxetcd_base::util::user_file;

use super::{certificate, pem};
use crate::config::TlsPolicy;
use crate::host::log_limit::LogLimit;

/// A verifier of chains, and the policy for the certificates that it accepts.
#[derive(Debug)]
pub(super) struct Restricted<V: ?Sized> {
    chains: Arc<V>,
    policy: TlsPolicy,
}

impl<V: ?Sized> Restricted<V> {
    pub(super) fn new(chains: Arc<V>, policy: &TlsPolicy) -> Arc<Self> {
        Arc::new(Self {
            chains,
            policy: policy.clone(),
        })
    }

    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        let (names, hosts) = (
            &self.policy.allowed_common_names,
            &self.policy.allowed_hosts,
        );
        let has_name = names.is_empty()
            || certificate::common_name(leaf).is_some_and(|name| names.contains(&name));
        let has_host = hosts.is_empty()
            || hosts
                .iter()
                .any(|host| certificate::is_for_name(leaf, host));
        if !has_name || !has_host {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        let Some(path) = &self.policy.crl_file else {
            return Ok(());
        };
        // etcd reads it at each handshake too, so operators do not reload after a revocation.
        let revoked = read_revoked(path).map_err(|error| {
            static LOG_LIMIT: LogLimit<()> = LogLimit::new();
            if let Some(suppressed) = LOG_LIMIT.allow((), Instant::now()) {
                error!(path = %path.display(), %error, suppressed, "revocation list not readable: no certificate is accepted");
            }
            CertificateError::UnknownRevocationStatus
        })?;
        let is_revoked = |certificate: &CertificateDer<'_>| {
            let parsed = parse_x509_certificate(certificate);
            parsed.is_ok_and(|(_, parsed)| revoked.contains(&parsed.serial.to_bytes_be()))
        };
        if is_revoked(leaf) || intermediates.iter().any(is_revoked) {
            return Err(CertificateError::Revoked.into());
        }
        Ok(())
    }
}

/// Returns the serial numbers in a file of revocation lists, as PEM or DER. Like the CA file it is trusted as it is, so
/// neither its signature nor its dates are checked.
pub(super) fn read_revoked(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    let invalid = || io::Error::other("not a certificate revocation list in PEM or DER format");
    let text = pem::read(path)?;
    let lists: Result<Vec<_>, _> =
        CertificateRevocationListDer::pem_slice_iter(text.as_bytes()).collect();
    let mut lists = lists.map_err(|_| invalid())?;
    if lists.is_empty() {
        lists.push(user_file::read_bytes(path, pem::SIZE_MAX)?.into());
    }
    let mut serials = Vec::new();
    for list in &lists {
        let (_, list) = parse_x509_crl(list).map_err(|_| invalid())?;
        serials.extend(
            list.iter_revoked_certificates()
                .map(|one| one.serial().to_bytes_be()),
        );
    }
    Ok(serials)
}

impl ClientCertVerifier for Restricted<dyn ClientCertVerifier> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.chains.verify_client_cert(leaf, intermediates, now)?;
        self.check(leaf, intermediates).map(|()| verified)
    }

    super::pinned::delegate_signatures!(chains: verify_tls12_signature, verify_tls13_signature);
}

impl ServerCertVerifier for Restricted<dyn ServerCertVerifier> {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self
            .chains
            .verify_server_cert(leaf, intermediates, name, ocsp, now)?;
        self.check(leaf, intermediates).map(|()| verified)
    }

    super::pinned::delegate_signatures!(chains: verify_tls12_signature, verify_tls13_signature);
}
