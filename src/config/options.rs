//! The tables of options of `etcd` and `etcd-discovery`. Flags, variables, configuration keys, defaults, the
//! help, the man pages and the table of options in the documentation are derived from them.

pub use super::option::{FileKey, Form, Key, Kind, Opt, Section};
use super::option::{switch, value};

impl Key {
    /// The key of `-proxy`. A new variant would break programs that match on this enum, so the table of `etcd` reuses one
    /// that otherwise only `etcd-discovery` has.
    pub(crate) const PROXY: Self = Self::BaseUrl;

    /// The key of `-discovery-proxy`. It is reused in the same way.
    pub(crate) const DISCOVERY_PROXY: Self = Self::Etcd;

    /// The key of `-v3-addr`. It is reused in the same way.
    pub(crate) const V3_ADDR: Self = Self::EtcdCaFile;

    /// Returns the row of this option.
    pub fn option(self) -> &'static Opt {
        let own = OPTIONS.iter().filter(|option| {
            !matches!(
                option.key,
                Self::PROXY | Self::DISCOVERY_PROXY | Self::V3_ADDR
            )
        });
        let mut rows = own.chain(DISCOVERY_OPTIONS);
        // A test checks that every key has a row.
        rows.find(|option| option.key == self)
            .unwrap_or(&OPTIONS[0])
    }
}

/// The options of `etcd`, in the order of [`Key`].
#[rustfmt::skip]
pub static OPTIONS: &[Opt] = &[
    value(Key::Name, &["name"], &["ETCD_NAME"], "NAME", None, Section::Member,
        "Name of this member, unique in the cluster (default: the host name)."),
    value(Key::DataDir, &["data-dir"], &["ETCD_DATA_DIR"], "DIR", None, Section::Member,
        "Path of the data directory (default: ./NAME.etcd)."),
    value(Key::Config, &["config"], &["ETCD_CONFIG"], "FILE", None, Section::Member,
        "Path of the configuration file (default: /etc/etcd/etcd.conf, if it exists)."),
    value(Key::Ready, &["ready"], &["ETCD_READY"], "WHEN", Some("serving"), Section::Member,
        "When to report readiness to systemd: serving (clients are served) or quorum (clients are served and \
         there is a leader)."),
    value(Key::MetricsAddr, &["metrics-addr"], &["ETCD_METRICS_ADDR"], "HOST:PORT", None, Section::Member,
        "Listen address for metrics and health checks only, in plain HTTP (default: they are on the client port only)."),
    value(Key::Addr, &["addr"], &["ETCD_ADDR"], "HOST:PORT", Some("127.0.0.1:4001"), Section::Client,
        "Address advertised to clients."),
    value(Key::BindAddr, &["bind-addr"], &["ETCD_BIND_ADDR"], "HOST[:PORT],...", None, Section::Client,
        "Listen addresses for clients, comma-separated (default: all interfaces at the port of -addr, or loopback if \
         -addr is loopback)."),
    value(Key::Cors, &["cors"], &["ETCD_CORS", "ETCD_CORS_ORIGINS"], "ORIGIN,...", None, Section::Client,
        "Allowed CORS origins, comma-separated; * allows any."),
    value(Key::UnixSocket, &["unix-socket"], &["ETCD_UNIX_SOCKET"], "PATH", None, Section::Client,
        "Unix socket for clients on this host, in addition to the client port (default: none)."),
    value(Key::UnixSocketMode, &["unix-socket-mode"], &["ETCD_UNIX_SOCKET_MODE"], "MODE", Some("0660"), Section::Client,
        "Permissions of -unix-socket, in octal."),
    value(Key::UnixSocketGroup, &["unix-socket-group"], &["ETCD_UNIX_SOCKET_GROUP"], "GROUP", None, Section::Client,
        "Group of -unix-socket (default: that of the process)."),
    value(Key::AllowedHosts, &["allowed-hosts"], &["ETCD_ALLOWED_HOSTS"], "NAME,...", None, Section::Client,
        "Host names in requests from this host that are accepted besides its own names, comma-separated; * allows any. \
         Protects local clients from web pages."),
    value(Key::Console, &["console"], &["ETCD_CONSOLE"], "MODE", Some("read"), Section::Client,
        "What the console at /mod/dashboard/ offers: read (show keys) or edit (also change them). Does not restrict \
         the API."),
    value(Key::HttpReadTimeout, &["http-read-timeout"], &["ETCD_HTTP_READ_TIMEOUT"], "SECONDS", Some("300"), Section::Client,
        "Timeout for reading a request, in seconds (0 = none). Does not apply to watches."),
    value(Key::HttpWriteTimeout, &["http-write-timeout"], &["ETCD_HTTP_WRITE_TIMEOUT"], "SECONDS", Some("300"), Section::Client,
        "Timeout for writing to a client that does not read its response, in seconds (0 = none). Does not apply \
         to watches."),
    value(Key::MaxConnections, &["max-connections"], &["ETCD_MAX_CONNECTIONS"], "COUNT", Some("16384"), Section::Client,
        "Maximum number of connections from clients; less if the process may not open enough files."),
    value(Key::MaxConnectionsPerAddress, &["max-connections-per-address"], &["ETCD_MAX_CONNECTIONS_PER_ADDRESS"], "COUNT", None, Section::Client,
        "Maximum number of connections from one address (default: half of all)."),
    value(Key::MaxWatchesPerAddress, &["max-watches-per-address"], &["ETCD_MAX_WATCHES_PER_ADDRESS"], "COUNT", None, Section::Client,
        "Maximum number of watches from one address (default: half of all connections)."),
    value(Key::MaxValueBytes, &["max-value-bytes"], &["ETCD_MAX_VALUE_BYTES"], "BYTES", Some("10485760"), Section::Client,
        "Maximum length of a value, in bytes; at most 31457280."),
    value(Key::MaxRequestBytes, &["max-request-bytes"], &["ETCD_MAX_REQUEST_BYTES"], "BYTES", Some("268435456"), Section::Client,
        "Maximum length of all requests that are received at the same time, in bytes; half of it for one address. \
         Requests up to 64 KiB (v3: 1 KiB) are not counted."),
    value(Key::MaxLongResponses, &["max-long-responses"], &["ETCD_MAX_LONG_RESPONSES"], "COUNT", Some("1024"), Section::Client,
        "Maximum number of responses above 64 KiB that are sent at the same time; half of them to one address. One of v3 counts once per MiB."),
    value(Key::CertFile, &["cert-file"], &["ETCD_CERT_FILE"], "FILE", None, Section::Client,
        "Server certificate of the client port, followed by its chain (PEM). Enables TLS."),
    value(Key::KeyFile, &["key-file"], &["ETCD_KEY_FILE"], "FILE", None, Section::Client,
        "Private key of -cert-file (PEM, not encrypted)."),
    value(Key::CaFile, &["ca-file"], &["ETCD_CA_FILE"], "FILE", None, Section::Client,
        "CA certificate for verifying clients (PEM). Clients without a certificate are rejected. \
         The names of etcd 2 work too: -trusted-ca-file, -client-cert-auth."),
    value(Key::PeerAddr, &["peer-addr"], &["ETCD_PEER_ADDR"], "HOST:PORT", Some("127.0.0.1:7001"), Section::Peer,
        "Address advertised to peers."),
    value(Key::PeerBindAddr, &["peer-bind-addr"], &["ETCD_PEER_BIND_ADDR"], "HOST[:PORT],...", None, Section::Peer,
        "Listen addresses for peers, comma-separated (default: all interfaces at the port of -peer-addr, or loopback \
         if -peer-addr is loopback)."),
    value(Key::PeerHeartbeatInterval, &["peer-heartbeat-interval"], &["ETCD_PEER_HEARTBEAT_INTERVAL"], "MILLISECONDS", Some("100"), Section::Peer,
        "Time between two heartbeats of the leader, in milliseconds."),
    value(Key::PeerElectionTimeout, &["peer-election-timeout"], &["ETCD_PEER_ELECTION_TIMEOUT"], "MILLISECONDS", Some("400"), Section::Peer,
        "Time without a heartbeat before a follower starts an election, in milliseconds; at least twice \
         -peer-heartbeat-interval."),
    value(Key::PeerCertFile, &["peer-cert-file"], &["ETCD_PEER_CERT_FILE"], "FILE", None, Section::Peer,
        "Peer certificate, used as both server and client certificate, followed by its chain (PEM). Enables TLS."),
    value(Key::PeerKeyFile, &["peer-key-file"], &["ETCD_PEER_KEY_FILE"], "FILE", None, Section::Peer,
        "Private key of -peer-cert-file (PEM, not encrypted)."),
    value(Key::PeerCaFile, &["peer-ca-file"], &["ETCD_PEER_CA_FILE"], "FILE", None, Section::Peer,
        "CA certificate for verifying peers (PEM). Peers without a certificate are rejected. \
         The names of etcd 2 work too: -peer-trusted-ca-file, -peer-client-cert-auth."),
    value(Key::PeerSecretFile, &["peer-secret-file"], &["ETCD_PEER_SECRET_FILE"], "FILE", None, Section::Peer,
        "File with the secret of the cluster, which a host must have to join (etcdctl secret new makes one); on more \
         lines the secrets that it replaced (default: the systemd credential etcd.peer-secret, if there is one)."),
    value(Key::PeerAllowedNames, &["peer-allowed-names"], &["ETCD_PEER_ALLOWED_NAMES"], "NAME,...", None, Section::Peer,
        "Host names and IP addresses in certificates of -peer-ca-file whose holders may join without a secret, \
         comma-separated."),
    switch(Key::PeerOpenJoin, &["peer-open-join"], &["ETCD_PEER_OPEN_JOIN"], Some("false"), Section::Peer,
        "Admit any host that can reach the peer port to the cluster."),
    value(Key::Discovery, &["discovery"], &["ETCD_DISCOVERY"], "URL", None, Section::Cluster,
        "URL of a discovery token: https://HOST/TOKEN, or a directory of any v2 keys API. The first member to \
         register there founds the cluster."),
    value(Key::Peers, &["peers"], &["ETCD_PEERS"], "HOST:PORT,...", None, Section::Cluster,
        "Peer addresses (-peer-addr) of the cluster to join, comma-separated. Without -peers, -peers-file and \
         -discovery, a new cluster is founded."),
    value(Key::PeersFile, &["peers-file"], &["ETCD_PEERS_FILE"], "FILE", None, Section::Cluster,
        "File with peer addresses, in addition to -peers, separated by commas or white space."),
    value(Key::ClusterSize, &["cluster-size"], &["ETCD_CLUSTER_SIZE"], "COUNT", None, Section::Cluster,
        "Number of members of a new cluster of hosts that all have the same -peers, their own address included. The \
         first of them founds it. Without -peer-addr, a member uses the address of the list that this host has."),
    switch(Key::Force, &["force", "f"], &[], Some("false"), Section::Cluster,
        "Set the contents of the data directory aside within it, and start as with an empty one."),
    switch(Key::ForceNewCluster, &["force-new-cluster"], &[], Some("false"), Section::Cluster,
        "Found a new cluster with this member only, keeping the contents of the data directory. For recovery \
         after the permanent loss of a majority of members."),
    value(Key::MaxRetryAttempts, &["max-retry-attempts"], &["ETCD_MAX_RETRY_ATTEMPTS"], "COUNT", Some("3"), Section::Cluster,
        "Number of retries if no peer can be reached when joining."),
    value(Key::RetryInterval, &["retry-interval"], &["ETCD_RETRY_INTERVAL"], "SECONDS", Some("3"), Section::Cluster,
        "Time between two attempts to join, in seconds."),
    value(Key::ClusterActiveSize, &["cluster-active-size"], &["ETCD_CLUSTER_ACTIVE_SIZE"], "COUNT", Some("9"), Section::Cluster,
        "Maximum number of members of a new cluster; further hosts become standbys."),
    value(Key::ClusterRemoveDelay, &["cluster-remove-delay"], &["ETCD_CLUSTER_REMOVE_DELAY"], "SECONDS", Some("1800"), Section::Cluster,
        "Time after which an unreachable member of a new cluster is replaced by a standby, in seconds."),
    value(Key::ClusterSyncInterval, &["cluster-sync-interval"], &["ETCD_CLUSTER_SYNC_INTERVAL"], "SECONDS", Some("5"), Section::Cluster,
        "Time between two attempts of a standby of a new cluster to join, in seconds."),
    switch(Key::Snapshot, &["snapshot"], &["ETCD_SNAPSHOT"], Some("true"), Section::Store,
        "Take snapshots of the store and remove the log entries they contain."),
    value(Key::SnapshotCount, &["snapshot-count"], &["ETCD_SNAPSHOT_COUNT", "ETCD_SNAPSHOTCOUNT"], "COUNT", Some("10000"), Section::Store,
        "Number of log entries between two snapshots."),
    value(Key::WatchHistory, &["watch-history"], &["ETCD_WATCH_HISTORY"], "COUNT", Some("100000"), Section::Store,
        "Maximum number of events in the history, for watches that start at an earlier index."),
    value(Key::WatchHistoryBytes, &["watch-history-bytes"], &["ETCD_WATCH_HISTORY_BYTES"], "BYTES", Some("67108864"), Section::Store,
        "Maximum size of the history in memory, in bytes."),
    value(Key::QuotaBackendBytes, &["quota-backend-bytes"], &["ETCD_QUOTA_BACKEND_BYTES"], "BYTES", Some("2147483648"), Section::Store,
        "Maximum length of all keys and values, in bytes; above it new keys and values are refused (alarm NOSPACE). \
         Negative for no limit. Use the same on all members."),
    switch(Key::Verbose, &["v"], &["ETCD_VERBOSE"], Some("false"), Section::Output,
        "Log debug messages."),
    switch(Key::VeryVerbose, &["vv"], &["ETCD_VERY_VERBOSE"], Some("false"), Section::Output,
        "Log all messages, including trace messages."),
    switch(Key::VeryVeryVerbose, &["vvv"], &["ETCD_VERY_VERY_VERBOSE"], Some("false"), Section::Output,
        "Same as -vv."),
    switch(Key::PrintConfig, &["print-config"], &[], Some("false"), Section::Output,
        "Print the configuration as a configuration file, with the source of each value, and exit."),
    switch(Key::Check, &["check"], &[], Some("false"), Section::Output,
        "Check the configuration and the TLS files, print what is wrong, and exit."),
    switch(Key::Version, &["version"], &[], Some("false"), Section::Output,
        "Print the version and exit."),
    switch(Key::Help, &["h", "help"], &[], Some("false"), Section::Output,
        "Print this help and exit."),
    value(Key::MaxResultBuffer, &["max-result-buffer"], &["ETCD_MAX_RESULT_BUFFER"], "COUNT", None, Section::Ignored,
        "Ignored: queues have fixed limits."),
    value(Key::CpuProfile, &["cpuprofile"], &["ETCD_CPU_PROFILE_FILE"], "FILE", None, Section::Ignored,
        "Ignored: use a system profiler such as perf."),
    value(Key::Trace, &["trace"], &["ETCD_TRACE"], "TEXT", None, Section::Ignored,
        "Ignored: there is no trace page."),
    value(Key::GraphiteHost, &["graphite-host"], &["ETCD_GRAPHITE_HOST"], "HOST:PORT", None, Section::Ignored,
        "Ignored: metrics are not sent to Graphite."),
    value(Key::PROXY, &["proxy"], &["ETCD_PROXY"], "MODE", Some("off"), Section::Cluster,
        "Forward client requests to the cluster of -peers or -discovery instead of joining it: on, readonly or off."),
    value(Key::DISCOVERY_PROXY, &["discovery-proxy"], &["ETCD_DISCOVERY_PROXY"], "URL", None, Section::Cluster,
        "HTTP proxy for -discovery: http://[USER:PASSWORD@]HOST:PORT (default: HTTP_PROXY or HTTPS_PROXY)."),
    value(Key::V3_ADDR, &["v3-addr"], &["ETCD_V3_ADDR"], "HOST:PORT", None, Section::Client,
        "Second address for clients, usually at port 2379, where /version reports etcd 3, or off. Unless it is loopback, \
         it listens on the hosts of -bind-addr."),
];

/// The options of `etcd-discovery`.
#[rustfmt::skip]
pub static DISCOVERY_OPTIONS: &[Opt] = &[
    value(Key::Addr, &["addr"], &["ETCD_DISCOVERY_ADDR"], "HOST:PORT", Some("127.0.0.1:8087"), Section::Client,
        "Address advertised to clients."),
    value(Key::BindAddr, &["bind-addr"], &["ETCD_DISCOVERY_BIND_ADDR"], "HOST[:PORT],...", None, Section::Client,
        "Listen addresses, comma-separated (default: all interfaces at the port of -addr, or loopback if -addr is loopback)."),
    value(Key::BaseUrl, &["base-url"], &["ETCD_DISCOVERY_BASE_URL"], "URL", None, Section::Client,
        "Base of the URLs of new tokens (default: the URL of -addr)."),
    value(Key::MaxTokensPerAddress, &["max-tokens-per-address"], &["ETCD_DISCOVERY_MAX_TOKENS_PER_ADDRESS"], "COUNT", Some("100"), Section::Client,
        "Maximum number of tokens created from one address within an hour."),
    value(Key::MaxTokenKeys, &["max-token-keys"], &["ETCD_DISCOVERY_MAX_TOKEN_KEYS"], "COUNT", Some("1000"), Section::Client,
        "Maximum number of keys of a token: one for each member that registers, and two more."),
    value(Key::MaxTokenBytes, &["max-token-bytes"], &["ETCD_DISCOVERY_MAX_TOKEN_BYTES"], "BYTES", Some("262144"), Section::Client,
        "Maximum size of a token, in bytes: of all its keys and values."),
    value(Key::CertFile, &["cert-file"], &["ETCD_DISCOVERY_CERT_FILE"], "FILE", None, Section::Client,
        "Server certificate, followed by its chain (PEM). Enables TLS."),
    value(Key::KeyFile, &["key-file"], &["ETCD_DISCOVERY_KEY_FILE"], "FILE", None, Section::Client,
        "Private key of -cert-file (PEM, not encrypted)."),
    value(Key::DataDir, &["data-dir"], &["ETCD_DISCOVERY_DATA_DIR"], "DIR", None, Section::Store,
        "Path of the data directory with the tokens (default: ./discovery.etcd)."),
    value(Key::Etcd, &["etcd"], &["ETCD_DISCOVERY_ETCD"], "URL,...", None, Section::Store,
        "Client URLs of an etcd cluster that stores the tokens, below /_etcd/registry, comma-separated. Replaces \
         -data-dir."),
    value(Key::EtcdCaFile, &["etcd-ca-file"], &["ETCD_DISCOVERY_ETCD_CA_FILE"], "FILE", None, Section::Store,
        "CA certificate for verifying the members of -etcd (PEM; default: the CA certificates of the system)."),
    value(Key::EtcdCertFile, &["etcd-cert-file"], &["ETCD_DISCOVERY_ETCD_CERT_FILE"], "FILE", None, Section::Store,
        "Client certificate for the members of -etcd, followed by its chain (PEM)."),
    value(Key::EtcdKeyFile, &["etcd-key-file"], &["ETCD_DISCOVERY_ETCD_KEY_FILE"], "FILE", None, Section::Store,
        "Private key of -etcd-cert-file (PEM, not encrypted)."),
    switch(Key::Verbose, &["v"], &["ETCD_DISCOVERY_VERBOSE"], Some("false"), Section::Output,
        "Log debug messages."),
    switch(Key::VeryVerbose, &["vv"], &["ETCD_DISCOVERY_VERY_VERBOSE"], Some("false"), Section::Output,
        "Log all messages, including trace messages."),
    switch(Key::Version, &["version"], &[], Some("false"), Section::Output,
        "Print the version and exit."),
    switch(Key::Help, &["h", "help"], &[], Some("false"), Section::Output,
        "Print this help and exit."),
];
