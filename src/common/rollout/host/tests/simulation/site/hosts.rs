//! The hosts. Each loads its services, carries out the actions of their real machines, and retires those that it loses.

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::order::{HookOrder, OrderQuery};
use oxetcd_fleet::rollout::{
    AtOnce, HookFacts, HookProgress, KeyScope, Pace, Request, RolloutStep, View,
};
use oxetcd_testing::random::Random;

use super::store::{ServiceFile, is_bad};
use super::{DB, Defect, Millis, SECOND, SERVICES, SITE, WEB, World};
use crate::host::{Action, Machine, Options, Progress, Target, TrialOutcome};

/// The time after a fault in which the cluster may still go by it.
const AFTERMATH: Millis = 5 * SECOND;

#[derive(Default)]
pub(super) struct Host {
    pub(super) off_until: Millis,
    /// The end of a fault in which a service works with no value.
    pub(super) broken_until: [Millis; SERVICES.len()],
    /// The index of the assignments that it has loaded.
    pub(super) loaded: u64,
    pub(super) hooks: [Option<Hook>; SERVICES.len()],
    /// The value of `WEB` that was installed here when the last undo was written.
    pub(super) installed_at_undo: Option<u64>,
    /// The time between two reports of its hooks.
    pub(super) report_interval: Millis,
}

#[derive(Default)]
pub(super) struct Hook {
    /// The installed value.
    pub(super) files: Option<u64>,
    /// The last value that has passed.
    pub(super) good: Option<u64>,
    /// The running change or rollback, and its end.
    pub(super) work: Option<(Action, Millis)>,
    pub(super) reported: HookProgress,
    machine: Option<Machine>,
    saved: Progress,
    is_command_pending: bool,
    wanted: ServiceFile,
    index: u64,
    confirmed: u64,
    /// Whether the order lets the wanted keys begin.
    is_cleared: bool,
}

impl Host {
    pub(super) fn draw(random: &mut Random) -> Self {
        Self {
            report_interval: *random.pick(&[1, 1, 2]) * SECOND,
            ..Self::default()
        }
    }

    pub(super) fn power_off(&mut self, until: Millis) {
        self.off_until = until;
        for hook in self.hooks.iter_mut().flatten() {
            hook.machine = None;
            hook.work = None;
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
            hook.work.is_none() && hook.files.is_some_and(|value| !is_bad(value))
        });
        has_good_files && self.off_until <= now && self.broken_until[service] <= now
    }
}

impl Hook {
    fn machine(&mut self) -> &mut Machine {
        self.machine.as_mut().expect("the hook runs")
    }

    fn start(&mut self, service: usize) {
        self.saved.recover(self.is_command_pending);
        let options = Options {
            at_once: Some(1),
            recursive: true,
        };
        self.machine = Some(Machine::new(options, self.saved.clone()));
        self.index = 0;

        let name = SERVICES[service];
        self.reported.has_rollout = true;
        self.reported.scope = KeyScope {
            api: Api::V2,
            keys: vec![
                layout::service_prefix(SITE, name),
                layout::hook_key(SITE, name),
            ],
            recursive: true,
        };
        self.reported.order = HookOrder {
            prunes: true,
            ..HookOrder::default()
        };
        if service == WEB {
            self.reported.order.after.push(SERVICES[DB].to_owned());
        }
    }

    fn show_target(&mut self) {
        let target = Target {
            view: View {
                index: self.index,
                state: self.wanted.to_digest(),
                content: self.wanted.value.to_string(),
                gap: None,
            },
            is_current: self.files == Some(self.wanted.value) && !self.is_command_pending,
            is_new: self.files.is_none(),
            can_roll_back: self.good.is_some(),
        };
        self.machine().observe(target);
    }

    fn show_progress(&mut self) {
        self.reported.attempt = self.work.as_ref().map(|_| self.index);
        self.reported.failure = self.machine().find_failure();
        if self.machine().is_current() {
            self.reported.applied = self.index;
        }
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

    fn hook(&mut self, host: usize, service: usize) -> &mut Hook {
        self.hosts[host].hooks[service].get_or_insert_default()
    }

    fn advance_hook(&mut self, host: usize, service: usize) {
        let loaded = self.store.find(self.hosts[host].loaded.saturating_sub(1));
        let is_assigned = loaded.is_some_and(|write| write.after[service].value_on(host).is_some());
        if !is_assigned && self.hosts[host].hooks[service].is_none() {
            return;
        }

        self.finish_work(host, service);
        let hook = self.hook(host, service);
        if hook.work.is_some() {
            return;
        }
        if !is_assigned && !hook.machine.as_ref().is_some_and(Machine::owes_rollback) {
            return self.retire(host, service);
        }
        if !is_assigned {
            // Roll back an interrupted change, as `Deployer::next` does for a retiring hook.
            hook.machine().abandon();
        }

        if hook.machine.is_none() {
            hook.start(service);
        }
        self.follow_watches(host, service);
        self.act(host, service);
        self.hook(host, service).show_progress();
    }

    fn follow_watches(&mut self, host: usize, service: usize) {
        let now = self.instant();
        let status = self.read_queue_status(host, service);
        let probe = status.probe;
        let hook = self.hook(host, service);
        if hook.machine().queue_status().is_some() {
            hook.machine().hear(status, now);
        }

        let is_probed = hook.confirmed < probe;
        let known = hook.index;
        let mut unseen = self.store.list_after(known).iter();
        let has_news = unseen.any(|write| write.before[service] != write.after[service]);
        let wanted = self.store.file()[service];
        let index = self.store.index();
        let may_read = wanted.value_on(host).is_some() && self.hosts[host].loaded == index;
        if !may_read || !has_news && !is_probed {
            return;
        }

        let hook = self.hook(host, service);
        hook.wanted = wanted;
        hook.index = index;
        hook.confirmed = probe;
        hook.is_cleared = false;

        let facts = HookFacts {
            keys: vec![layout::hook_key(SITE, SERVICES[service])],
            file: "site".to_owned(),
            confirmed: probe,
            pace: Some(Pace {
                at_once: AtOnce::Hosts(1),
                has_before_start: false,
            }),
            has_never_passed: hook.good.is_none(),
            is_edited: Some(false),
            affected: Some(vec![format!("{SITE}.{}", SERVICES[service])]),
            ..HookFacts::default()
        };
        hook.machine().describe(facts, now);
        hook.show_target();
    }

    fn keep_order(&mut self, host: usize, service: usize) {
        let ignores_order = self.defect == Some(Defect::IgnoresOrder);
        let hook = self.hook(host, service);
        if hook.is_cleared || hook.machine().is_current() || ignores_order {
            hook.reported.order.wait = None;
            return;
        }

        let query = OrderQuery {
            hook: SERVICES[service].to_owned(),
            scope: hook.reported.scope.clone(),
            order: hook.reported.order.clone(),
            applied: hook.reported.applied,
            index: hook.index,
            has_never_passed: hook.good.is_none(),
            awaits_survey: hook.machine().can_reject(),
            ..OrderQuery::default()
        };
        let wait = self.find_order_wait(host, &query);
        if let Some(wait) = &wait {
            self.trace(format_args!(
                "h{host}/{} waits: {}",
                query.hook, wait.reason
            ));
            self.count(if wait.is_for_survey {
                "wait: survey"
            } else if wait.has_yielded {
                "wait: successor"
            } else {
                "wait: predecessor"
            });
        }

        let hook = self.hook(host, service);
        hook.is_cleared = wait.is_none() && !hook.machine().may_hold_turn();
        hook.machine().defer(wait.is_some());
        hook.reported.order.wait = if hook.machine().can_defer() {
            wait
        } else {
            None
        };
    }

    fn act(&mut self, host: usize, service: usize) {
        let now = self.instant();
        let end = self.now + *self.random.pick(&[1, 1, 3]) * SECOND;

        loop {
            self.keep_order(host, service);
            let hook = self.hook(host, service);
            let action = hook.machine().next(now);
            match action {
                Action::Wait(_) => return,
                Action::Save(progress) => {
                    hook.saved = progress;
                    hook.machine().saved(Ok::<(), &str>(()), now);
                }
                Action::Send(request) => {
                    let response = self.send_step(host, service, request);
                    let machine = self.hook(host, service).machine();
                    machine.responded(Ok::<_, &str>(response), now);
                }
                Action::Apply => {
                    let value = hook.wanted.value;
                    hook.files = Some(value);
                    hook.is_command_pending = true;
                    hook.work = Some((action, end));
                    return self.check_order(host, service, value);
                }
                Action::RollBack => {
                    hook.files = hook.good;
                    hook.work = Some((action, end));
                    return;
                }
            }
        }
    }

    fn finish_work(&mut self, host: usize, service: usize) {
        let time = self.now;
        let work = &mut self.hook(host, service).work;
        let Some((action, _)) = work.take_if(|(_, end)| *end <= time) else {
            return;
        };

        let now = self.instant();
        let works = self.hosts[host].is_working(service, time);
        let hook = self.hook(host, service);
        hook.is_command_pending = !works;

        if action == Action::RollBack {
            let result = if works { Ok(()) } else { Err("exit 1") };
            hook.machine().rolled_back(result, now);
        } else if works {
            hook.good = hook.files;
            hook.reported.applied = hook.index;
            hook.reported.acted_at = Some(hook.index);
            hook.machine().applied(TrialOutcome::Passed, now);
        } else {
            hook.machine()
                .applied(TrialOutcome::Failed("verify".to_owned()), now);
        }

        if hook.index > 0 {
            hook.show_target();
        }
        self.receive_announcers(host);
    }

    fn retire(&mut self, host: usize, service: usize) {
        if !self.hook(host, service).reported.order.is_retiring {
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
        hook.machine = None;
        hook.reported.has_rollout = false;
        hook.reported.attempt = None;
        hook.reported.failure = None;
        hook.reported.scope.keys.truncate(1);
        hook.reported.scope.recursive = false;
        hook.reported.order.is_retiring = true;
        hook.reported.order.wait = wait;
    }
}
