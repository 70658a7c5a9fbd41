//! The attributes of a file besides its mode and owner: its ACL, security label, other extended attributes, and inode flags.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;

use rustix::fs::{self, IFlags, XattrFlags};
use rustix::io::Errno;

/// The kernel's limit for a value, and for the list of names.
const BYTES_MAX: usize = 64 << 10;

const ACL: &str = "system.posix_acl_access";

/// The attributes that vouch for one content. A write in place would not keep them either.
const OF_CONTENT: [&str; 3] = ["security.capability", "security.evm", "security.ima"];

/// The flags of `chattr` that are copied: `A`, `S` and `d`.
const FLAGS: IFlags = IFlags::NOATIME.union(IFlags::SYNC).union(IFlags::NODUMP);

/// The attributes that a file passes on to its replacement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExtendedAttributes {
    pub values: BTreeMap<String, Vec<u8>>,
    pub flags: u32,
}

impl ExtendedAttributes {
    /// Reads those of a file; there are none if its file system does not support them.
    pub fn read(file: &File) -> io::Result<Self> {
        let mut names = vec![0; BYTES_MAX];
        let length = match fs::flistxattr(file, &mut names[..]) {
            Err(Errno::NOTSUP) => 0,
            listed => listed?,
        };
        let mut values = BTreeMap::new();
        for name in String::from_utf8_lossy(&names[..length]).split_terminator('\0') {
            if !OF_CONTENT.contains(&name)
                && let Some(value) = read_value(file, name)?
            {
                values.insert(name.to_owned(), value);
            }
        }
        let flags = fs::ioctl_getflags(file).map_or(0, |flags| (flags & FLAGS).bits());
        Ok(Self { values, flags })
    }

    /// Returns only the ACL.
    pub fn into_acl(mut self) -> Self {
        self.values.retain(|name, _| name == ACL);
        self.flags = 0;
        self
    }

    /// Sets them on a new file, and removes an ACL that it has only inherited from its directory. An ACL changes the mode.
    pub(crate) fn apply(&self, file: &File) -> io::Result<()> {
        if !self.values.contains_key(ACL) && read_value(file, ACL)?.is_some() {
            fs::fremovexattr(file, ACL)?;
        }
        // `user.*` first: it needs write permission, which the ACL or the label may take away.
        for (name, value) in self.values.iter().rev() {
            // Setting a label needs a permission even if it stays the same.
            if read_value(file, name)?.as_ref() == Some(value) {
                continue;
            }
            match fs::fsetxattr(file, name.as_str(), value, XattrFlags::empty()) {
                // A copy on another file system, as for a mount point, which keeps its own attributes.
                Ok(()) | Err(Errno::NOTSUP) => {}
                Err(error) => {
                    return Err(io::Error::other(format!(
                        "cannot keep its attribute {name}: {error}; allow this process to set it, or remove it"
                    )));
                }
            }
        }
        if self.flags != 0
            && let Ok(own) = fs::ioctl_getflags(file)
        {
            match fs::ioctl_setflags(file, own | IFlags::from_bits_retain(self.flags)) {
                Err(Errno::NOTSUP) => {}
                set => set?,
            }
        }
        Ok(())
    }
}

fn read_value(file: &File, name: &str) -> io::Result<Option<Vec<u8>>> {
    let mut value = vec![0; BYTES_MAX];
    match fs::fgetxattr(file, name, &mut value[..]) {
        Err(Errno::NODATA | Errno::NOTSUP) => Ok(None),
        length => Ok(Some(value[..length?].to_vec())),
    }
}
