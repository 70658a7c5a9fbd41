//! Finds paths that two hooks of one host would both own.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::hook_keys::to_hook_name;
use oxetcd_hookfile::path_claims::{Nesting, PathClaims};
use oxetcd_hookfile::schema::path_item::{PathKind, to_nesting};

use super::Checker;
use super::definitions::{Definition, HookChange};
use super::finding::Finding;

impl<'a> Checker<'a> {
    /// Warns of each path of a changed hook that conflicts with another hook of the same host.
    pub(super) async fn check_owners(&mut self, changes: &[HookChange<'_>]) {
        let added = changes.iter().filter(|change| change.definition.is_some());
        let hosts = BTreeSet::from_iter(
            added
                .flat_map(|change| &change.hosts)
                .map(|host| host.name.as_str()),
        );

        // Most hosts have the same hooks, so check each set of hooks once.
        let mut by_hooks: BTreeMap<_, Vec<&str>> = BTreeMap::new();
        for (host, keys) in self.list_hook_keys(&hosts) {
            by_hooks.entry(keys).or_default().push(host);
        }

        for (keys, hosts) in by_hooks {
            let mut definitions = Vec::new();
            for (key, prefix) in keys {
                if let Some(value) = self.read_value(prefix, key).await {
                    definitions
                        .extend(Definition::parse(self.proposal.wanted.api, key, &value).ok());
                }
            }
            self.compare_claims(&definitions, &join_names(hosts));
        }
    }

    /// Returns the keys from which each of `hosts` takes hooks after the change, with their prefixes.
    fn list_hook_keys(
        &self,
        hosts: &BTreeSet<&str>,
    ) -> BTreeMap<&'a str, BTreeMap<&'a str, &'a str>> {
        let mut by_host: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
        for group in self.proposal.groups {
            let wanted =
                Vec::from_iter(self.wanted.keys().copied().filter(|key| group.has_key(key)));

            for host in group
                .hosts
                .iter()
                .filter(|host| host.is_trusted && hosts.contains(host.name.as_str()))
            {
                let staying = host
                    .hook_keys
                    .iter()
                    .map(String::as_str)
                    .filter(|key| !self.is_changed(key));
                let keys = staying.chain(wanted.iter().copied()).filter(|key| {
                    host.local_hooks
                        .iter()
                        .all(|local| local != to_hook_name(key))
                });
                by_host
                    .entry(host.name.as_str())
                    .or_default()
                    .extend(keys.map(|key| (key, group.prefix.as_str())));
            }
        }
        by_host
    }

    fn compare_claims(&mut self, definitions: &[Definition], hosts: &str) {
        let mut claims = PathClaims::default();
        let mut conflicts = Vec::new();
        for definition in definitions {
            for (path, nesting, index) in self.list_claims(definition) {
                conflicts.extend(claims.add(&path, nesting, (definition, index)));
            }
        }

        for conflict in conflicts {
            let ((path, outer), (_, inner)) = (conflict.outer, conflict.inner);
            let [first, second] = [outer, inner].map(|(definition, _)| definition.key.as_str());
            let (definition, index) = if self.is_changed(second) {
                inner
            } else {
                outer
            };

            // Two keys with one name have an error of their own.
            if self.is_changed(&definition.key) && to_hook_name(first) != to_hook_name(second) {
                let text = format!(
                    "the hooks {first} and {second} both need {} on {hosts}, so one of them would fail; keep the path in one hook",
                    path.display()
                );
                self.add(Finding::warning(text).at(definition.locate(Some(index), "dest")));
            }
        }
    }

    /// Lists the paths of a hook, each with the position of its item. Of a `copy-dir`, it has only
    /// the files that are in the proposal.
    fn list_claims(&self, definition: &Definition) -> Vec<(PathBuf, Nesting, usize)> {
        let hook = &definition.hook;
        let mut claims = Vec::new();
        for (index, template) in hook.templates.iter().enumerate() {
            claims.push((template.dest.clone(), Nesting::Nothing, index));
        }

        for (index, item) in (hook.templates.len()..).zip(&hook.paths) {
            // Another hook may write through a link to a directory.
            let nesting = if matches!(item.kind, PathKind::Link(_)) {
                Nesting::Anything
            } else {
                to_nesting(&item.kind)
            };
            claims.push((item.dest.clone(), nesting, index));

            if let PathKind::CopyDir(prefix) = &item.kind {
                let names = self
                    .wanted
                    .keys()
                    .filter_map(|key| key.strip_prefix(prefix.as_str())?.strip_prefix('/'));
                claims.extend(names.map(|name| (item.dest.join(name), Nesting::Nothing, index)));
            }
        }
        claims
    }
}
