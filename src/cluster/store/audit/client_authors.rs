//! Keeps the clients of sites from becoming the authors of hooks. A deployer declares such a client's
//! grants in the site file, and a hook would make the client root on every host.

use std::collections::BTreeSet;

use oxetcd_base::access::{Principal, site_layout};
use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::history::ChangeHistory;

use super::keys::StoredKey;
use crate::Store;

impl Store {
    /// Lists the roles of the clients that sites have enrolled, unless they are revoked.
    pub fn list_client_roles(&self) -> BTreeSet<String> {
        let mut roles = BTreeSet::new();
        for (name, host) in self.hosts().iter() {
            if !host.is_revoked && self.is_client(name) {
                roles.insert(host.enrolment.identity.role.clone());
            }
        }
        roles
    }

    /// Returns whether the role of a site's client may write in the directory of `key`.
    pub(super) fn is_open_to_clients(&self, api: Api, key: &str) -> bool {
        let (directory, _) = key.rsplit_once('/').unwrap_or_default();
        let roles = self.access.roles.keys();
        roles
            .filter(|role| site_layout::is_client_role(role))
            .any(|role| {
                self.access
                    .may_write_within(self.grants(), role, api, directory)
            })
    }

    /// Returns whether a site's client may have written `stored`, the present version of `key`.
    pub(super) fn may_be_of_client(&self, api: Api, key: &[u8], stored: &StoredKey) -> bool {
        // A proof from before cluster version 11 may be that of a client, so it needs the history too.
        let name = String::from_utf8_lossy(key);
        self.is_open_to_clients(api, &name)
            && !(self.is_proven(api, key, stored) && self.has_other_author(api, &name))
    }

    /// Returns whether the history shows that somebody other than a site's client has last written `key`.
    fn has_other_author(&self, api: Api, key: &str) -> bool {
        let last = self
            .list_changes(0)
            .find(|change| change.api == api && change.keys.contains_key(key));
        let record = last.and_then(|change| self.audit.find(change.id));
        record.is_some_and(|record| !self.is_client(&record.author.by))
    }

    fn is_client(&self, name: &str) -> bool {
        let host = self.hosts().get(name);
        host.is_some_and(|host| site_layout::is_client_role(&host.enrolment.identity.role))
    }
}

pub(super) fn is_client(caller: &Principal) -> bool {
    matches!(caller, Principal::Host(host) if site_layout::is_client_role(&host.role))
}
