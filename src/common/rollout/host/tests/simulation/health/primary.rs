//! The runs in which the web service has a primary that moves, and its announcers have the check `primary`.
//!
//! The model has random numbers of its own, so it changes nothing in the other runs.

use std::collections::{BTreeSet, VecDeque};

use oxetcd_fleet::report::PrimaryFacts;
use oxetcd_fleet::rollout::MinHealthy;
use oxetcd_testing::random::Random;

use super::super::seeds::{PinnedSeed, Seeds, all_seeds, check_pinned_seeds};
use super::announcers::Life;
use super::checks::{Promise, REPORT_LAG};
use super::config::{Config, Service};
use super::{Millis, SECOND, World};
use crate::coordinator::rules::{REMOVED, Rule};

/// The timeout of the check. In this model, it also covers the way of the report.
const CHECK_TIMEOUT: Millis = REPORT_LAG;

/// The situations that the runs must reach.
const SITUATIONS: &[&str] = &[
    "failover of the web service",
    "judged: primary from the previous turn",
    "judged: turn of the primary",
    "switchover during a turn",
    "wait: primary goes alone",
    "wait: primary goes last",
];

const PINNED: &[PinnedSeed] = &[
    PinnedSeed {
        seed: 529,
        case: "the only waiting host becomes the primary during a superseded turn",
        situations: &["switchover during a turn", "wait: primary goes last"],
    },
    PinnedSeed {
        seed: 1_165,
        case: "an edit ends the retry of a rollback after a cancelled change",
        situations: &["cancelled change after a failed rollback"],
    },
    PinnedSeed {
        seed: 8_646,
        case: "a host becomes the primary in its turn, whose confirmation is late",
        situations: &[
            "late confirmation of a passed turn",
            "switchover during a turn",
        ],
    },
    PinnedSeed {
        seed: 10_848,
        case: "an undo reaches only the primary during a pause",
        situations: &["judged: turn during a pause", "judged: turn of the primary"],
    },
    PinnedSeed {
        seed: 31_797,
        case: "a host that was down comes back for less than a step",
        situations: &["judged: halt of a good change"],
    },
    PinnedSeed {
        seed: 35_695,
        case: "the last waiting host becomes the primary just before another change",
        situations: &["switchover during a turn", "wait: primary goes last"],
    },
];

pub(super) struct WebPrimary {
    random: Random,
    /// The instance that is the primary, even if it has just failed.
    pub(super) holder: usize,
    pub(super) since: Millis,
    /// Whether the primary moves only if it fails.
    pub(super) is_steady: bool,
    /// The last time at which a turn of the web service has passed with new files.
    pub(super) last_pass_at: Millis,
    check_interval: Millis,
    hosts: Vec<HostCheck>,
}

/// The check `primary` of one host.
#[derive(Default)]
struct HostCheck {
    due: Millis,
    /// The results that are on their way to the leader, each with the time of its arrival.
    results: VecDeque<(Millis, bool)>,
    reported: bool,
    /// The files that had last passed on the host in the previous step.
    good: Option<Config>,
}

impl World {
    /// Returns the fleet of `seed` with a primary, unless it has no web service. Every second fleet has a pace.
    pub(super) fn with_primary(seed: u64) -> Option<Self> {
        let mut world = if seed.is_multiple_of(2) {
            Self::with_pace(seed)?
        } else {
            Self::new(seed)
        };
        if world.deployments[0].service != Some(Service::Web) {
            return None;
        }

        let mut random = Random::new(seed.rotate_left(32) ^ 1);
        let is_complete = world.hosts.iter().all(|host| host.off_until == Some(0));
        if is_complete && world.hosts.len() > 2 && random.permille(300) {
            world.deployments[0].min_healthy = Some(MinHealthy::Majority);
            world.deployments[0].names_services = true;
        }

        let hosts = world.hosts.iter().map(|host| HostCheck {
            good: world.hooks[host.hooks.start].good,
            ..HostCheck::default()
        });
        world.web_primary = Some(WebPrimary {
            holder: world.hosts[random.index(2)].instances.start,
            since: 0,
            is_steady: false,
            last_pass_at: 0,
            check_interval: *random.pick(&[1, 3]) * SECOND,
            hosts: hosts.collect(),
            random,
        });
        Some(world)
    }

    pub(super) fn advance_web_primary(&mut self) {
        let Some(mut primary) = self.web_primary.take() else {
            return;
        };

        self.move_web_primary(&mut primary);
        for host in 0..self.hosts.len() {
            self.run_primary_check(&mut primary, host);
        }
        self.web_primary = Some(primary);
    }

    /// Fails over from a primary that does not work, and switches over at random, mostly during turns.
    fn move_web_primary(&mut self, primary: &mut WebPrimary) {
        let mut hooks = self.hooks.iter();
        let has_turn = hooks.any(|hook| hook.deployment == 0 && hook.turn.is_some());
        let (permille, kind) = if !self.instances[primary.holder].is_working {
            (300, "failover of the web service")
        } else if primary.is_steady {
            return;
        } else if has_turn {
            (30, "switchover during a turn")
        } else {
            (3, "switchover between turns")
        };

        let peers = self.peers(primary.holder);
        let candidates = Vec::from_iter(peers.filter(|peer| self.instances[*peer].is_working));
        if candidates.is_empty() || !primary.random.permille(permille) {
            return;
        }

        primary.holder = *primary.random.pick(&candidates);
        primary.since = self.now;
        self.count(kind);
        let key = &self.instances[primary.holder].key;
        self.trace(format_args!("** {kind}: {key} is the primary"));
    }

    fn run_primary_check(&mut self, primary: &mut WebPrimary, host: usize) {
        let id = self.hosts[host].instances.start;
        let instance = &self.instances[id];
        let check = &mut primary.hosts[host];

        let good = self.hooks[self.hosts[host].hooks.start].good;
        let earlier = std::mem::replace(&mut check.good, good);
        if earlier
            .zip(good)
            .is_some_and(|(old, new)| !old.renders_like(new))
        {
            primary.last_pass_at = self.now;
        }

        let is_running = instance.announcer.life == Life::Running;
        if check.due <= self.now || !is_running {
            check.due = self.now + primary.check_interval;
            let arrival = self.now + primary.random.below(CHECK_TIMEOUT);
            let has_passed = is_running && instance.is_working && primary.holder == id;
            check.results.push_back((arrival, has_passed));
        }
        while let Some((_, has_passed)) = check
            .results
            .pop_front_if(|(arrival, _)| *arrival <= self.now)
        {
            check.reported = has_passed;
        }

        if self.is_connected(host)
            && let Some(report) = self.cluster.reports.get_mut(&self.hosts[host].name)
        {
            report.services[0].primary = Some(PrimaryFacts {
                is_primary: check.reported,
                period_ms: primary.check_interval + CHECK_TIMEOUT,
            });
        }
    }
}

#[test]
fn a_moving_primary_goes_last_in_an_unhealthy_fleet() {
    let seeds = Seeds::from_environment();
    let mut coverage = BTreeSet::new();
    let mut failures = Vec::new();

    for seed in seeds.range() {
        let Some(mut world) = World::with_primary(seed) else {
            continue;
        };
        world.is_traced = seeds.is_traced;
        if let Err(violation) = world.run() {
            failures.push(format!(
                "OXETCD_SEED={seed} breaks {:?} at {} ms: {}",
                violation.promise, world.now, violation.detail
            ));
        }
        coverage.extend(world.coverage);
    }

    assert!(failures.is_empty(), "{}", failures.join("\n"));
    for kind in SITUATIONS.iter().filter(|_| seeds.is_full()) {
        assert!(coverage.contains(kind), "no run has reached {kind:?}");
    }
}

#[test]
fn rare_situations_of_a_primary_keep_the_promises() {
    check_pinned_seeds(PINNED, |seed| World::run_pinned(World::with_primary(seed)));
}

#[test]
#[ignore = "searches up to 1,000 seeds for each planted defect"]
fn the_removal_of_each_rule_of_a_primary_breaks_its_promise() {
    for (rule, promise) in [
        (Rule::PrimaryLast, Promise::ChangesPrimaryLast),
        (Rule::PrimaryLast, Promise::ChangesPrimaryAlone),
        (Rule::CurrentPrimary, Promise::ChangesPrimaryLast),
    ] {
        REMOVED.set(Some(rule));
        let worlds = all_seeds().filter_map(World::with_primary);
        let mut violations = worlds.filter_map(|mut world| world.run().err());
        let is_noticed = violations.any(|violation| violation.promise == promise);
        REMOVED.set(None);
        assert!(is_noticed, "{rule:?} {promise:?}");
    }
}
