//! The users and roles of etcd 3, as its database has them.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

/// The state of etcd's access control.
#[derive(Clone, Debug, Default)]
pub struct Access {
    pub is_enabled: bool,
    /// The number of changes. A request that was authorized before the last one is refused.
    pub(crate) revision: u64,
    pub users: BTreeMap<String, User>,
    pub roles: BTreeMap<String, Role>,
}

/// A user (`authpb.User`), without its name.
#[derive(Clone, Message)]
pub struct User {
    /// The text of a bcrypt hash.
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) password: Vec<u8>,
    #[prost(string, repeated, tag = "3")]
    pub(crate) roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    pub(crate) options: Option<UserOptions>,
}

/// The options of a user (`authpb.UserAddOptions`).
#[derive(Clone, Copy, Message)]
pub(crate) struct UserOptions {
    #[prost(bool, tag = "1")]
    pub(crate) no_password: bool,
}

/// A role (`authpb.Role`), without its name.
#[derive(Clone, Message)]
pub struct Role {
    /// Ordered by their first key. A range may occur more than once.
    #[prost(message, repeated, tag = "2")]
    pub(crate) permissions: Vec<Permission>,
}

/// The permission of a role for a range (`authpb.Permission`).
#[derive(Clone, Message)]
pub(crate) struct Permission {
    #[prost(int32, tag = "1")]
    pub(crate) kind: i32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) key: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) range_end: Bytes,
}

impl User {
    /// Returns whether it may log in with a password.
    pub(crate) fn has_password(&self) -> bool {
        self.options.is_none_or(|options| !options.no_password)
    }
}
