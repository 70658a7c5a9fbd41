//! A host's first install while a change is rolling out.

use super::site::*;

/// Asks for a first install, and returns the verdict.
fn install(site: &mut Site, hook: &str, keys: u64) -> String {
    site.facts.has_never_passed = true;
    let verdict = site.send(hook, ask(keys.to_view(), Condition::New));
    site.facts.has_never_passed = false;
    verdict
}

fn find_last_good(site: &Site, host: &str) -> Option<u64> {
    let rollout = site.table.state().rollouts.values().next()?;
    Some(rollout.find_last_good(&rollout.participants[host])?.index)
}

#[test]
fn only_the_last_good_values_need_no_turn() {
    for is_halted in [false, true] {
        let mut site = Site::new("a b");
        assert_eq!(site.ask("a", 2), "ok");
        if is_halted {
            site.report_failure("a", 2, Phase::RolledBack);
        }

        assert_ne!(install(&mut site, "new", 2), "ok");
        assert_eq!(find_last_good(&site, "new"), Some(1));
        assert_eq!(install(&mut site, "new", 1), "ok");

        site.facts.has_never_passed = true;
        let confirmation = ask(view(1, "1"), Condition::Unfinished);
        assert_eq!(site.send("new", confirmation), "ok");
        assert!(!site.table.state().has_turn("new"));
    }
}

#[test]
fn values_that_have_passed_on_some_hosts_are_not_the_last_good_ones() {
    let mut site = Site::new("a b c");
    site.update("a", 2);
    site.fail("b", 3, Phase::RolledBack);

    assert_ne!(install(&mut site, "new", 2), "ok");
    assert_eq!(find_last_good(&site, "new"), Some(1));
}

#[test]
fn a_first_install_does_not_take_a_rollout_back_to_its_canary() {
    let mut site = Site::new("a/wide b/wide c/wide");
    site.update("a/wide", 2);
    assert_eq!(site.ask("b/wide", 2), "ok");

    assert_eq!(install(&mut site, "new/wide", 1), "ok");
    site.pass("new/wide", 1);
    assert_eq!(site.ask("c/wide", 2), "ok");
}
