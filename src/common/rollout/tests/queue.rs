//! The queue that turns, reboots and drains share.

use oxetcd_fleet::rollout::instances::ServicePattern;

use super::health::backends;
use super::site::*;
use crate::coordinator::Queue;

/// Adds three hosts that have passed, each with a hook file of its own.
fn with_own_files(mut site: Site) -> Site {
    for host in ["a", "b", "c"] {
        site.file(host).pass(&format!("{host}/web"), 1);
    }
    site
}

#[test]
fn turns_and_reboots_go_in_the_order_of_their_first_request() {
    let mut site = Site::new("a/web b/web c/web a/cert b/cert");
    assert_eq!(site.ask("a/web", 2), "ok");
    for verdict in [
        site.reboot("b"),
        site.ask("a/cert", 2),
        site.ask("b/cert", 2),
    ] {
        assert_eq!(verdict, "a has the turn of the hook web");
    }
    site.pass("a/web", 2);
    assert_eq!(site.ask("c/web", 2), "b goes first");
    assert_eq!(site.reboot("b"), "ok");
    site.drain("b", Cause::Reboot, false);
    assert_eq!(site.ask("a/cert", 2), "b is rebooting");
    site.free_reboot_lock();
    assert_eq!(site.ask("c/web", 2), "a goes first");
    site.is_overdue = true;
    assert_eq!(site.ask("c/web", 2), "ok");
    site.pass("c/web", 2);
    site.is_overdue = false;
    assert_eq!(site.ask("b/cert", 2), "ok");
}

#[test]
fn a_single_status_equals_that_of_the_whole_queue() {
    let mut site = Site::new("a/web b/web c/web");
    assert_eq!(site.ask("a/web", 2), "ok");
    assert_eq!(site.ask("b/web", 2), "a has the turn");
    let (state, web) = (site.table.state(), group("web"));
    let list_announced = |_: &str| Vec::new();

    for (host, known, place) in [
        ("a", None, QueuePlace::Absent),
        ("b", None, QueuePlace::Blocked),
        ("b", Some(QueuePlace::Preceded), QueuePlace::Preceded),
        ("c", None, QueuePlace::Absent),
    ] {
        let mut expected = Queue::new(state, &list_announced).queue_status(host, Some(&web));
        expected.place = place;
        let status = Queue::find_status(state, &list_announced, (host, Some(&web)), known);
        assert_eq!(status, expected, "{host}");
    }
}

#[test]
fn absent_waiters_are_passed_together_and_the_others_keep_their_order() {
    let mut site = Site::new("a/web");
    assert_eq!(site.ask("a/web", 2), "ok");
    for host in ["dead1", "dead2", "b", "c", "dead3", "d"] {
        assert_eq!(site.ask(&format!("{host}/web"), 2), "a has the turn");
    }
    site.pass("a/web", 2);
    site.is_overdue = true;
    assert_eq!(site.ask("c/web", 2), "ok");
    site.is_overdue = false;
    for hook in ["d/web", "b/web"] {
        assert_eq!(site.ask(hook, 2), "c has the turn");
    }
    site.pass("c/web", 2);
    assert_eq!(site.ask("d/web", 2), "b goes first");
    for hook in ["b/web", "d/web"] {
        assert_eq!(site.ask(hook, 2), "ok");
        site.pass(hook, 2);
    }
}

#[test]
fn a_hook_of_the_whole_fleet_neither_slows_the_others_nor_starves() {
    let mut site = Site::new("a/web b/db a/all b/all c/all");
    assert_eq!(site.ask("b/db", 2), "ok");
    assert_eq!(site.ask("c/all", 2), "b has the turn of the hook db");
    for _ in 0..8 {
        assert_eq!(site.ask("a/web", 2), "ok");
        site.pass("a/web", 2);
    }
    assert_eq!(site.ask("a/web", 3), "c goes first");
    site.pass("b/db", 2);
    assert_eq!([site.ask("c/all", 2), site.ask("a/web", 3)], ["ok"; 2]);
}

#[test]
fn the_last_instance_stays_until_the_other_is_released_or_forgotten() {
    let release = Change::ReleaseHost {
        host: "a".to_owned(),
        seen: u64::MAX,
    };
    for end in [release, Change::Forget("a".to_owned())] {
        let mut site = Site::new("a/wide b/wide c/wide");
        for (host, service) in [("a", "web"), ("b", "web"), ("c", "db")] {
            site.announce(host, service);
        }
        site.update("canary/wide", 2);
        assert_eq!([site.ask("a/wide", 2), site.ask("c/wide", 2)], ["ok"; 2]);
        assert!(
            site.ask("b/wide", 2)
                .starts_with("a has the turn of the hook wide, and no other")
        );
        site.pass("c/wide", 2);
        site.drain("a", Cause::Operator, true);
        for verdict in [site.ask("b/wide", 2), site.reboot("b")] {
            assert_eq!(
                verdict,
                "a is drained, and no other instance of /services/web is announced"
            );
        }
        site.apply(&end);
        assert_eq!(site.ask("b/wide", 2), "ok");
    }
}

#[test]
fn a_drained_host_is_skipped_and_goes_first_when_it_is_resumed() {
    let mut site = Site::new("a/web b/web c/web");
    assert_eq!(site.ask("a/web", 2), "ok");
    site.drain("a", Cause::Operator, true);
    assert_eq!(site.ask("b/web", 2), "ok");
    assert_eq!(site.ask("c/web", 2), "b has the turn");
    assert_eq!(site.ask("a/web", 2), "this host is drained");
    site.drain("a", Cause::Operator, false);
    site.pass("b/web", 2);
    site.free_reboot_lock();
    assert_eq!(site.ask("c/web", 2), "a is not back from its drain");
    assert_eq!(site.ask("a/web", 2), "ok");
    site.pass("a/web", 2);
    site.free_reboot_lock();
    assert_eq!(site.ask("c/web", 2), "ok");
}

#[test]
fn a_broken_host_needs_no_room_but_a_free_turn() {
    let mut site = Site::new("a/web b/db a/all b/all");
    site.fail("a/web", 2, Phase::Failed);
    site.fail("b/db", 2, Phase::Failed);
    assert_eq!(site.ask("a/all", 2), "ok");
    assert_eq!(site.ask("b/all", 2), "a has the turn");
    assert_eq!(site.reboot("b"), "ok");
}

#[test]
fn a_host_that_has_never_passed_halts_no_running_state_and_gets_the_last_good_one() {
    let mut site = Site::new("a/web");
    site.facts.has_never_passed = true;
    site.fail("new/web", 1, Phase::Failed);
    assert!(!site.is_halted());
    site.facts.has_never_passed = false;
    site.fail("a/web", 2, Phase::RolledBack);
    assert_eq!(site.ask("lagging/web", 1), HALTED);
    site.facts.has_never_passed = true;
    assert_eq!(
        [site.ask("new/web", 2), site.ask("new/web", 1)],
        [HALTED, "ok"]
    );
}

#[test]
fn a_service_that_a_first_run_has_broken_is_repaired_before_another_goes_out() {
    let mut site = Site::new("a/cert b/cert");
    site.announce("a", "web");
    site.facts.has_never_passed = true;
    site.fail("a/web", 2, Phase::Failed);
    site.announced.clear();
    assert_eq!(site.ask("b/web", 3), "a is broken by the hook web");

    assert_eq!(site.ask("a/web", 4), "ok");
    site.pass("a/web", 4);
    assert_eq!(site.ask("b/web", 4), "ok");
}

#[test]
fn the_host_on_which_a_new_hook_has_failed_tries_the_next_values_first() {
    let mut site = Site::new("");
    site.facts.has_never_passed = true;
    site.fail("a/web", 2, Phase::Failed);

    assert_eq!(site.ask("b/web", 3), "a goes first");
    site.update("a/web", 3);
    assert_eq!(site.ask("b/web", 3), "ok");
}

#[test]
fn a_faulty_new_host_stops_going_first_once_another_runs_the_state() {
    let mut site = Site::new("a/web b/web");
    site.facts.has_never_passed = true;
    site.fail("new/web", 2, Phase::RolledBack);
    site.pass("a/web", 2);
    site.fail("new/web", 2, Phase::RolledBack);
    site.facts.has_never_passed = false;
    assert_eq!(site.ask("b/web", 2), "ok");
}

#[test]
fn other_keys_or_another_hook_file_on_one_host_end_no_halt() {
    let mut site = Site::new("a/web b/web c/web");
    site.fail("a/web", 2, Phase::RolledBack);
    site.facts.keys.push("/secrets".to_owned());
    assert_eq!(site.ask("c/web", 3), HALTED);
    site.facts.keys.clear();
    site.send("c/web", RolloutStep::Leave);
    assert_eq!(site.ask("b/web", 2), HALTED);
    site.facts.file = "reverted".to_owned();
    site.pass("a/web", 2);
    site.facts.file.clear();
    assert_eq!(site.ask("b/web", 2), HALTED);
    site.facts.file = "reverted".to_owned();
    assert_eq!(site.ask("b/web", 2), "ok");
    assert!(!site.is_halted());
}

#[test]
fn a_bad_edit_of_hook_files_that_differ_halts_each_host_until_its_own_is_corrected() {
    let mut site = with_own_files(Site::new(""));
    assert_eq!(site.file("a bad").ask("a/web", 1), "ok");
    assert_eq!(site.file("b bad").ask("b/web", 1), "a has the turn");
    site.file("a bad")
        .report_failure("a/web", 1, Phase::RolledBack);
    assert_eq!(site.file("c bad").ask("c/web", 1), HALTED);
    site.file("a").pass("a/web", 1);
    assert_eq!(site.file("b bad").ask("b/web", 1), HALTED);
    assert_eq!(site.file("b good").ask("b/web", 1), "ok");
    site.pass("b/web", 1);
    site.file("a").pass("a/web", 1);
    assert_eq!(site.file("c bad").ask("c/web", 1), HALTED);
    site.file("c").pass("c/web", 1);
    assert!(!site.is_halted());
}

#[test]
fn a_hook_file_may_be_corrected_before_that_of_the_failed_host() {
    let mut site = with_own_files(Site::new(""));
    assert_eq!(site.file("a bad").ask("a/web", 1), "ok");
    assert_eq!(site.file("b bad").ask("b/web", 1), "a has the turn");
    assert_eq!(site.file("c bad").ask("c/web", 1), "a has the turn");
    site.file("a bad")
        .report_failure("a/web", 1, Phase::Rejected);
    assert_eq!(site.file("c good").ask("c/web", 1), HALTED);
    site.file("a bad").fail("a/web", 1, Phase::Rejected);
    for _ in 0..2 {
        site.file("a good").pass("a/web", 1);
    }
    assert_eq!(site.file("b bad").ask("b/web", 1), HALTED);
    assert_eq!(site.file("c good").ask("c/web", 1), "ok");
}

#[test]
fn an_unproven_step_counts_only_in_its_own_rollout() {
    let mut site = Site::new("a/web b/web");
    site.trust = StepTrust::Unproven;
    assert_eq!(
        [site.ask("a/own", 2), site.ask("b/own", 2)],
        ["ok", "a has the turn"]
    );
    site.trust = StepTrust::Proven;
    assert_eq!(site.ask("a/web", 2), "ok");
    site.pass("a/web", 2);
    assert_eq!(site.reboot("b"), "ok");
    site.trust = StepTrust::Unproven;
    for verdict in [site.ask("a/web", 3), site.send("a/web", RolloutStep::Leave)] {
        assert_eq!(verdict, r#"Unproven("a")"#);
    }
}

#[test]
fn the_instances_of_a_service_are_told_by_their_keys() {
    for (key, same, other) in [
        (
            "services/web/w1",
            "services/web/10.0.0.6/80",
            "services/db/w1",
        ),
        ("skydns/org/x1", "skydns/org/x2", "skydns/org/db/x1"),
        ("hosts/W1.example/web", "hosts/w2/web", "hosts/w2/db"),
        (
            "t/loadbalancer/servers/0/url",
            "t/loadbalancer/servers/1/url",
            "u/loadbalancer/servers/1/url",
        ),
    ] {
        let service = ServicePattern::of(key, "w1").expect(key);
        assert!(
            service.has_instance(same) && !service.has_instance(other),
            "{key}"
        );
    }
    for key in ["", "web", "services/web"] {
        assert!(ServicePattern::of(key, "w1").is_none());
    }
}

#[test]
fn a_reboot_that_was_queued_in_a_backup_delays_no_turn() {
    let mut site = backends("a b");
    assert_eq!(site.ask("a", 2), "ok");
    assert_ne!(site.reboot("b"), "ok");
    site.recover(100, 100);

    site.pass("a", (100, "2"));
    assert_eq!(site.ask("b", (100, "2")), "ok");
}

#[test]
fn a_first_run_on_the_last_instance_waits_for_a_turn_but_not_for_a_dead_host() {
    let mut site = backends("a b");
    let first_run = ask(1.to_view(), Condition::New);
    assert_eq!(site.ask("a", 2), "ok");
    assert!(
        site.send("b/new", first_run.clone())
            .starts_with("a has the turn")
    );

    site.pass("a", 2);
    site.switch_off("a");
    assert_eq!(site.send("b/new", first_run), "ok");
}

#[test]
fn down_hosts_take_turns_together_unless_they_have_an_untried_prepare() {
    for must_prepare in [false, true] {
        let mut site = super::health::backends("wide1 wide2");
        for host in ["wide1", "wide2"] {
            site.report(host, oxetcd_fleet::rollout::presence::AnnouncerState::Down);
        }

        site.facts.must_prepare = must_prepare;
        assert_eq!(site.ask("wide1", 2), "ok");
        assert_eq!(site.ask("wide2", 2) == "ok", !must_prepare);
    }
}

#[test]
fn a_hook_that_starts_again_after_prepare_stays_the_canary() {
    let mut site = Site::new("a b");
    site.facts.must_prepare = true;

    for _ in 0..2 {
        assert_eq!(site.ask("b", 2), "ok");
        assert_ne!(site.ask("a", 2), "ok");
    }
}
