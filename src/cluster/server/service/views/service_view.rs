//! Collects the facts for the view of the services, as far as the caller may read them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;

use oxetcd_base::access::{Principal, site_layout as layout};
use oxetcd_fleet::compiled_hook::text_has_announcer;
use oxetcd_fleet::history::HistoryEntry;
use oxetcd_fleet::report::table::HeardReport;
use oxetcd_fleet::report::{Item, Level, NOT_RUNNING};
use oxetcd_fleet::rollout::history::KeyChange;
use oxetcd_fleet::rollout::progress::HookProgress;
use oxetcd_fleet::rollout::state::{FleetState, FollowerName, Participant};
use oxetcd_fleet::rollout::{
    Cause, Group, HookStage, KeyScope, Overview, Phase, name_service, to_service_keys,
};
use oxetcd_fleet::services::facts::{
    ChangeFacts, Contact, HookState, HostFacts, InstanceFacts, LastChangeFacts, ServiceFacts,
};
use oxetcd_fleet::services::summarize;
use oxetcd_fleet::services::view::{Finding, ServiceView, Version};
use oxetcd_fleet::site::Assignments;
use oxetcd_fleet::site_names::{name_keys, name_steps, shorten_commit, split_commit};
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_rollout::coordinator::{FleetHooks, HookReports};
use oxetcd_store::Store;

use super::event_hooks;
use super::outcomes::find_exceptions;
use super::output::to_text;
use super::output_rights::{OutputReader, OutputSource, to_group};
use crate::service::keys::history::HistoryFailure;
use crate::service::rollouts::observations::{
    list_spellings, observe_hooks, rank, to_primary, to_state,
};
use crate::service::rollouts::rollout_rights::{
    identify_sender, list_visible, mask_instances, may_follow, may_read_drains, may_read_instance,
};
use crate::service::{Service, unix_time};

/// The site of a service, if it has one, and its name.
type ServiceId = (Option<String>, String);

/// The parts of one service, by host.
type Parts = BTreeMap<String, HostParts>;

#[derive(Default)]
struct HostParts {
    is_assigned: bool,
    hook: Option<Group>,
    /// The keys of the instances, without a leading slash.
    instances: BTreeSet<String>,
}

struct Survey<'a> {
    store: &'a Store,
    caller: &'a Principal,
    is_root: bool,
    asks_for_output: bool,
    hides_v2: bool,
    state: &'a FleetState,
    overview: &'a Overview,
    hooks: HookReports,
    heard: BTreeMap<String, HeardReport>,
}

impl Service {
    /// Returns the view of the services of `site`, or of all services. Callers must first await
    /// `Service::barrier`.
    pub(crate) async fn read_service_view(
        &self,
        caller: Principal,
        reports: Arc<Reports>,
        site: Option<String>,
        hides_v2: bool,
        asks_for_output: bool,
    ) -> Result<ServiceView, HistoryFailure> {
        if let Some(site) = &site {
            self.applied().store.check_site_reader(&caller, site)?;
        }
        reports.gather().await;

        let store = self.applied().store.clone();
        let mut overview = list_visible(&store, &caller, &[]);
        self.add_causes(&reports, &mut overview);
        let reader = OutputReader {
            caller: &caller,
            has_asked: asks_for_output,
        };
        self.add_outputs(reader, &reports, &mut overview).await;

        // Read the store of the overview, so that a halt and the states of its hosts agree.
        self.search(move |_| {
            let heard = reports.list_heard().into_iter();
            let survey = Survey {
                store: &store,
                caller: &caller,
                is_root: may_read_drains(&store, &caller),
                asks_for_output,
                hides_v2,
                state: store.records().state(),
                overview: &overview,
                hooks: observe_hooks(&store, &reports),
                heard: heard
                    .map(|heard| (heard.report.name.clone(), heard))
                    .collect(),
            };
            let mut view = summarize(&survey.collect(site.as_deref()));
            for name in survey.hooks.sites.keys() {
                if survey.shows_site(name, site.as_deref()) {
                    view.findings
                        .extend(survey.explain_failed_addition(name, &view));
                }
            }

            if site.is_none() {
                let reader = OutputReader {
                    caller: &caller,
                    has_asked: asks_for_output,
                };
                let reports = survey.heard.values();
                view.findings.extend(event_hooks::list_findings(
                    &store, reader, hides_v2, reports,
                ));
                view.findings
                    .sort_by_key(|finding| std::cmp::Reverse(finding.level));
            }
            Ok(view)
        })
        .await
    }
}

impl Survey<'_> {
    fn collect(&self, site: Option<&str>) -> Vec<ServiceFacts> {
        let mut services = BTreeMap::new();
        self.add_hooks(&mut services);
        self.add_instances(&mut services);
        self.add_assignments(&mut services);

        services.retain(|(owner, _), _| match owner {
            Some(owner) => self.shows_site(owner, site),
            None => site.is_none(),
        });
        if services.is_empty() {
            return Vec::new();
        }

        let history = self.list_changes();
        services
            .iter()
            .map(|(id, parts)| self.describe_service(id, parts, &history))
            .collect()
    }

    fn shows_site(&self, site: &str, selected: Option<&str>) -> bool {
        selected.is_none_or(|selected| selected == site)
            && self.store.check_site_reader(self.caller, site).is_ok()
    }

    /// Names a new service that has failed, if the last change of `site` has undone its addition.
    /// Its hosts have retired it, so only the record of the failed change remains.
    fn explain_failed_addition(&self, site: &str, view: &ServiceView) -> Option<Finding> {
        let find_service = |group: &Group| match layout::parse_key(&group.key) {
            Some((owner, Some(service))) if owner == site => Some(service.to_owned()),
            Some(_) | None => None,
        };
        let mut changes = self.state.changes.values();
        let last = changes.rfind(|change| {
            change
                .list_hooks()
                .any(|(group, _)| find_service(group).is_some())
        });
        let id = last?.undoes?;

        let mut results = self.state.changes.get(&id)?.exceptions.iter();
        let (service, failed) = results.find_map(|result| {
            let name = find_service(&result.group)?;
            let mut listed = view.services.iter();
            let is_listed =
                listed.any(|other| other.name == name && other.site.as_deref() == Some(site));
            (result.stage == HookStage::Failed && !is_listed).then_some((name, result))
        })?;

        let mut reason = failed.reason.clone()?;
        if !self.is_root {
            mask_instances(self.store, self.caller, vec![&mut reason]);
        }
        let text = format!(
            "change {id} has added it, and was undone after it failed on {}: {reason}",
            failed.host
        );
        Some(Finding {
            services: vec![service],
            ..Finding::new(Level::Warning, name_keys(site, &name_steps(&text)))
        })
    }

    /// Adds the state hooks that are reported, or are registered in a rollout.
    fn add_hooks(&self, services: &mut BTreeMap<ServiceId, Parts>) {
        let mut hooks: Vec<(&Group, &String)> = Vec::new();
        for (host, report) in &self.hooks.hosts {
            let groups = report.hooks.keys();
            let readable =
                groups.filter(|group| may_follow(self.store, self.caller, group.api, &group.key));
            hooks.extend(readable.map(|group| (group, host)));
        }
        for rollout in &self.overview.rollouts {
            hooks.extend(
                rollout
                    .hosts
                    .iter()
                    .map(|host| (&rollout.group, &host.name)),
            );
        }

        for (group, host) in hooks {
            let parts = services.entry(self.identify(group)).or_default();
            parts.entry(host.clone()).or_default().hook = Some(group.clone());
        }
    }

    /// Adds the instances that are reported, or that the cluster remembers.
    fn add_instances(&self, services: &mut BTreeMap<ServiceId, Parts>) {
        let mut instances: Vec<(&String, String)> = Vec::new();
        for (host, heard) in &self.heard {
            let running = heard
                .report
                .items
                .services
                .iter()
                .filter(|item| item.state != NOT_RUNNING);
            instances.extend(running.filter_map(to_instance_key).map(|key| (host, key)));
        }
        for (host, key, instance) in self.state.list_instances() {
            if instance.health.is_remembered() {
                instances.push((host, key.clone()));
            }
        }

        for (host, key) in instances {
            let path = format!("/{key}");
            let (directory, _) = path.rsplit_once('/').unwrap_or_default();
            if !self.is_root && !may_read_instance(self.store, self.caller, directory, &path) {
                continue;
            }

            let id = match layout::parse_instance_key(&path) {
                Some((site, service, owner)) if self.store.has_site(site) => {
                    if owner != host.as_str() {
                        continue;
                    }
                    (Some(site.to_owned()), service.to_owned())
                }
                Some(_) | None => (None, name_service(&key, host)),
            };
            let parts = services.entry(id).or_default();
            parts.entry(host.clone()).or_default().instances.insert(key);
        }
    }

    /// Adds what the sites expect, even of hosts that have never reported or are no longer enrolled.
    fn add_assignments(&self, services: &mut BTreeMap<ServiceId, Parts>) {
        for (site, placement) in &self.hooks.sites {
            let stored = self.store.find_site_value(&layout::assignments_key(site));
            let assignments = stored
                .and_then(|json| Assignments::parse(&json))
                .unwrap_or_default();

            for (service, placed) in &placement.services {
                let hook = self.store.find_site_value(&layout::hook_key(site, service));
                let is_announced = hook.is_some_and(|hook| text_has_announcer(&hook.to_text()));
                let prefix = layout::instances_prefix(site, service);

                let named = assignments.targets.iter().filter(|(name, target)| {
                    !name.starts_with('@') && target.services.contains(service)
                });
                let parts = services
                    .entry((Some(site.clone()), service.clone()))
                    .or_default();
                for host in named.map(|(name, _)| name).chain(placed) {
                    let own = parts.entry(host.clone()).or_default();
                    own.is_assigned = true;
                    own.hook = Some(Group::of_service(site, service));
                    if is_announced {
                        own.instances
                            .insert(format!("{}/{host}", prefix.trim_start_matches('/')));
                    } else {
                        // The cluster may remember an instance, as from a version that had a unit.
                        own.instances.clear();
                    }
                }
            }
        }
    }

    fn identify(&self, group: &Group) -> ServiceId {
        let site = group.to_site().filter(|site| self.store.has_site(site));
        (site.map(str::to_owned), group.hook.clone())
    }

    /// Lists all changes of keys, newest first, with the facts of those that the caller may read.
    fn list_changes(&self) -> Vec<(KeyChange, Option<ChangeFacts>)> {
        let mut changes = self
            .store
            .describe_changes(self.caller, self.hides_v2, describe_change);
        changes.retain(|(change, _)| !change.is_legacy);
        changes
    }

    fn describe_service(
        &self,
        id: &ServiceId,
        parts: &Parts,
        history: &[(KeyChange, Option<ChangeFacts>)],
    ) -> ServiceFacts {
        let (site, name) = id;
        let fleet = FleetHooks::new(self.state, &self.hooks);
        let placement = site.as_ref().and_then(|site| self.hooks.sites.get(site));
        let mut last_changes = BTreeMap::<KeyScope, u64>::new();
        let mut hosts = BTreeMap::new();

        for (host, own) in parts {
            let mut facts = self.describe_host(host, site.is_some());
            facts.is_leaving =
                !own.is_assigned && placement.is_some_and(|placement| placement.is_deliberate);
            if facts.is_leaving && (facts.contact != Contact::Reporting || own.hook.is_none()) {
                continue;
            }

            if let Some(group) = &own.hook {
                let since = *last_changes
                    .entry(fleet.find(group, host).scope())
                    .or_insert_with_key(|scope| {
                        let last = history
                            .iter()
                            .find(|(change, _)| change.is_watched_by(scope));
                        last.map_or(0, |(change, _)| change.since)
                    });
                facts.hook = Some(self.describe_hook(host, group, since));
            }
            for key in &own.instances {
                facts
                    .instances
                    .push(self.describe_instance(host, key, own.is_assigned));
            }
            hosts.insert(host.clone(), facts);
        }

        let rollouts = self
            .overview
            .rollouts
            .iter()
            .filter(|rollout| self.identify(&rollout.group) == *id);
        let changes = history
            .iter()
            .filter(|(change, _)| last_changes.keys().any(|scope| change.is_watched_by(scope)));
        let readable =
            Vec::from_iter(changes.filter_map(|(change, facts)| Some((change, facts.as_ref()?))));
        let last_change = readable
            .first()
            .map(|(change, _)| self.describe_last_change(id, change, history));

        ServiceFacts {
            name: name.clone(),
            site: site.clone(),
            is_ambiguous: self
                .state
                .rollouts
                .keys()
                .filter(|group| group.hook == *name)
                .count()
                > 1,
            is_removed: placement.is_some_and(|placement| !placement.services.contains_key(name)),
            hosts,
            rollouts: rollouts.cloned().collect(),
            changes: Vec::from_iter(readable.into_iter().map(|(_, facts)| facts.clone())),
            last_change: last_change.unwrap_or_default(),
        }
    }

    fn describe_last_change(
        &self,
        (site, name): &ServiceId,
        change: &KeyChange,
        history: &[(KeyChange, Option<ChangeFacts>)],
    ) -> LastChangeFacts {
        let hook_key = site.as_ref().map(|site| layout::hook_key(site, name));
        let definition = hook_key.and_then(|key| change.keys.get(&key));

        // A change can cover several services, and a later change of any of them prevents its undo.
        let later = history.iter().map(|(later, _)| later);
        let later = later.take_while(|later| later.id > change.id);
        let later = Vec::from_iter(later.filter(|later| later.api == change.api));
        let is_intact = change.keys.iter().all(|(key, written)| {
            let newest = later.iter().find_map(|later| later.keys.get(key));
            newest.is_none_or(|newest| newest.after == written.after)
        });

        LastChangeFacts {
            time: change.time,
            except_on: find_exceptions(self.store, change.id),
            has_added_service: definition.is_some_and(|values| values.before.is_none()),
            can_undo: is_intact && !self.store.is_undo_futile(change.id),
        }
    }

    fn describe_host(&self, host: &str, needs_proof: bool) -> HostFacts {
        let contact = match self.heard.get(host) {
            Some(heard) if heard.is_silent() => Contact::Silent {
                seconds: heard.age.as_secs(),
            },
            Some(heard) if !needs_proof || identify_sender(self.store, heard).is_some() => {
                Contact::Reporting
            }
            Some(_) | None => Contact::Unheard,
        };

        HostFacts {
            contact,
            is_drained: self.state.has_drain(host, Cause::Operator),
            is_rebooting: self.state.has_drain(host, Cause::Reboot),
            ..HostFacts::default()
        }
    }

    /// Describes a hook. `since` is the store index just before the last change of its keys.
    fn describe_hook(&self, host: &str, group: &Group, since: u64) -> HookState {
        let known = FleetHooks::new(self.state, &self.hooks).find(group, host);
        let result = known.rate_present(since);
        let mut hook = HookState {
            stage: result.stage,
            phase: known.find_phase(&result, since),
            reason: result.reason,
            applied: known.applied_index(),
            altered_at: known
                .progress()
                .and_then(HookProgress::find_last_alteration),
            drift: Vec::new(),
            is_stuck_balancer: false,
            awaited_balancer: self
                .find_postponement(host, group)
                .map(|balancer| balancer.host.clone()),
            output: None,
        };

        // An instance that dies after its rollout has ended is a fault, and no change in progress.
        let participant = self.state.participant(host, group);
        let is_observed = participant.is_some_and(|participant| participant.watch().is_some());
        if hook.stage == HookStage::Observing && !is_observed {
            hook.stage = HookStage::Applied;
            hook.reason = None;
        }

        if let Some(fault) = self.find_load_fault(host, group) {
            hook.stage = HookStage::Unable;
            hook.reason = Some(fault);
            hook.awaited_balancer = None;
        } else if hook.stage == HookStage::Removed && group.to_site().is_some() {
            hook.stage = HookStage::Waiting;
        } else if hook.stage == HookStage::Applied && result.phase == Some(Phase::Changing) {
            // A restart or a repair takes a turn without a change of keys.
            hook.stage = HookStage::Changing;
        } else if hook.stage == HookStage::Applied && result.phase == Some(Phase::Waiting) {
            hook.stage = HookStage::Waiting;
        }

        let mut items = self
            .heard
            .get(host)
            .into_iter()
            .flat_map(|heard| &heard.report.items.hooks);
        if let Some(item) = items.find(|item| item.name == group.hook) {
            self.add_hook_report(&mut hook, host, item);

            // The readers of a site know its paths, whereas those of other hooks are only for root.
            let site_key = group
                .to_site()
                .map(|site| layout::hook_key(site, &group.hook));
            if site_key.is_some() && item.source == site_key {
                hook.drift = item.notices.list_notable_drift(Timestamp::now());
            }
        }
        if !self.is_root && hook.reason.is_some() {
            mask_instances(self.store, self.caller, hook.reason.iter_mut().collect());
        }
        hook
    }

    /// Returns why a host cannot load the hook of a site's service.
    fn find_load_fault(&self, host: &str, group: &Group) -> Option<String> {
        let site = group.to_site().filter(|site| self.store.has_site(site))?;
        let reported = self.hooks.hosts.get(host)?.site.as_ref();
        let Some(reported) = reported.filter(|reported| reported.name == site) else {
            return Some(format!("it reports no hook service for the site {site}"));
        };

        let key = layout::hook_key(site, &group.hook);
        match reported.source.rejected.iter().find(|hook| hook.key == key) {
            Some(rejected) => Some(rejected.explain()),
            None => reported.source.fault.clone(),
        }
    }

    /// Returns the balancer because of which a hook has postponed its turn, and waits for a retry.
    fn find_postponement(&self, host: &str, group: &Group) -> Option<&FollowerName> {
        let report = self.hooks.hosts.get(host)?;
        let progress = &report.hooks.get(group)?.progress;
        let balancer = progress.postponed_by.as_ref()?;

        let is_away = report.is_silent || self.state.has_drain(host, Cause::Operator);
        if is_away || progress.inability.is_none() {
            return None;
        }
        Some(balancer)
    }

    /// Returns whether a host has postponed its turn because of this balancer. That host announces
    /// itself again, so the balancer's old list is correct, and it reports no fault until the retry.
    fn has_postponed_turn(&self, host: &str, hook: &str) -> bool {
        self.overview.rollouts.iter().any(|rollout| {
            rollout
                .hosts
                .iter()
                .filter_map(|backend| self.find_postponement(&backend.name, &rollout.group))
                .any(|balancer| balancer.host == host && balancer.hook == hook)
        })
    }

    fn add_hook_report(&self, hook: &mut HookState, host: &str, item: &Item) {
        hook.is_stuck_balancer = item.follower.as_ref().is_some_and(|follower| {
            let mut keys = self.state.list_instances().map(|(_, key, _)| key);
            follower.is_failing
                && keys.any(|key| follower.watches(follower.api, &format!("/{key}")))
        });
        hook.is_stuck_balancer |=
            item.follower.is_some() && self.has_postponed_turn(host, &item.name);

        // Only root may read the hosts' reports.
        if self.is_root && hook.is_stuck_balancer && hook.reason.is_none() {
            hook.reason = if item.level == Level::Ok || item.detail.is_empty() {
                item.failure.as_ref().map(|failure| failure.reason.clone())
            } else {
                Some(item.detail.clone())
            };
        }

        // A host keeps its last failure after it has recovered, so that may be about something else.
        if let Some((failure, reason)) = item.failure.as_ref().zip(hook.reason.as_ref())
            && reason.contains(failure.reason.as_str())
        {
            let reader = OutputReader {
                caller: self.caller,
                has_asked: self.asks_for_output,
            };
            let source = OutputSource {
                group: &to_group(&item.name, failure.api, &failure.keys),
                keys: &failure.keys,
                is_for_readers: false,
            };
            if reader.gets_failure(self.store, &source) {
                hook.output = to_text(self.store, &source, &failure.output, failure.index);
            }
        }
    }

    fn describe_instance(&self, host: &str, key: &str, is_assigned: bool) -> InstanceFacts {
        let items = self
            .heard
            .get(host)
            .into_iter()
            .flat_map(|heard| &heard.report.items.services);
        let item = items
            .filter(|item| to_instance_key(item).as_deref() == Some(key))
            .min_by_key(|item| rank(item));
        let announcer = item.and_then(|item| item.announcer.as_ref());
        let record = self.state.instance(host, key);

        let is_expected = is_assigned
            || announcer.is_some_and(|announcer| announcer.redundant == Some(true))
            || record.is_some_and(|record| record.health.is_remembered());
        let is_affected_by = |participant: &Participant| {
            participant.is_running()
                && record.is_none_or(|record| participant.hook.affects(key, record))
        };

        // A unit in a crash loop may pass every check, so that no failure is recorded. It has just crashed.
        let is_recovering = announcer.is_some_and(|announcer| announcer.is_recovering);
        let recorded_failure = record.and_then(|record| record.failing_since);

        InstanceFacts {
            announcer: item.map(to_state),
            redirect: announcer.and_then(|announcer| announcer.redirect.clone()),
            has_key: !list_spellings(self.store, key).is_empty(),
            is_recovering,
            failing_since: recorded_failure.or_else(|| is_recovering.then(unix_time)),
            is_in_turn: self
                .state
                .hooks_of(host)
                .any(|(_, participant)| is_affected_by(participant)),
            is_spare: !is_expected,
            is_primary: item.and_then(to_primary).map(|check| check.is_primary),
            unit: announcer
                .and_then(|announcer| announcer.unit.clone())
                .or_else(|| record?.unit.clone()),
            failed_unit: announcer.and_then(|announcer| announcer.failed_unit.clone()),
            detail: match item {
                Some(item) if self.is_root && item.state != NOT_RUNNING => item.detail.clone(),
                Some(_) | None => String::new(),
            },
        }
    }
}

fn describe_change(change: &KeyChange, entry: &HistoryEntry) -> ChangeFacts {
    ChangeFacts {
        version: Version {
            change: change.id,
            commit: split_commit(entry).1.map(shorten_commit),
        },
        since: change.since,
        undoes: change.undoes,
    }
}

fn to_instance_key(item: &Item) -> Option<String> {
    to_service_keys(&[&[item.key_or_name().to_owned()]]).pop()
}
