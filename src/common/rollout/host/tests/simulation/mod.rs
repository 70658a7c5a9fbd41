//! A seeded simulation of one rollout: the real machines and records, with simulated hosts, disks, network and clock.
//!
//! A run begins with faults and overlapping changes. Then, without new faults, a good value must reach all running hosts, and
//! bad values must stop at the first. `seeds` has the variables that select the runs.
//!
//! Its hosts announce nothing, and crash at every step. `health` adds the
//! services and the balancer on which the coordinator decides. `site` adds `after`, retirement and the verdicts of jobs.
//! `guards` adds expiring keys, edits of the command, and a new hook. `churn` adds hosts that come and go, and changes
//! that cut their host off.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use oxetcd_testing::random::Random;

use self::replica::Replica;
use self::seeds::{Seeds, all_seeds};
use super::*;
use crate::coordinator::Coordinator;

mod churn;
mod guards;
mod health;
mod process;
mod replica;
mod requests;
mod seeds;
mod site;

/// The duration of the faults, and the limit for a good value to reach all hosts, in milliseconds.
const FAULTS: u64 = 20_000;
const PATIENCE: u64 = 200_000;

/// The time after which a host gives up on a request.
const TIMEOUT: u64 = 2000;

/// The jump of the index in a restore. As in the store, it exceeds the number of lost writes.
const SKIPPED_INDICES: u64 = 1_000_000;

/// A value of the key. Its last digit tells what it does to a host.
type Value = u64;
const BREAKS: Value = 1;
const FAILS_CHECK: Value = 2;

/// A defect that the simulation must find.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The cluster carries out requests whatever their `seen` is.
    Unfenced,
    /// A host forgets its progress in a crash.
    Forgetful,
    /// A restored cluster knows only the turns of its backup.
    Trusting,
}

#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "few exist at a time")]
enum Event {
    /// A process takes the result of its action, or wakes up; the number is its `ticket`.
    Continue(usize, u64, Finished),
    /// A request reaches the cluster; the process that waits for it has this ticket.
    Deliver(Change, Option<(usize, u64)>),
    /// A process hears of changed keys.
    Notify(usize),
    Boot(usize),
    Fault,
    /// The leader decides on its timer, and the members serve the watches.
    Tick,
}

#[derive(Clone, Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "each host has at most one pending result"
)]
enum Finished {
    Sleep,
    Save(Progress),
    Send(Result<Response, String>),
    Apply(Value),
    RollBack,
}

#[derive(Default)]
struct Host {
    at_once: u32,
    rolls_back: bool,
    files: Option<Value>,
    /// The last files that passed.
    good: Option<Value>,
    progress: Progress,
    /// Whether its service is changing or broken.
    is_down: bool,
    /// Whether it began without files, and has not finished a change yet.
    is_new: bool,
    /// Whether it has not passed since it failed with a value that has worked before. The coordinator then lets another host try.
    is_faulty: bool,
    /// Whether its service has been down ever since it failed with a value that has worked before.
    has_lasting_fault: bool,
    /// Whether it had a lasting fault when its last attempt began.
    was_broken: bool,
    is_lost: bool,
    machine: Option<Machine>,
    /// The number of its current action; results of others are void.
    ticket: u64,
    is_asleep: bool,
    has_queue_status: bool,
    paused_until: u64,
    /// The position in the history that it has rendered.
    position: usize,
}

struct World {
    random: Random,
    bug: Option<Bug>,
    is_traced: bool,
    start: Instant,
    now: u64,
    events: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    has_faults: bool,
    quorum_at: u64,
    /// The values of the key, each with its index.
    history: Vec<(u64, Value)>,
    records: Replica,
    backup: Option<Replica>,
    coordinator: Coordinator,
    /// Whether a restore has lost a registration or has changed who is released, so that the limit need not hold.
    is_unbounded: bool,
    hosts: Vec<Host>,
    at_once: usize,
    /// The position in the history that the cluster knows to have broken a host.
    halted: Option<usize>,
    /// The values that have passed on some host.
    proven: BTreeSet<Value>,
    /// The hosts that have begun to apply each value, and how often.
    attempts: BTreeMap<(Value, usize), u32>,
    /// The kinds of things that have happened.
    coverage: BTreeSet<&'static str>,
}

fn name(host: usize) -> String {
    format!("h{host}")
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> Self {
        let mut random = Random::new(seed);
        let at_once = if random.permille(700) { 1 } else { 2 };
        let rolls_back = random.permille(750);
        let hosts = (0..3 + random.index(2)).map(|number| {
            let files = (number < 3 || random.permille(500)).then_some(0);
            Host {
                at_once: at_once + u32::from(number > 0 && random.permille(300)),
                rolls_back,
                files,
                good: files,
                is_new: files.is_none(),
                ..Host::default()
            }
        });
        Self {
            hosts: hosts.collect(),
            random,
            bug,
            is_traced: false,
            start: Instant::now(),
            now: 0,
            events: BTreeMap::new(),
            scheduled: 0,
            has_faults: false,
            quorum_at: 0,
            history: vec![(1, 0)],
            records: Replica::new(),
            coordinator: Coordinator::default(),
            backup: None,
            is_unbounded: false,
            at_once: at_once as usize,
            halted: None,
            proven: BTreeSet::from([0]),
            attempts: BTreeMap::new(),
            coverage: BTreeSet::new(),
        }
    }

    fn run(&mut self) -> Result<(), String> {
        for host in 0..self.hosts.len() {
            let delay = if self.hosts[host].is_new {
                1000 + self.random.below(FAULTS)
            } else {
                0
            };
            self.schedule(delay, Event::Boot(host));
        }
        self.schedule(0, Event::Tick);
        self.run_for(500)?;
        self.has_faults = true;
        self.schedule(0, Event::Fault);
        self.run_for(FAULTS)?;
        self.has_faults = false;
        if self.random.permille(150) {
            let lost = self.random.index(self.hosts.len());
            (self.hosts[lost].machine, self.hosts[lost].is_lost) = (None, true);
        }
        self.spread(1000)?;
        if self.hosts.iter().any(|host| host.is_lost) {
            return Ok(());
        }
        // Requests from the time of the faults may still arrive.
        self.is_unbounded = false;
        for bad in [1010 + BREAKS, 1020 + BREAKS] {
            self.write(bad);
            self.run_for(4000)?;
        }
        let tried = self.attempts.range((1010, 0)..);
        let touched: BTreeSet<usize> = tried.clone().map(|((_, host), _)| *host).collect();
        if touched.is_empty() || self.at_once == 1 && touched.len() > 1 {
            return Err(format!("bad values have reached the hosts {touched:?}"));
        }
        if self.hosts[0].rolls_back && tried.clone().any(|(_, count)| *count > 1) {
            return Err("a state that was rolled back was tried again".to_owned());
        }
        // The value before the bad ones.
        self.spread(1000)
    }

    /// Writes a good value, and waits until all running hosts have it, and the records say so.
    fn spread(&mut self, value: Value) -> Result<(), String> {
        self.write(value);
        let deadline = self.now + PATIENCE;
        while self.now < deadline {
            self.run_for(500)?;
            if let Some(lost) = self.hosts.iter().position(|host| host.is_lost)
                && self.record(lost).is_some_and(|own| own.has_turn)
            {
                self.release(lost);
            }
            let is_done = |(number, host): (usize, &Host)| {
                let is_reported = || {
                    self.record(number).is_some_and(|own| {
                        own.phase == Phase::Applied && own.state == value.to_string()
                    })
                };
                host.is_lost || host.files == Some(value) && !host.is_down && is_reported()
            };
            if self.hosts.iter().enumerate().all(is_done) {
                return Ok(());
            }
        }
        Err(format!("a good value is stuck: {:#?}", self.records))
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
                Event::Continue(host, ticket, finished) => self.resume(host, ticket, finished)?,
                Event::Deliver(change, waiter) => self.deliver(change, waiter)?,
                Event::Notify(host) => {
                    self.hosts[host].has_queue_status = true;
                    if self.hosts[host].is_asleep {
                        self.finish_after(host, 0, Finished::Sleep);
                    }
                }
                Event::Boot(host) => self.boot(host),
                Event::Fault => self.inject_fault(),
                Event::Tick => self.tick(),
            }
        }
        self.now = end;
        Ok(())
    }

    fn schedule(&mut self, delay: u64, event: Event) {
        self.scheduled += 1;
        (self.events).insert((self.now + delay, self.scheduled), event);
    }

    /// Ends a host's current action after a delay.
    fn finish_after(&mut self, host: usize, delay: u64, finished: Finished) {
        let ticket = self.hosts[host].ticket;
        self.schedule(delay, Event::Continue(host, ticket, finished));
    }

    /// Draws whether a fault happens, and notes its kind.
    fn happens(&mut self, permille: u64, kind: &'static str) -> bool {
        let happens = self.has_faults && self.random.permille(permille);
        if happens {
            self.coverage.insert(kind);
        }
        happens
    }

    fn record(&self, host: usize) -> Option<ListedHost> {
        let rollout = self
            .records
            .view(&|_| Vec::new())
            .overview()
            .rollouts
            .pop()?;
        rollout
            .hosts
            .into_iter()
            .find(|listed| listed.name == name(host))
    }

    fn write(&mut self, value: Value) {
        let index = self.history.last().map_or(0, |(index, _)| index + 10);
        self.history.push((index, value));
        for host in 0..self.hosts.len() {
            let lag = if self.happens(150, "lagging watch") {
                8000
            } else {
                300
            };
            let delay = self.random.below(lag);
            self.schedule(delay, Event::Notify(host));
        }
    }

    fn inject_fault(&mut self) {
        if !self.has_faults {
            return;
        }
        let (host, seen) = (self.random.index(self.hosts.len()), self.records.revision());
        match self.random.below(20) {
            // Few values, so that they come back.
            0..=9 => {
                let kind = *self.random.pick(&[0, 0, 0, 0, BREAKS, BREAKS, FAILS_CHECK]);
                let value = 10 * self.random.below(3) + kind;
                self.write(value);
            }
            10 | 11 => self.crash(host),
            12 | 13 => self.hosts[host].paused_until = self.now + self.random.below(6000),
            14 => self.quorum_at = self.now + self.random.below(5000),
            15 | 16 => self.transmit(
                Change::Resume {
                    group: group(),
                    seen,
                },
                None,
            ),
            17 if self.hosts[host].is_down => self.release(host),
            18 if self.happens(300, "backup") => self.backup = Some(self.records.clone()),
            19 => {
                if let Some(backup) = self.backup.take() {
                    self.restore(backup);
                }
            }
            _ => {}
        }
        let delay = self.random.below(1800);
        self.schedule(delay, Event::Fault);
    }

    fn restore(&mut self, backup: Replica) {
        let list_released = |world: &Self| -> Vec<_> {
            (0..world.hosts.len())
                .map(|host| world.records.is_released(&name(host), &group()))
                .collect()
        };
        let before = list_released(self);
        self.records = backup;
        self.coordinator = Coordinator::default();
        self.is_unbounded |= list_released(self) != before;
        self.coverage.insert(if self.is_unbounded {
            "restore of other hosts"
        } else {
            "restore"
        });
        (self.events).retain(|_, event| !matches!(event, Event::Deliver(..)));
        let value = self.random.pick(&self.history).1;
        self.write(value);

        let (index, _) = self.history.last_mut().expect("a value");
        *index += SKIPPED_INDICES;
        if self.bug != Some(Bug::Trusting) {
            self.records.recover(*index);
        }
    }

    fn release(&mut self, host: usize) {
        self.coverage.insert("release");
        let (group, host, seen) = (group(), name(host), self.records.revision());
        self.transmit(Change::Release { group, host, seen }, None);
    }

    fn crash(&mut self, host: usize) {
        if self.hosts[host].machine.take().is_some() {
            self.hosts[host].ticket += 1;
            let delay = self.random.below(2500);
            self.schedule(delay, Event::Boot(host));
        }
    }

    fn boot(&mut self, number: usize) {
        let host = &mut self.hosts[number];
        if host.is_lost {
            return;
        }
        if self.bug == Some(Bug::Forgetful) {
            host.progress = Progress::default();
        }
        // The command of a hook is pending from its first touch of a file until its service works again.
        host.progress.recover(host.is_down);

        let options = Options {
            at_once: Some(host.at_once),
            recursive: true,
        };
        host.machine = Some(Machine::new(options, host.progress.clone()));
        host.has_queue_status = false;
        self.finish_after(number, 0, Finished::Sleep);
        // The keys can be read a little later.
        self.schedule(50, Event::Notify(number));
    }
}

#[test]
fn at_most_at_once_hosts_are_down_and_a_good_change_reaches_all() {
    let seeds = Seeds::from_environment();
    let mut coverage = BTreeSet::new();
    let mut failures = Vec::new();

    for seed in seeds.range() {
        let mut world = World::new(seed, None);
        world.is_traced = seeds.is_traced;
        if let Err(error) = world.run() {
            failures.push(format!("OXETCD_SEED={seed}, at {} ms: {error}", world.now));
        }
        coverage.extend(world.coverage);
    }

    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(!seeds.is_full() || coverage.len() == 22, "{coverage:?}");
}

fn assert_found(bug: Bug) {
    let mut errors = all_seeds().filter_map(|seed| World::new(seed, Some(bug)).run().err());
    assert!(errors.any(|error| error.starts_with("too many hosts")));
}

#[test]
fn a_late_duplicate_that_ends_a_newer_turn_is_found() {
    assert_found(Bug::Unfenced);
}

#[test]
fn a_host_that_forgets_its_change_in_a_crash_is_found() {
    assert_found(Bug::Forgetful);
}

#[test]
fn a_turn_that_a_restore_loses_is_found() {
    assert_found(Bug::Trusting);
}
