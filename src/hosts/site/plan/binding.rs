//! Binds a site's host names to enrolled keys, and finds the target of each host.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::site_layout as layout;
use oxetcd_fleet::site::{Assignment, Assignments, SiteStatus};

use super::model::{PlanInput, RightsChange};
use crate::{Check, Diagnostic, Place};

/// Lists the hosts that must join before the site can be applied.
pub fn list_missing(input: &PlanInput<'_>) -> Vec<String> {
    let stored = read_stored(input);
    let is_missing = |name: &&String| {
        let host = input.status.hosts.get(*name);
        let has_joined = host.is_some_and(|host| host.has_opted_in);
        let is_known = stored.targets.get(*name).is_some_and(is_bound);
        !is_role(name) && !has_joined && !is_known && !input.allowed_missing.contains(name)
    };

    let targets = input.compiled.assignments.targets.keys();
    targets.filter(is_missing).cloned().collect()
}

/// Returns the stored assignments. An invalid document counts as empty, because it grants nothing.
pub(super) fn read_stored(input: &PlanInput<'_>) -> Assignments {
    let key = layout::assignments_key(&input.compiled.header.name);
    let json = input.stored.keys.get(&key);
    json.and_then(|json| Assignments::parse(json))
        .unwrap_or_default()
}

/// Returns the compiled assignments with the identity of each host.
pub(super) fn bind(input: &PlanInput<'_>, stored: &Assignments) -> Assignments {
    let mut bound = input.compiled.assignments.clone();

    for (name, assignment) in &mut bound.targets {
        let host = input.status.hosts.get(name);
        if let Some(host) = host.filter(|host| host.has_opted_in) {
            assignment.key.clone_from(&host.key);
            assignment.member = host.key.is_none();
        } else {
            // Keep the binding of a host that is off, so that it can catch up.
            let earlier = stored.targets.get(name);
            assignment.key = earlier.and_then(|earlier| earlier.key.clone());
            assignment.member = earlier.is_some_and(|earlier| earlier.member);
        }
    }
    bound
}

/// Returns an error for each host that has not joined, or that has joined under a member's name.
pub(super) fn check_hosts(input: &PlanInput<'_>, bound: &Assignments) -> Vec<Diagnostic> {
    let compiled = input.compiled;
    let site = &compiled.header.name;
    let mut errors = Vec::new();

    for name in list_missing(input) {
        let remedy = if input.status.members.contains_key(&name) {
            format!(
                "a member opts in only if a group names it when it joins, so run \
                 `etcdctl site join --host {name}`, which lets whoever may apply \
                 this site control the cluster. Otherwise wait if it is still starting"
            )
        } else {
            format!(
                "wait if it is still starting, correct its name, join it with etcdctl site join PACKAGE --host {name}"
            )
        };
        let message = format!(
            "the host {name} has not joined the site {site}; {remedy}, or pass --allow-missing {name}"
        );
        errors.push(
            compiled
                .locate(Place::Host(&name), message)
                .with_check(Check::MissingHost),
        );
    }

    for (name, assignment) in &bound.targets {
        if assignment.key.is_some() && compiled.header.members.contains_key(name) {
            let message = format!(
                "{name} is in `members`, but has joined as a worker; take it out of `members`, or join it as a member"
            );
            errors.push(compiled.locate(Place::Host(name), message));
        }
    }
    errors
}

/// Returns the target of each host to which `assignments` give hooks.
pub(super) fn match_hosts(
    assignments: &Assignments,
    status: &SiteStatus,
) -> BTreeMap<String, String> {
    let mut targets = BTreeMap::new();

    for (name, assignment) in &assignments.targets {
        let host = status.hosts.get(name);
        let is_replaced = host.is_some_and(|host| host.has_opted_in && host.key != assignment.key);
        if is_bound(assignment) && !is_replaced {
            targets.insert(name.clone(), name.clone());
        }
    }

    for (name, host) in &status.hosts {
        let Some(role) = &host.role else {
            continue;
        };
        let target = format!("@{role}");
        let is_named = assignments.targets.contains_key(name);
        if host.has_opted_in && !is_named && assignments.targets.contains_key(&target) {
            targets.insert(name.clone(), target);
        }
    }
    targets
}

/// Compares the rights of workers and roles. Members can read everything anyway.
pub(super) fn compare_rights(old: &Assignments, new: &Assignments) -> Vec<RightsChange> {
    let unassigned = Assignment::default();
    let targets = BTreeSet::from_iter(old.targets.keys().chain(new.targets.keys()));
    let mut changes = Vec::new();

    for target in targets {
        let before = old.targets.get(target).unwrap_or(&unassigned);
        let after = new.targets.get(target).unwrap_or(&unassigned);
        let is_new_key = after.key.is_some() && after.key != before.key;

        let had = list_granted(target, before);
        let has = list_granted(target, after);
        if had == has && !is_new_key {
            continue;
        }

        let gains = has
            .iter()
            .filter(|service| is_new_key || !had.contains(*service));
        changes.push(RightsChange {
            target: target.clone(),
            key: after.key.as_ref().or(before.key.as_ref()).cloned(),
            is_new_key,
            needs_consent: is_new_key && is_bound(before),
            gains: gains.cloned().collect(),
            loses: had.difference(&has).cloned().collect(),
        });
    }
    changes
}

fn list_granted(target: &str, assignment: &Assignment) -> BTreeSet<String> {
    if is_role(target) || assignment.key.is_some() {
        assignment.services.clone()
    } else {
        BTreeSet::new()
    }
}

pub(super) fn is_role(target: &str) -> bool {
    target.starts_with('@')
}

fn is_bound(assignment: &Assignment) -> bool {
    assignment.member || assignment.key.is_some()
}
