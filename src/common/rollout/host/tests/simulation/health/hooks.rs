//! The process of a hook. It carries out the tasks of the real deployer.

use std::time::Duration;

use oxetcd_fleet::rollout::order::{Clearance, OrderQuery};
use oxetcd_fleet::rollout::{
    Change, HookFacts, HookProgress, Obstacle, Request, Response, RolloutStep, Verdict,
};

use super::cluster::Sender;
use super::config::Config;
use super::edits::Loader;
use super::keys::DEFINITION_KEY;
use super::turns::RunningTurn;
use super::{Millis, SECOND, World};
use crate::host::deployer::{Comparison, Deployer, HostFacts, ServiceProbe, Settings, Task, Trial};
use crate::host::evidence::{Definition, HookEvidence};
use crate::host::{Options, Progress};

const REQUEST_TIMEOUT: Millis = 2 * SECOND;

#[derive(Default)]
pub(super) struct Hook {
    pub(super) host: usize,
    pub(super) deployment: usize,
    /// The instance that its command restarts.
    pub(super) instance: Option<usize>,
    pub(super) files: Option<Config>,
    /// Whether another program has removed those files.
    pub(super) has_lost_files: bool,
    pub(super) loader: Loader,
    /// The last files that passed.
    pub(super) good: Option<Config>,
    /// The files before those, while they may be the last that succeeded on the whole rollout.
    pub(super) earlier: Option<Config>,
    /// The files that its rollback restores.
    pub(super) chosen: Option<Config>,
    pub(super) reported: HookProgress,
    /// Whether the files were replaced, and have not passed since.
    pub(super) is_command_pending: bool,
    /// The instances that were announced before the unfinished change, and must return.
    pub(super) owed: Vec<usize>,
    /// Whether the command of a failed rollback has succeeded.
    pub(super) has_run_rollback: bool,
    /// Whether this process has attempted the rollback of its last change, and has failed.
    pub(super) has_failed_rollback: bool,
    pub(super) is_restart_queued: bool,
    /// The result of the run of `verify` before a degraded turn.
    pub(super) was_failing: Option<bool>,
    progress: Progress,
    pub(super) evidence: HookEvidence,
    pub(super) deployer: Option<Deployer>,
    pub(super) starts_at: Millis,
    /// The time at which it notices changed keys or an edited file.
    pub(super) reads_at: Option<Millis>,
    /// Whether it has read the keys since its start.
    pub(super) has_read_keys: bool,
    pub(super) wanted: Config,
    pub(super) index: u64,
    pub(super) trial: Option<Box<Trial>>,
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

    pub(super) fn deployer(&mut self) -> &mut Deployer {
        self.deployer.as_mut().expect("the hook runs")
    }

    pub(super) fn install(&mut self, files: Option<Config>) {
        self.files = files;
        self.has_lost_files = false;
        self.is_command_pending = true;
        self.has_run_rollback = false;
    }

    /// Makes the present files the last good ones. If they are new, `earlier` is kept behind them.
    pub(super) fn commit(&mut self, earlier: Option<Config>) {
        if self.files != self.good {
            self.earlier = earlier;
        }
        self.good = self.files;
        self.is_command_pending = false;
    }
}

impl World {
    pub(super) fn advance_hook(&mut self, id: usize) {
        let now = self.instant();
        if self.hooks[id].starts_at > self.now {
            return;
        }
        if self.hooks[id].deployer.is_none() {
            self.start_hook(id);
        }

        self.advance_loader(id);
        self.advance_turn(id);
        let hook = &mut self.hooks[id];
        if hook
            .response_deadline
            .is_some_and(|deadline| deadline <= self.now)
        {
            hook.response_deadline = None;
            match &mut hook.turn {
                Some(running) => running.turn.confirmed(None, now),
                None => hook.deployer().responded(Err("timeout"), now),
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
        hook.deployer = None;
        hook.has_failed_rollback = false;
        hook.reported.attempt = None;
        hook.reported.inability = Some("not running".to_owned());
        hook.response_deadline = None;
        hook.starts_at = self.now + downtime;
    }

    pub(super) fn answer_hook(&mut self, id: usize, request: u64, response: Response) {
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

        let is_halted = matches!(response.verdict, Verdict::Wait(Obstacle::Halted { .. }));
        let last_good = response
            .queue_status
            .as_ref()
            .and_then(|queue_status| queue_status.last_good.clone());
        hook.deployer().responded(Ok::<_, &str>(response), now);

        // During a halt, a new host reads the values that the fleet runs from the history.
        let history = &self.deployments[hook.deployment].history;
        if is_halted
            && let Some(view) = last_good
            && let Some(value) = history
                .iter()
                .find(|value| value.number.to_string() == view.state)
            && (!self.deployments[hook.deployment].is_from_key
                || value.keys[DEFINITION_KEY] == hook.loader.running)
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
    }

    /// Lists the instances that a hook affects according to its file.
    pub(super) fn list_affected(&self, id: usize) -> Vec<usize> {
        if self.names_services(id) {
            Vec::from_iter(self.hooks[id].instance)
        } else {
            self.hosts[self.hooks[id].host].instances.clone().collect()
        }
    }

    /// Tells the deployer which files the host has, and which it should have.
    pub(super) fn show_target(&mut self, id: usize) {
        self.adopt_equal_files(id);
        self.describe_hook(id);

        let command = self.digest_local_command(id);
        let hook = &mut self.hooks[id];
        let mut view = hook.wanted.to_view(hook.index);
        view.content += &command;
        let comparison = Comparison {
            is_current: hook.files == Some(hook.wanted)
                && !hook.is_command_pending
                && !hook.has_lost_files,
            is_new: hook.files.is_none(),
            can_roll_back: self.deployments[hook.deployment].rolls_back && hook.good.is_some(),
            // No simulated service works without its files.
            can_remove: false,
            ..Comparison::default()
        };
        hook.deployer().observe(view, comparison);
    }

    pub(super) fn gather_facts(&self, id: usize) -> HostFacts {
        let hook = &self.hooks[id];
        HostFacts {
            is_command_pending: hook.is_command_pending,
            has_never_passed: hook.good.is_none(),
            has_services: !hook.owed.is_empty(),
            has_previous_version: self.has_previous_version(id),
            has_missing_file: hook.files.is_none() || hook.has_lost_files,
            has_intact_files: !hook.has_lost_files,
            stop: hook.loader.stop,
            has_outage: !self.is_connected(hook.host),
            ..HostFacts::default()
        }
    }

    /// Returns whether a hook from a key runs another version than that of its last good files.
    pub(super) fn has_previous_version(&self, id: usize) -> bool {
        let hook = &self.hooks[id];
        self.deployments[hook.deployment].is_from_key
            && hook
                .good
                .is_some_and(|good| good.value.keys[DEFINITION_KEY] != hook.loader.running)
    }

    /// Returns what the edits of a local command add to the hook's digests.
    fn digest_local_command(&self, id: usize) -> String {
        let hook = &self.hooks[id];
        if self.deployments[hook.deployment].is_from_key {
            return String::new();
        }
        "'".repeat(hook.loader.running)
    }

    fn describe_hook(&mut self, id: usize) {
        let now = self.instant();
        let hook = &self.hooks[id];
        let names = self.deployments[hook.deployment]
            .service
            .map(|service| service.name().to_owned());

        let facts = HookFacts {
            keys: self.deployments[hook.deployment].list_watched_keys(),
            file: hook.wanted.file.number.to_string() + &self.digest_local_command(id),
            min_healthy: self.deployments[hook.deployment].min_healthy,
            pace: self.deployments[hook.deployment].pace,
            has_never_passed: hook.good.is_none(),
            affected: self.names_services(id).then(|| Vec::from_iter(names)),
            ..HookFacts::default()
        };
        self.hooks[id].deployer().describe(facts, false, now);
    }

    pub(super) fn start_hook(&mut self, id: usize) {
        let loader = &mut self.hooks[id].loader;
        let is_edit = loader.stop.take().is_some();
        loader.running = loader.stored;

        let facts = self.gather_facts(id);
        let deployment = &self.deployments[self.hooks[id].deployment];
        let settings = Settings {
            options: Options {
                at_once: Some(deployment.pace.map_or(deployment.at_once, |_| 1)),
                recursive: true,
            },
            definition: Definition {
                commands: self.digest_local_command(id),
                has_verify: deployment.has_verify,
                rolls_back: deployment.rolls_back,
                ..Definition::default()
            },
            withholds: self.names_services(id),
            names_services: self.names_services(id),
            healthy_for: deployment.healthy_for.map(Duration::from_millis),
            is_from_key: deployment.is_from_key,
            is_from_change: deployment.is_from_key && is_edit,
            needs_first_turn: deployment.pace.is_some_and(|pace| pace.has_before_start),
            ..Settings::default()
        };

        let hook = &mut self.hooks[id];
        hook.progress.recover(hook.is_command_pending);
        hook.evidence
            .complete(&settings.definition, settings.definition.limits);
        hook.deployer = Some(Deployer::new(
            settings,
            hook.progress.clone(),
            hook.evidence.clone(),
            &facts,
        ));

        hook.reported = HookProgress::default();
        hook.has_read_keys = false;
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
        if hook.loader.stop.is_none() && hook.reads_at.is_some_and(|time| time <= self.now) {
            hook.has_read_keys = true;
            hook.reads_at = None;
            hook.wanted = self.deployments[hook.deployment].config;
            hook.index = self.deployments[hook.deployment].index;
            self.show_target(id);
        }

        let now = self.instant();
        if let Some(queue_status) = self.read_queue_status(id)
            && self.hooks[id]
                .deployer()
                .machine()
                .queue_status()
                .is_some_and(|known| queue_status.differs_from(known))
        {
            self.hooks[id].deployer().hear(Some(queue_status), now);
        }
    }

    fn act(&mut self, id: usize) {
        let now = self.instant();
        loop {
            let facts = self.gather_facts(id);
            let hook = &mut self.hooks[id];
            let deployer = hook.deployer.as_mut().expect("the hook runs");
            let task = deployer.next(&facts, now);
            deployer.show_progress(&mut hook.reported, &facts);
            if hook.evidence != *deployer.evidence() {
                hook.evidence.clone_from(deployer.evidence());
            }

            match task {
                Task::Save(progress) => {
                    hook.progress = progress;
                    deployer.saved(Ok::<(), &str>(()), now);
                }
                // No hook of these fleets has a place in an order.
                Task::AskOrder => {
                    deployer.cleared(&OrderQuery::default(), Ok(Clearance::default()), None, now)
                }
                Task::Send(request) => return self.send_step(id, *request),
                Task::Run(trial) => return self.begin_trial(id, trial),
                Task::ProbeService => {
                    let mut affected = self.list_affected(id).into_iter();
                    let probe = ServiceProbe {
                        may_disturb: false,
                        passes: self.probe_service(id),
                        is_announced: affected
                            .any(|instance| self.instances[instance].deadline.is_some()),
                    };
                    self.hooks[id].deployer().probed(probe, now);
                }
                Task::Wait(_) => return,
                Task::Exit => return self.restart_hook(id),

                Task::CompareFiles => deployer.compared(hook.has_lost_files),
                Task::RewriteFiles if hook.files != Some(hook.wanted) => deployer.restored(false),
                Task::RestoreFiles | Task::RewriteFiles => {
                    deployer.restored(true);
                    hook.has_lost_files = false;
                    hook.reads_at.get_or_insert(self.now);
                    self.count("repair of files");
                }
                Task::SurveyContact => panic!("no simulated turn checks contact"),
                Task::RepairInPlace { .. } => panic!("no event edits a file"),
            }
        }
    }

    pub(super) fn send_step(&mut self, id: usize, request: Request) {
        let hook = &mut self.hooks[id];
        hook.request += 1;
        hook.response_deadline = Some(self.now + REQUEST_TIMEOUT);

        let hook = &self.hooks[id];
        if !self.is_connected(hook.host) {
            return;
        }

        let mut origin = self.origin(hook.host);
        if !matches!(request.step, RolloutStep::Ask { .. }) {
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
