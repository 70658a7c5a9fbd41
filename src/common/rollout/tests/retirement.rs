//! The instances that a retirement must leave to the hosts that keep the hook.

use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::order::RetirementQuery;
use oxetcd_fleet::rollout::presence::AnnouncerState::Announced;

use super::site::*;
use crate::coordinator::{Queue, ReportedHook};

const DELETED: &str = "/hooks/blue/app";
const ALSO_DELETED: &str = "/hooks/red/app";
const KEPT: &str = "/hooks/green/app";

/// Returns two healthy hosts. `a` takes its hook from `DELETED`, and `b` from `key` or a local file.
fn two_hosts(key: Option<&str>) -> Site {
    let mut site = Site::new("");
    for (host, key) in [("a", Some(DELETED)), ("b", key)] {
        site.facts.keys = Vec::from_iter(key.map(String::from));
        site.pass(host, 1);
        site.report(host, Announced);

        let hook = ReportedHook {
            is_trusted: true,
            ..ReportedHook::default()
        };
        let report = site.hook_reports.hosts.entry(host.to_owned()).or_default();
        report.hooks.insert(group("app"), hook);
        if let Some(key) = key {
            report.hook_keys.insert("app".to_owned(), key.to_owned());
        }
    }
    site.wait(10);
    site
}

/// Returns whether `a` may retire its hook.
fn may_retire(site: &Site, min_healthy: Option<MinHealthy>) -> bool {
    let query = RetirementQuery {
        api: Api::V2,
        key: group("app").key,
        services: Some(vec!["web".to_owned()]),
        min_healthy,
        deleted_key: Some(DELETED.to_owned()),
        restarts: false,
    };
    let list_announced = |_: &str| Vec::from_iter(site.announced.values().cloned());
    let has_key = |_: Api, key: &str| key == KEPT;

    let queue = Queue::new(site.table.state(), &list_announced);
    let wait = queue.find_retirement_wait(&site.hook_reports, "a", "app", &query, &has_key);
    wait.is_none()
}

#[test]
fn a_dead_host_keeps_the_hook_unless_its_key_is_deleted_too() {
    for (key, expected) in [
        (Some(KEPT), false),
        (None, false),
        (Some(DELETED), true),
        (Some(ALSO_DELETED), true),
    ] {
        let mut site = two_hosts(key);
        assert!(may_retire(&site, None), "healthy, {key:?}");

        site.switch_off("b");
        let report = site.hook_reports.hosts.get_mut("b").expect("a report");
        report.is_silent = true;
        assert_eq!(may_retire(&site, None), expected, "silent, {key:?}");

        site.hook_reports.hosts.remove("b");
        assert_eq!(may_retire(&site, None), expected, "unreported, {key:?}");
    }
}

#[test]
fn the_minimum_binds_only_while_a_host_keeps_the_hook() {
    let minimum = Some(MinHealthy::Count(2));
    assert!(!may_retire(&two_hosts(Some(KEPT)), minimum));
    assert!(may_retire(&two_hosts(Some(DELETED)), minimum));
}

#[test]
fn a_member_that_lacks_reports_allows_no_retirement() {
    let mut site = two_hosts(Some(DELETED));
    site.hook_reports.is_incomplete = true;
    assert!(!may_retire(&site, None));
}
