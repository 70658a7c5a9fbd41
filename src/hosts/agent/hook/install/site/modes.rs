//! Chooses the mode of a file that has `default-mode`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::unistd::{Gid, Group, Uid, User};

use oxetcd_fleet::report::KeptMode;
use oxetcd_hookfile::wanted::Rendered;
use oxetcd_system::host::atomic_file::MODE_BITS;

use crate::hook::output::link::{self, OTHERS};
use crate::hook::output::{directory, is_in_place};
use crate::hook::plan::state::StatePlan;
use crate::hook::record::owned::OwnedPaths;
use crate::hook::record::state_file::RenderRecord;

const SEARCHABLE_BY_OTHERS: u32 = 0o001;

/// Sets the mode of each file in `paths` that has a default, according to the file on disk.
pub(crate) fn apply_default_modes(plan: &StatePlan, record: &RenderRecord, paths: &mut [Rendered]) {
    let previous = plan.find_previous(record);
    let named = BTreeSet::from_iter(paths.iter().map(|path| path.dest.clone()));
    for path in paths {
        let Some(default) = plan.hook.find_default_mode(&path.dest) else {
            continue;
        };
        let present = match path.dest.symlink_metadata() {
            // A file behind a link that becomes a directory is another file.
            _ if directory::is_unreachable(&path.dest, |above| named.contains(above)) => None,
            Ok(found) if found.is_file() => Some(found.mode() & MODE_BITS),
            Ok(found) if found.is_symlink() => Some(link::inherit(&path.dest).0.mode),
            Ok(_) | Err(_) => None,
        };

        let earlier = previous.and_then(|previous| previous.hook.find_default_mode(&path.dest));
        path.mode = Some(choose_mode(present, earlier, default, !is_in_place(path)));
    }
}

/// Lists the files whose mode on disk contradicts their default, and the private directories that hide
/// adopted files.
pub(crate) fn list_kept_modes(plan: &StatePlan) -> Vec<KeptMode> {
    let mut kept = Vec::new();
    let mut directories = BTreeMap::new();

    for (dest, default) in plan.hook.site.iter().flat_map(|site| &site.default_modes) {
        let Ok(found) = dest.metadata() else {
            continue;
        };
        if KeptMode::contradicts(found.mode(), *default) {
            kept.push(to_kept_mode(dest, &found));
        } else if (default & OTHERS) != 0
            && let Some(directory) = find_private_directory(plan, dest)
        {
            directories.insert(dest, directory);
        }
    }

    // A file that the hook has created is in a directory that a new host gets too, as from a package.
    if !directories.is_empty() {
        let owned = OwnedPaths::peek(&plan.state);
        directories.retain(|dest, _| !owned.has_created(dest));
    }
    kept.extend(BTreeSet::from_iter(directories.into_values()));
    kept
}

/// Returns the nearest directory above `dest` that others cannot enter, unless the hook describes it.
fn find_private_directory(plan: &StatePlan, dest: &Path) -> Option<KeptMode> {
    let (directory, found) = dest.ancestors().skip(1).find_map(|directory| {
        let found = directory.metadata().ok()?;
        ((found.mode() & SEARCHABLE_BY_OTHERS) == 0).then_some((directory, found))
    })?;

    // Every host has the same top-level directories, such as /root.
    let is_top_level = directory.parent() == Some(Path::new("/"));
    if is_top_level || plan.hook.find_path_item(directory).is_some() {
        return None;
    }
    Some(to_kept_mode(directory, &found))
}

fn to_kept_mode(path: &Path, found: &Metadata) -> KeptMode {
    KeptMode {
        path: path.display().to_string(),
        mode: found.mode() & MODE_BITS,
        owner: format_owner(found.uid(), found.gid()),
    }
}

fn format_owner(user_id: u32, group_id: u32) -> String {
    let user = User::from_uid(Uid::from_raw(user_id)).ok().flatten();
    let group = Group::from_gid(Gid::from_raw(group_id)).ok().flatten();
    format!(
        "{}:{}",
        user.map_or_else(|| user_id.to_string(), |user| user.name),
        group.map_or_else(|| group_id.to_string(), |group| group.name)
    )
}

fn choose_mode(
    present: Option<u32>,
    earlier_default: Option<u32>,
    default: u32,
    has_new_content: bool,
) -> u32 {
    let Some(present) = present else {
        return default;
    };

    let edited_bits = earlier_default.map_or(0, |earlier| earlier ^ default);
    let mode = (present & !edited_bits) | (default & edited_bits);

    // The world-readable file of a package must not publish a secret.
    let writes_secret = has_new_content && (default & OTHERS) == 0;
    if writes_secret { mode & !OTHERS } else { mode }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_file_gets_the_whole_default() {
        assert_eq!(choose_mode(None, None, 0o755, true), 0o755);
        assert_eq!(choose_mode(Some(0o600), None, 0o644, true), 0o600);
        assert_eq!(choose_mode(Some(0o660), Some(0o644), 0o755, false), 0o771);
    }

    #[test]
    fn writing_a_secret_locks_out_others() {
        assert_eq!(choose_mode(Some(0o644), None, 0o600, true), 0o640);
        assert_eq!(choose_mode(Some(0o644), None, 0o600, false), 0o644);
        assert_eq!(choose_mode(Some(0o644), Some(0o644), 0o600, true), 0o600);
    }
}
