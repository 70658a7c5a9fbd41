//! The errors that can occur while changing the host's files, users and units.

use std::io;
use std::process::ExitStatus;

/// An error in applying a plan.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The lock that excludes other runs cannot be taken.
    #[error("cannot lock out other runs: {0}")]
    Lock(io::Error),
    /// A path cannot be resolved, or no file can be written there. Nothing was changed.
    #[error("cannot write {path}: {error}")]
    Path {
        /// The path that failed the check.
        path: String,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// A file cannot be written.
    #[error("cannot write {path}: {error}")]
    Write {
        /// The path of the file that was being written.
        path: String,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// A file cannot be removed.
    #[error("cannot remove {path}: {error}")]
    Remove {
        /// The path of the file that was being removed.
        path: String,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// A unit cannot be masked.
    #[error("cannot mask {unit}: {error}")]
    Mask {
        /// The name of the systemd unit.
        unit: String,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// A unit cannot be unmasked.
    #[error("cannot unmask {unit}: {error}")]
    Unmask {
        /// The name of the systemd unit.
        unit: String,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// The owner of a file cannot be set: the user or group does not exist, or root privileges are missing.
    #[error("cannot set the owner of {path} to {owner}: no such user or group, or not permitted")]
    Owner {
        /// The file or directory whose owner was not set.
        path: String,
        /// The requested owner, in the syntax of chown(1).
        owner: String,
    },
    /// The SSH keys of a user cannot be added.
    #[error("cannot add SSH keys of {user}: {error}")]
    Keys {
        /// The login name of the user.
        user: String,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// A command cannot be started, or waited for.
    #[error("cannot run {command}: {error}")]
    Start {
        /// The program and its arguments, joined by spaces.
        command: String,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// A command failed.
    #[error("{command} failed: {status}")]
    Command {
        /// The program and its arguments, joined by spaces.
        command: String,
        /// The exit status of the failed command.
        status: ExitStatus,
    },
    /// The named unit does not exist on this host, so its commands were skipped.
    #[error("this host has no unit {0}")]
    NoUnit(String),
    /// Writing a progress message or dry-run output failed.
    #[error("cannot print: {0}")]
    Print(io::Error),
    /// The file that lists the unit commands queued since boot cannot be written.
    #[error("cannot record the queued commands: {0}")]
    SaveQueued(io::Error),
    /// Some SSH keys, file owners or unit commands could not be applied. The rest of the plan succeeded.
    #[error("applied except for: {}", .0.iter().map(Self::to_string).collect::<Vec<_>>().join("; "))]
    Incomplete(Vec<Error>),
}
