//! Generates the hook of a service, with every safeguard turned on.
//!
//! The files in `tests/data/site` freeze the text. A new setting must appear only in the services that use it.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::secrecy::has_private_key;
use oxetcd_base::yaml::strict::needs_escape;
use oxetcd_fleet::compiled_hook::UNIT_SETTING;
use oxetcd_hookfile::schema::probe::quote_for_shell;
use oxetcd_hookfile::schema::site::{DEFAULT_HEALTH_TIMEOUT, WRITTEN_DEFAULT_TIMEOUT};

use super::health::{self, HeaderFile, build_probe};
use super::resolve::Resolved;
use super::values::Values;
use crate::service::paths::Content;
use crate::service::{HEALTH_FIELDS, PRIMARY_FIELDS};
use crate::settings::{Kind, PATH, SERVICE, Setting, Shape};

/// Returns the text of a service's hook, or `None` if no host runs the service.
///
/// The top level has the settings of the first target. Each entry of `targets` replaces the settings that differ.
pub(super) fn format_hook(
    site: &str,
    resolved: &Resolved<'_>,
    after: &BTreeSet<&str>,
) -> Option<String> {
    let mut variants: Vec<(&Values<'_>, Vec<&String>)> = Vec::new();
    for (target, values) in &resolved.targets {
        match variants.iter_mut().find(|(known, _)| *known == values) {
            Some((_, targets)) => targets.push(target),
            None => variants.push((values, vec![target])),
        }
    }

    let mut hook = build_settings(site, resolved, variants.first()?.0);
    let mut entries = Vec::new();
    for (values, targets) in variants {
        let mut entry = build_settings(site, resolved, values);
        entry
            .as_object_mut()?
            .retain(|name, value| hook[name] != *value);
        entry["for"] = json!(targets);
        entries.push(entry);
    }

    if !after.is_empty() {
        hook["after"] = json!(after);
    }
    hook["targets"] = Value::Array(entries);
    hook.sort_all_objects();
    Some(escape_for_yaml(&hook.to_string()))
}

fn build_settings(site: &str, resolved: &Resolved<'_>, values: &Values<'_>) -> Value {
    let name = resolved.service.name;
    let mut keys = vec![layout::service_prefix(site, name)];
    if !resolved.service.secrets.is_empty() {
        keys.push(layout::secrets_prefix(site, name));
    }

    let backends: Vec<&String> = resolved.usage.backends.keys().collect();
    let mut hook = json!({
        "key": keys,
        "site": {"name": site, "backends": backends, "overwrite": false},
        "files": build_files(site, resolved, values),
        "environment": {"DEBIAN_FRONTEND": "noninteractive"},
        "services": [],
        // The pace is the service's `at-once`, which is below `site`.
        "rollout": {"at-once": 1},
        "prune": true,
        "wait": {"min": 0},
    });

    copy_settings(&mut hook, SERVICE, "", values);
    add_units(&mut hook, resolved, values);

    if values.get("before-start").is_some() || values.get("after-start").is_some() {
        hook["on-failure"] = json!("rollback");
        // These steps run around the hook's command, so a service without a unit needs one too.
        if values.unit().is_none() {
            hook["command"] = json!("true");
        }
    }

    if values.unit().is_some() || values.get("health").is_some() {
        hook["verify"] = json!(build_probe(site, resolved.service, values).to_words());
        let default = json!(DEFAULT_HEALTH_TIMEOUT.as_secs());
        let timeout = &mut hook["verify-timeout"];
        if timeout.is_null() {
            *timeout = default;
        } else if *timeout == default {
            *timeout = json!(WRITTEN_DEFAULT_TIMEOUT);
        }
        hook["on-failure"] = json!("rollback");
    }
    let health = health::to_setting(resolved.service, HEALTH_FIELDS, values);
    if let Some(options) = health.and_then(|health| health.options) {
        hook["site"]["health"] = health::to_stored(&options);
    }
    if let Some(primary) = health::to_setting(resolved.service, PRIMARY_FIELDS, values) {
        hook["site"]["primary"] = health::to_stored_primary(&primary);
    }
    hook
}

/// Copies the settings of `table` that have a slot. `dest` is the path that has them, or empty for the service.
fn copy_settings(mapping: &mut Value, table: &[Setting], dest: &str, values: &Values<'_>) {
    for setting in table {
        let texts = values.list_for_path(dest, setting.name);
        let (Some(path), Some(text)) = (setting.to_path(), texts.first()) else {
            continue;
        };

        let slot = path
            .iter()
            .fold(&mut *mapping, |outer, name| &mut outer[name]);
        *slot = match setting.shape {
            Shape::Values(_) => json!(BTreeSet::from_iter(texts)),
            Shape::Scalar(Kind::Boolean | Kind::True) => json!(text == "true"),
            Shape::Scalar(Kind::Port | Kind::Time | Kind::Timeout) => to_number(text),
            Shape::Scalar(Kind::Minimum) if text != "majority" => to_number(text),
            Shape::Scalar(_)
            | Shape::ScalarOrTable(..)
            | Shape::Headers
            | Shape::List(_)
            | Shape::Addresses
            | Shape::Hosts
            | Shape::Variables
            | Shape::Sections(_) => json!(text),
        };
    }
}

fn add_units(hook: &mut Value, resolved: &Resolved<'_>, values: &Values<'_>) {
    let units = values.units();
    let (Some((first, others)), Some(main)) = (units.split_first(), values.unit()) else {
        return;
    };

    hook["site"][UNIT_SETTING] = json!(first);
    if !others.is_empty() {
        hook["site"]["more-units"] = json!(others);
    }
    hook["services"] = json!([main.trim_suffix(".service")]);

    let reloads = values.get("reload").is_some();
    let verb = if reloads {
        "reload-or-restart"
    } else {
        "restart"
    };
    let names = Vec::from_iter(units.iter().map(|unit| quote_for_shell(unit))).join(" ");
    hook["command"] = Value::from(format!(
        "systemctl enable {names} && systemctl {verb} {names}"
    ));
    if reloads {
        hook["withdraw"] = json!(false);
    }

    let mut paths = Vec::from_iter(resolved.service.paths.keys());
    paths.retain(|dest| values.get_for_path(dest, "on-change").is_some());
    if !paths.is_empty() {
        hook["site"]["reloading-paths"] = json!(paths);
    }
}

fn build_files(site: &str, resolved: &Resolved<'_>, values: &Values<'_>) -> Vec<Value> {
    let service = resolved.service;
    let mut items = Vec::new();

    for (dest, path) in &service.paths {
        let mut item = match path.content {
            Content::File { name, template, .. } => {
                let key = layout::file_key(site, service.name, name);
                if template.is_some() {
                    json!({"source-key": key, "syntax": "ansible", "create-dirs": true})
                } else {
                    json!({"copy": key, "create-dirs": true})
                }
            }
            Content::Directory => json!({"directory": true, "create-dirs": true}),
            Content::Link => json!({"create-dirs": true}),
            Content::KeptLink(target) => json!({"link": target, "create-dirs": true}),
            Content::Absent => json!({"absent": true}),
        };
        item["dest"] = json!(dest);
        copy_settings(&mut item, PATH, dest, values);

        if let (None, Content::File { source, .. }) = (item.get("mode"), &path.content) {
            let is_private = resolved.usage.private_paths.contains(dest.as_str())
                || has_private_key(&source.bytes);
            let mode = if source.is_executable { 0o755 } else { 0o644 };
            let mask = if is_private { 0o700 } else { 0o777 };
            item["default-mode"] = json!(format!("{:04o}", mode & mask));
        }
        items.push(item);
    }

    for &header in resolved.usage.secret_headers.keys() {
        let HeaderFile { dest, key } = HeaderFile::new(site, service.name, header);
        items.push(json!({"dest": dest, "source-key": key, "syntax": "ansible", "mode": "0600"}));
    }

    // Hosts drop this item. Stored hooks have it, and a plan of 0.9.0 would show a change without it.
    if values.unit().is_some() {
        items.push(json!({"dest": to_announcer_path(site, service.name)}));
    }
    items
}

pub(crate) fn to_announcer_path(site: &str, service: &str) -> String {
    let unit = layout::announcer_unit(site, service);
    format!("{}/{unit}", layout::UNIT_DIRECTORY)
}

fn to_number(canonical: &str) -> Value {
    Value::Number(
        canonical
            .parse()
            .expect("a canonical port or time is a decimal number"),
    )
}

/// Escapes the characters that JSON allows in a string and YAML does not, because hosts parse a hook as YAML.
pub(crate) fn escape_for_yaml(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for letter in json.chars() {
        if needs_escape(letter) {
            escaped.push_str(&format!("\\u{:04x}", u32::from(letter)));
        } else {
            escaped.push(letter);
        }
    }
    escaped
}
