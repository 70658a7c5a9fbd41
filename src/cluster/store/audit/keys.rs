//! A common interface to the keys and permissions of the v2 and v3 keyspaces.

use bytes::Bytes;

use oxetcd_base::access::ranges::{KeyRange, Permission, Rights};
use oxetcd_base::access::{Need, Principal, Rules, Subject};
use oxetcd_base::api::Api;
use oxetcd_fleet::history::{ByteString, KeyDiff};

use crate::mvcc::KeyValue;
use crate::tree::node::Node;
use crate::{Path, Store};

/// A key's value and metadata, from either keyspace.
#[derive(Clone)]
pub(super) struct StoredKey {
    pub(super) value: ByteString,
    pub(super) modified: u64,
    /// Whether the key has a TTL or a lease.
    pub(super) is_temporary: bool,
}

pub(super) enum KeyRights<'a> {
    Nothing,
    V2(&'a Rules, Subject<'a>),
    V3(Rights<'a>),
}

impl StoredKey {
    /// Creates the state that a key will have once `value` is written to it without a TTL or lease.
    pub(super) fn from_value(value: &ByteString) -> Self {
        Self {
            value: value.clone(),
            modified: 0,
            is_temporary: false,
        }
    }

    /// Converts a v2 node. Returns `None` for a directory.
    pub(super) fn from_node(node: &Node) -> Option<Self> {
        Some(Self {
            value: ByteString(Bytes::from_owner(node.value.clone()?)),
            modified: node.modified,
            is_temporary: node.deadline.is_some(),
        })
    }

    pub(super) fn from_version(version: &KeyValue) -> Self {
        Self {
            value: ByteString(version.value.clone()),
            modified: version.mod_revision.unsigned_abs(),
            is_temporary: version.lease != 0,
        }
    }
}

/// Returns the diff between two versions of a key, or `None` if their values are equal.
///
/// A version with a TTL or a lease compares like a missing key, because the audit log does not
/// track temporary keys.
pub(super) fn compare(
    key: ByteString,
    before: Option<StoredKey>,
    after: Option<StoredKey>,
) -> Option<KeyDiff> {
    let [old, new] = [&before, &after].map(|version| {
        let permanent = version.as_ref().filter(|version| !version.is_temporary);
        permanent.map(|version| &version.value)
    });
    if old == new {
        return None;
    }

    Some(KeyDiff {
        key,
        was_temporary: before.as_ref().is_some_and(|version| version.is_temporary),
        is_temporary: after.as_ref().is_some_and(|version| version.is_temporary),
        before: before.map(|version| version.value),
        after: after.map(|version| version.value),
        ..KeyDiff::default()
    })
}

pub(super) fn to_path(key: &[u8]) -> Option<Path> {
    Path::parse(std::str::from_utf8(key).ok()?).ok()
}

fn to_range(prefix: &str) -> KeyRange {
    KeyRange::prefix(format!("{prefix}/").as_bytes())
}

impl KeyRights<'_> {
    pub(super) fn permits_key(&self, permission: Permission, key: &[u8]) -> bool {
        match (self, permission) {
            (Self::Nothing, _) => false,
            (_, Permission::ReadWrite) => {
                self.permits_key(Permission::Read, key) && self.permits_key(Permission::Write, key)
            }
            (Self::V2(rules, caller), Permission::Read) => {
                rules.allows(*caller, Need::Read, &String::from_utf8_lossy(key))
            }
            (Self::V2(rules, caller), Permission::Write) => {
                rules.allows(*caller, Need::Write, &String::from_utf8_lossy(key))
            }
            (Self::V3(rights), _) => rights.permits_key(permission, key),
        }
    }

    /// Returns whether the caller has `permission` on all keys below a prefix.
    pub(super) fn permits_prefix(&self, permission: Permission, prefix: &str) -> bool {
        match (self, permission) {
            (_, Permission::ReadWrite) => {
                self.permits_prefix(Permission::Read, prefix)
                    && self.permits_prefix(Permission::Write, prefix)
            }
            (Self::V3(rights), _) => rights.permits(permission, &to_range(prefix)),
            // Check access to a made-up key below the prefix, named NUL. No real key has that name,
            // so only a permission for the whole prefix can match it.
            (Self::Nothing | Self::V2(..), _) => {
                self.permits_key(permission, format!("{prefix}/\0").as_bytes())
            }
        }
    }
}

impl Store {
    pub(super) fn rights_in<'a>(&'a self, api: Api, caller: &'a Principal) -> KeyRights<'a> {
        match api {
            _ if !self.hosts.admits(caller) => KeyRights::Nothing,
            Api::V2 => KeyRights::V2(&self.access, self.subject(caller)),
            Api::V3 => (self.rights(caller)).map_or(KeyRights::Nothing, KeyRights::V3),
        }
    }

    pub(super) fn is_administrator(&self, caller: &Principal) -> bool {
        self.hosts.admits(caller) && self.access.allows(caller, Need::ChangeCluster, "")
    }

    pub fn position_in(&self, api: Api) -> u64 {
        match api {
            Api::V2 => self.index,
            Api::V3 => self.keyspace().revision().unsigned_abs(),
        }
    }

    pub(super) fn find_stored(&self, api: Api, key: &[u8]) -> Option<StoredKey> {
        match api {
            Api::V2 => StoredKey::from_node(self.tree.get(&to_path(key)?)?),
            Api::V3 => {
                let keyspace = self.keyspace();
                (keyspace.find_at(key, keyspace.revision())).map(StoredKey::from_version)
            }
        }
    }

    /// Returns the keys below `prefix` that `etcdctl apply` manages: all except hidden keys and
    /// keys with a TTL or a lease.
    ///
    /// Each key or directory visited decrements `budget`. Returns `None` if the budget runs out.
    pub(super) fn list_owned(
        &self,
        api: Api,
        prefix: &str,
        budget: &mut usize,
    ) -> Option<Vec<(ByteString, StoredKey)>> {
        self.list_visible(api, prefix, false, budget)
    }

    /// Returns the keys below `prefix`, except hidden v2 keys. Includes keys with a TTL or a lease
    /// only if `includes_temporary` is set.
    ///
    /// Each visited key or directory uses one unit of `budget`. Returns `None` if the budget runs
    /// out.
    pub(super) fn list_visible(
        &self,
        api: Api,
        prefix: &str,
        includes_temporary: bool,
        budget: &mut usize,
    ) -> Option<Vec<(ByteString, StoredKey)>> {
        let mut found = Vec::new();
        if api == Api::V3 {
            for version in self.keyspace().list_current(&to_range(prefix)) {
                *budget = budget.checked_sub(1)?;
                if version.lease == 0 || includes_temporary {
                    let key = ByteString(version.key.clone());
                    found.push((key, StoredKey::from_version(version)));
                }
            }
            return Some(found);
        }

        let mut directories = Vec::from_iter(to_path(prefix.as_bytes()));
        while let Some(directory) = directories.pop() {
            for (path, node) in self.tree.children(&directory) {
                *budget = budget.checked_sub(1)?;
                if path.is_hidden() || node.deadline.is_some() && !includes_temporary {
                    continue;
                }
                match StoredKey::from_node(node) {
                    Some(stored) => found.push((path.text().into(), stored)),
                    None => directories.push(path.clone()),
                }
            }
        }
        Some(found)
    }
}
