//! Tracks changes to the keys that store hook definitions.
//!
//! A host applies such a change in two steps:
//!
//! 1. It loads the definition. This step is tracked as if it were a hook named [`SOURCE_NAME`].
//! 2. It runs the hook. This step is tracked once the host reports that it has loaded the hook.

use std::borrow::Cow;
use std::collections::BTreeSet;

use oxetcd_base::api::Api;
use oxetcd_fleet::hook_source::{HookSource, SOURCE_NAME};
use oxetcd_fleet::rollout::history::KeyChange;
use oxetcd_fleet::rollout::state::ChangeRecord;
use oxetcd_fleet::rollout::{Group, KeyScope};

use super::hooks::FleetHooks;
use super::sites::to_load;

/// The maximum number of keys that a change waits for each host to load, beside those that the host
/// reports as hooks. The limit keeps the change's record small even if a `hooks-from` prefix holds
/// many keys that are not hooks.
const LOADS_MAX: usize = 256;

impl<'a> FleetHooks<'a> {
    /// Lists each host's `hooks-from` prefixes, from which it loads hook definitions.
    pub(super) fn list_source_scopes(self) -> impl Iterator<Item = KeyScope> {
        let reports = self.reports.hosts.values();
        let sites = reports.filter_map(|report| Some(&report.site.as_ref()?.source));
        let sources = self.list_sources().map(|(_, source)| source).chain(sites);
        sources.map(|source| KeyScope::below(source.api, &source.prefixes))
    }

    /// Lists the host, the identity and the keys of each load. A host has a load for each of its
    /// `hooks-from` prefixes, each definition that it has rejected, and each service of its site.
    pub(super) fn list_loads(self) -> Vec<(&'a String, Group, KeyScope)> {
        let mut loads = Vec::new();
        for (host, source) in self.list_sources() {
            let rejected = source.rejected.iter().map(|hook| &hook.key);
            for key in source.prefixes.iter().chain(rejected) {
                let load = Group::new(source.api, key, SOURCE_NAME);
                loads.push((host, load, KeyScope::below(source.api, [key])));
            }
        }

        for (site, placement) in &self.reports.sites {
            for (service, host) in placement.list() {
                if self.reports.may_be_in_site(host, site) {
                    let load = to_load(site, service);
                    let scope = KeyScope::of_key(load.api, &load.key);
                    loads.push((host, load, scope));
                }
            }
        }
        loads
    }

    /// Adds a requirement to `record`: before `change` counts as successful, the hosts must load
    /// the hook definitions that the change modifies.
    pub(super) fn cover_loads(self, record: &mut ChangeRecord, change: &KeyChange) {
        for (host, source) in self.list_sources() {
            let scope = KeyScope::below(source.api, &source.prefixes);
            if !change.is_watched_by(&scope) {
                continue;
            }

            let keys = change
                .keys
                .keys()
                .filter(|key| scope.watches(change.api, key));
            let loaded = self.reports.hosts[host].hook_keys.values();
            let rejected = source.rejected.iter().map(|hook| &hook.key);
            let definitions = BTreeSet::from_iter(loaded.chain(rejected));

            for (position, key) in keys.enumerate() {
                if position < LOADS_MAX || definitions.contains(key) {
                    record.cover(&Group::new(source.api, key, SOURCE_NAME), host);
                }
            }
        }
    }

    /// Adds a requirement to `record`: if the change edits the definition of a state hook, that
    /// hook must succeed too. A hook is added only after its host has loaded it from the edited
    /// key.
    pub(super) fn cover_loaded_hooks(self, record: &mut Cow<'_, ChangeRecord>) {
        let mut loads = BTreeSet::<(&str, Api, &str)>::new();
        for covered in &record.covered {
            let load = &covered.group;
            if load.hook == SOURCE_NAME {
                let hosts = covered.hosts.iter();
                loads.extend(hosts.map(|host| (host.as_str(), load.api, load.key.as_str())));
            }
        }
        if loads.is_empty() {
            return;
        }

        let mut loaded = Vec::new();
        for (host, report) in &self.reports.hosts {
            for group in report.hooks.keys() {
                // Include only hooks that watch the same keyspace (v2 or v3) as this change, because
                // indices from different keyspaces are not comparable.
                if let Some(key) = report.hook_keys.get(&group.hook)
                    && loads.contains(&(host.as_str(), group.api, key.as_str()))
                {
                    loaded.push((group, host));
                }
            }
        }

        for (group, host) in loaded {
            if !self.find(group, host).is_in_previous_rollout() {
                record.to_mut().cover(group, host);
            }
        }
    }

    fn list_sources(self) -> impl Iterator<Item = (&'a String, &'a HookSource)> {
        let hosts = self.reports.hosts.iter();
        hosts.filter_map(|(host, report)| Some((host, report.source.as_ref()?)))
    }
}

/// Returns whether the change may define further hooks, which are known only once a host reports them.
pub(super) fn may_lack_loads(record: &ChangeRecord) -> bool {
    let loads = record
        .covered
        .iter()
        .filter(|covered| covered.group.hook == SOURCE_NAME);
    loads.count() >= LOADS_MAX
}
