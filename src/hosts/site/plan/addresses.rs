//! Compares the addresses of the site file with the cluster.

use oxetcd_base::access::site_layout as layout;

use super::model::PlanInput;
use super::version::Keys;
use crate::Diagnostic;

/// Leaves the members' addresses out of each service that is stored without them, and has no other
/// change. Its templates have rendered without them, so a site of release 0.5.0 keeps its empty plan.
pub(super) fn spare_unchanged(input: &PlanInput<'_>, keys: &mut Keys) {
    let compiled = input.compiled;
    let site = compiled.header.name.as_str();
    if compiled.addresses.has_any_in_groups() {
        return;
    }

    for (service, vars) in &compiled.vars_without_addresses {
        let select = |keys: &Keys| {
            let mut selected = keys.clone();
            selected.retain(|key, _| layout::parse_key(key) == Some((site, Some(service))));
            selected
        };

        let mut wanted = select(keys);
        wanted.insert(layout::vars_key(site, service), vars.clone());
        if wanted == select(&input.stored.keys) {
            keys.extend(wanted);
        }
    }
}

/// Warns of each host that reports another address than its group gives it.
pub(super) fn check_reported(input: &PlanInput<'_>) -> Vec<Diagnostic> {
    let addresses = &input.compiled.addresses;
    let hosts = input.status.hosts.iter();
    hosts
        .filter_map(|(name, host)| addresses.check_reported(name, host.address.as_deref()?))
        .collect()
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
