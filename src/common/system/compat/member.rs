//! The configuration of a member.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use oxetcd_base::cluster::{Address, Settings};

use super::error::Error;
use super::options::Key;
use super::source::Source;
use crate::config::sources::env::{self, Variables};
use crate::config::table::ETCD_OPTIONS;
use crate::config::validate::{Merged, proxy};
use crate::config::{
    Action, ClientLimits, Console, DiscoveryUrl, Listen, MemberConfig, OptionId, PortAddress,
    Ready, TlsFiles, UnixSocket, Verbosity, read_released_action,
};

/// The key that [`Config::values`] has if `-v3-addr` is only the default of the installation.
const IS_V3_DEFAULT: Key = Key::EtcdCertFile;

/// The warning that [`Config::misspelled`] has if `initial-cluster-state` is `existing`. Releases returned
/// this very text, and the type has no other place for the setting.
const EXISTING: &str = "ETCD_INITIAL_CLUSTER_STATE is an option of etcd 2, ignored; remove it";

/// The configuration of a member, validated.
#[allow(
    missing_docs,
    reason = "the fields of its successor have the descriptions"
)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub name: String,
    pub name_chosen: bool,
    pub data_dir: PathBuf,
    pub client: PortAddress,
    pub peer: PortAddress,
    pub client_tls: Option<TlsFiles>,
    pub peer_tls: Option<TlsFiles>,
    pub peer_secret_file: Option<PathBuf>,
    pub peer_allowed_names: Vec<String>,
    pub peer_open_join: bool,
    pub discovery: Option<DiscoveryUrl>,
    pub peers: Vec<Address>,
    pub cluster_size: Option<u64>,
    pub force: bool,
    pub force_new_cluster: bool,
    pub ready: Ready,
    pub metrics: Option<Listen>,
    pub retry_attempts_max: u32,
    pub retry_interval: Duration,
    pub settings: Settings,
    pub heartbeat_interval: Duration,
    pub election_timeout: Duration,
    pub snapshot_count: Option<u64>,
    pub cors: Vec<String>,
    pub unix_socket: Option<UnixSocket>,
    pub allowed_hosts: Vec<String>,
    pub console: Console,
    pub watch_history: usize,
    pub watch_history_bytes: usize,
    pub quota_bytes: Option<u64>,
    pub http_read_timeout: Option<Duration>,
    pub http_write_timeout: Option<Duration>,
    pub client_limits: ClientLimits,
    pub verbosity: Verbosity,
    pub values: BTreeMap<Key, String>,
    pub misspelled: Vec<String>,
}

impl Config {
    /// Returns the options whose values differ in `new`, one description each.
    pub fn describe_changes(&self, new: &Self) -> Vec<String> {
        MemberConfig::from(self.clone()).describe_changes(&new.clone().into())
    }
}

/// Defines functions that move the fields which both types have.
macro_rules! shared_fields {
    ($($field:ident,)*) => {
        fn to_released(config: MemberConfig, values: BTreeMap<Key, String>) -> Config {
            Config { $($field: config.$field,)* values }
        }

        fn move_fields(released: Config, config: &mut MemberConfig) {
            $(config.$field = released.$field;)*
        }
    };
}

shared_fields! {
    name, name_chosen, data_dir, client, peer, client_tls, peer_tls, peer_secret_file, peer_allowed_names,
    peer_open_join, discovery, peers, cluster_size, force, force_new_cluster, ready, metrics, retry_attempts_max,
    retry_interval, settings, heartbeat_interval, election_timeout, snapshot_count, cors, unix_socket, allowed_hosts,
    console, watch_history, watch_history_bytes, quota_bytes, http_read_timeout, http_write_timeout, client_limits,
    verbosity, misspelled,
}

impl TryFrom<MemberConfig> for Config {
    type Error = Error;

    /// Fails if an option is set that is newer than [`Config`], which would lose it.
    fn try_from(mut config: MemberConfig) -> Result<Self, Error> {
        config.name_chosen = !config.can_keep_name();
        let mut values = BTreeMap::new();
        for (id, text) in std::mem::take(&mut config.values) {
            if let Some(key) = Key::of(id) {
                values.insert(key, text);
            } else if id.spec().default != Some(text.as_str()) {
                return Err(Error::Invalid {
                    source: Source::Flag(id.spec().flag()),
                    value: text,
                    what: "is an option that only the program has, not the library".to_owned(),
                    expected: "the options of oxetcd 0.1.0",
                });
            }
        }
        if let Some(address) = values
            .get(&Key::EtcdCaFile)
            .filter(|_| config.is_v3_default)
        {
            values.insert(IS_V3_DEFAULT, address.clone());
        }
        if config.is_declared_existing {
            config.misspelled.push(EXISTING.to_owned());
        }
        Ok(to_released(config, values))
    }
}

impl From<Config> for MemberConfig {
    /// Gives newer options their defaults.
    fn from(released: Config) -> Self {
        let defaults = Merged::new(ETCD_OPTIONS, []).validate(Some("host"));
        let mut config = defaults.expect("the defaults are valid");
        let ids = ETCD_OPTIONS.iter().map(|option| option.id);
        let value = |id| Some((id, released.values.get(&Key::of(id)?)?.clone()));
        config.values = ids.filter_map(value).collect();
        config.is_v3_default = released.values.contains_key(&IS_V3_DEFAULT);
        move_fields(released, &mut config);

        let text = |id| config.values.get(&id).map_or("", String::as_str);
        config.proxy = proxy::parse_mode(text(OptionId::Proxy)).unwrap_or_default();
        config.v3 = config.parse_v3(text(OptionId::V3Addr)).unwrap_or_default();
        config.discovery_proxy =
            Some(text(OptionId::DiscoveryProxy).to_owned()).filter(|url| !url.is_empty());
        config.is_declared_existing = config.misspelled.iter().any(|warning| warning == EXISTING);
        config.misspelled.retain(|warning| warning != EXISTING);
        config
    }
}

/// The action that the command line requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invocation {
    /// Run a member.
    Run {
        /// Its configuration.
        config: Box<Config>,
        /// Warnings for the operator, one line each.
        notes: Vec<String>,
    },
    /// Print the help.
    Help,
    /// Print the version.
    Version,
    /// Check the files that the configuration names.
    Check {
        /// The configuration.
        config: Box<Config>,
        /// Warnings for the operator, one line each.
        notes: Vec<String>,
    },
    /// Print the configuration.
    PrintConfig {
        /// The configuration as a configuration file.
        text: String,
        /// Warnings for the operator, one line each.
        notes: Vec<String>,
    },
}

impl From<Invocation> for Action {
    fn from(invocation: Invocation) -> Self {
        let convert = |config: Box<Config>| Box::new(MemberConfig::from(*config));
        match invocation {
            Invocation::Run { config, notes } => Self::Run {
                config: convert(config),
                notes,
            },
            Invocation::Check { config, notes } => Self::Check {
                config: convert(config),
                notes,
            },
            Invocation::PrintConfig { text, notes } => Self::PrintConfig { text, notes },
            Invocation::Help => Self::Help,
            Invocation::Version => Self::Version,
        }
    }
}

/// Reads the arguments (without the name of the program), the environment and the configuration file.
///
/// # Errors
///
/// The first option that is not valid, or that [`Config`] cannot hold.
pub fn read(arguments: impl IntoIterator<Item = OsString>) -> Result<Invocation, Error> {
    read_with(arguments, &env::current())
}

/// Reads the configuration as [`read`] does, with `variables` as the environment.
///
/// # Errors
///
/// The same as for [`read`].
pub fn read_with(
    arguments: impl IntoIterator<Item = OsString>,
    variables: &Variables,
) -> Result<Invocation, Error> {
    let convert = |config: Box<MemberConfig>| Config::try_from(*config).map(Box::new);
    Ok(match read_released_action(arguments, variables)? {
        Action::Run { config, notes } => Invocation::Run {
            config: convert(config)?,
            notes,
        },
        Action::Check { config, notes } => Invocation::Check {
            config: convert(config)?,
            notes,
        },
        Action::PrintConfig { text, notes } => Invocation::PrintConfig { text, notes },
        Action::Help => Invocation::Help,
        Action::Version => Invocation::Version,
    })
}
