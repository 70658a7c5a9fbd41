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
use crate::settings::document::read_pairs;

/// The file and the line of each variable, by its group, whether it is in the site file, and its name.
type Places<'a> = BTreeMap<(String, bool, String), (&'a str, usize)>;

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

    if conflicts.is_empty() {
        return;
    }

    let places = locate_values(sources, mappings);
    for (conflict, hosts) in conflicts {
        let Conflict {
            name,
            winner,
            is_inline,
            loser,
        } = conflict;
        let place = places.get(&(winner.to_owned(), is_inline, name.to_owned()));
        let (file, line) = place.copied().unwrap_or((&sources.site_file, 1));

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

/// Finds the last definition of each variable of each group.
fn locate_values<'s>(sources: &'s Sources, mappings: &[(&'s str, Node)]) -> Places<'s> {
    let mut places = Places::new();
    let mut add = |file: &'s str, group: &str, is_inline: bool, mapping: &Node| {
        for entry in mapping.quiet_entries() {
            let variable = (group.to_owned(), is_inline, entry.written.to_owned());
            places.insert(variable, (file, entry.position.line));
        }
    };

    if let Some(source) = sources.files.get(&sources.site_file)
        && let Ok((root, _)) = read_first(&source.to_lossy_text())
    {
        for (key, section) in read_pairs(&root, "groups") {
            if let Some((group, vars)) = key.scalar().zip(section.get("vars")) {
                add(&sources.site_file, group, true, vars);
            }
        }
    }

    for (file, mapping) in mappings {
        if let Some(path) = file.strip_prefix("group_vars/") {
            let entry = path.split('/').next().unwrap_or(path);
            add(file, strip_extension(entry), false, mapping);
        }
    }
    places
}
