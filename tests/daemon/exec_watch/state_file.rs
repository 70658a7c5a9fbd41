//! The state file, and a history that no longer has the missed changes.

use std::fs;

use super::commands::{PRINT_CHANGE, Scene, with_script};
use super::{lines, wait, wait_for_lines};

#[test]
fn missed_changes_run_at_the_start() {
    let scene = Scene::new(&[]);
    scene.put("/w/before", "0");
    let mut watcher = scene.watch_with_state();
    scene.put("/w/a", "1");
    wait_for_lines(&scene.out(), &["set /w/a 1"]);
    watcher.stop(0);
    scene.put("/w/a", "2");
    scene.put("/elsewhere", "x");
    scene.put("/w/b", "3");
    let mut watcher = scene.watch_with_state();
    wait_for_lines(&scene.out(), &["set /w/a 1", "set /w/a 2", "set /w/b 3"]);
    watcher.stop(0);
    let mut watcher = scene.watch_with_state();
    scene.put("/w/c", "4");
    wait_for_lines(
        &scene.out(),
        &["set /w/a 1", "set /w/a 2", "set /w/b 3", "set /w/c 4"],
    );
    watcher.stop(0);
}

#[test]
fn existing_keys_run_at_the_start_if_configured() {
    let scene = Scene::new(&[]);
    scene.put("/w/a", "1");
    scene.put("/w/d/b", "2");
    let arguments = with_script("--initial --state state --recursive /w", PRINT_CHANGE);
    let mut watcher = scene.watch(&arguments);
    scene.put("/w/a", "3");
    wait_for_lines(&scene.out(), &["get /w/a 1", "get /w/d/b 2", "set /w/a 3"]);
    watcher.stop(0);
    // Nothing has changed; it runs for the current value again and continues from there.
    fs::remove_file(scene.out()).expect("removed");
    let mut watcher = scene.watch(&arguments);
    scene.put("/w/a", "4");
    wait_for_lines(&scene.out(), &["get /w/d/b 2", "get /w/a 3", "set /w/a 4"]);
    watcher.stop(0);
}

#[test]
fn after_a_cleared_history_it_runs_for_differences() {
    let scene = Scene::new(&["-watch-history=100"]);
    for key in ["/w/kept", "/w/changed", "/w/gone", "/w/d/gone"] {
        scene.put(key, "1");
    }
    let mut watcher = scene.watch_with_state();
    scene.put("/w/late", "1");
    wait_for_lines(&scene.out(), &["set /w/late 1"]);
    watcher.stop(0);
    scene.put("/w/changed", "2");
    scene.put("/w/new", "3");
    for target in ["/w/gone", "/w/d?recursive=true"] {
        let member = scene.cluster.members[0].client;
        let path = format!("/v2/keys{target}");
        let answer = crate::http::request(member, "DELETE", &path, "", super::TIMEOUT);
        assert_eq!(answer.expect("it serves").status, 200);
    }
    scene.put_elsewhere(200);
    let mut watcher = scene.watch_with_state();
    watcher.wait_until_said("reading all keys");
    let expected = [
        "set /w/late 1",
        "delete /w/gone",
        "delete /w/d/gone",
        "delete /w/d",
        "set /w/changed 2",
        "set /w/new 3",
    ];
    wait_for_lines(&scene.out(), &expected);
    assert!(watcher.said().contains("5 changes"), "{}", watcher.said());
    watcher.stop(0);
    // All of that is handled.
    let mut watcher = scene.watch_with_state();
    scene.put("/w/last", "4");
    wait(|| lines(&scene.out()).len() == 7, || watcher.said());
    watcher.stop(0);
}

/// With a lower index than the old one, and with a higher one.
#[test]
fn a_new_cluster_is_noticed() {
    for others in [0, 40] {
        let mut scene = Scene::new(&[]);
        scene.put("/w/gone", "1");
        let mut watcher = scene.watch_with_state();
        for number in 0..20 {
            scene.put("/w/a", &number.to_string());
        }
        wait(|| lines(&scene.out()).len() == 20, || watcher.said());
        watcher.stop(0);
        fs::remove_file(scene.out()).expect("removed");
        scene.replace_cluster();
        scene.put("/w/a", "new");
        scene.put_elsewhere(others);
        // It ends at the first change, and is started again.
        let failing = with_script("--on-failure stop --state state --recursive /w", "false");
        let mut watcher = scene.start(&failing);
        assert_eq!(watcher.end().code(), Some(1), "{}", watcher.said());
        let said = watcher.said();
        assert!(said.contains("is of another cluster than before"), "{said}");
        assert!(
            said.contains("such as /w/gone; running no command"),
            "{said}"
        );
        let mut watcher = scene.watch_with_state();
        wait_for_lines(&scene.out(), &["set /w/a new"]);
        scene.put("/w/b", "2");
        wait_for_lines(&scene.out(), &["set /w/a new", "set /w/b 2"]);
        watcher.stop(0);
    }
}

#[test]
fn an_unusable_state_file_is_refused() {
    let scene = Scene::new(&[]);
    let start = |state: &str, key: &str| {
        let mut watcher = scene.start(&["--state", state, key, "--", "true"]);
        (watcher.end().code(), watcher.said())
    };
    let mut holder = scene.watch(&["--state", "held", "/a", "--", "true"]);
    wait(
        || scene.directory.path().join("held").exists(),
        || holder.said(),
    );
    let (code, said) = start("held", "/a");
    assert_eq!(code, Some(1));
    assert!(said.contains("held is in use by another process"), "{said}");
    holder.stop(0);
    let (code, said) = start("held", "/b");
    assert_eq!(code, Some(1));
    assert!(
        said.contains("held is the state of a watch of /a, not of /b; remove it"),
        "{said}"
    );
    fs::write(scene.directory.path().join("odd"), "x\n").expect("written");
    let (code, said) = start("odd", "/a");
    assert_eq!(code, Some(1));
    assert!(
        said.contains("odd: not a state file of exec-watch"),
        "{said}"
    );
    let (code, said) = start("no/such/place", "/a");
    assert_eq!(code, Some(1));
    assert!(said.contains("cannot open no/such/place.lock"), "{said}");
}

/// A watched key does not change while others do: the stored index follows, so that no change is missed after a
/// restart. It lags by at most 900 changes, so a history of 1,400 is enough.
#[test]
fn an_unchanged_key_survives_a_busy_store() {
    let scene = Scene::new(&["-watch-history=1500"]);
    let mut watcher = scene.watch_with_state();
    let state = scene.directory.path().join("state");
    let handled = || {
        let lines = lines(&state);
        let line = lines.last().map_or("{}", String::as_str);
        let line: serde_json::Value = serde_json::from_str(line).expect("JSON");
        line["handled"].as_u64().unwrap_or(0)
    };
    // Fewer changes at once than the history holds.
    for _ in 0..4 {
        let last = scene.put_elsewhere(500).expect("an index");
        wait(
            || handled() + 900 >= last,
            || format!("{last} {}", handled()),
        );
    }
    watcher.signal("-KILL");
    watcher.end();
    scene.put_elsewhere(500);
    scene.put("/w/a", "1");
    let mut watcher = scene.watch_with_state();
    wait_for_lines(&scene.out(), &["set /w/a 1"]);
    assert_eq!(watcher.said(), "");
    watcher.stop(0);
}
