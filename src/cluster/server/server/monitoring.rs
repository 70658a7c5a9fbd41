//! The monitoring port (`-metrics-addr` or `listen-metrics-urls`) and the server-level metrics.

use std::sync::Arc;

use jiff::Timestamp;
use tokio::runtime::Handle;
use tracing::info;

use oxetcd_base::cluster::Address;
use oxetcd_lifecycle::bootstrap::has_keys_outside;
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::{Failure, memory_limit};
use oxetcd_system::limits;
use oxetcd_system::net::exposure::PortKind;

use super::{Port, Tls, audiences};
use crate::http::{Endpoint, Protocols, ServerMetrics};

/// Opens the monitoring port, if one is configured.
///
/// # Errors
///
/// [`Failure::Other`]: the port cannot be bound or opened.
pub(super) async fn open_port(
    config: &MemberConfig,
    tls: &Tls,
    endpoint: Endpoint,
) -> Result<Option<Port>, Failure> {
    let Some(listen) = &config.metrics else {
        return Ok(None);
    };

    let runtime = Handle::current();
    let budget = limits::monitoring_port();
    let protocols = Protocols {
        tls: tls.client.clone(),
        ..Protocols::default()
    };
    let plain: Vec<Address> = listen
        .addresses()
        .iter()
        .filter(|address| !address.tls)
        .cloned()
        .collect();

    let port = Port::reserve(None, listen, "-metrics-addr", runtime, protocols, budget).await?;
    let mut port = port
        .with_kind(PortKind::Metrics)
        .without_tls_at(listen, &plain)
        .with_audience(audiences::of_metrics(config))
        .await;
    port.show(endpoint)?;

    for address in listen.addresses() {
        info!("metrics at {}/metrics", address.url());
    }
    Ok(Some(port))
}

/// Serves `endpoint` on the monitoring port, if there is one.
///
/// # Errors
///
/// As for [`Port::show`].
pub(super) fn show(port: &mut Option<Port>, endpoint: Endpoint) -> Result<(), Failure> {
    if let Some(port) = port {
        port.show(endpoint)?;
    }
    Ok(())
}

/// Logs the quota that the memory allows, if it is less than the configured one.
pub(super) fn log_lowered_quota(config: &MemberConfig) {
    let Some((quota_bytes, memory_bytes)) = config.quota_bytes.zip(memory_limit::read()) else {
        return;
    };

    let largest = memory_limit::largest_quota(memory_bytes);
    if quota_bytes > largest {
        info!(
            memory_bytes,
            "the memory of this host or cgroup lowers the quota to {largest} bytes"
        );
    }
}

/// Creates the server-level metrics, such as each port's use of its resource limits, and the expiry
/// times of the certificates.
pub(super) fn measure(
    config: &MemberConfig,
    tls: &Tls,
    ports: &[(&'static str, &Port)],
) -> Arc<ServerMetrics> {
    let certificates = [("client", &tls.client), ("peer", &tls.peer)];
    let certificates = certificates.into_iter();
    Arc::new(ServerMetrics {
        budgets: ports
            .iter()
            .map(|(name, port)| (*name, port.budget()))
            .collect(),
        certificates: certificates
            .filter_map(|(port, tls)| Some((port, tls.clone()?)))
            .collect(),
        election_timeout: config.election_timeout,
        data_dir: config.data_dir.clone(),
        has_keys_outside: has_keys_outside(config),
        started: Timestamp::now(),
        listed_size: match config.cluster_size {
            Some(size) if config.has_shared_name() => size,
            size => size.unwrap_or(0).min(config.peers.len() as u64),
        },
        ..ServerMetrics::default()
    })
}
