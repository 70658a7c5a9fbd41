//! Reads and writes the JSON state file, in which a state hook records what it last applied.
//!
//! Format 1 has no version field. Format 2 adds `format` and `progress`, and is only written by a
//! hook with `verify`, rollback or `rollout`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use oxetcd_fleet::history::HistoryEntry;
use oxetcd_fleet::rollout::Phase;
use oxetcd_hookfile::schema::directory::check_private_file;
use oxetcd_hookfile::schema::file::{Hook, KeySource};
use oxetcd_hookfile::wanted::Content;
use oxetcd_rollout::host::Progress;
use oxetcd_rollout::host::evidence::HookEvidence;
use oxetcd_rollout::host::preparation::Preparation;
use oxetcd_rollout::host::release::Ledger;
use oxetcd_system::host::atomic_file;

use super::error::StateError;
use super::lock_file::Lock;
use super::site::SiteRecord;
use crate::hook::plan::state::RETRY;
use crate::hook::status;
use crate::saved_file;
use crate::services::LocalService;

/// The newest version of the state file's format.
pub(super) const FORMAT: u32 = 2;

/// The content of a hook's state file: what it last applied, and the progress of any unfinished change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, expecting = "struct Record")]
pub(crate) struct RenderRecord {
    /// The version of the file format; `None` for version 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) format: Option<u32>,
    /// The watched key. A v3 key has the prefix `v3:`.
    pub(crate) key: String,
    /// The ID of the cluster from which the keys were last applied, or `None` if no member reported
    /// an ID.
    pub(crate) cluster: Option<String>,
    /// The store index of the keys that were last applied.
    pub(crate) index: u64,
    /// The digest of the keys that were last applied.
    pub(crate) tree: String,
    /// The digest of each file that the hook has written, by path. The digest is an empty string
    /// while the file is being replaced.
    pub(crate) files: BTreeMap<PathBuf, String>,
    #[serde(skip_serializing_if = "FileWrites::is_empty")]
    pub(crate) writes: FileWrites,
    /// The release and the facts of the last good files. Only a hook that rolls back or takes turns records it.
    #[serde(flatten)]
    pub(crate) ledger: Ledger,
    /// The texts of the local templates among those inputs, by destination.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) templates: BTreeMap<PathBuf, String>,
    /// The digest of the facts that were last installed, which are in `NAME.facts`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) facts: String,
    /// The state of the permanent keys of a change that was open at the upgrade from 0.9.0, and the
    /// state by which its rollout knows that change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) earlier_state: Option<[String; 2]>,
    /// Whether files were replaced and the command has not succeeded since.
    pub(crate) is_command_pending: bool,
    /// The digest that each file had before the pending change. A file is backed up only if it
    /// still has this digest, so that a retry cannot overwrite the good backup with unverified
    /// content.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) working: BTreeMap<PathBuf, String>,
    /// Whether the hook was known to have read permission for all its watched keys when it last
    /// applied them.
    pub(crate) was_whole: bool,
    /// The progress of the current change. Only a hook with `verify`, rollback or `rollout` records
    /// it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) progress: Option<Progress>,
    /// The services that the host announced before the pending change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) services: Vec<LocalService>,
    /// The keys that the pending change has withdrawn.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) withdrawn: BTreeSet<String>,
    /// A digest of the files and settings of a change that was interrupted after the hook's command
    /// had succeeded. It lets the change resume without running the command again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) holding: Option<String>,
    /// The last external change to each output file.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) drift: BTreeMap<PathBuf, ForeignChange>,
    /// The settings that have passed on this host.
    #[serde(flatten)]
    pub(crate) evidence: HookEvidence,
    #[serde(skip_serializing_if = "Preparation::is_empty")]
    pub(crate) preparation: Preparation,
    /// Whether `prepare` or an installer has begun, and its writes have not been synced. An unseen
    /// write error may then be that command's own.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_unsynced_command: bool,
    /// The hook definition that last succeeded, if the hook is defined in a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hook: Option<KeySource>,
    /// The text of the hook file that last succeeded, if the hook is a local one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hook_file: Option<String>,
    #[serde(skip_serializing_if = "SiteRecord::is_empty")]
    pub(crate) site: SiteRecord,
    /// Whether the hook had succeeded with a different `key` setting before this record was reset.
    /// If so, the next run does not count as the hook's first.
    #[serde(skip)]
    pub(crate) had_other_key: bool,
}

/// The occasion on which a file was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileWrite {
    /// The index of the keys that the hook had applied before.
    pub after: u64,
    /// The index of the keys from which the file was rendered.
    pub index: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FileWrites {
    /// The last write of each file in a change that has passed.
    pub(super) passed: BTreeMap<PathBuf, FileWrite>,
    /// The writes since then, which a rollback takes back.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) pending: BTreeMap<PathBuf, FileWrite>,
}

impl FileWrites {
    pub(crate) fn is_empty(&self) -> bool {
        self.passed.is_empty() && self.pending.is_empty()
    }

    pub(crate) fn roll_back(&mut self) {
        self.pending.clear();
    }

    /// Forgets the write of a file that has since been written without a change, as for a balancer's backends.
    pub(crate) fn forget(&mut self, dest: &Path) {
        self.passed.remove(dest);
        self.pending.remove(dest);
    }
}

/// A change that another program has made to one of the hook's output files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ForeignChange {
    pub(crate) deviation: Deviation,
    /// The Unix time of the change, in seconds.
    pub(crate) time: u64,
    pub(crate) is_restored: bool,
    /// Whether the path already differed at the end of its own turn. A stored record may lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) is_from_turn: Option<bool>,
    /// The units of a site's service that have kept running since the path was restored, and so may
    /// still use the edit. Each has the monotonic time of its start.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) running_units: BTreeMap<String, u64>,
    /// Whether one of those units has restarted since the last turn.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_foreign_restart: bool,
    /// Whether a turn has restarted the service only in order to repair drift.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_caused_restart: bool,
}

/// A kind of external change to a file that the hook has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Deviation {
    /// The file was edited, and now has this digest.
    Content(String),
    /// The path is missing, of another kind, or a link to another target.
    Removed,
    /// The file's mode or owner differs from the template's `mode` or `owner` setting.
    Attributes,
}

#[derive(Debug, thiserror::Error)]
pub enum RetryError {
    #[error("cannot use {0}: {1} (is it a hook that has run on this host?)")]
    File(PathBuf, io::Error),
    #[error("the hook {0} has no failed change to retry; see etcdctl hook status")]
    NotFailing(String),
    #[error(
        "the hook {0} has not rolled back; see etcdctl hook status, or for a halt, etcdctl rollout status"
    )]
    NotRolledBack(String),
    #[error(
        "the hook {0} takes turns, so its state is halted for all hosts; for its `undo` or `rollout resume` command, see etcdctl rollout status"
    )]
    Halted(String),
}

impl RenderRecord {
    /// Reads a state file without locking it. Returns an empty record if the file is missing or
    /// damaged, or has an unsafe owner or mode.
    pub(crate) fn peek(path: &Path) -> Self {
        if check_private_file(path).is_err() {
            return Self::default();
        }
        saved_file::peek(path).unwrap_or_default()
    }

    /// Returns the digest of a file as the hook last wrote it, if that is known.
    pub(crate) fn find_written(&self, dest: &Path) -> Option<&str> {
        let digest = self.files.get(dest).map(String::as_str);
        digest.filter(|digest| !digest.is_empty())
    }

    /// Returns whether the hook has put something at `dest`, and has not removed it again.
    pub(crate) fn has_written(&self, dest: &Path) -> bool {
        self.files
            .get(dest)
            .is_some_and(|digest| *digest != Content::Absent.to_digest())
    }

    /// Forgets the recorded digests of the files that are about to be replaced. `next` holds the
    /// new digests.
    ///
    /// A file that differs from its recorded digest counts as edited by another program. If the old
    /// digests survived a crash during the replacement, the hook would mistake its own new files
    /// for such edits.
    pub(crate) fn forget_replaced(&mut self, next: &BTreeMap<PathBuf, String>) {
        for (dest, digest) in &mut self.files {
            if next.get(dest).is_some_and(|next| next != digest) {
                digest.clear();
            }
        }
    }

    /// Returns the definition that last succeeded, if the hook is defined in a key.
    pub(crate) fn parse_hook(&self) -> Option<Hook> {
        self.hook.as_ref()?.parse().ok()
    }

    pub(crate) fn has_never_passed(&self) -> bool {
        self.index == 0 && !self.was_whole
    }

    /// Clears the pending command and its related state, once a change or a rollback has finished.
    pub(crate) fn end_command(&mut self) {
        self.is_command_pending = false;
        self.holding = None;
        self.working.clear();
        self.site.changed_paths.clear();
        self.site.running_units.clear();
        self.site.created_units.clear();
        self.site.needs_only_reload = false;
        self.site.has_failed_undo = false;
        self.forget_services();
    }

    pub(crate) fn forget_services(&mut self) {
        self.services.clear();
        self.withdrawn.clear();
    }

    /// Returns the index up to which the hook has passed with `changes`, which are newest first.
    pub(crate) fn find_passed_index(&self, changes: &[HistoryEntry]) -> u64 {
        let index = self.index;
        let next = changes.iter().rfind(|change| change.index > index);
        let (Some(next), Some(passed)) = (next, &self.hook) else {
            return index;
        };

        // A v2 change spans several indices, and the hook may have recorded one of the earlier ones.
        let mut written = next.keys.iter().filter_map(|diff| diff.after.as_deref());
        if written.any(|text| text == passed.text.as_bytes()) {
            next.index
        } else {
            index
        }
    }

    /// Returns whether the last change has failed after it had replaced files.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_rolled_back() || matches!(self.progress, Some(Progress::Failed { .. }))
    }

    pub(crate) fn has_rolled_back(&self) -> bool {
        matches!(
            self.progress,
            Some(Progress::Undone {
                phase: Phase::RolledBack,
                ..
            })
        )
    }
}

/// Asks the named hook to retry the changes that have failed or that it has rolled back, by creating a
/// marker file in its state directory.
pub fn request_retry(directory: &Path, name: &str) -> Result<(), RetryError> {
    let status = status::read(&directory.join(format!("{name}{}", status::EXTENSION)));
    if status.is_none_or(|status| status.failing_keys == 0 || status.stopped) {
        check_rolled_back(directory, name)?;
    }

    let path = directory.join(format!("{name}.{RETRY}"));
    let written = replace_file(&path, "");
    written
        .map(drop)
        .map_err(|error| RetryError::File(path, error))
}

fn check_rolled_back(directory: &Path, name: &str) -> Result<(), RetryError> {
    let path = directory.join(format!("{name}.rendered"));
    if !path.exists() && path.with_extension("state").exists() {
        return Err(RetryError::NotFailing(name.to_owned()));
    }

    let bytes = std::fs::read(&path).map_err(|error| RetryError::File(path.clone(), error))?;
    let record: RenderRecord = serde_json::from_slice(&bytes).unwrap_or_default();

    if !record.has_rolled_back() {
        return Err(RetryError::NotRolledBack(name.to_owned()));
    }
    // Refuse a local retry if the hook takes turns, which a nonempty `view.state` indicates. The
    // failure has halted all hosts, so the operator must run `etcdctl rollout resume` instead.
    if matches!(&record.progress, Some(Progress::Undone { view, .. }) if !view.state.is_empty()) {
        return Err(RetryError::Halted(name.to_owned()));
    }
    Ok(())
}

/// A hook's state file, which records what the hook last applied. This value holds the file's lock.
pub(crate) struct RecordFile {
    path: PathBuf,
    _lock: Lock,
}

impl RecordFile {
    /// Locks and reads the hook's state file, which records what the hook last applied.
    ///
    /// Starts a fresh record if the file is damaged or the hook's `key` has changed. The hook then
    /// detects changes by comparing its rendered files with those on disk.
    ///
    /// As an exception, a record with the definition that last passed is kept if the new `key` is
    /// in the same keyspace.
    ///
    /// # Errors
    ///
    /// [`StateError::Lock`] if the lock file cannot be opened, [`StateError::InUse`] if another
    /// process has the lock, [`StateError::Later`] if a later release has written the file.
    pub(crate) fn open(path: &Path, key: &str) -> Result<(Self, RenderRecord), StateError> {
        let lock = Lock::take(path)?;
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let json: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        if json["format"].as_u64() > Some(FORMAT.into()) {
            return Err(StateError::Later(path.to_owned()));
        }
        let mut record: RenderRecord = serde_json::from_value(json).unwrap_or_default();

        // Keep the record even after an edit of the `key` setting, because a rollback needs the old
        // definition. A switch between v2 and v3 still resets the record.
        let has_definition = record.hook.is_some() || record.hook_file.is_some();
        if has_definition && have_same_api(&record.key, key) {
            record.key = key.to_owned();
        }
        // Reset the record if it still belongs to a different key, but remember whether the hook's
        // command has yet to run.
        if record.key != key {
            record = RenderRecord {
                had_other_key: !record.has_never_passed(),
                services: record.services,
                withdrawn: record.withdrawn,
                preparation: record.preparation,
                site: record.site,
                format: record.format,
                key: String::from(key),
                is_command_pending: record.is_command_pending,
                working: record.working,
                evidence: HookEvidence {
                    limits: record.evidence.limits,
                    ..HookEvidence::default()
                },
                progress: if record.is_command_pending {
                    record.progress
                } else {
                    None
                },
                ..RenderRecord::default()
            };
        }

        let file = Self {
            path: path.to_owned(),
            _lock: lock,
        };
        Ok((file, record))
    }

    /// Replaces the state file, and blocks until it is synced.
    ///
    /// # Errors
    ///
    /// The system's error if the new file cannot be written, synced or renamed.
    pub(crate) fn save(&self, record: &RenderRecord) -> io::Result<()> {
        let mut text = serde_json::to_string(record)?;
        text.push('\n');

        let ends_change = !record.is_command_pending
            && matches!(
                record.progress,
                Some(Progress::Settled | Progress::Undone { .. })
            );
        match replace_file(&self.path, &text) {
            // The disk is too full for an atomic replacement, which needs a second file. Overwrite
            // the state file in place, because the host cannot end its rollout turn until the file
            // is saved. A torn write is tolerable, because a damaged state file is treated as
            // missing.
            Err(error) if ends_change && atomic_file::is_full(&error) => {
                atomic_file::overwrite_json(&self.path, &text)
                    .map_err(|_| error)?
                    .sync_data()
            }
            saved => saved.map(drop),
        }
    }
}

/// Returns whether two values of [`RenderRecord::key`] are in the same keyspace.
pub(super) fn have_same_api(one: &str, other: &str) -> bool {
    one.starts_with("v3:") == other.starts_with("v3:")
}

/// Lists the hooks of this host, as each has last passed. `state` is the state file of any hook.
pub(crate) fn list_passed_hooks(state: &Path) -> Vec<Hook> {
    let records = saved_file::list_alike(state).map(|path| RenderRecord::peek(&path));
    records.filter_map(|record| record.parse_hook()).collect()
}

/// Atomically replaces `path` with a file that contains `text`, and that only its owner may access.
/// Blocks until the file is synced.
///
/// # Errors
///
/// Fails if the new file cannot be written, synced or renamed, which leaves the old file in place.
/// Also fails if the directory cannot be synced after the rename.
pub(crate) fn replace_file(path: &Path, text: &str) -> io::Result<File> {
    atomic_file::write(path, text.as_bytes(), atomic_file::PRIVATE)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Removes the digest of `verify`, whose place the saved hook file has taken.
    fn drop_verified(text: &str) -> String {
        match text.split_once("\"verified\":") {
            Some((before, rest)) => [before, rest.split_once(',').expect("a field").1].concat(),
            None => text.to_owned(),
        }
    }

    #[test]
    fn both_formats_are_written_as_they_are_read_and_a_later_one_is_refused() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("app.rendered");
        let first = include_str!("../../../../../tests/data/hook-state/format-1.rendered");
        let second = include_str!("../../../../../tests/data/hook-state/format-2.rendered");
        let services = include_str!("../../../../../tests/data/hook-state/services.rendered");
        let drift = include_str!("../../../../../tests/data/hook-state/drift.rendered");
        let spared = include_str!("../../../../../tests/data/hook-state/spared.rendered");
        let limits = include_str!("../../../../../tests/data/hook-state/limits.rendered");
        let prepared = include_str!("../../../../../tests/data/hook-state/prepared.rendered");
        let withdrawn = include_str!("../../../../../tests/data/hook-state/withdrawn.rendered");
        for text in [first, drift, spared, services, prepared, limits, withdrawn]
            .into_iter()
            .chain(second.split_inclusive('\n'))
        {
            std::fs::write(&path, text).expect("written");
            let (file, record) = RecordFile::open(&path, "/app").expect("read");
            assert_eq!(record.has_rolled_back(), text.contains("rolled-back"));
            file.save(&record).expect("saved");
            assert_eq!(
                std::fs::read_to_string(&path).expect("text"),
                drop_verified(text)
            );
        }
        std::fs::write(&path, r#"{"format":3,"key":[]}"#).expect("written");
        assert!(matches!(
            RecordFile::open(&path, "/app"),
            Err(StateError::Later(_))
        ));
    }

    /// Release 0.7.0 wrote the lines: after a change, after a repair of drift, and during a turn.
    #[test]
    fn the_records_of_a_released_site_lose_no_field() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("db.rendered");
        let fixture = include_str!("../../../../../tests/data/hook-state/site-0.7.0.rendered");

        let mut pending = Vec::new();
        for text in fixture.split_inclusive('\n') {
            std::fs::write(&path, text).expect("written");
            let (file, record) =
                RecordFile::open(&path, "/sites/production/services/db").expect("read");
            assert!(record.parse_hook().is_some());
            pending.push(record.is_command_pending);

            file.save(&record).expect("saved");
            assert_eq!(std::fs::read_to_string(&path).expect("text"), text);
        }
        assert_eq!(pending, [false, false, true]);
    }

    #[test]
    fn a_record_is_read_back_for_the_same_key() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("a.rendered");
        let (file, mut record) = RecordFile::open(&path, "/a").expect("a new one");
        assert_eq!(record.index, 0);
        record.index = 7;
        record
            .files
            .insert(PathBuf::from("/x"), String::from("digest"));
        file.save(&record).expect("saved");
        assert!(matches!(
            RecordFile::open(&path, "/a"),
            Err(StateError::InUse(_))
        ));
        drop(file);
        assert_eq!(RecordFile::open(&path, "/a").expect("read").1, record);
        assert_eq!(RecordFile::open(&path, "/b").expect("read").1.index, 0);
        std::fs::write(&path, "{").expect("written");
        assert_eq!(RecordFile::open(&path, "/a").expect("read").1.index, 0);
    }
}
