//! Tries certificates in the roles that they will have.

use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{self, ALL_VERSIONS, CertificateError};

use super::certificate::{self, Usage};
use super::tls::{
    Error, Trust, certificates, client_config, open_client_verifier, provider, server_config,
};
use super::{explain, pem, validity};
use crate::config::{TlsFiles, TlsPolicy};

/// The reason for which a port would refuse a client's certificate, with the remedy.
#[derive(Debug, thiserror::Error)]
pub enum ClientRefusal {
    #[error("it cannot be checked: {0}")]
    CaFile(#[from] Error),
    #[error("it is not a certificate in PEM format (openssl x509 -in FILE converts one)")]
    Format,
    #[error("{0}: append its intermediates to the file, or issue it from a CA in the CA file")]
    Issuer(String),
    #[error("{0}: issue another one, or change that option")]
    Policy(String),
    #[error("{0}")]
    Defect(String),
}

/// Checks whether a port with these options would accept a client that sends the certificates in `content`, a PEM file.
pub fn check_client(
    files: &TlsFiles,
    policy: &TlsPolicy,
    content: &[u8],
) -> Result<(), ClientRefusal> {
    use CertificateError as E;
    let text = pem::normalize(content);
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let Ok([leaf, intermediates @ ..]) = chain.as_deref() else {
        return Err(ClientRefusal::Format);
    };
    let Some(ca) = &files.ca else {
        return Ok(());
    };
    // The library would notice it only at the signature of the handshake.
    if !policy.has_go_clients && !certificate::has_supported_key(leaf) {
        return Err(ClientRefusal::Defect(explain::KEY.to_owned()));
    }
    let verifier = open_client_verifier(ca, policy, provider())?;
    let verified = verifier.verify_client_cert(leaf, intermediates, UnixTime::now());
    let refusal = match &verified {
        Err(rustls::Error::InvalidCertificate(E::UnknownIssuer | E::BadSignature)) => {
            ClientRefusal::Issuer
        }
        Err(rustls::Error::InvalidCertificate(E::Revoked | E::ApplicationVerificationFailure)) => {
            ClientRefusal::Policy
        }
        Ok(_) | Err(_) => ClientRefusal::Defect,
    };
    verified
        .map(drop)
        .map_err(|error| refusal(explain::describe(&error)))
}

/// Checks the certificate of the client port, whose issuer need not be known here. Returns a warning if it is not for
/// `host`: clients may use another name.
pub fn check_server(files: &TlsFiles, host: &str) -> Result<Option<String>, Error> {
    let chain = certificates(&files.cert)?;
    if let Some(defect) = find_defect(&chain[0]) {
        return Err(Error::Unusable(
            files.cert.clone(),
            explain::with_remedy(defect),
        ));
    }
    let parsed = ParsedCertificate::try_from(&chain[0])
        .ok()
        .zip(certificate::server_name(host).ok());
    let mismatch =
        parsed.and_then(|(leaf, name)| rustls::client::verify_server_name(&leaf, &name).err());
    Ok(mismatch.map(|error| format!("{}: {}", files.cert.display(), explain::describe(&error))))
}

/// Returns whether the extended key usage of a certificate lets a client show it.
pub fn can_be_client(files: &TlsFiles) -> bool {
    certificates(&files.cert).is_ok_and(|chain| certificate::allows(&chain[0], Usage::Client))
}

/// Checks the certificate of the peer port at `host` as other members with the same CA file will. Returns a warning for
/// what may work with their files.
pub fn check_peer(
    files: &TlsFiles,
    policy: &TlsPolicy,
    host: &str,
) -> Result<Option<String>, Error> {
    let warning = check_server(files, host)?;
    let unusable = |why| Error::Unusable(files.cert.clone(), why);
    let (chain, now) = (certificates(&files.cert)?, UnixTime::now());
    let (leaf, intermediates) = (&chain[0], &chain[1..]);
    let caller = policy.client_identity.as_ref().unwrap_or(files);
    let caller_chain = certificates(&caller.cert)?;
    if !certificate::allows(&caller_chain[0], Usage::Client) {
        let why = explain::with_remedy(
            "its extended key usage lacks clientAuth, which members with a peer CA require",
        );
        return match files.ca {
            Some(_) => Err(Error::Unusable(caller.cert.clone(), why)),
            None => Ok(Some(format!("{}: {why}", caller.cert.display()))),
        };
    }
    // The dates have a check of their own.
    let Some(ca) = files
        .ca
        .clone()
        .filter(|_| validity::check(leaf, now).is_ok())
    else {
        return Ok(warning);
    };
    let name = certificate::server_name(host).map_err(|error| unusable(error.to_string()))?;
    // Other members may allow other names.
    let chains_only = &TlsPolicy {
        has_go_clients: policy.has_go_clients,
        needs_marked_issuers: policy.needs_marked_issuers,
        ..TlsPolicy::default()
    };
    let (_, clients) = server_config(files, chains_only, provider(), ALL_VERSIONS)?;
    let (_, servers) = client_config(
        &Trust::Only(ca.clone()),
        None,
        chains_only,
        provider(),
        ALL_VERSIONS,
    )?;
    let as_client = clients.and_then(|verifier| {
        verifier
            .verify_client_cert(&caller_chain[0], &caller_chain[1..], now)
            .err()
    });
    let as_server = servers
        .verify_server_cert(leaf, intermediates, &name, &[], now)
        .err();
    let Some(error) = as_server.or(as_client) else {
        return Ok(None);
    };
    let why = format!(
        "checked against {}, {}",
        ca.display(),
        explain::describe(&error)
    );
    // The CA file may list only the self-signed certificates of the other members.
    if certificate::is_self_issued(leaf) && warning.is_none() {
        return Ok(Some(format!("{}: {why}", files.cert.display())));
    }
    Err(unusable(why))
}

/// Returns the property for which `etcdctl` and members refuse a server's certificate, whichever CA they trust.
fn find_defect(leaf: &CertificateDer<'_>) -> Option<&'static str> {
    let is_issued = !certificate::is_self_issued(leaf);
    if is_issued && certificate::is_ca(leaf) {
        Some(explain::IS_CA)
    } else if is_issued && !certificate::has_supported_signature(leaf) {
        Some(explain::SIGNATURE)
    } else if !certificate::allows(leaf, Usage::Server) {
        Some("its extended key usage lacks serverAuth")
    } else if !certificate::has_names(leaf) {
        Some("it has no subject alternative names, and the common name does not count")
    } else {
        None
    }
}
