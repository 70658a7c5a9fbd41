//! Reads a file of the host whose content is to be kept.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use nix::fcntl::OFlag;

use oxetcd_system::host::atomic_file::MODE_BITS;
use oxetcd_system::host::extended_attributes::ExtendedAttributes;
use oxetcd_system::host::target::{LINKS_MAX, Missing, open_target, read_link_at};

use super::host::{Host, SYSTEM_FILE_BYTES_MAX};
use super::root;
use crate::existing_files::{Existing, ExistingFile};

impl Host<'_> {
    /// Returns what the host has at `path`.
    pub(crate) fn inspect(&self, path: &str) -> Existing {
        match self.read_through_links(path) {
            Ok(existing) => existing,
            Err(error) if error.kind() == ErrorKind::NotFound => Existing::Missing,
            Err(error) if self.is_denied_in_preview(&error) => Existing::Unknown,
            Err(error) => Existing::Unreadable(error.to_string()),
        }
    }

    fn read_through_links(&self, requested: &str) -> io::Result<Existing> {
        let mut path = Path::new(requested).to_owned();
        for links in 0..LINKS_MAX {
            let target = open_target(&self.root, &path, Missing::Tolerated)?;
            let target = target.ok_or(ErrorKind::NotFound)?;
            let found = fs::symlink_metadata(&*target)?;
            if !found.is_symlink() {
                let path = if links == 0 {
                    requested.to_owned()
                } else {
                    self.to_plain_path(&path)?
                };
                return read(&target, path);
            }

            path.pop();
            path.push(read_link_at(&target)?);
        }
        Err(io::Error::other("too many symbolic links"))
    }

    /// Resolves the links and the `..` components in the directories of `path`.
    fn to_plain_path(&self, path: &Path) -> io::Result<String> {
        let resolved = root::resolve_parent(&self.root, &path.to_string_lossy())?;
        let below = resolved
            .strip_prefix(&self.root)
            .map_err(io::Error::other)?;
        Ok(format!("/{}", below.display()))
    }
}

fn read(target: &Path, path: String) -> io::Result<Existing> {
    let flags = OFlag::O_NONBLOCK | OFlag::O_NOFOLLOW;
    let mut file = OpenOptions::new()
        .read(true)
        .custom_flags(flags.bits())
        .open(target)?;
    let found = file.metadata()?;
    if !found.is_file() {
        return Err(io::Error::other("expected a regular file"));
    }

    let attributes = ExtendedAttributes::read(&file);
    let mut existing = ExistingFile {
        path,
        content: Vec::new(),
        has_acl: attributes
            .is_ok_and(|attributes| attributes.values.contains_key("system.posix_acl_access")),
        mode: found.mode() & MODE_BITS,
        uid: found.uid(),
        gid: found.gid(),
    };
    if found.len() > SYSTEM_FILE_BYTES_MAX {
        return Ok(Existing::Oversized(existing));
    }

    file.read_to_end(&mut existing.content)?;
    Ok(Existing::File(existing))
}
