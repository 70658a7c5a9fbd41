//! The process of a hook. It carries out the actions of the real machine.

use super::cluster::Sender;
use super::config::Config;
use super::hosts::Release;
use super::progress::show_progress;
use super::turns::RunningTurn;
use super::{Millis, SECOND, World};
use crate::agent::rollout::{Action, Machine, Options, Progress, Target};
use crate::fleet::rollout::{
    Change, HookFacts, HookProgress, Obstacle, Request, Response, RolloutStep, Verdict,
};

const REQUEST_TIMEOUT: Millis = 2 * SECOND;

#[derive(Default)]
pub(super) struct Hook {
    pub(super) host: usize,
    pub(super) deployment: usize,
    /// The instance that its command restarts.
    pub(super) instance: Option<usize>,
    pub(super) files: Option<Config>,
    /// The last files that passed.
    pub(super) good: Option<Config>,
    /// The files before those, while they may be the last that succeeded on the whole rollout.
    pub(super) earlier: Option<Config>,
    /// Whether its last rollback has chosen those earlier files.
    pub(super) returns_to_earlier: bool,
    pub(super) reported: HookProgress,
    /// Whether the files were replaced, and have not passed since.
    pub(super) is_command_pending: bool,
    /// The instances that were announced before the unfinished change, and must return.
    pub(super) owed: Vec<usize>,
    /// Whether `verify` failed already before that change.
    pub(super) was_failing: Option<bool>,
    /// Whether the command of a failed rollback has succeeded.
    pub(super) has_run_rollback: bool,
    /// The step in which its last change has failed, as far as the rules depend on it.
    pub(super) failed_step: &'static str,
    pub(super) is_restart_queued: bool,
    progress: Progress,
    pub(super) machine: Option<Machine>,
    pub(super) starts_at: Millis,
    /// The time at which it notices changed keys or an edited file.
    pub(super) reads_at: Option<Millis>,
    pub(super) wanted: Config,
    pub(super) index: u64,
    pub(super) turn: Option<RunningTurn>,
    /// The number of its last request.
    request: u64,
    /// The time at which it gives up on that request, while it waits for the response.
    pub(super) response_deadline: Option<Millis>,
}

impl Hook {
    pub(super) fn new(
        host: usize,
        deployment: usize,
        instance: Option<usize>,
        is_new: bool,
    ) -> Self {
        let files = (!is_new).then(Config::default);
        Self {
            host,
            deployment,
            instance,
            files,
            good: files,
            ..Self::default()
        }
    }

    pub(super) fn machine(&mut self) -> &mut Machine {
        self.machine.as_mut().expect("the hook runs")
    }
}

impl World {
    pub(super) fn advance_hook(&mut self, id: usize) {
        let now = self.instant();
        if self.hooks[id].starts_at > self.now {
            return;
        }
        if self.hooks[id].machine.is_none() {
            self.start_hook(id);
        }

        self.advance_turn(id);
        let hook = &mut self.hooks[id];
        if hook
            .response_deadline
            .is_some_and(|deadline| deadline <= self.now)
        {
            hook.response_deadline = None;
            match &mut hook.turn {
                Some(running) => running.turn.confirmed(None, now),
                None => hook.machine().responded(Err("timeout"), now),
            }
        }

        if hook.turn.is_none() && hook.response_deadline.is_none() {
            self.follow_watches(id);
            self.act(id);
        }
    }

    pub(super) fn kill_hook(&mut self, id: usize, downtime: Millis) {
        self.abandon_turn(id);

        let hook = &mut self.hooks[id];
        hook.machine = None;
        hook.returns_to_earlier = false;
        hook.reported.attempt = None;
        hook.reported.inability = Some("not running".to_owned());
        hook.response_deadline = None;
        hook.starts_at = self.now + downtime;
    }

    pub(super) fn answer_hook(&mut self, id: usize, request: u64, mut response: Response) {
        let now = self.instant();
        let hook = &mut self.hooks[id];
        if hook.request != request || hook.response_deadline.take().is_none() {
            return;
        }
        if let Some(RunningTurn {
            turn,
            confirmation: Some(confirmation),
            ..
        }) = &mut hook.turn
        {
            confirmation.seen = response.revision;
            return turn.confirmed(Some(&response), now);
        }
        if self.hosts[hook.host].release == Release::Oldest {
            response.queue_status = None;
        }

        let is_halted = matches!(response.verdict, Verdict::Wait(Obstacle::Halted { .. }));
        let last_good = response
            .queue_status
            .as_ref()
            .and_then(|queue_status| queue_status.last_good.clone());
        hook.machine().responded(Ok::<_, &str>(response), now);

        // During a halt, a new host reads the values that the fleet runs from the history.
        let history = &self.deployments[hook.deployment].history;
        if is_halted
            && let Some(view) = last_good
            && let Some(value) = history
                .iter()
                .find(|value| value.number.to_string() == view.state)
        {
            hook.wanted.value = *value;
            hook.index = view.index;
            hook.reads_at = Some(self.now + 2 * SECOND);
            self.show_target(id);
            self.count("new host during a halt");
        }
    }

    /// Returns whether a hook has `services`.
    pub(super) fn names_services(&self, id: usize) -> bool {
        let hook = &self.hooks[id];
        self.deployments[hook.deployment].names_services
            && self.hosts[hook.host].release == Release::Current
    }

    /// Lists the instances that a hook affects according to its file.
    pub(super) fn list_affected(&self, id: usize) -> Vec<usize> {
        if self.names_services(id) {
            Vec::from_iter(self.hooks[id].instance)
        } else {
            self.hosts[self.hooks[id].host].instances.clone().collect()
        }
    }

    /// Tells the machine which files the host has, and which it should have.
    pub(super) fn show_target(&mut self, id: usize) {
        self.describe_hook(id);

        let is_live = self
            .list_affected(id)
            .iter()
            .any(|instance| self.instances[*instance].deadline.is_some());
        let hook = &mut self.hooks[id];
        let target = Target {
            view: hook.wanted.to_view(hook.index),
            is_current: hook.files == Some(hook.wanted) && !hook.is_command_pending,
            is_new: hook.files.is_none() && !is_live,
            can_roll_back: self.deployments[hook.deployment].rolls_back && hook.good.is_some(),
        };
        hook.machine().observe(target);
    }

    fn describe_hook(&mut self, id: usize) {
        let now = self.instant();
        let hook = &self.hooks[id];
        let names = self.deployments[hook.deployment]
            .service
            .map(|service| service.name().to_owned());

        let facts = HookFacts {
            file: hook.wanted.file.number.to_string(),
            has_never_passed: hook.good.is_none(),
            affected: self.names_services(id).then(|| Vec::from_iter(names)),
            was_failing: hook.was_failing,
            failed_step: hook.failed_step.to_owned(),
            ..HookFacts::default()
        };
        self.hooks[id].machine().describe(facts, now);
    }

    fn start_hook(&mut self, id: usize) {
        let hook = &mut self.hooks[id];
        if matches!(hook.progress, Progress::Changing(_)) && !hook.is_command_pending {
            hook.progress = Progress::Settled;
        }

        let options = Options {
            at_once: Some(self.deployments[hook.deployment].at_once),
            recursive: true,
        };
        hook.reported = HookProgress::default();
        hook.machine = Some(Machine::new(options, hook.progress.clone()));
        hook.reads_at = Some(self.now);
        self.describe_hook(id);
    }

    fn follow_watches(&mut self, id: usize) {
        // A hook that has lost its watch reads the keys again before it asks for a turn.
        if !self.is_connected(self.hooks[id].host) {
            self.hooks[id].reads_at = Some(self.now);
            return;
        }

        let hook = &mut self.hooks[id];
        if hook.reads_at.is_some_and(|time| time <= self.now) {
            hook.reads_at = None;
            hook.wanted = self.deployments[hook.deployment].config;
            hook.index = self.deployments[hook.deployment].index;
            self.show_target(id);
        }

        let now = self.instant();
        if let Some(queue_status) = self.read_queue_status(id)
            && self.hooks[id]
                .machine()
                .queue_status()
                .is_some_and(|known| queue_status.differs_from(known))
        {
            self.hooks[id].machine().hear(queue_status, now);
        }
    }

    fn act(&mut self, id: usize) {
        let now = self.instant();
        loop {
            let hook = &mut self.hooks[id];
            let machine = hook.machine.as_mut().expect("the hook runs");
            let action = machine.next(now);
            show_progress(&mut hook.reported, machine, hook.index);
            hook.reported.is_edited = hook.good.is_none_or(|good| good.file != hook.wanted.file);

            match action {
                Action::Save(progress) => {
                    hook.progress = progress;
                    hook.machine().saved(Ok::<(), &str>(()), now);
                }
                Action::Send(request) => return self.send_step(id, request),
                Action::Apply => return self.begin_change(id),
                Action::RollBack => return self.begin_rollback(id),
                Action::Wait(_) => return,
            }
        }
    }

    pub(super) fn send_step(&mut self, id: usize, mut request: Request) {
        let hook = &mut self.hooks[id];
        hook.request += 1;
        hook.response_deadline = Some(self.now + REQUEST_TIMEOUT);

        let hook = &self.hooks[id];
        if !self.is_connected(hook.host) {
            return;
        }

        if self.hosts[hook.host].release == Release::Current
            && let Some(facts) = &mut request.hook
        {
            facts.is_edited = Some(hook.reported.is_edited);
        }

        let mut origin = self.origin(hook.host);
        if self.hosts[hook.host].release == Release::Oldest {
            request.hook = None;
        }
        if request.hook.is_none() || !matches!(request.step, RolloutStep::Ask { .. }) {
            origin.services.clear();
        }

        let change = Change::Step {
            group: self.deployments[hook.deployment].group.clone(),
            host: self.hosts[hook.host].name.clone(),
            instance: None,
            request,
            origin: Some(origin),
        };
        self.send_change(
            change,
            Sender::Hook {
                hook: id,
                request: hook.request,
                wanted: hook.wanted,
            },
        );
    }
}
