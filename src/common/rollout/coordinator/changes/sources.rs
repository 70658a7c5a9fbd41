//! Tracks changes to the keys that store hook definitions.
//!
//! A host applies such a change in two steps:
//!
//! 1. It loads the definition. This step is tracked as if it were a hook named [`SOURCE_NAME`].
//! 2. It runs the hook. This step is tracked once the host reports that it has loaded the hook.

use std::collections::BTreeSet;

use oxetcd_base::api::Api;
use oxetcd_fleet::hook_source::{HookSource, SOURCE_NAME};
use oxetcd_fleet::rollout::history::KeyChange;
use oxetcd_fleet::rollout::state::ChangeRecord;
use oxetcd_fleet::rollout::{Group, HookResult, KeyScope};

use super::hooks::FleetHooks;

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
        sources.map(|source| to_scope(source, &source.prefixes))
    }

    /// Returns each host's progress in loading the current hook definitions. There is one result
    /// for each of the host's `hooks-from` prefixes, and one for each definition that it rejected.
    ///
    /// - `is_selected` chooses which prefixes and definitions to include.
    /// - `find_since` returns the store index just before the last change to a prefix or
    ///   definition. A host must get past that index to be up to date.
    pub(super) fn rate_sources(
        self,
        is_selected: impl Fn(&KeyScope) -> bool,
        mut find_since: impl FnMut(KeyScope) -> u64,
    ) -> Vec<HookResult> {
        let mut results = Vec::new();

        for (host, source) in self.list_sources() {
            let rejected = source.rejected.iter().map(|hook| &hook.key);
            for key in source.prefixes.iter().chain(rejected) {
                let scope = to_scope(source, std::slice::from_ref(key));
                if is_selected(&scope) {
                    let load = to_load(source, key);
                    results.push(self.find(&load, host).rate(find_since(scope)));
                }
            }
        }
        results.extend(self.rate_site_loads(is_selected, find_since));
        results
    }

    /// Adds a requirement to `record`: before `change` counts as successful, the hosts must load
    /// the hook definitions that the change modifies.
    pub(super) fn cover_loads(self, record: &mut ChangeRecord, change: &KeyChange) {
        for (host, source) in self.list_sources() {
            let scope = to_scope(source, &source.prefixes);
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
                    record.cover(&to_load(source, key), host);
                }
            }
        }
    }

    /// Adds a requirement to `record`: if the change edits the definition of a state hook, that
    /// hook must succeed too. A hook is added only after its host has loaded it from the edited
    /// key.
    pub(super) fn cover_loaded_hooks(self, record: &mut ChangeRecord) {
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
                record.cover(group, host);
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

fn to_load(source: &HookSource, key: &str) -> Group {
    Group {
        api: source.api,
        key: key.to_owned(),
        hook: SOURCE_NAME.to_owned(),
    }
}

fn to_scope(source: &HookSource, keys: &[String]) -> KeyScope {
    KeyScope {
        api: source.api,
        keys: keys.to_vec(),
        recursive: true,
    }
}
