//! The simulation at cluster version 5: three rollouts on overlapping hosts, with services, reboots and drains.
//!
//! Each permission is checked against what the simulated hosts do, not against the records.

use oxetcd_fleet::rollout::legacy::*;
use oxetcd_fleet::rollout::*;
use oxetcd_testing::random::Random;

use super::seeds::{Seeds, all_seeds};
use super::{BREAKS, BTreeMap, BTreeSet, Duration, Finished, Instant, TIMEOUT, Value, name};
use crate::host::{Action, Machine, Options, Progress, Target, TrialOutcome};
use crate::tests::samples::{group, view};

mod cluster;
mod hooks;

const HOSTS: usize = 4;

/// The last digit of a value that passes `verify`, and kills the service during the hold.
const DIES_LATE: Value = 3;

/// The interval of reboot agents and of the leader's search for returned hosts, in milliseconds.
const TICK: u64 = 1000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum FleetBug {
    /// A reboot drains its host without asking for room.
    HastyReboot,
    /// A step does not name the services of its host.
    UnknownServices,
    /// A host counts as back as soon as its drain ends.
    EarlyReturn,
}

#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "few exist at a time")]
enum FleetEvent {
    /// A hook takes the result of the action with this number.
    Continue(usize, u64, Finished),
    Deliver(usize, Option<u64>, Box<Request>),
    Notify(usize),
    Start(usize),
    Tick,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum RebootStage {
    #[default]
    None,
    Wanted,
    Down,
    Returning,
}

#[derive(Default)]
struct FleetHost {
    service: u64,
    is_drained: bool,
    is_resuming: bool,
    /// The time until which it boots, or its service starts.
    starts_until: u64,
    full_until: u64,
    reboot: RebootStage,
    /// The number of requests to reboot that have found another waiter first.
    preceded: u64,
}

#[derive(Default)]
struct FleetHook {
    host: usize,
    rollout: usize,
    files: Value,
    good: Value,
    target: Value,
    progress: Progress,
    machine: Option<Machine>,
    action: u64,
    is_asleep: bool,
    /// Whether it has never passed. Its service is live.
    is_new: bool,
    has_new_keys: bool,
    /// Whether its last request was granted.
    is_granted: bool,
    /// Whether it keeps the host's service down.
    is_down: bool,
}

struct FleetRollout {
    group: Group,
    at_once: u32,
    rolls_back: bool,
    index: u64,
    value: Value,
}

struct Fleet {
    random: Random,
    bug: Option<FleetBug>,
    is_traced: bool,
    start: Instant,
    now: u64,
    events: BTreeMap<(u64, u64), FleetEvent>,
    scheduled: u64,
    has_faults: bool,
    records: Records,
    hosts: [FleetHost; HOSTS],
    hooks: Vec<FleetHook>,
    rollouts: Vec<FleetRollout>,
    reboots_max: usize,
    /// The values that have been applied, each with the hook.
    attempts: BTreeSet<(Value, usize)>,
    coverage: BTreeSet<&'static str>,
}

impl Fleet {
    fn new(seed: u64, bug: Option<FleetBug>) -> Self {
        let (mut random, mut hooks, mut rollouts) = (Random::new(seed), Vec::new(), Vec::new());
        for (rollout, size) in [2, 2, 3 + random.index(2)].into_iter().enumerate() {
            let first = random.index(HOSTS);
            hooks.extend((first..first + size).map(|host| FleetHook {
                host: host % HOSTS,
                rollout,
                is_new: rollout == 2 && random.permille(300),
                ..FleetHook::default()
            }));
            rollouts.push(FleetRollout {
                group: Group {
                    hook: format!("r{rollout}"),
                    ..group()
                },
                at_once: 1 + u32::from(rollout > 0 && random.permille(400)),
                rolls_back: random.permille(750),
                index: 1,
                value: 0,
            });
        }
        Self {
            hosts: std::array::from_fn(|_| FleetHost {
                service: random.below(2),
                ..FleetHost::default()
            }),
            reboots_max: 1 + random.index(2),
            random,
            bug,
            hooks,
            rollouts,
            is_traced: false,
            start: Instant::now(),
            now: 0,
            events: BTreeMap::new(),
            scheduled: 0,
            has_faults: false,
            records: Records::default(),
            attempts: BTreeSet::new(),
            coverage: BTreeSet::new(),
        }
    }

    fn run(&mut self) -> Result<(), String> {
        (0..self.hooks.len()).for_each(|hook| self.start_hook(hook));
        self.schedule(TICK, FleetEvent::Tick);
        self.run_for(500)?;
        self.has_faults = true;
        for _ in 0..10 {
            self.disturb()?;
            let pause = self.random.below(2000);
            self.run_for(pause)?;
        }
        self.has_faults = false;
        for host in 0..HOSTS {
            if self.hosts[host].is_drained {
                self.toggle_drain(host)?;
            }
        }
        (0..self.rollouts.len()).for_each(|rollout| self.write(rollout, 100));
        let deadline = self.now + super::PATIENCE;
        while !self.is_done() {
            if self.now > deadline {
                return Err(format!("stuck: {:#?}", self.records));
            }
            self.run_for(TICK)?;
        }
        self.write(0, 110 + DIES_LATE);
        self.run_for(6000)?;
        match self.attempts.range((110, 0)..).count() {
            1 => Ok(()),
            count => Err(format!("a value that dies late has reached {count} hosts")),
        }
    }

    fn is_done(&self) -> bool {
        self.hooks
            .iter()
            .all(|one| one.good == 100 && !one.is_granted && one.is_asleep)
            && self
                .hosts
                .iter()
                .all(|one| one.reboot == RebootStage::None && one.full_until < self.now)
            && self.records.absences.is_empty()
    }

    fn disturb(&mut self) -> Result<(), String> {
        let (host, hook) = (
            self.random.index(HOSTS),
            self.random.index(self.hooks.len()),
        );
        match self.random.below(12) {
            0..=4 => {
                let value =
                    10 * self.random.below(4) + self.random.pick(&[0, 0, 0, BREAKS, DIES_LATE]);
                self.write(self.hooks[hook].rollout, value);
            }
            5 | 6 if self.hosts[host].reboot == RebootStage::None => {
                self.hosts[host].reboot = RebootStage::Wanted
            }
            7..=9 => self.toggle_drain(host % 2)?,
            10 => self.hosts[host].full_until = self.now + self.random.below(8000),
            _ => {
                let downtime = *self.random.pick(&[500, 2000, 2000, 40_000]);
                self.kill(hook, downtime);
            }
        }
        Ok(())
    }

    fn run_for(&mut self, duration: u64) -> Result<(), String> {
        let end = self.now + duration;
        while let Some(entry) = self.events.first_entry().filter(|next| next.key().0 <= end) {
            let ((time, _), event) = entry.remove_entry();
            self.now = time;
            if self.is_traced {
                println!("{time} {event:?}");
            }
            match event {
                FleetEvent::Continue(hook, action, finished) => {
                    self.resume(hook, action, finished)?
                }
                FleetEvent::Deliver(hook, action, request) => {
                    self.deliver(hook, action, *request)?
                }
                FleetEvent::Notify(hook) => {
                    self.hooks[hook].has_new_keys = true;
                    self.wake(hook);
                }
                FleetEvent::Start(hook) => self.start_hook(hook),
                FleetEvent::Tick => {
                    (0..HOSTS).try_for_each(|host| self.advance_host(host))?;
                    self.serve_watches(None);
                    self.schedule(TICK, FleetEvent::Tick);
                }
            }
        }
        self.now = end;
        Ok(())
    }

    fn schedule(&mut self, delay: u64, event: FleetEvent) {
        self.scheduled += 1;
        self.events
            .insert((self.now + delay, self.scheduled), event);
    }

    fn happens(&mut self, permille: u64, kind: &'static str) -> bool {
        let happens = self.has_faults && self.random.permille(permille);
        self.coverage.extend(happens.then_some(kind));
        happens
    }

    fn write(&mut self, rollout: usize, value: Value) {
        let own = &mut self.rollouts[rollout];
        (own.index, own.value) = (own.index + 1, value);
        for hook in 0..self.hooks.len() {
            if self.hooks[hook].rollout == rollout {
                let delay = self.random.below(300);
                self.schedule(delay, FleetEvent::Notify(hook));
            }
        }
    }

    fn instant(&self) -> Instant {
        self.start + Duration::from_millis(self.now)
    }
}

#[test]
fn rollouts_reboots_and_drains_follow_one_rule_and_all_finish() {
    let seeds = Seeds::from_environment();
    let mut coverage = BTreeSet::new();
    for seed in seeds.range() {
        let mut fleet = Fleet::new(seed, None);
        fleet.is_traced = seeds.is_traced;
        if let Err(error) = fleet.run() {
            panic!("OXETCD_SEED={seed}, at {} ms: {error}", fleet.now);
        }
        coverage.extend(fleet.coverage);
    }
    assert!(!seeds.is_full() || coverage.len() == 16, "{coverage:?}");
}

#[test]
fn planted_violations_of_the_rule_are_found() {
    for (bug, symptom) in [
        (FleetBug::HastyReboot, "no room to reboot"),
        (FleetBug::UnknownServices, "the last instance"),
        (FleetBug::EarlyReturn, "no room for a turn"),
    ] {
        let mut errors = all_seeds().filter_map(|seed| Fleet::new(seed, Some(bug)).run().err());
        assert!(errors.any(|error| error.starts_with(symptom)), "{symptom}");
    }
}
