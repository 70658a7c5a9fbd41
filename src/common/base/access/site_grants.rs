//! The rights that workers get from the assignments of sites.
//!
//! These rights are not stored. Each member derives them from the assignments, so they change and
//! are undone together with the keys.

use std::collections::{BTreeMap, BTreeSet};

use super::site_layout::{SITES_PREFIX, parse_instance_key};
use super::{Need, Permissions};

/// The sites that root has created a role `SITE.apply` for, by name.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SiteGrants(pub BTreeMap<String, SiteGrant>);

#[derive(Debug, Default, PartialEq, Eq)]
pub struct SiteGrant {
    /// The permissions of the role `SITE.apply`. The site gives no host more than these.
    pub limit: Permissions,
    /// The stored assignments, or `None` if they are invalid or have no proven author.
    pub targets: Option<Targets>,
}

/// The assignments of a site, by host name or `@ROLE`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Targets(pub BTreeMap<String, Target>);

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// The ID of the enrolled key that a named worker must have.
    pub key: Option<[u8; 32]>,
    pub is_member: bool,
    pub services: BTreeSet<String>,
}

/// A host that has enrolled with a join token.
#[derive(Clone, Copy)]
pub struct Worker<'a> {
    pub name: &'a str,
    pub(crate) key: &'a [u8; 32],
    pub(crate) role: &'a str,
}

impl SiteGrants {
    /// Returns whether a site lets `worker` use `key` in this way.
    #[inline(never)]
    pub(crate) fn permits(&self, worker: Worker<'_>, need: Need, key: &str) -> bool {
        match need {
            Need::Read => self.may_read(worker, key) || self.is_own_instance(worker.name, key),
            Need::Write => parse_instance_key(key).is_some_and(|(site, service, host)| {
                let target = self.find_entitled(site, worker, need, key);
                host == worker.name
                    && target.is_some_and(|target| target.services.contains(service))
            }),
            Need::Nothing | Need::WriteBelow | Need::ChangeCluster => false,
        }
    }

    /// Returns whether `key` announces the worker `name` in a site, whether or not the service is
    /// still assigned to that worker.
    pub(crate) fn is_own_instance(&self, name: &str, key: &str) -> bool {
        parse_instance_key(key).is_some_and(|(site, _, host)| {
            let is_within = |grant: &SiteGrant| {
                grant.limit.permits(Need::Read, key, None)
                    && grant.limit.permits(Need::Write, key, None)
            };
            host == name && self.0.get(site).is_some_and(is_within)
        })
    }

    /// Lists the sites that have `worker` as a target, each with its limit and the worker's services.
    pub fn list_assigned(
        &self,
        worker: Worker<'_>,
    ) -> Vec<(&str, &Permissions, &BTreeSet<String>)> {
        let assigned = self.0.iter().filter_map(|(site, grant)| {
            let (_, target) = grant.targets.as_ref()?.find_worker(worker)?;
            Some((site.as_str(), &grant.limit, &target.services))
        });
        assigned.collect()
    }

    fn may_read(&self, worker: Worker<'_>, key: &str) -> bool {
        if let Some(instance) = key.strip_prefix("/services/") {
            let (site, _) = instance.split_once('.').unwrap_or_default();
            return self.find_entitled(site, worker, Need::Read, key).is_some();
        }

        let below = key
            .strip_prefix(SITES_PREFIX)
            .and_then(|rest| rest.strip_prefix('/'));
        let mut segments = below.unwrap_or_default().split('/');
        let site = segments.next().unwrap_or_default();
        let Some(target) = self.find_entitled(site, worker, Need::Read, key) else {
            return false;
        };

        match (segments.next(), segments.next()) {
            (Some("inventory"), _) | (Some("hooks"), Some("")) => true,
            (Some("hooks" | "services" | "secrets"), Some(service)) => {
                target.services.contains(service)
            }
            _ => false,
        }
    }

    /// Returns the target of `worker`, provided that root lets `site` use `key` in this way.
    fn find_entitled(
        &self,
        site: &str,
        worker: Worker<'_>,
        need: Need,
        key: &str,
    ) -> Option<&Target> {
        let grant = self.0.get(site)?;
        if !grant.limit.permits(need, key, None) {
            return None;
        }
        let (_, target) = grant.targets.as_ref()?.find_worker(worker)?;
        Some(target)
    }
}

impl Targets {
    /// Returns the name and the entry of the worker's target.
    pub fn find_worker(&self, worker: Worker<'_>) -> Option<(&String, &Target)> {
        let Some((name, target)) = self.0.get_key_value(worker.name) else {
            return self.0.get_key_value(&format!("@{}", worker.role));
        };

        // Require the bound key, because any holder of a join token can take a free name.
        if target.is_member || target.key.as_ref() != Some(worker.key) {
            return None;
        }
        Some((name, target))
    }

    /// Returns the name and the entry of the target of a member or a standby.
    pub fn find_member(&self, name: &str) -> Option<(&String, &Target)> {
        self.0
            .get_key_value(name)
            .filter(|(_, target)| target.is_member)
    }
}
