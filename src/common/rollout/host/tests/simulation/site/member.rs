//! The member. It keeps the hosts' reports, and passes each request to the real rules.

use std::collections::BTreeMap;
use std::time::Duration;

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_fleet::hook_source::HookSource;
use oxetcd_fleet::report::Level;
use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::order::{Clearance, OrderQuery, OrderWait};
use oxetcd_fleet::rollout::presence::{Announcement, AnnouncerState, SILENCE};
use oxetcd_fleet::rollout::state::{FleetState, FollowerRecord};
use oxetcd_fleet::rollout::{
    Change, ChangeProgress, ChangeQueueQuery, FleetRequest, Group, KeyScope, OpenState,
    ProgressQuery, QueueStatus, Request, Response, RolloutStep, StepOrigin, StepTrust, Verdict,
};
use oxetcd_fleet::services::view::{ListedService, ServiceHost, ServiceView};

use super::store::{SiteFile, Write, to_placement};
use super::{DB, HOSTS, SECOND, SERVICES, SITE, STEP, WEB, World, list_places};
use crate::coordinator::{
    Coordinator, Departure, FleetHooks, HookReports, Observations, ObservedFollower, ObservedHost,
    ObservedService, OrderRequest, ProgressRequest, Queue, ReportedHook, ReportedHooks,
    ReportedSite,
};

#[derive(Default)]
pub(super) struct Member {
    pub(super) state: FleetState,
    pub(super) coordinator: Coordinator,
    hosts: BTreeMap<String, ObservedHost>,
    hooks: HookReports,
    /// The status of each host and service in the queue, as far as it was computed since the last decision.
    statuses: BTreeMap<(usize, usize), QueueStatus>,
}

impl Member {
    fn fleet(&self) -> FleetHooks<'_> {
        FleetHooks::new(&self.state, &self.hooks)
    }

    pub(super) fn with_queue<T>(&self, read: impl FnOnce(&Queue<'_>) -> T) -> T {
        let list_keys = |directory: &str| self.list_announced(directory);
        read(&Queue::new(&self.state, &list_keys))
    }

    fn list_announced(&self, directory: &str) -> Vec<String> {
        let present = self.hosts.values().filter(|host| host.age < SILENCE);
        present
            .flat_map(|host| &host.services)
            .filter(|service| service.state.claims_key() && service.key.starts_with(directory))
            .map(|service| service.key.clone())
            .collect()
    }
}

impl World {
    pub(super) fn write(&mut self, file: SiteFile, mut change: KeyChange) -> Option<u64> {
        change.time = self.now / SECOND;
        let undoes = change.undoes;
        let id = self.store.write(file, change)?;

        self.trace(format_args!("** change {id}, undoes {undoes:?}: {file:?}"));
        self.count_change(id);
        let sites = &mut self.member.hooks.sites;
        sites.insert(SITE.to_owned(), to_placement(file));
        Some(id)
    }

    fn count_change(&mut self, id: u64) {
        let &Write { before, after, .. } = self.store.find(id).expect("a recorded change");
        for (host, service) in list_places() {
            let values = (before[service].value_on(host)).zip(after[service].value_on(host));
            if values.is_none_or(|(old, new)| old == new) {
                continue;
            }

            if self.hosts[host].hooks[service].is_none() {
                self.count("change of a service that has yet to start");
            }
        }
    }

    pub(super) fn write_undo(&mut self, id: u64) -> Option<u64> {
        for host in &mut self.hosts {
            host.installed_at_undo = host.hooks[WEB].as_ref().and_then(|hook| hook.files);
        }

        let undo = KeyChange {
            undoes: Some(id),
            ..KeyChange::default()
        };
        self.write(self.store.without(id), undo)
    }

    /// Decides a request or, without one, handles a timer tick.
    pub(super) fn decide(&mut self, change: Option<Change>) -> Response {
        let request = change.map(|change| FleetRequest::Change(Box::new(change)));
        let mut coordinator = std::mem::take(&mut self.member.coordinator);
        let to_announcement = |key| Announcement {
            key,
            deadline: self.now,
        };
        let observed = Observations {
            now: Duration::from_millis(self.now),
            unix_time: self.now / SECOND,
            hosts: &self.member.hosts,
            voters: &[],
            list_announcements: &|directory| {
                let keys = self.member.list_announced(directory);
                keys.into_iter().map(to_announcement).collect()
            },
            find_failing_follower: &|_| None,
            holds_reboot_lock: &|_| false,
            history: &self.store,
            hook_reports: &self.member.hooks,
        };

        let decided = coordinator.decide(&self.member.state, &observed, request.as_ref());
        let decision = decided.expect("a valid request");
        self.member.coordinator = coordinator;
        if let Some(state) = decision.state {
            self.member.state = state;
            self.member.statuses.clear();
        }
        if let Some(id) = decision.undo {
            self.count("automatic undo");
            self.write_undo(id);
        }
        decision.response
    }

    pub(super) fn send_step(&mut self, host: usize, service: usize, request: Request) -> Response {
        let step = request.step.clone();
        self.check_step(host, service, &step);
        if matches!(step, RolloutStep::Applied { .. }) && self.has_stale_failure(host, service) {
            self.count("pass of a turn before the report drops an earlier failure");
        }

        let mut response = self.decide(Some(Change::Step {
            group: to_group(service),
            host: HOSTS[host].to_owned(),
            instance: None,
            request,
            origin: Some(StepOrigin {
                time: self.now / SECOND,
                trust: StepTrust::Proven,
                services: Vec::new(),
            }),
        }));

        self.trace(format_args!(
            "h{host}/{} {step:?}: {:?}",
            SERVICES[service], response.verdict
        ));
        if response.verdict == Verdict::Accepted {
            let hook = self.hook(host, service);
            hook.has_open_turn = match step {
                RolloutStep::Ask { .. } => true,
                RolloutStep::Failed { phase, .. } => !phase.is_undone(),
                RolloutStep::Applied { .. } | RolloutStep::Unable { .. } | RolloutStep::Leave => {
                    false
                }
            };
        }

        response.queue_status = Some(self.read_queue_status(host, service));
        response
    }

    /// Returns whether a hook is in a turn, while the member's report still has an earlier failure.
    fn has_stale_failure(&mut self, host: usize, service: usize) -> bool {
        let report = self.member.hooks.hosts.get(HOSTS[host]);
        let reported = report.and_then(|report| report.hooks.get(&to_group(service)));
        reported.is_some_and(|hook| hook.progress.failure.is_some())
            && self.hook(host, service).has_open_turn
    }

    pub(super) fn read_queue_status(&mut self, host: usize, service: usize) -> QueueStatus {
        let member = &mut self.member;
        if let Some(status) = member.statuses.get(&(host, service)) {
            return status.clone();
        }

        let status =
            member.with_queue(|queue| queue.queue_status(HOSTS[host], Some(&to_group(service))));
        member.statuses.insert((host, service), status.clone());
        status
    }

    pub(super) fn read_clearance(&self, host: usize, query: &OrderQuery) -> Clearance {
        let request = OrderRequest {
            fleet: self.member.fleet(),
            history: &self.store,
            host: HOSTS[host],
            query,
            is_awaited_follower: false,
        };
        let now = self.now / SECOND;
        self.member.with_queue(|queue| request.decide(queue, now))
    }

    pub(super) fn find_departure_wait(&self, host: usize, service: usize) -> Option<OrderWait> {
        let list_keys = |directory: &str| self.member.list_announced(directory);
        let departure = Departure {
            fleet: self.member.fleet(),
            history: &self.store,
            site: SITE,
            service: SERVICES[service],
            host: HOSTS[host],
        };
        departure.find_wait(&Queue::new(&self.member.state, &list_keys))
    }

    /// Returns the progress of a change or, without one, of the whole site.
    pub(super) fn read_progress(&self, change: Option<u64>) -> ChangeProgress {
        let query = ProgressQuery {
            change,
            api: Api::V2,
            prefixes: layout::list_prefixes(SITE),
        };
        let request = ProgressRequest {
            fleet: self.member.fleet(),
            history: &self.store,
            query: &query,
        };

        let change = change.and_then(|id| self.store.find_change(id));
        let mut progress = match &change {
            Some(change) => request.follow_change(change),
            None => request.follow_prefixes(),
        };
        progress.index = Some(self.store.index());
        progress.last_change = self.store.index() - 1;

        // The report with the leftovers of an undo can reach the client's member later than the leader.
        let is_undo = change.is_some_and(|change| change.undoes.is_some());
        progress.awaits_leftovers = is_undo && self.now.is_multiple_of(3 * SECOND);
        progress
    }

    pub(super) fn list_open_jobs(&self) -> Vec<u64> {
        let query = ChangeQueueQuery {
            api: Api::V2,
            keys: layout::list_prefixes(SITE),
            job: None,
        };
        let fleet = self.member.fleet();
        let mut open = self
            .member
            .with_queue(|queue| fleet.list_open_changes(&self.store, queue, &query));

        open.retain(|change| matches!(change.state, OpenState::Running | OpenState::Waiting));
        open.iter().map(|change| change.id).collect()
    }

    /// Returns a view of only those instances that their announcers report as down or crashing.
    pub(super) fn read_service_view(&self) -> ServiceView {
        let is_down = |&(host, service): &(usize, usize)| {
            let key = to_instance_key(host, service);
            let mut announcers = self.member.hosts[HOSTS[host]].services.iter();
            announcers.any(|announcer| {
                announcer.key == key
                    && (announcer.state == AnnouncerState::Down || announcer.is_recovering)
            })
        };

        let services = list_places()
            .filter(is_down)
            .map(|(host, service)| ListedService {
                name: SERVICES[service].to_owned(),
                site: Some(SITE.to_owned()),
                state: String::new(),
                level: Level::Problem,
                healthy: 0,
                expected: 1,
                applied: None,
                hosts: vec![ServiceHost {
                    is_primary: false,
                    name: HOSTS[host].to_owned(),
                    state: ServiceHost::DOWN.to_owned(),
                    label: None,
                    level: Level::Problem,
                }],
            });
        ServiceView {
            services: services.collect(),
            findings: Vec::new(),
        }
    }

    pub(super) fn receive_report(&mut self, host: usize) {
        let name = HOSTS[host].to_owned();
        if self.hosts[host].off_until > self.now {
            let known = self.member.hosts.entry(name.clone()).or_default();
            known.age += Duration::from_millis(STEP);
            self.member.hooks.hosts.entry(name).or_default().is_silent = known.age >= SILENCE;
            return;
        }

        self.receive_announcers(host);
        if (self.now - STEP).is_multiple_of(self.hosts[host].report_interval) {
            let report = self.describe_hooks(host);
            self.member.hooks.hosts.insert(name, report);
        }
    }

    pub(super) fn receive_announcers(&mut self, host: usize) {
        let mut report = ObservedHost::default();

        for service in [DB, WEB] {
            let is_recovering = self.hosts[host].crashing == Some(service);
            let state = match &self.hosts[host].hooks[service] {
                _ if self.hosts[host].is_working(service, self.now) => AnnouncerState::Announced,
                Some(hook) if hook.good.is_some() && hook.is_restarting(self.now) => {
                    AnnouncerState::Withdrawn
                }
                Some(_) if is_recovering => AnnouncerState::Announced,
                Some(hook) if hook.good.is_some() => AnnouncerState::Down,
                Some(_) | None => continue,
            };
            report.services.push(ObservedService {
                key: to_instance_key(host, service),
                state,
                check_period: Some(Duration::from_millis(STEP)),
                declared_redundant: Some(true),
                is_recovering,
                ..ObservedService::default()
            });
        }

        if self.has_balancer && host == 0 {
            let follower = FollowerRecord {
                scope: KeyScope {
                    api: Api::V2,
                    keys: vec![String::from("/services")],
                    recursive: true,
                },
                ..FollowerRecord::default()
            };
            let running = ObservedFollower::Running(follower);
            report.followers.insert(String::from("proxy"), running);
        }
        self.member.hosts.insert(HOSTS[host].to_owned(), report);
    }

    fn describe_hooks(&self, host: usize) -> ReportedHooks {
        let source = HookSource {
            prefixes: vec![layout::hooks_prefix(SITE), layout::inventory_prefix(SITE)],
            index: self.hosts[host].loaded,
            ..HookSource::default()
        };
        let mut report = ReportedHooks {
            source: Some(HookSource::default()),
            site: Some(ReportedSite {
                name: SITE.to_owned(),
                source,
                is_trusted: true,
            }),
            ..ReportedHooks::default()
        };

        for (service, name) in SERVICES.into_iter().enumerate() {
            let Some(hook) = &self.hosts[host].hooks[service] else {
                continue;
            };
            report
                .hook_keys
                .insert(name.to_owned(), layout::hook_key(SITE, name));
            report.hooks.insert(
                to_group(service),
                ReportedHook {
                    progress: hook.reported.clone(),
                    is_trusted: true,
                },
            );
        }
        report
    }
}

pub(super) fn to_group(service: usize) -> Group {
    Group::of_service(SITE, SERVICES[service])
}

fn to_instance_key(host: usize, service: usize) -> String {
    format!("services/{SITE}.{}/{}", SERVICES[service], HOSTS[host])
}
