//! Tests of the conditions and the summary of hooks.

use super::*;

fn hook(change: impl FnOnce(&mut HookStatus)) -> HookStatus {
    let mut hook = HookStatus {
        index: Some(7),
        process: Some((1, 1)),
        ..HookStatus::default()
    };
    change(&mut hook);
    hook
}

#[test]
fn the_summary_counts_and_names() {
    let proxy = hook(|hook| (0..3).for_each(|_| hook.fail(String::from("exit 1"), 90)));
    let motd = hook(|hook| hook.fail(String::from("exit 2"), 90));
    let slow = hook(|hook| hook.running_since = Some(60));
    let mut hooks = Statuses::from([
        (String::from("proxy"), proxy.clone()),
        (String::from("motd"), motd),
        (String::from("slow"), slow),
    ]);
    assert_eq!(
        summarize(&hooks, 100),
        "2 failing (motd: exit 2, 1 try; proxy: exit 1, 3 tries), 1 running 40 s"
    );
    hooks.clear();
    hooks.insert(String::from("a"), hook(|hook| hook.succeed(1)));
    hooks.insert(String::from("b"), hook(|hook| hook.index = None));
    hooks.insert(String::from("c"), hook(|hook| hook.process = None));
    hooks.insert(String::from("d"), hook(|hook| hook.is_cut_off = true));
    assert_eq!(
        summarize(&hooks, 9),
        "2 waiting for the cluster, 1 not running, 1 up to date"
    );
    let stopped = HookStatus {
        stopped: true,
        ..proxy
    };
    let hooks = Statuses::from([(String::from("x"), stopped)]);
    assert_eq!(summarize(&hooks, 9), "1 stopped (x: exit 1, 3 tries)");
}

#[test]
fn a_start_ends_with_an_error_or_after_ten_seconds() {
    let mut status = hook(|hook| (hook.index, hook.started_at) = (None, Some(100)));
    let seen = [99, 100, 109, 110].map(|now| status.is_starting(now));
    assert_eq!(seen, [false, true, true, false]);
    status.block("connection refused");
    assert!(!status.is_starting(100));
}

#[test]
fn a_follower_is_failing_after_ten_seconds_without_its_keys() {
    let mut status = hook(|hook| hook.follower = Some(FollowerFacts::default()));
    status.cut_off_since = Some(100);

    let is_failing = |now| status.to_follower(now).expect("a follower").is_failing;
    assert_eq!([109, 110].map(is_failing), [false, true]);
}

#[test]
fn a_success_ends_a_failure() {
    let mut status = hook(|hook| hook.fail(String::from("exit 1"), 90));
    assert_eq!(status.condition(), Condition::Failing);
    status.succeed(95);
    assert_eq!(status.condition(), Condition::UpToDate);
    assert_eq!((status.successes, status.failures), (1, 1));
}

#[test]
fn status_files_of_ended_processes_are_not_running() {
    let directory = tempfile::tempdir().expect("a directory");
    let id = std::process::id();
    let started = started_at(id).expect("this process");
    for (name, process) in [("here", (id, started)), ("ended", (id, started + 1))] {
        let status = hook(|hook| hook.process = Some(process));
        let text = serde_json::to_string(&status).expect("JSON");
        std::fs::write(directory.path().join(format!("{name}.status")), text).expect("written");
    }
    std::fs::write(directory.path().join("damaged.status"), "{").expect("written");
    let hooks = read_all(directory.path()).expect("read");
    assert_eq!(hooks["here"].condition(), Condition::UpToDate);
    assert_eq!(hooks["ended"].condition(), Condition::NotRunning);
    assert_eq!(hooks.len(), 2);
}

#[test]
fn a_balancer_fails_as_a_follower_only_if_it_cannot_follow() {
    let mut status = hook(|hook| {
        hook.follower = Some(FollowerFacts::default());
        hook.following = Some(super::Following::default());
        hook.rolled_back = Some(String::from("verify: exit 1"));
    });
    assert!(!status.to_follower(0).expect("a follower").is_failing);

    status.following.get_or_insert_default().fault = Some(String::from("check: exit 1"));
    assert!(status.to_follower(0).expect("a follower").is_failing);
}
