//! Computes the preview that `etcdctl diff` and `etcdctl apply` show. The preview lists the keys
//! that applying a file would change, and points out those that a different file last set.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission;
use oxetcd_base::api::Api;
use oxetcd_fleet::history::{ByteString, ChangeRefusal, KeyDiff, PlannedChange, WantedKeys};

use super::prefixes::is_at_or_below;
use crate::Store;

/// Maximum number of keys and directories to read when checking whether a prefix still has keys.
const SEARCHED_MAX: usize = 1000;

impl Store {
    /// Returns the diff between the stored keys and `wanted`. Fails unless the caller may read
    /// every prefix in `wanted`.
    pub fn preview_change(
        &self,
        caller: &Principal,
        wanted: &WantedKeys,
    ) -> Result<PlannedChange, ChangeRefusal> {
        let mut planned = self.compare_prefixes(caller, Permission::Read, wanted)?;

        // Mark the change as secret if the request contains any secret key, even one whose value
        // stays the same. Otherwise the client's debug output would show that value.
        let sends_secret = wanted
            .keys
            .iter()
            .any(|(key, value)| self.is_secret(wanted.api, key.as_bytes(), value));
        planned.is_secret = sends_secret || self.has_secret(wanted.api, &planned.keys);
        planned.dropped_prefixes = self.list_dropped_prefixes(caller, wanted);
        planned.foreign_removals = self.list_foreign_removals(wanted, &planned.keys);

        let owners = self.find_owners_of_restored_keys(wanted.api, &planned.keys);
        for diff in &mut planned.keys {
            if let Some(file) = owners.get(&diff.key).filter(|file| **file != wanted.file) {
                diff.other_file = Some(file.clone());
            }
        }

        if let (Some(key), [diff]) = (wanted.single_key(), planned.keys.as_mut_slice())
            && diff.other_file.is_none()
        {
            diff.other_file = self.find_owner_of_single_key(wanted.api, key);
        }
        Ok(planned)
    }

    /// Lists the keys that `diffs` remove, although the file of `wanted` does not own their prefix yet.
    fn list_foreign_removals(&self, wanted: &WantedKeys, diffs: &[KeyDiff]) -> Vec<ByteString> {
        let known = &self.audit.head.prefixes[wanted.api as usize];
        let is_own = |key: &ByteString| known.find_file(&key.to_text(), 0) == Some(&wanted.file);

        let removed = diffs.iter().filter(|diff| diff.after.is_none());
        removed
            .map(|diff| diff.key.clone())
            .filter(|key| !is_own(key))
            .collect()
    }

    /// Returns the keys file whose next apply would reset or remove `key`, whoever has written it last.
    fn find_owner_of_single_key(&self, api: Api, key: &str) -> Option<String> {
        let known = &self.audit.head.prefixes[api as usize];
        let file = known.find_file(key, 0)?;

        // An apply leaves the hidden keys alone that its file does not list.
        let is_hidden = api == Api::V2 && key.contains("/_");
        (!file.is_empty() && !is_hidden).then(|| file.to_owned())
    }

    /// Lists the prefixes that a keys file no longer mentions, but that still hold keys from an earlier apply of that file.
    fn list_dropped_prefixes(&self, caller: &Principal, wanted: &WantedKeys) -> Vec<String> {
        let mut dropped = Vec::new();

        // Search both keyspaces, because changing the `api` of a keys file leaves its old keys in the other keyspace.
        for api in [Api::V2, Api::V3] {
            let known = &self.audit.head.prefixes[api as usize];
            let rights = self.rights_in(api, caller);
            let is_kept = |key: &[u8]| {
                api == wanted.api
                    && wanted
                        .prefixes
                        .iter()
                        .any(|prefix| is_at_or_below(key, prefix))
            };

            for (prefix, owner) in &known.owners {
                let is_same_file = !wanted.file.is_empty() && owner.file == wanted.file;
                if !is_same_file
                    || is_kept(prefix.as_bytes())
                    || !rights.permits_prefix(Permission::Read, prefix)
                {
                    continue;
                }

                let mut budget = SEARCHED_MAX;
                let is_left_behind = |key: &ByteString| {
                    !is_kept(key)
                        && known.find_file(&key.to_text(), 0) == Some(wanted.file.as_str())
                };
                let keys = self.list_owned(api, prefix, &mut budget);
                if keys.is_none_or(|keys| keys.iter().any(|(key, _)| is_left_behind(key))) {
                    dropped.push(api.label(prefix));
                }
            }
        }
        dropped
    }

    /// Finds the keys in `diffs` whose current values were restored by an undo. Maps each key to
    /// the `etcdctl apply` file that originally set its value.
    fn find_owners_of_restored_keys(
        &self,
        api: Api,
        diffs: &[KeyDiff],
    ) -> BTreeMap<ByteString, String> {
        let known = &self.audit.head.prefixes[api as usize];
        let has_lost_owner = |key: &&ByteString| {
            self.find_stored(api, key)
                .is_some_and(|stored| known.find_file(&key.to_text(), stored.modified).is_none())
        };
        let mut unresolved: BTreeSet<&ByteString> = diffs
            .iter()
            .map(|diff| &diff.key)
            .filter(has_lost_owner)
            .collect();

        let mut owners = BTreeMap::new();
        let mut undone = BTreeSet::new();
        for record in self.list_key_records(0).filter(|record| record.api == api) {
            if unresolved.is_empty() {
                break;
            }
            if undone.contains(&record.id) {
                continue;
            }
            undone.extend(record.undoes);

            for KeyDiff { key, .. } in &record.keys {
                if !unresolved.contains(key) {
                    continue;
                }

                if record.undoes.is_some() {
                    // An undo does not record which keys file wrote the restored value. For now,
                    // assume the file that owns the key's prefix. The loop continues with older
                    // records, and corrects this guess if it finds the original write.
                    let file = known.find_file(&key.to_text(), 0);
                    owners.extend(file.map(|file| (key.clone(), file.to_owned())));
                } else {
                    unresolved.remove(key);
                    let is_from_file = record.is_apply() && !record.prefixes.is_empty();
                    if owners.remove(key).is_some() && is_from_file {
                        owners.insert(key.clone(), record.file.clone());
                    }
                }
            }
        }
        owners
    }
}
