//! Collects secret values, so that a member can mask them in the output of commands.

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_fleet::masking::Secrets;

use super::prefixes::is_at_or_below;
use crate::Store;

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

    /// Returns the present values at or below `key` that are marked as secret, without checking any permission.
    pub fn collect_marked_values(&self, api: Api, key: &str) -> Secrets {
        let key = key.trim_end_matches('/');
        let mut secrets = Secrets::default();

        for mark in self.list_secret_marks(api) {
            let root = if is_at_or_below(mark.as_bytes(), key) {
                mark.as_str()
            } else if is_at_or_below(key.as_bytes(), &mark) {
                key
            } else {
                continue;
            };

            let mut budget = usize::MAX;
            let listed = self.list_visible(api, root, true, &mut budget);
            let below = listed.into_iter().flatten().map(|(_, stored)| stored);
            for stored in below.chain(self.find_stored(api, root.as_bytes())) {
                secrets.add_text(&stored.value.to_text());
            }
        }
        secrets
    }
}
