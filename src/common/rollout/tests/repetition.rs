//! The reports that the leader confirms without a full decision.

use oxetcd_fleet::rollout::{Change, FleetRequest, RolloutStep};

use super::health::backends;
use super::site::*;
use crate::coordinator::confirm_repetition;

fn is_repetition(site: &Site, host: &str, seen: u64, keys: u64) -> bool {
    let step = RolloutStep::Applied {
        view: keys.to_view(),
    };
    let request = FleetRequest::Change(Box::new(site.to_change(host, seen, step)));
    confirm_repetition(site.table.state(), &site.history, &request).is_some()
}

#[test]
fn a_report_is_a_repetition_until_it_has_something_new() {
    let mut site = backends("a b");
    assert!(is_repetition(&site, "a", site.revision(), 1));
    assert!(!is_repetition(&site, "a", 0, 1), "an outdated request");
    assert!(!is_repetition(&site, "a", site.revision(), 2), "new values");

    site.announce("a", "cache");
    assert!(
        !is_repetition(&site, "a", site.revision(), 1),
        "a new service"
    );

    site.file("edited");
    assert!(
        !is_repetition(&site, "b", site.revision(), 1),
        "an edited hook"
    );
}

#[test]
fn the_end_of_a_turn_and_the_report_of_a_forgotten_host_need_a_decision() {
    let mut site = backends("a b");
    assert_eq!(site.ask("a", 2), "ok");
    assert!(!is_repetition(&site, "a", site.revision(), 2));
    assert!(is_repetition(&site, "b", site.revision(), 1));

    site.apply(&Change::Forget("b".to_owned()));
    assert!(!is_repetition(&site, "b", site.revision(), 1));
}
