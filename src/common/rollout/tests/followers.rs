//! Followers that are stopped or silent, or that skip instances.

use std::time::Duration;

use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::presence::AnnouncerState::{Announced, Down, Withdrawn};
use oxetcd_fleet::rollout::state::FollowerRecord;

use super::health::backends;
use super::site::*;
use crate::coordinator::{Coordinator, ObservedFollower, ObservedHost};

const AWAITED: &str = "absent-follower";
const LAST_LISTED: &str = "last-listed-instance";

/// The ways in which a follower goes away.
const DEPARTURES: [fn(&mut Site); 3] = [stop_hook, |site| site.switch_off("lb"), restart_members];

/// The requests that take down the instance of a host.
const REQUESTS: [fn(&mut Site, &str) -> String; 3] = [
    |site, host| site.ask(host, 2),
    Site::reboot,
    |site, host| site.set_drain(host, Cause::Operator, Some(""), site.revision()),
];

fn report(site: &mut Site, follower: Option<ObservedFollower>) {
    let mut host = ObservedHost::default();
    host.followers
        .extend(follower.map(|follower| ("nginx".to_owned(), follower)));
    site.reports.insert("lb".to_owned(), host);
    site.wait(1);
}

fn confirm(site: &mut Site, hosts: &str) {
    confirm_and_skip(site, hosts, "");
}

fn confirm_and_skip(site: &mut Site, listed: &str, skipped: &str) {
    let to_key = |host: &str| format!("services/web/{host}");
    let record = FollowerRecord {
        scope: KeyScope {
            api: Api::V2,
            keys: vec!["/services/web".to_owned()],
            recursive: true,
        },
        listed: listed.split_whitespace().map(to_key).collect(),
        skipped: skipped.split_whitespace().map(to_key).collect(),
        ..FollowerRecord::default()
    };
    report(site, Some(ObservedFollower::Running(record)));
}

fn stop_hook(site: &mut Site) {
    report(site, Some(ObservedFollower::Away));
}

/// Restarts all members while the follower's host is dead, and lets the wait for its report pass.
fn restart_members(site: &mut Site) {
    site.reports.remove("lb");
    site.coordinator = Coordinator::default();
    site.wait(11);
}

/// Returns the healthy hosts a and b, with an overdue follower that went away while a was withdrawn.
fn strand_on_b(depart: fn(&mut Site)) -> Site {
    let mut site = backends("a b");
    confirm(&mut site, "a b");
    site.announced.remove("a");
    confirm(&mut site, "b");
    depart(&mut site);
    site.report("a", Announced);
    site.wait(60);
    site
}

#[test]
fn an_absent_follower_delays_every_withdrawal_for_a_minute() {
    for depart in DEPARTURES {
        for request in REQUESTS {
            let mut site = backends("a b");
            confirm(&mut site, "a b");
            depart(&mut site);

            site.wait(59);
            assert!(request(&mut site, "a").contains("the hook nginx on lb"));
            assert_eq!(
                (&*site.blocker.kind, site.blocker.is_stuck),
                (AWAITED, false)
            );

            site.wait(1);
            assert_eq!(request(&mut site, "a"), "ok");
            assert_eq!(site.overview().rollouts[0].absent_followers[0].host, "lb");
        }
    }
}

#[test]
fn the_last_listed_instance_stays_up_under_every_leader() {
    for depart in DEPARTURES {
        for request in REQUESTS {
            let mut site = strand_on_b(depart);
            for _ in 0..2 {
                assert!(request(&mut site, "b").contains("the hook nginx on lb"));
                assert_eq!(
                    (&*site.blocker.kind, site.blocker.is_stuck),
                    (LAST_LISTED, true)
                );
                restart_members(&mut site);
            }
            assert_eq!(request(&mut site, "a"), "ok");
        }
    }
}

#[test]
fn the_wait_ends_with_a_return_a_removal_or_a_command() {
    let endings: [fn(&mut Site); 6] = [
        |site| confirm(site, "a b"),
        |site| report(site, None),
        |site| site.drain("lb", Cause::Operator, true),
        |site| drop(site.apply(&Change::Forget("lb".to_owned()))),
        |site| {
            site.apply(&Change::ReleaseHost {
                host: "lb".to_owned(),
                seen: site.revision(),
            });
        },
        |site| {
            site.decide(Some(&FleetRequest::Override {
                host: "b".to_owned(),
                group: None,
            }));
        },
    ];

    for depart in DEPARTURES {
        for end in endings {
            let mut site = strand_on_b(depart);
            assert_ne!(site.ask("b", 2), "ok");
            end(&mut site);
            site.wait(2);
            assert_eq!(site.ask("b", 2), "ok");
        }
    }
}

#[test]
fn an_absent_follower_delays_no_repair() {
    let mut site = strand_on_b(stop_hook);
    site.report("b", Down);
    assert_eq!(site.ask("b", 2), "ok");
}

#[test]
fn a_new_leader_grants_nothing_before_the_follower_has_reported() {
    let mut site = backends("a b");
    confirm(&mut site, "a b");
    site.reports.remove("lb");
    site.coordinator = Coordinator::default();

    site.ask("a", 2);
    assert_eq!(site.blocker.kind, "new-leader");
    confirm(&mut site, "");
    assert_eq!(site.ask("a", 2), "ok");
}

#[test]
fn an_instance_stays_listed_only_if_the_follower_cannot_have_seen_its_withdrawal() {
    for (age, is_new_leader, stays_listed) in
        [(1, false, false), (5, true, false), (5, false, true)]
    {
        let mut site = backends("a b");
        confirm(&mut site, "a b");
        confirm(&mut site, "");
        assert_eq!(site.ask("a", 2), "ok");

        site.reports.get_mut("lb").expect("a report").age = Duration::from_secs(age);
        if is_new_leader {
            site.coordinator = Coordinator::default();
        }
        site.report("a", Withdrawn);
        site.switch_off("lb");
        site.wait(60);

        site.report("a", Announced);
        site.pass("a", 2);
        assert_eq!(
            site.ask("b", 2) == "ok",
            stays_listed,
            "{age} {is_new_leader}"
        );
    }
}

#[test]
fn a_listed_peer_in_its_turn_is_awaited_without_an_operator() {
    let mut site = backends("a b c");
    confirm(&mut site, "a b");
    stop_hook(&mut site);
    site.wait(60);
    assert_eq!(site.ask("a", 2), "ok");

    assert_ne!(
        site.set_drain("b", Cause::Operator, Some(""), site.revision()),
        "ok"
    );
    assert_eq!(
        (&*site.blocker.kind, site.blocker.is_stuck),
        (LAST_LISTED, false)
    );

    site.pass("a", 2);
    site.drain("b", Cause::Operator, true);
    assert!(site.blocker.reason.contains("the hook nginx on lb"));
}

#[test]
fn a_skipped_instance_is_no_substitute() {
    for request in REQUESTS {
        for is_repaired in [false, true] {
            let mut site = backends("a b");
            confirm(&mut site, "a b");
            confirm_and_skip(&mut site, "b", "a");

            assert!(request(&mut site, "b").contains("the hook nginx on lb skips"));
            assert_eq!(
                (&*site.blocker.kind, site.blocker.is_stuck),
                (LAST_LISTED, true)
            );

            if is_repaired {
                confirm(&mut site, "a b");
                assert_eq!(request(&mut site, "b"), "ok");
            } else {
                assert_eq!(request(&mut site, "a"), "ok");
            }
        }
    }
}
