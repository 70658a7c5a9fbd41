//! Keeps the keys that an earlier release has stored for an unchanged service, so that its plan stays empty.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use oxetcd_base::access::site_layout as layout;
use oxetcd_fleet::history::ByteString;

use crate::compile::Compiled;
use crate::compile::hook::{escape_for_yaml, to_announcer_path};

type Keys = BTreeMap<String, ByteString>;

/// Replaces the compiled `keys` by the `stored` ones wherever an earlier release would have compiled those.
pub(crate) fn spare_unchanged(compiled: &Compiled, stored: &Keys, keys: &mut Keys) {
    let site = compiled.header.name.as_str();
    let mut stored = group_by_service(stored);

    for (service, mut wanted) in group_by_service(keys) {
        let stored = stored.remove(&service).unwrap_or_default();

        let key = layout::hook_key(site, &service);
        if let (Some(old), Some(new)) = (stored.get(&key), wanted.get_mut(&key)) {
            let converted = convert_hook(old, site, &service);
            let text = new.to_text().to_string();
            // Release 0.6.0 stores `health-timeout: 30` like the default.
            let with_default = text.replace(r#""verify-timeout":"30s""#, r#""verify-timeout":30"#);

            if converted == text {
                // Keep the hook even if other keys change, so that the change shows only those.
                keys.insert(key, old.clone());
            }
            if converted == text || converted == with_default {
                new.clone_from(old);
            }
        }

        // Release 0.5.0 also omits the members' addresses, and the templates have rendered without them.
        if wanted != stored
            && !compiled.addresses.has_any_in_groups()
            && let Some(vars) = compiled.vars_without_addresses.get(&service)
        {
            wanted.insert(layout::vars_key(site, &service), vars.clone());
        }

        if wanted == stored {
            keys.extend(stored);
        }
    }
}

/// Returns the text of a stored hook without the announcer's template.
fn convert_hook(stored: &ByteString, site: &str, service: &str) -> String {
    match serde_json::from_slice(stored) {
        Ok(mut hook) => {
            clear_announcer_template(&mut hook, site, service);
            escape_for_yaml(&hook.to_string())
        }
        Err(_) => stored.to_text().to_string(),
    }
}

/// Leaves only the path in the announcer's item of `files`, where releases up to 0.8.0 have stored a
/// template of its unit.
pub(crate) fn clear_announcer_template(hook: &mut Value, site: &str, service: &str) {
    let path = to_announcer_path(site, service);
    let clear = |settings: &mut Value| {
        if let Some(Value::Array(files)) = settings.get_mut("files")
            && let Some(item) = files.last_mut()
            && item["dest"] == path
            && item["inline"].is_string()
        {
            *item = json!({"dest": path});
        }
    };

    clear(hook);
    let shared = hook["files"].clone();
    let Some(Value::Array(targets)) = hook.get_mut("targets") else {
        return;
    };
    for target in targets {
        clear(target);
        // A target has its own `files` only if they differ, and the template may have been the only difference.
        if let Value::Object(settings) = target {
            settings.retain(|name, value| name != "files" || *value != shared);
        }
    }
}

fn group_by_service(keys: &Keys) -> BTreeMap<String, Keys> {
    let mut services = BTreeMap::<String, Keys>::new();
    for (key, value) in keys {
        if let Some((_, Some(service))) = layout::parse_key(key) {
            let group = services.entry(service.to_owned()).or_default();
            group.insert(key.clone(), value.clone());
        }
    }
    services
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compile;
    use crate::tests::edit_example;

    const HOOK: &str = "/sites/production/hooks/shop";

    /// Compiles a site in which the service `shop` has another port on each of its hosts.
    fn compile_shop(settings: &str, version: &str) -> Compiled {
        let site = format!(
            "name: production\nmembers: {{h1: 10.0.0.1}}\ngroups:\n  \
             web: {{hosts: [h2, h3], services: [shop, edge], vars: {{version: {version}}}}}"
        );
        let settings = format!("restart: shop\nport: '{{{{ port }}}}'\n{settings}");
        let sources = edit_example(&[
            ("site.yaml", &site),
            ("host_vars/h2.yml", "port: 8002"),
            ("host_vars/h3.yml", "port: 8003"),
            ("services/shop/service.yaml", &settings),
        ]);
        compile(&sources).expect("a valid site")
    }

    /// Returns the keys of such a site with the hook that release 0.8.0 has compiled for it.
    fn read_stored() -> Keys {
        let text = include_str!("../../../tests/data/site/ports-0.8.0.hook.json");
        let mut keys = compile_shop("", "one").keys;
        keys.insert(HOOK.to_owned(), text.trim_end().to_owned().into());
        keys
    }

    #[test]
    fn a_hook_with_the_announcers_template_stays_until_a_setting_changes() {
        let stored = read_stored();

        for (settings, version, keeps_hook) in [
            ("", "one", true),
            ("", "two", true),
            ("healthy-for: 3", "one", false),
            ("health: /ready", "one", false),
        ] {
            let compiled = compile_shop(settings, version);
            let mut keys = compiled.keys.clone();
            spare_unchanged(&compiled, &stored, &mut keys);

            let mut expected = compiled.keys.clone();
            assert_ne!(expected[HOOK], stored[HOOK]);
            if keeps_hook {
                expected.insert(HOOK.to_owned(), stored[HOOK].clone());
            }
            assert_eq!(keys, expected, "{settings} {version}");
        }
    }

    #[test]
    fn only_an_edited_service_gains_the_addresses_of_members() {
        let compile_page = |member: &str, page: &str| {
            let site = format!(
                "name: production\nmembers: {{{member}: 10.0.0.1}}\ngroups:\n  \
                 web: {{hosts: [h1, h2], services: [shop, edge], vars: {{version: one}}}}"
            );
            let file = "services/shop/files/srv/shop/index.html.j2";
            compile(&edit_example(&[("site.yaml", &site), (file, page)])).expect("a valid site")
        };

        // No group names this member, so the keys have no address.
        let page = "{{ hostvars.h1.version }} {{ version }}";
        let stored = compile_page("other", page).keys;

        for (page, has_address) in [
            (page, false),
            ("{{ hostvars.h1.ansible_host }} {{ version }}", true),
        ] {
            let compiled = compile_page("h1", page);
            let mut keys = compiled.keys.clone();
            spare_unchanged(&compiled, &stored, &mut keys);

            let vars = keys["/sites/production/services/shop/vars"].to_text();
            assert_eq!(vars.contains("10.0.0.1"), has_address);
            assert_eq!(keys == stored, !has_address);
        }
    }
}
