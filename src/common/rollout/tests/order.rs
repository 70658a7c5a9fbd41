//! The order among hooks that `after` defines.

use oxetcd_fleet::hook_source::HookSource;
use oxetcd_fleet::rollout::history::{KeyChange, ValueChange};
use oxetcd_fleet::rollout::order::{Clearance, OrderQuery};
use oxetcd_fleet::rollout::progress::HookFailure;

use super::site::*;
use crate::coordinator::{FleetHooks, OrderRequest, Queue, ReportedHook};

const TLS_ON_A: &str = "it comes after the hook tls, which has not yet passed on a";
const TLS_ON_B: &str = "it comes after the hook tls, which has not yet passed on b";

/// A fleet whose hooks each watch `/NAME`, and also the shared key of the other tests.
struct Fleet {
    site: Site,
    index: u64,
    is_awaited_follower: bool,
}

impl Fleet {
    /// Creates hooks from words such as `a/web<tls`: the hook `web` on the host `a`, after `tls`.
    fn new(hooks: &str, has_rollout: bool) -> Self {
        let mut site = Site::new("");
        for word in hooks.split_whitespace() {
            let parts = Vec::from_iter(word.split(['/', '<']).map(String::from));
            let group = group(&parts[1]);
            let keys = vec![group.key.clone(), format!("/{}", group.hook)];
            if has_rollout {
                site.facts.keys.clone_from(&keys);
                site.pass(&parts[..2].join("/"), 1);
            }

            let mut progress = HookProgress {
                scope: KeyScope {
                    api: group.api,
                    keys,
                    recursive: true,
                },
                has_rollout,
                applied: 1,
                ..HookProgress::default()
            };
            progress.order.after = parts[2..].to_vec();
            let report = site.hook_reports.hosts.entry(parts[0].clone()).or_default();
            report.hooks.insert(
                group,
                ReportedHook {
                    progress,
                    is_trusted: true,
                },
            );
        }
        site.facts.keys.clear();
        Self {
            site,
            index: 1,
            is_awaited_follower: false,
        }
    }

    fn change(&mut self, keys: &str, undoes: Option<u64>) -> u64 {
        let values = ValueChange {
            before: None,
            after: Some(self.index),
        };
        let change = KeyChange {
            since: self.index,
            undoes,
            keys: keys
                .split(' ')
                .map(|key| (key.to_owned(), values))
                .collect(),
            ..KeyChange::default()
        };
        self.index += 1;
        self.site
            .history
            .append(change, &format!("/log/{}", self.index), 1)
    }

    fn change_all(&mut self, undoes: Option<u64>) -> u64 {
        self.change(&group("").key, undoes)
    }

    fn progress(&mut self, hook: &str) -> &mut HookProgress {
        let (host, name) = hook.split_once('/').expect("a host and a hook");
        let report = self.site.hook_reports.hosts.get_mut(host).expect("a host");
        &mut report.hooks.get_mut(&group(name)).expect("a hook").progress
    }

    fn pass(&mut self, hooks: &str) {
        for hook in hooks.split(' ') {
            self.progress(hook).applied = self.index;
            self.progress(hook).order.wait = None;
            if self.progress(hook).has_rollout {
                self.site.update(hook, self.index);
            }
        }
    }

    fn fail(&mut self, hook: &str) {
        if self.progress(hook).has_rollout {
            return self.site.fail(hook, self.index, Phase::Rejected);
        }

        let index = self.index;
        let first = HookFailure {
            first_index: index,
            ..HookFailure::default()
        };
        self.progress(hook).failure.get_or_insert(first).index = index;
    }

    fn silence(&mut self, host: &str) {
        self.site
            .hook_reports
            .hosts
            .get_mut(host)
            .expect("a host")
            .is_silent = true;
    }

    /// Asks as the hook would, and reports the resulting wait.
    fn ask_with(&mut self, hook: &str, edit: impl FnOnce(&mut OrderQuery)) -> Clearance {
        let (host, name) = hook.split_once('/').expect("a host and a hook");
        let progress = self.progress(hook).clone();
        let mut query = OrderQuery {
            hook: name.to_owned(),
            scope: progress.scope,
            order: progress.order,
            applied: progress.applied,
            index: self.index,
            has_never_passed: progress.applied == 0,
            ..OrderQuery::default()
        };
        edit(&mut query);

        let state = self.site.table.state();
        let request = OrderRequest {
            fleet: FleetHooks::new(state, &self.site.hook_reports),
            history: &self.site.history,
            host,
            query: &query,
            is_awaited_follower: self.is_awaited_follower,
        };
        let clearance = request.decide(&Queue::new(state, &|_| Vec::new()), 0);
        self.progress(hook).order.wait.clone_from(&clearance.wait);
        clearance
    }

    fn ask(&mut self, hook: &str) -> String {
        match self.ask_with(hook, |_| ()).wait {
            Some(wait) if wait.is_stuck => format!("stuck: {}", wait.reason),
            Some(wait) => wait.reason,
            None => String::from("go"),
        }
    }

    fn may_remove(&mut self, hook: &str) -> bool {
        let clearance = self.ask_with(hook, |query| query.has_removals = true);
        clearance.removal_wait.is_none()
    }

    fn stage(&self, host: &str, name: &str) -> HookStage {
        let fleet = FleetHooks::new(self.site.table.state(), &self.site.hook_reports);
        fleet.find(&group(name), host).rate(self.index - 1).stage
    }
}

fn fleets(hooks: &str) -> [Fleet; 2] {
    [false, true].map(|has_rollout| Fleet::new(hooks, has_rollout))
}

#[test]
fn a_hook_begins_when_its_predecessor_has_passed_on_all_hosts() {
    for mut fleet in fleets("a/tls b/tls a/web<tls c/web<tls") {
        fleet.change_all(None);
        assert_eq!(fleet.ask("a/tls"), "go");
        assert_eq!(fleet.ask("c/web"), TLS_ON_A);

        fleet.pass("a/tls");
        assert_eq!(fleet.ask("a/web"), TLS_ON_B);
        fleet.pass("b/tls");
        assert_eq!([fleet.ask("a/web"), fleet.ask("c/web")], ["go"; 2]);
    }
}

#[test]
fn the_order_spans_an_unchanged_hook_but_not_two_changes() {
    for mut fleet in fleets("a/tls a/app<tls a/web<app") {
        fleet.change("/tls", None);
        fleet.change("/web", None);
        assert_eq!(fleet.ask("a/web"), "go");

        fleet.change("/tls /web", None);
        assert_eq!(fleet.ask("a/web"), TLS_ON_A);
    }
}

#[test]
fn writes_that_the_history_lacks_are_ordered_too() {
    for mut fleet in fleets("a/tls b/web<tls") {
        fleet.index = 2;
        fleet.site.history.temporary.insert(group("").key, 2);
        assert_eq!(fleet.ask("b/web"), TLS_ON_A);

        fleet.pass("a/tls");
        assert_eq!(fleet.ask("b/web"), "go");
    }
}

#[test]
fn a_failure_holds_the_successors_until_its_undo() {
    for mut fleet in fleets("a/tls b/tls a/web<tls") {
        let change = fleet.change_all(None);
        fleet.pass("a/tls");
        fleet.fail("b/tls");
        assert!(
            fleet
                .ask("a/web")
                .starts_with("stuck: it comes after the hook tls, which has failed on b")
        );

        fleet.change_all(Some(change));
        assert_eq!([fleet.ask("a/web"), fleet.ask("b/tls")], ["go"; 2]);

        // The success of the undo does not release the values that it has taken back.
        fleet.pass("b/tls a/tls");
        assert!(
            fleet
                .ask_with("a/web", |query| query.index = 2)
                .wait
                .is_some()
        );
    }
}

#[test]
fn a_faulty_host_holds_up_only_itself() {
    let mut fleet = Fleet::new("a/tls b/tls c/tls d/tls a/web<tls b/web<tls", false);
    fleet.fail("b/tls");
    fleet.silence("c");
    fleet.progress("d/tls").inability = Some(String::from("not running"));

    fleet.change_all(None);
    fleet.fail("b/tls");
    assert_eq!(fleet.ask("a/web"), TLS_ON_A);
    fleet.pass("a/tls");
    assert_eq!(fleet.ask("a/web"), "go");
    assert!(fleet.ask("b/web").contains("has failed on b"));
}

#[test]
fn the_only_host_of_a_predecessor_is_needed_until_it_is_drained() {
    for mut fleet in fleets("a/tls b/web<tls") {
        fleet.silence("a");
        fleet.change_all(None);
        assert!(
            fleet
                .ask("b/web")
                .starts_with("stuck: it comes after the hook tls, whose host a is silent")
        );

        fleet.site.drain("a", Cause::Operator, true);
        assert_eq!(fleet.ask("b/web"), "go");
    }
}

#[test]
fn an_undo_goes_in_reverse_and_its_undo_goes_forward() {
    for mut fleet in fleets("a/tls b/web<tls") {
        let change = fleet.change_all(None);
        fleet.pass("a/tls b/web");

        let undo = fleet.change_all(Some(change));
        assert_eq!(
            fleet.ask("a/tls"),
            "its undo comes after the hook web, which has not yet passed on b"
        );
        assert_eq!(fleet.ask("b/web"), "go");
        fleet.pass("b/web");
        assert_eq!(fleet.ask("a/tls"), "go");
        fleet.pass("a/tls");

        fleet.change_all(Some(undo));
        assert_eq!([fleet.ask("a/tls"), fleet.ask("b/web")], ["go", TLS_ON_A]);
    }
}

#[test]
fn an_undo_brings_paths_back_first_even_if_it_removes_the_setting() {
    for mut fleet in fleets("a/tls a/web") {
        let change = fleet.change_all(None);
        fleet.pass("a/tls a/web");

        fleet.change_all(Some(change));
        fleet.progress("a/web").order.was_after = vec![String::from("tls")];
        assert_eq!(
            fleet
                .ask_with("a/tls", |query| query.has_new_paths = true)
                .wait,
            None
        );
        assert_eq!(fleet.ask("a/web"), TLS_ON_A);
    }
}

#[test]
fn a_failed_successor_keeps_paths_but_blocks_no_undo() {
    for mut fleet in fleets("a/tls a/web<tls") {
        let change = fleet.change_all(None);
        fleet.pass("a/tls a/web");

        fleet.change_all(Some(change));
        fleet.fail("a/web");
        assert_eq!(fleet.ask("a/tls"), "go");
        assert!(!fleet.may_remove("a/tls"));
    }
}

#[test]
fn removals_come_last_in_reverse_order_and_delay_the_outcome() {
    for mut fleet in fleets("a/tls a/app<tls b/web<app") {
        fleet.change_all(None);
        for hook in ["a/tls", "a/app"] {
            assert_eq!(fleet.ask(hook), "go");
            assert!(!fleet.may_remove(hook));
            fleet.progress(hook).order.owes_removals = true;
            fleet.pass(hook);
        }
        assert_eq!(fleet.ask("b/web"), "go");
        fleet.pass("b/web");

        assert!(fleet.may_remove("a/app") && !fleet.may_remove("a/tls"));
        fleet.progress("a/app").order.owes_removals = false;
        assert!(fleet.may_remove("a/tls"));

        assert_eq!(fleet.stage("a", "tls"), HookStage::Waiting);
        fleet.progress("a/tls").order.owes_removals = false;
        assert_eq!(fleet.stage("a", "tls"), HookStage::Applied);
    }
}

#[test]
fn the_step_of_a_pruning_hook_is_no_success_before_its_report() {
    let mut fleet = Fleet::new("a/tls", true);
    fleet.progress("a/tls").order.prunes = true;
    fleet.change_all(None);

    fleet.site.update("a/tls", 2);
    assert_eq!(fleet.stage("a", "tls"), HookStage::Changing);
    fleet.progress("a/tls").applied = 2;
    assert_eq!(fleet.stage("a", "tls"), HookStage::Applied);
}

#[test]
fn a_new_host_waits_only_for_its_own_predecessor() {
    let mut fleet = Fleet::new("a/tls b/tls c/tls b/web<tls", false);
    for hook in ["a/tls", "b/tls", "b/web"] {
        fleet.progress(hook).applied = 0;
    }

    assert_eq!(fleet.ask("b/web"), TLS_ON_B);
    fleet.pass("b/tls");
    assert_eq!(fleet.ask("b/web"), "go");
}

#[test]
fn definitions_count_before_their_hosts_have_loaded_them() {
    let mut fleet = Fleet::new("a/app b/web<tls", false);
    let report = fleet.site.hook_reports.hosts.get_mut("a").expect("a host");
    report.is_source_trusted = true;
    report
        .hook_keys
        .insert(String::from("app"), String::from("/hooks/app"));
    report.source = Some(HookSource {
        prefixes: vec![String::from("/hooks")],
        index: 1,
        ..HookSource::default()
    });

    fleet.change("/hooks/tls /hooks/app /web", None);
    assert_eq!(fleet.ask("b/web"), TLS_ON_A);
    assert!(!fleet.may_remove("b/web"));
}

#[test]
fn a_pruning_hook_begins_once_its_successors_are_known() {
    for (is_incomplete, loaded, must_wait) in [(false, 1, true), (true, 2, true), (false, 2, false)]
    {
        let mut fleet = Fleet::new("a/app b/web", false);
        fleet.change("/hooks/app /web", None);

        fleet.site.hook_reports.is_incomplete = is_incomplete;
        let report = fleet.site.hook_reports.hosts.get_mut("a").expect("a host");
        report
            .hook_keys
            .insert(String::from("app"), String::from("/hooks/app"));
        report.source = Some(HookSource {
            index: loaded,
            ..HookSource::default()
        });
        assert_eq!(fleet.ask("b/web"), "go");

        let clearance = fleet.ask_with("b/web", |query| query.has_removals = true);
        assert_eq!(clearance.wait.is_some(), must_wait);
        assert_eq!(clearance.removal_wait.is_some(), must_wait);
    }
}

#[test]
fn a_cycle_and_an_unknown_name_block_changes_but_not_announcements() {
    let mut fleet = Fleet::new("a/tls<web b/app<tls c/web<app c/mail<tsl", false);
    assert_eq!([fleet.ask("c/web"), fleet.ask("c/mail")], ["go"; 2]);

    fleet.change_all(None);
    assert!(
        fleet
            .ask("c/web")
            .starts_with("stuck: `after` forms a cycle (web after app after tls after web)")
    );
    assert!(fleet.ask("c/mail").starts_with("stuck: `after` names tsl"));
}

#[test]
fn a_hook_does_not_wait_for_a_turn_that_waits_for_it() {
    // The hook has the turn of its host.
    let mut fleet = Fleet::new("a/tls a/web<tls", true);
    fleet.change_all(None);
    assert_eq!(fleet.site.ask("a/web", 2), "ok");
    assert_eq!(fleet.ask("a/web"), "go");

    // The hook must confirm a withdrawal.
    let mut fleet = Fleet::new("a/tls b/web<tls", true);
    fleet.change_all(None);
    fleet.is_awaited_follower = true;
    assert_eq!(fleet.ask("b/web"), "go");

    // The host is not back from its drain until the hook has caught up.
    let mut fleet = Fleet::new("a/tls b/tls a/web<tls b/web<tls", true);
    fleet.site.drain("a", Cause::Operator, true);
    fleet.change_all(None);
    fleet.site.drain("a", Cause::Operator, false);
    assert_ne!(fleet.site.ask("b/tls", 2), "ok");
    assert_eq!(fleet.ask("a/web"), TLS_ON_A);
    fleet.pass("a/tls");
    assert_ne!(fleet.site.ask("b/tls", 2), "ok");
    assert_eq!(fleet.ask("a/web"), "go");
}

#[test]
fn the_holder_of_a_turn_returns_it_only_if_it_offers_to() {
    for returns_turn in [false, true] {
        let mut fleet = Fleet::new("a/tls a/web<tls", true);
        fleet.change_all(None);
        assert_eq!(fleet.site.ask("a/web", 2), "ok");
        let offer_turn = |query: &mut OrderQuery| query.can_return_turn = returns_turn;

        let clearance = fleet.ask_with("a/web", offer_turn);
        assert_eq!(clearance.wait.is_some(), returns_turn);
        assert_eq!(clearance.must_return_turn, returns_turn);

        // The hook learns of its turn even if it need not wait, because it may await a backend.
        fleet.progress("a/web").order.after.clear();
        let clearance = fleet.ask_with("a/web", offer_turn);
        assert_eq!(clearance.wait, None);
        assert_eq!(clearance.must_return_turn, returns_turn);
    }
}
