//! Finds the settings of a hook that its hosts or the cluster cannot honour.

use std::collections::BTreeSet;

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::hook_keys::{GroupHost, to_hook_name};
use oxetcd_hookfile::schema::field::has_quoted_number;
use oxetcd_hookfile::schema::keys::{HOOK_KEYS, Shape};

use super::Checker;
use super::definitions::{Definition, HookChange, to_severity};
use super::finding::Finding;

/// A setting that is newer than hooks in keys.
struct Requirement {
    setting: &'static str,
    /// The first `HOOK_SCHEMA` with the setting, and its release.
    schema: u32,
    release: &'static str,
    /// The cluster version from which every possible leader enforces the setting.
    cluster_version: u32,
}

const REQUIREMENTS: [Requirement; 8] = [
    Requirement::since_0_5("files", 6),
    Requirement::since_0_5("prune", 6),
    Requirement::since_0_5("retire-command", 6),
    Requirement::since_0_5("prepare", 6),
    Requirement::since_0_5("after", 7),
    Requirement::since_0_5("min-healthy", 7),
    Requirement::since_0_7("reload"),
    Requirement::since_0_7("restart"),
];

impl Requirement {
    const fn since_0_5(setting: &'static str, cluster_version: u32) -> Self {
        Self {
            setting,
            schema: 1,
            release: "0.5.0",
            cluster_version,
        }
    }

    const fn since_0_7(setting: &'static str) -> Self {
        Self {
            setting,
            schema: 3,
            release: "0.7.0",
            cluster_version: 6,
        }
    }

    const fn since_0_8(setting: &'static str) -> Self {
        Self {
            setting,
            schema: 4,
            release: "0.8.0",
            cluster_version: 6,
        }
    }

    /// Describes what the cluster and `hosts` lack. `cluster_version` is `None` for an old member,
    /// which does not pass on the schemas of hosts either.
    fn list_unmet(&self, cluster_version: Option<u32>, hosts: &[&GroupHost]) -> Vec<String> {
        let release = self.release;
        let Some(current) = cluster_version else {
            return vec![format!(
                "release {release} on the members and on {}, but the member that responded is older; upgrade them",
                join_names(hosts.iter().map(|host| host.name.as_str()))
            )];
        };

        let mut unmet = Vec::new();
        let old = Vec::from_iter(hosts.iter().filter(|host| host.schema < self.schema));
        if !old.is_empty() {
            unmet.push(format!(
                "release {release} on {}; upgrade each such host and the members, and restart its etcd and etcd-hooks, \
                 or run etcdctl host forget for a host that is gone",
                join_names(old.iter().map(|host| host.name.as_str()))
            ));
        }
        if current < self.cluster_version {
            unmet.push(format!(
                "cluster version {}, but the cluster has {current}; upgrade all members, and run etcdctl cluster-version raise",
                self.cluster_version
            ));
        }
        unmet
    }
}

/// Lists what `definition` needs. Each item names the form of its setting, if only that form is new.
fn list_requirements(definition: &Definition) -> Vec<(Requirement, &'static str)> {
    let mut needed = Vec::new();
    for requirement in REQUIREMENTS {
        if definition.has_setting(requirement.setting) {
            needed.push((requirement, ""));
        }
    }

    if definition.has_setting("check") && !definition.hook.has_files() {
        needed.push((Requirement::since_0_8("check"), " without files"));
    }
    for key in HOOK_KEYS {
        let takes_numbers = matches!(key.shape, Shape::Number | Shape::Group(_));
        if takes_numbers
            && definition
                .find_setting(None, key.name)
                .is_some_and(has_quoted_number)
        {
            needed.push((Requirement::since_0_8(key.name), " with a number in quotes"));
        }
    }
    needed
}

impl Checker<'_> {
    /// Refuses each setting for which a host or the cluster is too old.
    pub(super) fn check_releases(&mut self, change: &HookChange<'_>, definition: &Definition) {
        let cluster_version = self
            .proposal
            .groups
            .first()
            .and_then(|group| group.cluster_version);

        for is_trusted in [true, false] {
            let mut hosts = change.hosts.clone();
            hosts.retain(|host| host.is_trusted == is_trusted);

            if hosts.is_empty() {
                continue;
            }

            for (requirement, form) in list_requirements(definition) {
                let setting = requirement.setting;
                for unmet in requirement.list_unmet(cluster_version, &hosts) {
                    let text = format!("{}: `{setting}`{form} needs {unmet}", change.key);
                    let finding = Finding::new(to_severity(is_trusted), text);
                    self.add(finding.at(definition.locate(None, setting)));
                }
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_is_too_old_is_named() {
        let old = json!({"name": "w1", "isTrusted": true, "localHooks": [], "hookKeys": []});
        let old: GroupHost = serde_json::from_value(old).expect("a host of release 0.4.0");
        let new = GroupHost {
            name: "w2".to_owned(),
            schema: 1,
            ..old.clone()
        };

        for (setting, version, hosts, expected) in [
            ("files", Some(6), vec![&new], ""),
            ("prune", Some(7), vec![&old, &new], "release 0.5.0 on w1"),
            ("min-healthy", Some(7), vec![&new], ""),
            ("min-healthy", Some(6), vec![&new], "cluster version 7"),
            ("after", Some(6), vec![&new], "cluster version 7"),
            (
                "prepare",
                None,
                vec![&old],
                "release 0.5.0 on the members and on w1",
            ),
        ] {
            let requirement = REQUIREMENTS
                .iter()
                .find(|known| known.setting == setting)
                .expect(setting);
            let unmet = requirement.list_unmet(version, &hosts).concat();
            assert_eq!(unmet.split([';', ',']).next(), Some(expected), "{unmet}");
            assert!(!unmet.contains("w2"), "{unmet}");
        }
    }
}
