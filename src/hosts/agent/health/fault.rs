//! The reasons why a health check fails.

use std::process::ExitStatus;

use oxetcd_system::host::program::explain_exit;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HealthFault {
    #[error("{unit} is not active: {state}")]
    Inactive { unit: String, state: String },
    #[error("{0} is not active for more than a few seconds: it ends, and systemd restarts it")]
    Crash(String),
    /// The check could not be made, which never counts as health.
    #[error("{0}")]
    Unknown(String),
    /// The port or a command has failed.
    #[error("{0}")]
    Failed(String),
}

impl HealthFault {
    /// Describes the failure of a `health` command without its output, which may quote a secret.
    pub fn from_exit(command: &str, status: ExitStatus) -> Self {
        let mut text = format!("the `health` command failed ({status})");
        let words = to_health_command(command).map(String::from);
        if let Some(code) = status.code()
            && let Some(cause) = explain_exit(&words, None, code, "")
        {
            text += &format!(": {cause}");
        }
        Self::Failed(text)
    }
}

/// Returns the words that run a user's `health` command.
pub fn to_health_command(command: &str) -> [&str; 4] {
    ["/bin/sh", "-e", "-c", command]
}
