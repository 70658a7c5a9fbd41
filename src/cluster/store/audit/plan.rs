//! Computes the diff of an apply. All checks happen here, so that writing the keys cannot fail
//! halfway.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission;
use oxetcd_base::api::Api;
use oxetcd_fleet::history::{
    APPLY_BYTES_MAX, APPLY_KEYS_MAX, ByteString, ChangeRefusal, KeyDiff, PlannedChange,
    SITE_BYTES_MAX, WantedKeys,
};

use super::keys::{StoredKey, compare, to_path};
use super::log::PREFIXES_MAX;
use super::prefixes::{PrefixSet, is_at_or_below, list_ancestors, to_shown};
use super::record::{AuditRecord, RECORD_BYTES_MAX, weigh};
use crate::encoding::hash;
use crate::migrate::{Feature, Rule};
use crate::tree::reserved;
use crate::{Path, Store};

/// The maximum number of keys and directories that one `apply` or `undo` may compare or restore.
/// The limit keeps a large change from delaying Raft heartbeats for too long.
pub(super) const COMPARED_MAX: usize = 50_000;

/// The maximum length of a request's `hook_prefixes`. It bounds the work, because each key is
/// compared with every prefix.
const HOOK_PREFIXES_MAX: usize = 1024;

pub(super) const PREFIX_BYTES_MAX: usize = 1024;

impl Store {
    /// Returns the diff between the stored keys and `wanted`. Fails unless the caller has
    /// `permission` on every prefix in `wanted`, or on its single key.
    pub(crate) fn compare_prefixes(
        &self,
        caller: &Principal,
        permission: Permission,
        wanted: &WantedKeys,
    ) -> Result<PlannedChange, ChangeRefusal> {
        let api = wanted.api;
        if api == Api::V3 && !self.accepts(Feature::V3Commands) {
            return Err(ChangeRefusal::Unsupported);
        }

        let prefixes = collect_prefixes(wanted)?;
        if let Some(key) = wanted.single_key() {
            self.check_single_key(caller, permission, api, key)?;
        }

        let rights = self.rights_in(api, caller);
        if let Some(prefix) = prefixes
            .iter()
            .find(|prefix| !rights.permits_prefix(permission, prefix))
        {
            return Err(ChangeRefusal::Denied(prefix.to_owned()));
        }
        self.check_size(wanted)?;
        let named = collect_keys(wanted, &prefixes)?;

        let mut versions = BTreeMap::new();
        let mut budget = COMPARED_MAX;
        for prefix in prefixes.iter() {
            let owned = self.list_owned(api, prefix, &mut budget).ok_or_else(|| {
                let reason = format!(
                    "the prefixes hold more than {COMPARED_MAX} keys and directories; choose narrower ones"
                );
                refuse(prefix, &reason)
            })?;
            versions.extend((owned.into_iter()).map(|(key, stored)| (key, (Some(stored), None))));
        }
        for (key, value) in &wanted.keys {
            let entry = versions.entry(ByteString::from(key.as_str()));
            let (_, after) = entry.or_insert_with(|| (self.find_stored(api, key.as_bytes()), None));
            *after = Some(StoredKey::from_value(value));
        }

        let known = &self.audit.head.prefixes[api as usize];
        let mut keys = Vec::new();
        let mut state = 0;
        for (key, (before, after)) in versions {
            let modified = before.as_ref().map(|stored| stored.modified);
            if let Some(modified) = modified {
                state = hash::numbers([state, hash::bytes(&key), modified]);
            }

            let rewrite = before
                .as_ref()
                .and_then(|stored| self.plan_rewrite(caller, wanted, &key, stored));
            if let Some(mut diff) = compare(key, before, after).or(rewrite) {
                let file = modified.and_then(|at| known.find_file(&diff.key.to_text(), at));
                let other = file.filter(|file| *file != wanted.file && !diff.was_temporary);
                diff.other_file = other.map(str::to_owned);
                keys.push(diff);
            }
        }

        let bytes_max = self.record_bytes_max();
        if keys.iter().map(weigh).sum::<usize>() > bytes_max {
            return Err(ChangeRefusal::Invalid(format!(
                "the old and new values exceed the {bytes_max} bytes that the history keeps of a change: remove large keys first"
            )));
        }
        if api == Api::V2 {
            for directory in self.check_tree(&named, &keys)? {
                let node = to_path(directory.as_bytes()).and_then(|path| self.tree.get(&path));
                if node.is_some_and(|node| node.deadline.is_some()) {
                    let reason = "this directory has a TTL, so its keys cannot be permanent; remove the directory first";
                    return Err(refuse(directory, reason));
                }
            }
        }

        Ok(PlannedChange {
            keys,
            state: format!("{state:016x}"),
            index: self.position_in(api),
            ..PlannedChange::default()
        })
    }

    fn check_size(&self, wanted: &WantedKeys) -> Result<(), ChangeRefusal> {
        let bytes_max = if self.accepts(Feature::LargeApplies) {
            SITE_BYTES_MAX
        } else {
            APPLY_BYTES_MAX
        };

        let sizes = (wanted.keys.iter()).map(|(key, value)| key.len() + value.len());
        if wanted.keys.len() > APPLY_KEYS_MAX || sizes.sum::<usize>() > bytes_max {
            return Err(ChangeRefusal::Invalid(format!(
                "a change has at most {APPLY_KEYS_MAX} keys and {bytes_max} bytes: split it by prefix"
            )));
        }
        Ok(())
    }

    /// Plans to rewrite a hook definition with its current value, in order to record `caller` as
    /// the author. Hosts run a hook from a key only if the key has an authenticated author.
    ///
    /// Returns `None` if `key` defines no hook or already has an authenticated author. Also returns
    /// `None` if `caller` does not count as authenticated.
    ///
    /// The assignments of a site are also rewritten if no apply or undo has confirmed them.
    fn plan_rewrite(
        &self,
        caller: &Principal,
        wanted: &WantedKeys,
        key: &ByteString,
        stored: &StoredKey,
    ) -> Option<KeyDiff> {
        let is_hook = wanted
            .hook_prefixes
            .iter()
            .any(|prefix| is_at_or_below(key, prefix));
        if !is_hook || !self.can_prove(caller) {
            return None;
        }

        let is_trusted = self.is_proven(wanted.api, key, stored)
            && !(self.follows(Rule::ClientsLeaveNoProofs)
                && self.may_be_of_client(wanted.api, key, stored));
        if is_trusted && !self.awaits_apply(wanted.api, key) {
            return None;
        }

        Some(KeyDiff {
            key: key.clone(),
            before: Some(stored.value.clone()),
            after: Some(stored.value.clone()),
            ..KeyDiff::default()
        })
    }

    /// Returns the key prefixes that the change in `record` covers. If the record lists none,
    /// returns all prefixes that the audit log tracks.
    pub(super) fn find_prefixes(&self, record: &AuditRecord) -> PrefixSet {
        if record.prefixes.is_empty() {
            return self.audit.tracked(record.api).prefixes().clone();
        }

        let mut prefixes = PrefixSet::default();
        for prefix in &record.prefixes {
            prefixes.insert(prefix);
        }
        prefixes
    }

    /// Checks that `keys` can be written to the v2 tree after the removals in `change`. For
    /// example, no path may be both a file and a directory. Returns the keys' ancestor directories.
    pub(super) fn check_tree<'a>(
        &self,
        keys: &BTreeSet<&'a str>,
        change: &[KeyDiff],
    ) -> Result<BTreeSet<&'a str>, ChangeRefusal> {
        let removed = list_removed(change);
        let stays = |key: &[u8]| !removed.contains(key) && self.find_stored(Api::V2, key).is_some();

        let mut directories = BTreeSet::new();
        let mut bytes = 0;
        for &key in keys {
            let path = parse_exactly(key)?;
            if self.is_directory(&path) {
                let is_small = self.tree.count_below(&path, COMPARED_MAX) < COMPARED_MAX;
                let is_free = |path: &Path| !stays(path.text().as_bytes());
                if !is_small || !self.tree.below(&path).iter().all(is_free) {
                    let reason = "a directory is in its place, with keys that this change leaves alone; remove it first";
                    return Err(refuse(key, reason));
                }
            }

            for directory in
                list_ancestors(key).take_while(|ancestor| directories.insert(*ancestor))
            {
                bytes += directory.len();
                if keys.contains(directory) || stays(directory.as_bytes()) {
                    let reason = format!(
                        "{directory} has a value, so in v2 it cannot have keys below it; remove or rename one of them"
                    );
                    return Err(refuse(key, &reason));
                }
            }

            if directories.len() > COMPARED_MAX - APPLY_KEYS_MAX || bytes > RECORD_BYTES_MAX {
                return Err(refuse(
                    key,
                    "the change needs too many directories; split it",
                ));
            }
        }
        Ok(directories)
    }
}

pub(super) fn list_removed(change: &[KeyDiff]) -> BTreeSet<&[u8]> {
    let removals = change.iter().filter(|diff| diff.after.is_none());
    removals.map(|diff| &diff.key[..]).collect()
}

pub(super) fn refuse(key: &str, reason: &str) -> ChangeRefusal {
    ChangeRefusal::InvalidKey {
        key: to_shown(key).to_owned(),
        reason: reason.to_owned(),
    }
}

fn parse_exactly(key: &str) -> Result<Path, ChangeRefusal> {
    let path = Path::parse(key).map_err(|error| refuse(key, &error.to_string()))?;
    if path.text() != key {
        return Err(refuse(key, &format!("in v2, write it as {path}")));
    }
    Ok(path)
}

/// Validates a prefix whose changes are to be recorded in the audit log.
pub(super) fn check_prefix(api: Api, prefix: &str) -> Result<(), ChangeRefusal> {
    if prefix.len() > PREFIX_BYTES_MAX || prefix.ends_with('/') {
        let reason = format!("a prefix has at most {PREFIX_BYTES_MAX} bytes, and no final slash");
        return Err(refuse(prefix, &reason));
    }

    if api == Api::V2 {
        parse_exactly(to_shown(prefix))?;
        if is_at_or_below(prefix.as_bytes(), reserved::ETCD) {
            return Err(refuse(prefix, "these keys belong to the cluster"));
        }
    }
    Ok(())
}

fn collect_prefixes(wanted: &WantedKeys) -> Result<PrefixSet, ChangeRefusal> {
    if wanted.hook_prefixes.len() > HOOK_PREFIXES_MAX {
        let why = format!("a change has at most {HOOK_PREFIXES_MAX} prefixes of hooks: split it");
        return Err(ChangeRefusal::Invalid(why));
    }
    if wanted.single_key().is_none() && !(1..=PREFIXES_MAX).contains(&wanted.prefixes.len()) {
        let why = format!("a change needs 1 to {PREFIXES_MAX} prefixes");
        return Err(ChangeRefusal::Invalid(why));
    }

    let mut prefixes = PrefixSet::default();
    for prefix in &wanted.prefixes {
        if to_shown(prefix) == "/" {
            return Err(refuse(prefix, "the root cannot be a prefix"));
        }
        check_prefix(wanted.api, prefix)?;
        if prefixes.remove_within(prefix) || !prefixes.insert(prefix) {
            return Err(refuse(prefix, "it overlaps another prefix"));
        }
    }
    Ok(prefixes)
}

fn collect_keys<'a>(
    wanted: &'a WantedKeys,
    prefixes: &PrefixSet,
) -> Result<BTreeSet<&'a str>, ChangeRefusal> {
    let mut keys = BTreeSet::new();
    for (key, _) in &wanted.keys {
        if wanted.single_key().is_none() && prefixes.find(key.as_bytes()).is_none() {
            return Err(refuse(key, "it is below none of the prefixes"));
        }
        if !keys.insert(key.as_str()) {
            return Err(refuse(key, "it is given twice"));
        }
    }
    Ok(keys)
}
