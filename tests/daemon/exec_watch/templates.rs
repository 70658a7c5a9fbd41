//! Hooks that act on the state of the keys: templates, and commands that run once for all changes.

use std::fs;

use super::hooks::Hooks;
use super::site::Site;
use super::{lines, wait, wait_for_lines};

const START: [&str; 4] = ["run", "--all", "--state-dir", "state"];

/// A hook that renders `dest` in the directory of the scene, and prints a line for each run of its command.
fn hook(hooks: &Hooks, name: &str, more: &str) {
    let dest = hooks.scene.directory.path().join(name);
    let text = format!(
        "key: /w\nwait: {{min: 1, max: 60}}\ncommand: [echo, ran]\ntemplates:\n- dest: {}\n  inline: |\n    \
         {{% for n in ls('/w') %}}{{{{ n.name }}}}={{{{ n.value }}}} {{% endfor %}}\n{more}",
        dest.display()
    );
    fs::write(hooks.directory.join(format!("{name}.yaml")), text).expect("written");
}

fn status(hooks: &Hooks) -> serde_json::Value {
    let _ = fs::remove_file(hooks.scene.out());
    let (code, said) = hooks.run(&["status", "--state-dir", "state", "-o", "json"]);
    assert_eq!(code, Some(0), "{said}");
    serde_json::from_str(&hooks.out()).expect("JSON")
}

#[test]
fn a_file_follows_its_keys_and_the_command_runs_once() {
    let site = Site::new(&[]);
    let hooks = &site.0;
    hook(hooks, "app", "");
    let path = hooks.scene.directory.path().join("app");
    let content = || fs::read_to_string(&path).unwrap_or_default();
    let shown = || format!("{:?} {:?}", content(), lines(&hooks.scene.out()));
    let mut watcher = hooks.start(&START);
    // Also rendered without any key.
    wait(|| content() == "\n", shown);
    wait_for_lines(&hooks.scene.out(), &["ran"]);
    for number in 0..50 {
        hooks.scene.put("/w/a", &number.to_string());
    }
    wait(|| content() == "a=49 \n", shown);
    wait_for_lines(&hooks.scene.out(), &["ran", "ran"]);
    // No byte changes.
    hooks.scene.put("/w/a", "49");
    fs::remove_file(&path).expect("removed");
    wait(|| content() == "a=49 \n", shown);
    wait_for_lines(&hooks.scene.out(), &["ran", "ran", "ran"]);
    watcher.wait_until_said("app was changed or removed by another program; restored");
    watcher.stop(0);
    // Nor does it run at a start without changes, but at one after changes.
    let mut watcher = hooks.start(&START);
    site.wait_for_status("1 up to date");
    assert_eq!(lines(&hooks.scene.out()).len(), 3);
    watcher.stop(0);
    hooks.scene.put("/w/b", "1");
    let mut watcher = hooks.start(&START);
    wait(|| content() == "a=49 b=1 \n", shown);
    wait_for_lines(&hooks.scene.out(), &["ran"; 4]);
    watcher.stop(0);
}

#[test]
fn a_refused_file_is_pending_and_a_stopped_hook_stays_stopped() {
    let hooks = Hooks::new(&[]);
    hook(&hooks, "app", "  check: [grep, -q, good, '{{path}}']\n");
    hook(&hooks, "once", "  check: ['false']\non-failure: stop\n");
    hooks.scene.put("/w/a", "bad");
    let mut watcher = hooks.start(&START);
    watcher.wait_until_said("app: the check of the new");
    watcher.wait_until_said("once: stopped by this failure");
    wait(
        || status(&hooks)["hooks"]["app"]["failing"]["tries"].as_u64() > Some(1),
        || watcher.said(),
    );
    let found = status(&hooks);
    let summary = found["summary"].as_str().expect("a line");
    assert!(
        summary.starts_with("1 failing (app: check: exit 1, "),
        "{summary}"
    );
    assert!(
        summary.contains("1 stopped (once: check: exit 1, 1 try)"),
        "{summary}"
    );
    let path = hooks.scene.directory.path().join("app");
    assert!(!path.exists());
    hooks.scene.put("/w/a", "good");
    wait(|| path.exists(), || watcher.said());
    wait(
        || status(&hooks)["hooks"]["app"]["status"] == "up to date",
        || watcher.said(),
    );
    assert_eq!(watcher.said().matches("once: the check").count(), 1);
    // A changed file starts it again.
    hook(&hooks, "once", "");
    let path = hooks.scene.directory.path().join("once");
    wait(|| path.exists(), || watcher.said());
    watcher.stop(0);
    assert_eq!(status(&hooks)["summary"], "2 not running");
}

#[test]
fn a_command_runs_once_for_all_changes_and_until_it_succeeds() {
    let once = "key: /w\nonce: true\nwait: {min: 1, max: 60}\ncommand: 'echo $ETCD_HOOK_NAME $ETCDCTL_PEERS; echo >>tries; [ $(wc -l <tries) -gt 2 ]'\n";
    let site = Site(Hooks::new(&[("all.yaml", once)]));
    let hooks = &site.0;
    let member = hooks.scene.cluster.members[0].client;
    let line = format!("all http://{member}");
    let mut watcher = hooks.start(&START);
    watcher.wait_until_said("all: /bin/sh exited with code 1; trying again in 2 s");
    wait_for_lines(&hooks.scene.out(), &[&line, &line, &line]);
    let indices = (0..50).map(|number| hooks.scene.put("/w/a", &number.to_string()));
    let last = indices.max();
    // Once the last change is handled, no further run is due.
    let handled = || {
        let status = site.ctl("-o json hook status --state-dir state");
        let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
        status["hooks"]["all"]["index"].as_u64()
    };
    wait(|| handled() >= last, || format!("{:?}", handled()));
    assert_eq!(lines(&hooks.scene.out()), [line.as_str(); 4]);
    watcher.stop(0);
}

#[test]
fn templates_are_checked_and_shown_without_writing() {
    let hooks = Hooks::new(&[]);
    hook(&hooks, "app", "");
    hooks.scene.put("/w/a", "1");
    assert_eq!(hooks.run(&["check"]), (Some(0), String::new()));
    let (code, said) = hooks.run(&["run", "--once", "app"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(hooks.out().contains("\n+a=1 \n"), "{}", hooks.out());
    assert!(!hooks.scene.directory.path().join("app").exists());
    hook(
        &hooks,
        "bad",
        "- dest: /x\n  inline: \"\\n{{ get('/w/none') }}\"\n",
    );
    let (code, said) = hooks.run(&["check"]);
    assert_eq!(code, Some(1));
    let expected = "bad: error: cannot render bad (template of /x):2: there is no value, and no default, for `get('/w/none')`";
    assert!(said.contains(expected), "{said}");
    assert_eq!(hooks.run(&["new", "fresh"]).0, Some(0));
    assert_eq!(hooks.run(&["check", "fresh"]).0, Some(0));
    assert_eq!(hooks.run(&["new", "fresh"]).0, Some(1));
}

#[test]
fn a_join_is_bounded() {
    let site = Site::new(&[]);
    let joins = [
        ("items", "([s] * 3000) | join"),
        ("separator", "range(3000) | join(s)"),
        ("method", "s.join(['a'] * 3000)"),
    ];
    for (name, join) in joins {
        site.hook(
            name,
            &format!("{{% set s = 'x' * 1000000 %}}{{{{ {join} | length }}}}"),
        );
    }
    let _watcher = site.start();
    for (name, _) in joins {
        let error = site.outcome(name).expect_err("too long");
        assert!(
            error.contains("the template needs too much memory"),
            "{error}"
        );
    }
}
