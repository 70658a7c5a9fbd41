//! The hosts. Each loads its services, carries out the tasks of their real deployers, and retires those that it loses.

use std::time::Duration;

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::order::{Clearance, HookOrder, OrderQuery};
use oxetcd_fleet::rollout::{
    AtOnce, HookFacts, HookProgress, KeyScope, Pace, Request, RolloutStep, View,
};
use oxetcd_testing::random::Random;

use super::store::{ServiceFile, is_bad};
use super::trials::RunningTrial;
use super::{DB, Defect, Millis, SECOND, SERVICES, SITE, WEB, World};
use crate::host::deployer::{
    Comparison, Deployer, HostFacts, QueryNeed, ServiceProbe, Settings, Stop, Task,
};
use crate::host::evidence::{Definition, HookEvidence};
use crate::host::{Options, Progress};

/// The time after a fault in which the cluster may still go by it.
const AFTERMATH: Millis = 5 * SECOND;

#[derive(Default)]
pub(super) struct Host {
    pub(super) off_until: Millis,
    /// The end of a fault in which a service works with no value.
    pub(super) broken_until: [Millis; SERVICES.len()],
    /// The service that is up again and again during its fault, so that it stays announced.
    pub(super) crashing: Option<usize>,
    /// The index of the assignments that it has loaded.
    pub(super) loaded: u64,
    pub(super) hooks: [Option<Hook>; SERVICES.len()],
    /// The value of `WEB` that was installed here when the last undo was written.
    pub(super) installed_at_undo: Option<u64>,
    /// The time between two reports of its hooks.
    pub(super) report_interval: Millis,
    /// Whether its services have a `prepare`, so that even their first run needs a turn.
    has_prepare: bool,
}

#[derive(Default)]
pub(super) struct Hook {
    /// The installed value.
    pub(super) files: Option<u64>,
    /// The last value that has passed.
    pub(super) good: Option<u64>,
    pub(super) trial: Option<RunningTrial>,
    /// The time at which the service is up after its last restart.
    pub(super) starts_until: Millis,
    pub(super) reported: HookProgress,
    pub(super) is_command_pending: bool,
    /// Whether the service was up before the unfinished change.
    pub(super) was_announced: bool,
    /// Whether the hook has reported no result of its last granted turn.
    pub(super) has_open_turn: bool,
    /// The number of changes that it has cancelled since it last replaced files.
    pub(super) cancellations: u8,
    pub(super) wanted: ServiceFile,
    /// The index of `wanted`, or 0 until the process has read its keys.
    pub(super) index: u64,
    pub(super) evidence: HookEvidence,
    pub(super) deployer: Option<Deployer>,
    saved: Progress,
    confirmed: u64,
}

impl Host {
    pub(super) fn draw(random: &mut Random) -> Self {
        super::super::seeds::skip_draws(random, 1);
        Self {
            report_interval: *random.pick(&[1, 1, 2]) * SECOND,
            has_prepare: random.permille(500),
            ..Self::default()
        }
    }

    pub(super) fn power_off(&mut self, until: Millis) {
        self.off_until = until;
        self.kill_hooks();
    }

    /// Ends the processes of the hooks, as an upgrade or an edit of their settings does.
    pub(super) fn kill_hooks(&mut self) {
        for hook in self.hooks.iter_mut().flatten() {
            hook.deployer = None;
            hook.trial = None;
        }
    }

    pub(super) fn was_off_since(&self, time: Millis) -> bool {
        self.off_until > 0 && self.off_until + AFTERMATH > time
    }

    pub(super) fn is_troubled_since(&self, time: Millis) -> bool {
        let mut faults = self.broken_until.iter();
        self.was_off_since(time) || faults.any(|end| *end > 0 && end + AFTERMATH > time)
    }

    /// Returns the last value of `service` that has passed here, unless the service is retired.
    pub(super) fn passed(&self, service: usize) -> Option<u64> {
        self.hooks[service].as_ref()?.good
    }

    pub(super) fn is_working(&self, service: usize, now: Millis) -> bool {
        let has_good_files = self.hooks[service].as_ref().is_some_and(|hook| {
            hook.starts_until <= now && hook.files.is_some_and(|value| !is_bad(value))
        });
        has_good_files && self.off_until <= now && self.broken_until[service] <= now
    }
}

impl Hook {
    pub(super) fn deployer(&mut self) -> &mut Deployer {
        self.deployer.as_mut().expect("the hook runs")
    }

    /// Returns whether the service is out of its balancer for a restart, and not for a fault.
    pub(super) fn is_restarting(&self, now: Millis) -> bool {
        self.trial.is_some() && self.is_command_pending || self.starts_until > now
    }

    pub(super) fn show_target(&mut self) {
        let view = View {
            index: self.index,
            state: self.wanted.to_digest(),
            content: self.wanted.value.to_string(),
            gap: None,
        };
        let comparison = Comparison {
            is_current: self.files == Some(self.wanted.value) && !self.is_command_pending,
            is_new: self.files.is_none(),
            can_roll_back: self.good.is_some(),
            ..Comparison::default()
        };
        self.deployer().observe(view, comparison);
    }
}

impl World {
    pub(super) fn advance_host(&mut self, host: usize) {
        if self.hosts[host].off_until <= self.now {
            let is_loading = self.random.permille(700);
            if is_loading {
                self.hosts[host].loaded = self.store.index();
            }

            for service in [DB, WEB] {
                self.advance_hook(host, service);
                self.note_truth(host, service);
            }
        }
        self.receive_report(host);
    }

    pub(super) fn hook(&mut self, host: usize, service: usize) -> &mut Hook {
        self.hosts[host].hooks[service].get_or_insert_default()
    }

    pub(super) fn gather_facts(&mut self, host: usize, service: usize) -> HostFacts {
        let is_assigned = self.is_assigned(host, service);
        let must_prepare = self.hosts[host].has_prepare;
        let hook = self.hook(host, service);
        HostFacts {
            is_command_pending: hook.is_command_pending,
            has_never_passed: hook.good.is_none(),
            must_prepare,
            has_services: hook.was_announced,
            has_intact_files: true,
            stop: (!is_assigned).then_some(Stop::Retire),
            ..HostFacts::default()
        }
    }

    /// Returns the service's part of the present keys, if the host has learned that it still has the service.
    pub(super) fn read_keys(&self, host: usize, service: usize) -> Option<ServiceFile> {
        let stored = self.store.file()[service];
        let is_loaded = self.hosts[host].loaded == self.store.index();
        (is_loaded && stored.value_on(host).is_some()).then_some(stored)
    }

    fn is_assigned(&self, host: usize, service: usize) -> bool {
        let loaded = self.store.find(self.hosts[host].loaded.saturating_sub(1));
        loaded.is_some_and(|write| write.after[service].value_on(host).is_some())
    }

    fn advance_hook(&mut self, host: usize, service: usize) {
        let is_assigned = self.is_assigned(host, service);
        if !is_assigned && self.hosts[host].hooks[service].is_none() {
            return;
        }

        if self.hook(host, service).deployer.is_none() {
            if !is_assigned {
                return self.retire(host, service);
            }
            self.start_hook(host, service);
        }

        self.advance_trial(host, service);
        if self.hook(host, service).trial.is_none() {
            self.follow_watches(host, service);
            self.act(host, service);
        }
    }

    fn start_hook(&mut self, host: usize, service: usize) {
        let facts = self.gather_facts(host, service);
        let settings = Settings {
            options: Options {
                at_once: Some(1),
                recursive: true,
            },
            definition: Definition {
                has_verify: true,
                rolls_back: true,
                ..Definition::default()
            },
            is_from_key: true,
            healthy_for: Some(Duration::ZERO),
            must_prepare: facts.must_prepare,
            ..Settings::default()
        };

        let hook = self.hook(host, service);
        hook.saved.recover(hook.is_command_pending);
        hook.evidence
            .complete(&settings.definition, settings.definition.limits);
        let deployer = Deployer::new(settings, hook.saved.clone(), hook.evidence.clone(), &facts);
        hook.deployer = Some(deployer);
        hook.index = 0;

        let name = SERVICES[service];
        hook.reported.has_rollout = true;
        hook.reported.scope = KeyScope {
            api: Api::V2,
            keys: vec![
                layout::service_prefix(SITE, name),
                layout::hook_key(SITE, name),
            ],
            recursive: true,
        };
        hook.reported.order = HookOrder {
            prunes: true,
            ..HookOrder::default()
        };
        if service == WEB {
            hook.reported.order.after.push(SERVICES[DB].to_owned());
        }
        self.describe_hook(host, service);
    }

    pub(super) fn describe_hook(&mut self, host: usize, service: usize) {
        let now = self.instant();
        let hook = self.hook(host, service);
        let facts = HookFacts {
            keys: vec![layout::hook_key(SITE, SERVICES[service])],
            file: "site".to_owned(),
            confirmed: hook.confirmed,
            pace: Some(Pace {
                at_once: AtOnce::Hosts(1),
                has_before_start: false,
            }),
            has_never_passed: hook.good.is_none(),
            affected: Some(vec![format!("{SITE}.{}", SERVICES[service])]),
            ..HookFacts::default()
        };
        hook.deployer().describe(facts, false, now);
    }

    fn follow_watches(&mut self, host: usize, service: usize) {
        let now = self.instant();
        let status = self.read_queue_status(host, service);
        let probe = status.probe;
        let hook = self.hook(host, service);
        if hook.deployer().machine().queue_status().is_some() {
            hook.deployer().hear(Some(status), now);
        }

        let is_probed = hook.confirmed < probe;
        let known = hook.index;
        let mut unseen = self.store.list_after(known).iter();
        let has_news = unseen.any(|write| write.before[service] != write.after[service]);
        let Some(wanted) = self.read_keys(host, service) else {
            return;
        };
        if !has_news && !is_probed {
            return;
        }

        let index = self.store.index();
        let hook = self.hook(host, service);
        hook.wanted = wanted;
        hook.index = index;
        hook.confirmed = probe;
        self.describe_hook(host, service);
        self.hook(host, service).show_target();
    }

    fn act(&mut self, host: usize, service: usize) {
        let now = self.instant();

        while self.hook(host, service).trial.is_none() {
            let facts = self.gather_facts(host, service);
            let hook = self.hook(host, service);
            let deployer = hook.deployer.as_mut().expect("the hook runs");
            let task = deployer.next(&facts, now);
            deployer.show_progress(&mut hook.reported, &facts);
            hook.evidence.clone_from(deployer.evidence());

            match task {
                Task::Wait(_) => return self.check_wait(host, service),
                Task::Exit => return self.retire(host, service),
                Task::Save(progress) => {
                    hook.saved = progress;
                    deployer.saved(Ok::<(), &str>(()), now);
                }
                Task::Send(request) => {
                    let response = self.send_step(host, service, *request);
                    let deployer = self.hook(host, service).deployer();
                    deployer.responded(Ok::<_, &str>(response), now);
                }
                Task::AskOrder => self.ask_order(host, service, &facts),
                Task::Run(trial) => self.begin_trial(host, service, trial),
                Task::ProbeService => {
                    let probe = ServiceProbe {
                        may_disturb: false,
                        passes: Some(false),
                        is_announced: false,
                    };
                    deployer.probed(probe, now);
                }

                Task::SurveyContact
                | Task::CompareFiles
                | Task::RestoreFiles
                | Task::RewriteFiles
                | Task::RepairInPlace { .. } => panic!("no event causes {task:?}"),
            }
        }
    }

    fn ask_order(&mut self, host: usize, service: usize, facts: &HostFacts) {
        let now = self.instant();
        let hook = self.hook(host, service);
        let mut query = OrderQuery {
            hook: SERVICES[service].to_owned(),
            scope: hook.reported.scope.clone(),
            order: hook.reported.order.clone(),
            applied: hook.reported.applied,
            index: hook.index,
            awaits_survey: true,
            ..OrderQuery::default()
        };

        let need = hook.deployer().complete_query(&mut query, facts, now);

        let mut clearance = Clearance::default();
        if need != QueryNeed::Needless && self.defect != Some(Defect::IgnoresOrder) {
            clearance = self.read_clearance(host, &query);
        }

        self.count_clearance(host, service, &clearance);
        let deployer = self.hook(host, service).deployer();
        deployer.cleared(&query, Ok(clearance), None, now);
    }

    fn count_clearance(&mut self, host: usize, service: usize, clearance: &Clearance) {
        let Some(wait) = &clearance.wait else {
            return;
        };
        let name = SERVICES[service];
        self.trace(format_args!("h{host}/{name} waits: {}", wait.reason));

        let kind = if wait.is_for_survey {
            "wait: survey"
        } else if wait.has_yielded {
            "wait: successor"
        } else {
            "wait: predecessor"
        };
        self.count(kind);

        let is_leaving = |hook: &Hook| hook.reported.order.is_retiring;
        if kind == "wait: predecessor"
            && self.hosts[host].hooks[DB].as_ref().is_some_and(is_leaving)
        {
            self.count("wait: predecessor that leaves this host");
        }
        let latest = Some(self.store.file()[WEB].value);
        let mut successors = self.hosts.iter().flat_map(|host| &host.hooks[WEB]);
        let tries_undone_value = |hook: &Hook| {
            hook.is_command_pending && hook.files != hook.good && hook.files != latest
        };
        if kind == "wait: successor" && successors.any(tries_undone_value) {
            self.count("wait: successor that still tries the undone value");
        }

        let hook = self.hook(host, service);
        let kind = match (hook.is_command_pending, hook.good) {
            (true, None) => "wait: unfinished first run",
            (true, Some(_)) if clearance.must_return_turn => "wait: superseded turn",
            (true, Some(_)) => "wait: broken host",
            (false, _) if clearance.must_return_turn => "wait: unused turn",
            (false, _) => return,
        };
        self.count(kind);
    }

    fn count_departure(&mut self, host: usize, service: usize) {
        if self.hook(host, service).has_open_turn && self.hosts[host].was_off_since(self.now) {
            self.count("service leaves during a power cut in its turn");
        }
    }

    fn retire(&mut self, host: usize, service: usize) {
        if !self.hook(host, service).reported.order.is_retiring {
            self.count_departure(host, service);
            let leave = Request {
                seen: self.member.state.revision,
                at_once: 1,
                recursive: true,
                step: RolloutStep::Leave,
                hook: None,
            };
            self.send_step(host, service, leave);
        }

        let wait = self.find_departure_wait(host, service);
        self.trace(format_args!(
            "h{host}/{} retires: {wait:?}",
            SERVICES[service]
        ));
        if wait.is_none() || self.defect == Some(Defect::RetiresAtOnce) {
            self.check_retirement(host, service);
            self.hosts[host].hooks[service] = None;
            return;
        }

        self.count("wait: retirement");
        let hook = self.hook(host, service);
        hook.deployer = None;
        hook.reported.has_rollout = false;
        hook.reported.attempt = None;
        hook.reported.failure = None;
        hook.reported.inability = None;
        hook.reported.scope.keys.truncate(1);
        hook.reported.scope.recursive = false;
        hook.reported.order.is_retiring = true;
        if let Some(wait) = &wait
            && wait.is_stuck
        {
            hook.reported.inability = Some(wait.reason.clone());
        }
        hook.reported.order.wait = wait;
    }
}
