//! Hooks whose keys are elsewhere, or may not be read.

use super::site::Site;
use super::wait;
use crate::etcdctl::lock_down;

#[test]
fn a_hook_without_keys_names_those_elsewhere_and_keeps_a_foreign_file() {
    for (api, write, warning) in [
        (
            "v2",
            "v3 put /a/k",
            r#"no v2 key is at "/a", but the v3 keyspace has keys at "/a""#,
        ),
        (
            "v3",
            "set /a/k",
            r#"no v3 key is at "/a", but the v2 keyspace has keys at "/a""#,
        ),
        (
            "v3",
            "v3 put a/k",
            r#"no v3 key is at "/a", but the v3 keyspace has keys at "a""#,
        ),
    ] {
        let site = Site::new(&[]);
        let put = site.add_both(api);
        site.ctl(&format!("{write} 1"));
        site.write("all", "good");
        let warns_of_both = |text: &str| {
            ["all", "log"]
                .iter()
                .all(|name| text.contains(&format!("{name}: warning: {warning}")))
        };
        for command in ["check", "run --once"] {
            let ran = site.shell(&format!("etcdctl hook {command} --dir hooks.d"));
            assert!(ran.code == Some(0) && warns_of_both(&ran.err), "{ran:?}");
        }
        let watcher = site.start();
        wait(|| warns_of_both(&watcher.said()), || watcher.said());
        site.wait_for_status("all: files kept");
        site.wait_for_status("2 with keys only in another");
        site.wait_for_status(warning);
        assert_eq!(site.read("all").as_deref(), Some("good"));

        // Its own keys may come and go.
        site.ctl(&format!("{put} /a/own 2"));
        site.wait_for("all", "own2.");
        site.wait_for_status("2 up to date\n");
        site.ctl(if api == "v3" {
            "v3 del /a/own"
        } else {
            "rm --recursive /a"
        });
        site.wait_for("all", ".");
    }
}

#[test]
fn an_empty_directory_is_rendered_until_keys_appear_elsewhere() {
    let site = Site::new(&[]);
    site.add_both("v2");
    site.write("all", "default");
    let watcher = site.start();
    site.wait_for("all", ".");
    site.wait_for_status("2 up to date\n");
    assert!(!watcher.said().contains("warning"), "{}", watcher.said());
    site.ctl("v3 put /a/k 1");
    site.wait_for_status("2 up to date, 2 with keys only in another");
}

#[test]
fn keys_that_may_no_longer_be_read_are_not_deleted() {
    check_unreadable_keys(false);
}

#[test]
fn unreadable_keys_that_a_new_cluster_lacks_are_never_deleted() {
    check_unreadable_keys(true);
}

fn check_unreadable_keys(is_new_cluster: bool) {
    let v2 = ["--path /a", "--path /a/open", "--path '/a/*'"];
    let v3 = ["--key /a", "--key /a", "--key /a --prefix"];
    for (api, [own, open, all], key, remove) in
        [("v2", v2, "/a/open", "rm"), ("v3", v3, "/a", "v3 del")]
    {
        let site = Site::new(&[]);
        let put = site.add_both(api);
        let root = |line: String| site.ctl(&format!("-u root:pw {line}"));
        site.ctl(&format!("{put} /a/gone 1 && etcdctl {put} /a/kept 2"));
        site.ctl(
            "user add hook:pw && etcdctl role add hook && etcdctl user grant hook --roles hook",
        );
        for permission in std::collections::BTreeSet::from([own, open, all]) {
            site.ctl(&format!("role grant hook {permission} --read"));
        }
        let member = site.0.scene.cluster.members[0].client;
        lock_down(member);
        let mut watcher = site.start_with("-u hook:pw");
        site.wait_for_status("2 up to date");
        root(format!("role revoke hook {all} --read"));
        site.wait_for_status("2 partly up to date");
        root(format!("{remove} /a/gone"));
        root(format!("{put} {key} 3"));
        let set = format!("set {key} 3");
        site.wait_for_log(&[&set]);
        let partial = if api == "v2" {
            "gone1kept2open3."
        } else {
            "gone1kept2."
        };
        site.wait_for("all", partial);

        // After a restart, the template lacks the earlier values.
        watcher.stop(0);
        if is_new_cluster {
            let state = site.read("state/log.state").expect("written");
            site.write(
                "state/log.state",
                &state.replace(r#""cluster":""#, r#""cluster":"f"#),
            );
        }
        let watcher = site.start_with("-u hook:pw");
        if is_new_cluster {
            watcher.wait_until_said("read all keys");
        }
        site.wait_for_status("all: files kept");
        site.wait_for_log(&[&set]);
        assert_eq!(site.read("all").as_deref(), Some(partial));

        root(format!("role grant hook {all} --read"));
        site.wait_for("all", partial.trim_start_matches("gone1"));
        if is_new_cluster {
            watcher.wait_until_said("running no command for that");
            root(format!("{put} /a/later 4"));
            site.wait_for_log(&[&set, "set /a/later 4"]);
        } else {
            site.wait_for_log(&[&set, "delete /a/gone"]);
        }
        site.wait_for_status("2 up to date");
    }
}

#[test]
fn an_own_key_that_does_not_exist_holds_no_file() {
    let site = Site::new(&[]);
    site.add_both("v3");
    site.ctl("v3 put /a/k 1");
    site.ctl("user add hook:pw && etcdctl role add hook && etcdctl user grant hook --roles hook");
    site.ctl(
        "role grant hook --key /a --read && etcdctl role grant hook --key /a/ --prefix --read",
    );
    let mut watcher = site.start();
    site.wait_for_status("2 up to date");
    watcher.stop(0);
    lock_down(site.0.scene.cluster.members[0].client);
    site.ctl("-u root:pw v3 put /a/k 2");
    let _watcher = site.start_with("-u hook:pw");
    site.wait_for("all", "k2.");
}
