//! The user of this process and the owner of a file, for messages and for the check of access.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::unistd::{Uid, User, geteuid};

/// The name of the user of this process, as an argument for `chown`.
pub(crate) fn current_user() -> String {
    user_name(geteuid().as_raw())
}

/// The name of the owner of a file, or its number.
pub(crate) fn owner_name(path: &Path) -> String {
    match fs::metadata(path) {
        Ok(metadata) => user_name(metadata.uid()),
        Err(_) => "another user".into(),
    }
}

/// Whether `path` belongs to another user than `uid`, and is not writable for others.
pub(crate) fn is_closed_to(path: &Path, uid: u32) -> bool {
    let Ok(metadata) = fs::metadata(path) else {
        return false;
    };
    let others_may_write = metadata.mode() & 0o022 != 0;
    uid != 0 && metadata.uid() != uid && !others_may_write
}

fn user_name(uid: u32) -> String {
    let user = User::from_uid(Uid::from_raw(uid)).ok().flatten();
    user.map_or_else(|| uid.to_string(), |user| user.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_come_from_the_user_table() {
        assert_eq!(user_name(0), "root");
        assert_eq!(user_name(4_000_000_123), "4000000123");
    }

    #[test]
    fn a_directory_is_open_to_its_owner_only() {
        let directory = tempfile::tempdir().expect("a directory");
        let ours = geteuid().as_raw();
        assert!(!is_closed_to(directory.path(), ours));
        let other = ours + 1;
        assert!(is_closed_to(directory.path(), other));
    }
}
