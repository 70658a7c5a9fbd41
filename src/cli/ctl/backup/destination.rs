//! The destination of `snapshot save`, which gets a backup only after that has been verified.

use std::io::{self, Cursor, IsTerminal, Write};
use std::path::Path;

use oxetcd_lifecycle::backup::Input;
use oxetcd_system::host::atomic_file::{AtomicFile, PRIVATE};

use crate::dash::is_dash;
use crate::output_file::refuse_credential;

/// A backup that is being downloaded.
pub(crate) enum Destination {
    File(AtomicFile),
    /// The bytes for stdout. They wait in memory, so that the backup needs no disk space, and a slow reader cannot make
    /// the download time out.
    Stdout(Vec<u8>),
}

impl Destination {
    /// Prepares to write to `path`, or to stdout if that is `-`.
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        if !is_dash(path) {
            refuse_credential(path)?;
            return AtomicFile::create(path, PRIVATE).map(Self::File);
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
            Self::File(next) => next.file().write_all(piece),
            Self::Stdout(bytes) => bytes.write_all(piece),
        }
    }

    /// Returns a reader for what was appended. Seek before reading from it.
    pub(crate) fn content(&self) -> Box<dyn Input + '_> {
        match self {
            Self::File(next) => Box::new(next.file()),
            Self::Stdout(bytes) => Box::new(Cursor::new(bytes)),
        }
    }

    /// Delivers the backup. Unlike for other output, a closed pipe is an error, because the backup is then lost.
    pub(crate) fn commit(self) -> io::Result<()> {
        match self {
            Self::File(next) => next.commit().map(drop),
            Self::Stdout(bytes) => {
                let mut stdout = io::stdout().lock();
                stdout.write_all(&bytes)?;
                stdout.flush()
            }
        }
    }
}
