//! The turn of a host that is gone.

use std::time::Duration;

use oxetcd_fleet::rollout::history::KeyChange;
use oxetcd_fleet::rollout::presence::AnnouncerState;

use super::health::backends;
use super::site::*;
use crate::coordinator::{ObservedHost, ObservedService};

const LIMIT: u64 = 40;

/// The ways in which the coordinator learns that a host is gone.
const DEPARTURES: [fn(&mut Site, &str); 3] = [power_off, stay_silent, forget];

/// Returns a site whose hosts report, and allow three turns. Those whose names begin with `m` are voters.
fn reporting(hosts: &str) -> Site {
    let mut site = Site::new("");
    site.facts.limit_seconds = Some(LIMIT);
    for host in hosts.split_whitespace() {
        site.reports.insert(host.into(), ObservedHost::default());
        site.voters
            .extend(host.starts_with('m').then(|| host.into()));
        site.pass(&format!("{host}/wide"), 1);
    }
    site.wait(1);
    site
}

fn power_off(site: &mut Site, host: &str) {
    site.reports
        .get_mut(host)
        .expect("a report")
        .has_powered_off = true;
    site.wait(1);
}

fn stay_silent(site: &mut Site, host: &str) {
    site.switch_off(host);
    site.wait(LIMIT);
}

fn forget(site: &mut Site, host: &str) {
    site.reports.remove(host);
    site.apply(&Change::Forget(host.to_owned()));
}

/// Writes `key`, which brings the keys to the version `index`.
fn write(site: &mut Site, key: &str, index: u64) {
    let change = KeyChange {
        since: index - 1,
        is_write: true,
        undo_on_failure: true,
        ..KeyChange::default()
    };
    site.history.append(change, &format!("/app/{key}"), index);
    site.wait(1);
}

/// Asks for a turn, and returns the kind of the blocker, which is empty if the turn is granted.
fn find_blocker(site: &mut Site, hook: &str, keys: u64) -> String {
    site.ask(hook, keys);
    site.blocker.kind.clone()
}

#[test]
fn a_silent_host_keeps_its_turn_until_the_limit_and_that_wait_is_not_stuck() {
    let mut site = reporting("a b");
    assert_eq!(site.ask("a/wide", 2), "ok");
    site.switch_off("a");
    site.wait(LIMIT - 1);
    assert_eq!(find_blocker(&mut site, "b/wide", 2), "canary");
    assert!(!site.blocker.is_stuck);

    // A report begins the limit again.
    site.reports.get_mut("a").expect("a report").age = Duration::ZERO;
    site.wait(1);
    site.switch_off("a");
    site.wait(LIMIT - 1);
    assert!(!site.is_halted());
    site.wait(1);
    assert!(site.is_halted());
}

#[test]
fn a_power_off_does_not_end_a_turn_of_the_next_boot() {
    let mut site = reporting("a b");
    power_off(&mut site, "a");
    site.wait(30);
    site.reports.get_mut("a").expect("a report").age = Duration::from_secs(30);

    assert_eq!(site.ask("a/wide", 2), "ok");
    site.wait(1);
    assert!(site.table.state().has_turn("a") && !site.is_halted());
}

#[test]
fn the_loss_of_the_canary_fails_the_change_and_undoes_it() {
    for leave in DEPARTURES {
        let mut site = reporting("a b");
        write(&mut site, "port", 2);
        assert_eq!(site.ask("a/wide", 2), "ok");
        leave(&mut site, "a");

        assert_eq!(find_blocker(&mut site, "b/wide", 2), "halted");
        assert_eq!(site.undone, [1]);
    }
}

#[test]
fn a_change_that_has_passed_survives_one_loss_but_not_two() {
    for leave in DEPARTURES {
        let mut site = reporting("a b c d");
        site.update("a/wide", 2);
        assert_eq!(site.ask("b/wide", 2), "ok");
        leave(&mut site, "b");
        assert!(!site.is_halted());

        assert_eq!(site.ask("c/wide", 2), "ok");
        leave(&mut site, "c");
        assert_eq!(find_blocker(&mut site, "d/wide", 2), "halted");
    }
}

#[test]
fn only_a_correction_ends_the_halt_of_a_host_that_is_gone() {
    for leave in DEPARTURES {
        for has_failed in [false, true] {
            let mut site = reporting("a b");
            write(&mut site, "port", 2);
            assert_eq!(site.ask("a/wide", 2), "ok");
            if has_failed {
                site.report_failure("a/wide", 2, Phase::RolledBack);
            }
            leave(&mut site, "a");

            write(&mut site, "other", 3);
            site.apply(&Change::Probe(group("wide")));
            assert_eq!(find_blocker(&mut site, "b/wide", 3), "halted");

            write(&mut site, "port", 4);
            assert_eq!(find_blocker(&mut site, "b/wide", 3), "halted");
            assert_eq!(site.ask("b/wide", 4), "ok");
        }
    }
}

#[test]
fn the_halt_of_a_new_hook_outlasts_its_forgotten_canary() {
    let mut site = Site::new("");
    site.facts.has_never_passed = true;
    site.fail("a", 1, Phase::RolledBack);
    assert_eq!(site.ask("b", 1), HALTED);

    forget(&mut site, "a");
    assert_eq!(site.ask("b", 1), HALTED);
}

#[test]
fn a_halt_outlasts_the_last_host_until_its_correction() {
    let mut site = reporting("a");
    write(&mut site, "port", 2);
    assert_eq!(site.ask("a/wide", 2), "ok");
    forget(&mut site, "a");
    assert!(site.is_halted());

    write(&mut site, "port", 3);
    assert!(site.overview().rollouts.is_empty());
}

#[test]
fn a_host_that_returns_needs_a_new_turn() {
    let mut site = reporting("a b c");
    site.update("a/app", 2);
    assert_eq!(site.ask("b/app", 2), "ok");
    let seen = site.revision();
    stay_silent(&mut site, "b");
    assert_eq!(site.ask("c/app", 2), "ok");

    site.reports.insert("b".into(), ObservedHost::default());
    let resume = ask(view(2, "2"), Condition::Unfinished);
    let late = site.to_change("b/app", seen, resume.clone());
    assert_eq!(site.apply(&late), "outdated");
    assert_ne!(site.send("b/app", resume.clone()), "ok");
    site.pass("c/app", 2);
    assert_eq!(site.send("b/app", resume), "ok");
}

#[test]
fn after_a_loss_only_workers_go_on_until_all_voters_are_live() {
    for leave in DEPARTURES {
        let mut site = reporting("m1 m2 m3 w1 w2");
        site.update("w1/wide", 2);
        assert_eq!(site.ask("m1/wide", 2), "ok");
        leave(&mut site, "m1");

        for hook in ["m2/wide", "m2/other"] {
            assert_eq!(find_blocker(&mut site, hook, 2), "missing-voter");
            assert!(site.blocker.is_stuck);
        }
        site.update("w2/wide", 2);

        site.voters[0] = "m4".into();
        site.reports.insert("m4".into(), ObservedHost::default());
        assert_eq!(site.ask("m2/wide", 2), "ok");
    }
}

#[test]
fn neither_a_release_nor_the_removal_of_the_lost_voter_lets_the_last_two_go_on() {
    for is_removed in [false, true] {
        let mut site = reporting("m1 m2 m3 w1");
        site.update("w1/wide", 2);
        assert_eq!(site.ask("m1/wide", 2), "ok");
        site.switch_off("m1");
        site.wait(1);

        if is_removed {
            site.voters.remove(0);
            site.wait(1);
            forget(&mut site, "m1");
        } else {
            let (host, seen) = ("m1".to_owned(), site.revision());
            site.apply(&Change::ReleaseHost { host, seen });
        }
        site.wait(1);
        assert_eq!(find_blocker(&mut site, "m2/wide", 2), "missing-voter");

        site.voters = Vec::from(["m2", "m3", "m4"].map(String::from));
        site.reports.insert("m4".into(), ObservedHost::default());
        assert_eq!(site.ask("m2/wide", 2), "ok");
    }
}

#[test]
fn the_first_voter_goes_without_another_even_after_a_worker_has_passed() {
    let mut site = reporting("m1 m2 m3 w1 w2");
    site.update("w1/wide", 2);
    assert_eq!(site.ask("m1/wide", 2), "ok");
    assert_eq!(find_blocker(&mut site, "m2/wide", 2), "busy");
    assert_eq!(site.ask("w2/wide", 2), "ok");

    site.pass("m1/wide", 2);
    assert_eq!([site.ask("m2/wide", 2), site.ask("m3/wide", 2)], ["ok"; 2]);
}

#[test]
fn while_a_voter_is_down_a_worker_tries_a_change_first() {
    for hosts in ["m1 m2 m3 w1", "m1 m2 m3"] {
        let mut site = reporting(hosts);
        site.switch_off("m3");
        site.wait(1);

        if hosts.ends_with("w1") {
            assert_ne!(site.ask("m1/wide", 2), "ok");
            site.update("w1/wide", 2);
        }
        assert_eq!(site.ask("m1/wide", 2), "ok");
    }
}

#[test]
fn a_worker_goes_first_even_if_the_silent_voter_has_no_hook() {
    let mut site = reporting("m1 m2 w1");
    site.voters.extend([String::from("m3")]);
    site.wait(1);

    assert_ne!(site.ask("m1/wide", 2), "ok");
    site.update("w1/wide", 2);
    assert_eq!(site.ask("m1/wide", 2), "ok");
}

#[test]
fn a_voter_does_not_pass_a_waiting_worker_while_another_voter_is_down() {
    let mut site = reporting("m1 m2 m3 w1");
    site.pass("w1/other", 1);
    site.switch_off("m3");
    site.wait(1);
    assert_eq!(site.ask("w1/other", 2), "ok");
    assert_ne!(site.ask("w1/wide", 2), "ok");

    site.is_overdue = true;
    assert_eq!(
        site.ask("m1/wide", 2),
        "the worker w1 tries this change first, because the voter m3 is down"
    );

    site.switch_off("w1");
    site.wait(1);
    assert_eq!(site.ask("m1/wide", 2), "ok");
}

#[test]
fn a_worker_that_has_lost_a_turn_tries_the_correction_before_a_voter() {
    let mut site = reporting("m1 m2 m3 w1");
    write(&mut site, "port", 2);
    assert_eq!(site.ask("w1/wide", 2), "ok");
    stay_silent(&mut site, "w1");
    site.reports.insert("w1".into(), ObservedHost::default());
    site.wait(1);
    site.report_failure("w1/wide", 2, Phase::RolledBack);
    site.switch_off("m3");

    write(&mut site, "port", 3);
    assert_eq!(site.ask("m1/wide", 3), "w1 goes first");
    assert_eq!(site.ask("w1/wide", 3), "ok");
}

#[test]
fn a_voter_waits_with_an_edited_hook_file_behind_a_worker_that_has_asked() {
    let mut site = Site::new("");
    site.voters = Vec::from(["m1", "m2", "m3"].map(String::from));
    for host in ["m1", "w1", "w2"] {
        site.reports.insert(host.into(), ObservedHost::default());
        site.file("old").pass(host, 1);
    }
    site.pass("w2/other", 1);
    site.pass("w1/other", 1);
    site.wait(1);
    assert_eq!(site.ask("w1/other", 2), "ok");

    site.file("new");
    assert_ne!(site.ask("w1", 1), "ok");
    assert_ne!(site.ask("m1", 1), "ok");
    site.file("old").pass("w1/other", 2);

    site.file("new").is_overdue = true;
    assert_eq!(find_blocker(&mut site, "m1", 1), "worker-first");
    assert_eq!(site.ask("w1", 1), "ok");
}

#[test]
fn a_voter_gives_a_worker_time_to_load_a_new_hook() {
    for does_join in [true, false] {
        let mut site = Site::new("");
        site.voters = Vec::from(["m1", "m2", "m3"].map(String::from));
        for host in ["m1", "m2", "w1"] {
            site.reports.insert(host.into(), ObservedHost::default());
        }
        site.facts.has_never_passed = true;
        assert_eq!(site.ask("m1", 1), "w1 goes first");

        site.is_overdue = true;
        if does_join {
            assert_eq!(site.ask("w1", 1), "ok");
        }
        assert_eq!(site.ask("m1", 1) == "ok", !does_join);
    }
}

/// Returns a site whose voter m3 is down, and whose other hosts have passed with the hook file `old`.
fn with_old_file() -> Site {
    let mut site = Site::new("");
    site.voters = Vec::from(["m1", "m2", "m3"].map(String::from));
    for host in ["m1", "m2", "w1", "w2"] {
        site.reports.insert(host.into(), ObservedHost::default());
        site.file("old").pass(host, 1);
    }
    site.wait(1);
    site
}

#[test]
fn a_voter_gives_a_worker_time_to_receive_an_edit() {
    let mut site = with_old_file();
    assert_eq!(site.file("new").ask("m1", 1), "w1 goes first");
    site.update("w1", 1);
    assert_eq!(site.ask("m1", 1), "ok");
}

#[test]
fn a_voter_does_not_wait_with_an_edit_that_has_passed_earlier() {
    let mut site = with_old_file();
    site.file("new").update("w1", 1);
    site.wait(100);
    assert_eq!(site.ask("m1", 1), "ok");
}

#[test]
fn a_worker_that_was_skipped_for_one_change_goes_first_with_the_next() {
    let mut site = with_old_file();
    site.switch_off("w2");
    assert_eq!(site.file("new").ask("m1", 1), "w1 goes first");
    site.is_overdue = true;
    site.update("m1", 1);
    site.is_overdue = false;
    site.wait(100);

    assert_eq!(site.ask("m1", 2), "w1 goes first");
}

#[test]
fn the_request_of_a_worker_without_reports_does_not_block_a_voter_for_ever() {
    let mut site = reporting("m1 m2 m3");
    site.pass("w1/wide", 1);
    site.pass("w1/other", 1);
    site.switch_off("m3");
    assert_eq!(site.ask("w1/other", 2), "ok");
    assert_ne!(site.ask("w1/wide", 2), "ok");
    site.pass("w1/other", 2);

    assert_eq!(site.ask("m1/wide", 2), "w1 goes first");
    site.is_overdue = true;
    assert_eq!(site.ask("m1/wide", 2), "ok");
}

#[test]
fn a_voter_skips_the_workers_without_reports_one_at_a_time() {
    for second_worker_lives in [true, false] {
        let mut site = reporting("m1 m2 m3");
        for hook in ["w1/wide", "w2/wide", "w1/widest", "w2/widest"] {
            site.pass(hook, 1);
        }
        site.switch_off("m3");

        // Each worker asks during the turn of its other hook, so that its request is queued.
        for worker in ["w1", "w2"] {
            assert_eq!(site.ask(&format!("{worker}/widest"), 2), "ok");
            assert_ne!(site.ask(&format!("{worker}/wide"), 2), "ok");
            site.pass(&format!("{worker}/widest"), 2);
        }

        assert_eq!(site.ask("m1/wide", 2), "w1 goes first");
        site.is_overdue = true;
        assert_eq!(site.ask("m1/wide", 2), "w2 goes first");

        site.is_overdue = !second_worker_lives;
        let next = if second_worker_lives {
            "w2/wide"
        } else {
            "m1/wide"
        };
        assert_eq!(site.ask(next, 2), "ok");
    }
}

#[test]
fn a_worker_goes_first_if_the_voter_was_lost_while_no_rollout_existed() {
    let mut site = reporting("m1 m2 m3 w1");
    for host in ["m1", "m2", "m3", "w1"] {
        assert_eq!(site.send(&format!("{host}/wide"), RolloutStep::Leave), "ok");
    }
    site.switch_off("m3");

    site.facts.has_never_passed = true;
    assert_eq!(site.ask("m1", 1), "w1 goes first");
}

/// Returns a site whose `hosts` serve the web service. The voter m3 has no hook and is down, and so is
/// the web service of the voter m1. If `is_degraded`, m1 has a second service, which works.
fn with_broken_voter(hosts: &'static str, is_degraded: bool) -> Site {
    let mut site = backends(hosts);
    site.voters = Vec::from(["m1", "m2", "m3"].map(String::from));
    site.reports.entry("m2".into()).or_default();
    site.report("m1", AnnouncerState::Down);

    if is_degraded {
        let report = site.reports.get_mut("m1").expect("a report");
        report.services.push(ObservedService {
            key: "services/mail/m1".into(),
            ..ObservedService::default()
        });
    }
    site.wait(10);
    site
}

#[test]
fn a_voter_without_its_service_lets_a_free_worker_go_first() {
    for is_degraded in [false, true] {
        let mut site = with_broken_voter("m1 w1 w2", is_degraded);
        assert_ne!(site.ask("m1", 2), "ok");
        assert_eq!(site.ask("w1", 2), "ok");

        site.is_overdue = true;
        assert_ne!(site.ask("m1", 2), "ok");
        site.is_overdue = false;
        site.pass("w1", 2);
        assert_eq!(site.ask("m1", 2), "ok");
    }
}

#[test]
fn a_voter_goes_first_if_the_only_worker_waits_for_its_repair() {
    for is_degraded in [false, true] {
        let mut site = with_broken_voter("m1 w1", is_degraded);
        assert_ne!(site.ask("m1", 2), "ok");
        assert_eq!(find_blocker(&mut site, "w1", 2), "last-instance");
        assert_eq!(site.ask("m1", 2), "ok");
    }
}

#[test]
fn a_voter_without_its_service_does_not_run_beside_the_first_worker() {
    let mut site = with_broken_voter("m1 w1 w2", false);
    for host in ["m1", "w1", "w2"] {
        site.pass(&format!("{host}/wide"), 1);
    }
    assert_ne!(site.ask("m1/wide", 2), "ok");
    assert_eq!(site.ask("w1/wide", 2), "ok");

    site.is_overdue = true;
    assert_eq!(find_blocker(&mut site, "m1/wide", 2), "worker-first");

    // The change may be the reason why the worker has fallen silent.
    site.switch_off("w2");
    site.switch_off("w1");
    assert_eq!(find_blocker(&mut site, "m1/wide", 2), "worker-first");
}

#[test]
fn a_voter_goes_first_whichever_missing_instance_the_worker_names() {
    for other in ["a", "z"] {
        let mut site = with_broken_voter("m1 w1", false);
        site.report(other, AnnouncerState::Announced);
        site.wait(10);
        site.report(other, AnnouncerState::Down);

        assert_ne!(site.ask("m1", 2), "ok");
        assert_eq!(find_blocker(&mut site, "w1", 2), "last-instance");
        assert_eq!(site.ask("m1", 2), "ok", "beside {other}");
    }
}

#[test]
fn a_healthy_voter_waits_with_a_worker_that_it_cannot_free() {
    let mut site = with_broken_voter("m1 w1", false);
    site.pass("m2", 1);
    assert_ne!(site.ask("m1", 2), "ok");
    assert_eq!(find_blocker(&mut site, "w1", 2), "last-instance");

    site.is_overdue = true;
    assert_eq!(find_blocker(&mut site, "m2", 2), "worker-first");
}

#[test]
fn the_assumed_turn_of_a_dead_host_ends_after_a_restore_and_halts_nothing() {
    let mut site = reporting("a b");
    site.reports.remove("a");
    site.recover(100, 100);
    site.pass("b/wide", (100, "1"));
    assert_ne!(site.ask("b/wide", 101), "ok");

    site.wait(LIMIT + 1);
    assert_eq!(site.ask("b/wide", 101), "ok");
}

#[test]
fn a_host_that_has_reported_is_silent_after_all_members_have_lost_their_reports() {
    let mut site = reporting("a b");
    assert_eq!(site.ask("a/wide", 2), "ok");
    site.reports.remove("a");
    site.wait(LIMIT + 1);
    assert!(site.is_halted());
}
