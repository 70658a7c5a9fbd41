//! `min-healthy`.

use oxetcd_fleet::rollout::MinHealthy::{Count, Majority};
use oxetcd_fleet::rollout::presence::AnnouncerState::{Announced, Down, Stopped, Withdrawn};

use super::site::*;
use crate::coordinator::{Coordinator, Queue};

/// Returns hosts whose hook sets `minimum` for the service that they have run for a while.
fn members(hooks: &'static str, minimum: MinHealthy) -> Site {
    let mut site = Site::new("");
    site.facts.min_healthy = Some(minimum);
    site.facts.affected = Some(vec!["web".to_owned()]);
    for hook in hooks.split(' ') {
        site.pass(hook, 1);
        site.report(&hook[..1], Announced);
    }
    site.wait(10);
    site
}

fn shortage(cause: &str, numbers: &str) -> String {
    format!(
        "{cause}, and /services/web must keep {numbers} instances healthy (`min-healthy` of the hook app)"
    )
}

#[test]
fn a_dead_member_stops_turns_reboots_drains_and_other_hooks() {
    for minimum in [Majority, Count(2)] {
        let mut site = members("a b c", minimum);
        site.switch_off("c");
        let expected = shortage("c is silent", "2 of 3");

        assert_eq!(site.ask("a", 2), expected);
        assert!(site.blocker.is_stuck);
        let advice = "which leaves 1 of 3 instances of /services/web healthy, run etcdctl rollout override a";
        assert!(
            site.blocker.describe().contains(advice),
            "{:?}",
            site.blocker
        );
        assert_eq!(site.reboot("b"), expected);
        assert_eq!(
            site.set_drain("b", Cause::Operator, Some(""), site.revision()),
            expected
        );

        site.facts = HookFacts::default();
        assert_eq!(site.ask("b/tls", 2), expected);
        site.facts.affected = Some(Vec::new());
        site.update("b/motd", 2);
    }
}

#[test]
fn a_stopped_or_released_member_counts_under_a_new_leader_until_it_is_forgotten() {
    let mut site = members("a b c d e", Majority);
    site.report("d", Stopped);
    site.switch_off("e");
    site.release("e", site.revision());
    site.wait(60);
    site.coordinator = Coordinator::default();
    assert_eq!(
        site.ask("a", 2),
        shortage("the instance on d is down", "3 of 5")
    );

    site.apply(&Change::Forget("d".to_owned()));
    assert_eq!(site.ask("a", 2), shortage("e is silent", "3 of 4"));
    site.apply(&Change::Forget("e".to_owned()));
    assert_eq!(site.ask("a", 2), "ok");
}

#[test]
fn the_minimum_limits_concurrent_turns() {
    let mut site = members("a/wide b/wide c/wide d/wide e/wide", Majority);
    site.update("a/wide", 2);
    assert_eq!([site.ask("b/wide", 2), site.ask("c/wide", 2)], ["ok"; 2]);

    assert!(site.ask("d/wide", 2).contains("3 of 5"));
    assert!(!site.blocker.is_stuck);
    site.pass("b/wide", 2);
    assert_eq!(site.ask("d/wide", 2), "ok");
}

#[test]
fn failed_members_are_repaired_below_the_minimum() {
    let mut site = members("a b c", Majority);
    site.report("b", Down);
    site.report("c", Down);

    for host in ["b", "c"] {
        assert!(site.ask("a", 2).contains("2 of 3"));
        assert_eq!(site.ask(host, 2), "ok");
        site.report(host, Announced);
        site.pass(host, 2);
    }
    assert_eq!(site.ask("a", 2), "ok");
}

#[test]
fn a_death_during_the_withdrawal_makes_the_instance_irreplaceable() {
    let list_replaceable = |site: &Site| {
        let list = |_: &str| site.announced.values().cloned().collect();
        let status = Queue::new(site.table.state(), &list).queue_status("a", Some(&group("app")));
        status.terms.expect("terms").replaceable
    };

    let mut site = members("a b c", Majority);
    assert_eq!(site.ask("a", 2), "ok");
    site.report("a", Withdrawn);
    assert_eq!(list_replaceable(&site), ["services/web/a"]);
    site.report("c", Down);
    assert!(list_replaceable(&site).is_empty());
}

#[test]
fn an_impossible_minimum_is_named_and_can_be_overridden() {
    for (hosts, minimum, numbers) in [
        ("a b", Majority, "2 instances healthy, but has only 2"),
        ("a b c", Count(7), "7 instances healthy, but has only 3"),
        ("a", Count(2), "2 instances healthy, but has only 1"),
    ] {
        let mut site = members(hosts, minimum);
        assert!(site.ask("a", 2).contains(numbers), "{:?}", site.blocker);
        assert!(site.blocker.is_stuck);

        site.decide(Some(&FleetRequest::Override {
            host: "a".to_owned(),
            group: None,
        }));
        assert_eq!(site.ask("a", 2), "ok");
    }
}

#[test]
fn a_minimum_of_one_restarts_the_only_instance() {
    for minimum in [Majority, Count(1)] {
        assert_eq!(members("a", minimum).ask("a", 2), "ok");
    }
}

#[test]
fn a_dead_host_does_not_keep_a_setting_that_the_others_have_dropped() {
    let mut site = members("a b c", Majority);
    site.switch_off("c");
    site.facts.min_healthy = None;

    assert_eq!(site.ask("a", 2), shortage("c is silent", "2 of 3"));
    site.pass("b", 1);
    assert_eq!(site.ask("a", 2), "ok");
}

#[test]
fn a_hook_without_services_sets_no_minimum_for_the_service_of_one_host() {
    let mut site = members("a b c", Majority);
    site.facts.affected = None;
    site.announce("d", "backup");
    for host in ["a", "b", "c", "d"] {
        site.pass(host, 1);
    }

    assert!(site.ask("a", 2).contains("3 of 4"));
    assert_eq!(site.ask("d", 2), "ok");
}

#[test]
fn an_unauthenticated_hook_binds_only_its_own_rollout() {
    let mut site = members("a b c", Majority);
    site.trust = StepTrust::Unproven;
    site.facts.min_healthy = Some(Count(9));
    site.pass("x", 1);

    assert!(site.ask("a/other", 2).contains("keep 9"));
    site.trust = StepTrust::Proven;
    assert_eq!(site.reboot("b"), "ok");
}
