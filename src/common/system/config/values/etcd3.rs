//! The settings that only etcd 3 has options for, and its durations.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use tracing::Level;

use oxetcd_base::cluster::Address;
use oxetcd_base::cluster::reconfiguration::LEARNERS_DEFAULT;

use super::tls_policy::TlsPolicy;
use super::urls::SocketUrl;
use super::{DURATION_MAX, InvalidValue, invalid, parse_count};

/// The settings that only etcd 3 has options for. The default is that of a member without those options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Etcd3Settings {
    pub client_tls: TlsPolicy,
    pub peer_tls: TlsPolicy,
    /// The advertised client URLs, sorted, if there are several or one is of a socket.
    pub client_urls: Vec<String>,
    /// The unix sockets among the URLs at which the client port listens.
    pub client_sockets: Vec<SocketUrl>,
    /// The listen addresses of the client port that have no TLS, even if the port has a certificate.
    pub plain_clients: Vec<Address>,
    /// The same for the peer port.
    pub plain_peers: Vec<Address>,
    /// Whether the common name of a client's certificate is its user.
    pub has_certificate_users: bool,
    /// Whether the client port serves the v2 API.
    pub has_v2: bool,
    /// Whether the client port serves the v3 API as JSON.
    pub has_gateway: bool,
    /// The hosts that HTTP requests without TLS may be for; empty for any.
    pub host_whitelist: Vec<String>,
    /// The parameters of `auth-token jwt`.
    pub jwt: Option<JwtOptions>,
    pub limits: V3Limits,
    pub auto_compaction: Option<AutoCompaction>,
    /// The lowest level that is logged, unless `-v` asks for more.
    pub log_level: Level,
    /// The values as text, to describe changes.
    pub values: BTreeMap<&'static str, String>,
}

impl Default for Etcd3Settings {
    fn default() -> Self {
        Self {
            client_tls: TlsPolicy::default(),
            peer_tls: TlsPolicy::default(),
            client_urls: Vec::new(),
            client_sockets: Vec::new(),
            jwt: None,
            plain_clients: Vec::new(),
            plain_peers: Vec::new(),
            has_certificate_users: true,
            has_v2: true,
            has_gateway: true,
            host_whitelist: Vec::new(),
            limits: V3Limits::default(),
            auto_compaction: None,
            log_level: Level::INFO,
            values: BTreeMap::new(),
        }
    }
}

/// The algorithm and the key files with which JWTs are verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtOptions {
    pub sign_method: String,
    pub public_key: Option<PathBuf>,
    pub private_key: Option<PathBuf>,
}

/// The limits of v3 calls. A member applies them to its own clients, before anything enters the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct V3Limits {
    /// Maximum length of a request on keys, and of a fragment of a watch's response, in bytes.
    pub request_bytes: usize,
    /// Maximum number of comparisons in a transaction, and of operations in a branch.
    pub txn_ops: usize,
    /// Maximum number of learners that operators may have added at a time.
    pub learners: u64,
    /// The interval of `progress_notify`.
    pub progress_interval: Duration,
    /// The time for which an unused token lasts; none for the default.
    pub token_ttl: Option<Duration>,
}

impl Default for V3Limits {
    fn default() -> Self {
        Self {
            request_bytes: 3 << 19,
            txn_ops: 128,
            learners: LEARNERS_DEFAULT,
            progress_interval: Duration::from_secs(600),
            token_ttl: None,
        }
    }
}

/// The history that the leader keeps when it compacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    Periodic(Duration),
    Revisions(i64),
}

/// Parses a duration, such as `1h30m`, or a number of nanoseconds, as in etcd's YAML file. A year is the most.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, InvalidValue> {
    let nanoseconds = parse_count(text).map(Duration::from_nanos);
    nanoseconds
        .or_else(|_| oxetcd_base::util::duration::parse(text))
        .map_or_else(
            |_| invalid("is not a duration", "one such as 30s, 5m or 1h30m"),
            |duration| Ok(duration.min(DURATION_MAX)),
        )
}
