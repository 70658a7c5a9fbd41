//! Metrics of a server as a member, as a standby, and while it starts.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use jiff::Timestamp;

use oxetcd_base::cluster::Address;
use oxetcd_base::metrics::Sample;
use oxetcd_base::proto::VERSION;
use oxetcd_base::util::mutex::lock;
use oxetcd_lifecycle::bootstrap::DirectoryRecord;
use oxetcd_lifecycle::migrate::has_migration_copy;
use oxetcd_system::config::table::help::COMMIT;
use oxetcd_system::host::{backup_timer, memory_limit, process};
use oxetcd_system::limits::{Budget, Resource};
use oxetcd_system::net::tls::Acceptor;

use super::requests::Requests;

/// Timeout for what may wait for a disk.
const SYSTEM_TIMEOUT: Duration = Duration::from_secs(1);

/// The time for which a probe of another cluster counts. It bridges the pauses between the probes.
const PROBE_LIFETIME: Duration = Duration::from_secs(20);

/// The resources of a port, with their names.
const RESOURCES: [(&str, Resource); 5] = [
    ("connections", Resource::Connections),
    ("watches", Resource::Watches),
    ("long_responses", Resource::LongResponses),
    ("request_bytes", Resource::RequestBytes),
    ("unproved_connections", Resource::UnprovedConnections),
];

/// The metrics of a server that do not belong to its member.
#[derive(Default)]
pub struct ServerMetrics {
    /// The requests to its client port.
    pub requests: Requests,
    /// Resource usage of clients, by port.
    pub budgets: Vec<(&'static str, Arc<Budget>)>,
    /// The TLS of its ports.
    pub certificates: Vec<(&'static str, Acceptor)>,
    /// Time without a heartbeat before an election.
    pub election_timeout: Duration,
    /// The data directory.
    pub data_dir: PathBuf,
    /// Whether its files are outside the folder `member`, where the scripts for etcd expect them.
    pub has_keys_outside: bool,
    /// When the process started.
    pub started: Timestamp,
    /// The number of members that a static list promises; 0 without such a list.
    pub listed_size: u64,
    pub foreign_peers: ForeignPeers,
}

/// The peers at which a member has lately found another cluster.
#[derive(Default)]
pub struct ForeignPeers(Mutex<BTreeMap<String, Instant>>);

impl ForeignPeers {
    /// Records the result of a probe.
    pub(crate) fn record(&self, address: &Address, is_foreign: bool) {
        let mut peers = lock(&self.0);
        if is_foreign {
            peers.insert(address.to_string(), Instant::now());
        } else {
            peers.remove(&address.to_string());
        }
    }

    /// Lists their addresses, sorted.
    pub(crate) fn list(&self) -> Vec<String> {
        let mut peers = lock(&self.0);
        peers.retain(|_, probed| probed.elapsed() < PROBE_LIFETIME);
        peers.keys().cloned().collect()
    }
}

impl ServerMetrics {
    /// Adds the metrics of the process and its ports to a sample.
    pub(crate) async fn sample(&self, sample: &mut Sample) {
        sample.set_for("oxetcd_build_info", [env!("CARGO_PKG_VERSION")], 1);
        sample.set_for("oxetcd_commit_info", [COMMIT.unwrap_or("unknown")], 1);
        sample.set_for("etcd_server_version", [VERSION], 1);
        let minor = VERSION.rsplit_once('.').map_or(VERSION, |(minor, _)| minor);
        sample.set_for("etcd_cluster_version", [minor], 1);
        let now = Timestamp::now().as_duration().as_secs_f64();
        sample.set_fraction("oxetcd_clock_timestamp_seconds", now);
        let started = self.started.as_duration().as_secs_f64();
        sample.set_fraction("process_start_time_seconds", started);
        sample.set(
            "oxetcd_keys_outside_member_folder",
            self.has_keys_outside.into(),
        );
        self.requests.sample(sample);
        for (port, budget) in &self.budgets {
            for (name, resource) in RESOURCES {
                let usage = budget.usage(resource);
                // Only the peer port has connections of members.
                if usage.limit == 0 {
                    continue;
                }
                let labels = [*port, name];
                sample.set_for("oxetcd_limit_used", labels, usage.used as u64);
                sample.set_for("oxetcd_limit", labels, usage.limit as u64);
                sample.set_for("oxetcd_limit_refused_total", labels, usage.refused);
            }
        }
        for (port, tls) in &self.certificates {
            let expiry = u64::try_from(tls.expiry()).unwrap_or(0);
            sample.set_for(
                "oxetcd_certificate_expiry_timestamp_seconds",
                [*port],
                expiry,
            );
            if let Some(expiry) = tls.ca_expiry() {
                let expiry = u64::try_from(expiry).unwrap_or(0);
                sample.set_for("oxetcd_ca_expiry_timestamp_seconds", [*port], expiry);
                let effect = if tls.checks_ca_dates() {
                    "refused"
                } else {
                    "accepted"
                };
                sample.set_for(
                    "oxetcd_expired_cas",
                    [*port, effect],
                    tls.describe_expired_cas().len() as u64,
                );
            }
        }
        let mut ports = self.certificates.iter();
        match ports.find_map(|(_, tls)| tls.managed.as_ref()) {
            Some(tls) => {
                for ca in tls.cas() {
                    sample.set_for("oxetcd_ca_info", [ca.id().to_string().as_str()], 1);
                }
            }
            None => sample.set_for("oxetcd_ca_info", [""], 0),
        }
        self.sample_system(sample).await;
    }

    /// Adds what the system tells, unless it takes too long: the disk may be stuck.
    async fn sample_system(&self, sample: &mut Sample) {
        let data_dir = self.data_dir.clone();
        let measured = tokio::task::spawn_blocking(move || {
            (
                process::usage(),
                process::disk_space(&data_dir),
                memory_limit::read(),
                process::read_address_space(),
                has_migration_copy(&data_dir),
                DirectoryRecord::open().is_some() && backup_timer::is_unused(),
            )
        });
        let Ok(Ok((usage, space, memory, address_space, has_copy, lacks_timer))) =
            tokio::time::timeout(SYSTEM_TIMEOUT, measured).await
        else {
            return;
        };

        sample.set("oxetcd_backup_timer_unused", lacks_timer.into());
        sample.set("oxetcd_migration_copy", has_copy.into());
        sample.set_fraction("process_cpu_seconds_total", usage.cpu.as_secs_f64());
        sample.set("process_resident_memory_bytes", usage.memory);
        sample.set("process_open_fds", usage.files);
        sample.set("process_max_fds", usage.files_max);
        sample.set("os_fd_used", usage.files);
        sample.set("os_fd_limit", usage.files_max);
        if let Some((size, limit)) = address_space {
            sample.set("process_virtual_memory_bytes", size);
            sample.set_fraction("process_virtual_memory_max_bytes", limit as f64);
        }
        if let Some(memory) = memory {
            sample.set("oxetcd_memory_limit_bytes", memory);
        }
        if let Some(space) = space {
            sample.set("oxetcd_disk_free_bytes", space.free);
            sample.set("oxetcd_disk_size_bytes", space.size);
        }
    }
}
