//! The status of state hooks, as extracted from the hosts' reports.

use std::collections::BTreeMap;

use oxetcd_base::access::site_layout;
use oxetcd_base::api::Api;
use oxetcd_fleet::hook_source::HookSource;
use oxetcd_fleet::rollout::placement::Placement;
use oxetcd_fleet::rollout::{Group, HookProgress};

/// The state hooks in the last report of each host.
#[derive(Clone, Debug, Default)]
pub struct HookReports {
    pub hosts: BTreeMap<String, ReportedHooks>,
    /// Whether this member has only just begun to collect reports. If so, a missing or stale report
    /// does not mean that the host is down.
    pub is_incomplete: bool,
    /// The services that the hosts should report, by site.
    pub sites: BTreeMap<String, Placement>,
}

/// The status of the state hooks in one host's report.
#[derive(Clone, Debug, Default)]
pub struct ReportedHooks {
    pub is_silent: bool,
    /// Whether statuses did not fit into the report. If so, a missing hook may still exist.
    pub has_omissions: bool,
    /// The prefixes outside of which the omitted hooks cannot read, or `None` if no limit is known.
    pub readable_prefixes: Option<Vec<(Api, String)>>,
    pub hooks: BTreeMap<Group, ReportedHook>,
    /// The status of the host's `hooks-from` source, which loads hook definitions from keys.
    pub source: Option<HookSource>,
    /// Whether the host is authenticated and may read its `hooks-from` prefixes. Only then can its
    /// rejection of a hook definition trigger an automatic undo.
    pub is_source_trusted: bool,
    pub site: Option<ReportedSite>,
    /// The key that stores each hook's definition, by hook name. Hooks defined in local files have no entry.
    pub hook_keys: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default)]
pub struct ReportedHook {
    pub progress: HookProgress,
    /// Whether the host is authenticated and may read the hook's keys. Only then can the hook's failure cause an undo.
    pub is_trusted: bool,
}

/// The site that a host has opted in to.
#[derive(Clone, Debug, Default)]
pub struct ReportedSite {
    pub name: String,
    /// The host's progress in loading the hooks of the site.
    pub source: HookSource,
    /// Whether the host is authenticated, and may read the site's assignments.
    pub is_trusted: bool,
}

impl HookReports {
    /// Returns whether `host` has opted in to `site`, or may have because its report is missing.
    pub(super) fn may_be_in_site(&self, host: &str, site: &str) -> bool {
        self.hosts
            .get(host)
            .is_none_or(|report| report.find_site(site).is_some())
    }

    /// Returns the index of the keys with which a hook waits for other hooks, if it does.
    pub(super) fn find_deferred_index(&self, host: &str, group: &Group) -> Option<u64> {
        let report = self.hosts.get(host)?;
        let hook = report.hooks.get(group)?;
        if report.is_silent || !hook.is_trusted {
            return None;
        }
        Some(hook.progress.order.wait.as_ref()?.index)
    }

    /// Returns whether a site has taken the instance with the normalized `key` from `host`, and no
    /// retirement of it is under way.
    pub(super) fn is_retired(&self, host: &str, key: &str) -> bool {
        if self.sites.is_empty() {
            return false;
        }
        let key = format!("/{key}");
        let Some((site, service, _)) = site_layout::parse_instance_key(&key) else {
            return false;
        };

        // Compare the key, because a hand-written hook of the same name may have returned.
        let hook_key = site_layout::hook_key(site, service);
        let has_hook = |report: &ReportedHooks| {
            !report.is_silent && report.hook_keys.get(service) == Some(&hook_key)
        };
        self.sites
            .get(site)
            .is_some_and(|placement| placement.excludes(service, host))
            && !self.hosts.get(host).is_some_and(has_hook)
    }
}

impl ReportedHooks {
    pub(super) fn find_site(&self, name: &str) -> Option<&ReportedSite> {
        self.site.as_ref().filter(|site| site.name == name)
    }
}
