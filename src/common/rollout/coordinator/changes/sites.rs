//! Tracks the services that a site gives to hosts, or takes from them.
//!
//! All hosts of a site share one prefix of hooks, but each loads only its own services. So the
//! assignments decide which hosts a change waits for. As in `sources`, a *load* stands for one
//! host's reading of one definition.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_fleet::hook_source::SOURCE_NAME;
use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::placement::Placement;
use oxetcd_fleet::rollout::state::{ChangeRecord, Priority};
use oxetcd_fleet::rollout::{Group, HookResult, HookStage, KeyScope};

use super::hooks::{FleetHooks, KnownHook};
use super::results::merge;
use crate::coordinator::ReportedSite;

impl FleetHooks<'_> {
    /// Lists, by host, the services of `site` whose stored keys the host has applied.
    pub fn list_in_force(
        self,
        history: &dyn ChangeHistory,
        site: &str,
    ) -> BTreeMap<String, BTreeSet<String>> {
        let mut in_force = BTreeMap::<String, BTreeSet<String>>::new();
        let Some(placement) = self.reports.sites.get(site) else {
            return in_force;
        };

        let last_changes = find_last_changes(history, site, placement);
        for (service, host) in placement.list() {
            let group = Group::of_service(site, service);
            let since = last_changes.get(service).copied().unwrap_or(0);
            if self.find(&group, host).rate_present(since).stage == HookStage::Applied {
                in_force
                    .entry(host.clone())
                    .or_default()
                    .insert(service.clone());
            }
        }
        in_force
    }

    /// Returns whether a host runs a service of `site` that it would retire if the stored
    /// assignments came from an undo.
    pub fn has_held_services(self, site: &str) -> bool {
        let placement = self.reports.sites.get(site);
        self.list_reported_services(site)
            .into_iter()
            .any(|(service, host)| {
                placement.is_none_or(|placement| {
                    !placement.is_deliberate && !placement.has(&service, &host)
                })
            })
    }

    /// Makes `record` wait for the hosts that gain or lose a service, or whose service gets another hook.
    pub(super) fn cover_site_loads(
        self,
        record: &mut ChangeRecord,
        change: &KeyChange,
        history: &dyn ChangeHistory,
    ) {
        if change.api != Api::V2 {
            return;
        }

        for (site, placement) in &self.reports.sites {
            let mut loads = Vec::new();
            for (service, hosts) in &placement.services {
                if change.keys.contains_key(&layout::hook_key(site, service)) {
                    loads.extend(hosts.iter().map(|host| (service.clone(), host.clone())));
                }
            }

            if change.keys.contains_key(&layout::assignments_key(site)) {
                let moves = history.list_reassignments(change.id).into_iter();
                let moves = moves.filter(|moved| moved.site == *site);
                loads.extend(moves.map(|moved| (moved.service, moved.host)));

                // After a restore, a host may run a service that the earlier assignments lack too.
                let reported = self.list_reported_services(site).into_iter();
                loads.extend(reported.filter(|(service, host)| placement.excludes(service, host)));
            }

            for (service, host) in loads {
                if self.reports.may_be_in_site(&host, site) {
                    record.cover(&to_load(site, &service), &host);
                }
            }
        }
    }

    /// Makes `record` wait for the hosts that will watch a changed key once they have started their service.
    pub(super) fn cover_arrivals(self, record: &mut ChangeRecord, change: &KeyChange) {
        for (site, placement) in &self.reports.sites {
            for (service, hosts) in &placement.services {
                let group = Group::of_service(site, service);
                if !change.is_watched_by(&KeyScope::below(group.api, [&group.key])) {
                    continue;
                }

                for host in hosts {
                    if self.find(&group, host).is_arriving() {
                        record.cover(&group, host);
                    }
                }
            }
        }
    }

    /// Records the rollouts in which the host that was chosen to go first has yet to try the change.
    pub(super) fn note_first(self, record: &mut Cow<'_, ChangeRecord>) {
        let Some(first) = &record.first else {
            return;
        };

        let mut awaiting = BTreeSet::new();
        for (group, host) in record.list_hooks().filter(|(_, host)| *host == first) {
            let covered = self.find(group, host);
            let rollout = match covered.find_loaded_service() {
                Some((site, service)) => Group::of_service(&site.name, service),
                None => group.clone(),
            };

            let hook = self.find(&rollout, host);
            let is_released = hook
                .registered
                .is_some_and(|(_, participant)| participant.priority == Priority::Released);
            let is_primary = hook
                .participant()
                .is_some_and(|participant| self.state.has_primary(host, &participant.hook));
            let is_excused = is_released
                || is_primary
                || hook.is_leaving()
                || hook.is_unheard()
                || hook.is_silent();
            let is_pending = hook.applied_index() <= record.since
                && covered.rate(record.since).stage.is_pending();
            if is_pending && !is_excused {
                awaiting.insert(rollout);
            }
        }
        record.to_mut().awaiting_first = awaiting;
    }

    /// Records which hosts the change has altered, because later reports no longer show that.
    pub(super) fn note_effects(self, record: &mut ChangeRecord) {
        if self.reports.sites.is_empty() {
            return;
        }

        for covered in &mut record.covered {
            for host in &covered.hosts {
                let result = self.find(&covered.group, host).rate(record.since);
                if let Some(changed) = result.changed {
                    covered.changed.insert(host.clone(), changed);
                }
            }
        }
    }

    /// Lists each service of `site` that a trusted host of the site reports, with that host.
    pub(super) fn list_reported_services(self, site: &str) -> Vec<(String, String)> {
        let mut services = Vec::new();

        for (host, report) in &self.reports.hosts {
            if !report.find_site(site).is_some_and(|site| site.is_trusted) {
                continue;
            }
            for (name, key) in &report.hook_keys {
                if *key == layout::hook_key(site, name) {
                    services.push((name.clone(), host.clone()));
                }
            }
        }
        services
    }
}

impl<'a> KnownHook<'a> {
    /// Returns the placement of the site, if this hook is one of its services.
    pub(super) fn find_placement(&self) -> Option<&'a Placement> {
        self.fleet.reports.sites.get(self.group.to_site()?)
    }

    /// Returns the host's site and the name of a service, if `self` is the load of that service.
    pub(super) fn find_loaded_service(&self) -> Option<(&'a ReportedSite, &'a str)> {
        if self.group.hook != SOURCE_NAME || self.group.api != Api::V2 {
            return None;
        }
        let (site, service) = layout::parse_hook_key(&self.group.key)?;
        Some((self.report()?.find_site(site)?, service))
    }

    /// Returns whether the host's rejection of a definition may cause an undo.
    pub(super) fn is_load_trusted(&self) -> bool {
        match self.find_loaded_service() {
            Some((site, service)) => site.is_trusted && self.is_assigned(&site.name, service),
            None => self.report().is_some_and(|report| report.is_source_trusted),
        }
    }

    /// Returns whether `change` waits for the host to load this service.
    pub(super) fn is_loaded_for(&self, change: &ChangeRecord) -> bool {
        self.group.to_site().is_some_and(|site| {
            let load = to_load(site, &self.group.hook);
            change
                .list_hooks()
                .any(|(group, host)| *group == load && host == self.host)
        })
    }

    /// Returns whether `self` is the load of a service whose hook does not run yet, for example
    /// because the hook that it replaces is still busy.
    pub(super) fn awaits_start(&self) -> bool {
        let Some((site, service)) = self.find_loaded_service() else {
            return false;
        };
        let group = Group::of_service(&site.name, service);
        let hook = self.fleet.find(&group, self.host);

        let may_be_omitted = self.report().is_some_and(|report| report.has_omissions);
        let has_started = hook.reported.is_some() && !hook.is_in_previous_rollout();
        self.is_assigned(&site.name, service) && !has_started && !may_be_omitted
    }

    /// Returns whether the host is about to start this service, which it has gained or been given back.
    pub(super) fn is_arriving(&self) -> bool {
        let Some(site) = self.group.to_site() else {
            return false;
        };
        if let Some(reported) = self.reported {
            return reported.progress.order.is_retiring && self.is_assigned(site, &self.group.hook);
        }

        let group = to_load(site, &self.group.hook);
        let load = self.fleet.find(&group, self.host);
        load.awaits_start() && load.rate_files(0).stage == HookStage::Waiting
    }

    /// Returns whether the site has taken this service from the host.
    pub(super) fn is_leaving(&self) -> bool {
        self.find_placement()
            .is_some_and(|placement| placement.excludes(&self.group.hook, self.host))
    }

    /// Returns the progress of a retirement. `since` is the store index just before the change.
    pub(super) fn rate_departure(&self, since: u64) -> HookResult {
        let Some(report) = self.report().filter(|report| !report.is_silent) else {
            return self.at(HookStage::Silent);
        };
        let Some(progress) = self.progress() else {
            return self.at(HookStage::Removed);
        };

        if progress.order.is_retiring {
            return match &progress.order.wait {
                Some(wait) if wait.is_stuck => self.because(HookStage::Unable, &wait.reason),
                Some(wait) => self.because(HookStage::Waiting, &wait.reason),
                None => self.rate_attempts(&merge(None, Some(progress), 0), since),
            };
        }

        // The host loses its right to read the service before it learns why, so that is no failure.
        // A host that has loaded the change, and still lacks that right, is not retiring the service.
        let source = report.site.as_ref().map(|site| &site.source);
        let is_loading = source.is_some_and(|source| source.index <= since);
        match (
            source.and_then(|source| source.fault.as_ref()),
            &progress.inability,
        ) {
            (Some(fault), _) => self.because(HookStage::Unable, fault),
            _ if is_loading || progress.attempt.is_some() => self.at(HookStage::Waiting),
            (None, Some(reason)) => self.because(HookStage::Unable, reason),
            (None, None) => self.because(
                HookStage::Unable,
                "the site does not assign it to this host",
            ),
        }
    }

    /// Returns whether the change after `since`, which the hook has applied, has altered the host.
    pub(super) fn find_effect(&self, since: u64) -> Option<bool> {
        if let Some((site, service)) = self.find_loaded_service() {
            let group = Group::of_service(&site.name, service);
            let hook = self.fleet.find(&group, self.host);
            let is_retired = hook.is_leaving() && hook.reported.is_none();
            return is_retired.then_some(true);
        }

        let progress = &self.reported?.progress;
        if self.find_placement().is_none() || progress.applied <= since {
            return None;
        }
        Some(progress.find_last_alteration()? > since)
    }

    fn is_assigned(&self, site: &str, service: &str) -> bool {
        let placement = self.fleet.reports.sites.get(site);
        placement.is_some_and(|placement| placement.has(service, self.host))
    }
}

pub(super) fn to_load(site: &str, service: &str) -> Group {
    Group::new(Api::V2, &layout::hook_key(site, service), SOURCE_NAME)
}

/// Returns the store index just before the last recorded change of each service in `placement`.
pub(super) fn find_last_changes(
    history: &dyn ChangeHistory,
    site: &str,
    placement: &Placement,
) -> BTreeMap<String, u64> {
    let mut found = BTreeMap::new();

    for change in history
        .list_changes(0)
        .filter(|change| change.api == Api::V2)
    {
        for key in change.keys.keys() {
            if let Some((name, Some(service))) = layout::parse_key(key)
                && name == site
                && placement.services.contains_key(service)
            {
                found.entry(service.to_owned()).or_insert(change.since);
            }
        }
        if found.len() == placement.services.len() {
            break;
        }
    }
    found
}
