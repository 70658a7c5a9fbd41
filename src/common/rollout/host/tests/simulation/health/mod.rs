//! A seeded simulation that judges rollouts as a user would: by the true health of the services, and by their traffic.
//!
//! The coordinator, the deployer of each hook and the machine of each turn are real. The `services`, their `announcers`, the
//! `balancer`, `hosts`, `keys` and `cluster` are models. A run injects random `events`, and then has an `ending` in which
//! everything must finish. The `checks` use none of the rollout code, and `checks::allowances` states what they tolerate.

mod announcers;
mod balancer;
mod cases;
mod checks;
mod cluster;
mod config;
mod edits;
mod ending;
mod events;
mod full_disk;
mod hooks;
mod hosts;
mod keys;
mod pace;
mod plain_hooks;
mod primary;
mod progress;
mod quorum;
mod reports;
mod services;
mod trace;
mod trials;
mod turns;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::state::RecordTable;
use oxetcd_testing::random::Random;

use self::announcers::Announcer;
use self::balancer::Balancer;
use self::checks::{Judge, Violation};
use self::cluster::Cluster;
use self::config::{Config, Deployment, Service};
use self::events::Backup;
use self::hooks::Hook;
use self::hosts::Host;
use self::keys::{Keys, Quality};
use self::plain_hooks::PlainHook;
use self::primary::WebPrimary;
use self::reports::Reporter;
use self::services::{Instance, Process};
pub(super) use self::trials::to_failure;
use super::replica::Replica;
use super::seeds::{RunResult, skip_draws};

/// A duration, or the time since the start of the run.
type Millis = u64;

const SECOND: Millis = 1000;

/// The time by which the clock advances at once.
const STEP: Millis = 500;

/// The time between two searches for hosts that wait for each other. Such waits would last.
const CYCLE_CHECK_INTERVAL: Millis = 10 * SECOND;

const NEVER: Millis = Millis::MAX;

/// A defect that a test plants around the real code, to show that the checks notice it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    HidesPlainHooks,
    FreezesProgress,
    HidesUntrackedKeys,
    /// The history loses `--undo-on-failure`.
    IgnoresUndoFlag,
    /// A new leader decides all outcomes again.
    ForgetsOutcomes,
    IgnoresPause,
    /// The hook service does not learn that a hook is rolling back.
    HidesRollbacks,
}

struct World {
    random: Random,
    defect: Option<Defect>,
    is_traced: bool,
    start: Instant,
    now: Millis,
    has_faults: bool,
    deployments: Vec<Deployment>,
    keys: Keys,
    /// The quality of each value that a key has had. A value is a position in this list.
    qualities: Vec<Quality>,
    /// The jobs that wait for their predecessor, each with its deployment. The last one is next.
    pipeline: Vec<(usize, Quality)>,
    hosts: Vec<Host>,
    hooks: Vec<Hook>,
    instances: Vec<Instance>,
    /// The primary instance of the database.
    primary: Option<usize>,
    /// The primary of the web service, in the runs with the check `primary`.
    web_primary: Option<WebPrimary>,
    /// The end of a fault of something that all web instances need.
    dependency_fails_until: Millis,
    balancer: Balancer,
    cluster: Cluster,
    backup: Option<Backup>,
    judge: Judge,
    /// The kinds of events that have happened, and the checks that had something to judge.
    coverage: BTreeSet<&'static str>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let replica = match random.below(20) {
            2 => Replica::Encoded(RecordTable::default()),
            _ => Replica::new(),
        };

        let services: &[Option<Service>] = match random.below(10) {
            0 => &[Some(Service::Web), Some(Service::Api)],
            1 => &[Some(Service::Web), Some(Service::Database)],
            2 => &[Some(Service::Web), None],
            3 => &[Some(Service::Database)],
            _ => &[Some(Service::Web)],
        };
        let deployments = services
            .iter()
            .map(|service| Deployment::draw(&mut random, *service))
            .collect();

        let mut world = Self {
            random,
            defect: None,
            is_traced: false,
            start: Instant::now(),
            now: 0,
            has_faults: false,
            deployments,
            keys: Keys::default(),
            qualities: vec![Quality::default()],
            pipeline: Vec::new(),
            hosts: Vec::new(),
            hooks: Vec::new(),
            instances: Vec::new(),
            primary: None,
            web_primary: None,
            dependency_fails_until: 0,
            balancer: Balancer::default(),
            cluster: Cluster::new(replica.clone()),
            backup: None,
            judge: Judge::default(),
            coverage: BTreeSet::new(),
        };
        world.populate();
        world.store(replica);
        world
    }

    fn populate(&mut self) {
        let announcer = Announcer::draw(&mut self.random);
        skip_draws(&mut self.random, 1);
        if self.random.permille(300) {
            self.deployments[0].is_from_key = true;
            self.deployments[0].unused_key = None;
        }

        for number in 0..*self.random.pick(&[2, 2, 2, 3, 3, 3, 4, 5]) {
            skip_draws(&mut self.random, 1);
            let is_new = number >= 2 && self.random.permille(120);
            self.add_host(is_new, &announcer);
        }

        let primary = self.instances_of_service(Service::Database).next();
        self.primary = primary;
        self.balancer.reload_time = *self.random.pick(&[0, 0, 2, 6]) * SECOND;
        self.judge = Judge::new(self);
    }

    /// Adds a host with all hooks and services. A new one has no files, and boots while the events happen.
    fn add_host(&mut self, is_new: bool, announcer: &Announcer) {
        let host = self.hosts.len();
        let first_instance = self.instances.len();
        let first_hook = self.hooks.len();

        for (number, deployment) in self.deployments.iter().enumerate() {
            let instance = deployment.service.and(Some(self.instances.len()));
            self.hooks.push(Hook::new(host, number, instance, is_new));
            self.instances
                .extend(deployment.service.map(|service| Instance {
                    host,
                    service,
                    key: format!("services/{}/h{host}", service.name()),
                    config: Config::default(),
                    process: Process::Stopped,
                    broken_until: 0,
                    cannot_restart_until: 0,
                    is_working: false,
                    starts: 0,
                    announcer: announcer.clone(),
                    deadline: None,
                }));
        }

        let boot = if is_new {
            (30 + self.random.below(60)) * SECOND
        } else {
            0
        };
        let has_plain_hook = !self.deployments[0].is_from_key && self.random.permille(300);
        self.hosts.push(Host {
            name: format!("h{host}"),
            instances: first_instance..self.instances.len(),
            hooks: first_hook..self.hooks.len(),
            plain_hook: has_plain_hook.then(PlainHook::default),
            off_until: Some(boot),
            reporter: Reporter::draw(&mut self.random),
            ..Host::default()
        });
    }

    fn run(&mut self) -> Result<(), Violation> {
        self.trace_setup();
        self.run_for(self.redundancy_delay() + 5 * SECOND)?;
        self.inject_events()?;
        self.finish()
    }

    /// Runs the fleet of a pinned seed. `world` is `None` if the seed has no fleet of the wanted kind.
    fn run_pinned(world: Option<Self>) -> RunResult {
        let Some(mut world) = world else {
            return RunResult::default();
        };

        let violation = world.run().err();
        RunResult {
            violation: violation.map(|found| format!("{:?}: {}", found.promise, found.detail)),
            coverage: world.coverage,
        }
    }

    fn run_for(&mut self, duration: Millis) -> Result<(), Violation> {
        for _ in 0..duration.div_ceil(STEP) {
            self.now += STEP;
            self.advance_services();
            self.record_history();

            let first = self.random.index(self.hosts.len());
            for host in (first..self.hosts.len()).chain(0..first) {
                self.advance_host(host);
            }
            self.advance_web_primary();
            self.record_changes();
            self.record_attempts();
            self.advance_cluster();
            self.advance_pipeline();
            self.advance_balancer();
            if self.now.is_multiple_of(CYCLE_CHECK_INTERVAL) {
                self.check_cycles();
            }

            if let Some(violation) = self.judge.violation.take() {
                return Err(violation);
            }
        }
        Ok(())
    }

    fn instant(&self) -> Instant {
        self.start + Duration::from_millis(self.now)
    }

    /// Draws whether a fault happens, and notes its kind.
    fn happens(&mut self, permille: u64, kind: &'static str) -> bool {
        let happens = self.has_faults && self.random.permille(permille);
        if happens {
            self.count(kind);
        }
        happens
    }

    fn count(&mut self, kind: &'static str) {
        self.coverage.insert(kind);
    }
}
