//! The reasons why a health check fails.

use std::process::ExitStatus;

use oxetcd_fleet::report::HealthResult;
use oxetcd_system::host::program::{CODE_NOT_EXECUTABLE, CODE_NOT_FOUND, explain_exit};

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
    #[error("{1}")]
    Failed(HealthResult, String),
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

        let code = status.code().and_then(|code| u8::try_from(code).ok());
        let result = match code {
            Some(CODE_NOT_EXECUTABLE | CODE_NOT_FOUND) => HealthResult::Other,
            Some(_) | None => HealthResult::FailedCommand,
        };
        Self::Failed(result, text)
    }

    pub(crate) fn to_result(&self) -> HealthResult {
        match self {
            Self::Inactive { .. } | Self::Crash(_) => HealthResult::InactiveUnit,
            Self::Unknown(_) => HealthResult::Other,
            Self::Failed(result, _) => *result,
        }
    }
}

/// Returns the words that run a user's `health` command.
pub fn to_health_command(command: &str) -> [&str; 4] {
    ["/bin/sh", "-e", "-c", command]
}
