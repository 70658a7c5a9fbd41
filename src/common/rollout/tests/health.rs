//! The rules that depend on observed health.

use std::time::Duration;

use oxetcd_fleet::rollout::presence::AnnouncerState::{
    Announced, Disconnected, Down, Settling, ShutDown, Stopped, Suspect, Withdrawn,
};
use oxetcd_fleet::rollout::state::FollowerName;

use super::site::*;
use crate::coordinator::Coordinator;

const B_IS_DOWN: &str =
    "the instance on b is down, and no other instance of /services/web is healthy";
const B_IS_SILENT: &str = "b is silent, and no other instance of /services/web is healthy";
const A_HAS_LOST: &str = "a has lost /services/web/a since it applied the change";

/// Returns hosts that have served together for a while.
pub(super) fn backends(hosts: &'static str) -> Site {
    let mut site = Site::new(hosts);
    for host in hosts.split(' ') {
        site.report(host, Announced);
    }
    site.wait(10);
    site
}

#[test]
fn a_dead_peer_stops_turns_and_reboots_until_one_change_is_overridden() {
    let mut site = backends("a b");
    site.switch_off("b");
    assert_eq!([site.reboot("a"), site.ask("a", 2)], [B_IS_SILENT; 2]);
    assert!(site.blocker.is_stuck);

    site.decide(Some(&FleetRequest::Override {
        host: "a".to_owned(),
        group: Some(group("app")),
    }));
    assert_eq!(
        site.blocker.consequence.as_deref(),
        Some("takes down the last healthy instance of /services/web")
    );
    site.update("a", 2);
    assert_eq!([site.reboot("a"), site.ask("a", 3)], [B_IS_SILENT; 2]);
}

#[test]
fn only_an_undo_that_reloads_may_change_the_last_instance() {
    for (values, only_reloads, verdict) in [
        ("1", true, "ok"),
        ("1", false, B_IS_SILENT),
        ("2", true, B_IS_SILENT),
        ("3", true, B_IS_SILENT),
    ] {
        let mut site = backends("a b");
        site.update("a", 2);
        site.update("b", 2);
        site.switch_off("b");

        site.facts.only_reloads = only_reloads;
        assert_eq!(site.ask("a", (3, values)), verdict, "{values}");
    }
}

#[test]
fn the_unexpired_key_of_a_forgotten_host_is_no_healthy_instance() {
    for key in ["services/web/c", "services/web/C.example.com"] {
        let mut site = backends("a b");
        let mut report = site.reports["b"].clone();
        report.services[0].key = key.to_owned();
        site.reports.insert("c".to_owned(), report);
        site.announced.insert("c", key.to_owned());
        site.wait(10);

        site.report("b", Down);
        site.reports.get_mut("c").expect("a report").age = Duration::from_secs(10);
        site.wait(1);
        site.reports.remove("c");
        site.apply(&Change::Forget("c".to_owned()));

        assert_eq!(site.ask("a", 2), B_IS_DOWN, "{key}");
    }
}

#[test]
fn a_host_that_is_forgotten_before_its_silence_counts_only_if_it_reports_again() {
    let mut site = backends("a b c");
    site.switch_off("b");
    site.reports.remove("c");
    site.apply(&Change::Forget("c".to_owned()));
    assert_eq!(site.ask("a", 2), B_IS_SILENT);

    site.report("c", Announced);
    assert_eq!(site.ask("a", 2), "ok");
}

#[test]
fn a_new_leader_waits_for_reports_and_remembers_the_host_that_sends_none() {
    let mut site = backends("a b");
    site.reports.remove("b");
    site.coordinator = Coordinator::default();
    assert_eq!(
        site.ask("a", 2),
        "the leader is new, and waits for the reports of the hosts"
    );

    site.announced.remove("b");
    site.wait(10);
    assert_eq!(site.ask("a", 2), B_IS_SILENT);
    site.release("b", site.revision());
    assert_eq!(site.ask("a", 2), "ok");
}

#[test]
fn only_a_deliberate_stop_or_the_shutdown_of_an_ephemeral_instance_is_forgotten() {
    for (end, is_ephemeral, verdict) in [
        (Stopped, false, "ok"),
        (Down, false, B_IS_DOWN),
        (ShutDown, false, B_IS_SILENT),
        (ShutDown, true, "ok"),
    ] {
        let mut site = backends("a b");
        site.report("b", end);
        site.reports.get_mut("b").expect("a report").services[0].is_ephemeral = is_ephemeral;
        site.wait(60);
        assert_eq!(site.reboot("a"), verdict, "{end:?}");
    }
}

#[test]
fn a_primary_that_moves_is_not_redundant() {
    let mut site = Site::new("a b");
    site.report("a", Announced);
    site.report("b", Down);

    for (old, new) in [("a", "b"), ("b", "a")] {
        assert_eq!(site.ask(old, 2), "ok");
        site.report(new, Announced);
        site.report(old, Down);
        assert_eq!(
            site.table.state().own(old).taken_over,
            [format!("services/web/{old}")]
        );
        site.pass(old, 2);
        site.wait(40);
    }
    assert!(!site.is_halted());
}

#[test]
fn a_peer_that_has_only_lost_the_cluster_does_not_excuse_a_failed_turn() {
    for (peer, is_halted) in [(Suspect, false), (Disconnected, true)] {
        let mut site = backends("a b");
        assert_eq!(site.ask("a", 2), "ok");

        // The key outlives a short outage of the cluster, such as an election.
        site.report("b", peer);
        site.announce("b", "web");
        site.wait(1);

        site.report_failure("a", 2, Phase::RollingBack);
        assert_eq!(site.is_halted(), is_halted, "{peer:?}");
    }
}

#[test]
fn a_host_that_is_down_goes_first_and_its_failure_halts_nothing() {
    let mut site = backends("a b c");
    site.report("b", Down);
    assert_eq!(site.ask("a", 2), "b goes first");

    site.fail("b", 2, Phase::Failed);
    site.update("a", 2);
    site.update("c", 2);
}

#[test]
fn a_failed_hook_neither_exempts_its_host_nor_blocks_another_rollout() {
    let mut site = backends("a b");
    site.pass("b/motd", 1);
    site.fail("b/motd", 2, Phase::Failed);
    site.update("a", 2);

    site.drain("a", Cause::Operator, true);
    assert_eq!(
        site.ask("b", 2),
        "a is drained, and no other instance of /services/web is announced"
    );
}

#[test]
fn a_hook_without_affected_services_ignores_a_dead_peer() {
    let mut site = backends("a b");
    site.switch_off("b");
    for (services, verdict) in [
        (&["web.service"][..], B_IS_SILENT),
        (&["db"], "ok"),
        (&[], "ok"),
    ] {
        site.facts.affected = Some(services.iter().map(ToString::to_string).collect());
        assert_eq!(site.ask("a", 2), verdict);
    }
}

#[test]
fn at_once_applies_only_after_a_host_has_passed() {
    let mut site = Site::new("a/wide b/wide c/wide");
    assert_eq!(site.ask("a/wide", 2), "ok");
    assert_eq!(
        site.ask("b/wide", 2),
        "a has the turn, and no host has passed this change yet"
    );

    site.pass("a/wide", 2);
    assert_eq!([site.ask("b/wide", 2), site.ask("c/wide", 2)], ["ok"; 2]);
}

#[test]
fn a_late_failure_pauses_the_rollout_and_halts_it_after_30_seconds_also_in_a_crash_loop() {
    for between_crashes in [Down, Announced] {
        let mut site = backends("a b c");
        site.update("a", 2);
        site.report("a", Down);
        site.report("a", between_crashes);
        site.wait(27);
        assert_eq!(site.ask("b", 2), A_HAS_LOST);

        site.report("a", Down);
        site.wait(1);
        site.pass("a", 2);
        assert_eq!(
            site.ask("b", 2),
            "the change failed on a (/services/web/a went down after the host had passed)"
        );
    }
}

#[test]
fn a_shared_failure_or_a_lost_connection_halts_nothing() {
    for (state, hosts) in [(Down, "a b c"), (Disconnected, "a")] {
        let mut site = backends("a b c");
        site.update("a", 2);
        hosts.split(' ').for_each(|host| site.report(host, state));
        site.wait(100);
        hosts
            .rsplit(' ')
            .for_each(|host| site.report(host, Announced));
        site.wait(30);
        site.update("b", 2);
    }
}

#[test]
fn an_updated_host_that_falls_silent_delays_the_rollout_for_a_minute() {
    let mut site = backends("a b c");
    site.update("a", 2);
    site.switch_off("a");
    site.wait(58);
    assert_eq!(site.ask("b", 2), "a is silent after the change");
    site.wait(2);
    assert_eq!(site.ask("b", 2), "ok");
}

#[test]
fn a_failing_follower_keeps_healthy_instances_in_and_lets_repairs_through() {
    let mut site = backends("a b c");
    site.report("b", Down);
    site.failing_follower = Some(FollowerName {
        host: "lb".to_owned(),
        hook: "nginx".to_owned(),
    });
    site.update("b", 2);

    let verdicts = [
        site.ask("a", 2),
        site.reboot("a"),
        site.set_drain("a", Cause::Operator, Some(""), site.revision()),
    ];
    assert_eq!(
        verdicts,
        ["the hook nginx on lb is failing, and would keep sending traffic to /services/web/a"; 3]
    );
}

#[test]
fn a_drain_waits_for_a_peer_in_its_turn_and_needs_force_beside_a_failed_one() {
    let mut site = backends("a b");
    assert_eq!(site.ask("b", 2), "ok");
    for cause in [Cause::Operator, Cause::Reboot] {
        assert!(
            site.set_drain("a", cause, Some(""), site.revision())
                .starts_with("b has the turn of the hook app")
        );
    }

    site.report("b", Settling);
    site.pass("b", 2);
    assert!(
        site.set_drain("a", Cause::Operator, Some(""), site.revision())
            .contains("has not reached its subscribers")
    );

    site.report("b", Down);
    assert_eq!(site.ask_drain("a"), B_IS_DOWN);
    assert!(site.blocker.is_stuck);
    site.force_drain("a");
    assert_eq!(site.blocker.reason, B_IS_DOWN);
}

#[test]
fn the_only_instance_of_a_service_is_drained_without_force() {
    assert_eq!(backends("a").ask_drain("a"), "ok");
}

#[test]
fn a_drain_spares_the_only_announcement_while_the_check_of_another_host_fails() {
    let primary = "a has the primary of /services/web; switch over first";
    for (redundant, refusal) in [(Some(false), primary), (None, B_IS_DOWN)] {
        let mut site = backends("a");
        site.reports.get_mut("a").expect("a report").services[0].declared_redundant = redundant;
        site.report("b", Down);

        assert_eq!(site.ask_drain("a"), refusal);
        assert_eq!(site.ask_drain("b"), "ok");
    }
}

#[test]
fn an_undo_survives_one_faulty_host_and_still_reaches_down_hosts_after_two() {
    let mut site = backends("a b c d");
    for host in ["a", "b", "c", "d"] {
        site.update(host, 2);
    }

    let undo = (3, "1");
    site.fail("b", undo, Phase::RolledBack);
    assert_eq!(
        site.ask("b", undo),
        "this host is set aside, because it failed with values that the fleet has run before"
    );
    site.fail("a", undo, Phase::RolledBack);
    assert_eq!(site.ask("c", undo), HALTED);

    site.report("d", Down);
    assert_eq!(site.ask("d", undo), "ok");
}

#[test]
fn the_queued_reboot_of_a_dead_host_delays_nobody() {
    let mut site = backends("a b c");
    assert_eq!(site.ask("a", 2), "ok");
    assert_eq!(site.reboot("b"), "a has the turn of the hook app");
    site.switch_off("b");
    site.pass("a", 2);
    assert_eq!(site.ask("c", 2), "ok");
}

#[test]
fn an_idle_fleet_changes_no_record_also_with_a_broken_host() {
    let mut site = backends("a b c");
    site.switch_off("b");
    site.report("c", Down);
    site.wait(60);

    let revision = site.revision();
    site.wait(700);
    site.pass("a", 1);
    assert_eq!(site.revision(), revision);
    assert!(!site.coordinator.is_busy(site.table.state()));
}

#[test]
fn a_turn_whose_hook_is_not_running_is_a_stuck_wait() {
    let mut site = backends("a b c");
    assert_eq!(site.ask("a", 2), "ok");
    site.ask("b", 2);
    assert!(!site.blocker.is_stuck);

    site.reports.get_mut("a").expect("a report").stopped_hooks = vec!["app".to_owned()];
    assert_eq!(
        site.ask("b", 2),
        "a has the turn; its hook app is not running"
    );
    assert!(site.blocker.is_stuck);
}

#[test]
fn two_interrupted_hosts_do_not_wait_for_each_other() {
    let mut site = backends("a b");
    site.recover(10, 10);

    let unfinished = || ask(view(10, "2"), Condition::Unfinished);
    assert_ne!(site.send("a", unfinished()), "ok");
    site.send("b", unfinished());
    let verdicts = [site.send("a", unfinished()), site.send("b", unfinished())];
    assert_eq!(
        verdicts.iter().filter(|verdict| *verdict == "ok").count(),
        1,
        "{verdicts:?}"
    );
}

#[test]
fn a_primary_that_moves_twice_before_its_keys_expire_is_not_redundant() {
    let mut site = Site::new("a b c");
    site.report("a", Announced);

    for (dead, successor) in [("a", "b"), ("b", "c")] {
        site.reports.get_mut(dead).expect("a report").age = Duration::from_secs(9);
        site.report(successor, Announced);
        site.wait(4);
    }
    assert!(
        site.overview()
            .instances
            .iter()
            .all(|instance| !instance.is_redundant)
    );
}

#[test]
fn a_primary_that_was_dead_at_the_raise_may_come_back_as_a_replica() {
    let mut site = Site::before_migration();
    site.report("b", Announced);
    site.switch_off("b");
    site.report("a", Announced);
    site.load_migrated("settled");
    site.wait(20);
    assert_eq!(site.ask("a", 2), B_IS_SILENT);

    site.report("b", Down);
    assert_eq!(site.ask("a", 2), "ok");
}

#[test]
fn a_release_keeps_the_record_of_a_takeover() {
    let mut site = Site::new("a b");
    site.report("a", Announced);
    assert_eq!(site.ask("a", 2), "ok");
    site.report("a", Down);
    site.report("b", Announced);

    site.release("a", site.revision());
    site.wait(1);
    assert_eq!(site.table.state().own("a").taken_over, ["services/web/a"]);
}

#[test]
fn an_edit_that_arrives_during_a_turn_is_still_untried() {
    let mut site = Site::new("a/wide b/wide c/wide");
    assert_eq!(site.ask("a/wide", 2), "ok");
    site.file("edited").pass("a/wide", 2);

    assert_eq!(site.ask("b/wide", 2), "ok");
    assert_eq!(
        site.ask("c/wide", 2),
        "b has the turn, and no host has passed this change yet"
    );
}

#[test]
fn a_former_primary_that_still_has_its_key_at_its_turn_owes_no_return() {
    let mut site = Site::new("a b");
    site.report("a", Announced);
    site.report("a", Suspect);
    site.report("b", Announced);
    site.update("a", 2);

    site.report("a", Down);
    site.wait(40);
    assert_eq!(site.ask("b", 2), "ok");
}

#[test]
fn a_repair_does_not_wait_for_a_resumed_host_that_has_the_last_instance() {
    let mut site = backends("a b");
    site.drain("a", Cause::Operator, true);
    site.drain("a", Cause::Operator, false);
    site.report("a", Announced);
    site.report("b", Down);

    // A second service keeps b from counting as down.
    site.announce("b", "metrics");
    assert_eq!(site.ask("a", 2), B_IS_DOWN);
    assert_eq!(site.ask("b", 2), "ok");
}

#[test]
fn a_down_host_that_returns_and_fails_again_with_the_change_does_not_excuse_it() {
    let mut site = Site::new("a/wide b/wide");
    site.report("a", Announced);
    site.report("b", Announced);
    site.wait(10);
    assert_eq!(site.ask("a/wide", 2), "ok");

    site.report("b", Down);
    assert_eq!(site.ask("b/wide", 2), "ok");
    site.report("b", Announced);
    site.report("b", Down);

    site.report_failure("a/wide", 2, Phase::RolledBack);
    assert!(site.is_halted());
}

#[test]
fn a_retry_that_passes_leaves_the_halt_with_a_host_that_has_lost_its_service() {
    let mut site = backends("a b c");
    site.update("a", 2);
    site.fail("b", 2, Phase::Failed);
    site.report("a", Down);
    site.wait(31);

    site.pass("b", 2);
    assert_eq!(
        site.ask("c", 2),
        "the change failed on a (/services/web/a went down after the host had passed)"
    );
}

#[test]
fn the_output_of_a_migrated_halt_is_removed_when_the_halt_ends() {
    let mut site = Site::before_migration();
    site.load_migrated("halt-with-output");

    let has_output = |site: &Site| {
        site.table
            .documents()
            .values()
            .any(|document| document.contains("hunter2"))
    };
    assert!(has_output(&site));
    site.update("a", 3);
    assert!(!has_output(&site));
}

#[test]
fn a_new_host_stands_in_only_after_its_first_run() {
    let mut site = backends("a");
    assert_eq!(site.send("b", ask(view(1, "1"), Condition::New)), "ok");
    site.report("b", Announced);
    site.wait(10);
    assert_eq!(
        site.reboot("a"),
        "the instance on b is not ready yet, and no other instance of /services/web is healthy"
    );

    site.pass("b", 1);
    assert_eq!(site.reboot("a"), "ok");
}

#[test]
fn a_recovered_host_waits_for_a_change_that_has_killed_another_one() {
    let mut site = backends("a b c");
    site.update("b", 2);
    site.update("a", 3);
    site.report("a", Down);
    site.report("b", Down);
    site.report("b", Announced);
    site.wait(10);
    assert_eq!(site.ask("b", 3), A_HAS_LOST);

    site.report("b", Down);
    assert_eq!(site.ask("b", 3), "ok");
}

#[test]
fn endless_retries_do_not_hide_that_the_last_instance_is_stuck() {
    let mut site = backends("a b");
    site.report("b", Down);

    for _ in 0..3 {
        assert_eq!(site.ask("b", 2), "ok");
        assert_eq!(site.ask("a", 2), "b has the turn");
        assert!(!site.blocker.is_stuck);

        site.report_failure("b", 2, Phase::RolledBack);
        site.wait(61);
    }

    assert_eq!(site.ask("b", 2), "ok");
    site.ask("a", 2);
    assert_eq!(site.blocker.kind, "last-instance");
    assert!(site.blocker.is_stuck);
}

#[test]
fn a_loss_just_after_a_recovery_gets_its_own_time() {
    let mut site = backends("a b");
    site.update("a", 2);
    assert_eq!(site.ask("b", 2), "ok");
    site.report("a", Down);
    site.report("a", Announced);
    site.wait(30);

    site.report("a", Down);
    assert!(!site.is_halted());
    site.wait(30);
    assert!(site.is_halted());
}

#[test]
fn a_withdrawal_is_not_confirmed_while_a_follower_fails_beside_a_healthy_peer() {
    let mut site = backends("a b");
    assert_eq!(site.ask("a", 2), "ok");
    site.failing_follower = Some(FollowerName {
        host: "lb".to_owned(),
        hook: "nginx".to_owned(),
    });
    site.report("a", Withdrawn);

    let confirmation = ask(2.to_view(), Condition::Unfinished);
    site.send("a", confirmation.clone());
    assert_eq!(site.blocker.kind, "failing-follower");

    site.report("b", Down);
    assert_eq!(site.send("a", confirmation), "ok");
}

#[test]
fn a_host_that_a_halt_sends_into_its_rollback_is_no_substitute() {
    let mut site = Site::new("a/wide b/wide c/wide");
    for host in ["a", "b", "c"] {
        site.report(host, Announced);
    }
    site.wait(10);
    site.update("a/wide", 2);
    assert_eq!([site.ask("b/wide", 2), site.ask("c/wide", 2)], ["ok"; 2]);
    site.report("a", Down);
    site.wait(31);

    let resume = |keys: u64| ask(keys.to_view(), Condition::Unfinished);
    assert!(
        site.send("b/wide", resume(2))
            .starts_with("the change failed on a")
    );
    assert_eq!(site.ask("a/wide", 3), "ok");
    assert!(
        site.send("c/wide", resume(3))
            .contains("no other instance of")
    );

    site.report_failure("b/wide", 2, Phase::RolledBack);
    assert_eq!(site.send("c/wide", resume(3)), "ok");
}

#[test]
fn a_second_edit_has_its_own_canary_among_hosts_with_equal_files() {
    let edit = |content: &str| View {
        content: content.to_owned(),
        ..1.to_view()
    };
    let request = |content| ask(edit(content), Condition::Working);
    let waits = "b has the turn, and no host has passed this change yet";

    for (on_b, on_c, verdict) in [
        ("first", "first", "ok"),
        ("first-for-b", "first-for-c", "ok"),
        ("second", "second", waits),
    ] {
        let mut site = Site::new("a/wide b/wide c/wide");
        assert_eq!(site.send("a/wide", request("first")), "ok");
        site.send("b/wide", request(on_b));
        site.send(
            "a/wide",
            RolloutStep::Applied {
                view: edit("first"),
            },
        );

        assert_eq!(site.send("b/wide", request(on_b)), "ok");
        assert_eq!(site.send("c/wide", request(on_c)), verdict);
    }
}
