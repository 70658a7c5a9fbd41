//! Reads a site at one index: the hooks of one host, or all keys for a plan.

use std::collections::BTreeMap;

use oxetcd_base::access::ranges::Permission;
use oxetcd_base::access::{Principal, site_layout as layout};
use oxetcd_base::api::Api;
use oxetcd_fleet::history::{APPLY_KEYS_MAX, ByteString, ChangeRefusal, SITE_BYTES_MAX};
use oxetcd_fleet::site::{SiteHooks, StoredSite};

use super::plan::refuse;
use crate::Store;
use crate::migrate::Feature;

/// The maximum number of keys and directories below one prefix of a site.
const LISTED_MAX: usize = 2 * APPLY_KEYS_MAX;

impl Store {
    /// Reads the hooks that `site` assigns to `host`. The caller must be that host: a worker, or
    /// root on a member or a standby.
    ///
    /// A worker needs no permission to ask, so that it learns of its removal from the site.
    pub fn read_site_hooks(
        &self,
        caller: &Principal,
        site: &str,
        host: &str,
    ) -> Result<SiteHooks, ChangeRefusal> {
        self.check_site(site)?;
        let worker = match (caller, self.hosts.get(host)) {
            (Principal::Host(identity), Some(known))
                if known.enrolment.identity == **identity && known.is_valid_worker() =>
            {
                Some(identity.to_worker(host))
            }
            (_, None) if self.is_administrator(caller) => None,
            _ => {
                return Err(ChangeRefusal::Invalid(String::from(
                    "only root on a member or on a worker can run the services of a site, and only with managed TLS",
                )));
            }
        };

        let mut listed = SiteHooks::default();
        listed.hooks.index = self.index;
        let Some(targets) = self
            .find_site(site)
            .and_then(|grant| grant.targets.as_ref())
        else {
            return Ok(listed);
        };
        let found = match worker {
            Some(worker) => targets.find_worker(worker),
            None => targets.find_member(host),
        };
        let Some((name, target)) = found else {
            // A named host with another key has not been removed from the site.
            listed.is_deliberate = self.is_deliberate(site) && !targets.0.contains_key(host);
            return Ok(listed);
        };

        let rights = self.rights_in(Api::V2, caller);
        for service in &target.services {
            let key = layout::hook_key(site, service);
            if !rights.permits_key(Permission::Read, key.as_bytes()) {
                let reason = format!(
                    "grant it to the role {}, which limits the rights of the site's hosts",
                    layout::apply_role(site)
                );
                return Err(refuse(&key, &reason));
            }
            if let Some(stored) = self.find_stored(Api::V2, key.as_bytes()) {
                listed
                    .hooks
                    .keys
                    .push(self.to_hook_key(Api::V2, key.as_bytes(), stored));
            }
        }

        // A hook that was deleted by hand must not retire its service.
        let is_complete = listed.hooks.keys.len() == target.services.len();
        listed.is_deliberate = is_complete && self.is_deliberate(site);
        listed.target = Some(name.clone());
        Ok(listed)
    }

    /// Reads the keys and the announcements of `site`. Includes the secrets only if the caller may
    /// read all of them.
    pub fn read_site_keys(
        &self,
        caller: &Principal,
        site: &str,
    ) -> Result<StoredSite, ChangeRefusal> {
        self.check_site_reader(caller, site)?;
        let rights = self.rights_in(Api::V2, caller);
        let mut stored = StoredSite {
            reads_secrets: rights
                .permits_prefix(Permission::Read, &layout::all_secrets_prefix(site)),
            index: self.index,
            ..StoredSite::default()
        };

        for prefix in layout::list_prefixes(site) {
            if rights.permits_prefix(Permission::Read, &prefix) {
                stored.keys.extend(self.list_site_values(&prefix, false)?);
            }
        }

        for (_, service) in stored
            .keys
            .keys()
            .filter_map(|key| layout::parse_hook_key(key))
        {
            let prefix = layout::instances_prefix(site, service);
            if !rights.permits_prefix(Permission::Read, &prefix) {
                return Err(ChangeRefusal::Denied(prefix));
            }
            for (key, value) in self.list_site_values(&prefix, true)? {
                stored.instances.insert(key, value.to_text().into_owned());
            }
        }
        Ok(stored)
    }

    /// Returns the value of a site's key, without checking any permission.
    pub fn find_site_value(&self, key: &str) -> Option<ByteString> {
        Some(self.find_stored(Api::V2, key.as_bytes())?.value)
    }

    /// Fails unless `site` exists, and the caller may read all of it but the secrets.
    pub fn check_site_reader(&self, caller: &Principal, site: &str) -> Result<(), ChangeRefusal> {
        self.check_site(site)?;

        let rights = self.rights_in(Api::V2, caller);
        let secrets = layout::all_secrets_prefix(site);
        for prefix in layout::list_prefixes(site) {
            if prefix != secrets && !rights.permits_prefix(Permission::Read, &prefix) {
                return Err(ChangeRefusal::Denied(prefix));
            }
        }

        if !self.has_site(site) {
            return Err(ChangeRefusal::Invalid(format!(
                "the cluster has no role {}, so no host would run the site: run etcdctl site login",
                layout::apply_role(site)
            )));
        }
        Ok(())
    }

    fn check_site(&self, site: &str) -> Result<(), ChangeRefusal> {
        let reason = if !self.accepts(Feature::Sites) {
            "sites need cluster version 7"
        } else if !self.is_secured() {
            "sites need access control and managed TLS: start the members with -tls managed"
        } else if !layout::is_valid_name(site) {
            "the name of a site has up to 30 lower-case letters, digits, - and _, and begins with a letter"
        } else {
            return Ok(());
        };
        Err(ChangeRefusal::Invalid(reason.to_owned()))
    }

    fn list_site_values(
        &self,
        prefix: &str,
        includes_temporary: bool,
    ) -> Result<BTreeMap<String, ByteString>, ChangeRefusal> {
        let too_large = || {
            refuse(
                prefix,
                "it holds more than a site can have; remove the keys that no apply has written",
            )
        };
        let mut budget = LISTED_MAX;
        let listed = self
            .list_visible(Api::V2, prefix, includes_temporary, &mut budget)
            .ok_or_else(too_large)?;

        let bytes: usize = listed.iter().map(|(_, stored)| stored.value.len()).sum();
        if bytes > 2 * SITE_BYTES_MAX {
            return Err(too_large());
        }
        let values = listed
            .into_iter()
            .map(|(key, stored)| (key.to_text().into_owned(), stored.value));
        Ok(values.collect())
    }
}
