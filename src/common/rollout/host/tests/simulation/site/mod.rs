//! A seeded simulation of a site: operators apply, undo and wait, while services arrive, follow `after` and retire.
//!
//! The hooks' deployers and turns, the coordinator, the answers of the `member` and the verdicts of the `jobs` are real. The `store` and
//! the `hosts` are models. The `checks` compare with what the hosts truly run, and use none of the rollout code.

mod cases;
mod checks;
mod finales;
mod hosts;
mod jobs;
mod member;
mod probes;
mod store;
mod trials;

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, Instant};

use oxetcd_testing::random::Random;

use self::checks::Promise;
use self::hosts::Host;
use self::jobs::RunningJob;
use self::member::Member;
use self::store::{SiteFile, Store, is_bad};
use crate::coordinator::Coordinator;

/// A duration, or the time since the start of the run.
type Millis = u64;

const SECOND: Millis = 1000;

/// The time by which the clock advances at once.
const STEP: Millis = SECOND;

const SITE: &str = "live";

/// The services of the site. Only `WEB` has `after`, in which it names `DB`.
const SERVICES: [&str; 2] = ["db", "web"];
const DB: usize = 0;
const WEB: usize = 1;

const HOSTS: [&str; 3] = ["h0", "h1", "h2"];

/// A defect that a test plants around the real code, to show that the checks notice it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    IgnoresOrder,
    RetiresAtOnce,
    /// An apply waits only for its own change, and not for its whole file.
    AwaitsOnlyOutcome,
    HidesInstances,
}

struct World {
    random: Random,
    defect: Option<Defect>,
    is_traced: bool,
    start: Instant,
    now: Millis,
    /// The time before which no fault can affect the order any more.
    settled_at: Millis,
    /// The time for which each service must stay healthy in its turn.
    holds: [Millis; SERVICES.len()],
    /// Whether the first host has a balancer, which follows all instances.
    has_balancer: bool,
    store: Store,
    member: Member,
    hosts: [Host; HOSTS.len()],
    jobs: Vec<RunningJob>,
    violation: Option<(Promise, String)>,
    coverage: BTreeSet<&'static str>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        super::seeds::skip_draws(&mut random, 1);

        Self {
            hosts: HOSTS.map(|_| Host::draw(&mut random)),
            random,
            defect: None,
            is_traced: false,
            start: Instant::now(),
            now: 0,
            settled_at: 0,
            holds: [0; SERVICES.len()],
            has_balancer: false,
            store: Store::default(),
            member: Member::default(),
            jobs: Vec::new(),
            violation: None,
            coverage: BTreeSet::new(),
        }
    }

    fn run(&mut self) {
        self.advance();
        self.apply_good_site();

        let has_faults = self.random.permille(500);
        for _ in 0..4 {
            if has_faults && self.random.permille(400) {
                self.inject_fault();
            }
            self.run_command();
            if self.random.permille(200) {
                let service = self.random.index(SERVICES.len());
                self.await_rollout(service);
            }

            self.pause_operator();
        }

        self.await_jobs();
        while self
            .hosts
            .iter()
            .any(|host| host.is_troubled_since(self.now))
        {
            self.advance();
        }
        self.apply_good_site();

        self.run_finale();
    }

    /// Lets time pass until the next command, which may interrupt the running jobs.
    fn pause_operator(&mut self) {
        let choice = self.random.below(10);
        if choice < 3 {
            return self.await_trial(WEB);
        }

        if choice < 7 {
            self.await_jobs();
        }
        for _ in 0..self.random.below(5) {
            self.advance();
        }
    }

    /// Waits until a host tries a change of `service`, or no job is left. That host's hooks may then restart.
    fn await_trial(&mut self, service: usize) {
        let is_trying = |host: &Host| {
            let hook = host.hooks[service].as_ref();
            hook.is_some_and(|hook| hook.trial.is_some())
        };

        while !self.jobs.is_empty() {
            self.advance();
            if let Some(host) = self.hosts.iter().position(is_trying) {
                if self.random.permille(250) {
                    self.trace(format_args!("** the hooks of h{host} restart"));
                    self.count("restart of the hooks");
                    self.hosts[host].kill_hooks();
                }
                return;
            }
        }
    }

    fn run_command(&mut self) {
        let mut file = self.store.file();
        let service = self.random.index(SERVICES.len());

        match self.random.below(10) {
            0 => return self.undo_last_change(),
            1 | 2 => {}
            3 | 4 => file[service].hosts = self.random.below(1 << HOSTS.len()),
            5 | 6 => file[service].value = self.draw_value(300),
            _ => {
                file[DB].value = self.draw_value(100);
                file[WEB].value = self.draw_value(300);
            }
        }
        let undoes_on_failure = self.random.permille(800);
        self.apply(file, undoes_on_failure);
    }

    /// Applies new values that work, and requires that they reach all hosts.
    fn apply_good_site(&mut self) {
        let mut file = SiteFile::default();
        for service in &mut file {
            service.value = self.draw_value(0);
            service.hosts = *self.random.pick(&[0b001, 0b011, 0b110, 0b111]);
        }

        self.apply(file, false);
        self.await_jobs();
        self.check_convergence();
    }

    fn draw_value(&mut self, bad_permille: u64) -> u64 {
        let value = 2 * self.store.index() + u64::from(self.random.permille(bad_permille));
        if is_bad(value) {
            self.count("bad value");
        }
        value
    }

    fn inject_fault(&mut self) {
        let host = self.random.index(HOSTS.len());
        let until = self.now + *self.random.pick(&[4, 15, 45]) * SECOND;

        let kind = match self.random.below(5) {
            0 => {
                self.member.coordinator = Coordinator::default();
                "new leader"
            }
            1 | 2 => {
                self.hosts[host].power_off(until);
                "power cut"
            }
            _ => {
                let service = self.random.index(SERVICES.len());
                self.hosts[host].broken_until[service] = until;
                "broken instance"
            }
        };
        self.trace(format_args!("** {kind}, h{host}, until {until} ms"));
        self.count(kind);
    }

    fn await_jobs(&mut self) {
        while !self.jobs.is_empty() {
            self.advance();
        }
    }

    fn advance(&mut self) {
        self.now += STEP;

        let first = self.random.index(HOSTS.len());
        for host in (first..HOSTS.len()).chain(0..first) {
            self.advance_host(host);
        }
        self.decide(None);
        self.advance_jobs();
    }

    fn instant(&self) -> Instant {
        self.start + Duration::from_millis(self.now)
    }

    fn count(&mut self, kind: &'static str) {
        self.coverage.insert(kind);
    }

    fn trace(&self, event: fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{} {event}", self.now / SECOND);
        }
    }
}

/// Lists each host with each service.
fn list_places() -> impl Iterator<Item = (usize, usize)> {
    (0..HOSTS.len()).flat_map(|host| [(host, DB), (host, WEB)])
}
