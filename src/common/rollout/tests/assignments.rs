//! The moves of a site's service, and the choice of the first host.

use oxetcd_fleet::hook_source::HookSource;
use oxetcd_fleet::rollout::history::{KeyChange, ValueChange};
use oxetcd_fleet::rollout::order::{OrderQuery, OrderWait};
use oxetcd_fleet::rollout::placement::Placement;
use oxetcd_fleet::rollout::presence::AnnouncerState;

use super::site::*;
use crate::coordinator::{
    Coordinator, Departure, FleetHooks, ObservedHost, ObservedService, OrderRequest, Queue,
    ReportedHook, ReportedHooks, ReportedSite, Survey,
};

impl Site {
    /// Returns a fleet in which `a` and `b` run the service, and `c` has only opted in.
    fn with_shop() -> Self {
        let mut site = Self::new("");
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

    fn write_other_keys(&mut self) {
        for value in 1..=2000 {
            let write = KeyChange {
                since: value + 1,
                is_write: true,
                ..KeyChange::default()
            };
            self.history.append(write, "/noise", value);
        }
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

    /// Sets the state that the announcer of the service reports on `host`, and writes or removes its key.
    fn report_shop(&mut self, host: &'static str, state: AnnouncerState) {
        self.announced.remove(host);
        if state.claims_key() {
            self.announce(host, "live.shop");
        }

        let service = ObservedService {
            key: format!("services/live.shop/{host}"),
            state,
            declared_redundant: Some(true),
            ..ObservedService::default()
        };
        let report = self.reports.entry(host.to_owned()).or_default();
        report.services = vec![service];
        self.wait(1);
    }

    fn send_for_shop(&mut self, host: &str, step: RolloutStep) -> String {
        self.send_for_service(host, "shop", step)
    }

    fn send_for_service(&mut self, host: &str, service: &str, step: RolloutStep) -> String {
        let mut change = self.to_change(host, self.revision(), step);
        if let Change::Step { group, .. } = &mut change {
            *group = Group::of_service("live", service);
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

    /// Returns a fleet in which a change at the time 0 edits the service on `hosts`, and its balancer on `c`.
    fn with_edited_balancer(hosts: &str) -> Self {
        let mut site = Self::new("");
        let mut placement = place(hosts);
        placement
            .services
            .insert("edge".to_owned(), ["c".to_owned()].into());
        site.hook_reports.sites.insert("live".to_owned(), placement);

        for host in hosts.split_whitespace() {
            site.pass_shop(host, 1, 1);
        }
        site.report_service("c", "edge", 1).applied = 1;
        let passed = RolloutStep::Applied { view: 1.to_view() };
        assert_eq!(site.send_for_service("c", "edge", passed), "ok");

        let change = KeyChange {
            since: 1,
            keys: [("/sites/live/hooks/edge".to_owned(), ValueChange::default())].into(),
            ..KeyChange::default()
        };
        site.history.append(change, "/sites/live/hooks/shop", 2);
        site.wait(1);
        site
    }

    fn is_edge_waiting(&self, now: u64) -> bool {
        let mut query = OrderQuery {
            hook: "edge".to_owned(),
            applied: 1,
            index: 2,
            can_await_backends: true,
            ..OrderQuery::default()
        };
        query.scope.keys = vec!["/sites/live/services/edge".to_owned()];
        query.order.backends = vec!["/services/live.shop".to_owned()];

        let state = self.table.state();
        let request = OrderRequest {
            fleet: FleetHooks::new(state, &self.hook_reports),
            history: &self.history,
            host: "c",
            query: &query,
            is_awaited_follower: false,
        };
        let wait = request.find_sole_backend_wait(&Queue::new(state, &|_| Vec::new()), now);
        wait.is_some()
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
fn writes_of_other_keys_hide_no_move() {
    let mut site = Site::with_shop();
    site.move_shop("b c", None);
    site.pass_shop("b", 2, 1);
    site.write_other_keys();

    let wait = site.ask_to_retire_shop("a").expect("a wait");
    assert_eq!(wait.reason, "shop has not yet passed on its new host c");

    let mut query = OrderQuery {
        hook: "shop".to_owned(),
        applied: 1,
        index: 2,
        awaits_survey: true,
        ..OrderQuery::default()
    };
    query.scope.keys = vec!["/sites/live/services/shop".to_owned()];
    assert!(Survey::find(&site.history, &query, 0).is_some());
}

#[test]
fn writes_of_other_keys_hide_no_change_of_a_sole_backend() {
    let mut site = Site::with_edited_balancer("a");
    site.write_other_keys();
    assert!(site.is_edge_waiting(0));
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
fn a_lost_instance_retires_first_if_its_new_host_waits_for_it() {
    for (state, is_lost) in [
        (AnnouncerState::Down, true),
        (AnnouncerState::Stopped, true),
        (AnnouncerState::Withdrawn, true),
        (AnnouncerState::Suspect, false),
        (AnnouncerState::Disconnected, false),
    ] {
        // `c` gets the service back before it has retired its instance.
        let mut site = Site::with_shop();
        site.pass_shop("c", 1, 1);
        site.report_shop("a", AnnouncerState::Announced);
        site.report_shop("c", AnnouncerState::Announced);
        site.move_shop("c", None);
        site.send_for_shop("a", RolloutStep::Leave);
        site.report_shop("a", state);

        let request = ask(2.to_view(), Condition::Working);
        assert_ne!(site.send_for_shop("c", request.clone()), "ok", "{state:?}");
        let wait = site.ask_to_retire_shop("a");
        assert_eq!(wait.is_none(), is_lost, "{state:?}: {wait:?}");
        assert!(site.ask_to_retire_shop("b").is_some(), "{state:?}");

        if is_lost {
            site.load_site("a", 2);
            site.reports.insert("a".to_owned(), ObservedHost::default());
            site.wait(1);
        } else {
            site.report_shop("a", AnnouncerState::Announced);
        }
        assert_eq!(site.send_for_shop("c", request), "ok", "{state:?}");
    }
}

#[test]
fn a_successor_waits_for_a_predecessor_that_a_retiring_host_gets_back() {
    let mut site = Site::with_shop();
    site.send_for_shop("a", RolloutStep::Leave);
    let retiring = site.report_service("a", "shop", 1);
    retiring.scope.keys = vec!["/sites/live/services/shop".to_owned()];
    retiring.order.is_retiring = true;
    retiring.applied = 1;

    let change = KeyChange {
        since: 1,
        keys: [(
            "/sites/live/services/edge/vars/port".to_owned(),
            ValueChange::default(),
        )]
        .into(),
        ..KeyChange::default()
    };
    site.history
        .append(change, "/sites/live/services/shop/vars/port", 2);
    site.wait(1);
    site.pass_shop("b", 2, 2);

    let mut query = OrderQuery {
        hook: "edge".to_owned(),
        applied: 1,
        index: 2,
        ..OrderQuery::default()
    };
    query.scope = KeyScope::below(query.scope.api, ["/sites/live/services/edge"]);
    query.order.after = vec!["shop".to_owned()];
    let find_wait = |site: &Site| {
        let state = site.table.state();
        let request = OrderRequest {
            fleet: FleetHooks::new(state, &site.hook_reports),
            history: &site.history,
            host: "c",
            query: &query,
            is_awaited_follower: false,
        };
        request.decide(&Queue::new(state, &|_| Vec::new()), 1).wait
    };

    assert_eq!(
        find_wait(&site).expect("a wait").reason,
        "it comes after the service shop, which has not yet passed on a"
    );
    site.pass_shop("a", 2, 2);
    assert_eq!(find_wait(&site), None);
}

#[test]
fn a_leaving_host_keeps_min_healthy() {
    let mut site = Site::with_shop();
    site.facts.min_healthy = Some(MinHealthy::Count(2));
    site.move_shop("b c", None);
    site.pass_shop("b", 2, 1);
    site.pass_shop("c", 2, 1);
    for host in ["a", "b"] {
        site.announce(host, "live.shop");
    }
    site.wait(1);
    let wait = site.ask_to_retire_shop("a").expect("a wait");
    assert!(wait.reason.starts_with("shop needs 2 healthy instances"));

    site.announce("c", "live.shop");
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
fn a_balancer_waits_for_its_sole_backend_within_time_limits() {
    assert!(!Site::with_edited_balancer("a b").is_edge_waiting(1));

    let mut site = Site::with_edited_balancer("a");
    assert!(site.is_edge_waiting(29));
    assert!(!site.is_edge_waiting(30));

    let request = ask(2.to_view(), Condition::Working);
    assert_eq!(site.send_for_shop("a", request), "ok");
    assert!(site.is_edge_waiting(599));
    assert!(!site.is_edge_waiting(600));
}

#[test]
fn a_balancer_does_not_wait_if_that_could_block_its_backend() {
    let events: [fn(&mut Site); 6] = [
        |site| site.pass_shop("a", 2, 2),
        |site| site.hook_reports.hosts.get_mut("a").expect("a").is_silent = true,
        |site| site.report_service("a", "shop", 2).order.wait = Some(OrderWait::default()),
        |site| {
            site.report_service("a", "shop", 2).order.backends =
                vec!["/services/live.edge".to_owned()]
        },
        |site| {
            site.send_for_shop("a", failed(2.to_view(), Phase::Rejected));
        },
        |site| {
            site.send_for_service("c", "edge", ask(2.to_view(), Condition::Working));
        },
    ];

    for (number, event) in events.into_iter().enumerate() {
        let mut site = Site::with_edited_balancer("a");
        site.report_service("a", "shop", 2);
        assert!(site.is_edge_waiting(1));

        event(&mut site);
        assert!(!site.is_edge_waiting(1), "event {number}");
    }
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

#[test]
fn a_chosen_voter_goes_first_even_while_another_voter_is_down() {
    let mut site = Site::with_shop();
    site.voters.extend(["a", "down"].map(String::from));
    site.move_shop("a b c", Some("a"));
    let request = ask(2.to_view(), Condition::Working);

    assert_eq!(
        site.send_for_shop("b", request.clone()),
        "a was chosen to try this change first"
    );
    assert_eq!(site.send_for_shop("a", request), "ok");
}

#[test]
fn a_new_leader_waits_for_a_sites_host_before_it_counts_as_silent() {
    for has_site in [true, false] {
        let mut site = Site::new("");
        site.pass_shop("a", 1, 1);
        if has_site {
            site.hook_reports
                .sites
                .insert("live".to_owned(), place("a"));
        }

        site.coordinator = Coordinator::default();
        site.wait(9);
        assert!(!site.table.state().is_silent("a"));

        // Without the site, the hook is hand-written, and its host may be unable to report.
        site.wait(2);
        assert_eq!(site.table.state().is_silent("a"), has_site);
    }
}
