//! The tests: a site keeps every promise, and the checks notice planted defects.

use std::collections::BTreeMap;

use super::super::seeds::{PinnedSeed, RunResult, Seeds, all_seeds, check_pinned_seeds};
use super::checks::Promise;
use super::{Defect, World};

/// The situations that the runs must reach.
const SITUATIONS: &[&str] = &[
    "automatic undo",
    "bad value",
    "broken instance",
    "cancelled change",
    "finale: change during a hold",
    "finale: change during a wait for precedence",
    "finale: undo during a hold",
    "judged: change during an outage",
    "judged: disturbed success",
    "judged: effect",
    "judged: failure",
    "judged: order",
    "judged: order of an undo",
    "judged: retirement",
    "judged: rollback",
    "new leader",
    "power cut",
    "question: adopted change",
    "question: change of other keys",
    "question: effects",
    "question: instances",
    "question: keys",
    "question: lagging",
    "question: leftovers",
    "question: other jobs",
    "question: overlap",
    "question: own change",
    "question: present",
    "question: replacing change",
    "question: reversals",
    "question: values",
    "removed service",
    "restart of the hooks",
    "rollout wait",
    "superseded change",
    "wait: predecessor",
    "wait: retirement",
    "wait: successor",
    "wait: superseded turn",
    "wait: survey",
    "wait: unused turn",
];

const PINNED: &[PinnedSeed] = &[
    PinnedSeed {
        seed: 18,
        case: "newer keys supersede the health check of a successor",
        situations: &["superseded change", "wait: superseded turn"],
    },
    PinnedSeed {
        seed: 71,
        case: "newer keys cancel the change of a successor",
        situations: &["cancelled change", "wait: unused turn"],
    },
    PinnedSeed {
        seed: 37,
        case: "a host retires the predecessor",
        situations: &["wait: predecessor that leaves this host"],
    },
    PinnedSeed {
        seed: 0,
        case: "an undo waits for a successor that is still in its turn",
        situations: &["wait: successor that still tries the undone value"],
    },
    PinnedSeed {
        seed: 3,
        case: "newer keys interrupt a first run",
        situations: &["wait: unfinished first run"],
    },
    PinnedSeed {
        seed: 52,
        case: "a change meets a host that has yet to start the service",
        situations: &["change of a service that has yet to start"],
    },
    PinnedSeed {
        seed: 3,
        case: "a change awaits its effects while a report shows an earlier failure",
        situations: &[
            "pass of a turn before the report drops an earlier failure",
            "question: effects",
        ],
    },
    PinnedSeed {
        seed: 10,
        case: "a host loses a service during a power cut",
        situations: &["service leaves during a power cut in its turn"],
    },
    PinnedSeed {
        seed: 11,
        case: "a wait for a predecessor follows a wait for another host",
        situations: &["finale: change during a wait for precedence"],
    },
    PinnedSeed {
        seed: 2_534,
        case: "a change of both services arrives while the successor fails",
        situations: &["newer keys during the rollback of a failed successor"],
    },
];

#[test]
fn a_site_keeps_its_order_and_its_jobs_get_true_verdicts() {
    let seeds = Seeds::from_environment();
    let mut coverage = BTreeMap::<&str, u64>::new();
    let mut failures = Vec::new();

    for seed in seeds.range() {
        let mut world = World::new(seed);
        world.is_traced = seeds.is_traced;
        world.run();

        if let Some((promise, detail)) = world.violation {
            failures.push(format!("OXETCD_SEED={seed} breaks {promise:?}: {detail}"));
        }
        for kind in world.coverage {
            *coverage.entry(kind).or_default() += 1;
        }
    }

    println!("runs with each situation: {coverage:?}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    if seeds.is_full() {
        for kind in SITUATIONS {
            assert!(coverage.contains_key(kind), "no run has reached {kind:?}");
        }
    }
}

#[test]
fn rare_situations_keep_the_promises_of_a_site() {
    check_pinned_seeds(PINNED, |seed| {
        let mut world = World::new(seed);
        world.run();
        RunResult {
            violation: world
                .violation
                .map(|(promise, detail)| format!("{promise:?}: {detail}")),
            coverage: world.coverage,
        }
    });
}

#[test]
#[ignore = "searches up to 1,000 seeds for each planted defect"]
fn each_defect_of_a_site_breaks_its_promise() {
    for (defect, promise) in [
        (Defect::IgnoresOrder, Promise::KeepsOrder),
        (Defect::RetiresAtOnce, Promise::RetiresLast),
        (Defect::AwaitsOnlyOutcome, Promise::SucceedsTruly),
        (Defect::HidesInstances, Promise::NoticesDownInstances),
    ] {
        let is_noticed = all_seeds().any(|seed| {
            let mut world = World::new(seed);
            world.defect = Some(defect);
            world.run();
            world.violation.is_some_and(|(broken, _)| broken == promise)
        });
        assert!(is_noticed, "{defect:?}");
    }
}
