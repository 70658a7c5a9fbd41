//! Errors of a data directory and its disk.

use std::io;
use std::path::Path;

use oxetcd_system::host::Failure;

use super::data_dir::owner::{current_user, owner_name};
use super::disk::Disk;
use super::disk::presence::Vanished;

/// A storage error. `Display` also says what to do about it.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The operating system reported an error.
    #[error("cannot {operation} {path}: {error}")]
    Io {
        /// The operation, as in "cannot OPERATION PATH".
        operation: &'static str,
        /// The file or folder.
        path: String,
        /// The error.
        #[source]
        error: io::Error,
    },
    /// There is no space left for the log. What was written before is kept, and the write can be repeated.
    #[error("no space left on the disk of {path}")]
    Full {
        /// The folder of the log.
        path: String,
    },
    /// A file does not contain what was written.
    #[error(
        "{path} is damaged at byte {offset}: {what}. Nothing was changed. If the other members of the cluster are \
         healthy, move {directory} away and restart with the same -name, and with -peers set to one of them: this \
         member then receives the data from them"
    )]
    Damaged {
        /// The file.
        path: String,
        /// The offset of the damage, in bytes.
        offset: u64,
        /// The damage.
        what: String,
        /// The data directory.
        directory: String,
    },
    /// Written by a later version.
    #[error(
        "{path} was written by a later version of oxetcd (format {version}, this version reads up \
         to {known}): start that version, or move the data directory away"
    )]
    Newer {
        /// The file.
        path: String,
        /// The version of its format.
        version: u32,
        /// The latest version this program reads.
        known: u32,
    },
    /// Another process uses it.
    #[error("{directory} is in use by another etcd{}: stop that process, or set another --data-dir",
         .pid.map_or_default(|pid| format!(" (pid {pid})")))]
    InUse {
        /// The data directory.
        directory: String,
        /// The id of that process, if the lock file contains it.
        pid: Option<u32>,
    },
    /// The path of the data directory is that of another kind of file.
    #[error("{path} is not a directory: set another --data-dir, or move the file away")]
    NotADirectory {
        /// The path.
        path: String,
    },
    /// This process may not read and write it.
    #[error("cannot use {path}: {} {directory})", access_advice(.owner, .user))]
    NotOurs {
        /// The data directory.
        directory: String,
        /// The file or folder that it may not use.
        path: String,
        /// The owner of that.
        owner: String,
        /// The user of this process.
        user: String,
    },
    /// It cannot be created in its parent directory.
    #[error(
        "cannot create {directory}: {above} belongs to {owner}, and {user} may not write to it \
         (to fix this: install -d -m 0700 -o {user} {directory})"
    )]
    CannotCreate {
        /// The data directory.
        directory: String,
        /// The nearest existing directory above it.
        above: String,
        /// The owner of that.
        owner: String,
        /// The user of this process.
        user: String,
    },
    /// The directory contains files of another program.
    #[error(
        "{directory} contains {what}. Nothing was changed. Set another --data-dir, or move the \
         directory away"
    )]
    Foreign {
        /// The data directory.
        directory: String,
        /// The foreign content.
        what: String,
    },
    /// A write was refused because it would make the directory inconsistent: a bug in this program.
    #[error("refused an inconsistent write: {what}")]
    Impossible {
        /// The inconsistency.
        what: String,
    },
    /// An earlier write or sync failed; what is durable is no longer known.
    #[error("the log is closed after an earlier failure: {what}")]
    Failed {
        /// That failure.
        what: String,
    },
}

impl StorageError {
    /// The damage in a sentence, without what to do about it; none for other errors.
    pub fn damage(&self) -> Option<String> {
        let Self::Damaged {
            path, offset, what, ..
        } = self
        else {
            return None;
        };
        Some(format!("{path} is damaged at byte {offset}: {what}"))
    }

    /// Whether the operating system does not let this process write to the directory.
    pub fn is_refused(&self) -> bool {
        match self {
            Self::NotOurs { .. } | Self::CannotCreate { .. } => true,
            Self::Io { error, .. } => error.kind() == io::ErrorKind::ReadOnlyFilesystem,
            Self::Full { .. }
            | Self::Damaged { .. }
            | Self::Newer { .. }
            | Self::InUse { .. }
            | Self::NotADirectory { .. }
            | Self::Foreign { .. }
            | Self::Impossible { .. }
            | Self::Failed { .. } => false,
        }
    }

    /// Whether there is no such file.
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Io { error, .. } if error.kind() == io::ErrorKind::NotFound)
    }

    /// An error of the disk, as a function for `map_err`.
    pub(super) fn io<D: Disk>(
        disk: &D,
        operation: &'static str,
        name: &str,
    ) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Io {
            operation,
            path: disk.path_of(name),
            error,
        }
    }

    /// An error of the operating system with `path`, which is the data directory or a file in it.
    pub(super) fn system(
        directory: &Path,
        path: &Path,
        operation: &'static str,
        error: io::Error,
    ) -> Self {
        if error.kind() == io::ErrorKind::PermissionDenied {
            return Self::not_ours(directory, path);
        }
        // A part of the path is a file.
        if error.kind() == io::ErrorKind::NotADirectory {
            return Self::NotADirectory {
                path: directory.display().to_string(),
            };
        }
        Self::Io {
            operation,
            path: path.display().to_string(),
            error,
        }
    }

    /// `path`, which is the data directory or in it, belongs to another user.
    pub(super) fn not_ours(directory: &Path, path: &Path) -> Self {
        Self::NotOurs {
            directory: directory.display().to_string(),
            path: path.display().to_string(),
            owner: owner_name(path),
            user: current_user(),
        }
    }

    /// A file that does not contain what was written.
    pub(super) fn damaged<D: Disk>(
        disk: &D,
        name: &str,
        offset: u64,
        what: impl Into<String>,
    ) -> Self {
        Self::Damaged {
            path: disk.path_of(name),
            offset,
            what: what.into(),
            directory: disk.path_of(""),
        }
    }
}

impl From<Vanished> for StorageError {
    fn from(Vanished { path, cause }: Vanished) -> Self {
        Self::Io {
            operation: "find",
            path: path.display().to_string(),
            error: cause,
        }
    }
}

/// Explains why a file of `owner` cannot be used by `user`, and how to give it to them.
fn access_advice(owner: &str, user: &str) -> String {
    if owner == user {
        "its permissions do not allow it (to fix this: chmod -R u+rwX".to_owned()
    } else {
        format!("it belongs to {owner}, not to {user} (to fix this: chown -R {user}")
    }
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        let why = error.to_string();
        match error {
            StorageError::Damaged { .. }
            | StorageError::Newer { .. }
            | StorageError::NotADirectory { .. }
            | StorageError::NotOurs { .. }
            | StorageError::CannotCreate { .. }
            | StorageError::Foreign { .. } => Self::Directory(why),
            // Allow a restart, because the other process may end, and a disk may become available.
            StorageError::Io { .. }
            | StorageError::Full { .. }
            | StorageError::InUse { .. }
            | StorageError::Impossible { .. }
            | StorageError::Failed { .. } => Self::Other(why),
        }
    }
}
