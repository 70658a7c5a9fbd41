//! The order of a service whose announcers have the check `primary`.

use std::time::Duration;

use oxetcd_fleet::report::PrimaryFacts;
use oxetcd_fleet::rollout::presence::AnnouncerState::{Announced, Down, Withdrawn};

use super::health::backends;
use super::site::*;
use crate::coordinator::ReportedHook;

const UNKNOWN: &str = "the next checks show which host is the primary";

const A_IS_PRIMARY: &str = "a has the primary of /services/web; switch over first";

/// The seconds after which each host has reported a new result.
const PROOF_TIME: u64 = 3;

fn behind(host: &str) -> String {
    format!("the primary goes last, and {host} has not finished its turn")
}

/// Returns three healthy hosts, of which `a` has the primary.
fn start() -> Site {
    let mut site = backends("a b c");
    switch_to(&mut site, "a");
    site
}

/// Makes the reports name `primary`.
fn switch_to(site: &mut Site, primary: &str) {
    for (host, report) in &mut site.reports {
        report.services[0].primary = Some(PrimaryFacts {
            is_primary: host == primary,
            period_ms: 2000,
        });
    }
    site.wait(1);
}

/// Lets these hooks ask for a turn in this order, and waits for the next checks.
fn enqueue(site: &mut Site, hooks: &str, keys: impl Keys) {
    for hook in hooks.split(' ') {
        assert_ne!(site.ask(hook, keys), "ok");
    }
    site.wait(PROOF_TIME);
}

fn update(site: &mut Site, hook: &str, keys: impl Keys) {
    site.update(hook, keys);
    site.wait(PROOF_TIME);
}

#[test]
fn the_primary_goes_last_although_it_asks_first() {
    let mut site = start();
    enqueue(&mut site, "a", 2);
    assert_eq!(site.ask("a", 2), behind("b"));
    assert!(!site.blocker.is_stuck);

    enqueue(&mut site, "b c", 2);
    update(&mut site, "b", 2);
    assert_eq!(site.ask("a", 2), behind("c"));

    // The last host needs no further check.
    site.update("c", 2);
    assert_eq!(site.ask("a", 2), "ok");
}

#[test]
fn a_switchover_in_the_previous_turn_counts_although_its_report_is_late() {
    let mut site = start();
    enqueue(&mut site, "a b c", 2);
    site.update("b", 2);
    assert_eq!(site.ask("c", 2), UNKNOWN);

    switch_to(&mut site, "c");
    site.wait(PROOF_TIME);
    assert_eq!(site.ask("c", 2), behind("a"));
    site.update("a", 2);
    site.update("c", 2);
}

#[test]
fn the_primary_goes_alone_whatever_at_once_allows() {
    let mut site = start();
    for hook in ["a/wide", "b/wide", "c/wide"] {
        site.pass(hook, 1);
    }
    enqueue(&mut site, "a/wide b/wide c/wide", 2);
    update(&mut site, "b/wide", 2);
    assert_eq!(site.ask("c/wide", 2), "ok");
    assert_eq!(site.ask("a/wide", 2), behind("c"));

    site.pass("c/wide", 2);
    assert_eq!(site.ask("a/wide", 2), "ok");
    switch_to(&mut site, "c");
    enqueue(&mut site, "b/wide", (3, "2"));
    assert_eq!(
        site.ask("b/wide", (3, "2")),
        "a has the turn of the primary, which goes alone"
    );
}

#[test]
fn the_primary_does_not_wait_for_a_host_that_needs_an_operator() {
    let faults: [fn(&mut Site); 3] = [
        |site| site.switch_off("c"),
        |site| site.drain("c", Cause::Operator, true),
        |site| site.release("c", site.revision()),
    ];
    for cause_fault in faults {
        let mut site = start();
        enqueue(&mut site, "a b c", 2);
        update(&mut site, "b", 2);

        cause_fault(&mut site);
        site.wait(1);
        assert_eq!(site.ask("a", 2), "ok");
    }
}

#[test]
fn a_host_that_never_asks_is_skipped_alone() {
    let mut site = start();
    enqueue(&mut site, "a", 2);

    site.is_overdue = true;
    assert_eq!(site.ask("a", 2), behind("c"));
    assert_eq!(site.ask("a", 2), "ok");
}

#[test]
fn a_running_hook_that_an_open_change_awaits_is_not_skipped() {
    let mut site = start();
    for host in ["b", "c"] {
        let mut hook = ReportedHook::default();
        hook.progress.has_rollout = true;
        let report = site.hook_reports.hosts.entry(host.to_owned()).or_default();
        report.hooks.insert(group("app"), hook);
    }
    site.write("port", 2);
    enqueue(&mut site, "a", 2);

    site.is_overdue = true;
    for _ in 0..3 {
        assert_eq!(site.ask("a", 2), behind("b"));
    }
}

#[test]
fn a_postponed_replica_keeps_the_primary_waiting_even_after_the_canary() {
    let mut site = start();
    enqueue(&mut site, "a b c", 2);
    update(&mut site, "b", 2);
    assert_eq!(site.ask("c", 2), "ok");
    site.return_turn("c", 2, "the balancer is failing");
    site.wait(60);

    site.is_overdue = true;
    assert_eq!(
        site.ask("a", 2),
        "the primary goes last, and c has postponed its turn"
    );
}

#[test]
fn a_replica_with_a_full_disk_keeps_the_primary_from_being_the_canary() {
    let mut site = start();
    enqueue(&mut site, "a b c", 2);
    site.facts.has_own_fault = true;
    for host in ["b", "c"] {
        assert_eq!(site.ask(host, 2), "ok");
        site.return_turn(host, 2, "no space left on device");
    }
    assert!(site.ask("a", 2).contains("b cannot begin its turn"));
    assert!(site.blocker.is_stuck);

    update(&mut site, "b", 2);
    assert_eq!(site.ask("a", 2), "ok");
}

#[test]
fn a_drain_of_the_primary_needs_a_switchover() {
    let mut site = start();
    assert_eq!(site.ask_drain("a"), A_IS_PRIMARY);
    assert!(site.blocker.is_stuck);

    switch_to(&mut site, "b");
    assert_eq!(site.ask_drain("a"), "ok");
}

#[test]
fn a_primary_without_replicas_is_drained_without_force() {
    let mut site = backends("a");
    switch_to(&mut site, "a");
    assert_eq!(site.ask_drain("a"), "ok");
}

#[test]
fn a_silent_host_may_have_the_primary_while_it_is_announced_and_no_other_host_has_it() {
    let silence = |site: &mut Site| {
        site.reports.get_mut("a").expect("a report").age = Duration::from_secs(10);
        site.wait(1);
    };

    let mut site = start();
    switch_to(&mut site, "nobody");
    silence(&mut site);
    assert_eq!(site.ask_drain("a"), A_IS_PRIMARY);
    switch_to(&mut site, "b");
    assert_eq!(site.ask_drain("a"), "ok");

    let mut site = start();
    site.switch_off("a");
    assert_eq!(site.ask_drain("a"), "ok");
}

#[test]
fn a_primary_that_is_down_or_overridden_does_not_wait() {
    let mut site = start();
    site.report("a", Down);
    switch_to(&mut site, "a");
    assert_eq!(site.ask("a", 2), "ok");

    let mut site = start();
    enqueue(&mut site, "a b", 2);
    site.decide(Some(&FleetRequest::Override {
        host: "a".to_owned(),
        group: None,
    }));
    assert_eq!(
        site.blocker.consequence.as_deref(),
        Some("restarts the primary before b")
    );
    assert_eq!(site.ask("a", 2), "ok");
}

#[test]
fn a_host_that_has_rolled_back_loses_its_precedence_as_the_primary() {
    let mut site = start();
    enqueue(&mut site, "b", 2);
    site.fail("b", 2, Phase::RolledBack);
    switch_to(&mut site, "b");

    enqueue(&mut site, "a c", 3);
    update(&mut site, "a", 3);
    enqueue(&mut site, "b", 3);
    assert_eq!(site.ask("b", 3), behind("c"));
}

#[test]
fn a_primary_that_returns_from_a_drain_blocks_no_replica() {
    let mut site = start();
    site.force_drain("a");
    site.report("a", Withdrawn);
    switch_to(&mut site, "a");
    site.drain("a", Cause::Operator, false);
    site.report("a", Announced);
    switch_to(&mut site, "a");

    enqueue(&mut site, "a b c", 2);
    assert_ne!(site.ask("a", 2), "ok");
    assert_eq!(site.ask("b", 2), "ok");
    assert_eq!(site.ask("a", 2), behind("b"));
}

#[test]
fn one_failed_check_does_not_release_the_primary() {
    let mut site = start();
    enqueue(&mut site, "a b c", 2);

    switch_to(&mut site, "nobody");
    assert_eq!(site.ask("a", 2), UNKNOWN);
}

#[test]
fn the_primary_waits_for_a_host_that_is_set_aside_and_may_retry() {
    let mut site = start();
    site.report("c", Down);
    site.fail("c", 2, Phase::RolledBack);
    site.report("c", Announced);
    switch_to(&mut site, "a");
    enqueue(&mut site, "a b", 2);
    assert_eq!(site.ask("b", 2), "ok");
    assert_ne!(site.ask("c", 2), "ok");
    site.pass("b", 2);
    site.wait(PROOF_TIME);

    site.resume(site.revision());
    assert_eq!(site.ask("a", 2), behind("c"));
    assert_eq!(site.ask("c", 2), "ok");
}

#[test]
fn a_reboot_ignores_the_primary() {
    let mut site = start();
    assert_ne!(site.ask("b", 2), "ok");
    site.pass("b", 1);
    assert_eq!(site.reboot("a"), "ok");
}
