//! The functions that start a member or the discovery service from a released configuration.

use super::config::error::Error;
use super::config::member::{Config, Invocation};
use super::config::service::ServiceConfig;
use crate::bootstrap::{self, Started, TokenDirectory};
use crate::config::MemberConfig;
use crate::discovery::{self, Service};
use crate::host::Failure;
use crate::host::logging::Logging;
use crate::host::systemd::Sockets;
use crate::membership::PeerAccess;
use crate::server::{Server, Tls, daemon};
use crate::store::HistoryLimits;

impl Server {
    /// Binds the ports, starts, and serves.
    pub async fn bind(config: Config, sockets: Sockets) -> Result<Self, Failure> {
        Self::start(config.into(), sockets).await
    }
}

impl Tls {
    /// Checks the files named in the options. Returns the warnings.
    pub fn check(config: &Config) -> Result<Vec<String>, Failure> {
        Self::check_files(&config.clone().into())
    }
}

impl Service {
    /// Binds the port, opens the backend, and serves.
    pub async fn bind(config: ServiceConfig) -> Result<Self, Failure> {
        Self::start(config.into()).await
    }
}

/// Runs a server until a signal stops it. `read` reads the configuration again, for a reload.
pub fn run_daemon(
    config: Config,
    logging: Logging,
    read: impl Fn() -> Result<Invocation, Error> + Send + 'static,
) -> Result<(), Failure> {
    daemon::run_until_signal(config.into(), logging, move || Ok(read()?.into()))
}

/// Runs the discovery service until a signal stops it.
pub fn run_discovery(config: ServiceConfig) -> Result<(), Failure> {
    discovery::run_until_signal(config.into())
}

/// Opens the data directory, and founds a cluster, joins one, restarts, or stands by.
pub async fn start(
    config: &Config,
    urls: (String, String),
    access: &PeerAccess,
    tokens: Option<&TokenDirectory>,
) -> Result<Started, Failure> {
    bootstrap::start_host(&config.clone().into(), urls, access, tokens).await
}

/// Returns the limits of the store's history.
pub fn history_limits(config: &Config) -> HistoryLimits {
    HistoryLimits::from(&MemberConfig::from(config.clone()))
}
