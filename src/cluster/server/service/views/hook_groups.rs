//! Lists the key prefixes from which hosts load hook definitions, and whether workers or
//! unauthenticated clients can write below those prefixes.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::ranges::Permission;
use oxetcd_base::access::{GUEST, Need, Principal};
use oxetcd_base::api::Api;
use oxetcd_fleet::hook_keys::{GroupHost, HookGroup, HostRight, KeyUse};
use oxetcd_fleet::report::Item;
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_store::Store;

use crate::service::Service;
use crate::service::rollouts::observations::list_hook_keys;
use crate::service::rollouts::order::list_ordered_hooks;
use crate::service::rollouts::rollout_rights::{identify_sender, may_follow, may_use_key};

impl Service {
    /// Returns the key prefixes that hold hook definitions, each with the hosts that load hooks
    /// from it. Omits prefixes that the caller may not read. Tells which of `rights` each host lacks.
    pub(crate) fn list_hook_groups(
        &self,
        caller: &Principal,
        reports: &Reports,
        mut rights: Option<&[HostRight]>,
    ) -> Vec<HookGroup> {
        let store = self.applied().store.clone();
        let rules = store.access();
        let mut roles = BTreeSet::new();
        let mut client_roles = BTreeSet::new();
        if rules.allows(caller, Need::ChangeCluster, "") {
            client_roles = store.list_client_roles();
            roles = list_worker_roles(&store);
        }

        if rules.enabled && matches!(caller, Principal::Anonymous) {
            rights = None;
        }

        let mut fleet_hooks = BTreeMap::new();
        let mut groups = Vec::new();
        for ((api, prefix), hosts) in group_hosts(&store, reports, rights) {
            if !may_follow(&store, caller, api, &prefix) {
                continue;
            }

            let may_write = |role: &str| rules.may_write_within(store.grants(), role, api, &prefix);
            let hooks = fleet_hooks
                .entry(api)
                .or_insert_with(|| list_ordered_hooks(&store, caller, reports, api));
            groups.push(HookGroup {
                fleet_hooks: hooks.iter().cloned().collect(),
                cluster_version: Some(store.version().0),
                trusts_caller: store.can_prove(caller),
                // Check the guest role only for v2, because an anonymous v3 caller has no role.
                is_open_to_guests: !rules.enabled || api == Api::V2 && may_write(GUEST),
                worker_roles: roles
                    .iter()
                    .filter(|role| may_write(role))
                    .cloned()
                    .collect(),
                client_roles: client_roles
                    .iter()
                    .filter(|role| may_write(role))
                    .cloned()
                    .collect(),
                api,
                prefix,
                hosts,
            });
        }
        groups
    }
}

fn group_hosts(
    store: &Store,
    reports: &Reports,
    rights: Option<&[HostRight]>,
) -> BTreeMap<(Api, String), Vec<GroupHost>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();

    for heard in reports.list_heard() {
        let report = &heard.report;
        let Some(source) = report.items.find_hook_source() else {
            continue;
        };
        let is_revoked = store
            .hosts()
            .get(&report.name)
            .is_some_and(|host| host.is_revoked);
        if is_revoked {
            continue;
        }

        let sender = identify_sender(store, &heard);
        let denied = rights.map(|rights| match &sender {
            Some(sender) => list_denied(store, sender, &report.name, rights),
            None => Vec::new(),
        });
        let fault = if heard.is_silent() {
            Some("it is silent".to_owned())
        } else {
            source.fault
        };

        let hooks = report.items.hooks.iter();
        let local = hooks.filter(|hook| hook.source.is_none() && hook.hooks_from.is_none());
        let local_hooks = Vec::from_iter(local.map(|hook| hook.name.clone()));
        let loaded = list_hook_keys(&report.items.hooks);

        let loader = report
            .items
            .hooks
            .iter()
            .find(|hook| hook.hooks_from.is_some());
        let leftovers = match loader {
            Some(loader) if rights.is_some() => loader.notices.warnings.as_slice(),
            Some(_) | None => &[],
        };

        for prefix in source.prefixes {
            let directory = format!("{prefix}/");
            let hook_keys = loaded.values().filter(|key| key.starts_with(&directory));
            let host = GroupHost {
                name: report.name.clone(),
                address: report.address.clone(),
                is_trusted: sender
                    .as_ref()
                    .is_some_and(|sender| may_follow(store, sender, source.api, &prefix)),
                fault: fault.clone(),
                local_hooks: local_hooks.clone(),
                hook_keys: hook_keys.cloned().collect(),
                leftovers: leftovers.to_vec(),
                service_names: Some(list_service_names(&report.items.services)),
                denied: denied.clone(),
                schema: source.schema,
            };
            groups.entry((source.api, prefix)).or_default().push(host);
        }
    }
    groups
}

fn list_denied(
    store: &Store,
    host: &Principal,
    name: &str,
    rights: &[HostRight],
) -> Vec<HostRight> {
    let is_granted = |right: &HostRight| {
        let key = right.key.replace("${host}", name);
        match right.usage {
            KeyUse::Watch => may_follow(store, host, right.api, &key),
            KeyUse::Read => may_use_key(store, host, Permission::Read, right.api, &key),
            KeyUse::Write => may_use_key(store, host, Permission::Write, right.api, &key),
        }
    };
    rights
        .iter()
        .filter(|right| !is_granted(right))
        .cloned()
        .collect()
}

/// Lists the unit of each announcer, and the NAME of each key below `/services/NAME`. The rest of
/// a key is left out, because it can reveal an address.
fn list_service_names(announcers: &[Item]) -> Vec<String> {
    let mut names = BTreeSet::new();
    for item in announcers {
        let mut segments = item
            .key_or_name()
            .split('/')
            .filter(|segment| !segment.is_empty());
        if segments.next() == Some("services") {
            names.extend(segments.next());
        }

        let unit = item
            .announcer
            .as_ref()
            .and_then(|facts| facts.unit.as_deref());
        names.extend(unit.map(|unit| unit.trim_suffix(".service")));
    }
    names.into_iter().map(String::from).collect()
}

fn list_worker_roles(store: &Store) -> BTreeSet<String> {
    let hosts = store.hosts().iter().map(|(_, host)| host);
    hosts
        .filter(|host| host.is_valid_worker())
        .map(|host| host.enrolment.identity.role.clone())
        .collect()
}
