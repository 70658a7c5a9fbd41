//! The rules for an apply of one key without a prefix, which exists from cluster version 9 on.
//!
//! Such an apply needs permissions only for its key, removes no other key, and gives no prefix a
//! new owner. Its key becomes tracked, because a write of an untracked key would be a second suspect
//! of a failure.

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission;
use oxetcd_base::api::Api;
use oxetcd_fleet::history::{ChangeRefusal, SINGLE_KEY_UNSUPPORTED};

use super::keys::to_path;
use super::log::PREFIXES_MAX;
use super::plan::{PREFIX_BYTES_MAX, check_prefix, refuse};
use super::prefixes::list_ancestors;
use crate::Store;
use crate::migrate::Feature;

impl Store {
    /// Fails unless `key` can be applied by itself, and the caller has `permission` for it.
    pub(super) fn check_single_key(
        &self,
        caller: &Principal,
        permission: Permission,
        api: Api,
        key: &str,
    ) -> Result<(), ChangeRefusal> {
        if !self.accepts(Feature::SingleKeyApplies) {
            return Err(ChangeRefusal::Invalid(SINGLE_KEY_UNSUPPORTED.to_owned()));
        }

        if !(1..=PREFIX_BYTES_MAX).contains(&key.len()) {
            return Err(ChangeRefusal::Invalid(format!(
                "the history tracks a single key only if its name has 1 to {PREFIX_BYTES_MAX} bytes"
            )));
        }
        if api == Api::V2 && key != "/" {
            check_prefix(api, key)?;
        }

        let rights = self.rights_in(api, caller);
        if !rights.permits_key(permission, key.as_bytes()) {
            return Err(ChangeRefusal::KeyDenied(key.to_owned()));
        }

        // Refuse even an empty directory, as an ordinary write does.
        if api == Api::V2 && self.has_directory(key) {
            return Err(refuse(key, "this is a directory; name a key below it"));
        }
        Ok(())
    }

    /// Fails if the changes of `key` are not recorded yet, and no further single key can be tracked.
    pub(super) fn check_single_key_count(&self, api: Api, key: &str) -> Result<(), ChangeRefusal> {
        let recorded = self.audit.recorded(api);
        if recorded.tracked.single_keys().len() >= PREFIXES_MAX
            && !recorded.contains(key.as_bytes())
            && !recorded.excludes(key.as_bytes())
        {
            return Err(ChangeRefusal::Invalid(format!(
                "at most {PREFIXES_MAX} single keys can be tracked: let root track a common parent, or untrack some, with etcdctl history"
            )));
        }
        Ok(())
    }

    /// Returns the topmost directory that a write of `key` would create.
    pub(super) fn find_missing_directory(&self, api: Api, key: &str) -> Option<String> {
        if api == Api::V3 {
            return None;
        }

        let missing = list_ancestors(key).take_while(|ancestor| !self.has_directory(ancestor));
        missing.last().map(str::to_owned)
    }

    fn has_directory(&self, key: &str) -> bool {
        to_path(key.as_bytes()).is_some_and(|path| path.is_root() || self.is_directory(&path))
    }
}
