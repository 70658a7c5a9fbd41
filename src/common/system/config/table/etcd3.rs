//! The options of etcd 3.4 to 3.7, each with its outcome. The table in the documentation is generated from this one.

use Outcome::{Honoured, NoEffect, Refused, Same};

use super::{Form, OptionId};

/// An option of etcd 3.
#[derive(Clone, Copy, Debug)]
pub struct Etcd3Option {
    /// The flag without dashes, which is also its key in YAML.
    pub name: &'static str,
    pub form: Form,
    pub(crate) outcome: Outcome,
}

/// The treatment of an option of etcd 3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// It sets this option of ours.
    Same(OptionId),
    /// `validate/etcd3/` reads it. The text is for the documentation.
    Honoured(&'static str),
    /// It is accepted, for this reason.
    NoEffect(&'static str),
    /// It stops the start unless it is empty, with this alternative.
    Refused(&'static str),
}

impl Etcd3Option {
    /// Returns the name of its variable.
    pub fn variable(&self) -> String {
        format!("ETCD_{}", self.name.to_ascii_uppercase().replace('-', "_"))
    }

    /// Returns a description of the option's effect.
    pub fn describe(&self) -> &'static str {
        match self.outcome {
            Same(id) => id.spec().help,
            Honoured(text) | NoEffect(text) => text,
            Refused(_) => "This option is not supported.",
        }
    }

    /// Returns whether the daemon accepts the option, and then ignores it.
    pub fn is_ignored(&self) -> bool {
        matches!(self.outcome, NoEffect(_))
    }

    /// Returns our option that has the same flag and the same variable.
    pub(crate) fn shared(&self) -> Option<OptionId> {
        let Same(id) = self.outcome else {
            return None;
        };
        (id.spec().variables.contains(&self.variable().as_str())).then_some(id)
    }
}

/// Lists the options, without those that are ours too.
pub fn list_unshared() -> impl Iterator<Item = &'static Etcd3Option> {
    OPTIONS.iter().filter(|option| option.shared().is_none())
}

/// Returns the option with this flag.
pub(crate) fn find(name: &str) -> Option<&'static Etcd3Option> {
    OPTIONS.iter().find(|option| option.name == name)
}

/// The options that make a member behave as etcd 3 does.
pub(crate) const DEFINING: [&str; 7] = [
    "advertise-client-urls",
    "config-file",
    "initial-advertise-peer-urls",
    "initial-cluster",
    "listen-client-http-urls",
    "listen-client-urls",
    "listen-peer-urls",
];

const fn value(name: &'static str, outcome: Outcome) -> Etcd3Option {
    Etcd3Option {
        name,
        form: Form::Value(if matches!(name.as_bytes(), [.., b'f', b'i', b'l', b'e']) {
            "FILE"
        } else {
            "VALUE"
        }),
        outcome,
    }
}

const fn switch(name: &'static str, outcome: Outcome) -> Etcd3Option {
    Etcd3Option {
        name,
        form: Form::Switch,
        outcome,
    }
}

const STORAGE: Outcome = NoEffect("The storage is not etcd's.");
const LOGGER: Outcome = NoEffect("The log goes to the journal, or to stderr.");
const CONNECTIONS: Outcome = NoEffect(
    "Connections have fixed limits and timeouts, such as 4,096 open calls, so that they need no tuning.",
);
const ELECTIONS: Outcome =
    NoEffect("Elections always have a pre-vote, and begin after the timeout.");
const HASHES: Outcome = NoEffect("Members always compare hashes of their stores.");
const LEASES: Outcome = NoEffect(
    "The first election or restart after a renewal gives a lease its whole TTL again, but later ones do not.",
);
const DIAGNOSTICS: Outcome = NoEffect("There are no profiles or traces, and always all metrics.");
const WORKER: Outcome = NoEffect("A worker derives its timeouts from the election timeout.");
const LOOPBACK_CLIENT: Outcome = NoEffect("The gateway does not connect to its own member.");
const PEER_ADDRESSES: Outcome = NoEffect(
    "A member is known by its key, and the address of a caller is not compared with its certificate.",
);
const PROGRESS: Outcome = Honoured("At least 100 ms.");
const PART_OF_DISCOVERY: Outcome = NoEffect("By itself it names no cluster.");
const OTHER_DISCOVERY: Outcome = Refused("initial-cluster or discovery instead");

/// All options, also those that `etcd --help` omits.
#[rustfmt::skip]
pub(crate) static OPTIONS: &[Etcd3Option] = &[
    value("name", Same(OptionId::Name)),
    value("data-dir", Same(OptionId::DataDir)),
    value("snapshot-count", Same(OptionId::SnapshotCount)),
    value("heartbeat-interval", Same(OptionId::PeerHeartbeatInterval)),
    value("election-timeout", Same(OptionId::PeerElectionTimeout)),
    value("quota-backend-bytes", Same(OptionId::QuotaBackendBytes)),
    value("max-request-bytes", Same(OptionId::MaxRequestBytes)),
    value("discovery", Same(OptionId::Discovery)),
    value("discovery-proxy", Same(OptionId::DiscoveryProxy)),
    value("proxy", Same(OptionId::Proxy)),
    value("cors", Same(OptionId::Cors)),
    value("cert-file", Same(OptionId::CertFile)),
    value("key-file", Same(OptionId::KeyFile)),
    value("peer-cert-file", Same(OptionId::PeerCertFile)),
    value("peer-key-file", Same(OptionId::PeerKeyFile)),
    switch("debug", Same(OptionId::Verbose)),
    switch("force-new-cluster", Same(OptionId::ForceNewCluster)),

    value("config-file", Honoured("etcd's YAML file, which replaces etcd's flags and variables.")),
    value("wal-dir", Honoured("Where etcd's log is read. Ours is in the data directory.")),
    value("listen-client-urls", Honoured("Any number of `http`, `https`, `unix` and `unixs` URLs.")),
    value("listen-client-http-urls", Honoured("Further client URLs. All of them serve both HTTP and gRPC.")),
    value("listen-peer-urls", Honoured("Any number of `http` and `https` URLs. Links are encrypted at both.")),
    value("listen-metrics-urls", Honoured("`https` has the certificate and the CA of the client port.")),
    value("advertise-client-urls", Honoured("The member list has all of them. Redirects use the first that is not on loopback.")),
    value("initial-advertise-peer-urls", Honoured("Members use one: the lowest that is not on loopback.")),
    value("initial-cluster", Honoured("A static list, which forms a cluster once a majority runs.")),
    value("initial-cluster-state", Honoured("With `existing`, the host never founds a cluster.")),
    value("trusted-ca-file", Honoured("Clients need a certificate of this CA, also without `client-cert-auth`.")),
    switch("client-cert-auth", Honoured("The common name of a certificate is its user. Requires a CA.")),
    value("peer-trusted-ca-file", Honoured("Peers need a certificate of this CA.")),
    switch("peer-client-cert-auth", Honoured("Requires a CA.")),
    value("peer-client-cert-file", Honoured("The certificate of connections to peers.")),
    value("peer-client-key-file", Honoured("Its key.")),
    value("client-crl-file", Honoured("PEM or DER, read at each handshake. Requires a CA.")),
    value("peer-crl-file", Honoured("The same for peers.")),
    value("client-cert-allowed-hostname", Honoured("Rejects certificates without one of these names. Requires a CA.")),
    value("peer-cert-allowed-hostname", Honoured("The same for peers.")),
    value("peer-cert-allowed-cn", Honoured("The same, by common name.")),
    switch("auto-tls", Honoured("A self-signed certificate, new at each start. Not together with a CA.")),
    switch("peer-auto-tls", Honoured("The same for peers, which do not verify it.")),
    value("tls-min-version", Honoured("`TLS1.2` or `TLS1.3`.")),
    value("tls-max-version", Honoured("The same. Links between members are always TLS 1.3.")),
    value("cipher-suites", Honoured("For TLS 1.2. Of the listed suites, those with ECDHE and GCM or ChaCha20 are used.")),
    value("host-whitelist", Honoured("HTTP requests without TLS for any other host get 421.")),
    value("auth-token", Honoured("With `jwt`, members accept the JWTs that its key has signed. Their own tokens last for `ttl=`, and are not JWTs.")),
    value("auth-token-ttl", Honoured("The seconds for which an unused token lasts.")),
    switch("enable-v2", Honoured("Serves the v2 API at the client URLs.")),
    switch("enable-grpc-gateway", Honoured("On by default.")),
    value("max-txn-ops", Honoured("Checked by the member that receives the request.")),
    value("max-learners", Honoured("Checked by the member that receives the request.")),
    value("auto-compaction-mode", Honoured("`periodic` or `revision`.")),
    value("auto-compaction-retention", Honoured("Applied by the leader, in place of the default compaction.")),
    value("experimental-watch-progress-notify-interval", PROGRESS),
    value("watch-progress-notify-interval", PROGRESS),
    value("log-level", Honoured("`debug`, `info`, `warn` or `error`; `panic` and `fatal` are `error`.")),

    value("discovery-srv", OTHER_DISCOVERY),
    value("discovery-endpoints", OTHER_DISCOVERY),
    value("experimental-enable-v2v3", Refused("enable-v2 instead, whose keys are separate from those of v3")),

    value("initial-cluster-token", NoEffect("Each cluster has a random id.")),
    value("discovery-srv-name", PART_OF_DISCOVERY),
    value("discovery-token", PART_OF_DISCOVERY),
    value("discovery-dial-timeout", PART_OF_DISCOVERY),
    value("discovery-request-timeout", PART_OF_DISCOVERY),
    value("discovery-keepalive-time", PART_OF_DISCOVERY),
    value("discovery-keepalive-timeout", PART_OF_DISCOVERY),
    value("discovery-cert", PART_OF_DISCOVERY),
    value("discovery-key", PART_OF_DISCOVERY),
    value("discovery-cacert", PART_OF_DISCOVERY),
    value("discovery-user", PART_OF_DISCOVERY),
    value("discovery-password", PART_OF_DISCOVERY),
    switch("discovery-insecure-transport", PART_OF_DISCOVERY),
    switch("discovery-insecure-skip-tls-verify", PART_OF_DISCOVERY),
    value("discovery-fallback", NoEffect("A host beyond the size of the cluster becomes a standby.")),
    switch("strict-reconfig-check", NoEffect("No change of members may cost the quorum.")),
    value("feature-gates", NoEffect("Hashes are always compared, and leases logged. `SetMemberLocalAddr` and unknown gates get a warning.")),
    value("v2-deprecation", NoEffect("v2 keys are always kept, because hooks and sites use them. As in etcd, a new member refuses enable-v2 unless this is not-yet.")),
    value("bcrypt-cost", NoEffect("New passwords are hashed with Argon2.")),
    value("self-signed-cert-validity", NoEffect("Generated certificates do not expire.")),
    switch("experimental-peer-skip-client-san-verification", PEER_ADDRESSES),
    switch("peer-skip-client-san-verification", PEER_ADDRESSES),
    value("client-cert-file", LOOPBACK_CLIENT),
    value("client-key-file", LOOPBACK_CLIENT),
    switch("pre-vote", ELECTIONS),
    switch("initial-election-tick-advance", ELECTIONS),
    value("max-snapshots", STORAGE),
    value("max-wals", STORAGE),
    value("backend-batch-interval", STORAGE),
    value("backend-batch-limit", STORAGE),
    value("backend-bbolt-freelist-type", STORAGE),
    value("experimental-backend-bbolt-freelist-type", STORAGE),
    value("experimental-bootstrap-defrag-threshold-megabytes", STORAGE),
    value("bootstrap-defrag-threshold-megabytes", STORAGE),
    value("experimental-compaction-batch-limit", STORAGE),
    value("compaction-batch-limit", STORAGE),
    value("experimental-compaction-sleep-interval", STORAGE),
    value("compaction-sleep-interval", STORAGE),
    value("experimental-downgrade-check-time", STORAGE),
    value("downgrade-check-time", STORAGE),
    switch("experimental-memory-mlock", STORAGE),
    switch("memory-mlock", STORAGE),
    value("experimental-snapshot-catchup-entries", STORAGE),
    value("snapshot-catchup-entries", STORAGE),
    value("experimental-snapshot-catch-up-entries", STORAGE),
    switch("experimental-stop-grpc-service-on-defrag", STORAGE),
    switch("experimental-txn-mode-write-with-shared-buffer", STORAGE),
    switch("unsafe-no-fsync", NoEffect("Writes are always synced.")),
    switch("experimental-initial-corrupt-check", HASHES),
    value("experimental-corrupt-check-time", HASHES),
    value("corrupt-check-time", HASHES),
    switch("experimental-compact-hash-check-enabled", HASHES),
    value("experimental-compact-hash-check-time", HASHES),
    value("compact-hash-check-time", HASHES),
    switch("experimental-enable-lease-checkpoint", LEASES),
    switch("experimental-enable-lease-checkpoint-persist", LEASES),
    value("max-concurrent-streams", CONNECTIONS),
    value("grpc-keepalive-min-time", CONNECTIONS),
    value("grpc-keepalive-interval", CONNECTIONS),
    value("grpc-keepalive-timeout", CONNECTIONS),
    value("raft-read-timeout", CONNECTIONS),
    value("raft-write-timeout", CONNECTIONS),
    switch("socket-reuse-address", CONNECTIONS),
    switch("socket-reuse-port", CONNECTIONS),
    value("socket-options", CONNECTIONS),
    value("logger", LOGGER),
    value("log-output", LOGGER),
    value("log-outputs", LOGGER),
    value("log-format", LOGGER),
    value("log-package-levels", LOGGER),
    switch("enable-log-rotation", LOGGER),
    value("log-rotation-config-json", LOGGER),
    value("experimental-warning-apply-duration", LOGGER),
    value("warning-apply-duration", LOGGER),
    value("experimental-warning-unary-request-duration", LOGGER),
    value("warning-unary-request-duration", LOGGER),
    value("metrics", DIAGNOSTICS),
    switch("enable-pprof", DIAGNOSTICS),
    switch("experimental-enable-distributed-tracing", DIAGNOSTICS),
    switch("enable-distributed-tracing", DIAGNOSTICS),
    value("experimental-distributed-tracing-address", DIAGNOSTICS),
    value("distributed-tracing-address", DIAGNOSTICS),
    value("experimental-distributed-tracing-instance-id", DIAGNOSTICS),
    value("distributed-tracing-instance-id", DIAGNOSTICS),
    value("experimental-distributed-tracing-sampling-rate", DIAGNOSTICS),
    value("distributed-tracing-sampling-rate", DIAGNOSTICS),
    value("experimental-distributed-tracing-service-name", DIAGNOSTICS),
    value("distributed-tracing-service-name", DIAGNOSTICS),
    value("proxy-dial-timeout", WORKER),
    value("proxy-failure-wait", WORKER),
    value("proxy-read-timeout", WORKER),
    value("proxy-refresh-interval", WORKER),
    value("proxy-write-timeout", WORKER),
];
