//! Tells what becomes of the files that a change takes out of a hook.

use std::collections::BTreeMap;
use std::path::Path;

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::hook_keys::GroupHost;
use oxetcd_hookfile::leftovers::describe_paths;
use oxetcd_hookfile::schema::key_hook::parse_key_hook;

use super::Checker;
use super::definitions::{DroppedPaths, HookChange};
use super::finding::{Finding, Severity};

impl DroppedPaths {
    pub(crate) fn describe(&self) -> Option<String> {
        if self.paths.is_empty() {
            return None;
        }

        let paths = describe_paths(&self.paths);
        Some(if self.are_pruned {
            format!("removes {paths}, except what the hook is not known to have created")
        } else {
            format!("leaves {paths} on its hosts, because it has no `prune: true`")
        })
    }
}

impl Checker<'_> {
    pub(super) fn find_dropped_paths(&self, changes: &mut [HookChange<'_>]) {
        let found = Vec::from_iter(
            changes
                .iter()
                .map(|change| self.compare_paths(change, changes)),
        );
        for (change, dropped) in changes.iter_mut().zip(found) {
            change.dropped = dropped.unwrap_or_default();
        }
    }

    /// Repeats what hosts report about removed hooks, if the proposal owns hooks of these hosts.
    pub(super) fn check_leftovers(&mut self) {
        let proposal = self.proposal;
        let mut hosts: BTreeMap<&str, Vec<&str>> = BTreeMap::new();

        for group in proposal.groups {
            let mut prefixes = proposal.wanted.prefixes.iter();
            let is_owned = prefixes.any(|prefix| {
                Path::new(&group.prefix).starts_with(prefix) || group.has_key(prefix)
            });
            if !is_owned || group.api != proposal.wanted.api {
                continue;
            }

            for host in group.hosts.iter().filter(|host| host.is_trusted) {
                for warning in &host.leftovers {
                    hosts.entry(warning).or_default().push(&host.name);
                }
            }
        }

        for (warning, mut names) in hosts {
            names.sort_unstable();
            names.dedup();
            let finding = Finding::new(Severity::Existing, warning.to_owned());
            self.add(finding.with_origin(&format!("on {}", join_names(names))));
        }
    }

    fn compare_paths(
        &self,
        change: &HookChange<'_>,
        all: &[HookChange<'_>],
    ) -> Option<DroppedPaths> {
        let before = change.diff.before.as_deref()?;
        let old = parse_key_hook(self.proposal.wanted.api, &change.key, before).ok()?;
        let last = change.definition.as_ref().map_or(&old, |new| &new.hook);

        let mut paths = Vec::new();
        for dest in old.list_dests() {
            let mut hosts = change.hosts.iter();
            let stays_named = hosts.all(|host| all.iter().any(|other| gives(other, host, dest)));
            if !stays_named && !old.wants_absent(dest) && !self.proposal.hides_values {
                paths.push(dest.to_owned());
            }
        }
        Some(DroppedPaths {
            paths,
            are_pruned: last.prunes,
        })
    }
}

/// Returns whether `change` gives `host` a hook that names `dest`.
fn gives(change: &HookChange<'_>, host: &GroupHost, dest: &Path) -> bool {
    let Some(definition) = &change.definition else {
        return false;
    };
    definition.hook.list_dests().any(|named| named == dest)
        && change.hosts.iter().any(|other| other.name == host.name)
}
