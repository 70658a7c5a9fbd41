//! Warns of a variable that unrelated groups give to one host. Their names or depths then decide, as in Ansible,
//! and nothing in the site shows that one group is meant to win.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::util::plural::join_names;
use oxetcd_base::yaml::node::Node;
use oxetcd_base::yaml::read::read_first;

use super::Check;
use crate::compile::resolve::Resolved;
use crate::diagnostic::findings::Findings;
use crate::inventory::Inventory;
use crate::inventory::variables::{GroupValue, Variables, strip_extension};
use crate::load::sources::Sources;

/// A value that replaces that of an unrelated group.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Conflict<'a> {
    name: &'a str,
    winner: &'a str,
    is_inline: bool,
    loser: &'a str,
}

pub(crate) fn check(
    sources: &Sources,
    inventory: &Inventory,
    variables: &Variables,
    mappings: &[(&str, Node)],
    services: &BTreeMap<&str, Resolved<'_>>,
    findings: &mut Findings,
) {
    let mut conflicts: BTreeMap<Conflict<'_>, BTreeSet<&str>> = BTreeMap::new();
    for resolved in services.values() {
        let service = resolved.service;
        let names = resolved.usage.words.iter().filter(|name| {
            !service.overrides.contains_key(*name) && !service.secrets.contains_key(*name)
        });

        for name in names {
            for target in resolved.targets.keys() {
                let values = variables.list_group_values(inventory, target, name);
                if let Some(conflict) = find_conflict(inventory, name, &values) {
                    conflicts.entry(conflict).or_default().insert(target);
                }
            }
        }
    }

    for (conflict, hosts) in conflicts {
        let (file, line) = conflict
            .locate(sources, mappings)
            .unwrap_or((&sources.site_file, 1));
        let Conflict {
            name,
            winner,
            loser,
            ..
        } = conflict;
        let message = format!(
            "this {name} of the group {winner} replaces that of {loser} on {}, although neither group contains the other; \
             put the exception into a child group or into host_vars",
            join_names(hosts)
        );
        findings.report(Check::AmbiguousVariable, file, line, message);
    }
}

fn find_conflict<'a>(
    inventory: &Inventory,
    name: &'a str,
    values: &[GroupValue<'a>],
) -> Option<Conflict<'a>> {
    let (winner, others) = values.split_last()?;
    let loser = others.iter().rfind(|other| {
        other.value != winner.value && !inventory.are_related(other.group, winner.group)
    })?;

    Some(Conflict {
        name,
        winner: winner.group,
        is_inline: winner.is_inline,
        loser: loser.group,
    })
}

impl Conflict<'_> {
    /// Returns the file and the line of the winning value.
    fn locate<'s>(
        &self,
        sources: &'s Sources,
        mappings: &[(&'s str, Node)],
    ) -> Option<(&'s str, usize)> {
        let find_name = |mapping: &Node| {
            let entries = mapping.quiet_entries();
            let entry = entries.iter().rfind(|entry| entry.written == self.name)?;
            Some(entry.position.line)
        };

        if self.is_inline {
            let file = sources.site_file.as_str();
            let (root, _) = read_first(&sources.files.get(file)?.to_lossy_text()).ok()?;
            let vars = root.get("groups")?.get(self.winner)?.get("vars")?;
            return Some((file, find_name(vars)?));
        }

        mappings.iter().rev().find_map(|(file, mapping)| {
            let entry = file.strip_prefix("group_vars/")?.split('/').next()?;
            if strip_extension(entry) != self.winner {
                return None;
            }
            Some((*file, find_name(mapping)?))
        })
    }
}
