//! Finds SSH keys that would lock another account out.
//!
//! Two accounts can share a home directory, as `root` and `operator` do on Container Linux. They then share one
//! `authorized_keys`, and sshd accepts that file only for the account that owns it.

use std::fs;
use std::os::unix::fs::MetadataExt;

use super::host::Host;
use super::{keys, root};
use crate::check::KeyHolder;

impl Host<'_> {
    /// Describes the account that adding the keys of `holder` would lock out, if there is one.
    pub(crate) fn find_lockout(&self, holder: &KeyHolder) -> Option<String> {
        let home = root::resolve(&self.root, &holder.home).ok()?;
        let places = [
            home.clone(),
            home.join(".ssh"),
            home.join(".ssh/authorized_keys"),
        ];
        let owners = Vec::from_iter(
            places
                .iter()
                .flat_map(fs::symlink_metadata)
                .map(|found| found.uid()),
        );

        let accounts = self.accounts();
        let own_uid = accounts.user(&holder.user).map(|account| account.uid);
        let is_own_home = own_uid.is_some() && owners.first() == own_uid.as_ref();
        let (other, _) = accounts.list_users().find(|(_, account)| {
            let owns_a_part = Some(account.uid) != own_uid && owners.contains(&account.uid);
            owns_a_part && root::resolve(&self.root, &account.home).is_ok_and(|path| path == home)
        })?;

        // The owner of the home may take its file back, and keys that are there already change nothing.
        if is_own_home || !self.lacks_keys(holder) {
            return None;
        }
        let KeyHolder { user, home, .. } = holder;
        Some(format!(
            "{home} is the home of {other}, whom SSH keys for {user} would lock out. Give {user} a home of its own, or \
             give the keys to {other}"
        ))
    }

    fn lacks_keys(&self, holder: &KeyHolder) -> bool {
        let directory = keys::SshDirectory::open(&self.root, &holder.home)
            .ok()
            .flatten();
        let current = directory.and_then(|directory| directory.read().ok());
        keys::add_missing(&current.unwrap_or_default(), &holder.keys).is_some()
    }
}
