//! The certificates of a member.
//!
//! While a secret is replaced, a member has a certificate from each CA. The CAs do not sign each other: that certificate would
//! be public, and would let the holder of the old secret pass under the new CA for ever.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use data_encoding::HEXLOWER;
use memchr::memmem;
use ring::digest::{SHA256, digest};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{ServerConfig, SupportedProtocolVersion};

use super::ca::{Ca, HostKey};
use super::verify::{AnyKey, Members};
use crate::access::hosts::KeyId;
use crate::cluster::Address;
use crate::cluster::join_token::{JoinToken, P256Key, ShortId};
use crate::cluster::secret::Secret;
use crate::net::certificate::server_name;
use crate::net::explain::TlsError;
use crate::net::tls::{Connector, Error};

const ENDORSEMENT_PREFIX: &str = "urn:oxetcd:endorsement:";

const FOREIGN_SERVER: &str = "it does not use -tls managed with a secret of this host";

/// The managed TLS of a member or a standby, for both ports and for requests to other members.
pub(crate) struct MemberTls {
    /// The host names and addresses in its certificates.
    hosts: Vec<String>,
    current: RwLock<Arc<Keys>>,
    replacements: AtomicU64,
    /// The connector for the peer ports of other members.
    pub(crate) connector: Connector,
}

/// Everything that is derived from the secrets, each list in their order.
struct Keys {
    secrets: Vec<Secret>,
    cas: Vec<Ca>,
    certificates: Vec<Arc<CertifiedKey>>,
    members: Arc<Members>,
}

impl MemberTls {
    /// Makes a key and its certificates. Those of `hosts` that cannot be in a certificate are left out.
    pub(crate) fn open(
        secrets: Vec<Secret>,
        hosts: impl IntoIterator<Item = String>,
    ) -> Result<Arc<Self>, Error> {
        let valid = hosts.into_iter().flat_map(|host| server_name(&host));
        let mut hosts: Vec<String> = valid.map(|name| name.to_str().into_owned()).collect();
        hosts.sort();
        hosts.dedup();
        let connector = Connector::default();
        Ok(Arc::new(Self {
            current: RwLock::new(Keys::derive(secrets, &hosts, &connector)?),
            replacements: AtomicU64::default(),
            hosts,
            connector,
        }))
    }

    /// Uses these secrets for new connections. After an error the old ones stay.
    pub(crate) fn replace(&self, secrets: Vec<Secret>) -> Result<(), Error> {
        let keys = Keys::derive(secrets, &self.hosts, &self.connector)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = keys;
        self.replacements.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// Returns how often the secrets were replaced. Comparing them would miss one that was added and dropped meanwhile.
    pub(crate) fn count_replacements(&self) -> u64 {
        self.replacements.load(Ordering::Acquire)
    }

    /// Returns the keys of the CAs, the current one first.
    pub(crate) fn cas(&self) -> Vec<P256Key> {
        self.keys().cas.iter().map(|ca| ca.key).collect()
    }

    /// Returns whether a token was made from one of the secrets.
    pub(crate) fn verifies(&self, token: &JoinToken) -> bool {
        self.keys()
            .secrets
            .iter()
            .any(|secret| token.is_signed_by(secret))
    }

    /// Returns whether a certificate is that of a holder of one of the secrets.
    pub(crate) fn is_member(&self, certificate: &CertificateDer<'_>) -> bool {
        self.keys().members.include(certificate)
    }

    /// Returns whether the last handshake with `server` has shown that it holds none of the secrets.
    pub(crate) fn is_foreign(&self, server: &Address) -> bool {
        let failure = self.connector.failures.last(server);
        matches!(failure, Some(TlsError::Other(text)) if text == FOREIGN_SERVER)
    }

    /// Returns the certificates of all CAs, as PEM.
    pub(crate) fn export_cas(&self) -> Result<String, Error> {
        self.keys().cas.iter().map(Ca::to_pem).collect()
    }

    /// Returns the certificate of a client, with the endorsement of each secret, as PEM.
    pub(crate) fn issue(
        &self,
        name: &str,
        key: &P256Key,
        expiry: Option<u64>,
    ) -> Result<String, Error> {
        let keys = self.keys();
        let uris = keys
            .secrets
            .iter()
            .map(|secret| endorse(secret, KeyId::from(key)));
        keys.cas[0].issue_to_client(name, key, expiry, uris)
    }

    /// Returns the endorsement of a key by each secret.
    pub(crate) fn endorse(&self, key: KeyId) -> BTreeSet<String> {
        let keys = self.keys();
        keys.secrets
            .iter()
            .map(|secret| endorse(secret, key))
            .collect()
    }

    /// Returns the CAs whose secrets have endorsed `key` in `shown`: a client's certificate, or a worker's endorsements.
    pub(crate) fn find_endorsers(&self, shown: &[u8], key: KeyId) -> BTreeSet<ShortId> {
        let keys = self.keys();
        // A MAC needs no particular place, and no signature around it.
        let is_endorsed = |secret| {
            let expected = endorse(secret, key);
            let starts = memmem::find_iter(shown, ENDORSEMENT_PREFIX);
            let mut found = starts.filter_map(|start| shown[start..].get(..expected.len()));
            // Comparing digests does not show by its time how much of a guess is right.
            let wanted = digest(&SHA256, expected.as_bytes());
            found.any(|one| digest(&SHA256, one).as_ref() == wanted.as_ref())
        };
        let all = keys.secrets.iter().zip(&keys.cas);
        all.filter(|&(secret, _)| is_endorsed(secret))
            .map(|(_, ca)| ca.key.id())
            .collect()
    }

    /// Returns the settings of a port.
    pub(in crate::net) fn server_config(
        self: &Arc<Self>,
        provider: Arc<CryptoProvider>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<ServerConfig, Error> {
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(Error::library)?
            .with_client_cert_verifier(AnyKey::new())
            .with_cert_resolver(self.clone());
        // A resumed session would outlive its CA.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    fn keys(&self) -> Arc<Keys> {
        self.current
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

/// Returns a MAC of a host's key, as a URI. CAs are public, so only this proves that the host was given the CA of a secret.
fn endorse(secret: &Secret, key: KeyId) -> String {
    let mac = secret.derive(&[b"endorsement", &key.0[..]].concat());
    format!("{ENDORSEMENT_PREFIX}{}", HEXLOWER.encode(&mac[..16]))
}

impl Keys {
    /// Derives the keys, and has `connector` use them.
    fn derive(
        secrets: Vec<Secret>,
        hosts: &[String],
        connector: &Connector,
    ) -> Result<Arc<Self>, Error> {
        if secrets.is_empty() || !secrets.iter().all(Secret::looks_random) {
            return Err(Error::library(
                "the secret is not random: make one with etcdctl secret new",
            ));
        }
        let key = HostKey::generate()?;
        let cas = secrets
            .iter()
            .map(Ca::derive)
            .collect::<Result<Vec<_>, _>>()?;
        let certificates = cas.iter().map(|ca| ca.issue_to_member(&key, hosts));
        let certificates = certificates.collect::<Result<Vec<_>, _>>()?;
        let keys: Vec<_> = cas.iter().map(|ca| ca.key).collect();
        let members = Members::new(&keys, FOREIGN_SERVER);
        connector.use_managed(certificates[0].clone(), members.clone())?;
        Ok(Arc::new(Self {
            secrets,
            cas,
            certificates,
            members,
        }))
    }
}

impl ResolvesServerCert for MemberTls {
    /// Chooses the first certificate from a CA that the client names (RFC 8446, 4.2.4), or else the first.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let (keys, wanted) = (
            self.keys(),
            hello.certificate_authorities().unwrap_or_default(),
        );
        let mut names = keys.members.names.iter();
        let chosen = names.position(|name| wanted.iter().any(|one| one.as_ref() == name.as_ref()));
        keys.certificates.get(chosen.unwrap_or(0)).cloned()
    }
}

/// Without the secrets.
impl fmt::Debug for MemberTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemberTls(..)")
    }
}
