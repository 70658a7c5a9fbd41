//! Roles that move between hosts: a takeover and a promotion are no loss, and excuse no other loss.

use std::time::Duration;

use oxetcd_fleet::rollout::RolloutStep;
use oxetcd_fleet::rollout::presence::AnnouncerState::{self, Announced, Down};

use super::health::backends;
use super::site::*;
use crate::coordinator::ObservedService;

const B_HAS_LOST: &str = "b has lost /services/web/b since it applied the change";

/// Sets the states of a host's two announcers. The web service stands for the replicas.
fn report_both(site: &mut Site, host: &'static str, web: AnnouncerState, primary: AnnouncerState) {
    let mut services = Vec::new();
    for (slot, name, state) in [(host, "web", web), ("primary", "primary", primary)] {
        let key = format!("services/{name}/{host}");
        site.announced.retain(|_, announced| *announced != key);
        if state == Announced {
            site.announced.insert(slot, key.clone());
        }

        services.push(ObservedService {
            key,
            state,
            check_period: Some(Duration::from_secs(2)),
            ..ObservedService::default()
        });
    }

    site.reports.entry(host.to_owned()).or_default().services = services;
    site.wait(1);
}

/// Returns a site with the primary on a, in which b has applied a change, and the ID of that change.
fn update_replica(web_on_primary: AnnouncerState) -> (Site, u64) {
    let mut site = backends("b c d");
    site.pass("a", 1);
    report_both(&mut site, "a", web_on_primary, Announced);
    report_both(&mut site, "b", Announced, Down);
    site.wait(10);

    let change = site.write("port", 2);
    site.update("b", 2);
    (site, change)
}

#[test]
fn a_change_succeeds_despite_a_slow_promotion() {
    for seconds in [0, 20, 200] {
        let (mut site, change) = update_replica(Down);
        assert_eq!(site.ask("a", 2), "ok");
        report_both(&mut site, "a", Down, Down);
        report_both(&mut site, "b", Down, Down);
        site.wait(seconds);

        report_both(&mut site, "b", Down, Announced);
        report_both(&mut site, "a", Announced, Down);
        site.pass("a", 2);
        site.wait(40);
        site.update("c", 2);
        site.update("d", 2);

        site.wait(5);
        assert_eq!(site.outcome(change), "succeeded", "{seconds} s");
    }
}

#[test]
fn a_promotion_that_never_ends_pauses_the_rollout_and_then_halts_it() {
    let (mut site, _) = update_replica(Down);
    report_both(&mut site, "a", Down, Down);
    report_both(&mut site, "b", Down, Down);

    site.wait(320);
    assert_eq!(site.ask("c", 2), B_HAS_LOST);
    site.wait(15);
    assert!(site.is_halted());
}

#[test]
fn a_role_does_not_replace_a_service_that_its_former_holder_ran_too() {
    for seconds in [0, 12] {
        let (mut site, _) = update_replica(Announced);
        report_both(&mut site, "b", Down, Down);
        report_both(&mut site, "a", Announced, Down);
        site.wait(seconds);

        report_both(&mut site, "b", Down, Announced);
        assert_eq!(site.ask("c", 2), B_HAS_LOST);
        site.wait(30 - seconds);
        assert!(site.is_halted(), "{seconds} s");
    }
}

#[test]
fn a_role_that_becomes_vacant_long_after_a_loss_does_not_explain_it() {
    let (mut site, _) = update_replica(Down);
    report_both(&mut site, "b", Down, Down);
    site.wait(15);

    report_both(&mut site, "a", Down, Down);
    report_both(&mut site, "b", Down, Announced);
    site.wait(15);
    assert!(site.is_halted());
}

#[test]
fn a_loss_just_after_a_promotion_gets_its_own_time() {
    let (mut site, _) = update_replica(Down);
    report_both(&mut site, "b", Down, Down);
    site.wait(7);
    site.reports.get_mut("a").expect("a report").services[1].state = Down;
    report_both(&mut site, "b", Down, Announced);

    report_both(&mut site, "b", Down, Down);
    site.wait(29);
    assert!(!site.is_halted());
    site.wait(1);
    assert!(site.is_halted());
}

#[test]
fn a_key_from_before_a_crash_does_not_hide_a_takeover() {
    let mut site = Site::new("a b");
    site.report("a", Announced);
    assert_eq!(site.ask("a", 2), "ok");

    site.reports.get_mut("a").expect("a report").services[0].state = Down;
    site.wait(1);
    assert!(site.table.state().own("a").taken_over.is_empty());

    site.report("b", Announced);
    assert_eq!(site.table.state().own("a").taken_over, ["services/web/a"]);
}

#[test]
fn a_service_that_is_missing_after_a_turn_of_version_5_halts_the_rollout() {
    // With one other instance it may be a takeover, but it may also be the last of two backends.
    for announcing in ["b", "b c"] {
        let mut site = Site::before_migration();
        site.report("a", Announced);
        site.report("a", Down);
        for host in announcing.split(' ') {
            site.report(host, Announced);
        }

        // The host a is in its turn, and had announced its service before.
        site.load_migrated("one-turn");
        site.wait(1);
        assert!(site.table.state().own("a").taken_over.is_empty());

        site.pass("a", 2);
        site.wait(40);
        assert!(site.is_halted(), "{announcing}");
        assert_ne!(site.ask("b", 2), "ok", "{announcing}");
    }
}

#[test]
fn a_primary_that_is_released_in_its_turn_learns_of_a_later_takeover() {
    let mut site = Site::new("a b");
    site.report("a", Announced);
    assert_eq!(site.ask("a", 2), "ok");
    site.report("a", Down);
    site.release("a", site.revision());
    site.wait(1);

    site.report("b", Announced);
    assert_eq!(site.table.state().own("a").taken_over, ["services/web/a"]);
}

/// Returns a site in which the updated replica b was promoted and is a replica again, and the ID of its change.
fn promote_and_demote() -> (Site, u64) {
    let (mut site, change) = update_replica(Down);
    report_both(&mut site, "a", Down, Down);
    report_both(&mut site, "b", Down, Announced);
    site.wait(5);

    site.reports.get_mut("b").expect("a report").services[1].state = Down;
    report_both(&mut site, "a", Down, Announced);
    report_both(&mut site, "b", Announced, Down);
    site.wait(5);
    (site, change)
}

#[test]
fn a_replica_is_observed_again_after_its_demotion() {
    let (mut site, change) = promote_and_demote();
    site.update("a", 2);
    site.update("c", 2);
    assert_eq!(site.ask("d", 2), "ok");

    report_both(&mut site, "b", Down, Down);
    site.pass("d", 2);
    site.wait(35);
    assert_ne!(site.outcome(change), "succeeded");
    assert!(site.is_halted());
}

#[test]
fn a_second_promotion_is_no_loss_either() {
    let (mut site, change) = promote_and_demote();
    report_both(&mut site, "a", Down, Down);
    report_both(&mut site, "b", Down, Announced);
    for host in ["a", "c", "d"] {
        site.update(host, 2);
    }

    site.wait(35);
    assert_eq!(site.outcome(change), "succeeded");
}

#[test]
fn a_promotion_is_still_no_loss_after_a_turn_that_is_given_back() {
    let (mut site, change) = update_replica(Down);
    site.wait(2);
    report_both(&mut site, "a", Down, Down);
    report_both(&mut site, "b", Down, Announced);

    site.write("threads", 3);
    assert_eq!(site.ask("b", 3), "ok");
    let postponed = RolloutStep::Unable {
        view: 3.to_view(),
        reason: "postponed".to_owned(),
    };
    assert_eq!(site.send("b", postponed), "ok");

    for host in ["a", "c", "d"] {
        site.update(host, 2);
    }
    site.wait(10);
    assert_eq!(site.outcome(change), "succeeded");
}
