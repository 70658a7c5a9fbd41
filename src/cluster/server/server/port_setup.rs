//! Applies a server's options to its ports: addresses, protocols, connection limits and allowed
//! `Host` headers.

use std::net::IpAddr;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::{info, warn};

use oxetcd_base::cluster::Address;
use oxetcd_system::config::{Console, Listen, MemberConfig, hostname};
use oxetcd_system::host::systemd::Sockets;
use oxetcd_system::host::{Failure, memory_limit};
use oxetcd_system::limits;
use oxetcd_system::net::RuntimeThread;
use oxetcd_system::net::exposure::PortKind;

use super::audiences;
use super::ports::{Port, PortError};
use super::tls::Tls;
use crate::http::{
    AllowedHosts, ClientThreads, ConnectionPolicy, Cors, Limits, PeerNames, Protocols,
    ServerMetrics,
};

pub(super) fn log_addresses(config: &MemberConfig, (client, peer): &(String, String)) {
    info!("etcd 0.4.6 (oxetcd {})", env!("CARGO_PKG_VERSION"));
    let name = &config.name;
    let data_dir = config.data_dir.display();
    info!("name {name}, data in {data_dir}");
    if config.client.listen != Listen::At(Vec::new()) {
        info!("clients at {client} ({})", config.client.listen);
    }
    info!("peers at {peer} ({})", config.peer.listen);
    if let Some(socket) = &config.unix_socket {
        info!("clients on this host at unix://{}", socket.path.display());
    }
}

/// Checks that a member of a static list has found its own address in that list. Without this check, a host whose
/// address comes late would stay on loopback.
///
/// # Errors
///
/// [`Failure::Other`], so that systemd tries again: this host has none of the listed addresses.
pub(super) fn check_listed_address(config: &MemberConfig) -> Result<(), Failure> {
    let is_remote = |peer: &Address| peer.host.parse().is_ok_and(|ip: IpAddr| !ip.is_loopback());
    let has_remote_list = config.cluster_size.is_some()
        && !config.peers.is_empty()
        && config.peers.iter().all(is_remote);
    let may_run_alone = config.is_etcd3 || config.force_new_cluster;

    if has_remote_list && config.peer.advertised.is_loopback() && !may_run_alone {
        return Err(Failure::from(
            "this host has none of the addresses in -peers yet (if it will get none, set -peer-addr to an address that \
             the other members can reach)",
        ));
    }
    Ok(())
}

/// Warns if discovery is configured but new hosts have no credential to join with. The discovery
/// token serves as a credential only if it is secret, as with `-discovery URL#KEY`.
pub(super) fn warn_if_closed(config: &MemberConfig, tls: &Tls) {
    let has_proof = tls.access.token.is_some()
        || !tls.access.secrets.current().is_empty()
        || !config.peer_allowed_names.is_empty()
        || config.peer_open_join
        || config.peer.advertised.is_loopback();

    if !has_proof && let Some(url) = &config.discovery {
        warn!(
            %url,
            "this discovery token is not a secret, so it does not allow hosts to join: set -peer-secret-file on all hosts, or \
             start them with a new token and the same key after it (-discovery URL#KEY)"
        );
    }
}

pub(super) async fn reserve_ports(
    config: &MemberConfig,
    sockets: Sockets,
    tls: &Tls,
    thread: &RuntimeThread,
    lanes: Option<Arc<ClientThreads>>,
) -> Result<(Port, Port), PortError> {
    let client_runtime = Handle::current();
    let peer_runtime = thread.runtime().clone();
    let files = limits::raise_open_files();
    let client_limits = config.client_limits.within(memory_limit::read());
    let budget = limits::client_port(&client_limits, files);
    let listen = &config.client.listen;
    let inherited = sockets.client;
    let protocols = Protocols {
        tls: tls.client.clone(),
        links: None,
        lanes,
    };

    let [client_flag, peer_flag] = if config.is_etcd3 {
        ["-listen-client-urls", "-listen-peer-urls"]
    } else {
        ["-addr", "-peer-addr"]
    };
    let client = Port::reserve(
        inherited,
        listen,
        client_flag,
        client_runtime,
        protocols,
        budget,
    )
    .await?;

    let budget = limits::peer_port(files);
    let listen = &config.peer.listen;
    let inherited = sockets.peer;
    let protocols = Protocols {
        tls: tls.peer.clone(),
        links: Some(tls.access.port.clone()),
        lanes: None,
    };
    let peer = Port::reserve(
        inherited,
        listen,
        peer_flag,
        peer_runtime,
        protocols,
        budget,
    )
    .await?;

    Ok((
        client.for_clients(config).await,
        peer.with_kind(PortKind::Peer)
            .without_tls_at(listen, &config.etcd3.plain_peers)
            .with_audience(audiences::of_peers(config))
            .await,
    ))
}

/// Builds the settings for HTTP connections, such as timeouts and the allowed `Host` headers. The
/// connections close when `stop` is signalled.
pub(super) fn connection_policy(
    config: &MemberConfig,
    metrics: &Arc<ServerMetrics>,
    stop: watch::Receiver<bool>,
) -> ConnectionPolicy {
    let limits = Limits {
        read: config.http_read_timeout.unwrap_or_default(),
        write: config.http_write_timeout.unwrap_or_default(),
        value_bytes: config.client_limits.value_bytes,
    };

    let own = [&config.client.advertised, &config.peer.advertised].map(|own| own.host.clone());
    let v3 = config.v3.as_ref().map(|v3| v3.advertised.host.clone());
    let names = own.into_iter().chain(v3).chain(hostname());
    let names = names.chain(config.list_peer_names());

    ConnectionPolicy {
        cors: Cors::new(config.cors.clone()),
        hosts: AllowedHosts::new(names.chain(config.allowed_hosts.iter().cloned())),
        peer_names: PeerNames {
            allowed: config.peer_allowed_names.clone(),
            own: config.peer.advertised.host.clone(),
        },
        console_edits: config.console == Console::Edit,
        limits,
        stop,
        metrics: metrics.clone(),
    }
}
