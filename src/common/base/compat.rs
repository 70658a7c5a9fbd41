//! The callers of 0.1.0, among whom are no enrolled hosts, and the rules' functions that take them.

use crate::access::{Need, Permissions, Principal, Rules};

/// The caller of a request. It is determined once, when the request arrives, and passed along.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// Nobody that this member knows.
    Anonymous,
    /// A user who has shown a password or a certificate.
    User {
        /// The name.
        name: String,
        /// The number of the user's password at that time: the caller has no rights once it has changed.
        password: u64,
    },
    /// An administrator: may do everything.
    Root,
}

impl Caller {
    pub fn to_principal(&self) -> Principal {
        match self.clone() {
            Self::Anonymous => Principal::Anonymous,
            Self::User { name, password } => Principal::User { name, password },
            Self::Root => Principal::Root,
        }
    }
}

impl Rules {
    /// Returns whether `caller` may do what has this `need`; `key` is the key for needs that concern one.
    ///
    /// While access control is disabled, everyone may read and write keys, and only root may do more.
    pub fn may(&self, caller: &Caller, need: Need, key: &str) -> bool {
        self.allows(&caller.to_principal(), need, key)
    }

    /// Returns whether `caller` may do what has this `need` with all keys below `directory`, but not necessarily with itself.
    pub fn may_below(&self, caller: &Caller, need: Need, directory: &str) -> bool {
        self.allows_below(&caller.to_principal(), need, directory)
    }

    /// Returns whether the user's password was changed, or the user removed, since the request arrived.
    pub fn has_expired(&self, caller: &Caller) -> bool {
        self.is_outdated(&caller.to_principal())
    }

    /// Returns all that `caller` may read and write.
    pub fn permissions_of(&self, caller: &Caller) -> Permissions {
        self.permissions(&caller.to_principal())
    }
}
