//! `etcdctl restart`.

use oxetcd_fleet::rollout::presence::AnnouncerState::Down;

use super::health::backends;
use super::site::*;

/// Makes these hooks report that they have a command.
fn with_command(mut site: Site, hooks: &str) -> Site {
    site.facts.has_command = Some(true);
    for hook in hooks.split(' ') {
        site.pass(hook, 1);
    }
    site
}

fn start(hooks: &str) -> Site {
    with_command(Site::new(hooks), hooks)
}

fn restart(site: &mut Site, id: &str) -> String {
    let request = RestartRequest {
        group: site.overview().rollouts[0].group.clone(),
        id: id.to_owned(),
    };
    site.decide(Some(&FleetRequest::Restart(request)))
}

fn finish(site: &mut Site, hook: &str, id: &str) {
    site.facts.restarted = Some(id.to_owned());
    site.pass(hook, 1);
    site.facts.restarted = None;
}

fn outcome(site: &Site, id: &str) -> &'static str {
    let restart = site.table.state().find_restart(id);
    restart.expect("a restart").outcome.name()
}

#[test]
fn only_the_latest_id_from_each_earlier_host_completes_a_restart() {
    let mut site = start("a b");
    assert_eq!(restart(&mut site, "x"), "ok");
    assert_eq!(restart(&mut site, "y"), "ok");
    site.pass("late", 1);

    finish(&mut site, "a", "y");
    finish(&mut site, "b", "x");
    site.update("b", 1);
    assert_eq!(outcome(&site, "y"), "in progress");

    // A repeated request must not make `a` restart again.
    assert_eq!(restart(&mut site, "y"), "ok");
    finish(&mut site, "b", "y");
    assert_eq!([outcome(&site, "x"), outcome(&site, "y")], ["succeeded"; 2]);
}

#[test]
fn a_canary_restarts_alone() {
    let mut site = start("a/wide b/wide c/wide");
    restart(&mut site, "x");
    assert_eq!(site.ask("a/wide", 1), "ok");
    assert_ne!(site.ask("b/wide", 1), "ok");

    finish(&mut site, "a/wide", "x");
    assert_eq!([site.ask("b/wide", 1), site.ask("c/wide", 1)], ["ok"; 2]);
}

#[test]
fn the_first_failure_halts_although_the_values_are_known_to_be_good() {
    let mut site = start("a b");
    restart(&mut site, "x");
    site.fail("a", 1, Phase::Failed);

    assert_eq!(site.ask("b", 1), HALTED);
    assert_eq!(outcome(&site, "x"), "failed");
    assert!(restart(&mut site, "y").contains("halted by a failure on a"));
}

#[test]
fn a_down_host_goes_first_and_the_last_healthy_instance_stays_up() {
    let mut site = with_command(backends("a b c"), "a b c");
    site.report("c", Down);
    restart(&mut site, "x");
    assert_eq!(site.ask("a", 1), "c goes first");

    site.switch_off("b");
    assert!(site.ask("a", 1).contains("no other instance"));
}

#[test]
fn hosts_that_cannot_restart_are_named() {
    let mut site = with_command(Site::new("a b c"), "b");
    assert!(restart(&mut site, "x").contains("on a, c has not said whether"));

    site = with_command(site, "a");
    site.facts.has_command = Some(false);
    site.pass("c", 1);
    assert!(restart(&mut site, "x").contains("no `command` on c"));
    assert_eq!(site.table.state().find_restart("x"), None);
}

#[test]
fn a_service_that_dies_after_its_restart_halts_a_slow_host_while_another_is_outdated() {
    let mut site = with_command(backends("a b c d"), "a b c d");
    site.switch_off("d");
    for host in ["a", "b", "c"] {
        site.update(host, 2);
    }
    site.wait(10);

    assert_eq!(restart(&mut site, "x"), "ok");
    site.facts.restarted = Some("x".to_owned());
    site.update("a", 2);
    site.facts.restarted = None;
    site.wait(5);

    site.report("a", Down);
    assert!(site.ask("b", 2).contains("a has lost"));
    site.wait(40);
    assert!(
        site.ask("b", 2)
            .contains("went down after the host had passed")
    );
}
