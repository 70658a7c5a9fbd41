//! Loads certificates and private keys from PEM files.

use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, Der, PrivateKeyDer, TrustAnchor, UnixTime};
use tokio_rustls::rustls::{self, InconsistentKeys, RootCertStore};

use super::Error;
use crate::config::{TlsFiles, TlsPolicy};
use crate::net::{Expiry, certificate, explain, pem, validity};

/// Check that the certificate is valid at this time.
pub(super) fn check_validity(files: &TlsFiles) -> Result<(), Error> {
    let chain = certificates(&files.cert)?;
    match validity::find_problem(&chain, UnixTime::now()) {
        Some(why) => Err(Error::Outdated(files.cert.clone(), why)),
        None => Ok(()),
    }
}

/// Reads when a certificate expires; none if it does not say.
pub(super) fn read_expiry(files: &TlsFiles) -> Option<Expiry> {
    Expiry::of(&files.cert, &certificates(&files.cert).ok()?)
}

/// Reads when the CA in the file `ca` expires; of several, the one that has issued `own`.
pub(super) fn read_ca_expiry(ca: &Path, own: Option<&TlsFiles>) -> Option<Expiry> {
    let chain = own.and_then(|files| certificates(&files.cert).ok());
    Expiry::of_authority(ca, &certificates(ca).ok()?, &chain.unwrap_or_default())
}

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The certificate with its chain, and the private key.
pub(super) fn identity(files: &TlsFiles) -> Result<Identity, Error> {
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

pub(super) fn mismatch(files: &TlsFiles, error: &rustls::Error) -> Error {
    if matches!(
        error,
        rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)
    ) {
        return Error::Mismatch(files.cert.clone(), files.key.clone());
    }
    Error::Unusable(files.cert.clone(), explain::describe(error))
}

/// Adds the certificates of a file to `roots`, and returns them.
pub(super) fn add_ca_certificates(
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

/// Returns the roots of chains. A certificate with `CA:FALSE` is none: if it is self-signed, `Pinned` accepts it alone.
pub(super) fn to_issuers(
    listed: &[CertificateDer<'static>],
    policy: &TlsPolicy,
) -> Arc<RootCertStore> {
    let mut issuers = RootCertStore::empty();
    let permitted = listed.iter().filter(|one| certificate::may_issue(one));
    let permitted = permitted
        .filter(|one| !policy.needs_marked_issuers || certificate::is_marked_as_issuer(one));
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
pub(in crate::net) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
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
