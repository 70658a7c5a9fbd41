//! A seeded simulation of hosts that come and go, with the real deployer and coordinator.
//!
//! A cloud destroys and replaces hosts, and the network cuts some off for a while. Meanwhile an operator
//! writes a setting, whose value may fail, or may take its host away: every host, or only a member.
//! Another key is written too, which must not carry a bad value to a second host.

mod host;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::history::KeyChange;
use oxetcd_fleet::rollout::{Change, FleetRequest, Response};
use oxetcd_testing::random::Random;

use self::host::{Host, Presence};
use super::replica::Replica;
use super::seeds::{Seeds, all_seeds};
use crate::coordinator::rules::{REMOVED, Rule};
use crate::coordinator::{Coordinator, HookReports, Observations, ObservedHost};
use crate::tests::key_log::KeyLog;
use crate::tests::samples::group;

/// The times of the simulation, in seconds, which are also its ticks.
const TIME_LIMIT: u64 = 15;
const FIRST_INSTALL_MAX: u64 = 10;
/// The time for which each change rolls out among faults.
const UNREST: u64 = 60;
/// The time within which the fleet recovers from a correction on.
const PATIENCE: u64 = 400;

const VOTERS: usize = 3;

/// The situations that a full run must reach.
const SITUATIONS: usize = 9;

const LOST_QUORUM: &str = "the quorum is lost";
const SPREAD: &str = "a bad value has reached too many hosts";

/// The effect of a value on a host that loads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Works,
    Fails,
    CutsOff,
    PowersOff,
    /// The value closes the peer port, so it works on a worker.
    CutsOffMember,
}

/// A version of the keys. Its position in the history is its index.
#[derive(Clone, Copy, Debug)]
struct Version {
    /// The index at which the setting was last written.
    setting: u64,
    effect: Effect,
}

struct World {
    random: Random,
    start: Instant,
    is_traced: bool,
    now: u64,
    at_once: u32,
    /// Whether the hook is a site's service, whose first run needs no proof.
    is_site: bool,
    versions: Vec<Version>,
    log: KeyLog,
    hosts: Vec<Host>,
    records: Replica,
    coordinator: Coordinator,
    /// The hosts that each bad setting has harmed, by its index.
    victims: BTreeMap<u64, BTreeSet<usize>>,
    coverage: BTreeSet<&'static str>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let good = Version {
            setting: 1,
            effect: Effect::Works,
        };
        let mut world = Self {
            at_once: *random.pick(&[1, 1, 3]),
            is_site: random.permille(400),
            random,
            start: Instant::now(),
            is_traced: Seeds::from_environment().is_traced,
            now: 0,
            versions: vec![good; 2],
            log: KeyLog::default(),
            hosts: Vec::new(),
            records: Replica::new(),
            coordinator: Coordinator::default(),
            victims: BTreeMap::new(),
            coverage: BTreeSet::new(),
        };

        for number in 0..VOTERS + 1 + world.random.index(3) {
            world.add_host(number < VOTERS, Some(1));
        }
        world
    }

    fn run(&mut self) -> Result<(), String> {
        self.run_for(3)?;
        for _ in 0..2 {
            let effect = *self.random.pick(&[
                Effect::Works,
                Effect::Fails,
                Effect::CutsOff,
                Effect::PowersOff,
                Effect::CutsOffMember,
            ]);
            self.write(Some(effect));
            for _ in 0..UNREST {
                self.disturb(effect);
                self.run_for(1)?;
            }
            self.correct()?;
        }
        Ok(())
    }

    /// Writes a good setting, which must reach all hosts without a command.
    fn correct(&mut self) -> Result<(), String> {
        self.write(Some(Effect::Works));
        let index = self.index();

        for _ in 0..PATIENCE {
            self.run_for(1)?;
            let is_done = |host: &Host| host.is_forgotten || host.serves(index);
            if self.hosts.iter().all(is_done) {
                return self.run_for(2);
            }
        }
        Err(String::from("a correction has not reached all hosts"))
    }

    fn index(&self) -> u64 {
        self.versions.len() as u64 - 1
    }

    fn find_version(&self, index: u64) -> Version {
        self.versions[usize::try_from(index).expect("a position")]
    }

    /// Writes the setting with a value of this effect, or else the other key.
    fn write(&mut self, effect: Option<Effect>) {
        let since = self.index();
        let (key, version) = match effect {
            Some(effect) => {
                let setting = since + 1;
                ("/app/setting", Version { setting, effect })
            }
            None => ("/app/other", self.find_version(since)),
        };

        let change = KeyChange {
            since,
            is_write: true,
            ..KeyChange::default()
        };
        self.log.append(change, key, since + 1);
        self.versions.push(version);
        self.trace(&format!("{key} is written: {version:?}"));
    }

    /// Causes a random event while a change with `effect` rolls out.
    fn disturb(&mut self, effect: Effect) {
        // Prefer a host in its turn, because its loss is the hard case.
        let holder = self.hosts.iter().position(Host::is_changing);
        let drawn = self.random.index(self.hosts.len());
        let number = holder
            .filter(|_| self.random.permille(700))
            .unwrap_or(drawn);

        // No rollout can protect the quorum from a fault that coincides with a change's own damage.
        let takes_hosts = !matches!(effect, Effect::Works | Effect::Fails);
        let may_lose_voter = !takes_hosts && self.count_live_voters() == VOTERS;
        let host = &self.hosts[number];
        let may_leave = host.presence == Presence::Up && (!host.is_voter || may_lose_voter);

        match self.random.below(60) {
            0 if may_leave => self.take_away(number, Presence::Dead),
            1 if may_leave => self.take_away(number, Presence::PoweredOff),
            2 if may_leave => {
                let until = self.now + *self.random.pick(&[5, 20, 40]);
                self.take_away(number, Presence::Partitioned { until });
            }
            3 | 4 if self.hosts.len() < 10 => self.add_host(false, None),
            5 if self.has_gone_culprit() => {
                self.coverage.insert("write while the failed host is gone");
                self.write(None);
            }
            6 => self.coordinator = Coordinator::default(),
            _ => {}
        }
    }

    /// Returns whether the rollout is halted by a host that will not return.
    fn has_gone_culprit(&self) -> bool {
        self.records.find_halt(&group()).is_some_and(|(name, _)| {
            let mut hosts = self.hosts.iter();
            hosts.any(|host| host.name == name && host.is_forgotten)
        })
    }

    fn run_for(&mut self, seconds: u64) -> Result<(), String> {
        for _ in 0..seconds {
            self.now += 1;
            self.decide(None);

            let first = self.random.index(self.hosts.len());
            for number in (first..self.hosts.len()).chain(0..first) {
                self.advance_presence(number);
                self.advance_hook(number)?;
            }

            if self.count_live_voters() <= VOTERS / 2 {
                return Err(LOST_QUORUM.to_owned());
            }
        }
        Ok(())
    }

    /// Ends a partition, or replaces a host that is gone and makes the cluster forget it.
    fn advance_presence(&mut self, number: usize) {
        let host = &mut self.hosts[number];
        match host.presence {
            Presence::Up => host.heard_at = self.now,
            Presence::Partitioned { until } if self.now >= until => {
                host.presence = Presence::Up;
                host.heard_at = self.now;
                self.coverage.insert("return from a partition");
            }
            Presence::Dead | Presence::PoweredOff if host.replaced_at == self.now => {
                host.is_forgotten = true;
                let is_voter = std::mem::take(&mut host.is_voter);
                let name = host.name.clone();
                if self.records.state().has_turn(&name) {
                    self.coverage.insert("forgotten in its turn");
                }

                self.trace(&format!("{name} is replaced"));
                self.add_host(is_voter, None);
                self.decide(Some(Change::Forget(name)));
            }
            Presence::Partitioned { .. } | Presence::Dead | Presence::PoweredOff => {}
        }
    }

    fn take_away(&mut self, number: usize, presence: Presence) {
        self.trace(&format!("h{number} is {presence:?}"));
        let host = &mut self.hosts[number];
        host.presence = presence;
        host.replaced_at = self.now + *self.random.pick(&[2, 12, 60]);
    }

    /// Records that a host loads the version `index`, and returns whether that harms the host.
    fn note_load(&mut self, number: usize, index: u64) -> Result<bool, String> {
        let Version { setting, effect } = self.find_version(index);
        self.trace(&format!("h{number} loads {index}, which {effect:?}"));

        let (situation, presence, victims_max) = match effect {
            Effect::Works => return Ok(false),
            Effect::CutsOffMember if !self.hosts[number].is_voter => return Ok(false),
            Effect::Fails => ("failure", None, 1),
            Effect::CutsOff => ("change that cuts off", Some(Presence::Dead), 1),
            Effect::PowersOff => ("change that powers off", Some(Presence::PoweredOff), 1),
            // After a worker's success, only the second loss shows that the change is at fault.
            Effect::CutsOffMember => ("change that cuts a member off", Some(Presence::Dead), 2),
        };
        self.coverage.insert(situation);
        if let Some(presence) = presence {
            self.take_away(number, presence);
        }

        let victims = self.victims.entry(setting).or_default();
        victims.insert(number);
        if victims.len() > victims_max {
            return Err(SPREAD.to_owned());
        }
        Ok(true)
    }

    fn count_live_voters(&self) -> usize {
        let hosts = self.hosts.iter();
        hosts
            .filter(|host| host.is_voter && host.presence == Presence::Up)
            .count()
    }

    fn decide(&mut self, change: Option<Change>) -> Response {
        let known = || self.hosts.iter().filter(|host| !host.is_forgotten);
        let reports = BTreeMap::from_iter(known().map(|host| {
            let report = ObservedHost {
                age: Duration::from_secs(self.now - host.heard_at),
                has_powered_off: host.presence == Presence::PoweredOff,
                ..ObservedHost::default()
            };
            (host.name.clone(), report)
        }));
        let voters = known().filter(|host| host.is_voter);

        let observed = Observations {
            now: Duration::from_secs(self.now),
            unix_time: self.now,
            hosts: &reports,
            voters: &Vec::from_iter(voters.map(|host| host.name.clone())),
            list_announcements: &|_| Vec::new(),
            find_failing_follower: &|_| None,
            history: &self.log,
            hook_reports: &HookReports::default(),
            holds_reboot_lock: &|_| false,
        };
        let request = change.map(|change| FleetRequest::Change(Box::new(change)));
        let deciding = self
            .records
            .decide(&mut self.coordinator, &observed, request.as_ref());

        let proposal = deciding.expect("a valid request");
        if let Some(replica) = proposal.replica {
            self.records = replica;
        }
        proposal.response
    }

    fn instant(&self) -> Instant {
        self.start + Duration::from_secs(self.now)
    }

    fn trace(&self, event: &str) {
        if self.is_traced {
            let halt = self.records.find_halt(&group());
            println!("{} s: {event}; halt {halt:?}", self.now);
        }
    }
}

#[test]
fn new_hosts_serve_at_once_and_a_change_that_takes_its_host_away_spares_the_quorum() {
    let seeds = Seeds::from_environment();
    let mut coverage = BTreeSet::new();
    let mut failures = Vec::new();

    for seed in seeds.range() {
        let mut world = World::new(seed);
        if let Err(error) = world.run() {
            failures.push(format!("OXETCD_SEED={seed}, at {} s: {error}", world.now));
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
fn each_rule_for_lost_turns_is_needed() {
    for (rule, violation) in [
        (Rule::LostTurnHalts, SPREAD),
        (Rule::VotersLive, LOST_QUORUM),
        (Rule::VoterCanary, LOST_QUORUM),
    ] {
        REMOVED.set(Some(rule));
        let is_found = all_seeds().any(|seed| World::new(seed).run() == Err(violation.to_owned()));
        assert!(is_found, "{rule:?}");
    }
}
