//! A seeded simulation of a hook whose turns and rollback are only implied, with the real deployer and coordinator.
//!
//! The hook renders one permanent key, the *release*, and one expiring key, the *fact*. It may be new on
//! all hosts, and some hosts begin with release 0.8.0, which gives it neither turns nor a rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::order::{Clearance, OrderQuery};
use oxetcd_fleet::rollout::{
    Change, FleetRequest, HookFacts, Request, Response, StepOrigin, StepTrust, Verdict, View,
};
use oxetcd_testing::random::Random;

use super::name;
use super::replica::Replica;
use super::seeds::Seeds;
use crate::coordinator::{Coordinator, HookReports, Observations};
use crate::host::deployer::{
    Comparison, Deployer, Fault, FaultKind, HostFacts, ServiceProbe, Settings, Step, Task, Trial,
    TrialKind,
};
use crate::host::evidence::{Definition, HookEvidence, Limits};
use crate::host::{Options, Progress};
use crate::tests::key_log::KeyLog;
use crate::tests::samples::group;

/// The times of the simulation, in milliseconds.
const TICK: u64 = 100;
const COMMAND_TIME: u64 = 200;
const VERIFY_TIMEOUT: u64 = 4000;
/// The time after which newer keys end the wait for `verify`.
const VERIFY_GRACE: u64 = 500;
/// The longest time for which a host may run an older fact than the latest.
const FACT_DELAY_MAX: u64 = 1500;
/// The time within which a release has reached all hosts, or has been stopped.
const PATIENCE: u64 = 60_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Keys {
    /// An odd release fails `verify`.
    release: u64,
    /// Each write of the expiring key has a higher number.
    fact: u64,
}

#[derive(Default)]
struct Host {
    is_old: bool,
    files: Option<Keys>,
    good: Option<Keys>,
    /// Whether the files were replaced, and have not passed since.
    is_command_pending: bool,
    /// The keys that it has rendered.
    wanted: Option<Keys>,
    progress: Progress,
    deployer: Option<Deployer>,
    /// The running trial, with the start of its command.
    trial: Option<(Box<Trial>, u64)>,
    commands: usize,
}

struct World {
    random: Random,
    start: Instant,
    now: u64,
    keys: Keys,
    index: u64,
    /// The time of the write of each fact.
    fact_times: Vec<u64>,
    /// The chance in a tick that the fact changes, in permille.
    fact_rate: u64,
    /// Whether the service works without the hook's files.
    is_service_live: bool,
    hosts: Vec<Host>,
    records: Replica,
    coordinator: Coordinator,
    /// The guarded hosts that have installed each release.
    reached: BTreeMap<u64, BTreeSet<usize>>,
    coverage: BTreeSet<&'static str>,
}

impl Keys {
    fn is_bad(self) -> bool {
        self.release % 2 == 1
    }
}

impl Host {
    fn deployer(&mut self) -> &mut Deployer {
        self.deployer.as_mut().expect("the hook runs")
    }

    fn to_facts(&self) -> HostFacts {
        HostFacts {
            is_command_pending: self.is_command_pending,
            has_never_passed: self.good.is_none(),
            has_intact_files: true,
            ..HostFacts::default()
        }
    }

    fn start(&mut self) {
        let is_guarded = !self.is_old;
        let settings = Settings {
            options: Options {
                at_once: is_guarded.then_some(1),
                recursive: true,
            },
            definition: Definition {
                has_verify: true,
                rolls_back: is_guarded,
                limits: Limits {
                    verify: Duration::from_millis(VERIFY_TIMEOUT),
                    ..Limits::default()
                },
                ..Definition::default()
            },
            guards_first_run: is_guarded,
            ..Settings::default()
        };

        let evidence = HookEvidence::default();
        let deployer = Deployer::new(settings, self.progress.clone(), evidence, &self.to_facts());
        self.deployer = Some(deployer);
        self.wanted = None;
    }

    /// Renders `keys`, and tells the deployer how they compare with the files.
    fn observe(&mut self, keys: Keys, index: u64, now: Instant) {
        self.wanted = Some(keys);
        let is_in_force = self.files == Some(keys) && !self.is_command_pending;
        let is_passed_release = self.good.is_some_and(|good| good.release == keys.release);
        let has_other_fact =
            self.is_command_pending || self.good.is_some_and(|good| good.fact != keys.fact);
        let owes_refresh = !self.is_old && self.good.is_some() && !is_in_force && has_other_fact;

        let mut view = View {
            index,
            content: format!("{keys:?}"),
            ..View::default()
        };
        if !self.is_old {
            view.state = keys.release.to_string();
            view.content.clone_from(&view.state);
        }
        let comparison = Comparison {
            is_current: is_in_force || owes_refresh && is_passed_release,
            is_new: self.good.is_none() && self.files.is_none(),
            can_roll_back: !self.is_old && self.good.is_some() && !is_passed_release,
            can_remove: !self.is_old && self.good.is_none(),
            ..Comparison::default()
        };
        let facts = HookFacts {
            has_never_passed: self.good.is_none(),
            affected: Some(Vec::new()),
            ..HookFacts::default()
        };

        let deployer = self.deployer();
        deployer.describe(facts, false, now);
        deployer.observe_expiring(owes_refresh.then(|| keys.fact.to_string()));
        deployer.observe(view, comparison);
    }

    /// Returns the files that a trial installs.
    fn choose_files(&self, kind: TrialKind) -> Option<Keys> {
        let wanted = self.wanted.expect("a trial has rendered keys");
        if kind == TrialKind::Change {
            return Some(wanted);
        }

        let release = self.good?.release;
        Some(Keys { release, ..wanted })
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let is_new_hook = random.permille(300);
        let files = (!is_new_hook).then(Keys::default);

        let hosts = (0..3 + random.index(3)).map(|number| Host {
            is_old: !is_new_hook && number > 1 && random.permille(500),
            files,
            good: files,
            ..Host::default()
        });
        Self {
            hosts: hosts.collect(),
            fact_rate: *random.pick(&[0, 10, 100, 300]),
            is_service_live: random.permille(500),
            random,
            start: Instant::now(),
            now: 0,
            keys: Keys::default(),
            index: 1,
            fact_times: vec![0],
            records: Replica::new(),
            coordinator: Coordinator::default(),
            reached: BTreeMap::new(),
            coverage: BTreeSet::new(),
        }
    }

    fn run(&mut self) -> Result<(), String> {
        if self.hosts[0].files.is_none() {
            self.coverage.insert("new hook");
        } else {
            self.run_for(2000)?;
        }

        self.try_release(1)?;
        self.try_release(2)?;
        self.upgrade()?;
        self.try_release(3)?;
        self.try_release(2)
    }

    /// Writes a release. A good one must reach all hosts, and a bad one must stop at one guarded host.
    fn try_release(&mut self, release: u64) -> Result<(), String> {
        let before = Vec::from_iter(
            self.hosts
                .iter()
                .map(|host| host.good.map(|good| good.release)),
        );
        self.keys.release = release;
        self.index += 1;
        self.run_for(PATIENCE)?;

        let list_releases = |world: &Self| {
            Vec::from_iter(
                world
                    .hosts
                    .iter()
                    .map(|host| host.files.map(|files| files.release)),
            )
        };
        if !self.keys.is_bad() {
            let releases = list_releases(self);
            let has_passed = |host: &Host| host.good.is_some_and(|good| good.release == release);
            if !self.hosts.iter().all(has_passed) {
                return Err(format!("the good release {release} is stuck: {releases:?}"));
            }
            return Ok(());
        }

        let reached = self.reached.remove(&release).unwrap_or_default();
        let [canary] = Vec::from_iter(reached.iter().copied())[..] else {
            return Err(format!(
                "the bad release {release} has reached the hosts {reached:?}"
            ));
        };

        // The canary of a service that has never worked keeps trying, so look between two attempts.
        let retries = before[canary].is_none() && !self.is_service_live;
        for _ in 0..=if retries { PATIENCE / TICK } else { 0 } {
            if list_releases(self)[canary] == before[canary] {
                return Ok(());
            }
            self.run_for(TICK)?;
        }
        Err(format!(
            "h{canary} has not rolled back the release {release}"
        ))
    }

    /// Replaces release 0.8.0 on all hosts, which must run no command.
    fn upgrade(&mut self) -> Result<(), String> {
        let fact_rate = std::mem::take(&mut self.fact_rate);
        self.run_for(2000)?;

        let count_commands =
            |world: &Self| world.hosts.iter().map(|host| host.commands).sum::<usize>();
        let commands = count_commands(self);
        for host in self.hosts.iter_mut().filter(|host| host.is_old) {
            host.is_old = false;
            host.deployer = None;
            self.coverage.insert("upgrade");
        }
        self.run_for(5000)?;

        self.fact_rate = fact_rate;
        if count_commands(self) > commands {
            return Err(String::from("the upgrade has run a command"));
        }
        Ok(())
    }

    fn run_for(&mut self, duration: u64) -> Result<(), String> {
        for _ in 0..duration / TICK {
            self.now += TICK;
            if self.random.permille(self.fact_rate) {
                self.keys.fact += 1;
                self.index += 1;
                self.fact_times.push(self.now);
            }

            self.decide(None);
            let first = self.random.index(self.hosts.len());
            for offset in 0..self.hosts.len() {
                let number = (first + offset) % self.hosts.len();
                let before = self.hosts[number].files;
                self.advance(number);
                self.check_facts(number, before)?;
            }

            let has_turn = |host: &&Host| {
                !host.is_old
                    && host
                        .trial
                        .as_ref()
                        .is_some_and(|(trial, _)| trial.kind != TrialKind::Refresh)
            };
            if self.hosts.iter().filter(has_turn).count() > 1 {
                return Err(String::from("two hosts change their release at once"));
            }
        }
        Ok(())
    }

    /// Checks that a guarded host follows the fact promptly, and never returns to an older one.
    fn check_facts(&self, number: usize, before: Option<Keys>) -> Result<(), String> {
        let host = &self.hosts[number];
        let (Some(files), false) = (host.files, host.is_old) else {
            return Ok(());
        };
        if before.is_some_and(|before| files.fact < before.fact) {
            return Err(format!("h{number} has returned to the fact {}", files.fact));
        }

        let next = usize::try_from(files.fact).expect("a small number") + 1;
        if self
            .fact_times
            .get(next)
            .is_some_and(|time| time + FACT_DELAY_MAX < self.now)
        {
            return Err(format!("h{number} still runs the fact {}", files.fact));
        }
        Ok(())
    }

    fn instant(&self) -> Instant {
        self.start + Duration::from_millis(self.now)
    }

    fn advance(&mut self, number: usize) {
        if self.hosts[number].deployer.is_none() {
            self.hosts[number].start();
        }
        if let Some((mut trial, began_at)) = self.hosts[number].trial.take() {
            match self.judge(number, &mut trial, self.now - began_at) {
                Some(result) => self.continue_trial(number, trial, result),
                None => self.hosts[number].trial = Some((trial, began_at)),
            }
        }
        if self.hosts[number].trial.is_some() {
            return;
        }

        let now = self.instant();
        let status = self
            .records
            .view(&|_| Vec::new())
            .queue_status(&name(number), &group());
        let host = &mut self.hosts[number];
        if host.wanted != Some(self.keys) {
            host.observe(self.keys, self.index, now);
        }
        let known = host.deployer().machine().queue_status();
        if known.is_some_and(|known| status.differs_from(known)) {
            host.deployer().hear(Some(status), now);
        }
        self.act(number);
    }

    fn act(&mut self, number: usize) {
        let now = self.instant();
        while self.hosts[number].trial.is_none() {
            let host = &mut self.hosts[number];
            let facts = host.to_facts();
            match host.deployer().next(&facts, now) {
                Task::Wait(_) => return,
                Task::Save(progress) => {
                    host.progress = progress;
                    host.deployer().saved(Ok::<(), &str>(()), now);
                }
                Task::AskOrder => {
                    let answer = Ok(Clearance::default());
                    host.deployer()
                        .cleared(&OrderQuery::default(), answer, None, now);
                }
                Task::ProbeService => {
                    let probe = ServiceProbe {
                        passes: Some(self.is_service_live),
                        is_announced: false,
                    };
                    host.deployer().probed(probe, now);
                }
                Task::Send(request) => {
                    let response = self.send(number, *request);
                    self.hosts[number]
                        .deployer()
                        .responded(Ok::<_, &str>(response), now);
                }
                Task::Run(trial) => self.continue_trial(number, trial, Ok(())),
                task @ (Task::SurveyContact
                | Task::CompareFiles
                | Task::RestoreFiles
                | Task::RewriteFiles
                | Task::RepairInPlace { .. }
                | Task::Exit) => panic!("no event leads to {task:?}"),
            }
        }
    }

    /// Carries out the steps of a trial until its command runs, or until it ends.
    fn continue_trial(&mut self, number: usize, mut trial: Box<Trial>, result: Result<(), Fault>) {
        let now = self.instant();
        let host = &mut self.hosts[number];
        while result.is_ok() {
            let facts = host.to_facts();
            match host.deployer().advance(&mut trial, &facts) {
                None => break,
                Some(Step::Stage) => trial.findings.has_changes = true,
                Some(Step::Replace | Step::Restore) => {
                    host.files = host.choose_files(trial.kind);
                    host.is_command_pending = true;
                    if let (Some(files), false) = (host.files, host.is_old) {
                        self.reached
                            .entry(files.release)
                            .or_default()
                            .insert(number);
                    }
                }
                Some(Step::Activate) => {
                    host.commands += 1;
                    host.trial = Some((trial, self.now));
                    return;
                }
                Some(Step::Commit | Step::CommitRollback) => {
                    host.good = host.files;
                    host.is_command_pending = false;
                }
                Some(_) => {}
            }
        }

        if trial.kind == TrialKind::Refresh && self.records.find_halt(&group()).is_some() {
            self.coverage.insert("refresh during a halt");
        }
        let facts = host.to_facts();
        host.deployer().finish(&trial, result, &facts, now);
        host.observe(self.keys, self.index, now);
    }

    /// Returns the result of a trial whose command began `elapsed` ago, or `None` if it goes on.
    fn judge(
        &mut self,
        number: usize,
        trial: &mut Trial,
        elapsed: u64,
    ) -> Option<Result<(), Fault>> {
        let verifying = elapsed.checked_sub(COMMAND_TIME)?;
        let host = &self.hosts[number];
        let is_outdated = trial.terms.can_be_superseded && host.wanted != Some(self.keys);
        let failure = Some(Err(Fault::new(FaultKind::Failure, "verify")));
        let supersession = Some(Err(Fault::new(FaultKind::Superseded, "newer keys")));

        if host.files.is_some_and(Keys::is_bad) {
            if !is_outdated || verifying < VERIFY_GRACE {
                return failure.filter(|_| verifying >= VERIFY_TIMEOUT);
            }
            if trial.terms.is_overdue {
                self.coverage.insert("failure among frequent facts");
                return failure;
            }
            return supersession;
        }

        let held = Duration::from_millis(verifying);
        if held >= trial.terms.hold {
            return Some(Ok(()));
        }
        if !is_outdated {
            return None;
        }
        trial.findings.holding_since = self.instant().checked_sub(held);
        self.coverage.insert("fact during a hold");
        supersession
    }

    fn send(&mut self, number: usize, request: Request) -> Response {
        let change = Change::Step {
            group: group(),
            host: name(number),
            instance: None,
            origin: Some(StepOrigin {
                trust: StepTrust::Open,
                ..StepOrigin::default()
            }),
            request,
        };

        let mut response = self.decide(Some(&FleetRequest::Change(Box::new(change))));
        if response.verdict != Verdict::Outdated {
            let member = self.records.view(&|_| Vec::new());
            response.queue_status = Some(member.queue_status(&name(number), &group()));
        }
        response
    }

    fn decide(&mut self, request: Option<&FleetRequest>) -> Response {
        let observed = Observations {
            now: Duration::from_millis(self.now),
            unix_time: self.now / 1000,
            hosts: &BTreeMap::new(),
            list_announcements: &|_| Vec::new(),
            find_failing_follower: &|_| None,
            history: &KeyLog::default(),
            hook_reports: &HookReports::default(),
            holds_reboot_lock: &|_| false,
        };

        let deciding = self
            .records
            .decide(&mut self.coordinator, &observed, request);
        let proposal = deciding.expect("a valid request");
        if let Some(replica) = proposal.replica {
            self.records = replica;
        }
        proposal.response
    }
}

#[test]
fn a_bad_release_stops_at_one_host_while_all_hosts_follow_the_expiring_key() {
    let seeds = Seeds::from_environment();
    let mut coverage = BTreeSet::new();
    let mut failures = Vec::new();

    for seed in seeds.range() {
        let mut world = World::new(seed);
        if let Err(error) = world.run() {
            failures.push(format!("OXETCD_SEED={seed}, at {} ms: {error}", world.now));
        }
        coverage.extend(world.coverage);
    }

    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(!seeds.is_full() || coverage.len() == 5, "{coverage:?}");
}
