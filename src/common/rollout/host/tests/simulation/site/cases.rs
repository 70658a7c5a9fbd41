//! The tests: a site keeps every promise, and the checks notice planted defects.

use std::collections::BTreeMap;

use super::super::seeds::{Seeds, all_seeds};
use super::checks::Promise;
use super::{Defect, World};

/// The situations that the runs must reach.
const SITUATIONS: &[&str] = &[
    "automatic undo",
    "bad value",
    "broken instance",
    "judged: disturbed success",
    "judged: effect",
    "judged: failure",
    "judged: order",
    "judged: order of an undo",
    "judged: retirement",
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
    "rollout wait",
    "wait: predecessor",
    "wait: retirement",
    "wait: successor",
    "wait: survey",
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
fn keys_that_arrive_during_a_turn_keep_the_order() {
    assert_promises(&[145, 384]);
}

#[test]
fn a_host_that_retires_the_predecessor_keeps_the_order() {
    assert_promises(&[634]);
}

#[test]
fn an_undo_waits_for_a_successor_that_is_still_in_its_turn() {
    assert_promises(&[742]);
}

#[test]
fn an_interrupted_first_run_keeps_the_order_for_newer_keys() {
    assert_promises(&[923]);
}

#[test]
fn a_change_waits_for_a_host_that_has_yet_to_start_the_service() {
    assert_promises(&[5097]);
}

#[test]
fn a_change_waits_for_its_effects_while_a_report_shows_an_earlier_failure() {
    assert_promises(&[23_869, 28_056]);
}

#[test]
fn a_host_that_loses_a_service_during_a_power_cut_returns_its_turn() {
    assert_promises(&[33_971, 48_040]);
}

#[test]
fn a_long_wait_for_a_predecessor_makes_no_request_overdue() {
    assert_promises(&[38_927]);
}

fn assert_promises(seeds: &[u64]) {
    for &seed in seeds {
        let mut world = World::new(seed);
        world.run();
        assert_eq!(world.violation, None, "seed {seed}");
    }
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
