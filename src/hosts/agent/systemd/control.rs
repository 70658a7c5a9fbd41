//! Runs `systemctl`.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

use super::bus::{QUERY_TIMEOUT, SLOW_TIMEOUT};

/// Makes systemd read all unit files again, and returns whether that has succeeded.
pub(crate) async fn reload_daemon() -> bool {
    let arguments = ["daemon-reload", "--no-ask-password"];
    run_systemctl_within(SLOW_TIMEOUT, &arguments)
        .await
        .is_some()
}

/// Runs `systemctl`, and returns its output if it succeeds in time.
pub(crate) async fn run_systemctl(arguments: &[&str]) -> Option<String> {
    run_systemctl_within(QUERY_TIMEOUT, arguments).await
}

async fn run_systemctl_within(limit: Duration, arguments: &[&str]) -> Option<String> {
    let running = Command::new("systemctl")
        .args(arguments)
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();

    let output = timeout(limit, running).await.ok()?.ok()?;
    if !output.status.success() {
        return None;
    }
    String::from_utf8(output.stdout).ok()
}
