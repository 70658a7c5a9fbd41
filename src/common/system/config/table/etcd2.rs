//! Options that etcd 2 has and etcd 0.4 has not, and what to use instead.

use Replacement::{Advice, OneOf, Setting};

/// An option of etcd 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Etcd2Option {
    /// The variable without `ETCD_`, in lower case.
    pub name: &'static str,
    instead: Replacement,
    /// Whether it decides which cluster a member belongs to, or where it is: a member that ignored it would found a
    /// cluster of its own.
    pub is_decisive: bool,
}

/// The replacement for an option of etcd 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Replacement {
    /// The setting with this name, and what to know about it.
    Setting(&'static str, &'static str),
    /// One of the settings with these names.
    OneOf([&'static str; 2]),
    /// None: what to do.
    Advice(&'static str),
}

impl Etcd2Option {
    /// Returns the advice for a message about a setting.
    pub(crate) fn use_instead(&self) -> String {
        self.advice(str::to_owned)
    }

    /// Returns the advice for a message about a flag.
    pub(crate) fn use_flag_instead(&self) -> String {
        self.advice(|name| format!("-{}", name.replace('_', "-")))
    }

    fn advice(&self, written: impl Fn(&str) -> String) -> String {
        let named = |name: &str| format!("{} (ETCD_{})", written(name), name.to_uppercase());
        match self.instead {
            Replacement::Setting(name, about) => format!("use {}{about}", named(name)),
            Replacement::OneOf(names) => format!("use {}", names.map(named).join(" or ")),
            Replacement::Advice(advice) => advice.to_owned(),
        }
    }
}

/// A row that decides about the cluster or the addresses.
const fn decisive(name: &'static str, instead: Replacement) -> Etcd2Option {
    Etcd2Option {
        name,
        instead,
        is_decisive: true,
    }
}

/// A row whose value may be ignored.
const fn other(name: &'static str, instead: Replacement) -> Etcd2Option {
    Etcd2Option {
        name,
        instead,
        is_decisive: false,
    }
}

const OPTIONS: &[Etcd2Option] = &[
    decisive("advertise_client_urls", Setting("addr", " with HOST:PORT")),
    decisive("discovery_srv", OneOf(["discovery", "peers"])),
    decisive(
        "initial_advertise_peer_urls",
        Setting("peer_addr", " with HOST:PORT"),
    ),
    decisive(
        "initial_cluster",
        Setting("peers", " with the peer addresses of the other members"),
    ),
    decisive(
        "listen_client_urls",
        Setting("bind_addr", " with HOST:PORT"),
    ),
    decisive(
        "listen_peer_urls",
        Setting("peer_bind_addr", " with HOST:PORT"),
    ),
    other(
        "client_cert_auth",
        Setting("ca_file", ", which requires client certificates"),
    ),
    other("debug", Setting("verbose", "")),
    other("discovery_fallback", Advice("remove it")),
    other("election_timeout", Setting("peer_election_timeout", "")),
    other(
        "force_new_cluster",
        Advice("start etcd once with -force-new-cluster"),
    ),
    other("heartbeat_interval", Setting("peer_heartbeat_interval", "")),
    other("initial_cluster_state", Advice("remove it")),
    other("initial_cluster_token", Advice("remove it")),
    other("max_snapshots", Advice("remove it")),
    other("max_wals", Advice("remove it")),
    other(
        "peer_client_cert_auth",
        Setting("peer_ca_file", ", which requires peer certificates"),
    ),
    other("peer_trusted_ca_file", Setting("peer_ca_file", "")),
    other(
        "strict_reconfig_check",
        Advice("remove it: no membership change costs the quorum"),
    ),
    other("trusted_ca_file", Setting("ca_file", "")),
];

/// The option of etcd 2 with this name, in lower case with `_`.
pub fn find(name: &str) -> Option<&'static Etcd2Option> {
    OPTIONS.iter().find(|option| option.name == name)
}

/// The options of etcd 2 that are honoured, from flags, variables and the configuration file.
pub const HONOURED: [&str; 4] = [
    "client_cert_auth",
    "peer_client_cert_auth",
    "peer_trusted_ca_file",
    "trusted_ca_file",
];

/// Returns the honoured option with this name, in lower case with `_` or `-`.
pub(crate) fn find_honoured(name: &str) -> Option<&'static str> {
    let name = name.replace('-', "_");
    HONOURED.into_iter().find(|known| *known == name)
}
