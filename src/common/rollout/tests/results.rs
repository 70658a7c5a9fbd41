//! Outcomes and waits while a host's report is older or newer than its steps.

use oxetcd_fleet::rollout::history::KeyChange;
use oxetcd_fleet::rollout::progress::HookFailure;

use super::site::*;
use crate::coordinator::{FleetHooks, ReportedHook};

impl Site {
    fn report_progress(&mut self, progress: HookProgress) {
        let app = group("app");
        let hook = ReportedHook {
            progress: HookProgress {
                has_rollout: self.table.state().participant("a", &app).is_some(),
                scope: KeyScope {
                    api: app.api,
                    keys: vec![app.key],
                    recursive: true,
                },
                ..progress
            },
            is_trusted: true,
        };
        let report = self.hook_reports.hosts.entry("a".to_owned()).or_default();
        report.hooks.insert(group("app"), hook);
        self.wait(1);
    }

    /// Returns what `rollout wait` shows for the keys at `index`.
    fn present_stage(&self, index: u64) -> HookStage {
        let fleet = FleetHooks::new(self.table.state(), &self.hook_reports);
        fleet.find(&group("app"), "a").rate_present(index - 1).stage
    }
}

fn failing(index: u64, seen: Option<u64>) -> HookProgress {
    let failure = HookFailure {
        first_index: index,
        index,
        seen,
        ..HookFailure::default()
    };
    HookProgress {
        applied: 1,
        failure: Some(failure),
        ..HookProgress::default()
    }
}

#[test]
fn a_reported_failure_does_not_outlast_a_later_success() {
    // The report is numbered, has no number, or has a number from before a restore.
    for seen in [Some(2), None, Some(1000)] {
        // The host passes with the same keys at a retry, or with corrected ones.
        for passed in [2, 3] {
            let mut site = Site::new("a");
            site.fail("a", 2, Phase::Rejected);
            site.report_progress(failing(2, seen));
            site.update("a", passed);
            assert_eq!(site.present_stage(passed), HookStage::Applied);

            let change = site.write("port", 4);
            site.fail("a", 4, Phase::RolledBack);
            site.report_progress(failing(4, seen));
            assert_eq!(site.undone, [change], "{seen:?}, {passed}");
        }
    }
}

#[test]
fn a_reported_failure_counts_if_it_follows_the_last_step() {
    let mut site = Site::new("a");
    site.update("a", 2);
    site.report_progress(failing(2, Some(site.revision())));
    assert_eq!(site.present_stage(2), HookStage::Failed);
}

#[test]
fn the_edits_of_the_failed_attempt_decide_the_undo() {
    for is_edited in [false, true] {
        for is_in_step in [false, true] {
            let mut site = Site::new("a");
            site.report_progress(HookProgress {
                applied: 1,
                is_edited: !is_edited,
                ..HookProgress::default()
            });

            site.facts.is_edited = is_in_step.then_some(is_edited);
            let change = site.write("port", 2);
            site.fail("a", 2, Phase::RolledBack);
            if !is_in_step {
                site.report_progress(HookProgress {
                    is_edited,
                    ..failing(2, None)
                });
            }

            assert_eq!(site.outcome(change), "failed");
            assert_eq!(site.undone.is_empty(), is_edited);
        }
    }
}

#[test]
fn a_failure_just_before_a_reboot_is_undone_afterwards() {
    let mut site = Site::new("");
    assert_eq!(site.reboot("a"), "ok");
    let change = site.write("port", 2);
    site.report_progress(failing(2, None));
    site.wait(10);
    assert_eq!(site.outcome(change), "in progress");

    site.drain("a", Cause::Reboot, false);
    assert_eq!(site.undone, [change]);
}

#[test]
fn a_change_waits_for_the_retry_that_a_resume_allows() {
    let mut site = Site::new("a");
    site.fail("a", 2, Phase::Rejected);
    let change = site.write("port", 3);
    site.fail("a", 3, Phase::Rejected);

    site.resume(site.revision());
    site.wait(10);
    site.update("a", 3);
    assert_eq!(site.outcome(change), "succeeded");
}

#[test]
fn a_change_that_is_repeated_before_any_host_sees_its_undo_is_undone_again() {
    let mut site = Site::new("a b");
    let first = site.write("port", 2);
    site.fail("a", 2, Phase::RolledBack);

    let app = group("app");
    let undo = KeyChange {
        api: app.api,
        since: 2,
        undoes: Some(first),
        ..KeyChange::default()
    };
    site.history.append(undo, &format!("{}/port", app.key), 0);
    let second = site.write("port", 4);
    assert_eq!(site.ask("a", (4, "2")), HALTED);
    assert_eq!(site.undone, [first, second]);
}

#[test]
fn a_late_report_of_an_undone_failure_does_not_excuse_the_next_change() {
    let mut site = Site::new("a b");
    let first = site.write("port", 2);
    site.fail("a", 2, Phase::Rejected);

    let app = group("app");
    let undo = KeyChange {
        api: app.api,
        since: 2,
        undoes: Some(first),
        ..KeyChange::default()
    };
    site.history.append(undo, &format!("{}/port", app.key), 0);
    site.pass("b", (3, "1"));
    assert_eq!(site.ask("a", 2), "ok");

    let second = site.write("port", 4);
    site.report_progress(failing(2, None));
    site.fail("a", 4, Phase::RolledBack);
    site.report_progress(failing(4, None));
    assert_eq!(site.undone, [first, second]);
}

#[test]
fn a_host_that_needs_a_repair_gets_no_grace_unless_its_report_predates_the_change() {
    for (needs_repair_at, has_grace) in [(Some(2), false), (Some(1), true), (None, true)] {
        let mut site = Site::new("a b");
        let change = site.write("port", 2);
        site.update("b", 2);
        site.wait(30);

        assert_eq!(site.ask("a", 2), "ok");
        site.return_turn("a", 2, "read-only file system");
        site.report_progress(HookProgress {
            needs_repair_at,
            ..failing(2, None)
        });
        let is_open = site.table.state().changes[&change].outcome == ChangeOutcome::InProgress;
        assert_eq!(is_open, has_grace, "{needs_repair_at:?}");

        site.wait(21);
        assert_eq!(site.outcome(change), "failed");
    }
}
