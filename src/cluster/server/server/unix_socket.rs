//! The unix sockets for clients on this host: that of `-unix-socket`, and those of etcd's client URLs.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use nix::unistd::{Group, chown};
use tracing::warn;

use oxetcd_system::config::{SocketUrl, UnixSocket};
use oxetcd_system::host::Failure;

#[derive(Debug, thiserror::Error)]
pub(super) enum SocketError {
    #[error("another process listens on {0} (is another etcd running?)")]
    InUse(PathBuf),
    #[error("{0} exists and is not a socket")]
    NotASocket(PathBuf),
    #[error("group {0} does not exist")]
    UnknownGroup(String),
    #[error(
        "cannot give the socket to the group {0}: {1}; etcd must be in that group. For etcd.service, run \
         systemctl edit etcd and add the lines [Service], SupplementaryGroups={0}, PrivateUsers=no and \
         SystemCallFilter=@chown"
    )]
    Group(String, nix::Error),
    #[error("cannot listen on {0}: {1}")]
    System(PathBuf, io::Error),
}

impl From<SocketError> for Failure {
    fn from(error: SocketError) -> Self {
        let message = format!("-unix-socket: {error}");
        if matches!(error, SocketError::UnknownGroup(_) | SocketError::Group(..)) {
            Self::Options(message)
        } else {
            Self::Other(message)
        }
    }
}

/// Opens the socket, if there is to be one. A unit's sandbox may hide the default socket, which only causes a warning.
///
/// # Errors
///
/// The errors of [`open`].
pub(super) fn open_configured(
    options: Option<&UnixSocket>,
) -> Result<Option<UnixListener>, SocketError> {
    let Some(options) = options else {
        return Ok(None);
    };
    match open(options) {
        Err(error) if options.is_default => {
            warn!("hooks and backups of this host need the unix socket: {error}");
            Ok(None)
        }
        opened => opened.map(Some),
    }
}

/// Opens the socket of a client URL. As in etcd, its mode follows from the umask.
///
/// # Errors
///
/// [`Failure::Other`]: the path is in use, or a system call fails.
pub(super) fn open_url(url: &SocketUrl) -> Result<UnixListener, Failure> {
    let open = || -> Result<UnixListener, SocketError> {
        let system = |error| SocketError::System(url.path.clone(), error);
        remove_abandoned(&url.path)?;
        let listener = UnixListener::bind(&url.path).map_err(system)?;
        listener.set_nonblocking(true).map_err(system)?;
        Ok(listener)
    };
    open().map_err(|error| Failure::Other(format!("-listen-client-urls: {error}")))
}

/// Opens the socket with the configured mode and group, replacing a stale socket file if there is
/// one.
///
/// # Errors
///
/// [`SocketError`]: the path is in use, the group cannot be set, or a system call fails.
fn open(options: &UnixSocket) -> Result<UnixListener, SocketError> {
    let path = &options.path;
    let system = |error| SocketError::System(path.clone(), error);
    remove_abandoned(path)?;

    let group = match &options.group {
        None => None,
        Some(name) => {
            let group = Group::from_name(name).map_err(|error| system(error.into()))?;
            Some(group.ok_or_else(|| SocketError::UnknownGroup(name.clone()))?)
        }
    };

    let listener = UnixListener::bind(path).map_err(system)?;
    let created_with = fs::metadata(path).map_err(system)?.gid();
    if let Some(group) = group.filter(|group| group.gid.as_raw() != created_with) {
        chown(path, None, Some(group.gid))
            .map_err(|error| SocketError::Group(group.name, error))?;
    }

    let mode = Permissions::from_mode(options.mode);
    fs::set_permissions(path, mode).map_err(system)?;
    listener.set_nonblocking(true).map_err(system)?;
    Ok(listener)
}

/// Removes a stale socket file. Fails if a process still listens on it.
fn remove_abandoned(path: &Path) -> Result<(), SocketError> {
    let found = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found.map_err(|error| SocketError::System(path.to_owned(), error))?,
    };
    if !found.file_type().is_socket() {
        return Err(SocketError::NotASocket(path.to_owned()));
    }

    match UnixStream::connect(path) {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
        _ => return Err(SocketError::InUse(path.to_owned())),
    }
    fs::remove_file(path).map_err(|error| SocketError::System(path.to_owned(), error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_is_replaced_only_if_nobody_listens() {
        let directory = tempfile::tempdir().expect("a directory");
        let options = |name: &str| UnixSocket {
            path: directory.path().join(name),
            mode: 0o640,
            group: None,
            is_default: false,
        };
        let first = open(&options("socket")).expect("opened");
        let mode = fs::metadata(directory.path().join("socket")).expect("it exists");
        assert_eq!(mode.permissions().mode() & 0o777, 0o640);
        assert!(matches!(
            open(&options("socket")),
            Err(SocketError::InUse(_))
        ));
        drop(first);
        assert!(open(&options("socket")).is_ok());
        fs::write(directory.path().join("file"), "x").expect("written");
        assert!(matches!(
            open(&options("file")),
            Err(SocketError::NotASocket(_))
        ));
    }
}
