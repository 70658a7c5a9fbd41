//! The certificates of a member.
//!
//! While a secret is replaced, a member has a certificate from each CA. The CAs do not sign each other: that certificate would
//! be public, and would let the holder of the old secret pass under the new CA for ever.
//!
//! After `site replace-secret`, a member keeps a certificate from the dropped CA, and shows it to a worker that asks for that
//! CA alone. The worker can then fetch the new CA. No certificate or token of a dropped CA is accepted.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use data_encoding::HEXLOWER;
use memchr::memmem;
use ring::digest::{SHA256, digest};
use ring::rand::{SystemRandom, generate};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{DistinguishedName, ServerConfig, SupportedProtocolVersion};

use oxetcd_base::access::hosts::KeyId;
use oxetcd_base::cluster::Address;
use oxetcd_base::cluster::join_token::{JoinToken, P256Key, ShortId};
use oxetcd_base::cluster::secret::Secret;

use super::ca::{Ca, HostKey};
use super::credentials::install;
use super::verify::{AnyKey, Members};
use crate::net::certificate::server_name;
use crate::net::explain::TlsError;
use crate::net::tls::{Connector, Error};

const ENDORSEMENT_PREFIX: &str = "urn:oxetcd:endorsement:";

const FOREIGN_SERVER: &str = "it does not use -tls managed with a secret of this host";

/// The managed TLS of a member or a standby, for both ports and for requests to other members.
pub struct MemberTls {
    /// The host names and addresses in its certificates.
    hosts: Vec<String>,
    current: RwLock<Arc<Keys>>,
    replacements: AtomicU64,
    /// The connector for the peer ports of other members.
    pub connector: Connector,
}

/// Everything that is derived from the secrets, each list in their order.
struct Keys {
    secrets: Vec<Secret>,
    cas: Vec<Ca>,
    current: Issued,
    /// The certificates from dropped secrets.
    retired: Issued,
}

/// This member's certificate from each of some CAs, and the verifier of those CAs' members.
struct Issued {
    certificates: Vec<Arc<CertifiedKey>>,
    members: Arc<Members>,
}

impl MemberTls {
    /// Makes a key and its certificates. Those of `hosts` that cannot be in a certificate are left out.
    pub fn open(
        secrets: Vec<Secret>,
        hosts: impl IntoIterator<Item = String>,
    ) -> Result<Arc<Self>, Error> {
        let valid = hosts.into_iter().flat_map(|host| server_name(&host));
        let mut hosts: Vec<String> = valid.map(|name| name.to_str().into_owned()).collect();
        hosts.sort();
        hosts.dedup();
        let connector = Connector::default();
        Ok(Arc::new(Self {
            current: RwLock::new(Keys::derive(secrets, &[], &hosts, &connector)?),
            replacements: AtomicU64::default(),
            hosts,
            connector,
        }))
    }

    /// Returns the error for a secret that somebody has typed.
    pub fn refuse_pattern() -> Error {
        Error::library("the secret is not random: make one with etcdctl secret new")
    }

    /// Uses these secrets for new connections; without any, no connection succeeds. `retired` are dropped secrets. After an
    /// error the old ones stay.
    pub fn replace(&self, secrets: Vec<Secret>, retired: &[Secret]) -> Result<(), Error> {
        let keys = Keys::derive(secrets, retired, &self.hosts, &self.connector)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = keys;
        self.replacements.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// Returns how often the secrets were replaced. Comparing them would miss one that was added and dropped meanwhile.
    pub fn count_replacements(&self) -> u64 {
        self.replacements.load(Ordering::Acquire)
    }

    /// Returns the keys of the CAs, the current one first.
    pub fn cas(&self) -> Vec<P256Key> {
        self.keys().cas.iter().map(|ca| ca.key).collect()
    }

    /// Returns whether a token was made from one of the secrets.
    pub fn verifies(&self, token: &JoinToken) -> bool {
        self.keys()
            .secrets
            .iter()
            .any(|secret| token.is_signed_by(secret))
    }

    /// Returns whether a certificate is that of a holder of one of the secrets.
    pub fn is_member(&self, certificate: &CertificateDer<'_>) -> bool {
        self.keys().current.members.include(certificate)
    }

    /// Returns whether a certificate is that of a holder of a retired secret.
    pub fn is_retired(&self, certificate: &CertificateDer<'_>) -> bool {
        self.keys().retired.members.include(certificate)
    }

    /// Returns whether `approval` shows that a holder of one of the secrets has chosen the secret `new`.
    pub fn has_approved(&self, new: &Secret, approval: &str) -> bool {
        let keys = self.keys();
        let mut secrets = keys.secrets.iter();
        secrets.any(|secret| is_same_mac(secret.approve(new).as_bytes(), approval.as_bytes()))
    }

    /// Returns the current secret's MAC of `claims`, for the worker with this key and name.
    pub fn vouch(&self, key: KeyId, name: &str, claims: &str) -> Option<String> {
        Some(vouch(self.keys().secrets.first()?, key, name, claims))
    }

    /// Returns whether `mac` is a result of [`MemberTls::vouch`] with one of the secrets.
    pub fn has_vouched(&self, key: KeyId, name: &str, claims: &str, mac: &str) -> bool {
        let keys = self.keys();
        let mut secrets = keys.secrets.iter();
        secrets
            .any(|secret| is_same_mac(vouch(secret, key, name, claims).as_bytes(), mac.as_bytes()))
    }

    /// Returns whether the last handshake with `server` has shown that it holds none of the secrets.
    pub fn is_foreign(&self, server: &Address) -> bool {
        let failure = self.connector.failures.last(server);
        matches!(failure, Some(TlsError::Other(text)) if text == FOREIGN_SERVER)
    }

    /// Returns the certificates of all CAs, as PEM.
    pub fn export_cas(&self) -> Result<String, Error> {
        self.keys().cas.iter().map(Ca::to_pem).collect()
    }

    /// Returns the certificate of a client, with the endorsement of each secret, as PEM.
    pub fn issue(&self, name: &str, key: &P256Key, expiry: Option<u64>) -> Result<String, Error> {
        let keys = self.keys();
        let uris = keys
            .secrets
            .iter()
            .map(|secret| endorse(secret, KeyId::from(key)));
        let ca = keys.cas.first();
        let ca = ca.ok_or_else(|| Error::library("this member has only a dropped secret"))?;
        ca.issue_to_client(name, key, expiry, uris)
    }

    /// Returns the endorsement of a key by each secret.
    pub fn endorse(&self, key: KeyId) -> BTreeSet<String> {
        let keys = self.keys();
        keys.secrets
            .iter()
            .map(|secret| endorse(secret, key))
            .collect()
    }

    /// Returns the CAs whose secrets have endorsed `key` in `shown`: a client's certificate, or a worker's endorsements.
    pub fn find_endorsers(&self, shown: &[u8], key: KeyId) -> BTreeSet<ShortId> {
        let keys = self.keys();
        // A MAC needs no particular place, and no signature around it.
        let is_endorsed = |secret| {
            let expected = endorse(secret, key);
            let starts = memmem::find_iter(shown, ENDORSEMENT_PREFIX);
            let mut found = starts.filter_map(|start| shown[start..].get(..expected.len()));
            found.any(|mac| is_same_mac(mac, expected.as_bytes()))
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

/// Returns a MAC of a voucher, in hex. A name has no space, so no two inputs give the same message.
fn vouch(secret: &Secret, key: KeyId, name: &str, claims: &str) -> String {
    let message = format!("voucher {} {name} {claims}", key.to_hex());
    HEXLOWER.encode(&secret.derive(message.as_bytes()))
}

/// Compares two MACs by their digests, so that the time does not show how much of a guess is right.
fn is_same_mac(left: &[u8], right: &[u8]) -> bool {
    digest(&SHA256, left).as_ref() == digest(&SHA256, right).as_ref()
}

impl Keys {
    /// Derives the keys, and has `connector` use them.
    fn derive(
        secrets: Vec<Secret>,
        retired: &[Secret],
        hosts: &[String],
        connector: &Connector,
    ) -> Result<Arc<Self>, Error> {
        if !secrets.iter().all(Secret::looks_random) {
            return Err(MemberTls::refuse_pattern());
        }
        let key = HostKey::generate()?;
        let issue = |cas: &[Ca]| Issued::new(cas, &key, hosts);
        let cas = derive_cas(&secrets)?;

        let (current, retired) = if cas.is_empty() {
            // Show a certificate that nobody trusts, so that clients and workers turn to another member.
            let unknown = generate(&SystemRandom::new()).map_err(Error::library)?;
            let unknown = Ca::derive(&Secret::new(unknown.expose()))?;
            (issue(&[unknown])?, issue(&[])?)
        } else {
            (issue(&cas)?, issue(&derive_cas(retired)?)?)
        };

        let own = current.certificates[0].clone();
        install(connector, &key.to_der(), own, current.members.clone())?;
        Ok(Arc::new(Self {
            secrets,
            cas,
            current,
            retired,
        }))
    }
}

fn derive_cas(secrets: &[Secret]) -> Result<Vec<Ca>, Error> {
    secrets.iter().map(Ca::derive).collect()
}

impl Issued {
    fn new(cas: &[Ca], key: &HostKey, hosts: &[String]) -> Result<Self, Error> {
        let certificates = cas.iter().map(|ca| ca.issue_to_member(key, hosts));
        let keys = Vec::from_iter(cas.iter().map(|ca| ca.key));
        Ok(Self {
            certificates: certificates.collect::<Result<_, _>>()?,
            members: Members::new(&keys, FOREIGN_SERVER),
        })
    }

    /// Returns the first certificate from one of the CAs with these names.
    fn find(&self, wanted: &[DistinguishedName]) -> Option<&Arc<CertifiedKey>> {
        let mut names = self.members.names.iter();
        let index = names.position(|name| wanted.iter().any(|ca| ca.as_ref() == name.as_ref()))?;
        self.certificates.get(index)
    }
}

impl ResolvesServerCert for MemberTls {
    /// Chooses the first certificate from a CA that the client names (RFC 8446, 4.2.4), or else the first.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let keys = self.keys();
        let wanted = hello.certificate_authorities().unwrap_or_default();

        let named = keys.current.find(wanted).or(keys.retired.find(wanted));
        named.or(keys.current.certificates.first()).cloned()
    }
}

/// Without the secrets.
impl fmt::Debug for MemberTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemberTls(..)")
    }
}
