//! Hooks beside an etcd that is not oxetcd, and the program under its name `oxetcdctl`.

use std::os::unix::fs::symlink;

use super::site::{Ran, Site};
use crate::mock_discovery::Mock;

const HOOK: &str = "key: /a\nonce: true\ncommand: 'true'\nverify: 'true'\n";

/// Starts a server that responds as etcd 3.4.23 does to the paths outside its gateway.
fn start_etcd() -> Mock {
    Mock::start(|asked| {
        Some(if asked.line.starts_with("GET /version") {
            let version = r#"{"etcdserver":"3.4.23","etcdcluster":"3.4.0"}"#;
            (200, version.to_owned())
        } else {
            (404, String::from("404 page not found\n"))
        })
    })
}

fn run_at(site: &Site, etcd: &Mock, line: &str) -> Ran {
    site.shell(&format!("\"$0\" -C {} {line}", etcd.address))
}

#[test]
fn a_setting_that_needs_oxetcd_fails_the_check_on_etcd() {
    let (site, etcd) = (Site::new(&[]), start_etcd());
    let check = "hook check --dir hooks.d --state-dir state";

    site.write("hooks.d/h.yaml", HOOK);
    site.ctl(check);
    let ran = run_at(&site, &etcd, check);
    assert!(
        ran.code == Some(1) && ran.err.contains("add `api: v3`"),
        "{ran:?}"
    );

    site.write("hooks.d/h.yaml", &format!("{HOOK}api: v3"));
    site.write("hooks.d/hooks-from", "prefixes: [/hooks]\n");
    let ran = run_at(&site, &etcd, check);
    assert!(
        ran.code == Some(1) && ran.err.contains("need oxetcd"),
        "{ran:?}"
    );
}

#[test]
fn implied_turns_do_not_need_oxetcd() {
    let (site, etcd) = (Site::new(&[]), start_etcd());
    site.write("hooks.d/h.yaml", &format!("{HOOK}api: v3"));

    // The mock has no gRPC, which is the only fault that the check may find.
    let checked = run_at(&site, &etcd, "hook check hooks.d/h.yaml");
    let is_about_grpc = |line: &str| line.contains("does not serve the v3 API over gRPC");
    assert_eq!(checked.code, Some(1), "{checked:?}");
    let (warning, rest) = checked.err.split_once('\n').expect("several lines");
    assert!(
        warning.contains("warning: the hosts take no turns"),
        "{checked:?}"
    );
    assert!(rest.lines().all(is_about_grpc), "{checked:?}");

    let example = run_at(&site, &etcd, "hook new web --print");
    assert_eq!(example.code, Some(0), "{example:?}");
    assert!(!format!("{example:?}").contains("rollout"), "{example:?}");
    assert!(example.out.contains("\napi: v3\n"), "{example:?}");
}

#[test]
fn messages_name_the_program_as_it_was_called_and_results_stay_as_they_are() {
    let site = Site::new(&[("/note", "run etcdctl doctor")]);
    symlink(env!("CARGO_BIN_EXE_etcdctl"), site.path("oxetcdctl")).expect("a link");
    site.write("hooks.d/h.yaml", "key: /a\ncommand: etcdctl get /a\n");
    let member = site.0.scene.cluster.members[0].client;
    let run = |line: &str| site.shell(&format!("./oxetcdctl -C {member} {line}"));

    let help = run("hook check --help").out;
    assert!(
        help.contains("Example: oxetcdctl hook check proxy"),
        "{help}"
    );
    assert!(!help.contains(" etcdctl"), "{help}");
    let advice = run("rollback").err;
    assert!(advice.contains("use 'oxetcdctl undo ID'"), "{advice}");

    assert_eq!(run("get /note").out, "run etcdctl doctor\n");
    let list = run("hook list --dir hooks.d --state-dir state").out;
    assert!(
        list.contains("etcdctl get /a") && !list.contains("oxetcdctl"),
        "{list}"
    );
    let error = run("get '/see etcdctl get'").err;
    assert!(error.contains("(/see etcdctl get)"), "{error}");
}
