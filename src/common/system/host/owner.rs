//! Running as the owner of the data directory.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::unistd::{Gid, Uid, User, geteuid, setgid, setgroups, setuid};

use super::systemd::is_main_process;

/// If this process is root's and the directory belongs to another user, continue as that user, and return its name or
/// number. Otherwise files of root would be in it, which its owner, such as `etcd.service`, cannot read.
///
/// Call it before threads are started. It does nothing if the directory does not exist, or in a service, whose unit
/// names the user.
///
/// # Errors
///
/// The system does not permit the change.
pub fn switch_to_owner(directory: &Path) -> nix::Result<Option<String>> {
    let Ok(found) = std::fs::metadata(directory) else {
        return Ok(None);
    };
    let owner = Uid::from_raw(found.uid());
    if !geteuid().is_root() || owner.is_root() || is_main_process() {
        return Ok(None);
    }
    let user = User::from_uid(owner)?;
    let group = user
        .as_ref()
        .map_or(Gid::from_raw(found.gid()), |user| user.gid);
    setgroups(&[group])?;
    setgid(group)?;
    setuid(owner)?;
    Ok(Some(
        user.map_or_else(|| owner.to_string(), |user| user.name),
    ))
}
