//! A seeded simulation of releases and facts, with the real ledger, deployer and coordinator.
//!
//! The hook renders a setting and the name of a primary. The primary moves, expires, and is made permanent
//! for a while. Meanwhile an operator makes good and bad changes: with and without a TTL, and by editing the
//! hook's command. The hook may be new on all hosts. It is killed at any step, and may then lack the cluster.

mod checks;
mod host;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::order::{Clearance, OrderQuery};
use oxetcd_fleet::rollout::{
    Change, FleetRequest, Request, Response, StepOrigin, StepTrust, Verdict,
};
use oxetcd_testing::random::Random;

use self::checks::{FOREIGN_VALUES, OLDER_FACT, UNTRIED_COMMAND, Witness};
use self::host::{Files, Host, Release};
use self::store::{PRIMARY, Store, VALUE};
use super::name;
use super::replica::Replica;
use super::seeds::{Seeds, all_seeds};
use crate::coordinator::{Coordinator, HookReports, Observations};
use crate::host::deployer::{Fault, FaultKind, ServiceProbe, Step, Task, Trial, TrialKind};
use crate::tests::key_log::KeyLog;
use crate::tests::samples::group;

/// The times of the simulation, in milliseconds.
const TICK: u64 = 100;
const COMMAND_TIME: u64 = 200;
const VERIFY_TIMEOUT: u64 = 4000;
/// The time after which newer keys end the wait for `verify`.
const VERIFY_GRACE: u64 = 500;
/// The time after a change during which hooks are killed, and the primary may be made permanent.
const UNREST: u64 = 25_000;
/// The further time within which that change has reached all hosts, or has been stopped.
const PATIENCE: u64 = 45_000;

/// The situations that a full run must reach.
const SITUATIONS: usize = 9;

/// A mistake that is planted in the hosts, to show that the checks find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    /// A rollback restores the copies of the last good files, whatever their facts.
    RestoresCopies,
    /// A restart loses the saved facts.
    ForgetsFacts,
    /// The hook's definition is no part of its release.
    IgnoresEdits,
}

struct World {
    random: Random,
    start: Instant,
    is_traced: bool,
    now: u64,
    store: Store,
    /// The chance in a tick that the primary changes, in permille.
    fact_rate: u64,
    /// The chance in a tick of unrest that a busy hook is killed, in permille.
    kill_rate: u64,
    /// Whether the service works without the hook's files.
    is_service_live: bool,
    hosts: Vec<Host>,
    witnesses: Vec<Witness>,
    records: Replica,
    coordinator: Coordinator,
    /// The hosts that have loaded the present bad change.
    reached: BTreeSet<usize>,
    coverage: BTreeSet<&'static str>,
}

fn is_bad(files: &Files) -> bool {
    files.release.command % 2 == 1 || files.values.get(VALUE).is_some_and(|value| value % 2 == 1)
}

impl World {
    fn new(seed: u64, defect: Option<Defect>) -> Self {
        let mut random = Random::new(seed);
        let store = Store::new();
        let start = Instant::now();
        let is_new_hook = random.permille(200);

        let mut hosts = Vec::new();
        let mut witnesses = Vec::new();
        for _ in 0..3 + random.index(3) {
            let (mut host, mut witness) = (Host::default(), Witness::default());
            host.defect = defect;
            if !is_new_hook {
                let keys = store.present().permanent.clone();
                host.disk.files = Some(Files {
                    values: keys.clone(),
                    release: Release { keys, command: 0 },
                });
                host.disk.good.clone_from(&host.disk.files);
                witness.commands.insert(0);
            }

            host.restart(0);
            host.observe(&store, start);
            hosts.push(host);
            witnesses.push(witness);
        }

        Self {
            hosts,
            witnesses,
            fact_rate: *random.pick(&[0, 10, 100, 300]),
            kill_rate: *random.pick(&[0, 20, 60]),
            is_service_live: random.permille(500),
            random,
            start,
            is_traced: Seeds::from_environment().is_traced,
            now: 0,
            store,
            records: Replica::new(),
            coordinator: Coordinator::default(),
            reached: BTreeSet::new(),
            coverage: BTreeSet::new(),
        }
    }

    fn run(&mut self) -> Result<(), String> {
        if self.hosts[0].disk.files.is_none() {
            self.coverage.insert("new hook");
        } else {
            self.run_for(2000, false)?;
        }

        for bad in [1, 3] {
            self.try_bad_change(bad)?;
            self.try_correction(bad + 1)?;
        }
        Ok(())
    }

    /// Makes a bad change, which must stop at one host, and be rolled back there.
    fn try_bad_change(&mut self, number: u64) -> Result<(), String> {
        let is_new_hook = self.hosts[0].disk.good.is_none();
        match self.random.index(3) {
            0 if !is_new_hook => self.edit(number),
            1 if !is_new_hook => self.store.write(VALUE, Some(number), true, self.now),
            _ => self.store.write(VALUE, Some(number), false, self.now),
        }
        self.run_for(UNREST, true)?;
        self.run_for(PATIENCE, false)?;

        let reached = std::mem::take(&mut self.reached);
        let [canary] = Vec::from_iter(reached.iter().copied())[..] else {
            return Err(format!("the bad change has reached the hosts {reached:?}"));
        };

        // The canary may be trying again, so look between two attempts.
        for _ in 0..PATIENCE / TICK {
            if !self.hosts[canary].disk.files.as_ref().is_some_and(is_bad) {
                return Ok(());
            }
            self.run_for(TICK, false)?;
        }
        Err(format!("h{canary} has not rolled back"))
    }

    /// Corrects the keys and the command, which must reach all hosts.
    fn try_correction(&mut self, number: u64) -> Result<(), String> {
        self.store.write(VALUE, Some(number), false, self.now);
        if self.hosts[0].disk.command % 2 == 1 {
            self.edit(number);
        }
        self.run_for(UNREST, true)?;
        self.run_for(PATIENCE, false)?;

        // Each new fact begins a host's change again, so a busy primary prolongs every turn.
        if self.check_correction().is_err() && self.fact_rate >= 100 {
            self.run_for(PATIENCE, false)?;
        }
        self.reached.clear();
        self.check_correction()
    }

    fn check_correction(&self) -> Result<(), String> {
        for (position, host) in self.hosts.iter().enumerate() {
            let wanted = Release {
                keys: self.store.present().permanent.clone(),
                command: host.disk.command,
            };
            let passed = host.disk.good.as_ref().map(|good| &good.release);
            if passed != Some(&wanted) {
                return Err(format!("h{position} is stuck at {passed:?}"));
            }
        }
        Ok(())
    }

    fn edit(&mut self, command: u64) {
        self.coverage.insert("edit");
        for host in &mut self.hosts {
            host.disk.command = command;
            host.restart(self.now);
        }
    }

    fn run_for(&mut self, duration: u64, has_unrest: bool) -> Result<(), String> {
        for _ in 0..duration / TICK {
            self.now += TICK;
            if self.random.permille(self.fact_rate) {
                self.move_primary(has_unrest);
            }

            self.decide(None);
            let first = self.random.index(self.hosts.len());
            for offset in 0..self.hosts.len() {
                let number = (first + offset) % self.hosts.len();
                if has_unrest {
                    self.kill_by_chance(number);
                }
                self.advance(number)
                    .map_err(|violation| format!("h{number} {violation}"))?;
            }

            let has_turn = |host: &&Host| {
                let trial = host.trial.as_ref();
                trial.is_some_and(|(trial, _)| trial.kind != TrialKind::Refresh)
            };
            if self.hosts.iter().filter(has_turn).count() > 1 {
                return Err(String::from("two hosts change their release at once"));
            }
        }
        Ok(())
    }

    /// Writes or removes the primary. Only during unrest does that change the permanent keys.
    fn move_primary(&mut self, has_unrest: bool) {
        let is_permanent = self.store.present().permanent.contains_key(PRIMARY);
        if is_permanent && !(has_unrest && self.random.permille(100)) {
            return;
        }

        let expires = !(has_unrest && self.random.permille(50));
        let value = (!self.random.permille(20)).then_some(self.store.versions.len() as u64);
        self.store.write(PRIMARY, value, expires, self.now);
    }

    fn kill_by_chance(&mut self, number: usize) {
        let host = &mut self.hosts[number];
        let rate = self.kill_rate / if host.trial.is_some() { 1 } else { 10 };
        if !self.random.permille(rate) {
            return;
        }

        host.offline_until = self.now + *self.random.pick(&[0, 0, 3000]);
        host.restart(self.now);
    }

    fn instant(&self) -> Instant {
        self.start + Duration::from_millis(self.now)
    }

    fn is_connected(&self, number: usize) -> bool {
        self.now >= self.hosts[number].offline_until
    }

    fn advance(&mut self, number: usize) -> Result<(), &'static str> {
        if let Some((mut trial, began_at)) = self.hosts[number].trial.take() {
            match self.judge(number, &mut trial, self.now - began_at) {
                Some(result) => self.continue_trial(number, trial, result)?,
                None => self.hosts[number].trial = Some((trial, began_at)),
            }
        }

        if self.hosts[number].trial.is_none() {
            if self.is_connected(number) {
                self.listen(number);
            }
            self.act(number)?;
        }

        let host = &self.hosts[number];
        match (&host.disk.files, &host.disk.good) {
            (Some(files), Some(good)) if !good.release.keys.contains_key(PRIMARY) => {
                let witness = &self.witnesses[number];
                let is_prompt =
                    witness.is_following(files, host.offline_until, &self.store, self.now);
                is_prompt.then_some(()).ok_or("lags behind the primary")
            }
            _ => Ok(()),
        }
    }

    /// Gives a host the present keys and its place in the queue.
    fn listen(&mut self, number: usize) {
        let now = self.instant();
        let member = self.records.view(&|_| Vec::new());
        let status = member.queue_status(&name(number), &group());

        if self.has_newer_keys(number) {
            self.hosts[number].observe(&self.store, now);
        }
        let deployer = self.hosts[number].deployer();
        let known = deployer.machine().queue_status();
        if known.is_some_and(|known| status.differs_from(known)) {
            deployer.hear(Some(status), now);
        }
    }

    fn has_newer_keys(&self, number: usize) -> bool {
        let rendered = self.hosts[number].rendered.as_ref();
        self.is_connected(number) && rendered.is_none_or(|(index, _)| *index < self.store.index())
    }

    fn act(&mut self, number: usize) -> Result<(), &'static str> {
        let now = self.instant();
        while self.hosts[number].trial.is_none() {
            let host = &mut self.hosts[number];
            let facts = host.to_facts(self.now);
            match host.deployer().next(&facts, now) {
                Task::Wait(_) => break,
                Task::Save(progress) => {
                    host.disk.progress = progress;
                    host.save();
                    host.deployer().saved(Ok::<(), &str>(()), now);
                }
                Task::AskOrder => {
                    let answer = Ok(Clearance::default());
                    host.deployer()
                        .cleared(&OrderQuery::default(), answer, None, now);
                }
                Task::ProbeService => {
                    let probe = ServiceProbe {
                        may_disturb: false,
                        passes: Some(self.is_service_live),
                        is_announced: false,
                    };
                    host.deployer().probed(probe, now);
                }
                Task::Send(request) => {
                    let mut response = Err("no cluster");
                    if self.is_connected(number) {
                        response = Ok(self.send(number, *request));
                    }
                    self.hosts[number].deployer().responded(response, now);
                }
                Task::Run(trial) => self.continue_trial(number, trial, Ok(()))?,
                task @ (Task::SurveyContact
                | Task::CompareFiles
                | Task::RestoreFiles
                | Task::RewriteFiles
                | Task::RepairInPlace { .. }
                | Task::Exit) => panic!("no event leads to {task:?}"),
            }
        }
        Ok(())
    }

    /// Carries out the steps of a trial until its command runs, or until it ends.
    fn continue_trial(
        &mut self,
        number: usize,
        mut trial: Box<Trial>,
        result: Result<(), Fault>,
    ) -> Result<(), &'static str> {
        let now = self.instant();
        let is_connected = self.is_connected(number);
        let host = &mut self.hosts[number];

        while result.is_ok() {
            let facts = host.to_facts(self.now);
            match host.deployer().advance(&mut trial, &facts) {
                None => break,
                Some(Step::Stage) => trial.findings.has_changes = true,
                Some(Step::ChooseFiles) if is_connected => host.follow(&self.store),
                Some(Step::Activate) => {
                    self.note_load(number, trial.kind)?;
                    self.hosts[number].trial = Some((trial, self.now));
                    return Ok(());
                }
                Some(step) => host.take_step(step, trial.kind),
            }
        }

        if let (Ok(()), TrialKind::Change, Some(good)) = (&result, trial.kind, &host.disk.good) {
            self.witnesses[number].note_pass(good);
        }
        let facts = host.to_facts(self.now);
        host.deployer().finish(&trial, result, &facts, now);
        if is_connected {
            host.observe(&self.store, now);
        }
        Ok(())
    }

    fn note_load(&mut self, number: usize, kind: TrialKind) -> Result<(), &'static str> {
        let Some(files) = &self.hosts[number].disk.files else {
            return Ok(());
        };
        if self.is_traced {
            let present = self.store.present();
            println!(
                "{}: h{number} loads {files:?} in a {kind:?}; {present:?}",
                self.now
            );
        }
        if is_bad(files) {
            self.reached.insert(number);
        }

        let present = self.store.present();
        let is_halted = self.records.find_halt(&group()).is_some();
        let keeps_fact = present.permanent.contains_key(PRIMARY)
            && files.values.contains_key(PRIMARY)
            && !files.release.keys.contains_key(PRIMARY);
        let is_rollback = kind == TrialKind::Rollback;
        let situations = [
            (
                "refresh during a halt",
                kind == TrialKind::Refresh && is_halted,
            ),
            ("fact that was made permanent", keeps_fact),
            (
                "rollback without a cluster",
                is_rollback && !self.is_connected(number),
            ),
            (
                "rollback of a TTL",
                is_rollback && present.expiring.contains_key(VALUE),
            ),
            (
                "rollback of an edit",
                is_rollback && files.release.command != self.hosts[number].disk.command,
            ),
        ];
        for (situation, is_reached) in situations {
            self.coverage.extend(is_reached.then_some(situation));
        }

        self.witnesses[number].check_load(files, kind == TrialKind::Change, &self.store)
    }

    /// Returns the result of a trial whose command began `elapsed` ago, or `None` if it goes on.
    fn judge(
        &mut self,
        number: usize,
        trial: &mut Trial,
        elapsed: u64,
    ) -> Option<Result<(), Fault>> {
        let verifying = elapsed.checked_sub(COMMAND_TIME)?;
        let is_outdated = trial.terms.can_be_superseded && self.has_newer_keys(number);
        let failure = Some(Err(Fault::new(FaultKind::Failure, "verify")));
        let supersession = Some(Err(Fault::new(FaultKind::Superseded, "newer keys")));

        if self.hosts[number].disk.files.as_ref().is_some_and(is_bad) {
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
            voters: &[],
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
fn a_bad_release_stops_at_one_host_while_all_hosts_follow_the_facts() {
    let seeds = Seeds::from_environment();
    let mut coverage = BTreeSet::new();
    let mut failures = Vec::new();

    for seed in seeds.range() {
        let mut world = World::new(seed, None);
        if let Err(error) = world.run() {
            failures.push(format!("OXETCD_SEED={seed}, at {} ms: {error}", world.now));
        }
        coverage.extend(world.coverage);
    }

    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(
        !seeds.is_full() || coverage.len() == SITUATIONS,
        "{coverage:?}"
    );
}

#[test]
fn each_planted_defect_is_found() {
    for (defect, violation) in [
        (Defect::RestoresCopies, OLDER_FACT),
        (Defect::ForgetsFacts, FOREIGN_VALUES),
        (Defect::IgnoresEdits, UNTRIED_COMMAND),
    ] {
        let is_found = all_seeds().any(|seed| {
            let result = World::new(seed, Some(defect)).run();
            result.is_err_and(|error| error.ends_with(violation))
        });
        assert!(is_found, "{defect:?}");
    }
}
