//! Refuses a service that its hosts or the cluster are too old for, before anything is written.

use std::collections::BTreeSet;

use oxetcd_base::cluster::ClusterVersion;
use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::site::SiteStatus;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::settings::OnDrift;
use oxetcd_hookfile::schema::site::SystemFile;

use super::model::{Action, PlanInput, ServiceChange};
use super::version::{Fault, ServiceVersion, SiteVersion};
use crate::{Check, Diagnostic};

const RELEASE_0_6: HostRelease = HostRelease {
    name: "0.6.0",
    schema: 2,
};

const RELEASE_0_7: HostRelease = HostRelease {
    name: "0.7.0",
    schema: 3,
};

const RELEASE_0_8: HostRelease = HostRelease {
    name: "0.8.0",
    schema: 4,
};

/// Each setting that is newer than sites, with its release and a test of whether a hook uses it.
const REQUIREMENTS: &[(&str, HostRelease, UsesSetting)] = &[
    ("`packages`", RELEASE_0_6, |hook| {
        !hook.packages().is_empty()
    }),
    ("`after`", RELEASE_0_6, |hook| !hook.after.is_empty()),
    ("a list of units", RELEASE_0_6, |hook| {
        hook.site_units().len() > 1
    }),
    ("`on-change`", RELEASE_0_6, |hook| {
        hook.site
            .as_ref()
            .is_some_and(|site| !site.reloading_paths.is_empty())
    }),
    ("`before-start`", RELEASE_0_6, has_before_start),
    ("`after-start`", RELEASE_0_6, |hook| {
        hook.site
            .as_ref()
            .is_some_and(|site| site.after_start.is_some())
    }),
    ("`at-once`", RELEASE_0_6, has_at_once),
    ("`canary-healthy-for`", RELEASE_0_6, has_canary_hold),
    ("a mapping in `health`", RELEASE_0_7, has_health_mapping),
    ("`drift: report`", RELEASE_0_7, |hook| {
        hook.files.drift == OnDrift::Report
    }),
    ("`primary`", RELEASE_0_8, has_primary),
];

/// Each setting that the leader enforces. Below this cluster version, a member that would ignore it may lead.
const CLUSTER_REQUIREMENTS: &[(&str, ClusterVersion, UsesSetting)] = &[
    ("`after`", ClusterVersion::V8, |hook| !hook.after.is_empty()),
    ("`before-start`", ClusterVersion::V8, has_before_start),
    ("`at-once`", ClusterVersion::V8, has_at_once),
    ("`canary-healthy-for`", ClusterVersion::V8, has_canary_hold),
    ("`primary`", ClusterVersion::V9, has_primary),
];

type UsesSetting = fn(&Hook) -> bool;

#[derive(Clone, Copy)]
struct HostRelease {
    name: &'static str,
    /// The `HOOK_SCHEMA` that hosts of this release report.
    schema: u32,
}

impl HostRelease {
    /// Returns whether `host` is known to lack this release, or its member cannot tell. Hosts that
    /// have not reported are left out, because they must not block the others.
    fn is_lacking_on(self, host: &str, status: &SiteStatus) -> bool {
        let host = status.hosts.get(host);
        host.is_some_and(|host| host.has_opted_in && host.schema < self.schema)
    }
}

/// Returns an error for each setting that the leader or a host of its service may not know.
pub(super) fn check_hosts(input: &PlanInput<'_>, new: &SiteVersion) -> Vec<Diagnostic> {
    let mut errors = Vec::new();
    for service in new.services.values() {
        for &(setting, release, is_used) in REQUIREMENTS {
            let mut hosts = list_users(service, is_used);
            hosts.retain(|host| release.is_lacking_on(host, input.status));
            if hosts.is_empty() {
                continue;
            }

            let message = format!(
                "{} needs release {} on {} because of {setting}; upgrade the members and each such host, and restart \
                 its etcd and etcd-hooks, or take a host that is gone out of the site",
                service.name,
                release.name,
                join_names(hosts)
            );
            let fault = Fault::new(&service.hook_key(), &message).with_check(Check::OldHost);
            errors.push(fault.locate(input.compiled));
        }

        // A plan without a cluster has no version. An older member has none either, and fails the check above.
        let current = input.status.cluster_version;
        for &(setting, version, is_used) in CLUSTER_REQUIREMENTS {
            if (1..version.0).contains(&current) && !list_users(service, is_used).is_empty() {
                let message = format!(
                    "{} needs cluster version {} because of {setting}, and the cluster has {current}; upgrade the \
                     members, and run `etcdctl cluster-version raise`",
                    service.name, version.0
                );
                let fault = Fault::new(&service.hook_key(), &message).with_check(Check::OldHost);
                errors.push(fault.locate(input.compiled));
            }
        }
    }
    errors
}

/// Returns a note if older hosts get a file that only newer ones apply. That is no error, because
/// such a site was valid before.
pub(super) fn note_system_files(status: &SiteStatus, changes: &[ServiceChange]) -> Option<String> {
    let mut hosts = BTreeSet::new();
    for change in changes {
        let has_system_file = change.effect.files.iter().any(|file| {
            file.action != Action::Remove && SystemFile::from_path(&file.path).is_some()
        });
        if has_system_file {
            hosts.extend(change.hosts.iter().map(String::as_str));
        }
    }

    hosts.retain(|host| RELEASE_0_6.is_lacking_on(host, status));
    if hosts.is_empty() {
        return None;
    }
    Some(format!(
        "files in sysusers.d, tmpfiles.d and sysctl.d take effect only at the next boot on {}; with release {} there and \
         on the members, they would in the turn",
        join_names(hosts),
        RELEASE_0_6.name
    ))
}

/// Returns whether `host` may take its turns beside other hosts.
pub(super) fn has_pace(host: &str, status: &SiteStatus) -> bool {
    !RELEASE_0_6.is_lacking_on(host, status)
}

fn has_before_start(hook: &Hook) -> bool {
    let site = hook.site.as_ref();
    site.is_some_and(|site| site.before_start.is_some())
}

fn has_health_mapping(hook: &Hook) -> bool {
    let health = hook.site.as_ref().and_then(|site| site.health.as_ref());
    health.is_some_and(|health| health.options.is_some())
}

pub(super) fn has_primary(hook: &Hook) -> bool {
    let site = hook.site.as_ref();
    site.is_some_and(|site| site.primary.is_some())
}

fn has_at_once(hook: &Hook) -> bool {
    let site = hook.site.as_ref();
    site.is_some_and(|site| site.at_once.is_some())
}

fn has_canary_hold(hook: &Hook) -> bool {
    let site = hook.site.as_ref();
    site.is_some_and(|site| site.canary_healthy_for.is_some())
}

fn list_users(service: &ServiceVersion, is_used: UsesSetting) -> Vec<&str> {
    let hosts = service.hosts.iter();
    let users = hosts.filter(|(_, target)| service.find_hook(target).is_some_and(is_used));
    users.map(|(host, _)| host.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use oxetcd_fleet::site::{SiteHost, StoredSite};

    use super::*;
    use crate::plan::plan;
    use crate::tests::edit_example;
    use crate::{SuppliedSecrets, compile};

    /// Returns the errors or the notes of the example's plan, while h3 runs release 0.5.0.
    fn plan_with_old_host(edits: &[(&str, &str)]) -> String {
        plan_in(edits, 7, 1)
    }

    fn plan_in(edits: &[(&str, &str)], cluster_version: u32, schema_of_h3: u32) -> String {
        let mut status = SiteStatus {
            cluster_version,
            ..SiteStatus::default()
        };
        for (name, schema) in [("h2", 2), ("h3", schema_of_h3), ("h4", 2)] {
            let host = SiteHost {
                has_opted_in: true,
                schema,
                ..SiteHost::default()
            };
            status.hosts.insert(name.to_owned(), host);
        }

        let result = plan(&PlanInput {
            compiled: &compile(&edit_example(edits)).expect("the site is valid"),
            stored: &StoredSite::default(),
            status: &status,
            secrets: &SuppliedSecrets::default(),
            allowed_missing: &[],
        });
        match result {
            Ok((plan, _)) => plan.notes.concat(),
            Err(errors) => errors.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn only_an_old_host_that_gets_a_newer_setting_is_named() {
        let errors = plan_with_old_host(&[]);
        let expected = "shop needs release 0.6.0 on h3 because of `packages`;";
        assert!(errors.contains(expected), "{errors}");
        assert!(!errors.contains("edge needs"), "{errors}");

        let notes = plan_with_old_host(&[
            (
                "services/shop/service.yaml",
                "restart: shop\nport: 8000\ntimeout: 10m",
            ),
            ("services/shop/files/etc/sysusers.d/shop.conf", "u shop -\n"),
        ]);
        assert!(notes.contains("only at the next boot on h3;"), "{notes}");
    }

    #[test]
    fn a_mapping_in_health_needs_release_0_7() {
        let settings = "restart: shop\nport: 8000\nhealth: {path: /}";
        let errors = plan_in(&[("services/shop/service.yaml", settings)], 8, 3);

        let expected = "shop needs release 0.7.0 on h2 because of a mapping in `health`;";
        assert!(errors.contains(expected), "{errors}");
        assert!(!errors.contains("edge needs"), "{errors}");
    }

    #[test]
    fn a_primary_needs_release_0_8_and_cluster_version_9() {
        let settings = "restart: shop\nport: 8000\nprimary: /primary";
        let errors = plan_in(&[("services/shop/service.yaml", settings)], 8, 4);

        for expected in [
            "shop needs release 0.8.0 on h2 because of `primary`;",
            "shop needs cluster version 9 because of `primary`, and the cluster has 8;",
        ] {
            assert!(errors.contains(expected), "{errors}");
        }
    }

    #[test]
    fn reporting_drift_needs_release_0_7() {
        let settings = "restart: shop\nport: 8000\ndrift: report";
        let errors = plan_in(&[("services/shop/service.yaml", settings)], 8, 3);
        let expected = "shop needs release 0.7.0 on h2 because of `drift: report`;";
        assert!(errors.contains(expected), "{errors}");
    }

    #[test]
    fn after_needs_a_cluster_whose_every_leader_enforces_it() {
        let edits = [
            ("services/shop/service.yaml", "restart: shop\nport: 8000"),
            (
                "services/edge/service.yaml",
                "reload: nginx\nhealth: exec a\nafter: [shop]",
            ),
        ];
        let refusal = "edge needs cluster version 8 because of `after`, and the cluster has 7;";

        let errors = plan_in(&edits, 7, 2);
        assert!(errors.contains(refusal), "{errors}");
        let notes = plan_in(&edits, 8, 2);
        assert!(!notes.contains("needs"), "{notes}");
    }
}
