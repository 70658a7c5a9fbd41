//! The runs in which the web service has `min-healthy`.

use oxetcd_fleet::rollout::MinHealthy;

use super::super::seeds::{PinnedSeed, Seeds, all_seeds, check_pinned_seeds};
use super::World;
use super::checks::Promise;
use super::config::Service;
use crate::coordinator::rules::{REMOVED, Rule};

const PINNED: &[PinnedSeed] = &[
    PinnedSeed {
        seed: 7_636,
        case: "a failed host waits for a withheld instance",
        situations: &["crashed service", "trial: host is down", "wait: minimum"],
    },
    PinnedSeed {
        seed: 9_133,
        case: "two failed hosts recover together",
        situations: &[
            "failing dependency",
            "service that cannot restart",
            "trial: host is down",
        ],
    },
];

impl World {
    /// Returns the fleet of `seed` with a minimum, unless it is too small for one.
    fn with_minimum(seed: u64) -> Option<Self> {
        let mut world = Self::new(seed);
        let is_complete = world.hosts.iter().all(|host| host.off_until == Some(0));
        let has_web = world.deployments[0].service == Some(Service::Web);
        if !is_complete || !has_web || world.hosts.len() < 3 {
            return None;
        }

        let minimum = *world
            .random
            .pick(&[MinHealthy::Majority, MinHealthy::Count(2)]);
        world.deployments[0].min_healthy = Some(minimum);
        world.deployments[0].names_services = true;
        Some(world)
    }

    /// Returns how many peers of an instance must work while that instance is out.
    pub(super) fn count_required(&self, id: usize) -> usize {
        self.count_required_among(id, self.hosts.len())
    }

    /// Returns that number for a service with `size` instances, of which there are at most five.
    pub(super) fn count_required_among(&self, id: usize, size: usize) -> usize {
        if self.instances[id].service != Service::Web {
            return 1;
        }
        match self.deployments[0].min_healthy {
            None => 1,
            Some(MinHealthy::Majority) if size > 3 => 3,
            Some(MinHealthy::Majority) if size == 1 => 1,
            Some(MinHealthy::Majority | MinHealthy::Count(_)) => 2,
        }
    }
}

#[test]
fn a_service_keeps_its_minimum_in_an_unhealthy_fleet() {
    let seeds = Seeds::from_environment();
    let mut has_waited = false;
    let mut failures = Vec::new();

    for seed in seeds.range() {
        let Some(mut world) = World::with_minimum(seed) else {
            continue;
        };
        world.is_traced = seeds.is_traced;
        if let Err(violation) = world.run() {
            failures.push(format!(
                "OXETCD_SEED={seed} breaks {:?}: {}",
                violation.promise, violation.detail
            ));
        }
        has_waited |= world.coverage.contains("wait: minimum");
    }

    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(has_waited || !seeds.is_full());
}

#[test]
fn the_last_instance_alone_does_not_keep_the_minimum() {
    REMOVED.set(Some(Rule::MinHealthy));
    let worlds = all_seeds().filter_map(World::with_minimum);
    let mut violations = worlds.filter_map(|mut world| world.run().err());
    let is_noticed = violations.any(|violation| violation.promise == Promise::KeepsMinimum);
    REMOVED.set(None);
    assert!(is_noticed);
}

#[test]
fn rare_situations_keep_the_minimum() {
    check_pinned_seeds(PINNED, |seed| World::run_pinned(World::with_minimum(seed)));
}
