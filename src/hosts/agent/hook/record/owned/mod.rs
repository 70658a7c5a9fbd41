//! Records which paths a hook has created, and decides which of them to prune.
//!
//! The record is the file `NAME.paths`, beside the state file. A path is recorded before it is
//! staged, and marked as created before it appears. A path without that mark is never pruned, so
//! losing the record loses no file. A path that the hook has adopted never gets the mark, however
//! often it is missing later.

mod displaced;
mod listing;
mod neighbors;
mod parents;
mod pruning;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use oxetcd_fleet::rollout::Gap;
use oxetcd_hookfile::copies::list_implied_directories;
use oxetcd_hookfile::schema::directory::check_private_file;
use oxetcd_hookfile::wanted::{Content, Rendered};
use oxetcd_template::watched::tree::Tree;

use self::neighbors::Neighbors;
use super::declared::find_declaring_hook;
use super::migrate;
use super::state_file::RenderRecord;
use crate::hook::output::directory::{self, resolve};
use crate::hook::output::{NewFile, WriteError, fault_point, remove_temporaries};
use crate::hook::plan::state::StatePlan;
use crate::saved_file;

pub(crate) use displaced::is_restoring_undo;
pub(crate) use listing::{
    describe_present, has_paths_to_undo, list_left, list_present, list_unnamed,
};

/// The version of the `NAME.paths` file format.
const FORMAT: u32 = 1;

const EXTENSION: &str = "paths";

/// The facts about a rendering that decide whether the paths that it lacks are removed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Removals {
    /// The cluster from which the keys were read, if known.
    pub(crate) cluster: Option<String>,
    pub(crate) index: u64,
    /// Whether keys may be missing only because the host cannot read them.
    pub(crate) is_partial: bool,
    /// Whether obsolete paths stay for now, because another hook may still refer to them.
    pub(crate) is_deferred: bool,
    /// Whether the obsolete paths within a copied tree are removed despite `is_deferred`.
    pub(crate) prunes_trees: bool,
    /// The first index of an undone change. The paths that were created since then are removed
    /// even without `prune`, and those that were displaced are restored.
    pub(crate) undone_since: Option<u64>,
    /// Whether changes that stay in effect may have followed the undone change. The paths that
    /// have left the hook before the undo are then not restored.
    pub(crate) may_have_later_changes: bool,
}

/// The content of `NAME.paths`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OwnedPaths {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    /// The cluster of the last rendering that was staged.
    cluster: Option<String>,
    paths: BTreeMap<PathBuf, OwnedPath>,
    /// The paths that the hook has displaced and left missing, each with the index of that change.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) unrestored: BTreeMap<PathBuf, u64>,
    /// The directories that no item names, and that the hook has created or replaced. A replaced one
    /// has the mode, the user and the group with which it returns.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    implicit: BTreeMap<PathBuf, Option<[u32; 3]>>,
    /// Whether the hook of a site has used this record last.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_of_site: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OwnedPath {
    state: OwnedState,
    /// The path with the links in its directories resolved.
    resolved: PathBuf,
    /// The store index for which the path was created, or `None` if it existed before.
    created: Option<u64>,
    /// Whether the path is known to predate the hook. It is decided anew only after the hook has
    /// stopped naming the path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_adopted: bool,
    /// The Unix time at which the hook began to name the path. Of several hooks, the latest owns it.
    named_at_ms: u64,
    /// The store index for which the hook began to name the path. A stored record may lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    named_for: Option<u64>,
    is_directory: bool,
    /// Whether `is_directory` has changed since the last successful change.
    changes_kind: bool,
    /// The digest of what is to replace an existing path, until the first change that names it passes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    incoming: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    displaced: Option<Displaced>,
    /// The digest of the expiring key's value that the hook last wanted at this path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expiring: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum OwnedState {
    Named,
    /// An unfinished change removes the hook's version of the path, so a rollback restores it.
    Removing,
    /// The path is obsolete, and its removal waits for other hooks.
    Deferred,
    /// The hook no longer names the path.
    Left,
    /// The path left the hook without a recorded removal, such as through a restore.
    Spared,
}

/// The record of a displaced file or link, of which the state directory has a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Displaced {
    /// The store index for which the original was displaced.
    index: u64,
    original: Fingerprint,
    /// The digest of what the hook has put in its place. The state file may have a later one.
    replacement: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Fingerprint {
    digest: String,
    /// The mode, the user and the group of a regular file.
    access: Option<[u32; 3]>,
}

impl Removals {
    pub(crate) fn to_immediate(&self) -> Self {
        Self {
            is_deferred: false,
            ..self.clone()
        }
    }

    pub(crate) fn from_tree(tree: &Tree) -> Self {
        Self {
            cluster: tree.cluster.clone(),
            index: tree.index,
            is_partial: tree.is_partial || matches!(tree.find_gap(), Some(Gap::Below | Gap::Stale)),
            ..Self::default()
        }
    }
}

impl OwnedPaths {
    /// Reads the record beside the state file `state`. An unusable record counts as empty.
    pub(crate) fn peek(state: &Path) -> Self {
        Self::load(&state.with_extension(EXTENSION)).unwrap_or_default()
    }

    fn load(path: &Path) -> io::Result<Self> {
        let remedy = "remove it, and the present files will not be pruned";
        let Some(mut owned) = saved_file::read::<Self>(path, remedy)? else {
            return Ok(Self::default());
        };

        if owned.is_of_site {
            migrate::drop_announcer_path(&mut owned.paths, path);
        }

        // Prune nothing on the word of a file that another user could have written.
        if check_private_file(path).is_err() {
            owned.implicit.clear();
            for entry in owned.paths.values_mut() {
                entry.created = None;
                entry.displaced = None;
            }
        }
        Ok(owned)
    }

    /// Edits the record, and saves it durably if it has changed.
    pub(crate) fn update(
        plan: &StatePlan,
        edit: impl FnOnce(&mut Self),
    ) -> Result<Self, WriteError> {
        let path = plan.state.with_extension(EXTENSION);
        let before = Self::load(&path).map_err(|error| WriteError::reading(&path, error))?;
        let mut owned = before.clone();
        edit(&mut owned);

        let is_unused = before.is_empty() && owned.is_empty() && !owned.is_of_site;
        if owned != before && !is_unused {
            owned.format = FORMAT;
            owned
                .save(plan)
                .map_err(|error| WriteError::new(&path, error))?;
        }
        Ok(owned)
    }

    fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.unrestored.is_empty() && self.implicit.is_empty()
    }

    fn save(&self, plan: &StatePlan) -> io::Result<()> {
        fault_point()?;
        saved_file::write(&plan.state.with_extension(EXTENSION), self)
    }

    /// Returns the paths that a change or a rollback may write: the hook's destinations, the content
    /// of its copied trees, and the paths that are being removed or turned into directories.
    pub(crate) fn list_managed(&self, plan: &StatePlan) -> BTreeSet<PathBuf> {
        let recorded = self.paths.iter().filter(|(dest, path)| match path.state {
            OwnedState::Named => {
                let is_implicit = path.is_directory && self.implicit.contains_key(*dest);
                is_implicit || plan.find_item(dest).is_some()
            }
            OwnedState::Removing => find_declaring_hook(&plan.state, &path.resolved).is_none(),
            OwnedState::Deferred | OwnedState::Left | OwnedState::Spared => false,
        });
        let configured = plan.files.iter().map(|file| &file.dest);
        let replaced = configured
            .clone()
            .filter(|_| plan.prunes())
            .filter_map(|dest| self.find_replaced_above(&plan.state, dest));
        recorded
            .map(|(dest, _)| dest)
            .chain(configured)
            .cloned()
            .chain(replaced.map(Path::to_owned))
            .chain(list_implied_directories(&plan.hook))
            .collect()
    }

    /// Returns whether `dest` exists, and the hook has created it.
    pub(crate) fn has_created(&self, dest: &Path) -> bool {
        let path = self.paths.get(dest);
        path.is_some_and(|path| path.created.is_some() && path.is_at(dest))
    }

    /// Returns whether the hook itself turns `dest` from a directory into another kind, or back.
    pub(crate) fn changes_kind(&self, dest: &Path) -> bool {
        self.paths.get(dest).is_some_and(|path| path.changes_kind)
    }

    /// Records that a change to `wanted` begins. Returns the paths that the change removes.
    pub(crate) fn begin(
        &mut self,
        plan: &StatePlan,
        record: &RenderRecord,
        wanted: &[Rendered],
        removals: &Removals,
    ) -> BTreeSet<PathBuf> {
        self.release_superseded(plan);
        self.claim_emptied(plan, wanted, removals);
        let removed = self.list_removals(plan, wanted, removals);
        let due = self.list_removals(plan, wanted, &removals.to_immediate());
        let has_other_history = self.has_other_history(removals, record);
        if removals.cluster.is_some() {
            self.cluster.clone_from(&removals.cluster);
        }
        if has_other_history {
            self.forget_indexes();
        }

        let named: BTreeSet<&Path> = wanted.iter().map(|path| path.dest.as_path()).collect();
        self.paths.retain(|dest, path| {
            named.contains(dest.as_path()) || !path.is_untouched(dest, record)
        });

        for (dest, path) in &mut self.paths {
            let is_gone = path.state == OwnedState::Removing && !path.is_at(dest);
            if named.contains(dest.as_path()) || is_gone || path.state == OwnedState::Spared {
                continue;
            }

            path.state = if removed.contains(dest) {
                OwnedState::Removing
            } else if due.contains(dest) {
                OwnedState::Deferred
            } else if has_other_history {
                OwnedState::Spared
            } else {
                OwnedState::Left
            };
        }

        self.name(plan, record, wanted, removals.index);
        for file in wanted {
            if let Some(path) = self.paths.get_mut(&file.dest) {
                path.expiring = file.is_expiring.then(|| file.content.to_digest());
            }
        }
        removed
    }

    /// Returns whether `new` replaces or removes the unedited copy of an expiring key.
    pub(crate) fn replaces_expiring(&self, new: &NewFile) -> bool {
        let path = self.paths.get(&new.dest);
        new.old_digest.is_some() && path.is_some_and(|path| path.expiring == new.old_digest)
    }

    /// Dates all paths before the first change, so that no undo in another history applies to them.
    fn forget_indexes(&mut self) {
        self.unrestored.clear();
        for path in self.paths.values_mut() {
            path.created = path.created.and(Some(0));
            path.named_for = path.named_for.and(Some(0));
            if let Some(displaced) = &mut path.displaced {
                displaced.index = 0;
            }
        }
    }

    fn name(&mut self, plan: &StatePlan, record: &RenderRecord, wanted: &[Rendered], index: u64) {
        let now_ms = read_clock_ms();
        let mut neighbors: Option<Neighbors> = None;

        for (Rendered { dest, content, .. }, resolved) in wanted.iter().zip(resolve_all(wanted)) {
            let is_directory = *content == Content::Directory;
            self.unrestored.remove(dest);
            let earlier = self.paths.remove(dest);

            // Consult the state file too, because a stored record may lack an adoption.
            let was_created = earlier.as_ref().is_some_and(|path| path.created.is_some());
            let was_adopted = earlier
                .as_ref()
                .is_some_and(OwnedPath::is_named_and_adopted)
                || !was_created && was_written(record, dest);

            let known = earlier.filter(|path| path.resolved == resolved);
            let mut path = known.unwrap_or_else(|| OwnedPath::new(resolved, is_directory, now_ms));

            let is_takeover = path.state != OwnedState::Named
                && !record.files.contains_key(dest)
                && path.is_at(dest);
            if is_takeover {
                path.displaced = None;
            }
            if is_takeover || path.incoming.is_some() {
                path.incoming = Some(content.to_digest());
            }

            path.is_adopted = was_adopted || path.is_at(dest);
            if path.state != OwnedState::Named {
                path.named_at_ms = now_ms;
                path.named_for = Some(index);
                if path.created.is_none() {
                    let neighbors = neighbors.get_or_insert_with(|| Neighbors::read(&plan.state));
                    path.is_adopted |= neighbors.have_adopted(&path);
                    if is_takeover {
                        neighbors.hand_over(&mut path);
                    }
                }
            }
            path.is_adopted &= path.created.is_none();

            path.state = OwnedState::Named;
            path.changes_kind |= path.is_directory != is_directory;
            path.is_directory = is_directory;
            self.paths.insert(dest.clone(), path);
        }
    }

    /// Marks the paths that `new` is about to create. The repair of an adopted path is no creation.
    pub(crate) fn mark_created(&mut self, new: &[NewFile], index: u64) {
        for file in new.iter().filter(|file| file.old_digest.is_none()) {
            if let Some(path) = self.paths.get_mut(&file.dest)
                && path.state == OwnedState::Named
                && !path.is_adopted
            {
                path.created.get_or_insert(index);
            }
        }
    }

    /// Brings the record up to date when the hook has started and claimed its destinations.
    pub(crate) fn resume(&mut self, plan: &StatePlan, record: &RenderRecord) {
        self.release_superseded(plan);
        self.forget_reverted(record);
        if !plan.prunes() {
            self.take_back(plan);
            return;
        }

        // Another hook may have had the paths meanwhile, in a move that was then undone.
        let now_ms = read_clock_ms();
        for (dest, path) in &mut self.paths {
            if path.state == OwnedState::Named && plan.find_item(dest).is_some() {
                path.named_at_ms = path.named_at_ms.max(now_ms);
            }
        }
    }

    /// Becomes the latest owner of the named paths that another hook has had meanwhile. Otherwise
    /// they would count as that hook's leftovers.
    fn take_back(&mut self, plan: &StatePlan) {
        let neighbors = Neighbors::read(&plan.state);
        for (dest, path) in &mut self.paths {
            if let Some(other) = neighbors.find(&path.resolved)
                && path.state == OwnedState::Named
                && plan.find_item(dest).is_some()
                && find_declaring_hook(&plan.state, &path.resolved).is_none()
            {
                path.named_at_ms = path.named_at_ms.max(other.named_at_ms.saturating_add(1));
            }
        }
    }

    /// Keeps a site from pruning the other paths of the hand-written hook that it supersedes.
    fn release_superseded(&mut self, plan: &StatePlan) {
        let was_of_site = std::mem::replace(&mut self.is_of_site, plan.is_service());
        if was_of_site || !self.is_of_site {
            return;
        }

        for (dest, path) in &mut self.paths {
            if plan.find_item(dest).is_none() {
                path.state = OwnedState::Spared;
            }
        }
    }

    /// Returns those of `paths` that no hook of this host manages or has created. It leaves a
    /// directory to staging, which knows whether the change empties it.
    pub(crate) fn select_foreign<'p>(state: &Path, paths: &'p [Rendered]) -> Vec<&'p Rendered> {
        let own = Self::peek(state);
        let neighbors = Neighbors::read(state);

        let is_foreign = |path: &&Rendered| {
            let is_in_new_directory = own.find_replaced_above(state, &path.dest).is_some();
            if is_in_new_directory || directory::exists(&path.dest) {
                return false;
            }

            let records = [
                own.paths.get(&path.dest),
                neighbors.find(&resolve(&path.dest)),
            ];
            !records
                .into_iter()
                .flatten()
                .any(|record| record.state == OwnedState::Named || record.created.is_some())
        };
        paths.iter().filter(is_foreign).collect()
    }

    /// Unmarks the paths whose creation was reverted, because a later file there is foreign.
    pub(crate) fn forget_reverted(&mut self, record: &RenderRecord) {
        for (dest, path) in &mut self.paths {
            if !was_written(record, dest) && path.state != OwnedState::Removing && !path.is_at(dest)
            {
                path.created = None;
            }
        }
    }

    /// Records that the change has succeeded, with the files of `record`.
    pub(crate) fn finish(&mut self, record: &RenderRecord) {
        self.paths.retain(|dest, path| {
            path.changes_kind = false;
            path.incoming = None;
            let exists = path.is_at(dest);
            let awaits_repair = path.state == OwnedState::Named && was_written(record, dest);
            if !exists && !awaits_repair || path.state == OwnedState::Removing {
                path.created = None;
            }

            if path.state == OwnedState::Removing {
                // Remember the path while its hidden copy remains, because nothing else would find that.
                if resolve(dest) == path.resolved
                    && dest.parent().is_some_and(Path::is_dir)
                    && remove_temporaries(dest).is_err()
                {
                    return true;
                }
                path.state = OwnedState::Left;
            }

            let awaits_restoration = path.state == OwnedState::Deferred && path.displaced.is_some();
            if path.state == OwnedState::Named || awaits_restoration {
                return true;
            }

            if !exists && let Some(displaced) = &path.displaced {
                self.unrestored.insert(dest.clone(), displaced.index);
            }
            exists && !path.is_restored(dest)
        });
        self.forget_missing_implicit();
    }
}

impl OwnedPath {
    fn new(resolved: PathBuf, is_directory: bool, now_ms: u64) -> Self {
        Self {
            state: OwnedState::Left,
            resolved,
            created: None,
            is_adopted: false,
            expiring: None,
            named_at_ms: now_ms,
            named_for: None,
            is_directory,
            changes_kind: false,
            incoming: None,
            displaced: None,
        }
    }

    fn is_named_and_adopted(&self) -> bool {
        self.state == OwnedState::Named && self.is_adopted
    }

    /// Returns whether `dest` exists, and no link has redirected it since it was recorded.
    fn is_at(&self, dest: &Path) -> bool {
        dest.symlink_metadata().is_ok() && resolve(dest) == self.resolved
    }

    /// Returns whether `dest` existed before the hook named it, and no change to it has been
    /// committed since, as after a failed `check`.
    fn is_untouched(&self, dest: &Path, record: &RenderRecord) -> bool {
        let is_takeover_pending = self.state == OwnedState::Named && self.incoming.is_some();
        // Consult the state file too, because a file on a tmpfs is replaced without a copy.
        let may_be_written = self.created.is_some()
            || self.displaced.is_some()
            || record.files.contains_key(dest)
            || record.working.contains_key(dest);
        is_takeover_pending && !may_be_written
    }
}

/// Returns whether the hook's last change has left a file, a link or a directory at `dest`.
fn was_written(record: &RenderRecord, dest: &Path) -> bool {
    let digest = record.files.get(dest);
    digest.is_some_and(|digest| *digest != Content::Absent.to_digest())
}

fn read_clock_ms() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or_default()
}

/// Returns where each path will be once all are installed. A link at an owned path is not followed.
fn resolve_all(wanted: &[Rendered]) -> Vec<PathBuf> {
    let named: BTreeSet<&Path> = wanted.iter().map(|path| path.dest.as_path()).collect();
    let resolved = wanted.iter().map(|Rendered { dest, .. }| {
        let top = dest
            .ancestors()
            .filter(|above| named.contains(*above))
            .last()
            .unwrap_or(dest);
        let mut resolved = resolve(top);
        resolved.extend(dest.components().skip(top.components().count()));
        resolved
    });
    resolved.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hook::record::state_file::replace_file;

    #[test]
    fn format_1_is_read_and_a_later_one_is_refused() {
        let fixture = include_str!("../../../../../../tests/data/hook-state/app.paths");
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("app.paths");

        replace_file(&path, fixture).expect("written");
        let owned = OwnedPaths::load(&path).expect("format 1");
        assert_eq!(
            serde_json::to_string(&owned).expect("JSON"),
            fixture.trim_end()
        );

        replace_file(&path, &fixture.replace(":1,", ":2,")).expect("written");
        assert!(OwnedPaths::load(&path).is_err());
    }
}
