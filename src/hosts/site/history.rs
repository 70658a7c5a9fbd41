//! Translates a stored hook back into the settings of its service, for the history of a site.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::migrate;
use crate::settings::{HEALTH, Kind, PATH, SERVICE, Shape};

/// Lists the settings in the stored hook of `service`, each with a target to which it applies. Returns
/// `None` if `json` is no such hook.
pub fn describe_hook(site: &str, service: &str, json: &[u8]) -> Option<BTreeSet<(String, String)>> {
    let mut hook: Value = serde_json::from_slice(json).ok()?;
    migrate::clear_announcer_template(&mut hook, site, service);

    let mut facts = BTreeSet::new();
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
    for setting in SERVICE {
        let Some(path) = setting.to_path() else {
            continue;
        };
        let (name, value) = (
            setting.name,
            path.iter().fold(hook, |outer, name| &outer[name]),
        );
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
    let site = &hook["site"];
    for kind in ["path", "command"] {
        if let Some(test) = site["primary"].get(kind) {
            settings.push(format!("primary: {test}"));
        }
    }

    for (check, options) in [
        ("health", &site["health"]),
        ("primary", &site["primary"]["options"]),
    ] {
        for time in HEALTH {
            if let (Shape::Scalar(Kind::Seconds), Some(value)) =
                (time.shape, options.get(time.name))
            {
                settings.push(format!("{check}.{}: {value}", time.name));
            }
        }

        // Omit the headers' values, which may be credentials.
        for (name, _) in options["headers"].as_object().into_iter().flatten() {
            settings.push(format!("{check}.headers: {name}"));
        }
    }

    for file in hook["files"].as_array().into_iter().flatten() {
        let path = file["dest"].as_str().unwrap_or_default();
        let copied = PATH.iter().filter(|setting| setting.slot.is_some());
        for name in copied.map(|setting| setting.name).chain(["default-mode"]) {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compile;
    use crate::tests::edit_example;

    #[test]
    fn the_written_settings_are_read_back() {
        let settings = "restart: shop\nport: 8000\npackages: [b, a]\nat-once: 2\nmin-healthy: 1\n\
                        health-timeout: 1m\noverwrite: true\nhealth: {path: /ok, interval: 5}\nprimary: /primary\n\
                        files: {/srv/data: {directory: true, mode: '0750'}}";
        let sources = edit_example(&[("services/shop/service.yaml", settings)]);
        let compiled = compile(&sources).expect("a valid site");

        let hook = &compiled.keys["/sites/production/hooks/shop"];
        let facts = describe_hook("production", "shop", hook).expect("a hook");
        for expected in [
            "restart: shop.service",
            "port: 8000",
            r#"packages: ["a","b"]"#,
            r#"at-once: "2""#,
            "min-healthy: 1",
            "health-timeout: 60",
            "overwrite: true",
            r#"health.path: "/ok""#,
            "health.interval: 5",
            r#"primary: "/primary""#,
            "/srv/data: directory true",
            r#"/srv/data: mode "0750""#,
        ] {
            let fact = (expected.to_owned(), String::from("h2"));
            assert!(facts.contains(&fact), "{expected}: {facts:?}");
        }
    }

    #[test]
    fn the_announcers_template_in_a_stored_hook_is_no_setting() {
        let hook = include_bytes!("../../../tests/data/site/shop.hook.json");
        let facts = describe_hook("production", "shop", hook).expect("a hook");

        assert!(facts.iter().any(|(text, _)| text == "port: 8000"));
        assert!(!facts.iter().any(|(text, _)| text.contains("announce")));
    }
}
