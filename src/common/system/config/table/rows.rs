//! The options of `etcd` and `etcd-discovery`, in the order of the help within each section.

use super::Section::{Client, Cluster, Ignored, Member, Output, Peer, Store};
use super::{OptionSpec, switch, value};

/// Declares the tables, and a variant of [`OptionId`] for each row.
macro_rules! tables {
    ($(#[$doc:meta] $table:ident = [$($id:ident = $form:ident($($column:expr),*),)*];)*) => {
        /// The identifier of an option.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum OptionId {
            $($($id,)*)*
        }

        $(#[$doc] pub static $table: &[OptionSpec] = &[$($form(OptionId::$id, $($column),*),)*];)*
    };
}

impl OptionId {
    /// Returns the row of this option.
    pub const fn spec(self) -> &'static OptionSpec {
        match (self as usize).checked_sub(ETCD_OPTIONS.len()) {
            None => &ETCD_OPTIONS[self as usize],
            Some(index) => &DISCOVERY_OPTIONS[index],
        }
    }
}

tables! {
/// The options of `etcd`.
ETCD_OPTIONS = [
    Name = value(&["name"], &["ETCD_NAME"], "NAME", None, Member,
        "Name of this member, unique in the cluster; %H is the host name, %m the machine id (default: the host name)."),
    DataDir = value(&["data-dir"], &["ETCD_DATA_DIR"], "DIR", None, Member,
        "Path of the data directory (default: ./NAME.etcd)."),
    Config = value(&["config"], &["ETCD_CONFIG"], "FILE", None, Member,
        "Path of the configuration file (default: /etc/etcd/etcd.conf, if it exists)."),
    Ready = value(&["ready"], &["ETCD_READY"], "WHEN", Some("serving"), Member,
        "When to report readiness to systemd: serving (clients are served) or quorum (clients are served and \
         there is a leader)."),
    MetricsAddr = value(&["metrics-addr"], &["ETCD_METRICS_ADDR"], "HOST:PORT", None, Member,
        "Listen address for metrics and health checks only, in plain HTTP (default: they are on the client port only)."),
    Addr = value(&["addr"], &["ETCD_ADDR"], "HOST:PORT", Some("127.0.0.1:4001"), Client,
        "Address advertised to clients."),
    BindAddr = value(&["bind-addr"], &["ETCD_BIND_ADDR"], "HOST[:PORT],...", None, Client,
        "Listen addresses for clients, comma-separated (default: all interfaces at the port of -addr, or loopback if \
         -addr is loopback)."),
    Cors = value(&["cors"], &["ETCD_CORS", "ETCD_CORS_ORIGINS"], "ORIGIN,...", None, Client,
        "Allowed CORS origins, comma-separated; * allows any."),
    UnixSocket = value(&["unix-socket"], &["ETCD_UNIX_SOCKET"], "PATH", None, Client,
        "Unix socket for clients on this host, in addition to the client port (default: none)."),
    UnixSocketMode = value(&["unix-socket-mode"], &["ETCD_UNIX_SOCKET_MODE"], "MODE", Some("0660"), Client,
        "Permissions of -unix-socket, in octal."),
    UnixSocketGroup = value(&["unix-socket-group"], &["ETCD_UNIX_SOCKET_GROUP"], "GROUP", None, Client,
        "Group of -unix-socket (default: that of the process)."),
    AllowedHosts = value(&["allowed-hosts"], &["ETCD_ALLOWED_HOSTS"], "NAME,...", None, Client,
        "Additional names that local clients may use in the Host header, comma-separated; * allows any. Protects against \
         DNS rebinding by web pages."),
    Console = value(&["console"], &["ETCD_CONSOLE"], "MODE", Some("read"), Client,
        "What the console at /mod/dashboard/ offers: read (show keys) or edit (also change them). Does not restrict \
         the API."),
    HttpReadTimeout = value(&["http-read-timeout"], &["ETCD_HTTP_READ_TIMEOUT"], "SECONDS", Some("300"), Client,
        "Timeout for reading a request, in seconds or with a unit (0 = none). Does not apply to watches."),
    HttpWriteTimeout = value(&["http-write-timeout"], &["ETCD_HTTP_WRITE_TIMEOUT"], "SECONDS", Some("300"), Client,
        "Timeout for writing to a client that does not read its response, in seconds or with a unit (0 = none). Applies to \
         a v3 watch over HTTP/1, and to any watch over HTTP/2 during a response above 64 KiB."),
    MaxConnections = value(&["max-connections"], &["ETCD_MAX_CONNECTIONS"], "COUNT", Some("16384"), Client,
        "Maximum number of client connections; lower if the limit on open files does not allow that many."),
    MaxConnectionsPerAddress = value(&["max-connections-per-address"], &["ETCD_MAX_CONNECTIONS_PER_ADDRESS"], "COUNT", None, Client,
        "Maximum number of connections from one address (default: half of all)."),
    MaxWatchesPerAddress = value(&["max-watches-per-address"], &["ETCD_MAX_WATCHES_PER_ADDRESS"], "COUNT", None, Client,
        "Maximum number of watches from one address (default: half of all connections)."),
    MaxValueBytes = value(&["max-value-bytes"], &["ETCD_MAX_VALUE_BYTES"], "BYTES", Some("10485760"), Client,
        "Maximum length of a value, in bytes; at most 31457280."),
    MaxRequestBytes = value(&["max-request-bytes"], &["ETCD_MAX_REQUEST_BYTES"], "BYTES", Some("268435456"), Client,
        "Maximum total size of the requests that are being received, in bytes; one address may use half of it. Requests up \
         to 64 KiB (v3: 1 KiB) are not counted. With the URL options of etcd 3, it limits one v3 request instead, as in etcd. \
         The total is at most a sixteenth of the memory."),
    MaxLongResponses = value(&["max-long-responses"], &["ETCD_MAX_LONG_RESPONSES"], "COUNT", Some("1024"), Client,
        "Maximum number of responses above 64 KiB that are being sent; one address may use half of them. A v3 response \
         counts as one for each MiB of its size. The number is at most one for each 4 MiB of memory."),
    CertFile = value(&["cert-file"], &["ETCD_CERT_FILE"], "FILE", None, Client,
        "Server certificate of the client port, followed by its chain (PEM). Enables TLS."),
    KeyFile = value(&["key-file"], &["ETCD_KEY_FILE"], "FILE", None, Client,
        "Private key of -cert-file (PEM, not encrypted)."),
    CaFile = value(&["ca-file"], &["ETCD_CA_FILE"], "FILE", None, Client,
        "CA certificate for verifying clients (PEM). Clients without a certificate are rejected. \
         The names of etcd 2 work too: -trusted-ca-file, -client-cert-auth."),
    PeerAddr = value(&["peer-addr"], &["ETCD_PEER_ADDR"], "HOST:PORT", Some("127.0.0.1:7001"), Peer,
        "Address advertised to peers."),
    PeerBindAddr = value(&["peer-bind-addr"], &["ETCD_PEER_BIND_ADDR"], "HOST[:PORT],...", None, Peer,
        "Listen addresses for peers, comma-separated (default: all interfaces at the port of -peer-addr, or loopback \
         if -peer-addr is loopback)."),
    PeerHeartbeatInterval = value(&["peer-heartbeat-interval"], &["ETCD_PEER_HEARTBEAT_INTERVAL"], "MILLISECONDS", Some("100"), Peer,
        "Time between two heartbeats of the leader, in milliseconds or with a unit."),
    PeerElectionTimeout = value(&["peer-election-timeout"], &["ETCD_PEER_ELECTION_TIMEOUT"], "MILLISECONDS", Some("400"), Peer,
        "Time without a heartbeat before a follower starts an election, in milliseconds or with a unit; at least twice \
         -peer-heartbeat-interval."),
    PeerCertFile = value(&["peer-cert-file"], &["ETCD_PEER_CERT_FILE"], "FILE", None, Peer,
        "Peer certificate, used as both server and client certificate, followed by its chain (PEM). Enables TLS."),
    PeerKeyFile = value(&["peer-key-file"], &["ETCD_PEER_KEY_FILE"], "FILE", None, Peer,
        "Private key of -peer-cert-file (PEM, not encrypted)."),
    PeerCaFile = value(&["peer-ca-file"], &["ETCD_PEER_CA_FILE"], "FILE", None, Peer,
        "CA certificate for verifying peers (PEM). Peers without a certificate are rejected. \
         The names of etcd 2 work too: -peer-trusted-ca-file, -peer-client-cert-auth."),
    PeerSecretFile = value(&["peer-secret-file"], &["ETCD_PEER_SECRET_FILE"], "FILE", None, Peer,
        "File with the fleet's secret, which a host needs to join, from etcdctl secret new. The first line is the current secret; \
         further lines are earlier secrets (default: the systemd credential etcd.peer-secret, if it exists)."),
    PeerAllowedNames = value(&["peer-allowed-names"], &["ETCD_PEER_ALLOWED_NAMES"], "NAME,...", None, Peer,
        "Host names and IP addresses in certificates of -peer-ca-file whose holders may join without a secret, \
         comma-separated."),
    PeerOpenJoin = switch(&["peer-open-join"], &["ETCD_PEER_OPEN_JOIN"], Some("false"), Peer,
        "Admit any host that can reach the peer port to the cluster."),
    Discovery = value(&["discovery"], &["ETCD_DISCOVERY"], "URL", None, Cluster,
        "URL of a discovery token: https://HOST/TOKEN, or a directory of any v2 keys API. The first member to \
         register there founds the cluster."),
    Peers = value(&["peers"], &["ETCD_PEERS"], "HOST:PORT,...", None, Cluster,
        "Peer addresses (-peer-addr) of the cluster to join, comma-separated. A name stands for all its addresses. \
         Without -peers, -peers-file and -discovery, a new cluster is founded."),
    PeersFile = value(&["peers-file"], &["ETCD_PEERS_FILE"], "FILE", None, Cluster,
        "File with peer addresses, in addition to -peers, separated by commas or white space."),
    ClusterSize = value(&["cluster-size"], &["ETCD_CLUSTER_SIZE"], "COUNT", None, Cluster,
        "Number of members of a cluster whose hosts all have the same -peers: a list of their addresses, or a name that has \
         them. The host whose address sorts first founds it. Without -peer-addr, a host uses its own address from a list."),
    Force = switch(&["force", "f"], &[], Some("false"), Cluster,
        "Move the contents of the data directory into a subdirectory, and start as with an empty one. It acts once, until a start \
         without it."),
    ForceNewCluster = switch(&["force-new-cluster"], &[], Some("false"), Cluster,
        "Found a new cluster with this member only, keeping the contents of the data directory. For recovery \
         after the permanent loss of a majority of members."),
    MaxRetryAttempts = value(&["max-retry-attempts"], &["ETCD_MAX_RETRY_ATTEMPTS"], "COUNT", Some("3"), Cluster,
        "Number of attempts to join while no peer can be reached (0 = unlimited)."),
    RetryInterval = value(&["retry-interval"], &["ETCD_RETRY_INTERVAL"], "SECONDS", Some("3"), Cluster,
        "Time between two attempts to join, in seconds or with a unit."),
    ClusterActiveSize = value(&["cluster-active-size"], &["ETCD_CLUSTER_ACTIVE_SIZE"], "COUNT", Some("9"), Cluster,
        "Maximum number of members; further hosts become standbys. Applies when a cluster is founded."),
    ClusterRemoveDelay = value(&["cluster-remove-delay"], &["ETCD_CLUSTER_REMOVE_DELAY"], "SECONDS", Some("1800"), Cluster,
        "Time for which a member keeps its seat while it reboots under the lock, in seconds or with a unit. \
         Any other silent member yields to a new host after at most 60 s. Applies when a cluster is founded."),
    ClusterSyncInterval = value(&["cluster-sync-interval"], &["ETCD_CLUSTER_SYNC_INTERVAL"], "SECONDS", Some("5"), Cluster,
        "Time between two attempts of a standby to join, in seconds or with a unit. Applies when a cluster is founded."),
    Snapshot = switch(&["snapshot"], &["ETCD_SNAPSHOT"], Some("true"), Store,
        "Take snapshots of the store and remove the log entries they contain."),
    SnapshotCount = value(&["snapshot-count"], &["ETCD_SNAPSHOT_COUNT", "ETCD_SNAPSHOTCOUNT"], "COUNT", Some("10000"), Store,
        "Number of log entries between two snapshots."),
    WatchHistory = value(&["watch-history"], &["ETCD_WATCH_HISTORY"], "COUNT", Some("100000"), Store,
        "Maximum number of events in the history, for watches that start at an earlier index."),
    WatchHistoryBytes = value(&["watch-history-bytes"], &["ETCD_WATCH_HISTORY_BYTES"], "BYTES", Some("67108864"), Store,
        "Maximum size of the history in memory, in bytes. It is at most a sixteenth of the memory."),
    QuotaBackendBytes = value(&["quota-backend-bytes"], &["ETCD_QUOTA_BACKEND_BYTES"], "BYTES", Some("2147483648"), Store,
        "Maximum total size of the keys and values, in bytes (negative = unlimited). Above it, writes that add data are \
         refused (alarm NOSPACE). A member lowers it to what its memory holds. Use the same value on all members."),
    Verbose = switch(&["v"], &["ETCD_VERBOSE"], Some("false"), Output,
        "Log debug messages."),
    VeryVerbose = switch(&["vv"], &["ETCD_VERY_VERBOSE"], Some("false"), Output,
        "Log all messages, including trace messages."),
    VeryVeryVerbose = switch(&["vvv"], &["ETCD_VERY_VERY_VERBOSE"], Some("false"), Output,
        "Same as -vv."),
    PrintConfig = switch(&["print-config"], &[], Some("false"), Output,
        "Print the configuration as a configuration file, with the source of each value, and exit."),
    Check = switch(&["check"], &[], Some("false"), Output,
        "Check the configuration and the TLS files, print what is wrong, and exit."),
    Version = switch(&["version"], &[], Some("false"), Output,
        "Print the version and exit."),
    Help = switch(&["h", "help"], &[], Some("false"), Output,
        "Print a summary, or with -help all options, and exit."),
    MaxResultBuffer = value(&["max-result-buffer"], &["ETCD_MAX_RESULT_BUFFER"], "COUNT", None, Ignored,
        "Ignored: queues have fixed limits."),
    CpuProfile = value(&["cpuprofile"], &["ETCD_CPU_PROFILE_FILE"], "FILE", None, Ignored,
        "Ignored: use a system profiler such as perf."),
    Trace = value(&["trace"], &["ETCD_TRACE"], "TEXT", None, Ignored,
        "Ignored: there is no trace endpoint."),
    GraphiteHost = value(&["graphite-host"], &["ETCD_GRAPHITE_HOST"], "HOST:PORT", None, Ignored,
        "Ignored: metrics are not sent to Graphite."),
    Proxy = value(&["proxy"], &["ETCD_PROXY"], "MODE", Some("off"), Cluster,
        "Run as a worker, which forwards client requests to the cluster of -peers or -discovery instead of joining it: on, \
         readonly or off."),
    DiscoveryProxy = value(&["discovery-proxy"], &["ETCD_DISCOVERY_PROXY"], "URL", None, Cluster,
        "HTTP proxy for -discovery: http://[USER:PASSWORD@]HOST:PORT (default: HTTP_PROXY or HTTPS_PROXY)."),
    V3Addr = value(&["v3-addr"], &["ETCD_V3_ADDR"], "HOST:PORT", None, Client,
        "Address for v3 clients, usually at port 2379, or off. It serves the same endpoints as -addr, but reports etcd 3 at \
         /version. Unless it is a loopback address, it listens on the hosts of -bind-addr."),
        Tls = value(&["tls"], &["ETCD_TLS"], "MODE", None, Client,
            "With managed, both ports use certificates that are derived from the secret of -peer-secret-file, access control \
             is on, and only enrolled hosts are served. With off, a member of such a cluster starts without that (default: TLS as the certificate options say)."),
        RolesFile = value(&["roles-file"], &["ETCD_ROLES_FILE"], "FILE", None, Client,
            "YAML file with the roles that a cluster gets when it first uses -tls managed (default: the systemd credential \
             etcd.roles, if it exists)."),
        JoinTokenFile = value(&["join-token-file"], &["ETCD_JOIN_TOKEN_FILE"], "FILE", None, Cluster,
            "File with the token from etcdctl token new, with which a worker enrols in a cluster with -tls managed (default: the \
             systemd credential etcd.join-token, if it exists)."),
];

/// The options of `etcd-discovery`.
DISCOVERY_OPTIONS = [
    ServiceAddr = value(&["addr"], &["ETCD_DISCOVERY_ADDR"], "HOST:PORT", Some("127.0.0.1:8087"), Client,
        "Address advertised to clients."),
    ServiceBindAddr = value(&["bind-addr"], &["ETCD_DISCOVERY_BIND_ADDR"], "HOST[:PORT],...", None, Client,
        "Listen addresses, comma-separated (default: all interfaces at the port of -addr, or loopback if -addr is loopback)."),
    ServiceBaseUrl = value(&["base-url"], &["ETCD_DISCOVERY_BASE_URL"], "URL", None, Client,
        "Base of the URLs of new tokens (default: the URL of -addr)."),
    ServiceMaxTokensPerAddress = value(&["max-tokens-per-address"], &["ETCD_DISCOVERY_MAX_TOKENS_PER_ADDRESS"], "COUNT", Some("100"), Client,
        "Maximum number of tokens created from one address within an hour."),
    ServiceMaxTokenKeys = value(&["max-token-keys"], &["ETCD_DISCOVERY_MAX_TOKEN_KEYS"], "COUNT", Some("1000"), Client,
        "Maximum number of keys of a token: one for each member that registers, and two more."),
    ServiceMaxTokenBytes = value(&["max-token-bytes"], &["ETCD_DISCOVERY_MAX_TOKEN_BYTES"], "BYTES", Some("262144"), Client,
        "Maximum total size of the keys and values of a token, in bytes."),
    ServiceCertFile = value(&["cert-file"], &["ETCD_DISCOVERY_CERT_FILE"], "FILE", None, Client,
        "Server certificate, followed by its chain (PEM). Enables TLS."),
    ServiceKeyFile = value(&["key-file"], &["ETCD_DISCOVERY_KEY_FILE"], "FILE", None, Client,
        "Private key of -cert-file (PEM, not encrypted)."),
    ServiceDataDir = value(&["data-dir"], &["ETCD_DISCOVERY_DATA_DIR"], "DIR", None, Store,
        "Path of the data directory with the tokens (default: ./discovery.etcd)."),
    ServiceEtcd = value(&["etcd"], &["ETCD_DISCOVERY_ETCD"], "URL,...", None, Store,
        "Client URLs of an etcd cluster that stores the tokens, below /_etcd/registry, comma-separated. Replaces \
         -data-dir."),
    ServiceEtcdCaFile = value(&["etcd-ca-file"], &["ETCD_DISCOVERY_ETCD_CA_FILE"], "FILE", None, Store,
        "CA certificate for verifying the members of -etcd (PEM; default: the CA certificates of the system)."),
    ServiceEtcdCertFile = value(&["etcd-cert-file"], &["ETCD_DISCOVERY_ETCD_CERT_FILE"], "FILE", None, Store,
        "Client certificate for the members of -etcd, followed by its chain (PEM)."),
    ServiceEtcdKeyFile = value(&["etcd-key-file"], &["ETCD_DISCOVERY_ETCD_KEY_FILE"], "FILE", None, Store,
        "Private key of -etcd-cert-file (PEM, not encrypted)."),
    ServiceVerbose = switch(&["v"], &["ETCD_DISCOVERY_VERBOSE"], Some("false"), Output,
        "Log debug messages."),
    ServiceVeryVerbose = switch(&["vv"], &["ETCD_DISCOVERY_VERY_VERBOSE"], Some("false"), Output,
        "Log all messages, including trace messages."),
    ServiceVersion = switch(&["version"], &[], Some("false"), Output,
        "Print the version and exit."),
    ServiceHelp = switch(&["h", "help"], &[], Some("false"), Output,
        "Print a summary, or with -help all options, and exit."),
];
}
