//! Collects a site's secrets, so that a member can mask them in the output of commands.

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_fleet::masking::Secrets;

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
}
