//! TLS 1.2 and 1.3, as a server and as a client.
//!
//! An [`Acceptor`] belongs to a port, a [`Connector`] to the code that opens connections. Both are cheap to clone.
//! `reload` reads the files again for all clones. New connections use them at once; for open ones, `reloads`
//! notifies, and `is_trusted` tells whether a connection with that certificate would still be accepted.

mod acceptor;
mod connector;
mod files;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tokio_rustls::rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use tokio_rustls::rustls::crypto::{CryptoProvider, SupportedKxGroup, ring};
use tokio_rustls::rustls::{self, SupportedProtocolVersion};

use super::explain;
use crate::config::{TlsPolicy, TlsVersion};
pub use acceptor::{Acceptor, Alpn};
pub(super) use acceptor::{open_client_verifier, server_config};
pub(super) use connector::client_config;
pub use connector::{Connector, Trust};
pub(super) use files::certificates;

/// The timeout for a TLS handshake; then the connection is closed.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

type KeyExchanges<'a> = &'a [&'static dyn SupportedKxGroup];

/// The key exchanges that a client offers. In TLS 1.2, they also limit the curve of the server's certificate.
const CLIENT_GROUPS: KeyExchanges = &[X25519, SECP256R1, SECP384R1];

/// The key exchanges that a server accepts. With P-384 among them, rustls would choose that for almost every
/// client, which costs a second round trip and about twenty times the CPU time.
const SERVER_GROUPS: KeyExchanges = &[X25519, SECP256R1];

/// New certificates, read and valid, that are not in effect yet. Several are read before the first takes effect,
/// so that a reload is complete or changes nothing.
pub struct Prepared(Box<dyn FnOnce() + Send>);

impl Prepared {
    /// Wraps the function that activates the certificates.
    pub(super) fn new(apply: impl FnOnce() + Send + 'static) -> Self {
        Self(Box::new(apply))
    }

    /// Use the new certificates for new connections, and notify the open ones.
    pub fn apply(self) {
        (self.0)();
    }
}

/// An unusable certificate or key. The message names the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read {0}: {1}")]
    Unreadable(PathBuf, String),
    /// A file has other content.
    #[error("{0}: {1}")]
    Content(PathBuf, &'static str),
    /// The private key does not match the certificate.
    #[error("the private key in {1} does not match the certificate in {0}")]
    Mismatch(PathBuf, PathBuf),
    /// The certificate is not valid at this time.
    #[error("the certificate in {0} {1}")]
    Outdated(PathBuf, String),
    /// The TLS library does not support the content of a file.
    #[error("cannot use {0}: {1}")]
    Unusable(PathBuf, String),
    /// The system has no CA certificates.
    #[error(
        "no CA certificates on this system to verify an https server: install the package \
         ca-certificates, or set a CA file"
    )]
    NoCaCertificates,
    /// The TLS library refuses its own settings, or a certificate made here.
    #[error("cannot set up TLS: {0}")]
    Library(String),
}

impl Error {
    pub(super) fn library(error: impl fmt::Display) -> Self {
        Self::Library(error.to_string())
    }

    /// The file that cannot be used.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Unreadable(path, _)
            | Self::Content(path, _)
            | Self::Mismatch(path, _)
            | Self::Outdated(path, _)
            | Self::Unusable(path, _) => Some(path),
            Self::NoCaCertificates | Self::Library(_) => None,
        }
    }
}

pub(super) async fn with_timeout<T>(
    handshake: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout(HANDSHAKE_TIMEOUT, handshake)
        .await
        .unwrap_or_else(|_| {
            let what = "TLS handshake timed out";
            Err(io::Error::new(io::ErrorKind::TimedOut, what))
        })
        .map_err(explain::io_error)
}

/// Returns the cipher suites and the versions that a policy permits for HTTP.
fn protocols(
    policy: &TlsPolicy,
    groups: KeyExchanges,
) -> (
    Arc<CryptoProvider>,
    &'static [&'static SupportedProtocolVersion],
) {
    static VERSIONS: [&SupportedProtocolVersion; 2] =
        [&rustls::version::TLS13, &rustls::version::TLS12];
    let (mut provider, listed) = (provider_with(groups), &policy.cipher_suites);
    provider.cipher_suites.retain(|suite| {
        let is_listed = listed
            .iter()
            .any(|name| suite.suite().as_str() == Some(name));
        is_listed || listed.is_empty() || suite.tls13().is_some()
    });
    let versions = match policy.only_version {
        None => &VERSIONS[..],
        Some(TlsVersion::V13) => &VERSIONS[..1],
        Some(TlsVersion::V12) => &VERSIONS[1..],
    };
    (Arc::new(provider), versions)
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(provider_with(CLIENT_GROUPS))
}

/// Returns the algorithms of ring, with these key exchanges.
#[expect(
    deprecated,
    reason = "the post-quantum provider would add a second, much larger library in C"
)]
pub(super) fn provider_with(groups: KeyExchanges) -> CryptoProvider {
    CryptoProvider {
        kx_groups: groups.to_vec(),
        ..ring::default_provider()
    }
}

#[cfg(test)]
mod tests;
