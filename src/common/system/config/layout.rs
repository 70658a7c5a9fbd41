//! The names in a data directory that has etcd's layout. `docs/development/disk-format.md` describes it.

use std::fs;
use std::path::Path;

/// The folder of a member's data in etcd's data directory. A file of ours has the same name.
pub const ETCD_FOLDER: &str = "member";

/// The name of the folder with our files. Beside [`ETCD_FOLDER`], it is where releases up to 0.9.0 have and seek them.
pub const OWN_FOLDER: &str = "oxetcd";

/// The folder with our files.
pub const INNER_FOLDER: &str = "member/oxetcd";

/// The target of the link that stands for [`INNER_FOLDER`] if our files must stay outside.
pub const LINK_TO_OUTER: &str = "../oxetcd";

/// The folder of a restore that takes the place of [`INNER_FOLDER`] at the next start.
pub const STAGED_FOLDER: &str = "member/oxetcd-restore";

/// The beginning of the name of a folder with data that a restore has replaced.
pub const REPLACED_PREFIX: &str = "oxetcd.before-";

/// The target of the link `member/snap`, which leads nowhere. Unlike a file, such a link is no obstacle for 0.9.0.
pub const GUARD: &str = "not the data of etcd: use etcdctl snapshot save";

pub fn is_link_to(path: &Path, target: &str) -> bool {
    fs::read_link(path).is_ok_and(|found| found == Path::new(target))
}

/// Tells whether `member`, which is that folder under any name, is ours alone.
pub(crate) fn is_guarded(member: &Path) -> bool {
    is_link_to(&member.join("snap"), GUARD)
}
