//! Finds secret values, so that a member can withhold them from the history, and mask them in the output of commands.

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_base::secrecy::is_secret;
use oxetcd_fleet::history::{ByteString, KeyDiff};
use oxetcd_fleet::masking::Secrets;

use crate::Store;

/// The present value of a key that is secret.
pub struct SecretValue {
    pub key: ByteString,
    pub value: ByteString,
    /// The index or revision of its write.
    pub modified: u64,
}

impl Store {
    /// Returns the present secrets of `site`, without checking any permission.
    pub fn collect_site_secrets(&self, site: &str) -> Secrets {
        let prefix = layout::all_secrets_prefix(site);
        let mut budget = usize::MAX;
        let listed = self.list_visible(Api::V2, &prefix, false, &mut budget);

        let mut secrets = Secrets::default();
        for (_, stored) in listed.into_iter().flatten() {
            secrets.add_stored(&stored.value);
        }
        secrets
    }

    /// Lists the present secret values at or below `roots`, without checking any permission.
    pub fn list_secret_values(&self, api: Api, roots: &[String]) -> Vec<SecretValue> {
        let mut secrets = Vec::new();
        for root in roots.iter().map(|root| root.trim_end_matches('/')) {
            let mut budget = usize::MAX;
            let below = self.list_visible(api, root, true, &mut budget);
            let own = self.find_stored(api, root.as_bytes());
            let own = own.map(|stored| (ByteString::from(root), stored));

            for (key, stored) in below.into_iter().flatten().chain(own) {
                if self.is_secret(api, &key, &stored.value) {
                    secrets.push(SecretValue {
                        key,
                        value: stored.value,
                        modified: stored.modified,
                    });
                }
            }
        }
        secrets
    }

    pub(super) fn is_secret(&self, api: Api, key: &[u8], value: &[u8]) -> bool {
        is_secret(key, value, self.audit.is_marked(api, key))
    }

    /// Returns whether an old or a new value of a change is secret.
    pub(super) fn has_secret(&self, api: Api, diffs: &[KeyDiff]) -> bool {
        diffs.iter().any(|diff| {
            let values =
                [&diff.before, &diff.after].map(|value| value.as_deref().unwrap_or_default());
            values
                .iter()
                .any(|value| self.is_secret(api, &diff.key, value))
        })
    }
}
