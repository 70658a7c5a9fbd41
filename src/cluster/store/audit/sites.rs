//! Derives rights and placements from the assignments of sites, from cluster version 7 on.
//!
//! The rights enter the access hash, so a member that loads a snapshot must derive the same rights
//! as one that has applied the log. Assignments therefore count only below a tracked prefix, where
//! the audit log sees every write. Writes of other keys pay nothing for sites.

use std::collections::BTreeMap;
use std::sync::Arc;

use oxetcd_base::access::site_grants::{SiteGrant, SiteGrants, Target, Targets};
use oxetcd_base::access::{Principal, site_layout as layout};
use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::placement::{Placement, Reassignment};
use oxetcd_fleet::site::Assignments;

use super::log::PREFIXES_MAX;
use super::record::AuditRecord;
use crate::Store;
use crate::encoding::hash;
use crate::migrate::Feature;

impl Store {
    /// Returns whether root has created the role that applies `site`.
    pub fn has_site(&self, site: &str) -> bool {
        self.find_site(site).is_some()
    }

    /// Lists the hosts of each service, by site. Omits a site with invalid or unproven assignments.
    pub fn list_placements(&self) -> BTreeMap<String, Placement> {
        let sites = self.site_grants.iter().flat_map(|grants| &grants.0);
        let placements = sites.filter_map(|(site, grant)| {
            let placement = Placement {
                is_deliberate: self.is_deliberate(site),
                ..self.place(grant.targets.as_ref()?)
            };
            Some((site.clone(), placement))
        });
        placements.collect()
    }

    pub(super) fn find_site(&self, site: &str) -> Option<&SiteGrant> {
        self.site_grants.as_ref()?.0.get(site)
    }

    pub(super) fn is_deliberate(&self, site: &str) -> bool {
        self.audit.head.deliberate_sites.contains(site)
    }

    /// Returns whether `key` holds assignments that no apply or undo has confirmed.
    pub(super) fn awaits_apply(&self, api: Api, key: &[u8]) -> bool {
        let site = self.parse_site(api, key);
        site.is_some_and(|site| !self.is_deliberate(site))
    }

    pub(super) fn is_secrets_prefix(&self, api: Api, prefix: &str) -> bool {
        layout::parse_key(prefix).is_some_and(|(site, _)| {
            api == Api::V2 && self.has_site(site) && prefix == layout::all_secrets_prefix(site)
        })
    }

    /// Derives the rights again, after a change that may affect assignments or their tracking.
    pub(crate) fn refresh_sites(&mut self) {
        if !self.accepts(Feature::Sites) {
            return;
        }

        let mut sites = self.audit.head.deliberate_sites.clone();
        sites.retain(|site| self.tracks_assignments(site));
        if sites != self.audit.head.deliberate_sites {
            Arc::make_mut(&mut self.audit.head).deliberate_sites = sites;
        }
        self.update_access_hash();
    }

    /// Sets the rights from sites. Returns a hash of the assignments that count, if there are any.
    pub(crate) fn derive_site_grants(&mut self) -> Option<u64> {
        if !self.accepts(Feature::Sites) {
            return None;
        }

        let mut sites = BTreeMap::new();
        let mut digest = None;
        for (role, limit) in &self.access.roles {
            let Some(site) = layout::parse_apply_role(role) else {
                continue;
            };

            let key = layout::assignments_key(site);
            let targets = match self.find_stored(Api::V2, key.as_bytes()) {
                _ if !self.tracks_assignments(site) => None,
                None => Some(Targets::default()),
                Some(stored) if self.is_proven(Api::V2, key.as_bytes(), &stored) => {
                    digest = Some(hash::numbers([digest.unwrap_or(0), stored.modified]));
                    parse_targets(&stored.value)
                }
                Some(_) => None,
            };
            let limit = limit.clone();
            sites.insert(site.to_owned(), SiteGrant { limit, targets });
        }

        // Keep equal rights in place, because watches compare the pointer first.
        let grants = SiteGrants(sites);
        if grants.0.is_empty() {
            self.site_grants = None;
        } else if self.site_grants.as_deref() != Some(&grants) {
            self.site_grants = Some(Arc::new(grants));
        }
        digest
    }

    /// Records that an apply or an undo has written or removed the assignments among its keys.
    pub(super) fn note_applied_assignments(&mut self, record: &AuditRecord, caller: &Principal) {
        let is_proven = self.can_prove(caller);

        for diff in &record.keys {
            if let Some(site) = self.parse_site(record.api, &diff.key) {
                let sites = &mut Arc::make_mut(&mut self.audit.head).deliberate_sites;
                sites.remove(site);
                if is_proven && sites.len() < PREFIXES_MAX {
                    sites.insert(site.to_owned());
                }
            }
        }
    }

    /// Records that an ordinary write has touched `key`, if it holds a site's assignments. Returns whether it does.
    pub(super) fn doubt_assignments(&mut self, api: Api, key: &[u8]) -> bool {
        let Some(site) = self.parse_site(api, key) else {
            return false;
        };

        Arc::make_mut(&mut self.audit.head)
            .deliberate_sites
            .remove(site);
        true
    }

    /// Records that the assignments come from recovered data, and may lack later services.
    pub(super) fn doubt_all_assignments(&mut self) {
        Arc::make_mut(&mut self.audit.head).deliberate_sites.clear();
    }

    /// Lists the services that hosts have gained or lost by the change in `record`.
    pub(super) fn compare_assignments(&self, record: &AuditRecord) -> Vec<Reassignment> {
        let mut reassignments = Vec::new();

        for diff in &record.keys {
            let Some(site) = self.parse_site(record.api, &diff.key) else {
                continue;
            };
            let [before, after] = [&diff.before, &diff.after].map(|value| {
                let targets = value.as_deref().and_then(parse_targets);
                self.place(&targets.unwrap_or_default())
            });
            reassignments.extend(before.list_reassignments(site, &after));
        }
        reassignments
    }

    /// Resolves `targets` to the members and the enrolled workers that they match now.
    fn place(&self, targets: &Targets) -> Placement {
        let mut placement = Placement::default();
        for (name, target) in &targets.0 {
            for service in &target.services {
                let hosts = placement.services.entry(service.clone()).or_default();
                if target.is_member && self.hosts.get(name).is_none() {
                    hosts.insert(name.clone());
                }
            }
        }

        for (name, host) in self.hosts.iter() {
            if host.is_valid_worker()
                && let Some((_, target)) =
                    targets.find_worker(host.enrolment.identity.to_worker(name))
            {
                for service in &target.services {
                    let hosts = placement.services.entry(service.clone()).or_default();
                    hosts.insert(name.clone());
                }
            }
        }
        placement
    }

    fn tracks_assignments(&self, site: &str) -> bool {
        let key = layout::assignments_key(site);
        self.audit.tracked(Api::V2).contains(key.as_bytes())
    }

    /// Returns the site whose assignments are stored at `key`.
    fn parse_site<'k>(&self, api: Api, key: &'k [u8]) -> Option<&'k str> {
        if api != Api::V2
            || !self.accepts(Feature::Sites)
            || !key.starts_with(layout::SITES_PREFIX.as_bytes())
        {
            return None;
        }
        layout::parse_assignments_key(std::str::from_utf8(key).ok()?)
    }
}

fn parse_targets(json: &[u8]) -> Option<Targets> {
    let mut targets = Targets::default();
    for (name, assignment) in Assignments::parse(json)?.targets {
        let target = Target {
            key: assignment.key.as_deref().and_then(parse_key_id),
            is_member: assignment.member,
            services: assignment.services,
        };
        targets.0.insert(name, target);
    }
    Some(targets)
}

fn parse_key_id(hex: &str) -> Option<[u8; 32]> {
    let bytes = data_encoding::HEXLOWER.decode(hex.as_bytes()).ok()?;
    bytes.try_into().ok()
}
