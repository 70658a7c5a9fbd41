//! Serves the hooks, the keys and the hosts of a site. Callers must first await `Service::barrier`.

use std::collections::BTreeMap;
use std::sync::Arc;

use oxetcd_base::access::ranges::{KeyRange, Permission};
use oxetcd_base::access::{Permissions, Principal, site_layout as layout};
use oxetcd_base::cluster::join_token::P256Key;
use oxetcd_base::cluster::peer_address;
use oxetcd_fleet::report::Report;
use oxetcd_fleet::rollout::Cause;
use oxetcd_fleet::site::{SiteClient, SiteHooks, SiteHost, SiteStatus, StoredSite};
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_rollout::coordinator::FleetHooks;
use oxetcd_store::Store;

use crate::service::keys::history::HistoryFailure;
use crate::service::rollouts::observations::{observe_hooks, to_primary};
use crate::service::rollouts::rollout_rights::select_trusted;
use crate::service::{Service, unix_time};

impl Service {
    /// Returns the hooks that `site` assigns to the caller's own `host`.
    pub(crate) async fn read_site_hooks(
        &self,
        caller: Principal,
        site: String,
        host: String,
    ) -> Result<SiteHooks, HistoryFailure> {
        self.search(move |store| store.read_site_hooks(&caller, &site, &host))
            .await
    }

    pub(crate) async fn read_site_keys(
        &self,
        caller: Principal,
        site: String,
    ) -> Result<StoredSite, HistoryFailure> {
        self.search(move |store| store.read_site_keys(&caller, &site))
            .await
    }

    pub(crate) async fn read_site_status(
        &self,
        caller: Principal,
        reports: Arc<Reports>,
        site: String,
    ) -> Result<SiteStatus, HistoryFailure> {
        self.applied().store.check_site_reader(&caller, &site)?;
        reports.gather().await;
        let cas = self.cas();
        self.search(move |store| Ok(survey(store, &reports, &site, &cas)))
            .await
    }
}

fn survey(store: &Store, reports: &Reports, site: &str, cas: &[P256Key]) -> SiteStatus {
    let members = store
        .members()
        .map(|member| (member.name.clone(), member.client_url.clone()));
    let mut status = SiteStatus {
        members: members.collect(),
        hosts: list_known_hosts(store),
        has_held_services: false,
        cluster_version: store.version().0,
        clients: list_clients(store, site, cas),
        v3_urls: list_v3_urls(store),
    };

    for (heard, _) in select_trusted(store, &reports.list_heard()) {
        let host = status.hosts.entry(heard.report.name.clone()).or_default();
        host.is_silent = heard.is_silent();
        add_report(host, &heard.report, site);
    }

    let hook_reports = observe_hooks(store, reports);
    let fleet = FleetHooks::new(store.records().state(), &hook_reports);
    let mut in_force = fleet.list_in_force(store, site);

    for (name, host) in &mut status.hosts {
        host.is_drained = store.records().state().has_drain(name, Cause::Operator);
        host.in_force = in_force.remove(name).unwrap_or_default();
    }
    status.has_held_services = fleet.has_held_services(site);
    status
}

/// Lists the members and the workers. They count as silent until their reports are added.
fn list_known_hosts(store: &Store) -> BTreeMap<String, SiteHost> {
    let mut hosts = BTreeMap::new();

    for (name, host) in store.hosts().iter() {
        if host.is_valid_worker() {
            let identity = &host.enrolment.identity;
            let worker = SiteHost {
                key: Some(identity.key.to_hex()),
                role: Some(identity.role.clone()),
                is_silent: true,
                ..SiteHost::default()
            };
            hosts.insert(name.clone(), worker);
        }
    }

    for member in store.members() {
        let host = SiteHost {
            address: peer_address(&member.peer_url)
                .ok()
                .map(|address| address.host),
            is_silent: true,
            ..SiteHost::default()
        };
        hosts.insert(member.name.clone(), host);
    }
    hosts
}

fn list_v3_urls(store: &Store) -> BTreeMap<String, String> {
    let members = store.members();
    members
        .filter_map(|member| Some((member.name.clone(), store.v3_url(member.id)?.to_owned())))
        .collect()
}

fn list_clients(store: &Store, site: &str, cas: &[P256Key]) -> BTreeMap<String, SiteClient> {
    let now = unix_time();
    let cas = cas.iter().map(P256Key::id).collect();
    let mut clients = BTreeMap::new();

    for (name, host) in store.hosts().iter() {
        let identity = &host.enrolment.identity;
        let is_worker = host.enrolment.token.is_some();
        if is_worker || identity.role != layout::client_role(site, name) {
            continue;
        }

        let role = store.access().roles.get(&identity.role);
        let permissions = role.cloned().unwrap_or_default();
        let client = SiteClient {
            key: identity.key.to_hex(),
            is_revoked: host.is_revoked,
            is_expired: host.is_expired(now),
            expiry: host.details.expiry,
            lacks_ca: host.lacks_ca(&cas),
            has_role: role.is_some(),
            has_other_ranges: has_other_ranges(store, &identity.role, &permissions),
            read: permissions.read,
            write: permissions.write,
        };
        clients.insert(name.clone(), client);
    }
    clients
}

/// Returns whether `role` may use a v3 range in a way that none of its `patterns` accounts for.
fn has_other_ranges(store: &Store, role: &str, patterns: &Permissions) -> bool {
    let mut ranges = store.grants().0.get(role).into_iter().flatten();
    ranges.any(|(range, permission)| {
        let is_same = |pattern: &String| KeyRange::of_pattern(pattern) == *range;
        let has_other_read = *permission != Permission::Write && !patterns.read.iter().any(is_same);
        let has_other_write =
            *permission != Permission::Read && !patterns.write.iter().any(is_same);
        has_other_read || has_other_write
    })
}

/// Adds the facts of `report`, unless its host belongs to no site or to another one.
fn add_report(host: &mut SiteHost, report: &Report, site: &str) {
    let reported = report.items.find_site();
    let Some(source) = reported.filter(|source| source.name == site) else {
        return;
    };

    host.has_opted_in = true;
    host.running_units.clone_from(&source.running_units);
    host.started_by.clone_from(&source.started_by);

    if let Some(source) = report.items.find_hook_source() {
        host.schema = source.schema;
    }
    if host.address.is_none() {
        host.address.clone_from(&report.address);
    }
    for hook in &report.items.hooks {
        let is_of_site = hook.source == Some(layout::hook_key(site, &hook.name));
        if is_of_site {
            host.kept_modes.extend_from_slice(&hook.notices.kept_modes);
        } else if hook.hooks_from.is_none() {
            host.other_hooks.insert(hook.name.clone());
        }
    }

    let services = report.items.services.iter();
    for announcer in services.filter_map(|service| service.announcer.as_ref()) {
        host.cannot_reload.extend(announcer.cannot_reload.clone());
    }

    for item in &report.items.services {
        if let Some((name, service, _)) = layout::parse_instance_key(item.key_or_name())
            && name == site
            && to_primary(item).is_some_and(|check| check.is_primary)
        {
            host.primary_of.insert(service.to_owned());
        }
    }
}
