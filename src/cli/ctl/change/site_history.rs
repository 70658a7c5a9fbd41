//! Describes a recorded change of a site by its hosts, settings, variables and files.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::site_layout as layout;
use oxetcd_client::HistoryError;
use oxetcd_fleet::history::{HistoryEntry, HistoryQuery, KeyDiff};
use oxetcd_fleet::site::Assignments;
use oxetcd_fleet::site_names::name_key;
use oxetcd_site::describe_hook;
use oxetcd_template::site::{SiteVars, VarValue};

use crate::frame::session::Session;
use crate::frame::terminal::diff::{DiffValues, format_key_diff, indent_safely};

/// The statements of a generated document, each with a target to which it applies.
type Facts = BTreeSet<(String, String)>;

/// Adds the values that a member has withheld only because the same change also has secrets.
pub(crate) async fn add_public_values(
    session: &Session,
    site: &str,
    change: &mut HistoryEntry,
) -> Result<(), HistoryError> {
    if change.has_values {
        return Ok(());
    }

    let mut prefixes = layout::list_prefixes(site);
    prefixes.retain(|prefix| *prefix != layout::all_secrets_prefix(site));
    let mut public = BTreeMap::new();
    for prefix in prefixes {
        let query = HistoryQuery {
            id: Some(change.id),
            key: Some(prefix),
            values: true,
            ..HistoryQuery::default()
        };
        for part in session.client.fetch_history(&query).await?.changes {
            public.extend(part.keys.into_iter().map(|diff| (diff.key.clone(), diff)));
        }
    }

    for diff in &mut change.keys {
        if let Some(found) = public.remove(&diff.key) {
            *diff = found;
        }
    }
    Ok(())
}

/// Formats the change of one key. Returns `None` if the site does not generate such a key.
pub(crate) fn format_site_diff(site: &str, diff: &KeyDiff, values: DiffValues) -> Option<String> {
    let key = diff.key.to_text();
    let name = name_key(site, &key)?;
    let before = diff.before.as_deref();
    let after = diff.after.as_deref();
    if before.is_none() && after.is_none() {
        return Some(format!("? {name}\n"));
    }

    let read = |value: Option<&[u8]>| match value {
        Some(json) => list_facts(site, &key, json),
        None => Some(Facts::new()),
    };
    let (Some(old), Some(new), DiffValues::Shown) = (read(before), read(after), values) else {
        return Some(format_key_diff(name.as_bytes(), before, after, values));
    };

    let heading = format_key_diff(name.as_bytes(), before, after, DiffValues::Hidden);
    let lines = format_only_in('-', &old, &new) + &format_only_in('+', &new, &old);
    Some(heading + &indent_safely(&lines))
}

/// Formats the facts that `other` lacks.
fn format_only_in(sign: char, facts: &Facts, other: &Facts) -> String {
    let mut targets: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (statement, target) in facts.difference(other) {
        targets.entry(statement).or_default().push(target);
    }

    let mut text = String::new();
    for (statement, names) in targets {
        text += &format!("{sign}{statement}  ({})\n", names.join(", "));
    }
    text
}

/// Returns `None` for a file, a secret or an invalid document.
fn list_facts(site: &str, key: &str, json: &[u8]) -> Option<Facts> {
    match layout::parse_key(key)?.1 {
        None => Some(list_assignments(&Assignments::parse(json)?)),
        Some(service) if key == layout::vars_key(site, service) => {
            Some(list_variables(&SiteVars::from_json(json).ok()?))
        }
        Some(service) if key == layout::hook_key(site, service) => {
            describe_hook(site, service, json)
        }
        Some(_) => None,
    }
}

fn list_assignments(assignments: &Assignments) -> Facts {
    let mut facts = Facts::new();
    for (target, assignment) in &assignments.targets {
        facts.insert(("in the site".to_owned(), target.clone()));
        if let Some(key) = &assignment.key {
            facts.insert((format!("key {key}"), target.clone()));
        }
        for service in &assignment.services {
            facts.insert((format!("service {service}"), target.clone()));
        }
    }
    facts
}

fn list_variables(vars: &SiteVars) -> Facts {
    let mut facts = Facts::new();
    for target in vars.targets.keys() {
        let mut layers = vars.list_layers(target);
        layers.extend([&vars.defaults, &vars.overrides]);

        for name in layers.into_iter().flat_map(|layer| layer.keys()) {
            if let Some(value) = vars.find(target, name) {
                facts.insert((format!("{name}: {}", format_value(value)), target.clone()));
            }
        }
    }

    for (group, hosts) in &vars.groups {
        for host in hosts {
            facts.insert((format!("in the group {group}"), host.clone()));
        }
    }
    facts
}

fn format_value(value: &VarValue) -> String {
    match value {
        VarValue::Null => "null".to_owned(),
        VarValue::Bool(flag) => flag.to_string(),
        VarValue::Integer(text) | VarValue::Float(text) | VarValue::Date(text) => text.clone(),
        VarValue::Text(text) | VarValue::Template(text) => format!("{text:?}"),
        VarValue::List(items) => {
            format!(
                "[{}]",
                Vec::from_iter(items.iter().map(format_value)).join(", ")
            )
        }
        VarValue::Map(pairs) => {
            let pairs = pairs
                .iter()
                .map(|(name, item)| format!("{}: {}", format_value(name), format_value(item)));
            format!("{{{}}}", Vec::from_iter(pairs).join(", "))
        }
        VarValue::Unusable(_) => "(unusable)".to_owned(),
    }
}
