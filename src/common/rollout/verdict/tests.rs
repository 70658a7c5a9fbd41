//! Tests of the verdict, each of which feeds a job the responses of a member.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};

use oxetcd_fleet::history::HistoryEntry;
use oxetcd_fleet::rollout::ChangeProgress;

use super::ChangeRole::{Adopted, OtherKeys, Own, Replaces};
use super::ChangeVerdict::{Failed, InForce, InForceExcept, Waiting};
use super::change::judge_change;
use super::{
    AwaitedInstances, ChangeFault, ChangeVerdict, Goal, Job, JobObservations, KeysProgress,
    Question, decide,
};

/// Parses a list such as `h1:applied h2:failed`.
fn hooks(stages: &str) -> Value {
    let to_hook = |word: &str| {
        let (host, stage) = word.split_once(':').expect("a host and a stage");
        json!({"host": host, "api": "v2", "key": "/app", "hook": "app", "stage": stage})
    };
    stages.split_whitespace().map(to_hook).collect()
}

fn parse(progress: Value) -> ChangeProgress {
    serde_json::from_value(progress).expect("a progress")
}

fn ended(outcome: &Value, stages: &str) -> ChangeProgress {
    parse(json!({"outcome": outcome, "hooks": hooks(stages)}))
}

fn running(last_change: u64) -> ChangeProgress {
    parse(json!({"outcome": {"kind": "in-progress"}, "lastChange": last_change}))
}

fn succeeded() -> ChangeProgress {
    ended(&json!({"kind": "succeeded"}), "h1:applied")
}

fn failure(suspects: &[u64], undo: &str) -> Value {
    let suspects = suspects
        .iter()
        .map(|id| json!({"kind": "change", "id": id}));
    json!({"kind": "failed", "suspects": Vec::from_iter(suspects), "undo": {"kind": undo}})
}

fn begin(goal: Goal, change: Option<u64>, start: Value) -> JobObservations {
    JobObservations::new(Job {
        goal,
        change,
        start: parse(start),
        ..Job::default()
    })
}

fn except(host: &str, fault: ChangeFault) -> ChangeVerdict {
    InForceExcept(BTreeSet::from([host.to_owned()]), fault)
}

/// Begins an attempt at `second` to answer the question that the job must be asking.
fn ask(seen: &mut JobObservations, question: Question, second: u64) {
    assert_eq!(decide(seen), Waiting(question));
    seen.begin_attempt(question, Duration::from_secs(second));
}

/// Confirms that no key differs from the file, and returns the verdict.
fn confirm_values(seen: &mut JobObservations) -> ChangeVerdict {
    assert_eq!(decide(seen), Waiting(Question::Values));
    seen.record_values(Vec::new(), Vec::new());
    decide(seen)
}

#[test]
fn a_change_is_in_force_beside_a_broken_host_only_if_all_others_run_it_and_it_is_no_suspect() {
    for (suspects, stages, is_in_force) in [
        (vec![], "h1:applied h2:failed", true),
        (vec![], "h1:applied h2:unable h3:silent", true),
        (vec![4], "h1:applied h2:failed", true),
        (vec![5], "h1:applied h2:failed", false),
        (vec![], "h1:applied h2:failed h3:halted", false),
        (vec![], "h1:applied h2:failed h3:waiting", false),
        (vec![], "h1:drained h2:failed", false),
        (vec![], "h2:applied h2:failed", false),
    ] {
        let mut progress = ended(&failure(&suspects, "not-requested"), stages);
        let expected = if is_in_force {
            except("h2", ChangeFault::Change(5))
        } else {
            Failed(ChangeFault::Change(5))
        };
        assert_eq!(judge_change(5, &progress), expected, "{stages}");

        progress.undone_by = Some(6);
        assert_eq!(judge_change(5, &progress), Failed(ChangeFault::Change(5)));
    }
}

#[test]
fn a_failure_is_final_once_the_rollback_has_ended_and_the_undo_is_recorded() {
    let mut seen = begin(Goal::File, Some(5), json!({}));
    let mut progress = ended(&failure(&[5], "done"), "h1:failed");

    for (is_rolling_back, undone_by) in [(false, None), (true, Some(6)), (false, Some(6))] {
        assert_eq!(decide(&seen), Waiting(Question::Change(5, Own)));
        progress.is_rolling_back = is_rolling_back;
        progress.undone_by = undone_by;
        seen.record_change(5, progress.clone());
    }
    assert_eq!(decide(&seen), Failed(ChangeFault::Change(5)));
}

#[test]
fn a_replaced_change_shares_the_verdict_of_its_successor() {
    let mut seen = begin(Goal::File, Some(5), json!({}));
    let outcome = json!({"kind": "superseded", "by": 6, "result": "later-applied"});
    seen.record_change(5, ended(&outcome, ""));
    seen.record_change(6, running(6));

    let question = Question::Change(6, Replaces(5));
    assert_eq!(decide(&seen), Waiting(question));
    seen.give_up(question);
    assert_eq!(decide(&seen), Failed(ChangeFault::Change(6)));
}

#[test]
fn a_file_fails_if_an_earlier_change_with_one_of_its_values_is_undone() {
    let mut seen = begin(Goal::File, Some(5), json!({"inProgress": [3, 4]}));
    seen.record_change(5, succeeded());
    ask(&mut seen, Question::Overlap(3), 0);
    seen.record_overlap(3, false);
    seen.record_overlap(4, true);

    ask(&mut seen, Question::Change(4, OtherKeys), 0);
    let mut undone = ended(&failure(&[4], "done"), "h2:failed");
    undone.undone_by = Some(6);
    seen.record_change(4, undone);
    assert_eq!(decide(&seen), Failed(ChangeFault::OtherChange(4)));
}

#[test]
fn a_job_waits_for_a_concurrent_change_but_not_for_the_next_job() {
    let mut seen = begin(Goal::File, Some(5), json!({}));
    seen.record_change(5, running(6));
    seen.record_change(5, succeeded());
    seen.record_present(parse(json!({"inProgress": [6, 7]})));

    ask(&mut seen, Question::Change(6, OtherKeys), 0);
    seen.record_change(6, running(7));
    seen.record_change(6, succeeded());
    assert_eq!(confirm_values(&mut seen), InForce);
}

#[test]
fn a_lagging_hook_must_catch_up_once_and_gets_time_to_retry() {
    // These responses have no `lagging`, so all their hooks count.
    let start = json!({"hooks": hooks("h1:waiting h2:waiting h3:waiting")});
    let mut seen = begin(Goal::File, Some(5), start);
    seen.record_change(5, succeeded());
    seen.record_present(ChangeProgress::default());

    for (second, stages, has_advanced) in [
        (0, "h1:failed h2:applied h3:changing", true),
        (10, "h1:failed h2:waiting h3:changing", false),
        (12, "h1:failed h2:waiting h3:failed", false),
        (13, "h1:failed h2:waiting h3:failed", false),
    ] {
        ask(&mut seen, Question::Lagging, second);
        let present = parse(json!({"hooks": hooks(stages)}));
        assert_eq!(seen.record_lagging(&present), has_advanced, "{second}");
    }
    assert_eq!(
        decide(&seen),
        Failed(ChangeFault::Lagging { is_overdue: false })
    );
    assert_eq!(seen.lagging_results().len(), 1);
}

#[test]
fn a_hook_without_a_report_has_not_caught_up() {
    let mut seen = begin(Goal::File, Some(5), json!({"lagging": hooks("h2:waiting")}));
    seen.record_change(5, succeeded());
    seen.record_present(ChangeProgress::default());

    for (second, lacks_reports) in [(0, true), (100, true), (101, false)] {
        ask(&mut seen, Question::Lagging, second);
        seen.record_lagging(&parse(json!({"lacksReports": lacks_reports})));
    }
    assert_eq!(confirm_values(&mut seen), InForce);
}

#[test]
fn a_job_without_a_change_checks_the_keys_again_after_each_other_job() {
    let mut seen = begin(Goal::File, None, json!({"inProgress": [4]}));
    ask(&mut seen, Question::Change(4, Adopted), 0);
    seen.record_change(4, succeeded());

    for undone in [vec![5], vec![5, 7], vec![5, 7]] {
        ask(&mut seen, Question::Keys, 0);
        seen.record_keys(KeysProgress {
            is_halted: true,
            ..KeysProgress::default()
        });
        ask(&mut seen, Question::OtherJobs, 0);
        seen.record_ended_jobs(undone);
    }
    assert_eq!(decide(&seen), Failed(ChangeFault::Halted));
}

#[test]
fn an_undo_fails_a_wait_before_the_leader_has_processed_it() {
    let history = [(8, Some(7)), (7, None), (6, None)].map(|(id, undoes)| HistoryEntry {
        id,
        undoes,
        ..HistoryEntry::default()
    });

    for (open, expected) in [
        (vec![7], Failed(ChangeFault::Undone { id: 7, by: 8 })),
        (vec![6], InForce),
        (vec![7, 8], InForce),
    ] {
        let mut seen = begin(Goal::Rollouts, None, json!({}));
        seen.record_keys(KeysProgress::default());
        ask(&mut seen, Question::Reversals, 0);
        seen.record_reversals(Vec::new(), &open, history.to_vec());
        assert_eq!(decide(&seen), expected, "{open:?}");
    }
}

#[test]
fn a_wait_without_a_response_or_without_all_reports_never_succeeds() {
    for has_response in [false, true] {
        let mut seen = begin(Goal::Rollouts, None, json!({}));
        if has_response {
            seen.record_keys(KeysProgress {
                may_miss_hook: true,
                ..KeysProgress::default()
            });
        }

        ask(&mut seen, Question::Keys, 0);
        ask(&mut seen, Question::Keys, 100);
        seen.give_up(Question::Keys);
        assert_eq!(
            decide(&seen),
            Failed(ChangeFault::Lagging { is_overdue: true })
        );
    }
}

#[test]
fn an_undo_waits_a_limited_time_for_its_leftovers_and_must_stay_in_force() {
    for (undone_by, expected) in [
        (None, InForce),
        (Some(6), Failed(ChangeFault::Undone { id: 5, by: 6 })),
    ] {
        let mut seen = begin(Goal::Undo, Some(5), json!({}));
        let progress = ChangeProgress {
            awaits_leftovers: true,
            undone_by,
            ..succeeded()
        };
        seen.record_change(5, progress);

        for second in [30, 39, 40] {
            ask(&mut seen, Question::Leftovers(5), second);
        }
        assert_eq!(decide(&seen), expected);
    }
}

#[test]
fn an_instance_gets_time_to_return_unless_the_time_is_over() {
    let down = except("h2", ChangeFault::Instances);
    for (state, is_overdue, last_second, expected) in [
        ("healthy", false, 0, InForce),
        ("silent", false, 0, InForce),
        ("unconfirmed", false, 10, InForce),
        ("down", false, 30, down.clone()),
        ("down", true, 2, down),
    ] {
        let mut seen = JobObservations::new(Job {
            instances: Some(AwaitedInstances {
                site: "live".to_owned(),
                only: Some(BTreeSet::from([("shop".to_owned(), "h2".to_owned())])),
            }),
            ..Job::default()
        });
        let hosts = [("h1", "down"), ("h2", state)]
            .map(|(name, state)| json!({"name": name, "state": state, "level": "ok"}));
        let view = json!({
            "services": [{"name": "shop", "state": "", "level": "ok", "healthy": 0, "expected": 2, "hosts": hosts}],
            "findings": [],
        });

        for second in 0..=last_second {
            ask(&mut seen, Question::Instances, second);
            seen.record_instances(serde_json::from_value(view.clone()).expect("a view"));
            if is_overdue {
                seen.give_up(Question::Instances);
            }
        }
        assert_eq!(decide(&seen), expected, "{state}");
    }
}
