//! Fatal errors of a program and their exit statuses, by which a service manager decides whether to restart it.

use std::io::Write;
use std::process::ExitCode;

use super::systemd::sandbox::is_service;
use crate::config::ConfigError;

/// A fatal error: a message, and the kind of failure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// An option is not valid: a restart fails again until the configuration is changed.
    #[error("{}", oxetcd_base::util::redact::message(.0))]
    Options(String),
    /// The data directory is damaged, of a newer version, belongs to another member, or is not a directory: a
    /// restart fails again and writes nothing.
    #[error("{0}")]
    Directory(String),
    /// The environment differs from the files of the unit: the service manager must reload them.
    #[error("{0}")]
    Environment(String),
    /// Any other failure; a later restart may succeed.
    #[error("{0}")]
    Other(String),
}

/// End the process when one of its threads panics: after a broken invariant nothing more is answered, and systemd starts
/// the service again. Release builds do so by their profile, others by this.
pub fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
}

/// Prints the whole output of a program. Returns its exit code, which tells whether stdout took it.
pub fn print(text: &str) -> ExitCode {
    match std::io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

impl Failure {
    /// The exit status: `EX_CONFIG`, `EX_DATAERR` or `EX_TEMPFAIL` of sysexits.h, or 1.
    pub fn exit_status(&self) -> u8 {
        match self {
            Self::Options(_) => 78,
            Self::Directory(_) => 65,
            Self::Environment(_) => 75,
            Self::Other(_) => 1,
        }
    }
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Other(why)
    }
}

impl From<&str> for Failure {
    fn from(why: &str) -> Self {
        Self::Other(why.to_owned())
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        if error.is_temporary() && is_service() {
            return Self::Other(error.to_string());
        }
        Self::Options(error.to_string())
    }
}
