//! Warns of ports that serve anyone at a public address.

use tracing::warn;

use oxetcd_store::Store;
use oxetcd_system::config::MemberConfig;
use oxetcd_system::net::exposure::{PortKind, list_exposed};

/// Logs a warning for each exposed port. Only a member has a `store`, which tells whether access control is on.
pub(super) fn warn_of_public_ports(config: &MemberConfig, store: Option<&Store>) {
    let needs_user = store.is_some_and(|store| store.access().refuses_guest_writes());

    for kind in PortKind::ALL {
        let exposed = list_exposed(kind, needs_user);
        if exposed.is_empty() {
            continue;
        }

        let option = match (kind, config.is_etcd3) {
            (PortKind::Client, false) => "-bind-addr",
            (PortKind::Client, true) => "-listen-client-urls",
            (PortKind::Peer, false) => "-peer-bind-addr",
            (PortKind::Peer, true) => "-listen-peer-urls",
            (PortKind::Metrics, false) => "-metrics-addr",
            (PortKind::Metrics, true) => "-listen-metrics-urls",
        };
        let alternative = match (kind, store) {
            (PortKind::Metrics, _) => "",
            (PortKind::Client | PortKind::Peer, Some(_)) => {
                " (with a socket unit, its ListenStream=), or turn on access control"
            }
            (PortKind::Client | PortKind::Peer, None) => {
                " (with a socket unit, its ListenStream=), unless the cluster has access control"
            }
        };

        let addresses: Vec<String> = exposed.iter().map(ToString::to_string).collect();
        warn!(
            "the {} port is open to anyone at a public address ({}): set {option} to private addresses{alternative}",
            kind.name(),
            addresses.join(", ")
        );
    }
}
