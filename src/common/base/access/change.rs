//! Changes of users and roles, and why one is refused.

use std::collections::BTreeSet;

use super::Permissions;

/// A change of access control, as it is in the log. Passwords are hashed by the member that received the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Enable access control.
    Enable,
    /// Disable access control.
    Disable,
    /// Create a user.
    CreateUser {
        /// The name.
        name: String,
        /// The hash of the password.
        password: String,
        /// The names of the roles.
        roles: BTreeSet<String>,
    },
    /// Change a user.
    UpdateUser {
        /// The name.
        name: String,
        /// The hash of the new password; none to keep it.
        password: Option<String>,
        /// The roles to add.
        grant: BTreeSet<String>,
        /// The roles to remove, after the others were added.
        revoke: BTreeSet<String>,
    },
    /// Remove a user.
    RemoveUser(String),
    /// Create a role.
    CreateRole {
        /// The name.
        name: String,
        /// Its permissions.
        permissions: Permissions,
    },
    /// Change a role.
    UpdateRole {
        /// The name.
        name: String,
        /// The patterns to add.
        grant: Permissions,
        /// The patterns to remove, after the others were added.
        revoke: Permissions,
    },
    /// Remove a role.
    RemoveRole(String),
}

/// The reason for refusing a change; nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The request is not valid, and why.
    #[error("{0}")]
    Invalid(&'static str),
    /// There is no such user.
    #[error("user {0} does not exist")]
    UnknownUser(String),
    /// There is no such role.
    #[error("role {0} does not exist")]
    UnknownRole(String),
    /// The user exists already.
    #[error("user {0} already exists")]
    UserExists(String),
    /// The role exists already.
    #[error("role {0} already exists")]
    RoleExists(String),
    /// A user needs a password.
    #[error("user {0} needs a password")]
    NoPassword(String),
    /// The name is empty, too long, or contains a slash, a colon or a control character.
    #[error(
        "{0:?} is not a valid name: it must have 1 to 128 characters, without slashes and colons"
    )]
    InvalidName(String),
    /// A pattern is empty.
    #[error("a path must not be empty")]
    EmptyPattern,
    /// There are too many users, roles, or entries of one of them.
    #[error("too many users, roles or permissions")]
    TooMany,
    /// The user or the role already has this.
    #[error("{0} is already granted")]
    Granted(String),
    /// The user does not have this role.
    #[error("{0} is not granted")]
    NotGranted(String),
    /// The request changes nothing.
    #[error("the request does not change {0}")]
    Unchanged(String),
    /// The role `root` cannot be changed.
    #[error("the role root cannot be changed")]
    RootRole,
    /// Enrolled hosts would lose all their rights with this role.
    #[error(
        "the role {role} is in use by {hosts}: first run etcdctl host revoke or etcdctl host forget for each of them"
    )]
    RoleInUse {
        /// The name of the role.
        role: String,
        /// The names of the first few hosts.
        hosts: String,
    },
    /// The user `root` cannot be removed while access control is enabled.
    #[error("the user root cannot be removed while access control is enabled: disable it first")]
    RootUser,
    /// Access control is enabled already.
    #[error("access control is already enabled")]
    AlreadyEnabled,
    /// Access control is disabled already.
    #[error("access control is already disabled")]
    AlreadyDisabled,
    /// Access control needs the user `root`.
    #[error("access control needs a user root: create it with etcdctl user add root")]
    NoRootUser,
}
