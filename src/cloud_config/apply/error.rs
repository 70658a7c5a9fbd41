//! The errors of applying a plan.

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
        /// The path.
        path: String,
        /// The cause.
        error: io::Error,
    },
    /// A file cannot be written.
    #[error("cannot write {path}: {error}")]
    Write {
        /// The path.
        path: String,
        /// The cause.
        error: io::Error,
    },
    /// A file cannot be removed.
    #[error("cannot remove {path}: {error}")]
    Remove {
        /// The path.
        path: String,
        /// The cause.
        error: io::Error,
    },
    /// A unit cannot be masked.
    #[error("cannot mask {unit}: {error}")]
    Mask {
        /// The unit.
        unit: String,
        /// The cause.
        error: io::Error,
    },
    /// A unit cannot be unmasked.
    #[error("cannot unmask {unit}: {error}")]
    Unmask {
        /// The unit.
        unit: String,
        /// The cause.
        error: io::Error,
    },
    /// The owner of a file cannot be set: it does not exist, or root privileges are missing.
    #[error("cannot set the owner of {path} to {owner}: no such user or group, or not permitted")]
    Owner {
        /// The path.
        path: String,
        /// The owner.
        owner: String,
    },
    /// The SSH keys of a user cannot be added.
    #[error("cannot add SSH keys of {user}: {error}")]
    Keys {
        /// The user.
        user: String,
        /// The cause.
        error: io::Error,
    },
    /// A command cannot be started, or waited for.
    #[error("cannot run {command}: {error}")]
    Start {
        /// The command.
        command: String,
        /// The cause.
        error: io::Error,
    },
    /// A command failed.
    #[error("{command} failed: {status}")]
    Command {
        /// The command.
        command: String,
        /// Its exit status.
        status: ExitStatus,
    },
    /// This host does not have a unit, so its commands were left out.
    #[error("this host has no unit {0}")]
    NoUnit(String),
    /// The output cannot be printed.
    #[error("cannot print: {0}")]
    Print(io::Error),
    /// The record of queued commands cannot be written.
    #[error("cannot record the queued commands: {0}")]
    SaveQueued(io::Error),
    /// SSH keys of a user or commands for units failed; everything else was done.
    #[error("applied except for: {}", .0.iter().map(Self::to_string).collect::<Vec<_>>().join("; "))]
    Incomplete(Vec<Error>),
}
