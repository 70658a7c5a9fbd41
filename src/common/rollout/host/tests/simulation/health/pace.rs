//! The runs in which the hooks share their turns as a site's services do.

use std::collections::BTreeSet;

use oxetcd_fleet::rollout::{AtOnce, MinHealthy, Pace};

use super::super::seeds::{PinnedSeed, Seeds, all_seeds, check_pinned_seeds};
use super::World;
use super::checks::Promise;
use super::config::Service;
use crate::coordinator::rules::{REMOVED, Rule};

/// The situations that the runs must reach.
const SITUATIONS: &[&str] = &[
    "judged: before-start beside other turns",
    "judged: concurrent turns",
    "judged: cycle of waits",
    "judged: single try of a down host",
    "judged: turn beside a repair",
    "wait: before-start",
    "wait: minimum",
];

const PINNED: &[PinnedSeed] = &[
    PinnedSeed {
        seed: 182,
        case: "hosts recover together",
        situations: &[
            "failing dependency",
            "trial: host is down",
            "wait: set aside",
        ],
    },
    PinnedSeed {
        seed: 1_385,
        case: "a restore brings back a rollback that has ended",
        situations: &["restore", "trial: rollback"],
    },
    PinnedSeed {
        seed: 2_814,
        case: "a host that was down recovers during a halt",
        situations: &["trial: host is down", "wait: halt"],
    },
    PinnedSeed {
        seed: 6_337,
        case: "a dead host is forgotten before its key expires",
        situations: &["partition", "host forget"],
    },
    PinnedSeed {
        seed: 13_661,
        case: "a new leader is asked to drain a recovered host",
        situations: &["host drain", "wait: new leader"],
    },
    PinnedSeed {
        seed: 23_728,
        case: "a service dies while it awaits before-start",
        situations: &["wait: before-start", "trial: late failure"],
    },
    PinnedSeed {
        seed: 25_427,
        case: "a resumed host meets a withheld instance",
        situations: &["host drain", "dead host", "wait: last instance"],
    },
    PinnedSeed {
        seed: 26_836,
        case: "a restore meets a host that is set aside",
        situations: &["restore", "broken service", "failed rollback"],
    },
    PinnedSeed {
        seed: 28_590,
        case: "a host that is down returns the turn of an edit",
        situations: &["edited hook", "trial: host is down"],
    },
    PinnedSeed {
        seed: 69,
        case: "a host that is set aside keeps crashing",
        situations: &["trial: crash loop", "wait: set aside"],
    },
    PinnedSeed {
        seed: 41_385,
        case: "a crash loop postpones every turn",
        situations: &["trial: crash loop", "postponed turn"],
    },
    PinnedSeed {
        seed: 9,
        case: "all hosts are drained during their turns",
        situations: &["host drain", "failed rollback", "wait: last instance"],
    },
    PinnedSeed {
        seed: 66,
        case: "a failed undo rolls back into a crash loop",
        situations: &["trial: crash loop", "trial: rollback"],
    },
    PinnedSeed {
        seed: 48_499,
        case: "a host reconnects too briefly to report",
        situations: &["partition"],
    },
];

impl World {
    /// Returns the fleet of `seed` with a pace, unless a site could not describe it.
    pub(super) fn with_pace(seed: u64) -> Option<Self> {
        let mut world = Self::new(seed);
        let mut services = world.deployments.iter().map(|hook| hook.service);
        if services.any(|service| service == Some(Service::Database)) {
            return None;
        }

        // Each limit comes with its number for a fleet of two to five hosts.
        let limits = [
            (AtOnce::Hosts(1), [1, 1, 1, 1]),
            (AtOnce::Hosts(3), [3, 3, 3, 3]),
            (AtOnce::Percent(50), [1, 1, 2, 2]),
            (AtOnce::Percent(70), [1, 2, 2, 3]),
            (AtOnce::Percent(100), [2, 3, 4, 5]),
        ];
        for deployment in &mut world.deployments {
            let (at_once, counts) = *world.random.pick(&limits);
            deployment.at_once = counts[world.hosts.len() - 2];
            deployment.pace = Some(Pace {
                at_once,
                has_before_start: world.random.permille(500),
            });
            deployment.names_services = true;
            deployment.has_verify = true;
            deployment.rolls_back = true;
        }

        let is_complete = world.hosts.iter().all(|host| host.off_until == Some(0));
        if is_complete && world.hosts.len() > 3 && world.random.permille(300) {
            world.deployments[0].min_healthy = Some(MinHealthy::Count(2));
        }
        Some(world)
    }
}

#[test]
fn parallel_turns_keep_the_promises_in_an_unhealthy_fleet() {
    let seeds = Seeds::from_environment();
    let mut coverage = BTreeSet::new();
    let mut failures = Vec::new();

    for seed in seeds.range() {
        let Some(mut world) = World::with_pace(seed) else {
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
fn rare_situations_of_parallel_turns_keep_the_promises() {
    check_pinned_seeds(PINNED, |seed| World::run_pinned(World::with_pace(seed)));
}

#[test]
#[ignore = "searches up to 1,000 seeds for each planted defect"]
fn the_removal_of_each_rule_of_a_pace_breaks_its_promise() {
    for (rule, promise) in [
        (Rule::OneBeforeStart, Promise::RunsOneBeforeStart),
        (Rule::RepairsRunBeside, Promise::WaitsForNoRepair),
    ] {
        REMOVED.set(Some(rule));
        let worlds = all_seeds().filter_map(World::with_pace);
        let mut violations = worlds.filter_map(|mut world| world.run().err());
        let is_noticed = violations.any(|violation| violation.promise == promise);
        REMOVED.set(None);
        assert!(is_noticed, "{rule:?}");
    }
}
