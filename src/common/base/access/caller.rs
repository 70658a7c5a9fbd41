//! The callers of a request.

use std::sync::Arc;

use super::site_grants::{SiteGrants, Worker};
use crate::cluster::join_token::P256Key;
use rcgen::PublicKeyData;
use ring::digest::{SHA256, digest};

/// The SHA-256 digest of a host's public key (its `SubjectPublicKeyInfo`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyId(pub [u8; 32]);

impl KeyId {
    /// Returns it as 64 hex digits.
    pub fn to_hex(self) -> String {
        data_encoding::HEXLOWER.encode(&self.0)
    }
}

/// The key of a host, and the role that it had when it connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostIdentity {
    pub key: KeyId,
    pub role: String,
}

impl HostIdentity {
    pub fn to_worker<'a>(&'a self, name: &'a str) -> Worker<'a> {
        Worker {
            name,
            key: &self.key.0,
            role: &self.role,
        }
    }
}

/// The caller of a request. It is determined once, when the request arrives, and passed along.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Principal {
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
    /// An enrolled host. It has the rights of its role while [`Hosts::admits`](super::hosts::Hosts::admits) it.
    Host(Arc<HostIdentity>),
}

/// A caller with the name that `${host}` stands for in its role. Without one, that text is literal.
#[derive(Clone, Copy)]
pub struct Subject<'a> {
    pub caller: &'a Principal,
    pub host: Option<&'a str>,
    /// The rights from sites. `None` unless the caller is a worker, and the cluster has a site.
    pub grants: Option<&'a Arc<SiteGrants>>,
}

impl<'a> Subject<'a> {
    /// Returns the caller with the rights from sites, if those apply to it.
    pub fn to_worker(self) -> Option<(Worker<'a>, &'a SiteGrants)> {
        let Principal::Host(identity) = self.caller else {
            return None;
        };
        let grants: &SiteGrants = self.grants?;
        Some((identity.to_worker(self.host?), grants))
    }

    /// Returns whether `key` announces the calling worker in a site.
    pub fn is_own_instance(self, key: &str) -> bool {
        self.to_worker()
            .is_some_and(|(worker, grants)| grants.is_own_instance(worker.name, key))
    }
}

impl<'a> From<&'a Principal> for Subject<'a> {
    fn from(caller: &'a Principal) -> Self {
        Self {
            caller,
            host: None,
            grants: None,
        }
    }
}

/// The password number of a caller who has shown no password. Those of users begin at 1.
const NO_PASSWORD_NUMBER: u64 = 0;

impl Principal {
    /// Returns the holder of a trusted certificate whose name is not that of a user yet.
    pub fn of_certificate(name: String) -> Self {
        let password = NO_PASSWORD_NUMBER;
        Self::User { name, password }
    }

    /// Returns the name, if the caller is from [`Principal::of_certificate`].
    pub fn certified_name(&self) -> Option<&str> {
        match self {
            Self::User { name, password } if *password == NO_PASSWORD_NUMBER => Some(name),
            Self::User { .. } | Self::Anonymous | Self::Root | Self::Host(_) => None,
        }
    }
}

/// Returns the id of the key with this `SubjectPublicKeyInfo`.
pub fn hash_key(info: &[u8]) -> KeyId {
    let mut id = [0; 32];
    id.copy_from_slice(digest(&SHA256, info).as_ref());
    KeyId(id)
}

impl From<&P256Key> for KeyId {
    fn from(key: &P256Key) -> Self {
        hash_key(&key.subject_public_key_info())
    }
}
