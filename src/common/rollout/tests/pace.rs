//! The turns of a site's service: batches, the lock of `before-start`, and hosts that were already broken.

use oxetcd_fleet::rollout::presence::AnnouncerState::{Announced, Down, Withdrawn};
use oxetcd_fleet::rollout::{AtOnce, Pace, TurnStage};

use super::health::backends;
use super::site::*;
use crate::coordinator::Queue;

const A_IS_CANARY: &str = "a has the turn, and no host has passed this change yet";
const WAS_DOWN: &str = "this host is set aside, because its service was down before the change";

fn paced(hosts: &'static str, at_once: AtOnce, has_before_start: bool) -> Site {
    let mut site = backends(hosts);
    site.facts.has_held = true;
    site.facts.pace = Some(Pace {
        at_once,
        has_before_start,
    });
    for host in hosts.split(' ') {
        site.pass(host, 1);
    }
    site
}

/// Sends the request with which a turn for the values 2 asks for a stage, or reports it.
fn reach(site: &mut Site, host: &str, stage: TurnStage) -> String {
    site.facts.stage = Some(stage);
    let verdict = site.send(host, ask(2.to_view(), Condition::Unfinished));
    site.facts.stage = None;
    verdict
}

fn retry(site: &mut Site, host: &str) -> String {
    let step = RolloutStep::Ask {
        view: 2.to_view(),
        condition: Condition::Unfinished,
        is_retry: true,
        is_overdue: false,
    };
    site.send(host, step)
}

#[test]
fn a_percentage_applies_after_the_canary_whatever_a_dead_host_has_set() {
    let mut site = paced("a b c d e dead", AtOnce::ONE, false);
    site.switch_off("dead");
    site.facts.pace = Some(Pace {
        at_once: AtOnce::Percent(40),
        has_before_start: false,
    });

    assert_eq!([site.ask("a", 2), site.ask("b", 2)], ["ok", A_IS_CANARY]);
    site.pass("a", 2);
    assert_eq!(
        ["b", "c", "d"].map(|host| site.ask(host, 2)),
        ["ok", "ok", "c has the turn"]
    );
    assert_eq!(site.overview().rollouts[0].at_once, 2);
}

#[test]
fn a_turn_says_whether_the_canary_has_passed_its_change() {
    let mut site = paced("a b", AtOnce::ONE, false);
    for (host, keys, follows_canary) in [("a", 2, false), ("b", 2, true), ("b", 3, false)] {
        assert_eq!(site.ask(host, keys), "ok");
        let status =
            Queue::new(site.table.state(), &|_| Vec::new()).queue_status(host, Some(&group("app")));
        assert_eq!(status.terms.expect("terms").follows_canary, follows_canary);
        site.pass(host, keys);
    }
}

#[test]
fn the_first_host_of_a_group_with_other_files_does_not_rely_on_the_canary() {
    let mut site = paced("a b c d e", AtOnce::ALL, false);
    let with_files = |files: &str| {
        let mut view = 2.to_view();
        view.content = files.to_owned();
        view
    };
    let request = |files| ask(with_files(files), Condition::Working);
    let read_status = |site: &Site, host| {
        Queue::new(site.table.state(), &|_| Vec::new()).queue_status(host, Some(&group("app")))
    };

    assert_eq!(site.ask("a", 2), "ok");
    for (host, files) in [("b", "shared"), ("d", "own"), ("c", "shared")] {
        assert_eq!(site.send(host, request(files)), A_IS_CANARY);
    }
    site.pass("a", 2);

    for (host, files, follows_canary) in [("b", "shared", false), ("d", "own", true)] {
        assert_eq!(site.send(host, request(files)), "ok");
        let status = read_status(&site, host);
        assert!(!status.skips_hold);
        assert_eq!(status.terms.expect("terms").follows_canary, follows_canary);
    }
    assert_ne!(site.send("c", request("shared")), "ok");

    let view = with_files("shared");
    assert_eq!(site.send("b", RolloutStep::Applied { view }), "ok");
    assert_eq!(site.send("c", request("shared")), "ok");
    assert!(read_status(&site, "c").skips_hold);
}

#[test]
fn a_host_that_has_only_run_checks_is_no_canary() {
    let mut site = paced("a b c", AtOnce::ALL, false);
    site.facts.has_held = false;
    site.update("c", 2);
    assert_eq!([site.ask("a", 2), site.ask("b", 2)], ["ok", A_IS_CANARY]);
}

#[test]
fn one_turn_at_a_time_runs_before_start_and_none_waits_for_a_dead_holder() {
    let mut site = paced("a b c d e", AtOnce::ALL, true);
    site.update("a", 2);
    assert_eq!(["b", "c", "d"].map(|host| site.ask(host, 2)), ["ok"; 3]);

    assert_eq!(reach(&mut site, "b", TurnStage::Starting), "ok");
    let revision = site.revision();
    assert_eq!(
        reach(&mut site, "c", TurnStage::Starting),
        "b is running before-start"
    );
    assert_eq!(site.revision(), revision, "waiting writes nothing");

    assert_eq!(reach(&mut site, "b", TurnStage::Started), "ok");
    assert_eq!(reach(&mut site, "c", TurnStage::Starting), "ok");

    site.switch_off("c");
    assert_eq!(reach(&mut site, "d", TurnStage::Starting), "c has the turn");
    assert_eq!(site.ask("e", 2), "c has the turn");
    assert!(!site.blocker.is_stuck && site.blocker.command.is_some());
}

#[test]
fn down_hosts_try_once_beside_the_others_when_the_canary_has_started() {
    let mut site = paced("a b x y", AtOnce::ONE, false);
    for host in ["x", "y"] {
        site.report(host, Down);
    }

    assert_eq!(site.ask("x", 2), "a goes first");
    assert_eq!([site.ask("a", 2), site.ask("x", 2)], ["ok", A_IS_CANARY]);
    reach(&mut site, "a", TurnStage::Started);
    assert_eq!([site.ask("x", 2), site.ask("y", 2)], ["ok"; 2]);
    site.pass("a", 2);
    site.update("b", 2);

    site.report_failure("x", 2, Phase::Failed);
    assert!(!site.is_halted());
    assert_eq!(retry(&mut site, "x"), WAS_DOWN);

    // A service that passes its check again gets a turn, in which it returns.
    site.report("x", Withdrawn);
    site.wait(5);
    assert_eq!(retry(&mut site, "x"), "ok");
}

#[test]
fn a_host_that_is_set_aside_in_a_backup_tries_once_more_and_then_delays_no_other() {
    let mut site = paced("a b x", AtOnce::ONE, false);
    site.report("x", Down);
    site.update("a", 2);
    assert_eq!(site.ask("x", 2), "ok");
    site.report_failure("x", 2, Phase::Failed);
    site.recover(100, 100);

    let restored = (100, "2");
    let unfinished = ask(restored.to_view(), Condition::Unfinished);
    site.pass("a", restored);
    assert_ne!(site.ask("b", restored), "ok");
    assert_eq!(site.send("x", unfinished.clone()), "ok");

    site.facts.baseline = Some(to_baseline(EarlierHealth::Failing, 0));
    site.report_failure("x", restored, Phase::Failed);
    assert!(!site.is_halted());
    assert_eq!(site.send("x", unfinished), WAS_DOWN);
    assert_eq!(site.ask("b", restored), "ok");
}

#[test]
fn a_repair_that_fails_its_hold_is_retried_only_after_a_lasting_recovery() {
    let mut site = paced("a b x", AtOnce::ONE, false);
    site.report("x", Down);
    site.update("a", 2);
    assert_eq!(site.ask("x", 2), "ok");

    site.report("x", Announced);
    site.facts.cause = Some(FailureCause::new(CauseKind::Other, TurnStep::Hold));
    site.report_failure("x", 2, Phase::Failed);
    site.facts.cause = None;
    site.update("b", 2);

    site.wait(40);
    assert_eq!(retry(&mut site, "x"), WAS_DOWN);
    site.wait(25);
    assert_eq!(retry(&mut site, "x"), "ok");
}

#[test]
fn a_crash_loop_that_passes_its_repair_is_no_canary_and_halts_nothing() {
    let mut site = paced("a b c x", AtOnce::ALL, false);
    site.report("x", Down);
    assert_eq!(site.ask("a", 2), "ok");
    reach(&mut site, "a", TurnStage::Started);
    assert_eq!(site.ask("x", 2), "ok");
    site.report("x", Announced);
    site.pass("x", 2);
    assert_eq!(site.ask("b", 2), A_IS_CANARY);

    site.report("x", Down);
    site.pass("a", 2);
    site.update("b", 2);
    site.wait(40);
    assert!(!site.is_halted());
    assert_eq!(site.ask("c", 2), "ok");

    // The fault stays on record until the service has been up for 30 s in a row.
    let has_fault = |site: &Site| {
        let hosts = &site.overview().rollouts[0].hosts;
        hosts
            .iter()
            .any(|host| host.name == "x" && host.service_fault.is_some())
    };
    for _ in 0..3 {
        site.report("x", Announced);
        site.wait(15);
        assert!(has_fault(&site));
        site.report("x", Down);
    }
    site.report("x", Announced);
    site.wait(31);
    assert!(!has_fault(&site));
}

#[test]
fn hosts_that_are_all_down_take_ordinary_turns() {
    let mut site = paced("x y", AtOnce::ONE, false);
    for host in ["x", "y"] {
        site.report(host, Down);
    }

    assert_eq!(site.ask("x", 2), "ok");
    reach(&mut site, "x", TurnStage::Started);
    assert_eq!(site.ask("y", 2), "x has the turn");
    let turn = site.table.state().participant("x", &group("app"));
    assert!(!turn.and_then(|x| x.turn()).expect("a turn").is_repair);
}

#[test]
fn hosts_that_fail_during_the_turn_of_the_only_other_one_wait_for_it() {
    let mut site = paced("a b c", AtOnce::ONE, false);
    assert_eq!(site.ask("a", 2), "ok");
    site.wait(2);
    for host in ["b", "c"] {
        site.report(host, Down);
    }

    reach(&mut site, "a", TurnStage::Started);
    assert_eq!([site.ask("b", 2), site.ask("c", 2)], ["a has the turn"; 2]);
}

#[test]
fn a_good_turn_is_no_reason_for_an_override_although_another_hook_keeps_failing() {
    let mut site = paced("a b", AtOnce::ONE, false);
    for _ in 0..5 {
        site.fail("b/other", 2, Phase::Rejected);
        site.apply(&Change::Resume {
            group: group("other"),
            seen: site.revision(),
        });
    }
    let other = site.table.state().participant("b", &group("other"));
    assert!(other.expect("a record").keeps_failing());

    assert_eq!(
        [site.ask("b", 2), site.ask("a", 2)],
        ["ok", "b has the turn"]
    );
    assert!(!site.blocker.is_stuck && site.blocker.command.is_none());
}

#[test]
fn a_drain_waits_for_before_start() {
    let mut site = paced("a b c", AtOnce::ALL, true);
    assert_eq!(site.ask("a", 2), "ok");
    reach(&mut site, "a", TurnStage::Starting);
    assert_eq!(
        site.set_drain("a", Cause::Operator, Some("repair"), site.revision()),
        "a is running before-start"
    );

    reach(&mut site, "a", TurnStage::Started);
    site.drain("a", Cause::Operator, true);
}

#[test]
fn the_last_healthy_host_waits_for_a_down_one_which_is_then_the_canary() {
    let mut site = paced("a x", AtOnce::ALL, false);
    site.report("x", Down);
    assert_ne!(site.ask("a", 2), "ok");
    site.fail("x", 2, Phase::Failed);
    assert_eq!(retry(&mut site, "x"), WAS_DOWN);
    assert_ne!(site.ask("a", 2), "ok");
    assert!(site.blocker.is_stuck);

    // A recovered instance takes the traffic, and so its own retry waits in turn.
    site.report("x", Announced);
    site.wait(5);
    assert_eq!(site.ask("a", 2), "ok");
    assert_ne!(retry(&mut site, "x"), "ok");
    site.pass("a", 2);
    assert_eq!(retry(&mut site, "x"), "ok");
}

#[test]
fn a_check_that_fails_on_a_down_host_halts_only_a_change_that_has_started_nowhere() {
    for has_canary in [false, true] {
        let mut site = paced("a b x", AtOnce::ONE, false);
        site.report("x", Down);
        if has_canary {
            site.update("a", 2);
        } else {
            site.pass("a", 2);
            site.pass("b", 2);
        }

        site.fail("x", 2, Phase::Rejected);
        assert_eq!(site.is_halted(), !has_canary);
    }
}

#[test]
fn a_host_whose_prepare_has_failed_goes_last_and_halts_no_further_change() {
    let mut site = paced("x a b", AtOnce::ONE, false);
    site.facts.cause = Some(FailureCause::new(CauseKind::Other, TurnStep::Prepare));
    site.fail("x", 2, Phase::Rejected);
    assert!(site.is_halted());

    assert_eq!(site.ask("x", 3), "a goes first");
    assert_eq!(site.ask("a", 3), "ok");
    assert_ne!(site.ask("b", 3), "ok");
    site.pass("a", 3);
    assert_eq!(site.ask("x", 3), "b goes first");
    site.update("b", 3);

    // Its next try waits nine times as long as this one takes.
    assert_eq!(site.ask("x", 3), "ok");
    site.wait(20);
    site.report_failure("x", 3, Phase::Rejected);
    assert!(!site.is_halted());
    site.wait(170);
    assert!(site.ask("x", 3).starts_with("this host is set aside"));
    site.wait(20);
    assert_eq!(site.ask("x", 3), "ok");
}

fn to_baseline(health: EarlierHealth, restarts: u32) -> Baseline {
    Baseline { health, restarts }
}

/// Returns a site in which the services of the `crashed` hosts have just been restarted, and pass their checks.
fn after_crashes(crashed: &str) -> Site {
    let mut site = paced("a b x", AtOnce::ONE, false);
    for host in crashed.split(' ') {
        site.reports.get_mut(host).expect("a report").services[0].is_recovering = true;
    }
    site
}

/// Lets x fail in `step`, after its service has passed its checks between `restarts`.
fn fail_after_restarts(site: &mut Site, keys: u64, restarts: u32, step: TurnStep) {
    site.facts.baseline = Some(to_baseline(EarlierHealth::Passing, restarts));
    site.facts.cause = Some(FailureCause::new(CauseKind::Other, step));
    site.fail("x", keys, Phase::RolledBack);
}

#[test]
fn a_failed_turn_is_excused_only_by_an_earlier_crash_loop_of_that_host() {
    for (crashed, restarts, halts) in [
        ("x", 2, false),
        ("a x", 2, false),
        ("x", 1, true),
        ("a", 0, true),
        ("a b x", 2, true),
    ] {
        let mut site = after_crashes(crashed);
        fail_after_restarts(&mut site, 2, restarts, TurnStep::Hold);
        assert_eq!(site.is_halted(), halts, "{crashed}, {restarts}");
    }
}

#[test]
fn a_dead_host_does_not_make_a_shared_crash_a_local_one() {
    let mut site = after_crashes("a x");
    site.switch_off("b");
    fail_after_restarts(&mut site, 2, 2, TurnStep::Hold);
    assert!(site.is_halted());
}

#[test]
fn a_host_in_a_crash_loop_is_no_canary_for_a_batch() {
    let mut site = paced("a b c x", AtOnce::Percent(50), false);
    site.facts.baseline = Some(to_baseline(EarlierHealth::Passing, 2));
    site.update("x", 2);

    assert_eq!(site.ask("a", 2), "ok");
    assert_eq!(site.ask("b", 2), A_IS_CANARY);
}

#[test]
fn a_loss_after_the_turn_is_excused_by_a_crash_loop_but_not_by_one_crash() {
    for (restarts, halts) in [(2, false), (1, true), (0, true)] {
        let mut site = after_crashes("x");
        site.facts.baseline = Some(to_baseline(EarlierHealth::Passing, restarts));
        site.update("x", 2);

        site.report("x", Down);
        site.wait(40);
        assert_eq!(site.is_halted(), halts, "{restarts}");
    }
}

#[test]
fn a_crash_loop_that_passes_its_checks_excuses_only_the_end_of_the_service() {
    use TurnStep::{BeforeStart, Health, Hold, Return};

    for (step, halts) in [
        (Hold, false),
        (Return, false),
        (Health, true),
        (BeforeStart, true),
    ] {
        let mut site = after_crashes("x");
        fail_after_restarts(&mut site, 2, 2, step);
        assert_eq!(site.is_halted(), halts, "{step:?}");
    }
}

#[test]
fn a_crash_that_one_change_has_caused_does_not_excuse_the_next() {
    let mut site = paced("a b x", AtOnce::ONE, false);
    site.update("x", 2);
    site.report("x", Down);
    site.wait(40);
    assert!(site.is_halted());

    site.report("x", Announced);
    fail_after_restarts(&mut site, 3, 2, TurnStep::Hold);
    assert!(site.ask("a", 3).starts_with("the change failed on x"));
}

#[test]
fn the_baseline_decides_the_blame_for_a_turn_that_the_cluster_has_lost() {
    use EarlierHealth::{Failing, Passing, Unknown};

    let restored = (100, "2");
    let losses: [fn(&mut Site); 3] = [
        |site| site.recover(100, 100),
        |site| drop(site.apply(&Change::Forget("x".to_owned()))),
        |site| {
            site.recover(100, 100);
            site.pass("a", (99, "1"));
            site.pass("b", (99, "1"));
            site.send("x", ask(view(100, "2"), Condition::Unfinished));
        },
    ];

    for (case, lose_turn) in losses.iter().enumerate() {
        for (health, halts) in [(Failing, false), (Passing, true), (Unknown, true)] {
            let mut site = paced("a b x", AtOnce::ONE, false);
            site.report("x", Down);
            lose_turn(&mut site);

            site.facts.baseline = Some(to_baseline(health, 0));
            site.report_failure("x", restored, Phase::Failed);
            assert_eq!(site.is_halted(), halts, "{case}, {health:?}");
        }
    }
}
