//! Stores the last successfully applied files, which a hook that rolls back restores
//! after a failure. They are kept together in the JSON file `NAME.good`, beside the state file.
//!
//! The hook's per-file backups cannot be used for a rollback: they may contain edits by other
//! programs, and are not replaced as a set.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use oxetcd_hookfile::wanted::{Content, Rendered};
use oxetcd_system::host::atomic_file::{self, Attributes, Chown, MODE_BITS, Owner};
use oxetcd_system::host::extended_attributes::ExtendedAttributes;
use oxetcd_template::text::TEXT_BYTES_MAX;

use super::claim::check_tree_path;
use super::drift::has_edit_of_turn;
use super::lineage::{Contents, Lineage};
use super::owned::OwnedPaths;
use super::state_file::RenderRecord;
use super::{backup, volatile};
use crate::hook::output::{self, NEW, WriteError, directory};
use crate::hook::plan::state::{FilePlan, StatePlan};
use crate::saved_file;

/// The version of the `NAME.good` file format. Format 1 has no directories.
const FORMAT: u32 = 2;

/// The name of the whole set on a tmpfs, if the hook has a file on one.
const VOLATILE_NAME: &str = "good";

/// A snapshot of a hook's output files, by path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileSet {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    files: BTreeMap<PathBuf, SavedPath>,
    #[serde(default, skip_serializing_if = "Lineage::is_empty")]
    lineage: Lineage,
    /// The files on a tmpfs whose content this set lacks. On disk, those are all files on a tmpfs. In
    /// memory, they are the files whose copies a reboot has lost, and which must be rendered again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    volatile: BTreeMap<PathBuf, VolatileFile>,
}

/// A file of a [`FileSet`] without its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct VolatileFile {
    digest: String,
    empty: SavedPath,
}

/// The saved state of one output path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum SavedPath {
    Absent,
    Link(PathBuf),
    Directory {
        mode: u32,
        user: u32,
        group: u32,
    },
    File {
        base64: String,
        mode: u32,
        user: u32,
        group: u32,
        /// The extended attributes. A stored set may lack them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        extended: Option<StoredAttributes>,
    },
}

/// The serializable form of [`ExtendedAttributes`], which is saved with the last good files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredAttributes {
    values: BTreeMap<String, Vec<u8>>,
    flags: u32,
}

impl FileSet {
    /// Reads the hook's output files as they currently are on disk.
    pub(crate) fn capture(plan: &StatePlan) -> Result<Self, WriteError> {
        let mut set = Self::default();
        let dests = OwnedPaths::peek(&plan.state).list_managed(plan);
        set.complete(&RenderRecord::default(), &dests)?;
        Ok(set)
    }

    /// Reads the last good files. For a path that has no saved version yet, uses the file that is on disk.
    pub(crate) fn load(plan: &StatePlan, record: &RenderRecord) -> Result<Self, WriteError> {
        Self::load_with(plan, record, BTreeSet::new())
    }

    /// Does the same as [`FileSet::load`], and also covers `dests`, which are not staged yet.
    pub(crate) fn load_with(
        plan: &StatePlan,
        record: &RenderRecord,
        mut dests: BTreeSet<PathBuf>,
    ) -> Result<Self, WriteError> {
        let mut set = Self::read_saved(plan)?.unwrap_or_default();
        dests.extend(OwnedPaths::peek(&plan.state).list_managed(plan));
        set.files.retain(|dest, _| dests.contains(dest));
        set.volatile.retain(|dest, _| dests.contains(dest));
        set.complete(record, &dests)?;

        // The saved `set` can be outdated, if a full disk kept it from being updated. Use the files
        // on disk instead, provided that they are exactly what the hook last applied.
        let mut present = Self::default();
        if !record.is_command_pending
            && !set.is_recorded_in(record)
            && present.complete(record, &dests).is_ok()
            && present.is_recorded_in(record)
        {
            return Ok(present);
        }
        Ok(set)
    }

    /// Returns whether this set is what the hook last applied.
    pub(crate) fn is_recorded_in(&self, record: &RenderRecord) -> bool {
        let is_recorded = |(dest, entry): (_, &SavedPath)| match record.files.get::<PathBuf>(dest) {
            Some(digest) => entry.has(digest),
            None => *entry == SavedPath::Absent && !record.files.is_empty(),
        };
        self.files.iter().all(is_recorded) && self.has_lost_only(&record.files)
    }

    /// Returns whether the set has the content of all its files.
    pub(crate) fn is_complete(&self) -> bool {
        self.volatile.is_empty()
    }

    /// Returns whether each file whose content is lost has its entry in `digests`.
    fn has_lost_only(&self, digests: &BTreeMap<PathBuf, String>) -> bool {
        let mut lost = self.volatile.iter();
        lost.all(|(dest, file)| digests.get(dest) == Some(&file.digest))
    }

    fn read_saved(plan: &StatePlan) -> Result<Option<Self>, WriteError> {
        let path = plan.good_path();
        let remedy = "remove it to take the present files as the last good ones";
        let saved: Option<Self> =
            saved_file::read(&path, remedy).map_err(|error| WriteError::reading(&path, error))?;
        let Some(saved) = saved else {
            return Ok(None);
        };

        let whole = volatile::find(&plan.state, VOLATILE_NAME)
            .and_then(|path| saved_file::peek::<Self>(&path))
            .filter(|whole| whole.to_durable(plan) == saved);
        Ok(Some(whole.unwrap_or(saved)))
    }

    /// Durably saves this set as the last good files. The content of a file on a tmpfs stays on a tmpfs.
    pub(crate) fn save(&self, plan: &StatePlan) -> Result<(), WriteError> {
        let path = plan.good_path();
        let write = || {
            let durable = self.to_durable(plan);
            if !durable.is_complete() {
                saved_file::write(&volatile::reserve(&plan.state, VOLATILE_NAME)?, self)?;
            }

            let bytes = serde_json::to_vec(&durable)?;
            if fs::read(&path).is_ok_and(|found| found == bytes) {
                return Ok(());
            }
            output::fault_point()?;
            atomic_file::write(&path, &bytes, atomic_file::PRIVATE).map(drop)
        };
        write().map_err(|error| WriteError::new(&path, error))
    }

    /// Returns the part of this set that may be written to a disk.
    fn to_durable(&self, plan: &StatePlan) -> Self {
        let mut durable = self.clone();
        let mut is_volatile = BTreeMap::new();

        for (dest, entry) in &self.files {
            let is_volatile = is_volatile
                .entry(dest.parent())
                .or_insert_with(|| backup::locate(plan, dest).is_none());
            if *is_volatile && matches!(entry, SavedPath::File { .. }) {
                let mut empty = entry.clone();
                empty.set_content(&[]);
                let digest = entry.to_digest().unwrap_or_default();

                durable.files.remove(dest);
                durable.lineage = Lineage::default();
                let file = VolatileFile { digest, empty };
                durable.volatile.insert(dest.clone(), file);
            }
        }
        durable
    }

    /// Adds each output file that is not yet in this rollback set, by reading the file from disk.
    fn complete(
        &mut self,
        record: &RenderRecord,
        dests: &BTreeSet<PathBuf>,
    ) -> Result<(), WriteError> {
        let read = |dest: &Path| {
            if directory::is_unreachable(dest, |above| dests.contains(above)) {
                return Ok(SavedPath::Absent);
            }
            SavedPath::read(dest)
        };

        for dest in dests {
            if let Some(good) = self.files.get_mut(dest) {
                // If the file still has its last good content, save its current attributes. A
                // rollback then preserves any `chmod` or `setfacl` that was run since the content
                // was saved.
                if !record.is_command_pending
                    && let Ok(found) = read(dest)
                    && found.has_content_of(good)
                {
                    *good = found;
                }
                continue;
            }

            let entry = read(dest)?;
            if (self.volatile.get(dest)).is_some_and(|lost| !entry.has(&lost.digest)) {
                continue;
            }
            self.volatile.remove(dest);
            self.files.insert(dest.clone(), entry);
        }

        self.format = FORMAT;
        Ok(())
    }

    /// Replaces the rollback copy of `file` with the template's output.
    ///
    /// Call this if another program had edited the file before it was copied, so that a rollback
    /// does not restore that edit.
    pub(crate) fn set_content(&mut self, file: &Rendered) {
        if let Some(lost) = self.volatile.remove(&file.dest) {
            self.files.insert(file.dest.clone(), lost.empty);
        }
        if let Some(entry) = self.files.get_mut(&file.dest) {
            entry.set_content(file.content.as_bytes());
        }
    }

    /// Excludes paths that are no longer the hook's, because their copies would become stale.
    pub(crate) fn forget(&mut self, dests: &BTreeSet<PathBuf>) {
        self.files.retain(|dest, _| !dests.contains(dest));
    }

    /// Gives the set the content of `rendered`, which is its release with other facts.
    ///
    /// Excludes each path within a copied tree that exists in only one of the two. Its key has appeared
    /// or expired since, which a rollback must not reverse.
    pub(crate) fn renew(&mut self, plan: &StatePlan, rendered: &[Rendered]) {
        let wanted = BTreeSet::from_iter(rendered.iter().map(|path| path.dest.as_path()));
        self.files.retain(|dest, good| {
            let is_copy = plan.find_exact_item(dest).is_none() && plan.find_item(dest).is_some();
            let has_existed = *good != SavedPath::Absent;
            !is_copy || has_existed == wanted.contains(dest.as_path())
        });

        for file in rendered {
            self.set_content(file);
        }
        self.volatile.clear();
        self.lineage.keep_proven(None);
    }

    /// Replaces the content of `files` in the saved set, and leaves its other paths as they are.
    pub(crate) fn save_contents(plan: &StatePlan, files: &[Rendered]) -> Result<(), WriteError> {
        let Some(mut set) = Self::read_saved(plan)? else {
            return Ok(());
        };

        for file in files {
            set.set_content(file);
        }
        set.save(plan)
    }

    /// Excludes files from the rollback if another program has edited them, so that the edits are
    /// preserved. Applies to `drift: report`, and to the edits of a turn if no command would make them again.
    pub(crate) fn without_edited(mut self, plan: &StatePlan, record: &RenderRecord) -> Self {
        if !record.is_command_pending {
            self.files
                .retain(|dest, _| !has_edit_of_turn(plan, record, dest));
        }

        if plan.leaves_edits() {
            self.files.retain(|dest, good| {
                // Preserve an edit only if the hook's last write matches the rollback copy. If the
                // hook has written other content since, the rollback must restore the file to undo
                // that write.
                let written = record.find_written(dest);
                let was_written = written.is_some_and(|digest| good.has(digest));
                let is_edited = matches!(good, SavedPath::File { .. })
                    && match SavedPath::read(dest) {
                        Ok(found @ SavedPath::File { .. }) => !found.has_content_of(good),
                        Ok(
                            SavedPath::Absent | SavedPath::Link(_) | SavedPath::Directory { .. },
                        )
                        | Err(_) => false,
                    };
                !(was_written && is_edited)
            });
        }
        self
    }

    /// Excludes the files of a copied tree that another hook now writes. Otherwise each hook would
    /// keep repairing the other's write.
    pub(crate) fn without_taken(mut self, plan: &StatePlan) -> Self {
        self.files
            .retain(|dest, good| good.is_directory() || check_tree_path(plan, dest).is_ok());
        self
    }

    /// Lists the paths that the hook has created since this set was recorded. Skips a file that has
    /// only moved to another directory.
    pub(crate) fn list_added(&self, plan: &StatePlan) -> Vec<PathBuf> {
        let owned = OwnedPaths::peek(&plan.state);
        let mut added: Vec<&PathBuf> = Vec::new();
        let mut earlier_names = BTreeSet::new();

        for (dest, entry) in &self.files {
            if *entry != SavedPath::Absent {
                earlier_names.insert(dest.file_name());
            } else if owned.has_created(dest) {
                added.push(dest);
            }
        }

        added.retain(|&dest| !earlier_names.contains(&dest.file_name()));
        added.into_iter().cloned().collect()
    }

    /// Returns the digest of each path in this set.
    pub(crate) fn to_digests(&self) -> BTreeMap<PathBuf, String> {
        let files = self.files.iter();
        files
            .map(|(dest, entry)| (dest.clone(), entry.to_digest().unwrap_or_default()))
            .collect()
    }

    /// Records that `self` replaces `previous` as the last good files. `state` is the digest of the
    /// keys from which `self` was rendered.
    ///
    /// Takes over the rollback history of `previous`, so that a rollback can still restore the
    /// version that last succeeded on all hosts.
    pub(crate) fn follow(&mut self, previous: Self, state: &str) {
        let replaced = previous.to_contents();
        self.lineage = previous.lineage;
        if replaced != self.to_contents() {
            self.lineage.replace_files(replaced);
        }
        self.lineage.add_state(state);
    }

    /// Discards the saved older version of these files, unless a rollback needs it. The older
    /// version is kept only if:
    ///
    /// - It was rendered from the `proven` values, and the files in `self` were not.
    /// - It differs from the `wanted` files.
    ///
    /// `proven` is the digest of the key values that last succeeded on all hosts. `wanted` holds
    /// the digests of the files about to be applied.
    pub(crate) fn keep_proven(&mut self, proven: Option<&str>, wanted: &BTreeMap<PathBuf, String>) {
        self.lineage.keep_proven(proven);
        if self
            .clone()
            .into_earlier()
            .is_none_or(|earlier| earlier.has_digests(wanted))
        {
            // Discard the older version if `into_earlier` cannot rebuild its files. Also discard it
            // if it equals `wanted`, because restoring identical files would undo nothing.
            self.lineage.keep_proven(None);
        }
    }

    /// Returns the older version of these files that was kept for a rollback.
    ///
    /// Only the contents are older: modes and owners come from `self`. Returns `None` if no older
    /// version was kept, or if it had different paths.
    pub(crate) fn into_earlier(mut self) -> Option<Self> {
        let (lineage, mut contents) = self.lineage.into_earlier()?;
        self.lineage = lineage;

        for (dest, entry) in &mut self.files {
            if let SavedPath::File { base64, .. } = entry {
                *base64 = contents.remove(dest)?;
            }
        }
        contents.is_empty().then_some(self)
    }

    fn to_contents(&self) -> Contents {
        let contents = self.files.iter().filter_map(|(dest, entry)| match entry {
            SavedPath::File { base64, .. } => Some((dest.clone(), base64.clone())),
            SavedPath::Absent | SavedPath::Link(_) | SavedPath::Directory { .. } => None,
        });
        contents.collect()
    }

    /// Returns whether the template's `mode` or `owner` differs from that of the file's last good version.
    pub(crate) fn has_other_attributes(plan: &StatePlan, file: &FilePlan) -> bool {
        let mut saved = saved_file::peek::<Self>(&plan.good_path()).unwrap_or_default();
        let volatile = saved.volatile.remove(&file.dest).map(|file| file.empty);
        let Some(
            SavedPath::File {
                mode, user, group, ..
            }
            | SavedPath::Directory { mode, user, group },
        ) = saved.files.remove(&file.dest).or(volatile)
        else {
            return false;
        };

        file.mode.is_some_and(|wanted| wanted != mode)
            || file.owner.user.is_some_and(|wanted| wanted != user)
            || file.owner.group.is_some_and(|wanted| wanted != group)
    }

    /// Returns whether none of the files existed when this set was recorded.
    pub(crate) fn is_empty(&self) -> bool {
        self.is_complete() && self.files.values().all(|entry| *entry == SavedPath::Absent)
    }

    /// Returns whether every file in this set matches its entry in `digests`.
    pub(crate) fn has_digests(&self, digests: &BTreeMap<PathBuf, String>) -> bool {
        let mut files = self.files.iter();
        files.all(|(dest, entry)| digests.get(dest).is_some_and(|digest| entry.has(digest)))
            && self.has_lost_only(digests)
    }

    /// Returns whether each file of this set has the same content in `other`.
    pub(crate) fn is_within(&self, other: &Self) -> bool {
        self.is_complete()
            && self.files.iter().all(|(dest, entry)| {
                let found = other.files.get(dest);
                // A rollback leaves a new directory in which the service has stored files.
                let is_left =
                    |found: &SavedPath| *entry == SavedPath::Absent && found.is_directory();
                found.is_some_and(|found| found.has_content_of(entry) || is_left(found))
            })
    }

    /// Saves the files that other programs have put in place of a directory, a link or an absent
    /// path, because restoring this set removes them.
    pub(crate) fn save_displaced(&self, plan: &StatePlan, record: &RenderRecord) {
        for (dest, entry) in &self.files {
            if matches!(entry, SavedPath::File { .. })
                || directory::is_unreachable(dest, |above| self.files.contains_key(above))
            {
                continue;
            }

            if let Ok(Some(path)) = output::open(dest)
                && let Ok(found) = path.symlink_metadata()
                && found.is_file()
                && record.find_written(dest) != Some(output::digest_path(&path, &found).as_str())
            {
                // Ignore an error, because a full disk must not prevent the rollback.
                let _ = backup::save_removed(plan, dest, &path);
            }
        }
    }

    /// Restores each file to its saved version, and syncs it to disk. If one file fails, the other
    /// files are still restored.
    pub(crate) fn restore(&self) -> Result<(), WriteError> {
        let is_unreachable =
            |dest: &Path| directory::is_unreachable(dest, |above| self.files.contains_key(above));
        let mut result = Ok(());

        // Remove paths from the bottom up, and then write paths from the top down.
        for (dest, entry) in self.files.iter().rev() {
            if !is_unreachable(dest) {
                result = result.and(
                    entry
                        .clear(dest)
                        .map_err(|error| WriteError::new(dest, error)),
                );
            }
        }
        for (dest, entry) in &self.files {
            // A path is unreachable only if restoring its directory has just failed.
            let is_skipped = *entry == SavedPath::Absent || is_unreachable(dest);
            if !is_skipped && !SavedPath::read(dest).is_ok_and(|found| found == *entry) {
                result = result.and(
                    entry
                        .write(dest)
                        .map_err(|error| WriteError::new(dest, error)),
                );
            }
        }
        result
    }
}

impl SavedPath {
    fn is_directory(&self) -> bool {
        matches!(self, Self::Directory { .. })
    }

    fn set_content(&mut self, content: &[u8]) {
        if let Self::File { base64, .. } = self {
            *base64 = STANDARD.encode(content);
        }
    }

    /// Removes what is at `dest`, unless this entry can be written over it.
    fn clear(&self, dest: &Path) -> io::Result<()> {
        let is_in_the_way = dest
            .symlink_metadata()
            .is_ok_and(|found| *self == Self::Absent || self.is_directory() != found.is_dir());
        if is_in_the_way && let Some(path) = output::open(dest)? {
            directory::remove_unless_filled(&path)?;
            atomic_file::sync_directory_of(&path)?;
        }
        Ok(())
    }

    fn read(dest: &Path) -> Result<Self, WriteError> {
        match Self::try_read(dest) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::Absent),
            read => read.map_err(|error| WriteError::reading(dest, error)),
        }
    }

    fn try_read(dest: &Path) -> io::Result<Self> {
        let path = output::open(dest)?.ok_or(ErrorKind::NotFound)?;
        let found = fs::symlink_metadata(&*path)?;
        if found.is_symlink() {
            return fs::read_link(&*path).map(Self::Link);
        }
        if found.is_dir() {
            return Ok(Self::Directory {
                mode: found.mode() & MODE_BITS,
                user: found.uid(),
                group: found.gid(),
            });
        }
        if found.len() > TEXT_BYTES_MAX as u64 {
            return Err(io::Error::other(
                "it is too large to keep for a rollback; move it away",
            ));
        }

        Ok(Self::File {
            base64: STANDARD.encode(output::read_file(&path)?),
            mode: found.mode() & MODE_BITS,
            user: found.uid(),
            group: found.gid(),
            extended: output::read_extended(&path)?
                .map(|ExtendedAttributes { values, flags }| StoredAttributes { values, flags }),
        })
    }

    fn write(&self, dest: &Path) -> io::Result<()> {
        let path = output::open(dest)?.ok_or_else(|| output::missing_directory(dest))?;
        let new = atomic_file::reserve(output::to_temporary(&path, NEW))?;

        match self {
            Self::Absent => {}
            Self::Directory { mode, user, group } => {
                let owner = Owner {
                    user: Some(*user),
                    group: Some(*group),
                };
                if directory::exists(&path) {
                    directory::adjust(&path, Some(*mode), owner)?;
                } else {
                    directory::create(&path, Some(*mode), owner)?;
                }
            }
            Self::Link(target) => {
                symlink(target, &new)?;
                fs::rename(&new, &*path)?;
            }
            Self::File {
                base64,
                mode,
                user,
                group,
                extended,
            } => {
                let content = STANDARD
                    .decode(base64.as_bytes())
                    .map_err(io::Error::other)?;
                let user = Some(*user);
                let group = Some(*group);
                let attributes = Attributes {
                    mode: *mode,
                    owner: Owner { user, group },
                    chown: Chown::IfPermitted,
                };
                let extended = match extended.clone() {
                    None => output::read_extended(&path)?,
                    Some(StoredAttributes { values, flags }) => {
                        Some(ExtendedAttributes { values, flags })
                    }
                };

                match atomic_file::create_with(&new, &content[..], attributes, extended.as_ref()) {
                    Ok(_) => output::install(&new, &path)?,
                    // If the disk is full, overwrite the current file in place to reuse its blocks.
                    // This is not atomic, but an interrupted rollback runs again.
                    Err(error)
                        if atomic_file::is_full(&error)
                            && path
                                .symlink_metadata()
                                .is_ok_and(|found| found.is_file() && found.nlink() == 1) =>
                    {
                        atomic_file::allocate(&path, content.len()).map_err(|_| error)?;
                        atomic_file::overwrite(&path, &content[..], attributes)?;
                    }
                    Err(error) => return Err(error),
                }
            }
        }

        atomic_file::sync_directory_of(&path)
    }

    /// Returns whether this entry has the `expected` digest.
    fn has(&self, expected: &str) -> bool {
        self.to_digest().as_deref() == Some(expected)
    }

    fn to_digest(&self) -> Option<String> {
        let content = match self {
            Self::File { base64, .. } => {
                Content::File(STANDARD.decode(base64.as_bytes()).ok()?.into())
            }
            Self::Directory { .. } => Content::Directory,
            Self::Link(target) => Content::Link(target.clone()),
            Self::Absent => Content::Absent,
        };
        Some(content.to_digest())
    }

    fn has_content_of(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File { base64: left, .. }, Self::File { base64: right, .. }) => left == right,
            (Self::Directory { .. }, Self::Directory { .. }) => true,
            _ => self == other,
        }
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_base::util::digest::digest;

    use super::*;

    #[test]
    fn extended_attributes_are_written_as_they_are_read() {
        let fixture = include_str!("../../../../../tests/data/hook-state/extended.good");
        let set = serde_json::from_slice::<FileSet>(fixture.as_bytes()).expect("format 1");
        assert_eq!(
            serde_json::to_string(&set).expect("JSON"),
            fixture.trim_end()
        );
    }

    #[test]
    fn the_earlier_files_are_kept_only_while_they_alone_are_proven() {
        let fixture = include_str!("../../../../../tests/data/hook-state/lineage.good");
        let to_digests =
            |text: &str| BTreeMap::from([(PathBuf::from("/etc/app"), digest([text.as_bytes()]))]);

        for (proven, wanted, expected) in [
            (Some("v1+directories"), "three", Some("one")),
            (Some("v1"), "one", None),
            (Some("v2"), "three", None),
            (Some("unknown"), "three", None),
            (None, "three", None),
        ] {
            let mut set = serde_json::from_slice::<FileSet>(fixture.as_bytes()).expect("format 1");
            set.keep_proven(proven, &to_digests(wanted));
            let earlier = set.into_earlier().map(|earlier| earlier.to_digests());
            assert_eq!(earlier, expected.map(to_digests), "{proven:?}, {wanted}");
        }
    }

    #[test]
    fn format_2_has_directories() {
        let fixture = include_str!("../../../../../tests/data/hook-state/format-2.good");
        let read = serde_json::from_slice::<FileSet>(fixture.as_bytes()).expect("format 2");
        assert_eq!(
            read.files[Path::new("/srv/www")],
            SavedPath::Directory {
                mode: 0o750,
                user: 33,
                group: 33
            }
        );
        assert_eq!(
            serde_json::to_string(&read).expect("JSON"),
            fixture.trim_end()
        );
    }

    #[test]
    fn format_1_is_read_and_a_later_one_is_refused() {
        let fixture = include_str!("../../../../../tests/data/hook-state/app.good");
        let set = serde_json::from_slice::<FileSet>(fixture.as_bytes()).expect("format 1");
        let entries: Vec<_> = set.files.values().collect();
        assert!(entries[0].has(&digest([b"PORT=80\n".as_slice()])));
        let link = SavedPath::Link(PathBuf::from("../run/app.env"));
        assert_eq!(entries[1..], [&link, &SavedPath::Absent]);
        let written = serde_json::to_string(&set).expect("JSON");
        assert_eq!(written, fixture.trim_end());
        assert!(
            serde_json::from_slice::<FileSet>(fixture.replace(":1,", ":3,").as_bytes()).is_err()
        );
    }
}
