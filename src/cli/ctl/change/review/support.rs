//! Finds the settings of a hook that its hosts cannot honour.

use std::collections::BTreeSet;

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::hook_keys::{GroupHost, to_hook_name};
use oxetcd_hookfile::schema::support::describe_old_hosts;

use super::Checker;
use super::definitions::{Definition, HookChange, to_severity};
use super::finding::{Finding, Place};

impl Checker<'_> {
    /// Refuses a hook for which one of its hosts is too old.
    pub(super) fn check_schema(&mut self, change: &HookChange<'_>, definition: &Definition) {
        for is_trusted in [true, false] {
            let hosts = change.hosts.iter();
            let hosts = hosts.filter(|host| host.is_trusted == is_trusted);
            let schemas = hosts.map(|host| (host.name.as_str(), host.schema));

            if let Some(need) = describe_old_hosts(&definition.text, schemas) {
                let text = format!(
                    "{} {need}, or run etcdctl host forget for a host that is gone",
                    change.key
                );
                let finding = Finding::new(to_severity(is_trusted), text);
                self.add(finding.at(Place::new(&change.key, None)));
            }
        }
    }

    /// Warns of a `min-healthy` that allows no turn.
    pub(super) fn check_minimum(&mut self, change: &HookChange<'_>, definition: &Definition) {
        let Some(minimum) = definition.hook.min_healthy else {
            return;
        };
        let name = to_hook_name(&change.key);
        let services = definition.hook.turn.services.as_deref().unwrap_or_default();

        // The service may also run on hosts that take their hooks from another prefix.
        let provides_service = |host: &&GroupHost| {
            let mut announced = host.service_names.iter().flatten();
            host.hook_keys.iter().any(|key| to_hook_name(key) == name)
                || announced.any(|unit| {
                    services
                        .iter()
                        .any(|service| service.trim_end_matches(".service") == unit)
                })
        };
        let all = self.proposal.groups.iter().flat_map(|group| &group.hosts);
        let own = change.hosts.iter().chain(&change.shadowed).copied();
        let hosts = BTreeSet::from_iter(
            all.filter(provides_service)
                .chain(own)
                .map(|host| host.name.as_str()),
        );

        let required = minimum.to_count(hosts.len());
        if required > 1 && required >= hosts.len() {
            let text = format!(
                "{}: `min-healthy` keeps {required} instances healthy, so with one each on {}, no turn or reboot can begin; \
                 lower it, or add hosts",
                change.key,
                join_names(hosts)
            );
            self.add(Finding::warning(text).at(definition.locate(None, "min-healthy")));
        }
    }
}
