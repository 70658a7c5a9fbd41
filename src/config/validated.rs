//! The validated configuration of a member.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use super::address::{Listen, PortAddress, parse_listen};
use super::discovery::{self, DiscoveryUrl};
use super::error::Error;
use super::limits::ClientLimits;
use super::merged::Merged;
use super::options::{Key, OPTIONS};
use super::placeholder;
use super::proxy::{self, ProxyMode};
use super::tls::TlsFiles;
use super::value::{self, Console, InvalidValue, Ready, invalid};
use crate::cluster::{Address, Settings};

/// The configuration of a member, validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The member's name: no `/`, no control characters, never empty.
    pub name: String,
    /// Whether the name was configured. If not it is the host name, and the name recorded in the data
    /// directory overrides it.
    pub name_chosen: bool,
    /// The data directory, as given.
    pub data_dir: PathBuf,
    /// The client port.
    pub client: PortAddress,
    /// The peer port.
    pub peer: PortAddress,
    /// TLS files of the client port; none for plain HTTP.
    pub client_tls: Option<TlsFiles>,
    /// TLS files of the peer port and of connections to peers; none for plain HTTP.
    pub peer_tls: Option<TlsFiles>,
    /// The file with the secrets that hosts show to join; none without secrets.
    pub peer_secret_file: Option<PathBuf>,
    /// Names in certificates of the peer CA whose holders may join.
    pub peer_allowed_names: Vec<String>,
    /// Whether any host may join.
    pub peer_open_join: bool,
    /// The discovery token of the cluster; none without discovery.
    pub discovery: Option<DiscoveryUrl>,
    /// Peer addresses of the cluster to join, including those of the peers file; empty to found one.
    pub peers: Vec<Address>,
    /// Number of members of a cluster that hosts with the same `peers` form.
    pub cluster_size: Option<u64>,
    /// Whether the contents of the data directory may be discarded to join a cluster.
    pub force: bool,
    /// Whether to found a new cluster with the contents of the data directory; never with `force`.
    pub force_new_cluster: bool,
    /// When readiness is reported to the service manager.
    pub ready: Ready,
    /// The listen address for metrics; none for the client port only.
    pub metrics: Option<Listen>,
    /// Number of retries if no peer can be reached.
    pub retry_attempts_max: u32,
    /// Time between two attempts.
    pub retry_interval: Duration,
    /// The settings of a cluster that this member founds.
    pub settings: Settings,
    /// Time between two heartbeats of the leader.
    pub heartbeat_interval: Duration,
    /// Time without a heartbeat before an election; at least two heartbeats.
    pub election_timeout: Duration,
    /// Entries between two snapshots, above zero; none without snapshots.
    pub snapshot_count: Option<u64>,
    /// Allowed CORS origins; `*` allows any.
    pub cors: Vec<String>,
    /// The unix socket for clients; none without one.
    pub unix_socket: Option<UnixSocket>,
    /// Host names that local clients may use besides those of this host; `*` for any.
    pub allowed_hosts: Vec<String>,
    /// The mode of the console.
    pub console: Console,
    /// Maximum number of events in the history, above zero.
    pub watch_history: usize,
    /// Maximum size of the history in bytes, above zero.
    pub watch_history_bytes: usize,
    /// Maximum length of all keys and values in bytes, above zero; none for no limit.
    pub quota_bytes: Option<u64>,
    /// Timeout for reading a request; none for no limit.
    pub http_read_timeout: Option<Duration>,
    /// Timeout for writing a response; none for no limit.
    pub http_write_timeout: Option<Duration>,
    /// The resource limits of clients.
    pub client_limits: ClientLimits,
    /// The lowest level that is logged.
    pub verbosity: Verbosity,
    /// The values as text, to describe changes.
    pub values: BTreeMap<Key, String>,
    /// Warnings about names that were probably meant to be those of options: a member without data does not start with
    /// them, since it might found a cluster of its own.
    pub misspelled: Vec<String>,
}

impl Config {
    /// Returns the URL of `-discovery-proxy`.
    pub(crate) fn discovery_proxy(&self) -> Option<String> {
        self.values
            .get(&Key::DISCOVERY_PROXY)
            .filter(|url| !url.is_empty())
            .cloned()
    }

    /// Returns the mode of a proxy; `None` for a member.
    pub(crate) fn proxy(&self) -> Option<ProxyMode> {
        proxy::parse_mode(self.values.get(&Key::PROXY)?).ok()?
    }

    /// The options whose values differ in `new`, one description each.
    pub fn describe_changes(&self, new: &Self) -> Vec<String> {
        let keys: BTreeSet<&Key> = self.values.keys().chain(new.values.keys()).collect();
        let show = |value: Option<&String>| value.map_or("unset", String::as_str).to_owned();
        let changed = keys.into_iter().filter_map(|key| {
            let (old, new) = (self.values.get(key), new.values.get(key));
            let flag = OPTIONS.iter().find(|option| option.key == *key)?.flag();
            if *key == Key::DISCOVERY_PROXY {
                // Its value may have a password.
                return (old != new).then_some(flag);
            }
            (old != new).then(|| format!("{flag} ({} to {})", show(old), show(new)))
        });
        changed.collect()
    }

    /// A warning if members of other hosts are to connect to this one, and clients of other hosts cannot.
    pub(super) fn client_address_warning(&self) -> Option<String> {
        let (client, peer) = (&self.client.advertised, &self.peer.advertised);
        (client.is_loopback() && !peer.is_loopback() && self.proxy().is_none()).then(|| {
            format!(
                "the address advertised to clients is {client}, which other hosts cannot use: set -addr to an address of \
                 this host"
            )
        })
    }
}

/// A unix socket for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnixSocket {
    /// Its path.
    pub path: PathBuf,
    /// Its permissions.
    pub mode: u32,
    /// The name of its group; none for that of the process.
    pub group: Option<String>,
}

/// The lowest level that is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verbosity {
    /// Errors, warnings and information.
    Normal,
    /// Debug messages too (`-v`).
    Verbose,
    /// Trace messages too (`-vv`).
    VeryVerbose,
}

impl Merged {
    /// Validate every value. `hostname` is the default of the name.
    ///
    /// # Errors
    ///
    /// - [`Error::Invalid`]: the first value that cannot be parsed, is out of range, or conflicts with another.
    /// - [`Error::NameMissing`]: no name is configured and there is no usable host name.
    pub fn validate(&self, hostname: Option<&str>) -> Result<Config, Error> {
        placeholder::check(self, OPTIONS.iter().map(|option| option.key))?;
        self.check_proxy()?;
        let configured = self.get(Key::Name, value::parse_name)?;
        let name_chosen = configured.is_some();
        let name = match configured {
            Some(name) => name,
            None => hostname
                .and_then(|name| value::parse_name(name).ok())
                .ok_or(Error::NameMissing)?,
        };
        let data_dir = self
            .get(Key::DataDir, value::parse_path)?
            .unwrap_or_else(|| PathBuf::from(format!("{name}.etcd")));
        let (heartbeat_interval, election_timeout) = self.timing()?;
        let snapshot_count = self.require(Key::SnapshotCount, value::parse_positive)?;
        self.check_client_auth()?;
        self.check_discovery_proxy()?;
        let client_tls = self.tls(Key::CertFile, Key::KeyFile, Key::CaFile)?;
        let peer_tls = self.tls(Key::PeerCertFile, Key::PeerKeyFile, Key::PeerCaFile)?;
        let config = Config {
            name,
            name_chosen,
            data_dir,
            client: self.port_address(Key::Addr, Key::BindAddr, client_tls.is_some())?,
            peer: self.port_address(Key::PeerAddr, Key::PeerBindAddr, peer_tls.is_some())?,
            peers: self.peers(peer_tls.is_some())?,
            client_tls,
            peer_secret_file: self.get(Key::PeerSecretFile, value::parse_path)?,
            peer_allowed_names: self.allowed_names(peer_tls.as_ref())?,
            peer_open_join: self.require(Key::PeerOpenJoin, value::parse_bool)?,
            peer_tls,
            discovery: self.get(Key::Discovery, discovery::parse_url)?.flatten(),
            cluster_size: self.get(Key::ClusterSize, value::parse_positive)?,
            force: self.require(Key::Force, value::parse_bool)?,
            force_new_cluster: self.force_new_cluster()?,
            ready: self.require(Key::Ready, value::parse_ready)?,
            metrics: self.get(Key::MetricsAddr, parse_listen)?.flatten(),
            retry_attempts_max: self.require(Key::MaxRetryAttempts, value::parse_attempts)?,
            retry_interval: self.require(Key::RetryInterval, value::parse_seconds)?,
            settings: Settings::new(
                self.require(Key::ClusterActiveSize, value::parse_positive)?,
                self.require(Key::ClusterRemoveDelay, value::parse_seconds)?,
                self.require(Key::ClusterSyncInterval, value::parse_seconds)?,
            ),
            heartbeat_interval,
            election_timeout,
            snapshot_count: self
                .require(Key::Snapshot, value::parse_bool)?
                .then_some(snapshot_count),
            cors: self
                .get(Key::Cors, value::parse_origins)?
                .unwrap_or_default(),
            unix_socket: self.unix_socket()?,
            allowed_hosts: self
                .get(Key::AllowedHosts, value::parse_hosts)?
                .unwrap_or_default(),
            console: self.require(Key::Console, value::parse_console)?,
            watch_history: self.require(Key::WatchHistory, value::parse_size)?,
            watch_history_bytes: self.require(Key::WatchHistoryBytes, value::parse_size)?,
            quota_bytes: self.require(Key::QuotaBackendBytes, value::parse_quota)?,
            http_read_timeout: self.require(Key::HttpReadTimeout, value::parse_timeout)?,
            http_write_timeout: self.require(Key::HttpWriteTimeout, value::parse_timeout)?,
            client_limits: self.client_limits()?,
            verbosity: self.verbosity()?,
            values: self.values(),
            misspelled: self.misspelled().to_vec(),
        };
        self.check_v3(&config)?;
        Ok(config)
    }

    pub(super) fn port_address(
        &self,
        addr: Key,
        bind_addr: Key,
        tls: bool,
    ) -> Result<PortAddress, Error> {
        let advertised = self.require(addr, |text| parse_advertised(text, tls))?;
        match self.get(bind_addr, |text| {
            if !tls && text.to_ascii_lowercase().contains("https://") {
                return invalid(
                    "uses https, but no certificate is configured",
                    "http, or a certificate and its key",
                );
            }
            PortAddress::new(advertised.clone(), Some(text))
        })? {
            Some(endpoint) => Ok(endpoint),
            None => self.require(addr, |_| PortAddress::new(advertised.clone(), None)),
        }
    }

    /// The addresses of `-peers`, then those of `-peers-file`. An address without a scheme uses TLS if this
    /// member does.
    fn peers(&self, tls: bool) -> Result<Vec<Address>, Error> {
        let listed = self.get(Key::Peers, value::parse_addresses)?;
        let in_file = self.get(Key::PeersFile, value::read_addresses)?;
        let peers = listed.into_iter().chain(in_file);
        let with_scheme = |peer: Address| {
            let tls = tls || peer.tls;
            peer.with_tls(tls)
        };
        Ok(peers.flatten().map(with_scheme).collect())
    }

    /// Names are of use only where the certificates of peers are verified.
    fn allowed_names(&self, peer_tls: Option<&TlsFiles>) -> Result<Vec<String>, Error> {
        let names = self.get(Key::PeerAllowedNames, |text| {
            if peer_tls.is_none_or(|files| files.ca.is_none()) {
                return invalid("is set without -peer-ca-file", "both or neither");
            }
            value::parse_names(text)
        })?;
        Ok(names.unwrap_or_default())
    }

    /// Checks the URL of the proxy; the error omits its password.
    fn check_discovery_proxy(&self) -> Result<(), Error> {
        let Some((source, url)) = self
            .find(Key::DISCOVERY_PROXY)
            .filter(|(_, url)| !url.is_empty())
        else {
            return Ok(());
        };
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let value = format!("{scheme}://{}", rest.rsplit('@').next().unwrap_or(rest));
        if Address::parse_with_port(&value, 80).is_ok_and(|proxy| !proxy.tls) {
            return Ok(());
        }
        invalid("is not an HTTP proxy", "http://[USER:PASSWORD@]HOST:PORT")
            .map_err(|error| Error::invalid(source.clone(), value, error))
    }

    fn timing(&self) -> Result<(Duration, Duration), Error> {
        let heartbeat = self.require(Key::PeerHeartbeatInterval, value::parse_milliseconds)?;
        let election = self.require(Key::PeerElectionTimeout, |text| {
            let election = value::parse_milliseconds(text)?;
            if election < heartbeat * 2 {
                let what = format!(
                    "is less than twice the heartbeat interval of {} ms",
                    heartbeat.as_millis()
                );
                return invalid(what, "a longer timeout or a shorter heartbeat interval");
            }
            Ok(election)
        })?;
        Ok((heartbeat, election))
    }

    fn unix_socket(&self) -> Result<Option<UnixSocket>, Error> {
        let path = self.get(Key::UnixSocket, value::parse_path)?;
        let mode = self.require(Key::UnixSocketMode, value::parse_mode)?;
        let group = self.get(Key::UnixSocketGroup, |text| Ok(text.trim().to_owned()))?;
        let group = group.filter(|group| !group.is_empty());
        let socket = |path: PathBuf| UnixSocket { path, mode, group };
        Ok(path.filter(|path| !path.as_os_str().is_empty()).map(socket))
    }

    /// `-force` discards what `-force-new-cluster` keeps.
    fn force_new_cluster(&self) -> Result<bool, Error> {
        let force = self.require(Key::Force, value::parse_bool)?;
        self.require(Key::ForceNewCluster, |text| {
            if value::parse_bool(text)? && force {
                return invalid("cannot be combined with -force", "one of the two");
            }
            value::parse_bool(text)
        })
    }

    pub(super) fn verbosity(&self) -> Result<Verbosity, Error> {
        let verbose = self.require(Key::Verbose, value::parse_bool)?;
        let very = self.require(Key::VeryVerbose, value::parse_bool)?
            || self.require(Key::VeryVeryVerbose, value::parse_bool)?;
        Ok(match (very, verbose) {
            (true, _) => Verbosity::VeryVerbose,
            (false, true) => Verbosity::Verbose,
            (false, false) => Verbosity::Normal,
        })
    }
}

/// Parses the advertised address of a port, which has `tls` or not.
pub(super) fn parse_advertised(text: &str, tls: bool) -> Result<Address, InvalidValue> {
    match Address::parse(text)? {
        address if address.is_unspecified() => invalid(
            "is not an address that others can connect to",
            "an address of this host; the option with -bind- sets where to listen",
        ),
        address if address.tls && !tls => invalid(
            "uses https, but no certificate is configured",
            "http, or a certificate and its key",
        ),
        address => Ok(address.with_tls(tls)),
    }
}
