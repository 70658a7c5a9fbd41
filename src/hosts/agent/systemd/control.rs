//! Runs `systemctl`.

use tokio::process::Command;

use super::bus::{QUERY_TIMEOUT, SLOW_TIMEOUT};
use crate::process::read_output;

/// Makes systemd read all unit files again, and returns whether that has succeeded.
pub(crate) async fn reload_daemon() -> bool {
    let arguments = ["daemon-reload", "--no-ask-password"];
    read_output(Command::new("systemctl").args(arguments), SLOW_TIMEOUT)
        .await
        .is_ok()
}

/// Runs `systemctl`, and returns its output if it succeeds in time.
pub(crate) async fn run_systemctl(arguments: &[&str]) -> Option<String> {
    read_output(Command::new("systemctl").args(arguments), QUERY_TIMEOUT)
        .await
        .ok()
}
