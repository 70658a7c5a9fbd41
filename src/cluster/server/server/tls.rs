//! A server's TLS configuration, for its client and peer ports and for outgoing connections.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;

use jiff::Timestamp;
use tracing::warn;

use oxetcd_lifecycle::bootstrap::TokenDirectory;
use oxetcd_lifecycle::membership::{PeerAccess, Secrets};
use oxetcd_replication::transport::{PeerPort, TlsMode};
use oxetcd_replication::wal::DataDir;
use oxetcd_system::config::sources::credentials::PEER_SECRET;
use oxetcd_system::config::{DiscoveryUrl, MemberConfig, TlsFiles, TlsPolicy};
use oxetcd_system::host::systemd::{self, sandbox};
use oxetcd_system::host::{Failure, memory_limit};
use oxetcd_system::net::links::LinkTls;
use oxetcd_system::net::tls::{Acceptor, Connector, Error, Prepared, Trust};
use oxetcd_system::net::{ProxyRule, roles};

use super::managed::{ManagedTls, read_token};
use crate::jwt::JwtKey;

/// A server's certificates and secrets, loaded at startup before any data is modified. Clones share their state.
#[derive(Clone)]
pub struct Tls {
    /// The client port's TLS acceptor, or `None` for plain HTTP.
    pub(super) client: Option<Acceptor>,
    /// The peer port's TLS acceptor, or `None` for plain HTTP.
    pub(super) peer: Option<Acceptor>,
    /// The TLS settings for peer links, and the credentials with which this host joins a cluster.
    pub(super) access: PeerAccess,
    has_peer_files: bool,
    pub(super) managed: Option<ManagedTls>,
}

impl Tls {
    /// Loads and checks the configured certificate and secret files.
    ///
    /// # Errors
    ///
    /// [`Failure::Options`]: the first file that cannot be read or is not valid.
    pub(super) fn open(config: &MemberConfig) -> Result<Self, Failure> {
        let tls = Self::read(config)?;
        check_jwt_key(config)?;

        let [client, peer] = check_certificate_usage(config);
        let has_peers = config.discovery.is_some() || !config.peers.is_empty();
        if has_peers {
            peer.clone()?;
        }

        // Only warn about the remaining certificate problems, because they may be harmless:
        //
        // - Other clients may accept the client port's certificate even if etcdctl rejects it.
        // - A member without peers does not use its peer certificate.
        for outcome in [client, peer] {
            if let Some(problem) = outcome.unwrap_or_else(|failure| Some(failure.to_string())) {
                warn!("{problem}");
            }
        }
        Ok(tls)
    }

    fn read(config: &MemberConfig) -> Result<Self, Failure> {
        let invalid = |what: &'static str| {
            move |error: Error| {
                let hint = match error.path() {
                    Some(path) if sandbox::is_service() => sandbox::explain_hidden(path),
                    _ => None,
                };
                let hint = hint.map_or_default(|hint| format!(" ({hint})"));
                Failure::Options(format!("TLS {what}: {error}{hint}"))
            }
        };
        let acceptor = |files: &Option<TlsFiles>, policy: &TlsPolicy| {
            let has_tls = files.is_some() || policy.is_generated;
            has_tls
                .then(|| Acceptor::with_policy(files.clone(), policy.clone()))
                .transpose()
        };

        let for_clients = &config.etcd3.client_tls;
        let for_peers = &config.etcd3.peer_tls;
        let pages = Connector::with_policy(config.peer_tls.clone(), for_peers.clone());
        let pages = pages.map_err(invalid("to peers"))?;
        let links = LinkTls::with_policy(config.peer_tls.clone(), for_peers.clone());
        let links = links.map_err(invalid("between members"))?;

        let file = config.peer_secret_file.clone();
        let file = file.or_else(|| systemd::credential(PEER_SECRET));
        let secrets = Secrets::open(file)
            .map_err(|error| Failure::Options(format!("-peer-secret-file: {error}")))?;

        let managed = ManagedTls::open(config, &secrets)?;
        let (client, peer, pages) = match &managed {
            Some(ManagedTls { tls, .. }) => {
                let both =
                    Acceptor::of_managed(tls, for_clients).map_err(invalid("for clients"))?;
                (Some(both.clone()), Some(both), tls.connector.clone())
            }
            None => (
                acceptor(&config.client_tls, for_clients).map_err(invalid("for clients"))?,
                acceptor(&config.peer_tls, for_peers).map_err(invalid("for peers"))?,
                pages,
            ),
        };

        // With managed TLS, do not accept the discovery token as a join credential, because workers know the token too.
        let discovery = if managed.is_none() {
            config.discovery.as_ref()
        } else {
            None
        };
        let tls_mode = if config.managed.is_on {
            Some(TlsMode::Managed)
        } else if config.managed.is_declined {
            Some(TlsMode::Off)
        } else {
            None
        };

        Ok(Self {
            client,
            peer,
            managed,
            access: PeerAccess {
                port: PeerPort::with_tls_mode(links, tls_mode),
                pages,
                secrets,
                token: discovery.and_then(DiscoveryUrl::secret),
                memory: config.quota_bytes.and(memory_limit::read()),
            },
            has_peer_files: config.peer_tls.is_some(),
        })
    }

    /// Validates the configured TLS files, and checks that each certificate is usable in its role
    /// as a server or client certificate. Returns any warnings.
    ///
    /// # Errors
    ///
    /// [`Failure::Options`]: a file cannot be read or is not valid. Only the first such file is
    /// reported.
    pub(crate) fn check_files(config: &MemberConfig) -> Result<Vec<String>, Failure> {
        let tls = Self::read(config)?;
        tls.prepare()?;

        let mut warnings = tls.expiry_warnings();
        warnings.extend(check_jwt_key(config)?);
        read_token(config, |warning| warnings.push(warning))?;
        for outcome in check_certificate_usage(config) {
            warnings.extend(outcome?);
        }
        Ok(warnings)
    }

    /// Reloads certificates, keys, CAs and secrets atomically, and closes connections whose
    /// certificate is no longer trusted. Returns false if none of those files are configured.
    ///
    /// # Errors
    ///
    /// [`Failure::Options`]: a file cannot be read or is not valid. The previous certificates and
    /// secrets stay in effect.
    pub fn reload(&self) -> Result<bool, Failure> {
        let prepared = self.prepare()?;
        let secrets = self.access.secrets.read_again();
        let secrets = secrets.map_err(|error| Failure::Options(error.to_string()))?;

        let is_configured = !prepared.is_empty() || !secrets.is_empty();
        match &self.managed {
            Some(ManagedTls { keyring, .. }) => keyring
                .configure(secrets)
                .map_err(|error| Failure::Options(error.to_string()))?,
            None => self.access.secrets.replace(secrets),
        }

        prepared.into_iter().for_each(Prepared::apply);
        Ok(is_configured)
    }

    fn prepare(&self) -> Result<Vec<Prepared>, Failure> {
        let invalid = |error: Error| Failure::Options(error.to_string());
        let acceptors = [&self.client, &self.peer].into_iter().flatten();
        let mut prepared = acceptors
            .map(Acceptor::prepare)
            .collect::<Result<Vec<_>, Error>>()
            .map_err(invalid)?;

        if self.has_peer_files {
            prepared.push(self.access.pages.prepare().map_err(invalid)?);
            prepared.push(self.access.port.tls().prepare().map_err(invalid)?);
        }
        Ok(prepared)
    }

    /// Returns the time at which the client or peer certificate expired, or `None` if neither has.
    /// If both have expired, returns the earlier time.
    pub(super) fn find_expired(&self) -> Option<Timestamp> {
        let expiries = [&self.client, &self.peer]
            .into_iter()
            .flatten()
            .map(Acceptor::expiry);
        let first = expiries
            .filter(|seconds| (1..Timestamp::now().as_second()).contains(seconds))
            .min()?;
        Timestamp::from_second(first).ok()
    }

    /// Returns a warning for each certificate that has expired or expires soon, and for each expired CA.
    pub(crate) fn expiry_warnings(&self) -> Vec<String> {
        let acceptors = [&self.client, &self.peer].into_iter().flatten();
        acceptors
            .filter_map(Acceptor::expiry_warning)
            .chain(self.describe_expired_cas())
            .collect()
    }

    pub(super) fn describe_expired_cas(&self) -> BTreeSet<String> {
        let acceptors = [&self.client, &self.peer].into_iter().flatten();
        acceptors.flat_map(Acceptor::describe_expired_cas).collect()
    }
}

/// Checks the key of `auth-token jwt`. Returns a warning if it is unusable and the host has run before, because 0.9.0 did not
/// read the key, and an upgrade must not stop a member.
///
/// # Errors
///
/// [`Failure::Options`]: the key is unusable at a member's first start.
fn check_jwt_key(config: &MemberConfig) -> Result<Option<String>, Failure> {
    let Some(Err(error)) = config.etcd3.jwt.as_ref().map(JwtKey::open) else {
        return Ok(None);
    };
    if config.proxy.is_some() || DataDir::is_used(&config.data_dir) {
        return Ok(Some(error.to_string()));
    }
    Err(Failure::Options(format!(
        "{error}. Correct that, or remove auth-token if your clients log in with passwords or certificates"
    )))
}

/// The inode and ctime (seconds, nanoseconds) of each certificate and key file.
pub(super) type Fingerprint = Vec<Option<(u64, i64, i64)>>;

/// Returns a value that changes when a configured certificate or key file is replaced.
pub(super) fn fingerprint(config: &MemberConfig) -> Fingerprint {
    let identities = [
        &config.client_tls,
        &config.peer_tls,
        &config.etcd3.peer_tls.client_identity,
    ];
    let paths = identities
        .into_iter()
        .flatten()
        .flat_map(|files| [&files.cert, &files.key]);
    let found = paths.map(|path| path.metadata().ok());
    found
        .map(|file| file.map(|file| (file.ino(), file.ctime(), file.ctime_nsec())))
        .collect()
}

/// Tests whether the client port's and the peer port's certificates are usable. A success may carry a warning.
fn check_certificate_usage(config: &MemberConfig) -> [Result<Option<String>, Failure>; 2] {
    let client = config.client_tls.as_ref().map(|files| {
        let warning = roles::check_server(files, &config.client.advertised.host)?;
        match &config.v3 {
            Some(v3) if warning.is_none() && !config.is_v3_default => {
                roles::check_server(files, &v3.advertised.host)
            }
            _ => Ok(warning),
        }
    });

    // Do not check the peer certificate on a worker. A worker has no peer port, and uses that
    // certificate only as a client.
    let peer = match &config.peer_tls {
        Some(files) if config.proxy.is_none() => Some(roles::check_peer(
            files,
            &config.etcd3.peer_tls,
            &config.peer.advertised.host,
        )),
        _ => None,
    };

    [("clients", client), ("peers", peer)].map(|(port, outcome)| {
        match outcome.unwrap_or(Ok(None)) {
            Ok(warning) => Ok(warning.map(|warning| format!("TLS for {port}: {warning}"))),
            Err(error) => Err(Failure::Options(format!("TLS for {port}: {error}"))),
        }
    })
}

/// Returns a client for the discovery service, or `None` if `-discovery` is not set. The service's
/// certificate must be signed by a system CA or a configured CA.
///
/// # Errors
///
/// [`Failure::Options`]: a CA file cannot be read or is not valid.
pub(super) fn token_directory(config: &MemberConfig) -> Result<Option<TokenDirectory>, Failure> {
    let Some(url) = config.discovery.clone() else {
        return Ok(None);
    };

    let files = [&config.client_tls, &config.peer_tls];
    let files = files.into_iter().flatten();
    let cas = files.filter_map(|files| files.ca.clone()).collect();
    let tls = if url.service.tls {
        Connector::open(Trust::SystemAnd(cas), None)
    } else {
        Ok(Connector::default())
    };
    let tls = tls.map_err(|error| Failure::Options(format!("TLS to {}: {error}", url.service)))?;

    let proxy = config
        .discovery_proxy
        .clone()
        .map_or(ProxyRule::Environment, ProxyRule::Always);
    Ok(Some(TokenDirectory::new(url, tls).with_proxy(proxy)))
}
