//! The tests: the rules keep every promise, and the checks notice if a rule is missing.

use std::collections::BTreeMap;

use super::super::seeds::{PinnedSeed, Seeds, all_seeds, check_pinned_seeds};
use super::checks::Promise;
use super::events::{CHANGES, DISTURBANCES};
use super::{Defect, World};
use crate::coordinator::rules::{REMOVED, Rule};

/// The situations other than the events that the runs must reach. Each check names the cases that no allowance covers.
const SITUATIONS: &[&str] = &[
    "commit condition fails",
    "edit of a hook during its rollback",
    "judged: change beside a down host",
    "judged: concurrent turns",
    "judged: death in a turn",
    "judged: drain of a healthy instance",
    "judged: failure of a down host",
    "judged: failure that must halt",
    "judged: good change during an outage",
    "judged: halt of a good change",
    "judged: lone bad change",
    "judged: lone change across leaders",
    "judged: lone change that breaks a plain hook",
    "judged: shared failure",
    "judged: stop of a redundant instance",
    "judged: success with a plain hook",
    "judged: traffic at a stop",
    "judged: turn during a pause",
    "judged: undo beside a faulty host",
    "judged: undo of a good change",
    "judged: unverified service",
    "judged: verdict of a failure",
    "judged: verdict of a later change",
    "judged: verdict with exceptions",
    "late duplicate",
    "lost request",
    "lost response",
    "new host during a halt",
    "no undo: earlier failure",
    "no undo: hook file",
    "no undo: manual write",
    "no undo: not to blame",
    "no undo: overlapping apply",
    "no undo: untracked key",
    "postponed turn",
    "primary moves",
    "reordered report",
    "repair of files",
    "rollback past passed files",
    "slow commit",
    "success without a host",
    "superseded: later applied",
    "superseded: later failed",
    "superseded: never passed",
    "superseded: reverted",
    "undo of a bad change",
    "undo of a hook's edit",
    "value that changes no file",
    "wait: canary",
    "wait: failing follower",
    "wait: halt",
    "wait: last instance",
    "wait: lost service",
    "wait: new leader",
    "wait: pause",
    "wait: set aside",
];

const PINNED: &[PinnedSeed] = &[
    PinnedSeed {
        seed: 18_635,
        case: "a primary moves just after it was announced",
        situations: &["primary moves"],
    },
    PinnedSeed {
        seed: 7,
        case: "a host that stays down rejects a later change",
        situations: &["trial: rejection", "trial: host is down"],
    },
    PinnedSeed {
        seed: 7,
        case: "a rejected change follows the loss of a service",
        situations: &["trial: rejection", "trial: late failure"],
    },
    PinnedSeed {
        seed: 43_826,
        case: "crash loops coincide for moments",
        situations: &["trial: crash loop"],
    },
    PinnedSeed {
        seed: 19,
        case: "values are written again during their turn",
        situations: &["rerun of a killed job", "superseded: reverted"],
    },
];

/// Returns whether some seed breaks a promise.
fn is_broken(promise: Promise) -> bool {
    let mut violations = all_seeds().filter_map(|seed| World::new(seed).run().err());
    violations.any(|violation| violation.promise == promise)
}

#[test]
fn rollouts_keep_their_promises_in_an_unhealthy_fleet() {
    let seeds = Seeds::from_environment();
    let mut coverage = BTreeMap::<&str, u64>::new();
    let mut failures = 0;

    for seed in seeds.range() {
        let mut world = World::new(seed);
        world.is_traced = seeds.is_traced;
        if let Err(violation) = world.run() {
            println!(
                "OXETCD_SEED={seed} breaks {:?} at {} ms: {}",
                violation.promise, world.now, violation.detail
            );
            failures += 1;
        }
        for kind in world.coverage {
            *coverage.entry(kind).or_default() += 1;
        }
    }

    println!("runs with each situation: {coverage:?}");
    assert_eq!(failures, 0, "some seeds break a promise");
    if seeds.is_full() {
        let events = CHANGES.iter().chain(&DISTURBANCES).map(|(name, _)| name);
        for kind in events.chain(SITUATIONS) {
            assert!(coverage.contains_key(kind), "no run has reached {kind:?}");
        }
    }
}

#[test]
fn rare_situations_keep_the_promises() {
    check_pinned_seeds(PINNED, |seed| World::run_pinned(Some(World::new(seed))));
}

#[test]
#[ignore = "searches up to 1,000 seeds for each planted defect"]
fn the_removal_of_each_rule_breaks_its_promise() {
    for (rule, promise) in [
        (Rule::LastInstance, Promise::KeepsLastInstance),
        (Rule::DownHostsFirst, Promise::BlamesOnlyBadChanges),
        (Rule::SingleCanary, Promise::TriesOnOneHost),
        (Rule::ObserveUpdated, Promise::StopsAfterLateFailure),
        (Rule::DeathFailsTurn, Promise::FailsDeadService),
        (Rule::FollowersConfirm, Promise::LosesNoRequest),
        (Rule::WithdrawFirst, Promise::LosesNoRequest),
        (Rule::WaitingIsNotFailing, Promise::PassesGoodChange),
        (Rule::Recovery, Promise::Finishes),
        (Rule::NewerResult, Promise::RefusesUndoTruly),
    ] {
        REMOVED.set(Some(rule));
        let is_noticed = is_broken(promise);
        REMOVED.set(None);
        assert!(is_noticed, "{rule:?}");
    }
}

#[test]
#[ignore = "searches up to 1,000 seeds for each planted defect"]
fn each_defect_of_outcomes_breaks_its_promise() {
    for (defect, promise) in [
        (Defect::HidesPlainHooks, Promise::SucceedsTruly),
        (Defect::HidesUntrackedKeys, Promise::UndoesOnlySuspects),
        (Defect::IgnoresUndoFlag, Promise::UndoesLoneBadChange),
        (Defect::ForgetsOutcomes, Promise::KeepsOutcome),
        (Defect::FreezesProgress, Promise::DecidesOutcome),
        (Defect::HidesRollbacks, Promise::FinishesRollback),
        (Defect::IgnoresPause, Promise::RespectsPause),
    ] {
        let is_noticed = all_seeds().any(|seed| {
            let mut world = World::new(seed);
            world.defect = Some(defect);
            world
                .run()
                .is_err_and(|violation| violation.promise == promise)
        });
        assert!(is_noticed, "{defect:?}");
    }
}
