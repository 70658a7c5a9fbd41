//! The service manager: notifications, inherited sockets, and the unit files of this service. Without a service
//! manager, these functions do nothing.

mod commands;
mod drop_ins;
mod environment;
mod mounts;
mod next_start;
mod preflight;
mod required_credentials;
pub mod sandbox;
mod service;
mod sockets;

use std::os::unix::process::parent_id;
use std::path::PathBuf;
use std::time::Duration;

use sd_notify::NotifyState;

use crate::config::sources::credentials;

pub use commands::check_api_if_requested;
pub use drop_ins::{
    check_environment, check_environment_files, is_customized, list_changed_variables,
};
pub use mounts::mount_data_if_requested;
pub use next_start::{NextStart, PACKAGED_UNIT, UnitFiles};
pub use preflight::{UnitFault, find_unit_fault, has_unmet_need};
pub use required_credentials::check_credentials;
pub use service::{
    CREDENTIAL_STORE, ServiceOptions, check_inspected, find_worker_directory,
    inspected_environment, member_name, read_service_config,
};
pub use sockets::{SocketError, Sockets};

/// The first word of the status of a member that has a leader. `etcdctl recover` reads it.
pub const LEADER: &str = "leader";
pub const FOLLOWER: &str = "follower";

/// Returns whether systemd has started this very process, and not a script that runs it.
pub fn is_main_process() -> bool {
    let is_set = |name| std::env::var_os(name).is_some();
    match std::env::var("SYSTEMD_EXEC_PID") {
        Ok(pid) => pid == std::process::id().to_string(),
        // Older versions of systemd do not set that variable.
        Err(_) => is_set("NOTIFY_SOCKET") || is_set("INVOCATION_ID") && parent_id() == 1,
    }
}

/// Send a notification. A failure is ignored, and not logged either, since log messages are notifications too.
fn notify(states: &[NotifyState<'_>]) {
    let _ = sd_notify::notify(states);
}

/// Report that starting or reloading is complete, with the status for `systemctl status`.
pub fn ready(status: &str) {
    notify(&[NotifyState::Ready, NotifyState::Status(&one_line(status))]);
}

/// Set the status for `systemctl status`.
pub fn status(status: &str) {
    notify(&[NotifyState::Status(&one_line(status))]);
}

/// Extend the start timeout to at least this time from now.
pub fn extend_start(by: Duration) {
    let micros = u32::try_from(by.as_micros()).unwrap_or(u32::MAX);
    notify(&[NotifyState::ExtendTimeoutUsec(micros)]);
}

/// Report that the configuration is being reloaded; [`ready`] completes it.
pub fn reloading() {
    if let Ok(now) = NotifyState::monotonic_usec_now() {
        notify(&[NotifyState::Reloading, now]);
    }
}

/// Report that the service is stopping.
pub fn stopping(status: &str) {
    notify(&[
        NotifyState::Stopping,
        NotifyState::Status(&one_line(status)),
    ]);
}

/// Send a watchdog keep-alive; at least one is required in each period of [`watchdog`].
pub fn alive() {
    notify(&[NotifyState::Watchdog]);
}

/// The watchdog period of the service; none without a watchdog.
pub fn watchdog() -> Option<Duration> {
    sd_notify::watchdog_enabled().filter(|period| !period.is_zero())
}

/// The file of a credential that the service manager passes to this service; none if it passes no such credential.
pub fn credential(name: &str) -> Option<PathBuf> {
    let directory = std::env::var_os("CREDENTIALS_DIRECTORY")?;
    let file = PathBuf::from(directory).join(name);
    (file.is_file() && credentials::is_given(&file)).then_some(file)
}

/// A status is one line: a second line would be another notification.
fn one_line(text: &str) -> String {
    text.replace(['\n', '\r'], " ")
}
