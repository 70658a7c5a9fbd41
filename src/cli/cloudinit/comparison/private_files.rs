//! Finds the files that etcd's options name, and that the user of the service cannot read.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use oxetcd_system::host::extended_attributes::ExtendedAttributes;

use super::Comparison;
use super::setup::Setup;
use crate::accounts::Accounts;
use crate::paths;

/// The user of the packaged unit.
const SERVICE_USER: &str = "etcd";

const READ_BY_GROUP: u32 = 0o040;
const READ_BY_OTHERS: u32 = 0o004;

/// The owner and the permissions of a file.
#[derive(Clone, Copy)]
struct Access {
    mode: u32,
    uid: u32,
    gid: u32,
    /// Whether an ACL may pass the group's permissions on to further accounts.
    has_acl: bool,
}

impl Access {
    /// Returns whether the service certainly cannot read the file.
    fn excludes_service(self, accounts: &Accounts) -> bool {
        let Some(user) = accounts.user(SERVICE_USER) else {
            return false;
        };

        let is_in_group = self.has_acl || accounts.is_member(SERVICE_USER, &self.gid.to_string());
        let reads_as_group = is_in_group && self.mode & READ_BY_GROUP != 0;
        self.uid != user.uid && !reads_as_group && self.mode & READ_BY_OTHERS == 0
    }
}

impl Comparison<'_> {
    /// Lists the files of `next` that only other users can read. Credentials are exempt, because systemd reads those.
    pub(super) fn list_private_files(&self, present: &Setup, next: &Setup) -> Vec<String> {
        let is_private = |access: Access| access.excludes_service(&self.host.accounts);

        let mut faults = Vec::new();
        for path in next.files.keys() {
            let name = path.to_string_lossy();
            let is_option = next.options.values().any(|value| *value == name);

            // A file that is in use shows that the service can read it in some way, such as through another `User=`.
            let current = read_access(&paths::below(self.root, &name));
            let works_today = present.files.contains_key(path) && current.is_some_and(is_private);
            let planned = self.find_planned_access(&name, current).or(current);

            if is_option && !works_today && planned.is_some_and(is_private) {
                faults.push(format!("the user {SERVICE_USER} cannot read {name}"));
            }
        }
        faults
    }

    fn find_planned_access(&self, path: &str, current: Option<Access>) -> Option<Access> {
        let file = self.plan.find_write(path)?;
        let owner = file.owner.as_ref();
        let ids = owner.and_then(|owner| self.host.accounts.ids(owner));
        let (uid, gid) = ids.unwrap_or_default();

        // The file may keep its group and its ACL, or inherit those of its directory.
        let target = paths::below(self.root, path);
        let inherited = current.or_else(|| read_access(target.parent()?));
        Some(Access {
            mode: file.mode,
            uid: uid.unwrap_or(0),
            gid: gid.or(inherited.map(|access| access.gid)).unwrap_or(0),
            has_acl: inherited.is_some_and(|access| access.has_acl),
        })
    }
}

fn read_access(path: &Path) -> Option<Access> {
    let metadata = fs::metadata(path).ok()?;
    let attributes = File::open(path).and_then(|file| ExtendedAttributes::read(&file));
    let lacks_acl = attributes.is_ok_and(|attributes| {
        let mut names = attributes.values.keys();
        !names.any(|name| name.starts_with("system.posix_acl_"))
    });

    Some(Access {
        mode: metadata.mode(),
        uid: metadata.uid(),
        gid: metadata.gid(),
        has_acl: !lacks_acl,
    })
}
