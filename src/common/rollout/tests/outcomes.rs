//! The outcomes of changes, their automatic undo, and pauses.

use oxetcd_fleet::rollout::RestartRequest;
use oxetcd_fleet::rollout::history::KeyChange;
use oxetcd_fleet::rollout::presence::AnnouncerState;

use super::health::backends;
use super::site::*;
use crate::coordinator::{FleetHooks, Queue};

impl Site {
    /// Applies a key with `--undo-on-failure`, which gives the version `index`. Returns the ID of the change.
    pub(super) fn write(&mut self, key: &str, index: u64) -> u64 {
        let app = group("app");
        let change = KeyChange {
            api: app.api,
            since: index - 1,
            undo_on_failure: true,
            ..KeyChange::default()
        };
        self.history
            .append(change, &format!("{}/{key}", app.key), index)
    }

    pub(super) fn outcome(&self, id: u64) -> &'static str {
        self.table.state().changes[&id].outcome.name()
    }
}

#[test]
fn a_rollback_keeps_a_change_that_has_succeeded_during_the_next_one() {
    let mut site = Site::new("a b");
    let first = site.write("port", 2);
    site.update("a", 2);
    assert_eq!(site.ask("b", 2), "ok");

    let second = site.write("threads", 3);
    site.ask("a", 3);
    site.pass("b", 2);
    assert_eq!(site.outcome(first), "succeeded");
    assert_eq!(
        site.table.state().rollouts[&group("app")].find_proven(),
        Some(&2.to_view())
    );

    site.fail("a", 3, Phase::RolledBack);
    site.wait(5);
    assert_eq!(site.undone, [second]);
}

#[test]
fn neither_of_two_suspects_is_undone() {
    let mut site = Site::new("a b");
    let changes = [site.write("port", 2), site.write("threads", 3)];
    site.fail("a", 3, Phase::RolledBack);

    assert_eq!(changes.map(|id| site.outcome(id)), ["failed"; 2]);
    assert!(site.undone.is_empty());
}

#[test]
fn a_restart_of_a_hook_does_not_clear_a_change_of_suspicion() {
    let mut site = Site::new("a b");
    site.reports
        .entry("b".to_owned())
        .or_default()
        .stopped_hooks
        .push("app".to_owned());
    let change = site.write("port", 2);
    site.update("a", 2);
    site.wait(5);

    site.reports
        .entry("b".to_owned())
        .or_default()
        .stopped_hooks
        .clear();
    site.fail("b", 2, Phase::RolledBack);
    assert_eq!(site.undone, [change]);
}

#[test]
fn a_change_does_not_wait_for_ever_for_a_host_without_a_report() {
    let mut site = Site::new("a b");
    let change = site.write("port", 2);
    site.update("a", 2);

    site.wait(100);
    assert_eq!(site.outcome(change), "in progress");
    site.wait(30);
    assert_eq!(site.outcome(change), "succeeded");
}

#[test]
fn a_service_that_dies_while_another_hook_is_pending_fails_the_change() {
    let mut site = Site::new("a b/other");
    site.report("a", AnnouncerState::Announced);
    site.report("c", AnnouncerState::Announced);
    site.wait(30);

    let change = site.write("port", 2);
    site.update("a", 2);
    site.wait(5);
    site.report("a", AnnouncerState::Down);
    site.update("b/other", 2);

    site.wait(130);
    assert_eq!(site.outcome(change), "failed");
}

#[test]
fn the_repair_of_a_crash_loop_does_not_make_its_cause_succeed() {
    let mut site = backends("a b");
    let change = site.write("port", 2);
    site.update("a", 2);
    assert_eq!(site.ask("b", 2), "ok");
    site.report("a", AnnouncerState::Down);
    site.report("a", AnnouncerState::Announced);
    site.pass("b", 2);
    site.wait(10);

    site.write("port", 3);
    assert_eq!(site.ask("a", 3), "ok");
    site.wait(1);
    assert_eq!(site.outcome(change), "in progress");
}

#[test]
fn a_pause_lets_the_running_turn_finish_and_grants_no_other() {
    let pause = |is_paused| FleetRequest::Pause {
        group: group("app"),
        is_paused,
        is_root: true,
    };
    let mut site = Site::new("a b");
    let change = site.write("port", 2);
    assert_eq!(site.ask("a", 2), "ok");

    site.decide(Some(&pause(true)));
    site.pass("a", 2);
    assert_eq!(site.ask("b", 2), "the rollout is paused");
    site.wait(200);
    assert_eq!(site.outcome(change), "in progress");

    site.decide(Some(&pause(false)));
    site.update("b", 2);
    assert_eq!(site.outcome(change), "succeeded");
}

#[test]
fn a_host_that_fails_with_good_values_too_does_not_halt_the_next_change() {
    let mut site = Site::new("a b");
    site.fail("b", 2, Phase::RolledBack);
    site.fail("b", (3, "1"), Phase::Failed);

    site.write("port", 4);
    assert_eq!(
        site.send("b", ask(4.to_view(), Condition::Unfinished)),
        "ok"
    );
    site.report_failure("b", 4, Phase::Failed);
    site.update("a", 4);
    assert!(site.undone.is_empty());
}

#[test]
fn a_change_that_a_stopped_hook_has_failed_is_no_suspect_of_the_next_failure() {
    let mut site = Site::new("a b");
    site.reports
        .entry("b".to_owned())
        .or_default()
        .stopped_hooks
        .push("app".to_owned());
    let good = site.write("port", 2);
    site.update("a", 2);
    site.wait(20);
    assert_eq!(site.outcome(good), "failed");

    let bad = site.write("threads", 3);
    site.fail("a", 3, Phase::RolledBack);
    assert_eq!(site.undone, [bad]);
}

#[test]
fn a_new_host_with_the_last_good_values_does_not_delay_the_outcome_of_a_halted_change() {
    let mut site = Site::new("a b");
    site.fail("a", 2, Phase::RolledBack);
    assert_eq!(site.send("c", ask(1.to_view(), Condition::New)), "ok");

    let change = site.write("port", 3);
    site.fail("a", 3, Phase::RolledBack);
    assert_eq!(site.ask("b", 3), HALTED);
    site.wait(5);
    assert_eq!(site.outcome(change), "failed");
}

#[test]
fn a_turn_that_is_given_back_does_not_hide_a_loss_from_the_previous_change() {
    let mut site = backends("a b");
    site.pass("c/other", 1);
    let change = site.write("port", 2);
    site.update("a", 2);
    site.update("b", 2);

    site.write("threads", 3);
    assert_eq!(site.ask("a", 3), "ok");
    site.report("a", AnnouncerState::Down);
    site.return_turn("a", 3, "postponed");

    site.update("c/other", 2);
    site.wait(10);
    assert_eq!(site.outcome(change), "in progress");
    site.report("a", AnnouncerState::Announced);
    site.wait(10);
    assert_eq!(site.outcome(change), "succeeded");
}

/// Adds a second service on each host, which the hook affects too.
fn start_mail(site: &mut Site) {
    for (host, slot) in [("a", "a-mail"), ("b", "b-mail"), ("c", "c-mail")] {
        let Some(report) = site.reports.get_mut(host) else {
            continue;
        };
        let mut mail = report.services[0].clone();
        mail.key = format!("services/mail/{host}");
        site.announced.insert(slot, mail.key.clone());
        report.services.push(mail);
    }
    site.wait(30);
}

fn crash_mail_on_a(site: &mut Site) {
    site.announced.remove("a-mail");
    site.reports.get_mut("a").expect("a report").services[1].state = AnnouncerState::Down;
}

#[test]
fn a_returned_turn_does_not_hide_the_loss_of_one_of_two_services() {
    for (cause, index) in [("key", 3_u64), ("edit", 2), ("restart", 2)] {
        let mut site = backends("a b");
        site.facts.has_command = Some(true);
        start_mail(&mut site);

        let change = site.write("port", 2);
        site.update("a", 2);
        assert_eq!(site.ask("b", 2), "ok");
        crash_mail_on_a(&mut site);
        site.wait(5);
        site.pass("b", 2);

        if cause == "key" {
            site.write("threads", index);
        } else if cause == "edit" {
            site.file("edited");
        } else {
            let request = RestartRequest {
                group: group("app"),
                id: "x".to_owned(),
            };
            assert_eq!(site.decide(Some(&FleetRequest::Restart(request))), "ok");
        }

        assert_eq!(site.ask("a", index), "ok");
        site.return_turn("a", index, "disk full");

        site.wait(130);
        assert_eq!(site.outcome(change), "failed", "{cause}");
    }
}

#[test]
fn a_later_turn_does_not_hide_the_loss_of_one_of_two_services() {
    for passes in [true, false] {
        let mut site = backends("a b");
        start_mail(&mut site);

        let change = site.write("port", 2);
        site.update("a", 2);
        assert_eq!(site.ask("b", 2), "ok");
        crash_mail_on_a(&mut site);
        site.wait(5);
        site.pass("b", 2);

        site.write("threads", 3);
        if passes {
            site.update("a", 3);
        } else {
            site.fail("a", 3, Phase::RolledBack);
            site.write("threads", 4);
            site.pass("a", (4, "2"));
            site.pass("b", (4, "2"));
        }

        site.wait(130);
        assert_eq!(site.outcome(change), "failed", "{passes}");
    }
}

#[test]
fn a_host_that_stays_down_fails_a_change_although_its_next_turn_replaces_no_file() {
    for is_rejected in [false, true] {
        let mut site = backends("a b c");
        site.pass("d/other", 1);
        site.report("a", AnnouncerState::Down);
        site.wait(60);

        let change = site.write("port", 2);
        site.update("a", 2);
        site.update("b", 2);
        site.update("c", 2);

        site.write("threads", 3);
        assert_eq!(site.ask("a", 3), "ok");
        if is_rejected {
            site.report_failure("a", 3, Phase::Rejected);
        } else {
            site.return_turn("a", 3, "disk full");
        }
        site.pass("d/other", 2);

        site.wait(200);
        assert_eq!(site.outcome(change), "failed", "{is_rejected}");
    }
}

#[test]
fn a_service_that_dies_after_a_returned_turn_halts_the_installed_change() {
    let mut site = backends("a b c");
    site.write("port", 2);
    site.update("a", 2);

    site.file("edited");
    assert_eq!(site.ask("a", 2), "ok");
    site.return_turn("a", 2, "disk full");
    site.report("a", AnnouncerState::Down);

    site.wait(35);
    assert!(site.is_halted());
}

#[test]
fn a_service_that_dies_after_a_rejected_turn_halts_the_values_that_the_undo_restores() {
    let mut site = backends("a b c");
    site.update("a", 2);
    site.fail("a", 3, Phase::Rejected);
    site.report("a", AnnouncerState::Down);
    site.wait(35);

    site.pass("a", (4, "2"));
    assert!(site.ask("b", (4, "2")).starts_with("a has lost"));
    site.wait(35);
    assert!(
        site.ask("b", (4, "2"))
            .starts_with("the change failed on a")
    );
}

#[test]
fn each_open_change_is_judged_from_the_turn_that_has_installed_it() {
    let mut site = backends("a b");
    start_mail(&mut site);
    site.pass("c/other", 1);

    let first = site.write("port", 2);
    site.update("a", 2);
    site.update("b", 2);
    site.wait(5);
    crash_mail_on_a(&mut site);
    site.wait(5);

    let second = site.write("threads", 3);
    site.update("a", 3);
    site.pass("b", 3);
    site.pass("c/other", 3);

    site.wait(130);
    let outcomes = [first, second].map(|id| site.outcome(id));
    assert_eq!(outcomes, ["failed", "succeeded"]);
}

#[test]
fn a_returned_turn_does_not_blame_a_change_for_an_older_failure() {
    let mut site = backends("a b c");
    start_mail(&mut site);
    crash_mail_on_a(&mut site);
    site.wait(60);

    let change = site.write("port", 2);
    site.update("a", 2);
    site.wait(10);

    // The host gives its next turn back by reporting that it cannot begin, and asks again during the turn of another.
    site.update("b", 2);
    site.wait(10);
    assert_eq!(site.ask("a", (3, "2")), "ok");
    site.return_turn("a", (3, "2"), "disk full");
    site.wait(10);
    assert_eq!(site.ask("c", 2), "ok");
    assert_ne!(site.ask("a", (3, "2")), "ok");
    site.pass("c", 2);

    site.wait(130);
    assert_eq!(site.outcome(change), "succeeded");
}

#[test]
fn a_change_that_needed_no_turn_is_not_blamed_for_an_older_failure() {
    let mut site = backends("a b");
    start_mail(&mut site);
    crash_mail_on_a(&mut site);
    site.wait(60);

    let change = site.write("port", 2);
    site.pass("a", 2);
    site.file("edited");
    assert_eq!(site.ask("a", 2), "ok");
    site.return_turn("a", 2, "disk full");
    site.pass("b", 2);

    site.wait(130);
    assert_eq!(site.outcome(change), "succeeded");
}

/// Returns the states of the changes that a guarded change of `key` would have to wait for.
fn list_open(site: &Site, key: &str) -> Vec<OpenState> {
    let state = site.table.state();
    let query = ChangeQueueQuery {
        api: group("app").api,
        keys: vec![key.to_owned()],
        job: None,
    };
    let list_announced = |_: &str| Vec::from_iter(site.announced.values().cloned());
    let turns = Queue::new(state, &list_announced);

    let open =
        FleetHooks::new(state, &site.hook_reports).list_open_changes(&site.history, &turns, &query);
    open.iter().map(|change| change.state).collect()
}

#[test]
fn a_change_is_open_for_all_keys_of_its_hook_from_its_write_to_its_end() {
    let key = format!("{}/threads", group("app").key);
    let mut site = Site::new("a b");
    site.write("port", 2);
    assert_eq!(list_open(&site, &key), [OpenState::Waiting]);

    assert_eq!(site.ask("a", 2), "ok");
    assert_eq!(list_open(&site, &key), [OpenState::Running]);
    assert!(list_open(&site, "/elsewhere").is_empty());

    site.pass("a", 2);
    site.update("b", 2);
    assert!(list_open(&site, &key).is_empty());
}

#[test]
fn a_change_is_stuck_at_the_last_instance_unless_it_has_caused_the_loss() {
    for (is_cause, expected) in [(true, OpenState::Running), (false, OpenState::Stuck)] {
        let mut site = backends("a b");
        if !is_cause {
            site.report("a", AnnouncerState::Down);
            site.wait(60);
        }

        site.write("port", 2);
        site.update("a", 2);
        site.report("a", AnnouncerState::Down);
        site.wait(if is_cause { 10 } else { 100 });
        assert_ne!(site.ask("b", 2), "ok");
        assert_eq!(list_open(&site, &group("app").key), [expected]);
    }
}

#[test]
fn an_expiring_key_is_no_suspect() {
    let flag = format!("{}/flag", group("app").key);

    for (key, index) in [(&*flag, 2), (&*flag, 4), ("/services/db/c", 2)] {
        let mut site = Site::new("a b");
        site.facts.keys.push("/services/db".to_owned());
        site.history.temporary.insert(key.to_owned(), index);
        let change = site.write("port", 3);

        site.fail("a", 3, Phase::RolledBack);
        assert_eq!(site.outcome(change), "failed");
        assert!(site.undone.contains(&change), "{key} {index}");
    }
}

fn set_omissions(site: &mut Site, host: &str, has_omissions: bool) {
    let report = site.hook_reports.hosts.entry(host.to_owned()).or_default();
    report.has_omissions = has_omissions;
}

#[test]
fn an_incomplete_report_fails_a_change_without_undoing_it() {
    for is_incomplete_before in [true, false] {
        let mut site = Site::new("a");
        set_omissions(&mut site, "full", is_incomplete_before);
        let change = site.write("port", 2);
        site.wait(1);

        set_omissions(&mut site, "full", true);
        site.update("a", 2);
        site.wait(30);
        assert_eq!(site.outcome(change), "failed");
        assert!(site.undone.is_empty());

        site.drain("full", Cause::Operator, true);
        let next = site.write("port", 3);
        site.update("a", 3);
        assert_eq!(site.outcome(next), "succeeded");
    }
}

#[test]
fn an_incomplete_report_fails_no_change_that_its_host_cannot_read() {
    let app = group("app");
    for (prefix, outcome) in [(app.key.as_str(), "failed"), ("/other/", "succeeded")] {
        let mut site = Site::new("a");
        set_omissions(&mut site, "full", true);
        let report = site.hook_reports.hosts.get_mut("full").expect("a report");
        report.readable_prefixes = Some(vec![(app.api, prefix.to_owned())]);

        let change = site.write("port", 2);
        site.update("a", 2);
        site.wait(30);
        assert_eq!(site.outcome(change), outcome);
    }
}

#[test]
fn a_change_is_not_undone_if_an_omitted_status_may_hide_a_local_edit() {
    for is_edited in [None, Some(false)] {
        let mut site = Site::new("a");
        set_omissions(&mut site, "a", true);
        site.facts.is_edited = is_edited;

        let change = site.write("port", 2);
        site.fail("a", 2, Phase::RolledBack);
        site.wait(30);
        assert_eq!(site.outcome(change), "failed");
        assert_eq!(site.undone.is_empty(), is_edited.is_none());
    }
}

#[test]
fn a_change_waits_for_a_hook_that_only_a_later_report_has_room_for() {
    let mut site = Site::new("a");
    set_omissions(&mut site, "full", true);
    let change = site.write("port", 2);
    site.update("a", 2);

    set_omissions(&mut site, "full", false);
    for (applied, outcome) in [(1, "in progress"), (2, "succeeded")] {
        let late = group("late");
        let report = site.hook_reports.hosts.get_mut("full").expect("a report");
        let progress = &mut report.hooks.entry(late.clone()).or_default().progress;
        progress.applied = applied;
        progress.scope = KeyScope {
            api: late.api,
            keys: vec![late.key],
            recursive: true,
        };

        site.wait(30);
        assert_eq!(site.outcome(change), outcome);
    }
}

#[test]
fn a_success_with_keys_that_a_restore_has_lost_completes_no_change() {
    let mut site = Site::new("a");
    let change = site.write("port", 2);
    site.wait(1);
    site.recover(100, 100);

    site.pass("a", 3);
    site.wait(10);
    assert_eq!(site.outcome(change), "in progress");
    site.update("a", (100, "2"));
    assert_eq!(site.outcome(change), "succeeded");
}

#[test]
fn a_restored_halt_is_not_blamed_on_the_last_change_in_the_backup() {
    let mut site = Site::new("a");
    site.fail("a", 2, Phase::RolledBack);
    let correction = site.write("port", 3);
    site.recover(100, 100);

    site.update("a", (100, "3"));
    assert_eq!(site.outcome(correction), "succeeded");
}
