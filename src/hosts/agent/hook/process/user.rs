//! Looks up local users and groups, to run commands as another user and to set file ownership.

use std::ffi::OsString;

use nix::errno::Errno;
use nix::unistd::{geteuid, getuid};

use oxetcd_system::host::atomic_file::Owner;

/// A Unix account that a hook's commands can run as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub(crate) account: nix::unistd::User,
    /// Whether this user differs from the user of the current process.
    pub(super) is_other: bool,
}

/// A failure to look up a local user or group, or a lack of permission to run a command as another
/// user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserError {
    /// The user database cannot be read.
    #[error("cannot look up user {0:?}: {1}")]
    Lookup(String, Errno),
    #[error("user {0:?} not found")]
    NotFound(String),
    #[error("group {0:?} not found")]
    GroupNotFound(String),
    #[error("cannot run a command as {0:?}: must be run as root")]
    NotRoot(String),
}

impl User {
    /// Looks up a user by name, and checks that this process may run commands as that user.
    ///
    /// # Errors
    ///
    /// - [`UserError::Lookup`]: the user database cannot be read.
    /// - [`UserError::NotFound`]: the user does not exist.
    /// - [`UserError::NotRoot`]: this process runs neither as that user nor as root.
    pub(crate) fn find(name: &str) -> Result<Self, UserError> {
        let found = nix::unistd::User::from_name(name)
            .map_err(|error| UserError::Lookup(name.to_owned(), error))?
            .ok_or_else(|| UserError::NotFound(name.to_owned()))?;

        let is_other = found.uid != getuid();
        if is_other && !geteuid().is_root() {
            return Err(UserError::NotRoot(name.to_owned()));
        }

        Ok(Self {
            account: found,
            is_other,
        })
    }

    /// Returns a command line that runs `words` as this user, with the user's supplementary groups.
    /// Uses util-linux's `setpriv`, which execs the command and so preserves its process group and exit status.
    pub(super) fn wrap_command(&self, words: &[OsString]) -> Vec<OsString> {
        if !self.is_other {
            return words.to_vec();
        }

        let id = self.account.uid.to_string();
        let group = self.account.gid.to_string();
        let first = [
            "setpriv",
            "--reuid",
            &id,
            "--regid",
            &group,
            "--init-groups",
            "--",
        ];
        let first = first.into_iter().map(OsString::from);
        first.chain(words.iter().cloned()).collect()
    }
}

/// Resolves `USER`, `USER:GROUP` or `:GROUP`, given as names or numeric IDs.
///
/// # Errors
///
/// [`UserError::Lookup`] if the user database cannot be read; [`UserError::NotFound`] or
/// [`UserError::GroupNotFound`] if it has no such user or group.
pub(crate) fn find_owner(text: &str) -> Result<Owner, UserError> {
    let (user, group) = text.split_once(':').unwrap_or((text, ""));
    let failed = |name: &str, error| UserError::Lookup(String::from(name), error);
    let mut owner = Owner {
        user: user.parse().ok(),
        group: group.parse().ok(),
    };

    if owner.user.is_none() && !user.is_empty() {
        let found = nix::unistd::User::from_name(user).map_err(|error| failed(user, error))?;
        let found = found.ok_or_else(|| UserError::NotFound(String::from(user)))?;
        owner.user = Some(found.uid.as_raw());
    }

    if owner.group.is_none() && !group.is_empty() {
        let found = nix::unistd::Group::from_name(group).map_err(|error| failed(group, error))?;
        let found = found.ok_or_else(|| UserError::GroupNotFound(String::from(group)))?;
        owner.group = Some(found.gid.as_raw());
    }
    Ok(owner)
}
