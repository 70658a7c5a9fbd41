//! Template hooks follow their keys and files, or show that they cannot.

use std::os::unix::fs::symlink;

use serde_json::json;

use super::site::Site;
use super::wait;

const ALL: &str = "{% for n in ls('/a') recursive %}{{ n.name }}{{ '(' ~ loop(ls(n)) ~ ')' if n.dir else n.value }}{% endfor %}";

#[test]
fn hooks_on_one_key_share_a_listing_and_a_watch() {
    let site = Site::new(&[("/a/k", "1")]);
    let names = ["one", "two", "three"];
    names.iter().for_each(|name| site.hook(name, ALL));
    let watcher = site
        .0
        .start(&["run", "--all", "--state-dir", "state", "--debug"]);
    for (change, expected) in [
        ("get /a/k", "k1"),
        ("set /a/d/e/f 2", "d(e(f2))k1"),
        (
            "updatedir /a/d --ttl 999 && etcdctl update /a/k 3",
            "d(e(f2))k3",
        ),
        ("set /a/k 4 --swap-with-value 3", "d(e(f2))k4"),
        ("rm /a/d/e/f --with-value 2", "d(e())k4"),
        ("set /a/d-x 5 && etcdctl rm --recursive /a/d", "d-x5k4"),
        ("set /a/d-x 6 --ttl 1", "k4"),
        ("rm --recursive /a", ""),
        ("mkdir /a/d", "d()"),
    ] {
        site.ctl(change);
        names.iter().for_each(|name| site.wait_for(name, expected));
    }
    wait(|| site.0.scene.watchers() == 1, || watcher.said());
    let log = watcher.said() + &site.0.out();
    let requests = log.lines().filter(|line| line.contains("/v2/keys/a?"));
    let (watches, listings): (Vec<_>, Vec<_>) =
        requests.partition(|line| line.contains("wait=true"));
    // A busy host may lose a watch, and each new one has a listing.
    assert!((1..=watches.len()).contains(&listings.len()), "{log}");
}

#[test]
fn a_transaction_is_rendered_whole() {
    let site = Site::new(&[]);
    site.hook("h", "{% set all = ls('/a') | map(attribute='value') | unique | list %}{{ torn() if all[1:] }}{{ all | join | trim }}");
    let watcher = site.start();
    site.wait_for("h", "");
    for round in 0..20 {
        let keys = (0..60)
            .map(|key| format!("/a/{key}"))
            .chain([String::from("/other")]);
        let sets: Vec<_> = keys
            .map(|key| json!({"action": "set", "key": key, "value": format!("{round:1000}")}))
            .collect();
        site.write("txn", &json!({"then": sets}).to_string());
        site.ctl("txn <txn");
    }
    site.wait_for("h", "19");
    assert!(!watcher.said().contains("torn"), "{}", watcher.said());
}

#[test]
fn a_hook_that_loses_its_rights_or_its_member_says_so_and_catches_up() {
    let mut site = Site::new(&[("/a/k", "1")]);
    site.hook("h", ALL);
    let mut watcher = site.start();
    site.wait_for("h", "k1");
    site.ctl("user add root:secret");
    site.ctl("auth enable");
    site.ctl("-u root:secret set /a/k 2");
    site.wait_for_status("may not read the keys");
    site.wait_for("h", "k1");
    site.ctl("-u root:secret role grant guest --path '/*' --read");
    site.wait_for("h", "k2");
    site.wait_for_status("1 up to date");
    site.0.scene.replace_cluster();
    site.put("/a/new", "3");
    site.wait_for_status("1 held");
    site.ctl("hook accept --state-dir state");
    site.wait_for("h", "new3");
    site.0.scene.cluster.members[0].kill();
    site.write("h", "edited");
    site.wait_for_status("1 waiting for the cluster");
    watcher.stop(0);
}

#[test]
fn two_hooks_do_not_write_one_file() {
    let site = Site::new(&[]);
    symlink(site.path(""), site.path("link")).expect("linked");
    site.hook("a", "first");
    site.hook_with(
        "b",
        &json!({"dest": site.path("link/a"), "inline": "second"}),
    );
    let conflict = format!("{} is also written by the hook a", site.path("a").display());
    for names in ["", "b"] {
        let ran = site.shell(&format!("etcdctl hook check --dir hooks.d {names}"));
        assert!(
            ran.code == Some(1) && ran.err.contains(&conflict),
            "{ran:?}"
        );
    }
    let _watcher = site.start();
    site.wait_for_status(&format!("1 failing (b: {conflict}"));
    site.wait_for("a", "first");
    site.shell("rm hooks.d/a.yaml");
    site.wait_for("a", "second");
}

#[test]
fn hooks_that_will_not_work_are_named() {
    let site = Site::new(&[]);
    site.write("hooks.d/web.yml", "");
    site.hook_with("h", &json!({"dest": site.path("none/h"), "inline": "x"}));
    let missing = format!(
        "the directory {} does not exist",
        site.path("none").display()
    );
    let said = site.shell("etcdctl hook check --dir hooks.d").err;
    for part in [&missing, "web.yml is not read"] {
        assert!(said.contains(part), "{said}");
    }
    assert!(
        site.shell("etcdctl hook list --dir hooks.d")
            .err
            .contains("web.yml")
    );
    site.write("hooks.d/bad.yaml", "key: [");
    let _watcher = site.start();
    assert!(
        site.outcome("h")
            .expect_err("no directory")
            .contains(&missing)
    );
    site.wait_for_status("2 failing (bad: invalid file");
    site.shell("rm hooks.d/bad.yaml");
    site.wait_for_status("1 failing (h: ");
}

#[test]
fn a_key_forges_no_line_of_the_log() {
    let site = Site::new(&[("/e/x%0Aforged%1B", "1")]);
    site.write(
        "hooks.d/h.yaml",
        "{key: /e, recursive: true, initial: true, command: exit 1}",
    );
    site.start().wait_until_said(r"/e/x\nforged\u{1b}");
}

#[test]
fn the_target_of_a_linked_template_is_followed() {
    let site = Site::new(&[]);
    site.write("target", "\u{feff}one");
    symlink(site.path("target"), site.path("hooks.d/t.j2")).expect("linked");
    site.hook_with("h", &json!({"dest": site.path("h"), "source": "t.j2"}));
    let _watcher = site.start();
    site.wait_for("h", "one");
    site.write("target", "two");
    site.wait_for("h", "two");
}

#[test]
#[ignore = "needs root, for a mount namespace"]
fn a_mounted_file_is_written_in_place() {
    let site = Site::new(&[]);
    site.write("mounted", "a longer text");
    site.write("h", "");
    // The command ends the hook once the file is written.
    let template = json!({"dest": site.path("h"), "inline": "new", "mode": "0640"});
    site.write(
        "hooks.d/h.yaml",
        &format!("key: /a\ncommand: kill $PPID\ntemplates: [{template}]"),
    );
    let member = site.0.scene.cluster.members[0].client;
    let ran = site.shell(&format!(
        "unshare -m sh -c \"mount --bind mounted h && timeout 30 '$0' -C {member} hook run h --dir hooks.d --state-dir state\" \
         && stat -c %a mounted && cat mounted"
    ));
    assert_eq!(ran.out, "640\nnew", "{ran:?}");
}
