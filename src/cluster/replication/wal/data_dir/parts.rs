//! The parts of a data directory that must stay while its member runs.

use crate::wal::disk::presence::{Presence, Vanished};
use crate::wal::identity::{MEMBER_FILE, MEMBER_FILE_COPY};
use crate::wal::snapshot;

impl Presence {
    /// Checks the log, and that the directory still has the other parts that a start needs.
    ///
    /// # Errors
    ///
    /// [`Vanished`]: one of them is missing.
    pub(crate) fn check_directory(&self) -> Result<(), Vanished> {
        self.check()?;
        self.find(snapshot::FOLDER)?;
        (self.find(MEMBER_FILE_COPY)).or_else(|_| self.find(MEMBER_FILE))
    }
}
