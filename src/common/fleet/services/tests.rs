//! Tests of the view, each of which disturbs a healthy service on the hosts h1 and h2.

use serde_json::{Value, json};

use super::facts::{
    ChangeFacts, Contact, HookState, HostFacts, InstanceFacts, LastChangeFacts, ServiceFacts,
};
use super::summarize;
use super::view::{ServiceView, Version};
use crate::report::Level;
use crate::rollout::presence::AnnouncerState;
use crate::rollout::{HookStage, ListedRollout, Phase};

/// Returns a change that takes the store from the index `10 * id` to the next one.
fn change(id: u64, undoes: Option<u64>) -> ChangeFacts {
    ChangeFacts {
        version: Version {
            change: id,
            commit: Some(format!("c{id}")),
        },
        since: 10 * id,
        undoes,
    }
}

fn hook(stage: HookStage, applied: u64) -> HookState {
    HookState {
        stage,
        phase: None,
        reason: None,
        applied,
        altered_at: None,
        drift: Vec::new(),
        is_stuck_balancer: false,
        awaited_balancer: None,
        output: None,
    }
}

fn rollout(field: &str, value: Value) -> ListedRollout {
    let mut listed = json!({"api": "v2", "key": "/sites/live/services/shop", "hook": "shop", "atOnce": 1, "hosts": []});
    listed[field] = value;
    serde_json::from_value(listed).expect("a rollout")
}

fn halt(id: u64) -> Value {
    json!({
        "host": "h1", "index": 10 * id + 1, "state": "", "reason": "verify: exit status 1",
        "suspects": [{"kind": "change", "id": id}],
    })
}

fn shop(disturb_h1: impl FnOnce(&mut HostFacts)) -> ServiceFacts {
    let healthy = HostFacts {
        contact: Contact::Reporting,
        hook: Some(hook(HookStage::Applied, 11)),
        instances: vec![InstanceFacts {
            announcer: Some(AnnouncerState::Announced),
            has_key: true,
            unit: Some("shop.service".to_owned()),
            ..InstanceFacts::default()
        }],
        ..HostFacts::default()
    };
    let mut disturbed = healthy.clone();
    disturb_h1(&mut disturbed);

    ServiceFacts {
        name: "shop".to_owned(),
        site: Some("live".to_owned()),
        hosts: [("h1".to_owned(), disturbed), ("h2".to_owned(), healthy)].into(),
        changes: vec![change(1, None)],
        ..ServiceFacts::default()
    }
}

fn kill(host: &mut HostFacts) {
    host.instances[0].announcer = Some(AnnouncerState::Down);
    host.instances[0].has_key = false;
}

fn silence(host: &mut HostFacts) {
    host.contact = Contact::Silent { seconds: 40 };
}

/// Returns the state of the service, its counts, and the state of h1.
fn to_row(service: ServiceFacts) -> String {
    let listed = summarize(&[service]).services.remove(0);
    format!(
        "{} {}/{} {}",
        listed.state,
        listed.healthy,
        listed.expected,
        listed.hosts[0].name_state()
    )
}

fn list_commands(view: &ServiceView) -> Vec<&str> {
    let advice = view.findings[0].advice.iter();
    advice.map(|advice| advice.command.as_str()).collect()
}

#[test]
fn programs_read_a_coarser_state_than_people_see() {
    for (stage, phase, state, label) in [
        (HookStage::Failed, None, "failed", None),
        (
            HookStage::Failed,
            Some(Phase::RolledBack),
            "failed",
            Some("rolled back"),
        ),
        (HookStage::Unable, None, "failed", Some("cannot begin")),
        (HookStage::Halted, None, "waiting", Some("not changed")),
    ] {
        let mut service = shop(|_| {});
        for host in service.hosts.values_mut() {
            host.hook = Some(HookState {
                phase,
                ..hook(stage, 11)
            });
        }

        let view = summarize(&[service]);
        let host = &view.services[0].hosts[0];
        assert_eq!((host.state.as_str(), host.label.as_deref()), (state, label));
    }
}

#[test]
fn health_needs_a_current_report_a_passing_check_and_the_key() {
    for (service, expected) in [
        (shop(|_| {}), "healthy 2/2 healthy"),
        (shop(kill), "degraded 1/2 down"),
        (shop(silence), "degraded 1/2 silent"),
        (
            shop(|host| host.contact = Contact::Unheard),
            "degraded 1/2 silent",
        ),
        (shop(|host| host.is_drained = true), "degraded 1/2 drained"),
        (
            shop(|host| host.instances[0].has_key = false),
            "degraded 1/2 unconfirmed",
        ),
        (
            shop(|host| host.instances[0].announcer = None),
            "degraded 1/2 unconfirmed",
        ),
        (
            shop(|host| host.instances[0].announcer = Some(AnnouncerState::Suspect)),
            "degraded 1/2 unconfirmed",
        ),
        (
            shop(|host| host.hook = Some(hook(HookStage::Unable, 11))),
            "degraded 2/2 cannot begin",
        ),
        (
            shop(|host| host.hook = Some(hook(HookStage::Failed, 11))),
            "degraded 2/2 failed",
        ),
        (
            shop(|host| {
                host.hook = Some(HookState {
                    phase: Some(Phase::RolledBack),
                    ..hook(HookStage::Failed, 11)
                });
            }),
            "degraded 2/2 rolled back",
        ),
        (
            shop(|host| host.hook = Some(hook(HookStage::Halted, 11))),
            "changing 2/2 not changed",
        ),
        (shop(|host| host.is_leaving = true), "changing 1/1 leaving"),
    ] {
        assert_eq!(to_row(service), expected);
    }
}

#[test]
fn a_backend_that_a_balancer_holds_up_points_to_that_balancer() {
    let mut service = shop(|host| {
        host.hook = Some(HookState {
            awaited_balancer: Some("lb".to_owned()),
            ..hook(HookStage::Unable, 11)
        });
    });

    assert_eq!(to_row(service.clone()), "stuck 2/2 stuck");

    service.hosts.get_mut("h2").expect("h2").hook = Some(hook(HookStage::Changing, 11));
    let view = summarize(&[service]);
    assert_eq!(list_commands(&view), ["etcdctl host show lb"]);
    assert_eq!(
        view.findings[1].text,
        "a rollout is in progress, with 2 hosts to go"
    );
}

#[test]
fn a_removed_service_is_listed_until_its_last_host_has_left() {
    let mut service = shop(|host| host.is_leaving = true);
    service.hosts.remove("h2");
    service.is_removed = true;
    assert_eq!(to_row(service.clone()), "changing 0/0 leaving");

    service.hosts.clear();
    assert!(
        summarize(std::slice::from_ref(&service))
            .services
            .is_empty()
    );

    service.is_removed = false;
    assert_eq!(summarize(&[service]).services[0].state, "no hosts");
}

#[test]
fn a_single_host_decides_the_state() {
    for (mut service, expected) in [
        (shop(kill), "down 0/1 down"),
        (shop(silence), "unknown 0/1 silent"),
        (shop(|host| host.instances.clear()), "applied 0/0 applied"),
    ] {
        service.hosts.remove("h2");
        assert_eq!(to_row(service), expected);
    }
}

#[test]
fn a_host_in_its_turn_and_a_standby_are_not_down() {
    let changing = shop(|host| {
        kill(host);
        host.instances[0].is_in_turn = true;
        host.hook = Some(hook(HookStage::Changing, 11));
    });
    assert_eq!(to_row(changing.clone()), "changing 1/2 changing");
    assert_eq!(summarize(&[changing]).services[0].level, Level::Ok);

    let standby = shop(|host| {
        kill(host);
        host.instances[0].is_spare = true;
        host.hook = None;
    });
    assert_eq!(to_row(standby), "healthy 1/1 not announced");
}

#[test]
fn a_halt_advises_undo_first_unless_an_undo_has_failed() {
    for (undoes, expected) in [
        (None, "etcdctl undo 2 --wait"),
        (Some(1), "etcdctl apply DIR"),
    ] {
        let mut service = shop(|host| host.hook = Some(hook(HookStage::Failed, 11)));
        service.changes.insert(0, change(2, undoes));
        let mut listed = halt(2);
        listed["isUndoFutile"] = json!(undoes.is_some());
        service.rollouts.push(rollout("halt", listed));

        let view = summarize(&[service]);
        assert_eq!(view.services[0].state, "halted");
        assert_eq!(view.findings.len(), 1);
        assert_eq!(list_commands(&view)[0], expected);
    }
}

#[test]
fn the_applied_change_is_the_one_that_the_slowest_host_runs() {
    for (applied, expected) in [(11, 1), (21, 2), (31, 1), (41, 2), (51, 5)] {
        let mut service = shop(|host| host.hook = Some(hook(HookStage::Waiting, applied)));
        service.hosts.get_mut("h2").expect("h2").hook = Some(hook(HookStage::Applied, 51));
        service.changes = vec![
            change(5, None),
            change(4, Some(3)),
            change(3, Some(2)),
            change(2, None),
            change(1, None),
        ];

        let listed = summarize(&[service]).services.remove(0);
        assert_eq!(listed.applied.map(|version| version.change), Some(expected));
    }
}

#[test]
fn an_undone_failure_is_explained_until_the_next_change() {
    let mut service = shop(|_| {});
    service.changes = vec![change(3, Some(2)), change(2, None), change(1, None)];
    service.rollouts.push(rollout("endedHalt", halt(2)));
    assert_eq!(
        summarize(std::slice::from_ref(&service)).findings[0].text,
        "change 2 (commit c2) was undone after it failed on h1: health check: exit status 1"
    );

    let mut faulty = service.clone();
    faulty.hosts = shop(kill).hosts;
    assert_eq!(summarize(&[faulty]).findings.len(), 1);

    service.changes.insert(0, change(4, None));
    assert!(summarize(&[service]).findings.is_empty());
}

#[test]
fn a_cause_comes_before_the_wait_for_it() {
    let mut service = shop(kill);
    let waiting = json!([{
        "name": "h2", "phase": "waiting", "index": 21, "state": "", "hasTurn": false, "recursive": true,
        "blocker": {"reason": "no other instance of /services/live.shop is healthy", "isStuck": true},
    }]);
    service.rollouts.push(rollout("hosts", waiting));
    service.is_ambiguous = true;

    let view = summarize(&[service]);
    assert_eq!(view.services[0].state, "stuck");
    assert_eq!(
        list_commands(&view),
        [
            "journalctl -n 50 -u shop.service",
            "etcdctl restart shop /sites/live/services/shop"
        ]
    );
    assert_eq!(
        view.findings[1].text,
        "h2 cannot take its turn: no other instance of shop is healthy"
    );
}

#[test]
fn a_silent_host_is_one_finding_for_all_its_services() {
    let hand_written = ServiceFacts {
        site: None,
        ..shop(silence)
    };
    let view = summarize(&[hand_written, shop(silence)]);

    assert_eq!(view.findings.len(), 1);
    assert_eq!(view.findings[0].services, ["shop", "live.shop"]);
}

/// Returns the service after change 2 at the time 1000, with an instance on h1 that is down since `failed`.
fn fail_after_change(failed: u64) -> ServiceFacts {
    let mut service = shop(|host| {
        kill(host);
        host.instances[0].failing_since = Some(failed);
    });
    for host in service.hosts.values_mut() {
        host.hook = Some(hook(HookStage::Applied, 21));
    }

    service.changes.insert(0, change(2, None));
    service.last_change = LastChangeFacts {
        time: 1000,
        can_undo: true,
        ..LastChangeFacts::default()
    };
    service
}

/// Lists the findings that name change 2, each with its commands.
fn list_mentions(service: ServiceFacts) -> Vec<String> {
    let mut mentions = Vec::new();
    for finding in summarize(&[service]).findings {
        if let Some(rest) = finding.text.strip_prefix("change 2 (commit c2) ") {
            mentions.push(rest.to_owned());
            mentions.extend(finding.advice.into_iter().map(|advice| advice.command));
        }
    }
    mentions
}

#[test]
fn a_fault_within_an_hour_of_a_change_names_that_change_and_its_undo() {
    assert_eq!(
        list_mentions(fail_after_change(1040)),
        [
            "may be the cause: 40 s after it, the service failed on h1",
            "etcdctl undo 2 --wait"
        ]
    );
    assert_eq!(list_mentions(fail_after_change(4600)).len(), 2);

    let mut overwritten = fail_after_change(1040);
    overwritten.last_change.can_undo = false;
    assert_eq!(list_mentions(overwritten)[1], "etcdctl apply DIR");
}

#[test]
fn a_change_that_cannot_have_caused_a_fault_is_not_named() {
    let mut undo = fail_after_change(1040);
    undo.changes[0].undoes = Some(1);
    let mut addition = fail_after_change(1040);
    addition.last_change.has_added_service = true;
    let mut unapplied = fail_after_change(1040);
    unapplied.hosts.get_mut("h1").expect("a host").hook = Some(hook(HookStage::Applied, 11));
    let mut without_effect = fail_after_change(1040);
    without_effect.hosts.get_mut("h1").expect("a host").hook = Some(HookState {
        altered_at: Some(11),
        ..hook(HookStage::Applied, 21)
    });

    let outside = [999, 4601].map(fail_after_change);
    for service in outside
        .into_iter()
        .chain([undo, addition, unapplied, without_effect])
    {
        let mentions = list_mentions(service);
        assert!(mentions.is_empty(), "{mentions:?}");
    }
}

#[test]
fn a_host_that_a_change_has_left_out_is_named_until_it_recovers() {
    let mut service = fail_after_change(1040);
    service.last_change.except_on = vec!["h1".to_owned(), "h2".to_owned()];
    assert_eq!(list_mentions(service), ["is in force except on h1"]);
}
