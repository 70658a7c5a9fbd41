//! The rules, case by case.

use super::*;
use crate::api::Api;
use crate::fleet::rollout::change::{REASON_MAX, RECORDS_MAX, ROLLOUTS_OF_HOST_MAX};
use crate::fleet::rollout::*;

pub(crate) fn group() -> Group {
    Group {
        api: Api::V2,
        key: "/app".to_owned(),
        hook: "app".to_owned(),
    }
}

pub(crate) fn view(index: u64, state: &str) -> View {
    View {
        index,
        state: state.to_owned(),
        content: state.to_owned(),
        gap: None,
    }
}

fn ask(view: View, condition: Condition) -> RolloutStep {
    RolloutStep::Ask {
        view,
        condition,
        is_retry: false,
        is_overdue: false,
    }
}

fn failed(view: View, phase: Phase) -> RolloutStep {
    RolloutStep::Failed {
        view,
        phase,
        reason: "exit 1".to_owned(),
        is_new: false,
    }
}

fn change(host: &str, seen: u64, step: RolloutStep) -> Change {
    let request = Request {
        seen,
        // The host `wide` alone would allow more.
        at_once: if host == "wide" { 5 } else { 1 },
        recursive: host != "flat",
        step,
        hook: None,
    };
    let (group, host) = (group(), host.to_owned());
    Change::Step {
        group,
        host,
        instance: None,
        origin: None,
        request,
    }
}

impl Records {
    /// Returns the verdict in a word, and the host that it names.
    fn send(&mut self, host: &str, step: RolloutStep) -> String {
        match self
            .apply(&change(host, self.revision, step))
            .expect("valid")
        {
            Verdict::Accepted => "ok".to_owned(),
            Verdict::Outdated => "outdated".to_owned(),
            Verdict::Wait(Obstacle::Halted { host, .. }) => format!("halted {host}"),
            Verdict::Wait(Obstacle::Busy { host, .. }) => format!("busy {host}"),
            Verdict::Wait(Obstacle::Precedence { host }) => format!("after {host}"),
            Verdict::Wait(Obstacle::Recursive { host }) => format!("unlike {host}"),
            Verdict::Wait(Obstacle::Rebooting) => "rebooting".to_owned(),
            Verdict::Wait(other) => other.to_string(),
        }
    }

    fn ask(&mut self, host: &str, index: u64, state: &str) -> String {
        self.send(host, ask(view(index, state), Condition::Working))
    }

    fn pass(&mut self, host: &str, index: u64, state: &str) {
        let view = view(index, state);
        assert_eq!(self.send(host, RolloutStep::Applied { view }), "ok");
    }

    fn fail(&mut self, host: &str, index: u64, state: &str, phase: Phase) {
        assert_eq!(self.ask(host, index, state), "ok");
        assert_eq!(self.send(host, failed(view(index, state), phase)), "ok");
    }

    fn order(&mut self, host: Option<&str>, seen: u64) {
        let group = group();
        let change = match host.map(str::to_owned) {
            Some(host) => Change::Release { group, host, seen },
            None => Change::Resume { group, seen },
        };
        assert_eq!(self.apply(&change), Ok(Verdict::Accepted));
    }

    fn set_drain(
        &mut self,
        cause: Cause,
        reason: Option<&str>,
        seen: u64,
    ) -> Result<Verdict, Refusal> {
        let (host, reason) = ("a".to_owned(), reason.map(str::to_owned));
        self.apply(&Change::Drain {
            host,
            cause,
            reason,
            seen,
            services: None,
        })
    }
}

#[test]
fn the_smallest_at_once_wins_and_waiting_writes_once() {
    let mut records = Records::default();
    assert_eq!(records.ask("a", 5, "x"), "ok");
    assert_eq!(records.ask("wide", 5, "x"), "busy a");
    let revision = records.revision;
    assert_eq!(records.ask("wide", 5, "x"), "busy a");
    assert_eq!(records.revision, revision);
    records.pass("a", 5, "x");
    assert_eq!(records.ask("wide", 5, "x"), "ok");
}

#[test]
fn a_halt_covers_its_state_at_any_index_and_older_views_until_the_keys_change() {
    let mut records = Records::default();
    records.fail("a", 10, "bad", Phase::RolledBack);
    for (index, state) in [(10, "bad"), (19, "bad"), (8, "older")] {
        assert_eq!(records.ask("b", index, state), "halted a");
    }
    assert_eq!(
        records.send("new", ask(view(12, "bad"), Condition::New)),
        "halted a"
    );
    records.pass("a", 20, "good");
    assert_eq!(records.overview().rollouts[0].halt, None);
    assert_eq!(records.ask("b", 19, "bad"), "halted a", "b lags");
    assert_eq!(records.ask("a", 30, "bad"), "ok", "written again");
    assert_eq!(
        records.send("new", ask(view(30, "bad"), Condition::New)),
        "ok"
    );
}

#[test]
fn other_directories_end_a_halt_only_by_passing_on_the_failed_host() {
    let mut records = Records::default();
    let [one, two, three] = ["1", "2", "3"].map(|listing| View::to_state("values", listing));
    records.pass("c", 12, &three);
    records.fail("a", 10, &one, Phase::RolledBack);
    assert_eq!(records.ask("b", 11, &two), "halted a");
    records.fail("a", 11, &two, Phase::RolledBack);
    assert_eq!(records.ask("b", 12, &three), "halted a");
    records.pass("a", 15, &three);
    for index in [11, 13] {
        assert_eq!(records.ask("b", index, &two), "halted a", "b lags");
    }
    assert_eq!(records.ask("b", 15, &three), "ok");
}

#[test]
fn a_hook_that_is_not_recursive_neither_ends_nor_misses_the_halt_of_one_that_is() {
    let mut records = Records::default();
    records.pass("flat", 11, "part");
    records.fail("a", 10, "bad", Phase::Rejected);
    records.pass("flat", 12, "part");
    assert_eq!(records.ask("flat", 13, "part"), "unlike a");
    assert_eq!(records.ask("b", 14, "bad"), "halted a");
    records.pass("a", 20, "no keys below");
    assert_eq!(records.ask("flat", 20, "no keys below"), "ok");
}

#[test]
fn only_the_failed_host_tries_again_with_other_templates_or_after_a_failed_check() {
    let mut records = Records::default();
    records.fail("a", 10, "x", Phase::RolledBack);
    assert_eq!(records.ask("a", 10, "x"), "halted a");
    let content = "edited".to_owned();
    let edited = ask(
        View {
            content,
            ..view(10, "x")
        },
        Condition::Working,
    );
    assert_eq!(records.send("b", edited.clone()), "halted a");
    assert_eq!(records.send("a", edited), "ok");
    records.pass("a", 10, "x");
    records.fail("b", 10, "x", Phase::Rejected);
    assert_eq!(records.ask("c", 10, "x"), "halted b");
    assert_eq!(records.ask("b", 10, "x"), "ok");
}

#[test]
fn a_late_order_or_report_does_not_undo_a_newer_step() {
    let mut records = Records::default();
    records.fail("a", 10, "x", Phase::RollingBack);
    let seen = records.revision;
    records.order(None, seen);
    records.send("a", failed(view(10, "x"), Phase::RolledBack));
    assert_eq!(records.ask("b", 10, "x"), "after a", "still resumed");
    records.fail("a", 10, "x", Phase::Failed);
    let before = records.clone();
    records.order(None, seen);
    records.order(Some("a"), seen);
    let late = change("a", seen, RolloutStep::Applied { view: view(9, "w") });
    assert_eq!(records.apply(&late), Ok(Verdict::Outdated));
    assert_eq!(records, before);
    records.send("a", RolloutStep::Leave);
    assert_eq!(records.apply(&late), Ok(Verdict::Outdated));
}

#[test]
fn a_broken_host_keeps_its_turn_also_when_reinstalled_and_goes_last_when_released() {
    let mut records = Records::default();
    records.fail("a", 10, "x", Phase::Failed);
    assert_eq!(
        records.send("a", ask(view(10, "x"), Condition::New)),
        "halted a"
    );
    assert_eq!(records.ask("b", 20, "y"), "busy a");
    let again = ask(view(20, "y"), Condition::Unfinished);
    assert_eq!(records.send("a", again.clone()), "ok");
    records.order(Some("a"), records.revision);
    assert_eq!(records.send("a", again), "after b");
    assert_eq!(records.ask("b", 20, "y"), "ok");
}

#[test]
fn a_broken_host_that_a_backup_lacks_counts_from_its_report() {
    let mut records = Records::default();
    records.send("a", failed(view(10, "x"), Phase::Failed));
    assert_eq!(records.ask("b", 20, "y"), "busy a");
}

#[test]
fn after_a_restore_each_known_host_counts_until_it_reports_or_is_released() {
    let mut records = Records::default();
    for host in ["a", "b", "gone"] {
        records.pass(host, 5, "x");
    }
    records.recover(10, 10);
    assert_eq!(records.ask("a", 20, "y"), "busy b");
    records.pass("b", 20, "y");
    assert_eq!(records.ask("a", 20, "y"), "busy gone");
    records.order(Some("gone"), records.revision);
    assert_eq!(
        records.rollouts[&group()].hosts["gone"].phase,
        Phase::Waiting
    );
    records.recover(10, 10);
    records.pass("b", 20, "y");
    assert_eq!(records.ask("a", 20, "y"), "ok");
}

#[test]
fn a_state_that_a_restore_has_lost_ends_no_halt() {
    let mut records = Records::default();
    records.send("a", failed(view(10, "bad"), Phase::RolledBack));
    records.recover(1000, 1);
    records.pass("a", 20, "lost");
    assert_eq!(records.ask("a", 1000, "bad"), "halted a");
    // The backup may have keys that no host had read.
    assert_eq!(records.ask("a", 1000, "new"), "ok");
}

#[test]
fn drains_of_both_causes_are_independent_and_forgotten_with_the_host() {
    let mut records = Records::default();
    for (cause, reason) in [(Cause::Operator, "disk"), (Cause::Reboot, "kernel")] {
        assert_eq!(
            records.set_drain(cause, Some(reason), records.revision),
            Ok(Verdict::Accepted)
        );
    }
    assert_eq!(records.ask("a", 5, "x"), "rebooting");
    let seen = records.revision;
    assert_eq!(
        records.set_drain(Cause::Reboot, None, seen),
        Ok(Verdict::Accepted)
    );
    assert_eq!(
        records.set_drain(Cause::Reboot, Some("late"), seen),
        Ok(Verdict::Outdated)
    );
    assert_eq!(records.ask("a", 5, "x"), "ok");
    let own = records.own("a");
    assert_eq!(
        (own.drains.len(), &*own.drains[0].reason, own.turns),
        (1, "disk", vec![group()])
    );
    records
        .apply(&Change::Forget("a".to_owned()))
        .expect("valid");
    assert!(records.drains.is_empty() && records.rollouts.is_empty());
}

#[test]
fn the_records_are_bounded() {
    let mut records = Records::default();
    let long = "é".repeat(REASON_MAX + 1);
    assert_eq!(
        records.set_drain(Cause::Reboot, Some(&long), 1),
        Err(Refusal::LongReason)
    );
    let mut register = |number: usize| {
        let mut change = change(
            "a",
            records.revision,
            RolloutStep::Applied { view: view(1, "x") },
        );
        if let Change::Step { group, .. } = &mut change {
            group.hook = number.to_string();
        }
        records.apply(&change).map(drop)
    };
    (0..ROLLOUTS_OF_HOST_MAX)
        .try_for_each(&mut register)
        .expect("allowed");
    assert_eq!(
        (register(ROLLOUTS_OF_HOST_MAX), register(0)),
        (Err(Refusal::TooMany), Ok(()))
    );
    let drains =
        (0..RECORDS_MAX).map(|number| ((number.to_string(), Cause::Reboot), String::new()));
    records.drains.extend(drains);
    assert_eq!(
        records.set_drain(Cause::Reboot, Some(""), records.revision),
        Err(Refusal::TooMany)
    );
}
