//! The machine, case by case; `simulation` runs it against the records.

mod simulation;

use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::*;

use super::machine::PRECEDENCE_MAX;
use super::*;
use crate::tests::samples::*;

fn target(state: &str) -> Target {
    Target {
        view: view(5, state),
        is_current: false,
        is_new: false,
        can_roll_back: true,
        keeps_first_files: false,
    }
}

fn machine(at_once: Option<u32>, saved: Progress, state: &str) -> Machine {
    let recursive = true;
    let mut machine = Machine::new(Options { at_once, recursive }, saved);
    machine.observe(target(state));
    machine
}

/// Returns the next action that is no save.
fn act(machine: &mut Machine, disk: &mut Progress, now: Instant) -> Action {
    loop {
        let action = machine.next(now);
        let Action::Save(progress) = action else {
            return action;
        };
        *disk = progress;
        machine.saved(Ok::<_, String>(()), now);
    }
}

#[test]
fn without_a_rollout_a_rolled_back_state_waits_for_other_keys_or_the_operator() {
    let (mut disk, now) = (Progress::default(), Instant::now());
    let mut first = machine(None, disk.clone(), "bad");
    assert_eq!(act(&mut first, &mut disk, now), Action::Apply);
    first.applied(TrialOutcome::Failed("exit 1".to_owned()), now);
    assert_eq!(act(&mut first, &mut disk, now), Action::RollBack);
    first.rolled_back(Ok::<_, String>(()), now);
    assert_eq!(act(&mut first, &mut disk, now), Action::Wait(None));
    let mut rebooted = machine(None, disk.clone(), "bad");
    assert_eq!(rebooted.next(now), Action::Wait(None));
    assert_eq!(rebooted.status().to_string(), "rolled back: exit 1");
    assert_eq!(
        act(&mut machine(None, disk.clone(), "other"), &mut disk, now),
        Action::Apply
    );
    rebooted.retry();
    assert_eq!(act(&mut rebooted, &mut disk, now), Action::Apply);
}

#[test]
fn a_host_fails_visibly_without_the_cluster_and_waits_only_so_long_for_another() {
    let (start, second) = (Instant::now(), Duration::from_secs(1));
    let mut machine = machine(Some(1), Progress::default(), "x");
    assert!(matches!(machine.next(start), Action::Send(_)));
    machine.responded(Err("no leader".to_owned()), start);
    assert_eq!(machine.next(start), Action::Wait(Some(start + second)));
    assert_eq!(
        machine.status().to_string(),
        "cannot take its turn: no leader"
    );
    for (waited, expected) in [
        (Duration::ZERO, false),
        (second, false),
        (PRECEDENCE_MAX, true),
    ] {
        let now = start + second + waited;
        let Action::Send(Request { step, .. }) = machine.next(now) else {
            panic!("no request");
        };
        assert!(matches!(step, RolloutStep::Ask { is_overdue, .. } if is_overdue == expected));
        let verdict = Verdict::Wait(Obstacle::Precedence {
            host: "a".to_owned(),
        });
        machine.responded(
            Ok::<_, String>(Response {
                revision: 3,
                queue_status: None,
                blocker: None,
                verdict,
            }),
            now,
        );
        assert_eq!(
            machine.status().to_string(),
            "waiting for its turn: a goes first"
        );
    }
}

#[test]
fn a_host_returns_its_turn_also_if_the_keys_have_changed_meanwhile() {
    let (mut disk, now) = (Progress::default(), Instant::now());
    let mut machine = machine(Some(1), disk.clone(), "x");
    let accepted = || {
        Ok::<_, String>(Response {
            revision: 3,
            queue_status: None,
            blocker: None,
            verdict: Verdict::Accepted,
        })
    };
    assert!(matches!(machine.next(now), Action::Send(_)));
    machine.responded(accepted(), now);
    assert_eq!(act(&mut machine, &mut disk, now), Action::Apply);
    machine.applied(TrialOutcome::Passed, now);
    machine.observe(target("y"));
    let Action::Send(Request { step, .. }) = act(&mut machine, &mut disk, now) else {
        panic!("no request");
    };
    assert_eq!(step, RolloutStep::Applied { view: view(5, "x") });
    machine.responded(accepted(), now);
    assert!(
        matches!(machine.next(now), Action::Wait(Some(_))),
        "others go first"
    );
}
