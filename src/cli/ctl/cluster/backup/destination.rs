//! The destination of `snapshot save`, which gets a backup only after that has been verified.

use std::fs::{File, Permissions};
use std::io::{self, Cursor, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use oxetcd_lifecycle::backup::Input;
use oxetcd_system::host::atomic_file::{AtomicFile, PRIVATE};

use super::overwrite;
use crate::frame::dash::is_dash;
use crate::frame::output_file::refuse_credential;

/// A backup that is being downloaded.
pub(crate) enum Destination {
    File(AtomicFile, PathBuf),
    /// The bytes for stdout. They wait in memory, so that the backup needs no disk space, and a slow reader cannot make
    /// the download time out.
    Stdout(Vec<u8>),
}

impl Destination {
    /// Prepares to write to `path`, or to stdout if that is `-`.
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        if !is_dash(path) {
            refuse_credential(path)?;
            return AtomicFile::create(path, PRIVATE).map(|next| Self::File(next, path.to_owned()));
        }
        if io::stdout().is_terminal() {
            return Err(io::Error::other(
                "it is a terminal, and a backup is binary; redirect it, or name a file",
            ));
        }
        Ok(Self::Stdout(Vec::new()))
    }

    pub(crate) fn append(&mut self, piece: &[u8]) -> io::Result<()> {
        match self {
            Self::File(next, _) => next.file().write_all(piece),
            Self::Stdout(bytes) => bytes.write_all(piece),
        }
    }

    /// Returns a reader for what was appended. Seek before reading from it.
    pub(crate) fn content(&self) -> Box<dyn Input + '_> {
        match self {
            Self::File(next, _) => Box::new(next.file()),
            Self::Stdout(bytes) => Box::new(Cursor::new(bytes)),
        }
    }

    /// Delivers the backup. Unlike for other output, a closed pipe is an error, because the backup is then lost.
    pub(crate) fn commit(self) -> io::Result<()> {
        match self {
            Self::File(next, path) => {
                overwrite::check_backup(&path, next.file())?;
                next.commit().map(drop)
            }
            Self::Stdout(bytes) => {
                let mut stdout = io::stdout().lock();
                make_private(&stdout);
                stdout.write_all(&bytes)?;
                stdout.flush()
            }
        }
    }
}

/// Gives `output` mode 0600 if it is a regular file, because a shell creates the target of `>` for all to read.
pub(super) fn make_private(output: impl AsFd) {
    if let Ok(file) = output.as_fd().try_clone_to_owned().map(File::from)
        && file.metadata().is_ok_and(|found| found.is_file())
    {
        // This fails for the file of another user, who decides its mode, and on a file system without modes.
        let _ = file.set_permissions(Permissions::from_mode(0o600));
    }
}
