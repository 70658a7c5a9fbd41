//! The options of 0.1.0. Their rows are those of the current tables; later options have no [`Key`].

use crate::config::table::OptionId;
pub use crate::config::table::{FileKey, Form, Kind, Section};

/// Declares [`Key`] and the tables, given the keys of `etcd` that are named like their option, the other keys, and the other
/// rows.
macro_rules! released {
    ([$($etcd:ident,)*] [$($other:ident,)*] [$($key:ident = $id:ident,)*] [$($service_key:ident = $service_id:ident,)*]) => {
        /// The identifier of an option, named after its flag.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[allow(missing_docs, reason = "its row has the description")]
        pub enum Key {
            $($etcd,)*
            $($other,)*
        }

        /// The options of `etcd`.
        pub static OPTIONS: &[Opt] = &[$(row(Key::$etcd, OptionId::$etcd),)* $(row(Key::$key, OptionId::$id),)*];

        /// The options of `etcd-discovery`.
        pub static DISCOVERY_OPTIONS: &[Opt] = &[$(row(Key::$service_key, OptionId::$service_id),)*];

        /// The options that each key stands for, the one that it is named after first.
        const IDS: &[(Key, OptionId)] = &[
            $((Key::$etcd, OptionId::$etcd),)*
            $((Key::$service_key, OptionId::$service_id),)*
            $((Key::$key, OptionId::$id),)*
        ];
    };
}

released! {
    [
        Name, DataDir, Config, Ready, MetricsAddr, Addr, BindAddr, Cors, UnixSocket, UnixSocketMode, UnixSocketGroup,
        AllowedHosts, Console, HttpReadTimeout, HttpWriteTimeout, MaxConnections, MaxConnectionsPerAddress,
        MaxWatchesPerAddress, MaxValueBytes, MaxRequestBytes, MaxLongResponses, CertFile, KeyFile, CaFile, PeerAddr,
        PeerBindAddr, PeerHeartbeatInterval, PeerElectionTimeout, PeerCertFile, PeerKeyFile, PeerCaFile, PeerSecretFile,
        PeerAllowedNames, PeerOpenJoin, Discovery, Peers, PeersFile, ClusterSize, Force, ForceNewCluster,
        MaxRetryAttempts, RetryInterval, ClusterActiveSize, ClusterRemoveDelay, ClusterSyncInterval, Snapshot,
        SnapshotCount, WatchHistory, WatchHistoryBytes, QuotaBackendBytes, Verbose, VeryVerbose, VeryVeryVerbose,
        PrintConfig, Check, Version, Help, MaxResultBuffer, CpuProfile, Trace, GraphiteHost,
    ]
    [
        BaseUrl, MaxTokensPerAddress, MaxTokenKeys, MaxTokenBytes, Etcd, EtcdCaFile, EtcdCertFile, EtcdKeyFile,
    ]
    // 0.1.0 has these options of `etcd` under keys of `etcd-discovery`.
    [BaseUrl = Proxy, Etcd = DiscoveryProxy, EtcdCaFile = V3Addr,]
    [
        Addr = ServiceAddr, BindAddr = ServiceBindAddr, BaseUrl = ServiceBaseUrl,
        MaxTokensPerAddress = ServiceMaxTokensPerAddress, MaxTokenKeys = ServiceMaxTokenKeys,
        MaxTokenBytes = ServiceMaxTokenBytes, CertFile = ServiceCertFile, KeyFile = ServiceKeyFile,
        DataDir = ServiceDataDir, Etcd = ServiceEtcd, EtcdCaFile = ServiceEtcdCaFile,
        EtcdCertFile = ServiceEtcdCertFile, EtcdKeyFile = ServiceEtcdKeyFile, Verbose = ServiceVerbose,
        VeryVerbose = ServiceVeryVerbose, Version = ServiceVersion, Help = ServiceHelp,
    ]
}

impl Key {
    /// Returns the row of this option.
    pub fn option(self) -> &'static Opt {
        let name = self.id().spec().name();
        let mut rows = OPTIONS.iter().chain(DISCOVERY_OPTIONS);
        let row = rows.find(|row| row.key == self && row.name() == name);
        row.expect("every key has a row")
    }

    /// Returns the key of an option; `None` if it is newer than this type.
    pub(super) fn of(id: OptionId) -> Option<Self> {
        IDS.iter().find(|row| row.1 == id).map(|row| row.0)
    }

    /// Returns the options that it stands for, in both programs.
    pub(super) fn ids(self) -> impl Iterator<Item = OptionId> {
        IDS.iter().filter(move |row| row.0 == self).map(|row| row.1)
    }

    /// Returns the option that it is named after.
    pub(super) fn id(self) -> OptionId {
        self.ids().next().expect("every key has an option")
    }
}

/// One option: a row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Opt {
    /// Its identifier.
    pub key: Key,
    /// Its flags, without dashes: the first is the one shown, the others are aliases.
    pub names: &'static [&'static str],
    /// Its environment variables: the first is the one shown, and an earlier one overrides a later one.
    pub variables: &'static [&'static str],
    /// Its form on the command line.
    pub form: Form,
    /// Its default; none if the default is derived at run time, or the option is not set by default.
    pub default: Option<&'static str>,
    /// The section of the help.
    pub section: Section,
    /// The help text: what it sets, its unit, and its default if that is derived; one or two sentences.
    pub help: &'static str,
}

impl Opt {
    /// The flag, with its dash.
    pub fn flag(&self) -> String {
        format!("-{}", self.name())
    }

    /// Its keys in a configuration file; empty if a file cannot set it.
    pub fn file_keys(&self) -> Vec<FileKey> {
        if self.key == Key::Config {
            return Vec::new();
        }
        self.variables
            .iter()
            .map(|name| FileKey::from_variable(name))
            .collect()
    }

    /// The flag, without its dash.
    pub fn name(&self) -> &'static str {
        self.names.first().copied().unwrap_or_default()
    }
}

const fn row(key: Key, id: OptionId) -> Opt {
    let spec = id.spec();
    Opt {
        key,
        names: spec.names,
        variables: spec.variables,
        form: spec.form,
        default: spec.default,
        section: spec.section,
        help: spec.help,
    }
}
