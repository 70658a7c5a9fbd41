//! Failures that coincide with other events: which of them count against a change.

use oxetcd_fleet::rollout::presence::AnnouncerState::{self, Announced, Down};
use oxetcd_fleet::rollout::state::FollowerName;

use super::health::backends;
use super::site::*;
use crate::coordinator::{Coordinator, ObservedHost, ObservedService, ReportedHook};

/// Sets the state of a second announcer of a host, whose service only one host has at a time.
fn report_primary(site: &mut Site, host: &str, state: AnnouncerState) {
    let key = format!("services/primary/{host}");
    if state == Announced {
        site.announced.insert("primary", key.clone());
    }

    let services = &mut site.reports.get_mut(host).expect("a report").services;
    services.truncate(1);
    services.push(ObservedService {
        key,
        state,
        ..ObservedService::default()
    });
    site.wait(1);
}

#[test]
fn a_failed_announcer_does_not_excuse_a_verify_that_passed_before_the_change() {
    for (health, halts) in [
        (EarlierHealth::Passing, true),
        (EarlierHealth::Failing, false),
        (EarlierHealth::Unknown, false),
    ] {
        let mut site = backends("a b");
        site.report("a", Down);
        site.facts.baseline = Some(Baseline {
            health,
            restarts: 0,
        });
        site.fail("a", 2, Phase::RolledBack);
        assert_eq!(site.is_halted(), halts, "{health:?}");
    }
}

#[test]
fn a_host_without_an_announcer_is_excused_only_while_its_own_fault_lasts() {
    for (phase, condition, halts) in [
        (Phase::Failed, Condition::Unfinished, false),
        (Phase::RolledBack, Condition::Working, true),
    ] {
        let mut site = Site::new("a b");
        site.update("a", 2);
        site.fail("a", (3, "1"), phase);
        assert!(!site.is_halted(), "the values have worked before");

        assert_eq!(site.send("a", ask(view(4, "4"), condition)), "ok");
        site.report_failure("a", 4, phase);
        assert_eq!(site.is_halted(), halts, "{phase:?}");
    }
}

#[test]
fn other_values_that_render_the_same_files_do_not_spread_a_loss() {
    let mut site = backends("a b c");
    site.update("a", 2);
    site.report("a", Down);
    site.wait(30);
    assert_eq!(site.ask("b", 3), "a goes first");

    let view = View {
        content: "2".to_owned(),
        ..view(3, "3")
    };
    site.send("a", RolloutStep::Applied { view });
    assert_eq!(
        site.ask("b", 3),
        "a has lost /services/web/a since it applied the change"
    );
    site.wait(31);
    assert!(site.is_halted());
}

#[test]
fn the_promotion_of_an_updated_replica_is_no_loss() {
    let mut site = backends("a b c");
    report_primary(&mut site, "a", Announced);
    site.update("b", 2);
    assert_eq!(site.ask("a", 2), "ok");

    report_primary(&mut site, "a", Down);
    site.report("b", Down);
    report_primary(&mut site, "b", Announced);
    site.pass("a", 2);
    site.wait(40);
    assert_eq!(site.ask("c", 2), "ok");
}

#[test]
fn a_turn_that_leaves_the_service_up_does_not_end_its_observation() {
    let mut site = backends("a b c");
    site.update("a", 2);
    site.update("a/motd", 2);
    site.report("a", Down);
    site.wait(30);
    assert!(site.ask("b", 2).starts_with("the change failed on a"));
}

#[test]
fn one_failure_among_many_healthy_hosts_is_no_shared_failure() {
    let mut site = backends("a b c d");
    site.update("a", 2);
    site.report("a", Down);
    site.report("d", Down);
    site.wait(30);
    assert!(site.is_halted());
}

#[test]
fn a_new_leader_does_not_take_a_missing_report_for_the_repair_of_a_follower() {
    let mut site = backends("a b");
    site.failing_follower = Some(FollowerName {
        host: "lb".to_owned(),
        hook: "nginx".to_owned(),
    });
    site.wait(1);

    site.failing_follower = None;
    site.coordinator = Coordinator::default();
    assert!(
        site.ask("a", 2)
            .starts_with("the hook nginx on lb is failing")
    );
    site.wait(10);
    assert_eq!(site.ask("a", 2), "ok");
}

#[test]
fn a_role_that_has_run_beside_a_service_does_not_excuse_its_loss() {
    let mut site = backends("a b c");
    report_primary(&mut site, "a", Announced);
    site.update("b", 2);
    report_primary(&mut site, "a", Down);
    report_primary(&mut site, "b", Announced);
    site.wait(5);

    site.announced.remove("b");
    site.reports.get_mut("b").expect("a report").services[0].state = Down;
    site.wait(31);
    assert!(site.is_halted());
}

#[test]
fn a_loss_that_an_operator_has_accepted_halts_no_later_change() {
    let mut site = backends("a b c");
    site.update("a", 2);
    site.report("a", Down);
    site.wait(30);
    site.resume(site.revision());

    let view = View {
        content: "2".to_owned(),
        ..view(3, "3")
    };
    site.send("a", RolloutStep::Applied { view });
    site.wait(40);
    assert_eq!(site.ask("b", 3), "ok");
}

#[test]
fn a_service_that_another_hook_has_broken_is_no_loss() {
    let mut site = backends("a b c");
    site.update("a", 2);
    site.fail("a/cert", 2, Phase::Failed);
    site.report("a", Down);
    site.wait(40);
    assert_eq!(site.ask("b", 2), "ok");
}

#[test]
fn a_broken_host_that_is_announced_does_not_wait_for_a_turn_that_waits_for_it() {
    let mut site = backends("a b");
    site.report("a", Down);
    site.fail("a", 2, Phase::Failed);
    site.report("b", Down);
    assert_eq!(site.ask("b", 2), "ok");
    site.report("a", Announced);
    site.report("b", Announced);

    let correction = ask(view(3, "3"), Condition::Unfinished);
    assert!(
        site.send("b", correction.clone())
            .starts_with("a is broken")
    );
    assert_eq!(site.send("a", correction), "ok");
}

#[test]
fn a_host_that_died_before_the_upgrade_counts_also_without_any_record() {
    let mut site = Site::before_migration();
    site.report("a", Announced);
    site.report("b", Announced);
    site.switch_off("b");
    site.is_migrating = false;
    assert!(site.reboot("a").starts_with("b is silent"));
}

#[test]
fn announcers_that_cannot_reach_their_daemon_are_known_by_their_keys() {
    let mut site = Site::new("a b");
    for host in ["a", "b"] {
        site.reports
            .insert(host.to_owned(), ObservedHost::default());
        site.announce(host, "web");
    }
    site.wait(30);
    site.switch_off("b");
    assert!(site.ask("a", 2).starts_with("b is silent"));
}

#[test]
fn the_retries_of_a_hook_that_needs_no_turn_are_no_loss() {
    let mut site = backends("a b c");
    site.update("a", 2);

    for _ in 0..3 {
        assert_eq!(site.send("a/new", ask(1.to_view(), Condition::New)), "ok");
        site.report("a", Down);
        site.report("a", Announced);
        site.wait(15);
    }
    assert_eq!(site.ask("b", 2), "ok");
}

#[test]
fn a_broken_host_stands_in_only_for_services_that_its_hook_has_left_up() {
    let is_broken =
        "b is broken by the hook cert, and no other instance of /services/web is announced";
    for (during_turn, verdict) in [(Announced, "ok"), (Down, is_broken)] {
        let mut site = backends("a b");
        assert_eq!(site.ask("b/cert", 2), "ok");
        site.report("b", during_turn);
        site.report("b", Announced);
        site.report_failure("b/cert", 2, Phase::Failed);
        assert_eq!(site.reboot("a"), verdict);

        site.report_failure("b/cert", 2, Phase::RolledBack);
        assert_eq!(site.reboot("a"), "ok");
    }
}

#[test]
fn a_service_that_another_hook_keeps_down_excuses_only_a_failed_return() {
    for (step, halts) in [(TurnStep::Return, false), (TurnStep::Health, true)] {
        let mut site = backends("a b c");
        assert_eq!(site.ask("a/cert", 2), "ok");
        site.report("a", Down);
        site.report("a", AnnouncerState::Withdrawn);
        site.report_failure("a/cert", 2, Phase::Failed);

        site.facts.cause = Some(FailureCause::new(CauseKind::Other, step));
        site.fail("a", 2, Phase::RolledBack);
        assert_eq!(site.ask("b", 2), if halts { HALTED } else { "ok" });
    }
}

#[test]
fn a_turn_that_replaces_no_file_does_not_end_the_observation_of_earlier_values() {
    for is_rejected in [false, true] {
        let mut site = backends("a b c");
        site.update("a", 2);
        assert_eq!(site.ask("a", 3), "ok");
        if is_rejected {
            site.report_failure("a", 3, Phase::Rejected);
        }

        site.pass("a", (4, "2"));
        site.report("a", Down);
        assert!(site.ask("b", (4, "2")).starts_with("a has lost"));
    }
}

#[test]
fn an_edit_that_restarts_nothing_does_not_end_the_halt_for_a_lost_service() {
    let mut site = backends("a b c");
    site.update("a", 2);
    site.report("a", Down);
    site.wait(30);

    let view = View {
        content: "edited".to_owned(),
        ..2.to_view()
    };
    site.file("edited").send("a", RolloutStep::Applied { view });
    assert!(site.ask("b", 2).starts_with("the change failed on a"));
}

#[test]
fn two_former_primaries_from_before_the_upgrade_can_take_over_from_each_other() {
    let mut site = Site::before_migration();
    // The hosts a and b are in their turns, and no instance is announced.
    site.load_migrated("two-turns");

    site.report("b", Down);
    site.report("a", Announced);
    site.pass("a/wide", 2);
    site.report("a", Down);
    site.report("b", Announced);
    site.wait(40);
    assert!(!site.is_halted());
}

#[test]
fn a_forgotten_host_whose_service_was_down_does_not_halt_the_values_of_the_fleet() {
    let mut site = backends("a b c");
    site.report("a", Down);
    site.apply(&Change::Forget("a".to_owned()));

    site.facts.baseline = Some(Baseline {
        health: EarlierHealth::Failing,
        restarts: 0,
    });
    site.fail("a", 1, Phase::RolledBack);
    assert!(!site.is_halted());
}

#[test]
fn a_loss_counts_while_a_released_host_has_yet_to_try_the_change() {
    let mut site = backends("a b c");
    site.write("port", 2);
    assert_eq!(site.ask("a", 2), "ok");
    site.ask("c", 2);
    site.release("c", site.revision());
    site.pass("a", 2);
    site.update("b", 2);

    site.report("a", Down);
    assert!(site.ask("c", 2).starts_with("a has lost"));
}

#[test]
fn a_host_that_returns_its_turn_is_observed_during_the_undo() {
    let mut site = backends("a b c");
    site.update("b", 2);
    assert_eq!(site.ask("a", 2), "ok");
    site.pass("a", (3, "1"));

    site.report("a", Down);
    assert!(site.ask("b", (3, "1")).starts_with("a has lost"));
}

/// Returns two hosts with the web service, whose hook `app` comes after the hook `conf` on `c`.
/// `app` watches the keys of the next change only if `is_changed`.
fn with_predecessor(is_changed: bool) -> Site {
    let mut site = Site::new("c/conf");
    let mut own_group = group("app");
    if !is_changed {
        "/elsewhere".clone_into(&mut own_group.key);
    }

    for host in ["a", "b"] {
        let view = 1.to_view();
        let mut change = site.to_change(host, site.revision(), RolloutStep::Applied { view });
        if let Change::Step { group, .. } = &mut change {
            group.clone_from(&own_group);
        }
        assert_eq!(site.apply(&change), "ok");
        site.report(host, Announced);

        let mut hook = ReportedHook {
            is_trusted: true,
            ..ReportedHook::default()
        };
        hook.progress.has_rollout = true;
        hook.progress.order.after.push("conf".to_owned());
        let report = site.hook_reports.hosts.entry(host.to_owned()).or_default();
        report.hooks.insert(own_group.clone(), hook);
    }
    site.wait(10);
    site
}

#[test]
fn a_service_that_was_healthy_when_the_change_began_counts_against_it() {
    for was_healthy in [true, false] {
        let mut site = with_predecessor(true);
        if !was_healthy {
            site.report("a", Down);
        }

        let change = site.write("port", 2);
        site.update("c/conf", 2);
        site.report("a", Down);
        site.fail("a", 2, Phase::RolledBack);
        assert_eq!(site.undone.contains(&change), was_healthy);
    }
}

#[test]
fn a_host_that_fails_before_any_other_hook_has_acted_does_not_count_against_the_change() {
    let mut site = with_predecessor(true);
    site.write("port", 2);
    site.wait(1);
    site.report("a", Down);
    site.fail("a", 2, Phase::RolledBack);
    assert!(site.undone.is_empty());
}

#[test]
fn an_unchanged_successor_counts_against_the_change_unless_it_recovers() {
    for recovers in [true, false] {
        let mut site = with_predecessor(false);
        let change = site.write("port", 2);
        assert_eq!(site.ask("c/conf", 2), "ok");
        site.report("a", Down);

        // The successor may be down for as long as the turn of its predecessor lasts.
        site.wait(60);
        site.pass("c/conf", 2);
        site.wait(20);
        assert_eq!(site.outcome(change), "in progress");

        if recovers {
            site.report("a", Announced);
        }
        site.wait(15);
        assert_eq!(site.undone.contains(&change), !recovers);
        assert_eq!(site.outcome(change) == "succeeded", recovers);
    }
}
