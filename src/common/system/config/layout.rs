//! The names in a data directory that has etcd's layout. `docs/development/formats.md` describes it.

use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::io;
use std::path::Path;

/// The file in a directory of ours that names its defaults.
pub(super) const DEFAULTS_FILE: &str = "defaults";

/// The folder of a member's data in etcd's data directory. A file of ours has the same name.
pub const ETCD_FOLDER: &str = "member";

/// The name of the folder with our files. Beside [`ETCD_FOLDER`], it is where releases up to 0.9.0 have and seek them.
pub const OWN_FOLDER: &str = "oxetcd";

/// The folder with our files.
pub const INNER_FOLDER: &str = "member/oxetcd";

/// The folder of a restore that takes the place of [`INNER_FOLDER`] at the next start.
pub const STAGED_FOLDER: &str = "member/oxetcd-restore";

/// The beginning of the name of a folder with data that a restore has replaced.
pub const REPLACED_PREFIX: &str = "oxetcd.before-";

/// The folder with etcd's files once oxetcd serves. It is in [`ETCD_FOLDER`] if our files are, and otherwise replaces it.
pub const RETIRED_FOLDER: &str = "before-switch";

/// The guard of a folder `member` that has our files. etcd needs a folder of this name, and so does a copy of `snap/db`.
pub const INNER_GUARD: &str = "member/snap";

/// The file that shows that [`INNER_GUARD`] has been created, so that a start notices if a script has removed it.
pub const GUARD_MARKER: &str = "member/oxetcd/guarded";

/// The guard of a data directory whose keys must stay in [`OWN_FOLDER`], and which therefore has no `member`. etcd takes it for
/// the folder of a proxy, and fails.
pub const OUTER_GUARD: &str = "proxy";

/// The content of a guard, which is a file that keeps etcd from starting.
pub const GUARD_TEXT: &str = "This file keeps etcd from starting on the data of oxetcd. For a backup, use etcdctl snapshot save.\n";

fn is_link_to(path: &Path, target: &str) -> bool {
    fs::read_link(path).is_ok_and(|found| found == Path::new(target))
}

/// Returns whether `root` has our files in [`OWN_FOLDER`], and not just a link of that name.
pub fn has_outer_folder(root: &Path) -> bool {
    let outer = root.join(OWN_FOLDER);
    outer.is_dir() && !is_link_to(&outer, INNER_FOLDER)
}

/// Returns whether `path` is a guard. A crash or a full disk may have cut its text short.
pub fn is_guard(path: &Path) -> bool {
    let is_short = |file: Metadata| file.is_file() && file.len() <= GUARD_TEXT.len() as u64;
    fs::metadata(path).is_ok_and(is_short)
        && fs::read_to_string(path).is_ok_and(|text| GUARD_TEXT.starts_with(&text))
}

/// Removes the link and the guard that outlast the folder with our files. Returns whether there were any.
///
/// # Errors
///
/// The directory cannot be written.
pub fn remove_stale_entries(root: &Path) -> io::Result<bool> {
    let (link, guard) = (root.join(OWN_FOLDER), root.join(OUTER_GUARD));
    let has_link = is_link_to(&link, INNER_FOLDER) && !root.join(ETCD_FOLDER).is_dir();
    let has_guard = is_guard(&guard) && !has_outer_folder(root);

    if has_link {
        fs::remove_file(link)?;
    }
    if has_guard {
        fs::remove_file(guard)?;
    }
    Ok(has_link || has_guard)
}

/// Returns whether an entry of a data directory outlasts a wipe on purpose, so that a restore must tolerate it.
pub fn outlasts_wipe(name: &OsStr) -> bool {
    name == DEFAULTS_FILE || name == RETIRED_FOLDER
}
