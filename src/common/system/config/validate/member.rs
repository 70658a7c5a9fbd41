//! The validated configuration of a member.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use oxetcd_base::cluster::{Address, Settings};

use super::Merged;
use super::limits::ClientLimits;
use super::proxy::ProxyMode;
use crate::config::errors::ConfigError;
use crate::config::origin::Source;
use crate::config::sources::env::Variables;
use crate::config::sources::layer::Layer;
use crate::config::table::OptionId;
use crate::config::values::TlsFiles;
use crate::config::values::address::{Listen, PortAddress, parse_listen};
use crate::config::values::discovery::{self, DiscoveryUrl};
use crate::config::values::etcd3::Etcd3Settings;
use crate::config::values::tls_policy::Managed;
use crate::config::values::{self, Console, InvalidValue, Ready, invalid};
use crate::config::{EtcdFiles, hostname};

/// The variable with the default of `-unix-socket`, which the package gives to every `etcd.service`.
const SOCKET_DEFAULT_VARIABLE: &str = "OXETCD_UNIX_SOCKET_DEFAULT";

/// The configuration of a member, validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberConfig {
    /// The member's name: no `/`, no control characters, never empty.
    pub name: String,
    /// Whether the name was configured. If not it is the host name, and the name recorded in the data
    /// directory overrides it.
    pub name_chosen: bool,
    /// Whether the name was configured with `%H` or `%m`. Then the recorded name has precedence too.
    pub(crate) is_name_expanded: bool,
    /// The directory of our files: the data directory as given, or a folder within a directory with etcd's layout.
    pub data_dir: PathBuf,
    /// That directory with etcd's layout, or else `data_dir`.
    pub data_root: PathBuf,
    /// The files of etcd in the data directory, if they exist.
    pub etcd_files: Option<EtcdFiles>,
    /// Whether the member is configured with etcd 3's URL options, or runs in a data directory of etcd.
    pub is_etcd3: bool,
    /// The settings that only etcd 3 has options for.
    pub etcd3: Etcd3Settings,
    /// The client port.
    pub client: PortAddress,
    /// The address for v3 clients; none if it is off.
    pub v3: Option<PortAddress>,
    /// Whether `v3` is only the default of the installation, so that a start does not depend on it.
    pub is_v3_default: bool,
    /// The peer port.
    pub peer: PortAddress,
    /// Whether the advertised peer address was configured. If not it is a default.
    pub(crate) is_peer_address_chosen: bool,
    /// TLS files of the client port; none for plain HTTP.
    pub client_tls: Option<TlsFiles>,
    /// TLS files of the peer port and of connections to peers; none for plain HTTP.
    pub peer_tls: Option<TlsFiles>,
    /// The settings of managed TLS.
    pub managed: Managed,
    /// The file with the secrets that hosts show to join; none without secrets.
    pub peer_secret_file: Option<PathBuf>,
    /// Names in certificates of the peer CA whose holders may join.
    pub peer_allowed_names: Vec<String>,
    /// Whether any host may join.
    pub peer_open_join: bool,
    /// The discovery token of the cluster; none without discovery.
    pub discovery: Option<DiscoveryUrl>,
    /// The URL of the HTTP proxy for discovery; none for that of the environment.
    pub discovery_proxy: Option<String>,
    /// The requests that a worker forwards; none for a member.
    pub proxy: Option<ProxyMode>,
    /// Peer addresses of the cluster to join, including those of the peers file; empty to found one.
    pub peers: Vec<Address>,
    /// Number of members of a cluster that hosts with the same `peers` form.
    pub cluster_size: Option<u64>,
    /// Whether etcd 2's `initial-cluster-state=existing` is set, which forbids founding a cluster.
    pub is_declared_existing: bool,
    /// Whether the contents of the data directory may be discarded to join a cluster.
    pub force: bool,
    /// Whether to found a new cluster with the contents of the data directory; never with `force`.
    pub force_new_cluster: bool,
    /// When readiness is reported to the service manager.
    pub ready: Ready,
    /// The listen address for metrics; none for the client port only.
    pub metrics: Option<Listen>,
    /// Number of attempts to join while no peer can be reached; 0 for no limit.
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
    pub values: BTreeMap<OptionId, String>,
    /// Warnings about names that were probably meant to be those of options: a member without data does not start with
    /// them, since it might found a cluster of its own.
    pub misspelled: Vec<String>,
}

impl MemberConfig {
    /// Returns the innermost folder of the data that exists, whose owner the member runs as.
    pub fn find_owned_folder(&self) -> &Path {
        let mut folders = self.data_dir.ancestors();
        let found = folders.find(|folder| folder.exists() || *folder == self.data_root);
        found.unwrap_or(&self.data_root)
    }

    /// Returns whether the name in the data directory has precedence over [`Self::name`].
    pub fn can_keep_name(&self) -> bool {
        !self.name_chosen || self.is_name_expanded
    }

    /// Returns whether `peers` stands for the hosts that its names have at the time. It does not if it is a static list:
    /// one of IP addresses, one in which this host has an entry of its own, or etcd's `initial-cluster`.
    pub fn has_shared_name(&self) -> bool {
        let is_own_name = |peer: &Address| {
            let short = peer.host.split('.').next();
            let mut names = [self.name.clone()].into_iter().chain(hostname());
            names.any(|name| name == peer.host || Some(name.as_str()) == short)
        };
        let is_listed = self.peers.iter().any(|peer| {
            peer.is_same_endpoint(&self.peer.advertised)
                || self.peers.len() > 1 && is_own_name(peer)
        });
        self.peers.iter().any(Address::is_name) && !is_listed && !self.is_etcd3
    }

    /// Lists the host names in `peers`. Clients may reach this host by any of them.
    pub fn list_peer_names(&self) -> impl Iterator<Item = String> {
        let names = self.peers.iter().filter(|peer| peer.is_name());
        names.map(|peer| peer.host.trim_suffix('.').to_owned())
    }

    /// The options whose values differ in `new`, one description each.
    pub fn describe_changes(&self, new: &Self) -> Vec<String> {
        let keys: BTreeSet<&OptionId> = self.values.keys().chain(new.values.keys()).collect();
        let show = |value: Option<&String>| value.map_or("unset", String::as_str).to_owned();
        let changed = keys.into_iter().filter_map(|key| {
            let (old, new) = (self.values.get(key), new.values.get(key));
            let flag = key.spec().flag();
            if *key == OptionId::DiscoveryProxy {
                // Its value may have a password.
                return (old != new).then_some(flag);
            }
            (old != new).then(|| format!("{flag} ({} to {})", show(old), show(new)))
        });
        let (old, new) = (&self.etcd3.values, &new.etcd3.values);
        let names: BTreeSet<&&str> = old.keys().chain(new.keys()).collect();
        let of_etcd = names
            .into_iter()
            .filter(|name| old.get(*name) != new.get(*name));
        let of_etcd = of_etcd.map(|name| {
            format!(
                "-{name} ({} to {})",
                show(old.get(name)),
                show(new.get(name))
            )
        });
        changed.chain(of_etcd).collect()
    }

    /// A warning if members of other hosts are to connect to this one, and clients of other hosts cannot.
    pub(crate) fn client_address_warning(&self) -> Option<String> {
        let (client, peer) = (&self.client.advertised, &self.peer.advertised);
        (client.is_loopback() && !peer.is_loopback() && self.proxy.is_none()).then(|| {
            let flag = if self.is_etcd3 { "-advertise-client-urls" } else { "-addr" };
            format!(
                "the address advertised to clients is {client}, which other hosts cannot use: set {flag} to an address of \
                 this host"
            )
        })
    }
}

/// A unix socket for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnixSocket {
    /// Whether it is only the default of the installation, so that a start does not depend on it.
    pub is_default: bool,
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
    /// - [`ConfigError::Invalid`]: the first value that cannot be parsed, is out of range, or conflicts with another.
    /// - [`ConfigError::NameMissing`]: no name is configured and there is no usable host name.
    pub fn validate(&self, hostname: Option<&str>) -> Result<MemberConfig, ConfigError> {
        self.check_for_secrets()?;
        self.check_placeholders()?;
        let proxy = self.proxy()?;
        let configured = self.get(OptionId::Name, values::parse_name)?;
        let name_chosen = configured.is_some();
        let name = match configured {
            Some(name) => name,
            None => hostname
                .and_then(|name| values::parse_name(name).ok())
                .ok_or(ConfigError::NameMissing)?,
        };
        let data_dir = self
            .get(OptionId::DataDir, values::parse_path)?
            .unwrap_or_else(|| PathBuf::from(format!("{name}.etcd")));
        // After the default of the directory, which must not change with the host name.
        let expanded = self
            .get(OptionId::Name, |text| values::expand_name(text, hostname))?
            .filter(|expanded| *expanded != name);
        let (heartbeat_interval, election_timeout) = self.timing()?;
        let snapshot_count = self.require(OptionId::SnapshotCount, values::parse_positive)?;
        self.check_client_auth()?;
        let discovery_proxy = self.discovery_proxy()?;
        let client_tls = self.tls(OptionId::CertFile, OptionId::KeyFile, OptionId::CaFile)?;
        let peer_tls = self.tls(
            OptionId::PeerCertFile,
            OptionId::PeerKeyFile,
            OptionId::PeerCaFile,
        )?;
        let managed = self.managed()?;
        let is_managed = managed.is_on && proxy.is_none();
        let has_peer_tls = is_managed || peer_tls.is_some() || managed.token_file.is_some();
        let mut config = MemberConfig {
            managed,
            is_name_expanded: expanded.is_some(),
            name: expanded.unwrap_or(name),
            name_chosen,
            data_root: data_dir.clone(),
            data_dir,
            // `Translation::complete` sets these three.
            etcd_files: None,
            is_etcd3: false,
            etcd3: Etcd3Settings::default(),
            is_peer_address_chosen: self.is_given(OptionId::PeerAddr),
            client: self.port_address(
                OptionId::Addr,
                OptionId::BindAddr,
                is_managed || client_tls.is_some(),
            )?,
            peer: self.port_address(OptionId::PeerAddr, OptionId::PeerBindAddr, has_peer_tls)?,
            // Depends on the other addresses.
            v3: None,
            is_v3_default: false,
            discovery_proxy,
            proxy,
            is_declared_existing: self.0.is_declared_existing(),
            peers: self.peers(has_peer_tls)?,
            client_tls,
            peer_secret_file: self.get(OptionId::PeerSecretFile, values::parse_path)?,
            peer_allowed_names: self.allowed_names(peer_tls.as_ref())?,
            peer_open_join: self.require(OptionId::PeerOpenJoin, values::parse_bool)?,
            peer_tls,
            discovery: self
                .get(OptionId::Discovery, discovery::parse_url)?
                .flatten(),
            cluster_size: self.get(OptionId::ClusterSize, values::parse_positive)?,
            force: self.require(OptionId::Force, values::parse_bool)?,
            force_new_cluster: self.force_new_cluster()?,
            ready: self.require(OptionId::Ready, values::parse_ready)?,
            metrics: self.get(OptionId::MetricsAddr, parse_listen)?.flatten(),
            retry_attempts_max: self.require(OptionId::MaxRetryAttempts, values::parse_attempts)?,
            retry_interval: self.require(OptionId::RetryInterval, values::parse_seconds)?,
            settings: Settings::new(
                self.require(OptionId::ClusterActiveSize, values::parse_positive)?,
                self.require(OptionId::ClusterRemoveDelay, values::parse_seconds)?,
                self.require(OptionId::ClusterSyncInterval, values::parse_seconds)?,
            ),
            heartbeat_interval,
            election_timeout,
            snapshot_count: self
                .require(OptionId::Snapshot, values::parse_bool)?
                .then_some(snapshot_count),
            cors: self
                .get(OptionId::Cors, values::parse_origins)?
                .unwrap_or_default(),
            unix_socket: self.unix_socket()?,
            allowed_hosts: self
                .get(OptionId::AllowedHosts, values::parse_hosts)?
                .unwrap_or_default(),
            console: self.require(OptionId::Console, values::parse_console)?,
            watch_history: self.require(OptionId::WatchHistory, values::parse_size)?,
            watch_history_bytes: self.require(OptionId::WatchHistoryBytes, values::parse_size)?,
            quota_bytes: self.require(OptionId::QuotaBackendBytes, values::parse_quota)?,
            http_read_timeout: self.require(OptionId::HttpReadTimeout, values::parse_timeout)?,
            http_write_timeout: self.require(OptionId::HttpWriteTimeout, values::parse_timeout)?,
            client_limits: self.client_limits()?,
            verbosity: self.verbosity(
                OptionId::Verbose,
                &[OptionId::VeryVerbose, OptionId::VeryVeryVerbose],
            )?,
            values: self.values(),
            misspelled: self.0.misspelled().to_vec(),
        };
        config.v3 = self.v3(&config)?;
        Ok(config)
    }

    pub(crate) fn port_address(
        &self,
        addr: OptionId,
        bind_addr: OptionId,
        tls: bool,
    ) -> Result<PortAddress, ConfigError> {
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
    fn peers(&self, tls: bool) -> Result<Vec<Address>, ConfigError> {
        let listed = self.get(OptionId::Peers, values::parse_addresses)?;
        let in_file = self.get(OptionId::PeersFile, values::read_addresses)?;
        let peers = listed.into_iter().chain(in_file);
        let with_scheme = |peer: Address| {
            let tls = tls || peer.tls;
            peer.with_tls(tls)
        };
        Ok(peers.flatten().map(with_scheme).collect())
    }

    /// Names are of use only where the certificates of peers are verified.
    fn allowed_names(&self, peer_tls: Option<&TlsFiles>) -> Result<Vec<String>, ConfigError> {
        let names = self.get(OptionId::PeerAllowedNames, |text| {
            if peer_tls.is_none_or(|files| files.ca.is_none()) {
                return invalid("is set without -peer-ca-file", "both or neither");
            }
            values::parse_names(text)
        })?;
        Ok(names.unwrap_or_default())
    }

    /// Validates the URL of the proxy; the error omits its password.
    fn discovery_proxy(&self) -> Result<Option<String>, ConfigError> {
        let Some((source, url)) = self
            .find(OptionId::DiscoveryProxy)
            .filter(|(_, url)| !url.is_empty())
        else {
            return Ok(None);
        };
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let value = format!("{scheme}://{}", rest.rsplit('@').next().unwrap_or(rest));
        if Address::parse_with_port(&value, 80).is_ok_and(|proxy| !proxy.tls) {
            return Ok(Some(url.to_owned()));
        }
        invalid("is not an HTTP proxy", "http://[USER:PASSWORD@]HOST:PORT")
            .map_err(|error| ConfigError::invalid(source.clone(), value, error))
    }

    fn timing(&self) -> Result<(Duration, Duration), ConfigError> {
        let heartbeat =
            self.require(OptionId::PeerHeartbeatInterval, values::parse_milliseconds)?;
        let election = self.require(OptionId::PeerElectionTimeout, |text| {
            let election = values::parse_milliseconds(text)?;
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

    /// Adds the installation's default of `-unix-socket`, unless an option names a socket or none. Returns whether it did.
    pub(crate) fn add_default_socket(&mut self, variables: &Variables) -> bool {
        let is_chosen = self.values().contains_key(&OptionId::UnixSocket);
        let Some(path) = variables
            .get(SOCKET_DEFAULT_VARIABLE)
            .filter(|_| !is_chosen)
        else {
            return false;
        };

        let mut layer = Layer::default();
        let source = Source::Variable(SOCKET_DEFAULT_VARIABLE.to_owned());
        layer.set(
            OptionId::UnixSocket,
            source,
            path.to_string_lossy().into_owned(),
        );
        self.extend_below(layer);
        true
    }

    fn unix_socket(&self) -> Result<Option<UnixSocket>, ConfigError> {
        let path = self.get(OptionId::UnixSocket, values::parse_path)?;
        let mode = self.require(OptionId::UnixSocketMode, values::parse_mode)?;
        let group = self.get(OptionId::UnixSocketGroup, |text| Ok(text.trim().to_owned()))?;
        let group = group.filter(|group| !group.is_empty());
        let socket = |path: PathBuf| UnixSocket {
            path,
            mode,
            group,
            is_default: false,
        };
        Ok(path.filter(|path| !path.is_empty()).map(socket))
    }

    /// `-force` discards what `-force-new-cluster` keeps.
    fn force_new_cluster(&self) -> Result<bool, ConfigError> {
        let force = self.require(OptionId::Force, values::parse_bool)?;
        self.require(OptionId::ForceNewCluster, |text| {
            if values::parse_bool(text)? && force {
                return invalid("cannot be combined with -force", "one of the two");
            }
            values::parse_bool(text)
        })
    }

    pub(crate) fn verbosity(
        &self,
        debug: OptionId,
        trace: &[OptionId],
    ) -> Result<Verbosity, ConfigError> {
        let verbose = self.require(debug, values::parse_bool)?;
        let mut very = false;
        for id in trace {
            very = very || self.require(*id, values::parse_bool)?;
        }
        Ok(match (very, verbose) {
            (true, _) => Verbosity::VeryVerbose,
            (false, true) => Verbosity::Verbose,
            (false, false) => Verbosity::Normal,
        })
    }
}

/// Parses the advertised address of a port, which has `tls` or not.
pub(crate) fn parse_advertised(text: &str, tls: bool) -> Result<Address, InvalidValue> {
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
