//! Keeps the keys that an earlier release has stored for an unchanged service, so that its plan stays empty.

use std::collections::BTreeMap;

use oxetcd_base::access::site_layout as layout;

use super::model::PlanInput;
use super::version::Keys;

/// Gives each service its stored keys, if an earlier release would have compiled it to those.
pub(super) fn spare_unchanged(input: &PlanInput<'_>, keys: &mut Keys) {
    let compiled = input.compiled;
    let site = compiled.header.name.as_str();
    let mut stored = group_by_service(&input.stored.keys);

    for (service, mut wanted) in group_by_service(keys) {
        let stored = stored.remove(&service).unwrap_or_default();

        // Release 0.6.0 stores `health-timeout: 30` like the default.
        if let Some(hook) = wanted.get_mut(&layout::hook_key(site, &service)) {
            let text = hook.to_text();
            *hook = text
                .replace(r#""verify-timeout":"30s""#, r#""verify-timeout":30"#)
                .into();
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
    use oxetcd_fleet::site::{SiteStatus, StoredSite};

    use super::*;
    use crate::tests::edit_example;
    use crate::{SuppliedSecrets, compile};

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
        let stored = StoredSite {
            keys: compile_page("other", page).keys,
            ..StoredSite::default()
        };

        for (page, has_address) in [
            (page, false),
            ("{{ hostvars.h1.ansible_host }} {{ version }}", true),
        ] {
            let compiled = compile_page("h1", page);
            let input = PlanInput {
                compiled: &compiled,
                stored: &stored,
                status: &SiteStatus::default(),
                secrets: &SuppliedSecrets::default(),
                allowed_missing: &[],
            };
            let mut keys = compiled.keys.clone();
            spare_unchanged(&input, &mut keys);

            let vars = keys["/sites/production/services/shop/vars"].to_text();
            assert_eq!(vars.contains("10.0.0.1"), has_address);
            assert_eq!(keys == stored.keys, !has_address);
        }
    }
}
