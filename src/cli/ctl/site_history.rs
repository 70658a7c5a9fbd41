//! Describes a recorded change of a site by its hosts, settings, variables and files.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use oxetcd_base::access::site_layout as layout;
use oxetcd_client::HistoryError;
use oxetcd_fleet::history::{HistoryEntry, HistoryQuery, KeyDiff};
use oxetcd_fleet::site::Assignments;
use oxetcd_fleet::site_names::name_key;
use oxetcd_template::site::{SiteVars, VarValue};

use crate::session::Session;
use crate::terminal::diff::{DiffValues, format_key_diff, indent_safely};

/// The settings of `service.yaml` that have a value of their own in the hook, with its JSON pointer.
const SETTINGS: [(&str, &str); 20] = [
    ("packages", "/site/packages"),
    ("prepare", "/prepare"),
    ("check", "/check"),
    ("before-start", "/site/before-start"),
    ("after-start", "/site/after-start"),
    ("port", "/site/port"),
    ("health.timeout", "/site/health/timeout"),
    ("health.interval", "/site/health/interval"),
    ("primary", "/site/primary/path"),
    ("primary", "/site/primary/command"),
    ("primary.timeout", "/site/primary/options/timeout"),
    ("primary.interval", "/site/primary/options/interval"),
    ("health-timeout", "/verify-timeout"),
    ("healthy-for", "/healthy-for"),
    ("canary-healthy-for", "/site/canary-healthy-for"),
    ("at-once", "/site/at-once"),
    ("min-healthy", "/min-healthy"),
    ("timeout", "/timeout"),
    ("overwrite", "/site/overwrite"),
    ("drift", "/drift"),
];

const PATH_SETTINGS: [&str; 6] = [
    "mode",
    "default-mode",
    "owner",
    "directory",
    "link",
    "absent",
];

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
            list_settings(&serde_json::from_slice::<Value>(json).ok()?)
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

fn list_settings(hook: &Value) -> Option<Facts> {
    let mut facts = Facts::new();
    for entry in hook["targets"].as_array()? {
        let mut merged = hook.as_object()?.clone();
        merged.extend(entry.as_object()?.clone());

        for setting in describe_settings(&Value::Object(merged)) {
            for target in entry["for"].as_array()? {
                facts.insert((setting.clone(), target.as_str()?.to_owned()));
            }
        }
    }
    Some(facts)
}

/// Translates the hook of one target back into the settings of its service.
fn describe_settings(hook: &Value) -> Vec<String> {
    let mut settings = Vec::new();
    for (name, pointer) in SETTINGS {
        let value = hook.pointer(pointer).unwrap_or(&Value::Null);
        if !matches!(value, Value::Null | Value::Bool(false)) {
            settings.push(format!("{name}: {value}"));
        }
    }

    if let Some(unit) = hook["site"]["unit"].as_str() {
        let withdraws = hook["withdraw"].as_bool().unwrap_or(true);
        let verb = if withdraws { "restart" } else { "reload" };
        let mut units = vec![unit];
        units.extend(list_texts(&hook["site"]["more-units"]));
        settings.push(format!("{verb}: {}", units.join(", ")));
    }
    for path in list_texts(&hook["site"]["reloading-paths"]) {
        settings.push(format!("{path}: on-change \"reload\""));
    }
    if let Some([.., flag, health]) = hook["verify"].as_array().map(Vec::as_slice)
        && let Some(kind @ ("path" | "command")) =
            flag.as_str().and_then(|flag| flag.strip_prefix("--"))
    {
        if hook["site"]["health"].is_null() {
            settings.push(format!("health: {health}"));
        } else {
            settings.push(format!("health.{kind}: {health}"));
        }
    }

    // Omit the headers' values, which may be credentials.
    let site = &hook["site"];
    for (check, options) in [
        ("health", &site["health"]),
        ("primary", &site["primary"]["options"]),
    ] {
        for (name, _) in options["headers"].as_object().into_iter().flatten() {
            settings.push(format!("{check}.headers: {name}"));
        }
    }

    // Only the generated announcer is inline.
    let files = hook["files"].as_array().into_iter().flatten();
    for file in files.filter(|file| file["inline"].is_null()) {
        let path = file["dest"].as_str().unwrap_or_default();
        for name in PATH_SETTINGS {
            if let Some(value) = file.get(name) {
                settings.push(format!("{path}: {name} {value}"));
            }
        }
    }
    settings
}

fn list_texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}
