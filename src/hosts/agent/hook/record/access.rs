//! Chooses who may read a hand-written hook's file that has no `mode`:
//!
//! - A new path with a secret is private.
//! - A path that the hook has written keeps its mode and owner, even if a reboot removes the file.
//! - A world-readable file gets no secret that it does not have already.
//!
//! The record is the file `NAME.access`, beside the state file. It lists only the files that have a
//! secret, or an unusual mode or owner. It is written even if it lists none, because its absence
//! means that a release before 0.9.0 has written the files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use nix::unistd::{getegid, geteuid};
use serde::{Deserialize, Serialize};

use oxetcd_base::util::mutex::lock;
use oxetcd_fleet::report::EXPOSED_SECRET;
use oxetcd_hookfile::wanted::{Content, Rendered, Secret};
use oxetcd_system::host::atomic_file::{MODE_BITS, PRIVATE};

use super::state_file::RenderRecord;
use crate::hook::output::link::{self, NEW_FILE_MODE};
use crate::hook::output::{WriteError, directory, is_in_place};
use crate::hook::plan::state::StatePlan;
use crate::saved_file;

/// The version of the `NAME.access` file format.
const FORMAT: u32 = 1;

const READABLE_BY_OTHERS: u32 = 0o004;

const REMEDY: &str = "set `mode: \"0600\"`, or \"0640\" with an `owner`, or \"0644\" to publish it";

/// Serializes the updates of the records, because a hook may render while it installs files.
static UPDATING: Mutex<()> = Mutex::new(());

/// The content of `NAME.access`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct AccessRecord {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    files: Accesses,
    /// The files that may have a secret on disk, whatever their mode. A dry run shows no line of them.
    #[serde(
        default,
        rename = "withSecrets",
        skip_serializing_if = "BTreeSet::is_empty"
    )]
    with_secrets: BTreeSet<PathBuf>,
    /// Whether the record also lists the private keys of unmarked keys, which release 0.9.0 leaves out.
    #[serde(
        default,
        rename = "privateKeys",
        skip_serializing_if = "std::ops::Not::not"
    )]
    has_private_keys: bool,
}

/// The secrets that the release which has written a hook's record has looked for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// The hook has no record.
    Nothing,
    /// The values that are secret because of their keys.
    SecretKeys,
    AllSecrets,
}

type Accesses = BTreeMap<PathBuf, Access>;

/// The readers that one file had when the hook last saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Access {
    mode: u32,
    /// The user and the group, unless they are those of this process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owner: Option<[u32; 2]>,
    /// The digests of the secrets that the file has had while it was world-readable.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    published: BTreeSet<String>,
}

impl Default for Access {
    fn default() -> Self {
        Self {
            mode: NEW_FILE_MODE,
            owner: None,
            published: BTreeSet::new(),
        }
    }
}

/// Records the present mode and owner of `files`, and the secrets that are already public in them.
pub(crate) fn note(plan: &StatePlan, files: &[Rendered]) -> io::Result<()> {
    if plan.is_service() {
        return Ok(());
    }

    let record = RenderRecord::peek(&plan.state);
    update(plan, !files.is_empty(), |known| {
        known.with_secrets.retain(|dest| dest.exists());
        for file in files {
            if !file.secrets.is_empty() {
                known.with_secrets.insert(file.dest.clone());
            } else if known.with_secrets.contains(&file.dest) && is_in_place(file) {
                known.with_secrets.remove(&file.dest);
            }
        }

        let mut before = std::mem::take(&mut known.files);
        for file in files.iter().filter(|file| lacks_mode(file)) {
            let mut access = before.remove(&file.dest).unwrap_or_default();
            if let Ok(found) = file.dest.symlink_metadata()
                && found.is_file()
            {
                let owner = [found.uid(), found.gid()];
                let is_own = owner == [geteuid().as_raw(), getegid().as_raw()];
                access.mode = found.mode() & MODE_BITS;
                access.owner = (!is_own && file.owner.user.is_none()).then_some(owner);
            }

            if !is_public(access.mode) {
                access.published.clear();
            } else if !file.secrets.is_empty() && is_written(&record, file) {
                let secrets = file.secrets.iter();
                access.published = secrets.map(|secret| secret.digest.clone()).collect();
            } else {
                for secret in &file.secrets {
                    if is_published(&access, file, secret) {
                        access.published.insert(secret.digest.clone());
                    }
                }
            }
            if access != Access::default() {
                known.files.insert(file.dest.clone(), access);
            }
        }
    })
}

/// Gives a mode and an owner to each of `paths` that has no `mode`, and whose file is missing.
///
/// # Errors
///
/// A world-readable file would get a new secret, or the record cannot be written.
pub(crate) fn choose(
    plan: &StatePlan,
    record: &RenderRecord,
    paths: &mut [Rendered],
) -> Result<(), WriteError> {
    let private = decide(plan, record, paths)
        .map_err(|(dest, reason)| WriteError::new(&dest, io::Error::other(reason)))?;
    if private.is_empty() {
        return Ok(());
    }

    // Record the mode before the file appears, because a reboot may remove the file before the hook looks at it again.
    let access = Access {
        mode: PRIVATE,
        ..Access::default()
    };
    let entries = private.into_iter().map(|dest| (dest, access.clone()));
    update(plan, false, |known| known.files.extend(entries))
        .map_err(|error| WriteError::new(&to_path(plan), error))
}

/// Returns the file that [`choose`] would refuse, and the reason. Changes nothing.
pub(crate) fn find_refusal(plan: &StatePlan, paths: &[Rendered]) -> Option<(PathBuf, String)> {
    decide(plan, &RenderRecord::peek(&plan.state), &mut paths.to_vec()).err()
}

/// Returns a warning for each file without `mode` that stays world-readable, because it has its secret already.
pub(crate) fn warn_of_public_secrets(plan: &StatePlan, files: &[Rendered]) -> Vec<String> {
    let is_at_risk = |file: &Rendered| lacks_mode(file) && !file.secrets.is_empty();
    if !files.iter().any(is_at_risk) {
        return Vec::new();
    }

    // A refusal fails the hook, which needs no warning then.
    let mut decided = files.to_vec();
    if decide(plan, &RenderRecord::peek(&plan.state), &mut decided).is_err() {
        return Vec::new();
    }

    let mut warnings = Vec::new();
    for (file, decided) in files.iter().zip(decided) {
        let mode = decided.mode.or_else(|| read_mode(&file.dest));
        if is_at_risk(file) && mode.is_some_and(is_public) {
            warnings.push(format!(
                "{} {EXPOSED_SECRET} {}, so the hook will refuse its next value; {REMEDY}",
                file.dest.display(),
                file.secrets[0].key
            ));
        }
    }
    warnings
}

/// Returns whether `file` is a file whose hook leaves the mode open.
pub(crate) fn lacks_mode(file: &Rendered) -> bool {
    file.mode.is_none() && matches!(file.content, Content::File(_))
}

/// Returns whether the content of `file` is on disk, or is what the hook last wrote there.
pub(crate) fn is_written(record: &RenderRecord, file: &Rendered) -> bool {
    record.find_written(&file.dest) == Some(file.content.to_digest().as_str()) || is_in_place(file)
}

/// Lists the files that may have a secret on disk, even if the hook no longer renders it.
pub(crate) fn list_files_with_secrets(plan: &StatePlan) -> BTreeSet<PathBuf> {
    load(plan).with_secrets
}

/// Returns whether the hook has a record of its files' readers.
pub(crate) fn is_recorded(plan: &StatePlan) -> bool {
    to_path(plan).exists()
}

pub(crate) fn read_coverage(plan: &StatePlan) -> Coverage {
    match saved_file::peek::<AccessRecord>(&to_path(plan)) {
        Some(record) if record.has_private_keys => Coverage::AllSecrets,
        None if !is_recorded(plan) => Coverage::Nothing,
        Some(_) | None => Coverage::SecretKeys,
    }
}

/// Returns whether the world-readable `file` has had `secret` before.
fn is_published(access: &Access, file: &Rendered, secret: &Secret) -> bool {
    if secret.predates_upgrade || access.published.contains(&secret.digest) {
        return true;
    }
    if !read_mode(&file.dest).is_some_and(is_public) {
        return false;
    }

    let value = &secret.value[..];
    let content = std::fs::read(&file.dest).unwrap_or_default();
    value.is_empty() || content.windows(value.len()).any(|part| part == value)
}

/// Sets the modes and owners as [`choose`] does. Returns the new paths that it has made private, or
/// the refused path with the reason.
fn decide(
    plan: &StatePlan,
    record: &RenderRecord,
    paths: &mut [Rendered],
) -> Result<Vec<PathBuf>, (PathBuf, String)> {
    if plan.is_service() {
        return Ok(Vec::new());
    }

    let mut known = load(plan).files;
    let named = BTreeSet::from_iter(paths.iter().map(|path| path.dest.clone()));
    let mut private = Vec::new();

    for file in paths.iter_mut().filter(|file| lacks_mode(file)) {
        let access = known.remove(&file.dest).unwrap_or_default();
        let digest = record.files.get(&file.dest);
        let was_written = digest.is_some_and(|digest| Content::is_file_digest(digest));
        // A file behind a link that becomes a directory is another file.
        let is_reachable = !directory::is_unreachable(&file.dest, |above| named.contains(above));
        let present = read_mode(&file.dest).filter(|_| is_reachable);

        if present.is_none() && !was_written {
            if !file.secrets.is_empty() {
                file.mode = Some(PRIVATE);
                private.push(file.dest.clone());
            }
            continue;
        }

        let is_new = |secret: &&Secret| !is_published(&access, file, secret);
        if is_public(present.unwrap_or(access.mode))
            && let Some(secret) = file.secrets.iter().find(is_new)
            && !is_written(record, file)
        {
            let reason = format!(
                "it is world-readable, and would get the secret {}; {REMEDY}",
                secret.key
            );
            return Err((file.dest.clone(), reason));
        }

        if present.is_none() {
            file.mode = Some(access.mode);
            if let (Some([user, group]), true) = (access.owner, geteuid().is_root()) {
                file.owner.user.get_or_insert(user);
                file.owner.group.get_or_insert(group);
            }
        }
    }
    Ok(private)
}

/// Returns the mode that a new file inherits from the file at `dest`, if there is one.
fn read_mode(dest: &Path) -> Option<u32> {
    let found = dest.metadata().ok().filter(|found| found.is_file())?;
    if dest.is_symlink() {
        return Some(link::inherit(dest).0.mode);
    }
    Some(found.mode() & MODE_BITS)
}

fn is_public(mode: u32) -> bool {
    mode & READABLE_BY_OTHERS != 0
}

fn load(plan: &StatePlan) -> AccessRecord {
    saved_file::peek(&to_path(plan)).unwrap_or_else(|| AccessRecord {
        format: FORMAT,
        files: Accesses::new(),
        with_secrets: BTreeSet::new(),
        has_private_keys: false,
    })
}

/// Edits the record, and saves it durably if it has changed, or is required and outdated.
fn update(
    plan: &StatePlan,
    is_required: bool,
    edit: impl FnOnce(&mut AccessRecord),
) -> io::Result<()> {
    let _updating = lock(&UPDATING);
    let before = load(plan);
    let mut record = before.clone();
    edit(&mut record);

    if record == before && (!is_required || record.has_private_keys) {
        return Ok(());
    }
    record.has_private_keys = true;
    saved_file::write(&to_path(plan), &record)
}

fn to_path(plan: &StatePlan) -> PathBuf {
    plan.state.with_extension("access")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_a_later_one_is_refused() {
        let fixture = include_str!("../../../../../tests/data/hook-state/app.access");
        let record: AccessRecord = serde_json::from_str(fixture).expect("format 1");

        assert_eq!(record.files[Path::new("/run/app/token")].mode, 0o640);
        assert_eq!(
            serde_json::to_string(&record).expect("JSON"),
            fixture.trim_end()
        );
        assert!(serde_json::from_str::<AccessRecord>(&fixture.replace(":1,", ":2,")).is_err());
    }
}
