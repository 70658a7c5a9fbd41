//! Chooses the permissions of an output file that replaces a symbolic link, so that no user gets
//! more access than the link's target allowed.

use std::fs::{self, Metadata, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::unistd::{getegid, geteuid};

use oxetcd_system::host::atomic_file::{Attributes, Chown, PRIVATE, UNTRUSTED};
use oxetcd_system::host::extended_attributes::ExtendedAttributes;

/// The default mode of an output file when there is no old file to inherit a mode from.
pub(crate) const NEW_FILE_MODE: u32 = 0o644;

/// The mode bits that an output file inherits from the target of the symbolic link that it
/// replaces. The target is untrusted, so the mask drops setuid, setgid, the sticky bit, and write
/// access for group and others.
const INHERITED: u32 = 0o755;

const GROUP: u32 = 0o070;
pub(crate) const OTHERS: u32 = 0o007;
const SEARCH: u32 = 0o111;

/// Returns a warning if `dest` is a symbolic link or has other hard links. `mode` is the template's
/// `mode` setting.
pub(crate) fn warn(dest: &Path, mode: Option<u32>) -> Option<String> {
    let found = dest.symlink_metadata().ok()?;
    if found.is_file() && found.nlink() > 1 {
        return Some(format!(
            "{} has other hard links, which keep the old content when the hook replaces it; make them symbolic links",
            dest.display()
        ));
    }

    let target = fs::read_link(dest).ok()?;
    let mode = mode.unwrap_or_else(|| inherit(dest).0.mode);
    Some(format!(
        "{} is a symbolic link to {}; the hook replaces the link by a file with mode {mode:04o}, and leaves the target as it is; \
         to keep a link, set `dest` to its target",
        dest.display(),
        target.display()
    ))
}

/// Returns the owner, mode and ACL for the regular file that replaces the symbolic link `link`.
/// They are derived from the link's target.
pub(crate) fn inherit(link: &Path) -> (Attributes, Option<ExtendedAttributes>) {
    // Use a private mode if the link's target cannot be inspected, because the target may hold
    // secrets.
    try_inherit(link).unwrap_or((Attributes::from_mode(PRIVATE), None))
}

fn try_inherit(link: &Path) -> io::Result<(Attributes, Option<ExtendedAttributes>)> {
    let directory = link.with_file_name(".").canonicalize()?;
    let target = resolve(&directory.join(fs::read_link(link)?))?;
    let barriers = list_private_ancestors(&target, &directory)?;

    if !target.is_file() {
        let mode = if barriers.is_empty() {
            NEW_FILE_MODE
        } else {
            PRIVATE
        };
        return Ok((Attributes::from_mode(mode), None));
    }

    let file = OpenOptions::new()
        .read(true)
        .custom_flags(UNTRUSTED.bits())
        .open(&target)?;
    let found = file.metadata()?;
    let acl = ExtendedAttributes::read(&file)?.into_acl();
    let has_acl = !acl.values.is_empty();

    let mut attributes = Attributes::from_metadata(&found, Chown::Required);
    attributes.mode &= INHERITED;

    // Copy the permissions of the link's target only if that gives nobody new access. The new file
    // must get the same owner. It must also be inside every private directory that protects the
    // target.
    let can_keep_owner = geteuid().is_root()
        || found.uid() == geteuid().as_raw() && found.gid() == getegid().as_raw();
    if can_keep_owner && barriers.is_empty() {
        return Ok((attributes, Some(acl)));
    }

    // The new file gets a different owner or group than the link's target, or is outside the
    // target's private directory. Drop the ACL and narrow the mode, so that no other users gain
    // access.
    if has_acl {
        // Give access only to the owner. With an ACL, the group bits hold the ACL mask, which can
        // allow more than the group itself was granted.
        attributes.mode &= !(GROUP | OTHERS);
    }
    // Deny access to users who could not reach the link's target because a directory above it, such
    // as `/root`, is private. Those directories (`barriers`) will not protect the new file.
    for barrier in &barriers {
        let admits_group = barrier.gid() == found.gid() && barrier.mode() & GROUP & SEARCH != 0;
        attributes.mode &= if admits_group {
            !OTHERS
        } else {
            !(GROUP | OTHERS)
        };
        if !admits_group && barrier.uid() != found.uid() {
            attributes.owner.user = None;
        }
    }
    if !can_keep_owner {
        // The new file might get a different group than the link's target. So that nobody gains
        // access, keep only the bits that "group" and "other" share: 0640 becomes 0600.
        let shared = attributes.mode & (attributes.mode >> 3) & OTHERS;
        attributes =
            Attributes::from_mode(attributes.mode & !(GROUP | OTHERS) | (shared << 3) | shared);
    }
    Ok((attributes, Some(ExtendedAttributes::default())))
}

/// Canonicalizes `target`. If `target` does not exist, canonicalizes its nearest existing ancestor
/// instead.
fn resolve(target: &Path) -> io::Result<PathBuf> {
    match (target.canonicalize(), target.parent()) {
        (Err(error), Some(parent)) if error.kind() == ErrorKind::NotFound => resolve(parent),
        (resolved, _) => resolved,
    }
}

/// Lists the private directories (no `o+x`) on the path to `target`, except those that are also on
/// the path to `directory`. They keep other users from reaching `target`, but would not protect a
/// file in `directory`.
///
/// For example, a private `/root` is listed for the target `/root/app.conf` and the directory
/// `/etc`.
fn list_private_ancestors(target: &Path, directory: &Path) -> io::Result<Vec<Metadata>> {
    let mut barriers = Vec::new();
    for ancestor in target
        .ancestors()
        .take_while(|ancestor| !directory.starts_with(ancestor))
    {
        let found = ancestor.metadata()?;
        if found.is_dir() && found.mode() & OTHERS & SEARCH == 0 {
            barriers.push(found);
        }
    }
    Ok(barriers)
}
