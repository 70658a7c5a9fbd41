//! Reading the keys that define hooks, and reporting for each key whether an authenticated caller wrote it.

use std::collections::BTreeMap;

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission;
use oxetcd_base::api::Api;
use oxetcd_fleet::history::{APPLY_BYTES_MAX, ChangeRefusal};
use oxetcd_fleet::hook_keys::{Distrust, HookKey, HookKeys, HookPrefixes};

use super::keys::StoredKey;
use super::plan::{check_prefix, refuse};
use crate::Store;
use crate::migrate::Feature;

/// Maximum total number of keys and directories below one host's `hooks-from` prefixes.
const LISTED_MAX: usize = 4096;

impl Store {
    /// Reads the keys below the hook prefixes in `query`. Fails unless the caller may read every prefix.
    pub fn read_hook_keys(
        &self,
        caller: &Principal,
        query: &HookPrefixes,
    ) -> Result<HookKeys, ChangeRefusal> {
        if !self.accepts(Feature::HookProofs) {
            return Err(ChangeRefusal::NoProofs);
        }

        let api = query.api;
        let rights = self.rights_in(api, caller);
        let mut budget = LISTED_MAX;
        let mut bytes = 0;
        let mut found = BTreeMap::new();

        for prefix in &query.prefixes {
            check_prefix(api, prefix)?;
            if !rights.permits_prefix(Permission::Read, prefix) {
                return Err(ChangeRefusal::Denied(prefix.clone()));
            }

            let too_large = || {
                let reason = format!(
                    "a host takes at most {LISTED_MAX} keys and {APPLY_BYTES_MAX} bytes as hooks; keep other keys elsewhere"
                );
                refuse(prefix, &reason)
            };
            for (key, stored) in self
                .list_visible(api, prefix, true, &mut budget)
                .ok_or_else(too_large)?
            {
                bytes += key.len() + stored.value.len();
                found.insert(key, stored);
            }
            if bytes > APPLY_BYTES_MAX {
                return Err(too_large());
            }
        }

        let keys = found
            .into_iter()
            .map(|(key, stored)| self.to_hook_key(api, &key, stored));
        Ok(HookKeys {
            index: self.position_in(api),
            keys: keys.collect(),
        })
    }

    pub(super) fn to_hook_key(&self, api: Api, key: &[u8], stored: StoredKey) -> HookKey {
        HookKey {
            distrust: self.find_distrust(api, key, &stored),
            is_secret: self.is_secret(api, key, &stored.value),
            key: String::from_utf8_lossy(key).into_owned(),
            modified: stored.modified,
            value: stored.value,
        }
    }

    fn find_distrust(&self, api: Api, key: &[u8], stored: &StoredKey) -> Option<Distrust> {
        if self.may_be_of_client(api, key, stored) {
            Some(Distrust::Client)
        } else if self.is_proven(api, key, stored) {
            None
        } else if !self.access.enabled {
            Some(Distrust::NoAccessControl)
        } else if stored.is_temporary {
            Some(Distrust::Temporary)
        } else if !self.audit.tracked(api).contains(key) {
            Some(Distrust::Untracked)
        } else {
            Some(Distrust::Unproven)
        }
    }
}
