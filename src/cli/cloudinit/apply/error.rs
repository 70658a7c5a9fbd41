//! The errors that can occur while changing the host's files, users and units.

use std::io;
use std::process::ExitStatus;

/// An error while applying a cloud-config. Some errors, such as `Owner` and `Keys`, do not stop the
/// remaining steps.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The lock file that prevents concurrent runs of `etcd-cloudinit` cannot be opened or locked.
    #[error("cannot lock out other runs: {0}")]
    Lock(io::Error),
    /// A path cannot be resolved, or no file can be written there. This is normally detected before
    /// anything is changed.
    #[error("cannot write {path}: {error}")]
    Path {
        /// The path at which the plan would have changed a file.
        path: String,
        /// The error from resolving or inspecting the path.
        error: io::Error,
    },
    /// Writing a file failed during the run. Earlier steps may already have changed the host.
    #[error("cannot write {path}: {error}")]
    Write {
        /// The absolute path of the file, without the `--root` prefix.
        path: String,
        /// The cause, such as a full disk or a parent directory that cannot be created.
        error: io::Error,
    },
    /// An obsolete file cannot be deleted, such as the file of a hook that the document no longer
    /// lists.
    #[error("cannot remove {path}: {error}")]
    Remove {
        /// The path as seen on the target host, without any `--root` prefix.
        path: String,
        /// The error from deleting the file or from syncing its directory.
        error: io::Error,
    },
    /// The link from a unit file to `/dev/null`, which masks the unit, cannot be created.
    #[error("cannot mask {unit}: {error}")]
    Mask {
        /// The unit's full name, such as `etcd.service`.
        unit: String,
        /// The cause, such as a read-only unit directory.
        error: io::Error,
    },
    /// The symbolic link or empty file that masks a unit cannot be removed.
    #[error("cannot unmask {unit}: {error}")]
    Unmask {
        /// The unit's full name, such as `etcd.service`.
        unit: String,
        /// The cause, such as missing write permission for the unit directory.
        error: io::Error,
    },
    /// The owner of a file cannot be set. The run continues with its other steps. With `--root`,
    /// this error counts as a warning.
    #[error("cannot set the owner of {path} to {owner}: no such user or group, or not permitted")]
    Owner {
        /// The path of a file from the cloud-config, or of a user's `.ssh` directory.
        path: String,
        /// The requested owner, in the syntax of chown(1).
        owner: String,
    },
    /// A user's `authorized_keys` file cannot be read or written. The run continues with its other
    /// steps.
    #[error("cannot add SSH keys of {user}: {error}")]
    Keys {
        /// The user's login name, such as `core`.
        user: String,
        /// The cause, such as a failure to open or create the user's `.ssh` directory.
        error: io::Error,
    },
    /// Spawning a program or waiting for it failed.
    #[error("cannot run {command}: {error}")]
    Start {
        /// The program and its arguments, joined by spaces.
        command: String,
        /// The operating system's error, such as `NotFound` for a missing program.
        error: io::Error,
    },
    /// A program such as `systemctl` or `useradd` ran, but failed.
    #[error("{command} failed: {status}")]
    Command {
        /// The program and its arguments, joined by spaces.
        command: String,
        /// The non-zero exit code, or the signal that killed the command.
        status: ExitStatus,
    },
    /// The named unit does not exist on this host, so its commands were skipped.
    #[error("this host has no unit {0}")]
    NoUnit(String),
    /// An item of the document was left out, or applied only in part. A warning has given the reason.
    #[error("{0}")]
    Skipped(String),
    /// Writing a progress message or dry-run output failed.
    #[error("cannot print: {0}")]
    Print(io::Error),
    /// The list of systemctl commands that were queued since boot could not be saved. Later runs
    /// read that list to avoid repeating the commands.
    #[error("cannot record the queued commands: {0}")]
    SaveQueued(io::Error),
    /// Some SSH keys, file owners or unit commands could not be applied. The rest of the plan succeeded.
    #[error("applied except for: {}", .0.iter().map(Self::to_string).collect::<Vec<_>>().join("; "))]
    Incomplete(Vec<Error>),
}

impl Error {
    /// Returns the path of the file, if this is a write that failed for lack of disk space.
    pub(crate) fn path_without_space(&self) -> Option<&str> {
        let Self::Write { path, error } = self else {
            return None;
        };
        let is_full = matches!(
            error.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        );
        is_full.then_some(path)
    }
}
