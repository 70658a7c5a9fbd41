//! The refusals for which the TLS library has no error of its own.

use std::sync::Arc;

use tokio_rustls::rustls::{CertificateError, OtherError};

/// A defect of a client's chain, with its remedy. A field is the subject of the certificate that has it.
#[derive(Debug, thiserror::Error)]
pub(in crate::net) enum ChainDefect {
    #[error(
        "its key is not supported: issue a certificate for a new key of P-256, P-384, Ed25519, or RSA with 2048 to 8192 bits"
    )]
    ClientKey,
    #[error(
        "the key of its CA {0:?} is not supported: issue it from a CA with a key of P-256, P-384, Ed25519 or RSA"
    )]
    IssuerKey(String),
    #[error(
        "the signature algorithm of {0:?} is not supported (such as SHA-1, or ECDSA with SHA-512): sign it again with SHA-256"
    )]
    Algorithm(String),
    #[error(
        "{subject:?} has the unsupported critical extension {oid}: issue it again without that"
    )]
    CriticalExtension { subject: String, oid: String },
    #[error("the extended key usage of its CA {0:?} lacks clientAuth: issue it from another CA")]
    IssuerUsage(String),
    #[error("its issuer {0:?} lacks CA:TRUE or keyCertSign: issue it from a CA")]
    NotAnIssuer(String),
    #[error(
        "its chain is longer than the pathlen of {0:?} allows: issue it from a CA nearer to the root"
    )]
    PathLength(String),
    #[error(
        "the name constraints of {0:?} exclude one of its names: issue it again without that name"
    )]
    ExcludedName(String),
    #[error(
        "its chain requires a policy that all its certificates have, without a mapping: issue it with a policy of its CA, or from \
         another CA"
    )]
    Policy,
    #[error("its chain has too many possible issuers: send only the intermediates that it needs")]
    TooManyIssuers,
}

impl From<ChainDefect> for CertificateError {
    fn from(defect: ChainDefect) -> Self {
        Self::Other(OtherError(Arc::new(defect)))
    }
}
