//! The discovery service: directories of tokens, stored in an embedded member or in an etcd cluster.
//!
//! - `route`: the endpoint of a path.
//! - `handlers`: the response of each endpoint.
//! - `backend`: where tokens are stored; the keys of a token are read and written as in the keys API.
//! - `reply`: responses and their status numbers.
//! - `program`: the service as a process.
//!
//! A token expires [`TOKEN_TTL`] after it was created or after the last member registered with it. Members renew
//! their registration every day, so a token that is in use does not expire.

mod backend;
mod handlers;
mod program;
mod quota;
mod reply;
mod route;

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::info;

use oxetcd_system::config::DiscoveryConfig;
use oxetcd_system::host::Failure;
use oxetcd_system::limits;
use oxetcd_system::net::tls::{Acceptor, Connector};

use crate::http::{AllowedHosts, ConnectionPolicy, Cors, Endpoint, Limits, PeerNames, Protocols};
use crate::server::{Port, audiences};
use backend::Backend;
pub use program::{is_requested, main};

/// The lifetime of a token without a registration.
pub(crate) const TOKEN_TTL: Duration = Duration::from_secs(30 * 24 * 3600);

/// The running service.
pub struct Service {
    port: Port,
    base_url: String,
    tls: Option<Acceptor>,
    backend: Backend,
    stop: watch::Sender<bool>,
}

impl Service {
    /// Bind the port, open the backend, and serve.
    ///
    /// # Errors
    ///
    /// - [`Failure::Options`]: a certificate or key cannot be used.
    /// - [`Failure::Directory`]: the data directory is damaged or not a member's.
    /// - [`Failure::Other`]: the port cannot be bound, or the embedded member cannot be started.
    pub(crate) async fn start(config: DiscoveryConfig) -> Result<Self, Failure> {
        let audience = audiences::of_discovery(&config);
        let tls = config.tls.map(Acceptor::open).transpose();
        let tls = tls.map_err(|why| Failure::Options(format!("TLS: {why}")))?;
        let mut port = Port::reserve(
            None,
            &config.port.listen,
            "-addr",
            Handle::current(),
            Protocols {
                tls: tls.clone(),
                ..Protocols::default()
            },
            limits::client_port(&config.client_limits, limits::raise_open_files()),
        )
        .await?
        .with_audience(Some(audience))
        .await;
        let url = port.url(&config.port)?;
        info!(version = env!("CARGO_PKG_VERSION"), "starting");
        info!(%url, listen = %config.port.listen, "port bound");
        let backend = Backend::open(&config.store).await?;
        let (stop, stopped) = watch::channel(false);
        let policy = ConnectionPolicy {
            cors: Cors::default(),
            hosts: AllowedHosts::any(),
            peer_names: PeerNames::default(),
            console_edits: false,
            limits: Limits::default(),
            stop: stopped,
            metrics: Arc::default(),
        };
        let base_url = config.base_url.unwrap_or(url);
        let handler = handlers::handler(base_url.clone(), backend.handle(), config.token_limits);
        port.show(Endpoint::Service(Arc::new(policy), handler))?;
        info!("serving, new tokens at {base_url}/new");
        Ok(Self {
            port,
            base_url,
            tls,
            backend,
            stop,
        })
    }

    /// The base of token URLs, without a trailing slash.
    pub fn base_url(&self) -> &str {
        &self.base_url
    }

    /// The TLS of the port; none for plain HTTP.
    pub fn tls(&self) -> Option<Acceptor> {
        self.tls.clone()
    }

    /// The TLS for connections to the cluster that stores the tokens; none for an embedded member.
    pub(crate) fn cluster_tls(&self) -> Option<Connector> {
        self.backend.tls()
    }

    /// Serve until `shutdown`, then stop.
    ///
    /// # Errors
    ///
    /// [`Failure::Other`]: the embedded member failed.
    pub async fn run(
        mut self,
        shutdown: impl Future<Output = &'static str>,
    ) -> Result<(), Failure> {
        tokio::select! {
            failure = self.backend.failed() => return Err(failure),
            signal = shutdown => info!(signal, "stopping"),
        }
        // Without a receiver no connection is left to stop.
        let _ = self.stop.send(true);
        self.backend.end_requests();
        self.port.close().await;
        let stopped = self.backend.close().await;
        info!("stopped");
        stopped
    }
}
