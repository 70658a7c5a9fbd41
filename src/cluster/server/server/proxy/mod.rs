//! Runs the daemon as a proxy (`-proxy`), also called a worker. A proxy forwards client requests to
//! the members, and has no member id, Raft log or peer port.

mod enrolment;
mod placement;
mod poll;
mod search;
mod tracker;
mod witness;

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{info, warn};

use oxetcd_base::cluster::Address;
use oxetcd_fleet::report::Role;
use oxetcd_lifecycle::bootstrap;
use oxetcd_replication::transport::timeouts;
use oxetcd_system::config::{Listen, MemberConfig, ProxyMode};
use oxetcd_system::host::systemd::{self, Sockets};
use oxetcd_system::host::{Failure, memory_limit};
use oxetcd_system::limits;

use super::exposure::warn_of_public_ports;
use super::port_setup::connection_policy;
use super::reporting::{self, WorkerReports};
use super::stale_peers::{Host, StalePeers};
use super::{Port, Tls, monitoring};
use crate::http::proxy::{ProxyApi, ProxyRenewals, Route, Upstream};
use crate::http::{self, Endpoint, Protocols};
use enrolment::Enrolment;
pub(super) use poll::leads_to_cluster;
pub(super) use tracker::Tracker;

/// A running worker (a "proxy" in etcd's terms), which forwards its clients' requests to the
/// members.
pub(super) struct Proxy {
    pub(super) tls: Tls,
    pub(super) route: watch::Receiver<Route>,
    reports: Arc<WorkerReports>,
    upstream: Arc<Upstream>,
    ports: Vec<Port>,
    stop: watch::Sender<bool>,
    _tracker: JoinSet<()>,
}

impl Proxy {
    /// Opens the ports, and returns once the proxy knows the cluster's members. Until then, clients
    /// get HTTP 503.
    ///
    /// # Errors
    ///
    /// [`Failure`]: a TLS file or a port cannot be used, or the data directory belongs to a member.
    pub(super) async fn bind(mut config: MemberConfig, sockets: Sockets) -> Result<Self, Failure> {
        config.peer_tls = config.peer_tls.or_else(|| config.client_tls.clone());
        timeouts::configure(config.election_timeout);
        let tls = Tls::open(&config)?;

        let client_limits = config.client_limits.within(memory_limit::read());
        let budget = limits::client_port(&client_limits, limits::raise_open_files() / 2);
        let protocols = Protocols {
            tls: tls.client.clone(),
            ..Protocols::default()
        };
        let listen = &config.client.listen;
        let client = Port::reserve(
            sockets.client,
            listen,
            "-addr",
            Handle::current(),
            protocols,
            budget,
        )
        .await?;
        let client = client.for_clients(&config).await;
        let mut client = client.with_sockets(&config)?;
        client.reserve_v3(&config).await?;

        let directory = bootstrap::open_for_proxy(&config, &tls.access)?;
        let enrolment = Enrolment::open(&config, directory.disk())?;
        if let Some(enrolment) = &enrolment {
            enrolment.warn_of_secret(&tls.access.secrets.current());
        }

        let connector = enrolment
            .as_ref()
            .map_or(&tls.access.pages, |enrolment| &enrolment.tls);
        let mut tracker = Tracker::new(&config, directory, connector.clone())?;
        tracker.refusal = enrolment.as_ref().map(Enrolment::refusal);

        let reporter = reporting::open(&config, &tls, Role::Worker);
        if let Some(enrolment) = &enrolment {
            reporter.identify(enrolment.name(), Role::Worker);
        }
        client.options.reporter = Some(reporter.clone());
        let reports = WorkerReports::new(reporter.clone());
        tracker.reports = Some(reports.clone());

        let (stop, stopped) = watch::channel(false);
        let metrics = monitoring::measure(&config, &tls, &[("client", &client)]);
        let api = Arc::new(ProxyApi {
            name: (enrolment.as_ref())
                .map_or(&*config.name, Enrolment::name)
                .to_owned(),
            url: client.url(&config.client)?,
            is_read_only: config.proxy == Some(ProxyMode::ReadOnly),
            request_bytes: config.etcd3.limits.request_bytes,
            is_standby: false,
            hides_v2: false,
            renewals: ProxyRenewals::default(),
            peer_host: None,
            policy: connection_policy(&config, &metrics, stopped),
            upstream: tracker.upstream.clone(),
        });

        info!(
            version = env!("CARGO_PKG_VERSION"),
            read_only = api.is_read_only,
            "proxy for clients at {} ({listen})",
            api.url
        );
        warn_if_exposed(&config, enrolment.is_some());

        client.options.proxy = Some(api.clone());
        client.show(Endpoint::of_proxy(&api, &http::Port::Client))?;
        let monitoring = monitoring::open_port(
            &config,
            &tls,
            Endpoint::of_proxy(&api, &http::Port::Monitoring),
        )
        .await?;
        warn_of_public_ports(&config, None);

        let mut tasks = JoinSet::from_iter([tracker.run()]);
        if let Some(check) = StalePeers::new(&config, Host::Worker(api.upstream.clone()))? {
            tasks.spawn(check.run(reporter));
        }
        tasks.spawn(witness::run(reports.clone(), api.upstream.clone()));
        tasks.spawn(reports.clone().run(api.upstream.clone()));
        if let Some(enrolment) = enrolment {
            tasks.spawn(enrolment.run(api.upstream.clone()));
        }

        let mut route = api.upstream.route.subscribe();
        let has_members = |route: &Route| {
            systemd::status(&describe(route));
            !route.members.is_empty()
        };
        route
            .wait_for(has_members)
            .await
            .map_err(|error| error.to_string())?;

        let ports = monitoring.into_iter().chain([client]).collect();
        Ok(Self {
            tls,
            route,
            reports,
            upstream: api.upstream.clone(),
            ports,
            stop,
            _tracker: tasks,
        })
    }

    /// Serves until `shutdown`, then ends watches and closes the ports.
    pub(super) async fn run(self, shutdown: impl Future<Output = &'static str>) {
        let signal = shutdown.await;
        info!("{signal}: stopping");
        self.reports.report_power_off(&self.upstream).await;
        self.stop.send_replace(true);
        for port in self.ports {
            port.close().await;
        }
        info!("stopped");
    }
}

/// Returns the status line for the service manager.
pub(super) fn describe(route: &Route) -> String {
    match &route.fault {
        None => format!("proxy for {} members", route.members.len()),
        Some(fault) => format!("proxy, cluster unavailable: {fault}"),
    }
}

fn warn_if_exposed(config: &MemberConfig, is_enrolled: bool) {
    let is_local = config.v3.iter().chain([&config.client]).all(
        |port| matches!(&port.listen, Listen::At(all) if all.iter().all(Address::is_loopback)),
    );
    let verifies_clients = config
        .client_tls
        .as_ref()
        .is_some_and(|files| files.ca.is_some());
    if (is_enrolled || config.peer_tls.is_some()) && !is_local && !verifies_clients {
        warn!(
            "other hosts can reach the cluster through this proxy without a certificate: set -bind-addr 127.0.0.1, or \
             -ca-file"
        );
    }
}
