//! Chooses the mode of a file that has `default-mode`.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;

use nix::unistd::{Gid, Group, Uid, User};

use oxetcd_fleet::report::KeptMode;
use oxetcd_hookfile::wanted::Rendered;
use oxetcd_system::host::atomic_file::MODE_BITS;

use crate::hook::output::link::{self, OTHERS};
use crate::hook::output::{directory, is_in_place};
use crate::hook::plan::state::StatePlan;
use crate::hook::record::state_file::RenderRecord;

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

/// Lists the files whose mode on disk contradicts their default.
pub(crate) fn list_kept_modes(plan: &StatePlan) -> Vec<KeptMode> {
    let mut kept = Vec::new();

    for (dest, default) in plan.hook.site.iter().flat_map(|site| &site.default_modes) {
        if let Ok(found) = dest.metadata()
            && KeptMode::contradicts(found.mode(), *default)
        {
            kept.push(KeptMode {
                path: dest.display().to_string(),
                mode: found.mode() & MODE_BITS,
                owner: format_owner(found.uid(), found.gid()),
            });
        }
    }
    kept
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
