//! The service as a process: signals, the service manager, and reloading its TLS files.

use std::process::ExitCode;

use tracing::{error, info};

use oxetcd_system::config::validate::service::{self, DiscoveryAction};
use oxetcd_system::config::{DiscoveryConfig, help, list_discovery_paths};
use oxetcd_system::host::logging::Logging;
use oxetcd_system::host::{Failure, exit, memory, signals, stderr, systemd};
use oxetcd_system::net::tls::{self, Acceptor, Connector};

use super::Service;
use crate::server::daemon;

/// Runs `etcd-discovery`.
pub fn main() -> ExitCode {
    exit::abort_on_panic();
    if let Some(code) = systemd::mount_data_if_requested(list_discovery_paths) {
        return code;
    }
    if let Err(failure) = systemd::check_credentials() {
        stderr::line(format_args!("etcd-discovery: {failure}"));
        return ExitCode::from(failure.exit_status());
    }

    match service::read(std::env::args_os().skip(1)) {
        Ok(DiscoveryAction::Help) => exit::print(&help::service_help()),
        Ok(DiscoveryAction::Version) => {
            exit::print(&format!("{}\n", help::version("etcd-discovery")))
        }
        Ok(DiscoveryAction::Run(config)) => {
            let _logging = Logging::start(config.verbosity);
            memory::spawn_purge_thread();
            match run_until_signal(*config) {
                Ok(()) => ExitCode::SUCCESS,
                Err(failure) => {
                    tracing::error!("{failure}");
                    ExitCode::from(failure.exit_status())
                }
            }
        }
        Err(error) => {
            stderr::line(format_args!("etcd-discovery: {error}"));
            ExitCode::from(Failure::from(error).exit_status())
        }
    }
}

/// Run the service until a signal stops it. Readiness and the stop are reported to the service manager once.
///
/// # Errors
///
/// The errors of [`Service::start`] and [`Service::run`], and [`Failure::Other`]: the runtime or the signal handlers
/// cannot be set up.
pub(crate) fn run_until_signal(config: DiscoveryConfig) -> Result<(), Failure> {
    daemon::block_on(serve(config))
}

async fn serve(config: DiscoveryConfig) -> Result<(), Failure> {
    let no_signals = |error| format!("cannot listen for signals: {error}");
    let shutdown = signals::shutdown().map_err(no_signals)?;
    let hangups = signals::hangups().map_err(no_signals)?;
    tokio::pin!(shutdown);
    let service = tokio::select! {
        service = Service::start(config) => service?,
        signal = &mut shutdown => {
            info!(signal, "stopped before serving");
            return Ok(());
        }
    };
    let status = format!("serving, new tokens at {}/new", service.base_url());
    systemd::ready(&status);
    let reloading = tokio::spawn(reload_on_hangup(
        hangups,
        service.tls(),
        service.cluster_tls(),
        status,
    ));
    let stopping = async {
        let signal = shutdown.await;
        reloading.abort();
        systemd::stopping(&format!("stopping after {signal}"));
        signal
    };
    service.run(stopping).await
}

/// Reload the TLS files at each SIGHUP.
async fn reload_on_hangup(
    mut hangups: signals::Hangups,
    port: Option<Acceptor>,
    cluster: Option<Connector>,
    status: String,
) {
    while hangups.next().await {
        systemd::reloading();
        log_reload("port", port.as_ref().map(Acceptor::reload));
        log_reload("-etcd", cluster.as_ref().map(Connector::reload));
        systemd::ready(&status);
    }
}

fn log_reload(used_for: &str, result: Option<Result<(), tls::Error>>) {
    match result {
        Some(Ok(())) => info!(used_for, "TLS files reloaded"),
        Some(Err(error)) => error!(
            used_for,
            "cannot reload TLS files, the old ones stay: {error}"
        ),
        None => {}
    }
}
