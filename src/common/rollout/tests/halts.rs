//! Turns, halts, restores and limits.

use oxetcd_fleet::rollout::change::ROLLOUTS_OF_HOST_MAX;

use super::site::*;

#[test]
fn the_smallest_at_once_wins_and_waiting_writes_once() {
    let mut site = Site::new("");
    assert_eq!(site.ask("a", (5, "x")), "ok");
    assert_eq!(site.ask("wide", (5, "x")), "a has the turn");
    let revision = site.revision();
    assert_eq!(site.ask("wide", (5, "x")), "a has the turn");
    assert_eq!(site.revision(), revision);
    site.pass("a", (5, "x"));
    assert_eq!(site.ask("wide", (5, "x")), "ok");
}

#[test]
fn a_halt_covers_its_state_at_any_index_and_older_views_until_the_keys_change() {
    let mut site = Site::new("");
    site.fail("a", (10, "bad"), Phase::RolledBack);
    for (index, state) in [(10, "bad"), (19, "bad"), (8, "older")] {
        assert_eq!(site.ask("b", (index, state)), HALTED);
    }
    assert_eq!(
        site.send("new", ask(view(12, "bad"), Condition::New)),
        HALTED
    );
    site.pass("a", (20, "good"));
    assert_eq!(site.overview().rollouts[0].halt, None);
    assert_eq!(site.ask("b", (19, "bad")), HALTED, "b lags");
    assert_eq!(site.ask("a", (30, "bad")), "ok", "written again");
    assert_eq!(
        site.send("new", ask(view(30, "bad"), Condition::New)),
        "a has the turn"
    );
}

#[test]
fn other_directories_end_a_halt_only_by_passing_on_the_failed_host() {
    let mut site = Site::new("");
    let [one, two, three] = ["1", "2", "3"].map(|listing| View::to_state("values", listing));
    site.pass("c", (12, &three));
    site.fail("a", (10, &one), Phase::RolledBack);
    assert_eq!(site.ask("b", (11, &two)), HALTED);
    site.fail("a", (11, &two), Phase::RolledBack);
    assert_eq!(site.ask("b", (12, &three)), HALTED);
    site.pass("a", (15, &three));
    for index in [11, 13] {
        assert_eq!(site.ask("b", (index, &two)), HALTED, "b lags");
    }
    assert_eq!(site.ask("b", (15, &three)), "ok");
}

#[test]
fn a_hook_that_is_not_recursive_neither_ends_nor_misses_the_halt_of_one_that_is() {
    let mut site = Site::new("");
    site.pass("flat", (11, "part"));
    site.fail("a", (10, "bad"), Phase::Rejected);
    site.pass("flat", (12, "part"));
    assert_eq!(
        site.ask("flat", (13, "part")),
        "a follows more keys; give all hosts the same `recursive`"
    );
    assert_eq!(site.ask("b", (14, "bad")), HALTED);
    site.pass("a", (20, "no keys below"));
    assert_eq!(site.ask("flat", (20, "no keys below")), "ok");
}

#[test]
fn only_the_failed_host_tries_again_with_other_templates_or_after_a_failed_check() {
    let mut site = Site::new("");
    site.fail("a", (10, "x"), Phase::RolledBack);
    assert_eq!(site.ask("a", (10, "x")), HALTED);
    let content = "edited".to_owned();
    let edited = ask(
        View {
            content,
            ..view(10, "x")
        },
        Condition::Working,
    );
    assert_eq!(site.send("b", edited.clone()), HALTED);
    assert_eq!(site.send("a", edited), "ok");
    site.pass("a", (10, "x"));
    site.fail("b", (10, "x"), Phase::Rejected);
    assert_eq!(site.ask("c", (10, "x")), "the change failed on b (exit 1)");
    assert_eq!(site.ask("b", (10, "x")), "ok");
}

#[test]
fn a_late_order_or_report_does_not_undo_a_newer_step() {
    let mut site = Site::new("");
    site.fail("a", (10, "x"), Phase::RollingBack);
    let seen = site.revision();
    site.resume(seen);
    site.send("a", failed(view(10, "x"), Phase::RolledBack));
    assert_eq!(site.ask("b", (10, "x")), "a goes first", "still resumed");
    site.fail("a", (10, "x"), Phase::Failed);
    let before = site.overview();
    site.resume(seen);
    site.release("a", seen);
    let late = site.to_change("a", seen, RolloutStep::Applied { view: view(9, "w") });
    assert_eq!(site.apply(&late), "outdated");
    assert_eq!(site.overview(), before);
    site.send("a", RolloutStep::Leave);
    assert_eq!(site.apply(&late), "outdated");
}

#[test]
fn a_broken_host_keeps_its_turn_and_goes_last_when_released() {
    let mut site = Site::new("");
    site.fail("a", (10, "x"), Phase::Failed);
    assert_eq!(site.ask("b", (20, "y")), "a has the turn");
    let again = ask(view(20, "y"), Condition::Unfinished);
    assert_eq!(site.send("a", again.clone()), "ok");
    site.release("a", site.revision());
    assert_eq!(site.send("a", again), "b goes first");
    assert_eq!(site.ask("b", (20, "y")), "ok");
}

#[test]
fn a_broken_host_that_a_backup_lacks_counts_from_its_report() {
    let mut site = Site::new("");
    site.send("a", failed(view(10, "x"), Phase::Failed));
    assert_eq!(site.ask("b", (20, "y")), "a has the turn");
}

#[test]
fn after_a_restore_each_known_host_counts_until_it_reports_or_is_released() {
    let mut site = Site::new("");
    for host in ["a", "b", "gone"] {
        site.pass(host, (5, "x"));
    }
    site.recover(10, 10);
    assert_eq!(site.ask("a", (20, "y")), "b has the turn");
    site.pass("b", (20, "y"));
    assert_eq!(site.ask("a", (20, "y")), "gone has the turn");
    site.release("gone", site.revision());
    assert_eq!(site.overview().rollouts[0].hosts[2].phase, Phase::Waiting);
    site.recover(10, 10);
    site.pass("b", (20, "y"));
    assert_eq!(site.ask("a", (20, "y")), "ok");
}

#[test]
fn a_request_with_a_revision_that_a_restore_has_lost_never_becomes_current() {
    let mut site = Site::new("a b");
    let lost_revisions = site.revision()..site.revision() + 10;
    site.recover(1000, 1000);
    site.pass("b", 1);
    assert_eq!(site.ask("a", 1001), "ok");

    for seen in lost_revisions {
        let late = RolloutStep::Applied { view: 1.to_view() };
        assert_eq!(site.apply(&site.to_change("a", seen, late)), "outdated");
        assert_eq!(site.set_drain("a", Cause::Operator, None, seen), "outdated");
    }
    assert_eq!(site.ask("b", 1001), "a has the turn");
}

#[test]
fn a_state_that_a_restore_has_lost_ends_no_halt() {
    let mut site = Site::new("");
    site.send("a", failed(view(10, "bad"), Phase::RolledBack));
    site.recover(1000, 1);
    site.pass("a", (20, "lost"));
    assert_eq!(site.ask("a", (1000, "bad")), HALTED);
    // The backup may have keys that no host had read.
    assert_eq!(site.ask("a", (1000, "new")), "ok");
}

#[test]
fn drains_of_both_causes_are_independent_and_forgotten_with_the_host() {
    let mut site = Site::new("");
    site.drain("a", Cause::Reboot, true);
    assert_eq!(site.ask("a", 5), "this host is about to reboot");
    assert_eq!(
        site.set_drain("a", Cause::Operator, Some("disk"), site.revision()),
        "ok"
    );

    let seen = site.revision();
    assert_eq!(site.set_drain("a", Cause::Reboot, None, seen), "ok");
    assert_eq!(
        site.set_drain("a", Cause::Reboot, Some("late"), seen),
        "outdated"
    );
    let reasons = Vec::from_iter(site.overview().drains.into_iter().map(|drain| drain.reason));
    assert_eq!(reasons, ["disk"]);

    site.apply(&Change::Forget("a".to_owned()));
    assert!(site.overview().drains.is_empty() && site.overview().rollouts.is_empty());
}

#[test]
fn the_records_are_bounded() {
    let mut site = Site::new("");
    let long = "é".repeat(REASON_MAX + 1);
    assert_eq!(
        site.set_drain("a", Cause::Reboot, Some(&long), 1),
        "LongReason"
    );

    for number in 0..ROLLOUTS_OF_HOST_MAX {
        site.pass(&format!("a/{number}"), 1);
    }
    assert_eq!(
        [site.ask("a/further", 2), site.ask("a/0", 2)],
        ["TooMany", "ok"]
    );
}

#[test]
fn a_repair_without_a_turn_does_not_end_the_halt_for_a_lost_service() {
    let mut site = super::health::backends("a b c");
    site.update("a", 2);
    site.report("a", oxetcd_fleet::rollout::presence::AnnouncerState::Down);
    site.wait(30);

    assert!(site.ask("a", 2).starts_with("the change failed on a"));
    site.pass("a", 2);
    assert!(site.is_halted());
}

#[test]
fn a_failure_from_before_the_turns_halts_nothing_and_holds_up_no_host() {
    let mut site = Site::new("");
    site.pass("b", (5, "x"));
    site.report_failure("a", (5, View::UNKNOWN), Phase::Failed);
    assert!(!site.is_halted());
    assert_eq!(site.ask("b", (6, "y")), "ok");
}
