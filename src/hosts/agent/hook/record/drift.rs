//! Detects drift: changes that other programs make to rendered files.
//!
//! The state file stores the digest of each file as the hook last wrote it, so drift is also
//! detected after a restart.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use oxetcd_fleet::report::Drift;
use oxetcd_hookfile::wanted::{Content, Rendered};

use super::backup::{self, is_in_memory};
use super::state_file::{Deviation, ForeignChange, RenderRecord};
use crate::hook::output::{self, Signature, WriteError};
use crate::hook::plan::state::{FilePlan, StatePlan};

/// The state used to detect that another program has edited or removed a hook's output files, or
/// changed their mode or owner.
#[derive(Default)]
pub(crate) struct DriftDetector {
    signature: Signature,
    /// The digest that each output file was expected to have at the last inspection.
    written: BTreeMap<PathBuf, String>,
    /// The output files that have existed at some point since the hook started. The value is true
    /// once the file has had its configured `mode` and `owner`. From then on, a wrong mode or owner
    /// is reported as drift.
    seen: BTreeMap<PathBuf, bool>,
    /// Whether a call of [`correct_attributes`] is due, to restore the files' mode and owner. Set
    /// when `inspect` finds a file that another program has changed.
    pub(crate) needs_correction: bool,
    /// Whether a reboot has removed a file since the last turn. That is no drift, because the service
    /// has started without the file.
    pub(crate) has_reboot_loss: bool,
}

impl DriftDetector {
    /// Returns whether the last result of `inspect` is outdated. It is outdated if the output
    /// files' metadata has changed, or if `record` now expects different file contents.
    pub(crate) fn is_outdated(&self, plan: &StatePlan, record: &RenderRecord) -> bool {
        self.written != record.files || self.signature != plan.signature_of_files()
    }

    /// Notes that a turn has put all files in place, so that no reboot explains a missing one.
    pub(crate) fn end_turn(&mut self, record: &RenderRecord) {
        self.has_reboot_loss = false;
        self.signature.clear();
        for dest in record.files.keys() {
            self.seen.entry(dest.clone()).or_default();
        }
    }

    /// Reads the output files, and returns the last external change to each. `now` is the Unix time in seconds.
    pub(crate) fn inspect(
        &mut self,
        plan: &StatePlan,
        record: &RenderRecord,
        now: u64,
    ) -> BTreeMap<PathBuf, ForeignChange> {
        // After the hook has rewritten a file, do not report its mode or owner as drift until both
        // have matched the hook's settings again. The hook itself might have restored an older mode
        // in a rollback.
        for (dest, had_attributes) in &mut self.seen {
            *had_attributes &= self.written.get(dest) == record.files.get(dest);
        }

        self.signature = plan.signature_of_files();
        self.written.clone_from(&record.files);

        // No reboot explains the loss of a path that was already missing when the hook last ran.
        for (dest, change) in &record.drift {
            if change.is_loss_of_turn(plan) {
                self.seen.entry(dest.clone()).or_default();
            }
        }

        let mut changes = BTreeMap::new();
        for file in &list_written(plan, record) {
            let found = record
                .find_written(&file.dest)
                .and_then(|written| self.find_change(file, written, now));
            let known = record.drift.get(&file.dest).cloned();

            if let Some(change) = merge(known, found, plan.leaves_edits()) {
                changes.insert(file.dest.clone(), change);
            }
        }

        self.needs_correction = changes.values().any(|change| !change.is_restored);
        changes
    }

    fn find_change(&mut self, file: &FilePlan, written: &str, now: u64) -> Option<ForeignChange> {
        let (deviation, time) = match file.dest.symlink_metadata() {
            // Use ctime, because `cp -p` and rsync set an old mtime.
            Ok(found) => (
                self.compare(file, &found, written)?,
                found.ctime().try_into().unwrap_or(now),
            ),
            Err(error)
                if error.kind() == ErrorKind::NotFound
                    && written != Content::Absent.to_digest() =>
            {
                if self.is_lost_by_reboot(&file.dest) {
                    self.has_reboot_loss = true;
                    return None;
                }
                (Deviation::Removed, now)
            }
            Err(_) => return None,
        };

        Some(ForeignChange {
            deviation,
            time,
            is_restored: false,
            is_from_turn: Some(false),
            running_units: BTreeMap::new(),
            has_foreign_restart: false,
            has_caused_restart: false,
        })
    }

    fn compare(&mut self, file: &FilePlan, found: &Metadata, written: &str) -> Option<Deviation> {
        let has_attributes = output::has_attributes(found, file.mode, file.owner);
        let had_attributes = self.seen.entry(file.dest.clone()).or_default();
        *had_attributes |= has_attributes;

        let content = output::digest_path(&file.dest, found);
        let is_editable = found.is_file() && Content::is_file_digest(written);
        if content != written && !is_editable {
            return Some(Deviation::Removed);
        }
        if content != written {
            return Some(Deviation::Content(content));
        }

        // Report a wrong mode or owner as drift only if both were correct at an earlier check.
        // Otherwise, someone might have changed the hook's `mode` or `owner` setting rather than
        // the file.
        (*had_attributes && !has_attributes).then_some(Deviation::Attributes)
    }

    /// Returns whether a reboot explains why `dest` is missing: the file is on a tmpfs, and has not
    /// been seen since the hook started.
    fn is_lost_by_reboot(&self, dest: &Path) -> bool {
        !self.seen.contains_key(dest) && dest.ancestors().any(is_in_memory)
    }
}

/// Returns the settings of each path that the hook has written and still names.
pub(super) fn list_written(plan: &StatePlan, record: &RenderRecord) -> Vec<FilePlan> {
    let mut written = Vec::new();
    for (dest, digest) in &record.files {
        let Some(item) = plan.find_item(dest) else {
            continue;
        };
        if is_behind_link(record, dest) {
            continue;
        }

        // The `mode` of a copied tree applies to its files.
        let has_mode = !item.is_tree() || Content::is_file_digest(digest);
        written.push(FilePlan {
            dest: dest.clone(),
            mode: if has_mode { item.mode } else { None },
            ..item.clone()
        });
    }
    written
}

fn is_behind_link(record: &RenderRecord, dest: &Path) -> bool {
    dest.ancestors()
        .skip(1)
        .any(|above| record.files.contains_key(above) && above.is_symlink())
}

/// Returns whether an external edit stays until the template produces different content than the hook
/// last wrote. That is so with `drift: report`, and for an edit that the file's own turn has made.
pub(crate) fn is_left_alone(plan: &StatePlan, record: &RenderRecord, file: &Rendered) -> bool {
    (plan.leaves_edits() || has_edit_of_turn(plan, record, &file.dest))
        && matches!(file.content, Content::File(_))
        && record.find_written(&file.dest) == Some(file.content.to_digest().as_str())
        && !is_behind_link(record, &file.dest)
        && file
            .dest
            .symlink_metadata()
            .is_ok_and(|found| found.is_file())
}

/// Returns whether a site with `drift: report` renders new content for `file`. That takes a turn even if
/// a hand edit has already put the content in place, because the service may not have loaded it.
pub(crate) fn may_commit_edit(plan: &StatePlan, record: &RenderRecord, file: &Rendered) -> bool {
    let written = record.find_written(&file.dest);
    plan.is_service()
        && plan.leaves_edits()
        && matches!(file.content, Content::File(_))
        && written.is_some_and(|digest| digest != file.content.to_digest())
}

/// Returns whether `dest` still has the edit with which its own turn has ended.
pub(super) fn has_edit_of_turn(plan: &StatePlan, record: &RenderRecord, dest: &Path) -> bool {
    let change = record.drift.get(dest);
    change.is_some_and(|change| change.is_left_by_turn(plan) && change.has_content_of(dest))
}

/// Returns whether a path has been missing since the end of its own turn.
pub(crate) fn has_loss_of_turn(plan: &StatePlan, record: &RenderRecord) -> bool {
    let mut changes = record.drift.values();
    changes.any(|change| change.is_loss_of_turn(plan))
}

impl ForeignChange {
    /// Returns whether a turn of a site's service has left the path different from the rendered one.
    fn is_left_by_turn(&self, plan: &StatePlan) -> bool {
        // Assume so if the state file does not say, so that an upgrade restarts nothing.
        let is_from_turn = self.is_from_turn.unwrap_or(true);
        is_from_turn && !self.is_restored && plan.is_service()
    }

    fn is_loss_of_turn(&self, plan: &StatePlan) -> bool {
        self.is_left_by_turn(plan) && self.deviation == Deviation::Removed
    }

    /// Returns whether `drift: report` keeps this change.
    pub(crate) fn is_only_reported(&self, plan: &StatePlan) -> bool {
        plan.leaves_edits() && matches!(self.deviation, Deviation::Content(_))
    }

    /// Returns whether the file at `path` has the edited content.
    fn has_content_of(&self, path: &Path) -> bool {
        path.symlink_metadata().is_ok_and(|found| {
            self.deviation == Deviation::Content(output::digest_path(path, &found))
        })
    }

    /// Returns the saved copy of what the other program has put at `dest`, if there is one.
    fn find_copy(&self, plan: &StatePlan, dest: &Path) -> Option<PathBuf> {
        match self.deviation {
            Deviation::Content(_) => {
                backup::locate(plan, dest).filter(|copy| self.has_content_of(copy))
            }
            Deviation::Removed => backup::locate_removed(plan, dest).filter(|copy| {
                let saved_at = copy.symlink_metadata().map(|found| found.ctime());
                saved_at.is_ok_and(|time| time.unsigned_abs() >= self.time)
            }),
            Deviation::Attributes => None,
        }
    }
}

/// Backs up the edited files, which restoring the last good files would overwrite without a copy.
pub(crate) fn save_edits(plan: &StatePlan, record: &RenderRecord) -> Result<(), WriteError> {
    for (dest, change) in &record.drift {
        let failed = |error| WriteError::new(dest, error);
        if change.has_content_of(dest)
            && let Some(edited) = output::open(dest).map_err(failed)?
        {
            backup::save(plan, dest, &edited).map_err(failed)?;
        }
    }
    Ok(())
}

/// Lists the recorded changes that other programs made to the rendered files, for the hook's
/// status.
pub(crate) fn list_drift(plan: &StatePlan, record: &RenderRecord) -> Vec<Drift> {
    let changes = record.drift.iter().map(|(dest, change)| Drift {
        path: dest.display().to_string(),
        time: change.time,
        is_restored: change.is_restored,
        is_from_turn: change.is_left_by_turn(plan),
        awaits_restart: !change.running_units.is_empty(),
        has_foreign_restart: change.has_foreign_restart,
        has_caused_restart: change.has_caused_restart,
        copy: change
            .find_copy(plan, dest)
            .map(|copy| copy.display().to_string()),
    });
    changes.collect()
}

/// Returns the updated record of an external edit to one of the hook's files. `known` is the edit
/// recorded so far, and `found` is the edit now seen on disk. `leaves_edits` is true if the hook
/// only reports edited content instead of restoring it (`drift: report`).
fn merge(
    known: Option<ForeignChange>,
    found: Option<ForeignChange>,
    leaves_edits: bool,
) -> Option<ForeignChange> {
    let Some(known) = known else {
        return found;
    };

    match found {
        // The same edit was found again, so keep the existing record and its time. `found.time` is
        // the file's ctime, which may have advanced since the edit, for example through a `chmod`.
        Some(found) if found.deviation == known.deviation && !known.is_restored => Some(known),
        Some(found) => Some(found),
        // The edit is gone. With `drift: report` the hook does not restore edited content, so
        // forget the edit instead of recording it as restored.
        None if leaves_edits && matches!(known.deviation, Deviation::Content(_)) => None,
        // The edit is gone, normally because the hook has restored the file.
        None => Some(ForeignChange {
            is_restored: true,
            ..known
        }),
    }
}
