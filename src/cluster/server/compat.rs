//! The functions that start a member or the discovery service from a released configuration.

use oxetcd_system::compat::error::Error;
use oxetcd_system::compat::member::{Config, Invocation};
use oxetcd_system::compat::service::ServiceConfig;
use oxetcd_system::host::Failure;
use oxetcd_system::host::logging::Logging;
use oxetcd_system::host::systemd::Sockets;

use crate::discovery::{self, Service};
use crate::server::{Server, Tls, daemon};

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
