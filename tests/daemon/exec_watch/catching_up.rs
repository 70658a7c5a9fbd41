//! Every change that the member still has runs its command.

use serde_json::json;

use super::commands::{PRINT_CHANGE, Scene, with_script};
use super::site::Site;
use super::v3::start;
use super::{wait, wait_for_lines};
use crate::etcdctl::at;

#[test]
fn changes_after_a_compaction_stay_events() {
    let (site, keys) = start();
    keys.put("/a/gone", "0");
    let mut watcher = site.follow_own("");
    watcher.stop(0);
    keys.put("/a/early", "1");
    keys.put("/a/early", "2");
    let revision = keys.delete("/a/gone");
    keys.call("kv/compaction", &json!({ "revision": revision }));
    keys.put("/a/1", "new");
    keys.put("/a/1", "paid");
    keys.delete("/a/1");
    keys.put("/a/early", "3");
    let _watcher = site.follow_own("");
    site.wait_for_log(&[
        "delete /a/gone",
        "set /a/early 2",
        "set /a/1 new",
        "set /a/1 paid",
        "delete /a/1",
        "set /a/early 3",
    ]);
}

#[test]
fn the_rest_of_a_cleared_history_stays_events() {
    let scene = Scene::new(&["-watch-history=100"]);
    let ctl = |line| at(scene.cluster.members[0].client, line, 0, "");
    for key in ["/w/gone", "/w/d/below", "/w/both"] {
        scene.put(key, "0");
    }
    scene.watch_with_state().stop(0);
    ctl("rm /w/gone");
    scene.put("/w/early", "1");
    scene.put("/w/both", "1");
    scene.put_elsewhere(200);
    scene.put("/w/o/1", "new");
    scene.put("/w/o/1", "paid");
    ctl("rm /w/o/1");
    ctl("rm --recursive /w/d");
    scene.put("/w/both", "2");
    let watcher = scene.watch_with_state();
    watcher.wait_until_said("7 changes");
    scene.put("/w/last", "3");
    let expected = [
        "delete /w/gone",
        "set /w/early 1",
        "set /w/o/1 new",
        "set /w/o/1 paid",
        "delete /w/o/1",
        "delete /w/d",
        "set /w/both 2",
        "set /w/last 3",
    ];
    wait_for_lines(&scene.out(), &expected);
}

#[test]
fn initial_skips_no_change_across_a_restart() {
    for api in ["v2", "v3"] {
        let site = Site::new(&[]);
        let put = site.add_both(api);
        let hook = site.read("hooks.d/log.yaml").expect("written");
        site.write("hooks.d/log.yaml", &(hook + "initial: true\n"));
        site.ctl(&format!("{put} /a/same 0 && etcdctl {put} /a/m 0"));
        let mut watcher = site.start();
        let mut expected = vec!["get /a/same 0", "get /a/m 0"];
        site.wait_for_log(&expected);
        watcher.stop(0);
        for value in ["a", "b", "c"] {
            site.ctl(&format!("{put} /a/m {value}"));
        }
        let _watcher = site.start();
        site.ctl(&format!("{put} /a/last 1"));
        expected.extend([
            "get /a/same 0",
            "set /a/m a",
            "set /a/m b",
            "set /a/m c",
            "set /a/last 1",
        ]);
        site.wait_for_log(&expected);
    }
}

#[test]
fn every_key_that_is_text_runs_the_command() {
    let (site, keys) = start();
    site.write(
        "hooks.d/once.yaml",
        "api: v3\nkey: /a\nonce: true\nwait: {min: 0}\ncommand: echo >>ran\n",
    );
    site.add_both("v3");
    keys.write(&[(b"/a/\xfe", Some(b"0"))]);
    let _watcher = site.start();
    site.wait_for_status("3 up to date");
    keys.put("/a/u/http://10.0.0.3:80", "1");
    site.wait_for("ran", "\n\n");
    keys.write(&[
        (b"/a/", Some(b"2")),
        (b"/a/\xff", Some(b"3")),
        (b"/a/../b", Some(b"4")),
    ]);
    site.wait_for_log(&[
        "set /a/u/http://10.0.0.3:80 1",
        "set /a/ 2",
        "set /a/../b 4",
    ]);
    site.wait_for_status("5 keys omitted");
    site.wait_for_status("2 keys omitted");
    keys.write(&[(b"/a/\xfe", None)]);
    let counts = || {
        let status = site.ctl("-o json hook status --state-dir state");
        let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
        ["all", "log", "once"].map(|name| status["hooks"][name]["omitted_keys"].clone())
    };
    wait(|| counts() == [4, 1, 0], || format!("{:?}", counts()));
}

#[test]
fn the_backup_is_the_last_file_that_worked() {
    let site = Site::new(&[("/a/port", "80"), ("/a/name", "a")]);
    let templates = ["port", "name"].map(
        |name| json!({"dest": site.path(name), "inline": format!("{{{{ get('/a/{name}') }}}}")}),
    );
    let command = "test $(cat port) -lt 65536; status=$?; cat port name >>tried; exit $status";
    let hook = json!({"key": "/a", "wait": {"min": 0}, "templates": templates, "command": command});
    site.write("hooks.d/app.yaml", &hook.to_string());
    let change = |key: &str, value: &str, tried: &str| {
        site.put(key, value);
        let log = || site.read("tried").unwrap_or_default();
        wait(|| log().ends_with(tried), log);
    };
    let mut watcher = site.start();
    site.wait_for_status("1 up to date");
    change("/a/port", "90000", "90000a");
    watcher.stop(0);
    // As cbf6df6 has left it.
    let mut record: serde_json::Value =
        serde_json::from_str(&site.read("state/app.rendered").expect("written")).expect("JSON");
    record
        .as_object_mut()
        .expect("an object")
        .retain(|name, _| !["working", "was_whole"].contains(&name.as_str()));
    site.write("state/app.rendered", &record.to_string());
    let mut watcher = site.start();
    change("/a/port", "90001", "90001a");
    change("/a/name", "b", "90001b");
    watcher.stop(0);
    let _watcher = site.start();
    change("/a/name", "c", "90001c");
    change("/a/port", "81", "81c");
    let backup = |name| format!("state/backups{}~", site.path(name).display());
    let backups = || ["port", "name"].map(|name| site.read(&backup(name)).unwrap_or_default());
    assert_eq!(backups(), ["80", "a"]);
    change("/a/port", "82", "82c");
    assert_eq!(backups(), ["81", "a"]);
    assert_eq!(site.read(".etcd-old-port"), None);
}

#[test]
fn a_compaction_repeats_no_change_that_was_handled_early() {
    let (site, keys) = start();
    keys.put("/c/gone", "0");
    let script = format!("test $ETCD_WATCH_KEY != /c/a -o -e ok && {PRINT_CHANGE} >>log");
    let arguments = with_script("--api v3 --recursive --retry 9 --state s /c", &script);
    let watch = || site.0.scene.start(&arguments);
    let mut watcher = watch();
    wait(|| site.read("s").is_some(), || watcher.said());
    keys.put("/c/a", "1");
    let revision = keys.put("/other", "1");
    keys.put("/c/b", "1");
    keys.put("/c/b", "2");
    let mut expected = vec!["set /c/b 1", "set /c/b 2"];
    wait_for_lines(&site.path("log"), &expected);
    keys.delete("/c/gone");
    expected.push("delete /c/gone");
    wait_for_lines(&site.path("log"), &expected);
    watcher.stop(0);
    keys.call("kv/compaction", &json!({ "revision": revision }));
    site.write("ok", "");
    keys.put("/c/b", "3");
    let _watcher = watch();
    expected.extend(["set /c/a 1", "set /c/b 3"]);
    wait_for_lines(&site.path("log"), &expected);
}

#[test]
fn a_key_with_a_nul_runs_only_a_command_that_reads_json() {
    let (site, keys) = start();
    let head = "api: v3\nkey: /a\nrecursive: true\ninitial: true\n";
    site.write(
        "hooks.d/log.yaml",
        &format!("{head}command: echo ${{ETCD_WATCH_KEY-unset}}\n"),
    );
    site.write(
        "hooks.d/json.yaml",
        &format!("{head}json: true\ncommand: grep -c u0000 >>json || true\n"),
    );
    keys.put("/a/\0listed", "1");
    let _watcher = site.start();
    site.wait_for("json", "1\n");
    site.wait_for_status("1 key");
    keys.put("/a/\0event", "1");
    keys.put("/a/last", "1");
    site.wait_for_log(&["/a/last"]);
    site.wait_for("json", "1\n1\n0\n");
    site.wait_for_status("2 keys omitted");
}
