//! The moves of a site's service, and the choice of the first host.

use super::site::*;
use crate::fleet::hook_source::HookSource;
use crate::fleet::rollout::coordinator::{
    Departure, FleetHooks, KeyChange, Placement, Queue, ReportedHook, ReportedHooks, ReportedSite,
    ValueChange,
};
use crate::fleet::rollout::order::OrderWait;

fn shop() -> Group {
    Group::of_service("live", "shop")
}

impl Site {
    /// Returns a fleet in which `a` and `b` run the service, and `c` has only opted in.
    fn with_shop() -> Self {
        let mut site = Self::new(6, "");
        site.hook_reports
            .sites
            .insert("live".to_owned(), place("a b"));
        site.load_site("c", 1);
        for host in ["a", "b"] {
            site.pass_shop(host, 1, 1);
        }
        site
    }

    /// Gives the service to `hosts` by a change with the index 2. Returns its ID.
    fn move_shop(&mut self, hosts: &str, first: Option<&str>) -> u64 {
        let change = KeyChange {
            since: 1,
            undo_on_failure: true,
            first: first.map(str::to_owned),
            keys: [(
                "/sites/live/inventory/assignments".to_owned(),
                ValueChange::default(),
            )]
            .into(),
            ..KeyChange::default()
        };
        let id = self.history.append(change, "/sites/live/hooks/shop", 2);

        let moves = place("a b").list_reassignments("live", &place(hosts));
        self.history.reassignments.insert(id, moves);
        self.hook_reports
            .sites
            .insert("live".to_owned(), place(hosts));
        self.wait(1);
        id
    }

    /// Replaces the report of `host` by one without hooks.
    fn load_site(&mut self, host: &str, index: u64) -> &mut ReportedHooks {
        let report = self.hook_reports.hosts.entry(host.to_owned()).or_default();
        *report = ReportedHooks {
            source: Some(HookSource::default()),
            site: Some(ReportedSite {
                name: "live".to_owned(),
                source: HookSource {
                    index,
                    ..HookSource::default()
                },
                is_trusted: true,
            }),
            ..ReportedHooks::default()
        };
        report
    }

    fn report_service(&mut self, host: &str, service: &str, index: u64) -> &mut HookProgress {
        let report = self.load_site(host, index);
        report
            .hook_keys
            .insert(service.to_owned(), format!("/sites/live/hooks/{service}"));

        let hook: &mut ReportedHook = report
            .hooks
            .entry(Group::of_service("live", service))
            .or_default();
        hook.is_trusted = true;
        hook.progress.has_rollout = true;
        &mut hook.progress
    }

    fn send_for_shop(&mut self, host: &str, step: RolloutStep) -> String {
        let mut change = self.to_change(host, self.revision(), step);
        if let Change::Step { group, .. } = &mut change {
            *group = shop();
        }
        self.apply(&change)
    }

    fn pass_shop(&mut self, host: &str, index: u64, acted_at: u64) {
        let progress = self.report_service(host, "shop", index);
        progress.applied = index;
        progress.acted_at = Some(acted_at);

        let view = index.to_view();
        assert_eq!(
            self.send_for_shop(host, RolloutStep::Applied { view }),
            "ok"
        );
    }

    fn ask_to_retire_shop(&self, host: &str) -> Option<OrderWait> {
        let list_announced = |_: &str| Vec::from_iter(self.announced.values().cloned());
        let turns = Queue::new(self.table.state(), &list_announced);
        let departure = Departure {
            fleet: FleetHooks::new(self.table.state(), &self.hook_reports),
            history: &self.history,
            site: "live",
            service: "shop",
            host,
        };
        departure.find_wait(&turns)
    }
}

fn place(hosts: &str) -> Placement {
    let mut placement = Placement {
        is_deliberate: true,
        ..Placement::default()
    };
    for host in hosts.split_whitespace() {
        placement
            .services
            .entry("shop".to_owned())
            .or_default()
            .insert(host.to_owned());
    }
    placement
}

#[test]
fn a_move_succeeds_once_the_new_host_has_passed_and_the_old_one_has_retired() {
    let mut site = Site::with_shop();
    let id = site.move_shop("b c", None);
    site.pass_shop("b", 2, 1);
    let wait = site.ask_to_retire_shop("a").expect("a wait");
    assert_eq!(wait.reason, "shop has not yet passed on its new host c");

    site.pass_shop("c", 2, 2);
    site.wait(30);
    assert_eq!(site.ask_to_retire_shop("a"), None);
    assert_eq!(site.outcome(id), "in progress");

    site.send_for_shop("a", RolloutStep::Leave);
    site.load_site("a", 2);
    site.wait(5);
    assert_eq!(site.outcome(id), "succeeded");

    let covered = &site.table.state().changes[&id].covered;
    let effects = covered.iter().flat_map(|hooks| &hooks.changed);
    let effects = effects.map(|(host, changed)| (host.as_str(), *changed));
    assert_eq!(
        Vec::from_iter(effects),
        [("a", true), ("b", false), ("c", true)]
    );
}

#[test]
fn a_failure_on_the_new_host_undoes_a_move() {
    let mut site = Site::with_shop();
    let id = site.move_shop("b c", None);
    site.pass_shop("b", 2, 1);

    site.report_service("c", "shop", 2);
    site.facts.has_never_passed = true;
    site.send_for_shop("c", failed(2.to_view(), Phase::Rejected));
    assert_eq!(site.undone, [id]);
    assert!(site.ask_to_retire_shop("a").is_some());
}

#[test]
fn the_last_healthy_instance_is_not_retired() {
    let mut site = Site::with_shop();
    site.announce("a", "live.shop");
    site.wait(1);
    site.move_shop("b", None);
    let wait = site.ask_to_retire_shop("a").expect("a wait");
    assert!(wait.reason.starts_with("a has the last healthy instance"));

    site.announce("b", "live.shop");
    site.wait(1);
    assert_eq!(site.ask_to_retire_shop("a"), None);
}

#[test]
fn a_removed_service_outlasts_its_use_in_a_balancer() {
    let mut site = Site::with_shop();
    site.report_service("c", "edge", 1).order.backends = vec!["/services/live.shop".to_owned()];
    site.move_shop("", None);
    let wait = site.ask_to_retire_shop("a").expect("a wait");
    assert_eq!(wait.reason, "edge on c still lists the backends of shop");

    site.report_service("c", "edge", 2);
    assert_eq!(site.ask_to_retire_shop("a"), None);
}

#[test]
fn other_hosts_wait_until_the_chosen_one_has_passed_or_is_silent() {
    for (first, falls_silent) in [("b", false), ("b", true), ("c", false), ("c", true)] {
        let mut site = Site::with_shop();
        site.move_shop("a b c", Some(first));
        let request = ask(2.to_view(), Condition::Working);
        assert_eq!(
            site.send_for_shop("a", request.clone()),
            format!("{first} was chosen to try this change first")
        );

        if falls_silent {
            site.load_site(first, 1).is_silent = true;
            site.wait(1);
        } else {
            site.pass_shop(first, 2, 2);
        }
        assert_eq!(site.send_for_shop("a", request), "ok");
    }
}
