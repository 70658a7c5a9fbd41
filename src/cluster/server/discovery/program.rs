//! The service as a process: signals, the service manager, and reloading its TLS files.

use std::path::Path;
use std::process::ExitCode;

use nix::sys::prctl;
use tracing::{error, info};

use oxetcd_system::config::validate::service::{self, DiscoveryAction};
use oxetcd_system::config::{DiscoveryConfig, TokenStorage, help, list_discovery_paths, summary};
use oxetcd_system::host::logging::Logging;
use oxetcd_system::host::owner::switch_to_owner;
use oxetcd_system::host::{Failure, exit, signals, stderr, systemd};
use oxetcd_system::net::tls::{self, Acceptor, Connector};

use super::Service;
use crate::server::daemon;

/// The state directory of `etcd-discovery.service`.
const SERVICE_DIRECTORY: &str = "/var/lib/etcd-discovery";

/// Returns whether this process was started under the name `etcd-discovery`.
pub fn is_requested() -> bool {
    let program = std::env::args_os().next().unwrap_or_default();
    Path::new(&program).ends_with("etcd-discovery")
}

/// Runs `etcd-discovery`.
pub fn main() -> ExitCode {
    exit::abort_on_panic();
    // The kernel names a process after its file, so `pkill -x etcd` would end this service too.
    let _ = prctl::set_name(c"etcd-discovery");

    if let Some(code) = systemd::mount_data_if_requested(list_discovery_paths) {
        return code;
    }
    if let Err(failure) = systemd::check_credentials() {
        stderr::line(format_args!("etcd-discovery: {failure}"));
        return ExitCode::from(failure.exit_status());
    }

    match service::read(std::env::args_os().skip(1)) {
        Ok(DiscoveryAction::Help) if summary::is_requested(std::env::args_os()) => {
            exit::print(&help::summarize_discovery())
        }
        Ok(DiscoveryAction::Help) => exit::print(&help::service_help()),
        Ok(DiscoveryAction::Version) => {
            exit::print(&format!("{}\n", help::version("etcd-discovery")))
        }
        Ok(DiscoveryAction::Run(config)) => {
            let _logging = Logging::start(config.verbosity);
            crate::memory::spawn_purge_thread();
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
fn run_until_signal(config: DiscoveryConfig) -> Result<(), Failure> {
    if let TokenStorage::Embedded(member) = &config.store {
        prepare_directory(&member.data_dir)?;
    }
    daemon::block_on(serve(config))
}

/// Keeps a run by hand from leaving files with which one of this host's services would not start.
fn prepare_directory(directory: &Path) -> Result<(), Failure> {
    if systemd::member_name(directory).is_some() {
        return Err(Failure::Directory(format!(
            "{} belongs to etcd.service: choose another -data-dir, or keep the tokens in that cluster with -etcd",
            directory.display()
        )));
    }

    // Stay root for any other directory, because the port or the TLS files may need that.
    if std::path::absolute(directory).is_ok_and(|path| path.starts_with(SERVICE_DIRECTORY)) {
        switch_to_owner(directory).map_err(|error| {
            format!(
                "cannot run as the owner of {}: {error}",
                directory.display()
            )
        })?;
    }
    Ok(())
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
