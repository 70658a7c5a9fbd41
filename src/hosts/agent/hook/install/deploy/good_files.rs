//! Keeps the files that a rollback restores.

use std::fs::File;
use std::sync::Arc;

use super::{ApplyError, in_thread};
use crate::hook::plan::state::StatePlan;
use crate::hook::record::good::FileSet;

/// The files to roll back to, and the disk space reserved for them.
#[derive(Default)]
pub(crate) struct GoodFiles {
    /// The last successfully applied files, if they have yet to be saved to disk for a future
    /// rollback.
    pub(crate) unsaved: Option<FileSet>,
    /// The files that last succeeded on all hosts. Set once a rollback chooses to restore them. If
    /// `None`, the rollback restores the files that last succeeded on this host.
    pub(crate) proven: Option<FileSet>,
    /// The digest of the facts in `proven`, if those files were rendered again.
    pub(crate) rendered_with: Option<String>,
    /// Open handles to the replaced files, which keep their disk space allocated. A rollback closes
    /// the handles first, so that it has room even on a full disk.
    pub(crate) replaced: Vec<File>,
}

impl GoodFiles {
    /// Saves the last successfully applied files to disk for a future rollback, unless they are
    /// already saved.
    pub(crate) async fn save(&mut self, plan: &Arc<StatePlan>) -> Result<(), ApplyError> {
        if let Some(files) = self.unsaved.clone() {
            let plan = Arc::clone(plan);
            in_thread(move || files.save(&plan)).await?;
            self.unsaved = None;
        }
        Ok(())
    }

    /// Returns the in-memory copy of the files to roll back to, if any. It takes precedence over
    /// the copy on disk.
    pub(super) fn find_in_memory(&self) -> Option<FileSet> {
        self.proven.as_ref().or(self.unsaved.as_ref()).cloned()
    }
}
