use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use jiff::Timestamp;

use super::local::Statuses;
use super::own::{Reporter, summarize};
use super::table::{Full, HOSTS_MAX, RETENTION, SILENCE, Table};
use super::view::{self, Check, Drain, Host, Presence};
use super::*;
use crate::rollout::Overview;

const SECOND: Duration = Duration::from_secs(1);

fn hooks(state: &str, level: Level) -> Items {
    Items {
        hooks: vec![Item::new("app", state, level)],
        ..Items::default()
    }
}

fn report(name: &str, items: Items) -> Report {
    Report {
        name: name.to_owned(),
        role: Role::Worker,
        hostname: None,
        address: None,
        version: "1".to_owned(),
        started: 100,
        is_starting: false,
        is_powering_off: false,
        certificate_expiry: None,
        stale_peers: None,
        refusal: None,
        instance: None,
        machine: None,
        refused: Vec::new(),
        items,
    }
}

fn store(table: &mut Table, report: Report, now: Instant) -> Heartbeat {
    let (name, digest) = (report.name.clone(), digest(&to_json(&report)));
    table.store(digest, report, None, false, now).expect("room");
    Heartbeat { name, digest }
}

/// Lets `to` ask `from`, whose responses take a second. Returns the number of reports that were sent.
fn gather(to: &mut Table, from: &Table, now: Instant) -> usize {
    let listed = from.list("", now + SECOND);
    let wanted: Vec<_> = listed.filter_map(|entry| to.merge(entry, now)).collect();
    for name in &wanted {
        let entry = from.read(name, now + SECOND).expect("listed");
        assert_eq!(to.merge(entry, now), None);
    }
    wanted.len()
}

fn list(recorded: &[Host], table: &Table, now: Instant) -> Vec<Host> {
    let recorded = recorded
        .iter()
        .map(|host| (host.name.clone(), host.clone()));
    view::list_hosts(
        BTreeMap::from_iter(recorded),
        table,
        now,
        Timestamp::UNIX_EPOCH,
    )
}

#[test]
fn a_service_is_excused_only_during_its_own_turn() {
    let now = Instant::now();
    let mut table = Table::default();
    let services =
        ["live.edge", "live.shop"].map(|name| Item::new(name, "failing", Level::Problem));
    let items = Items {
        services: services.into(),
        ..Items::default()
    };
    store(&mut table, report("w1", items), now);

    for (phase, state, problems) in [("changing", "changing", 1), ("applied", "failing", 2)] {
        let rollout = serde_json::json!({
            "api": "v2", "key": "/sites/live/services/shop", "hook": "shop", "atOnce": 1,
            "hosts": [{"name": "w1", "phase": phase, "index": 1, "state": "", "hasTurn": true, "recursive": true}],
        });
        let records = Overview {
            rollouts: vec![serde_json::from_value(rollout).expect("a rollout")],
            ..Overview::default()
        };
        let mut recorded = BTreeMap::new();
        view::add_records(&mut recorded, records);

        let host = view::list_hosts(recorded, &table, now, Timestamp::UNIX_EPOCH).remove(0);
        assert_eq!(host.items.services[0].state, "failing");
        assert_eq!(host.items.services[1].state, state);
        assert_eq!(host.problems.len(), problems);
    }
}

#[test]
fn texts_become_short_lines_and_failures_are_omitted_last() {
    let hostile = format!("a\n\x1b[2J\u{202e}{}", "ä".repeat(1000));
    let mut items = Items {
        hooks: vec![Item::new("fine", "up to date", Level::Ok); 10_000],
        locks: vec![Item::new(&hostile, &hostile, Level::Problem).with_detail(&hostile)],
        ..Items::default()
    };
    items.bound();
    assert!(to_json(&items).len() < ITEMS_BYTES_MAX + 100);
    assert_eq!(items.hooks.len() + items.omitted, 10_000);
    let lock = &items.locks[0];
    assert!(lock.name.starts_with("a  [2J ää") && lock.name.ends_with("ä..."));
    assert!(lock.state.len() <= NAME_BYTES_MAX && lock.detail.len() <= DETAIL_BYTES_MAX);
    let once = items.clone();
    items.bound();
    assert_eq!(items, once);
}

#[test]
fn a_restart_hides_no_fault() {
    let (mut table, now) = (Table::default(), Instant::now());
    let failing = hooks("failing", Level::Problem);
    let mut show = |started, is_starting, items| {
        let report = Report {
            started,
            is_starting,
            ..report("w1", items)
        };
        store(&mut table, report, now);
        let host = list(&[], &table, now).remove(0);
        let hooks = host.items.hooks.iter().map(Item::describe);
        (host.level, hooks.collect::<Vec<_>>().join("; "))
    };
    let unknown = (
        Level::Problem,
        "unknown (last reported: failing)".to_owned(),
    );
    let empty = (Level::Ok, String::new());
    show(1, false, failing.clone());
    for started in [2, 2, 3] {
        assert_eq!(show(started, true, Items::default()), unknown);
    }
    let pushed = show(3, true, hooks("up to date", Level::Ok));
    assert_eq!(pushed, (Level::Ok, "up to date".to_owned()));
    // The hook was removed after its push, and then during a restart.
    assert_eq!(show(3, true, Items::default()), empty);
    show(3, false, failing);
    assert_eq!(show(4, true, Items::default()), unknown);
    assert_eq!(show(4, false, Items::default()), empty);
}

#[test]
fn a_member_restores_its_statuses_until_they_are_pushed() {
    const SAVED: &str = r#"{"format":1,"hooks":[{"name":"app","state":"ok","level":"ok","detail":""}],"services":[],"locks":[],"backups":[{"name":"daily","state":"overdue","level":"problem","detail":""}],"omitted":0}"#;
    let start = || Reporter::new(report("n1", Items::default()), || None);
    let push = |reporter: &Reporter, items| {
        let source = "one".to_owned();
        reporter.push(Push {
            source,
            ttl: 600,
            retired: Vec::new(),
            items,
        });
    };
    let first = start();
    for (state, age) in [("up to date", "27 h"), ("running", "28 h")] {
        let items = Items {
            backups: vec![Item::new("daily", "overdue", Level::Problem).with_detail(age)],
            locks: vec![Item::new("/job", HOLDING, Level::Ok)],
            ..hooks(state, Level::Ok)
        };
        push(&first, items);
        assert_eq!(summarize(first.report().items), SAVED.as_bytes());
    }

    let (second, third) = (start(), start());
    for ignored in ["", &SAVED.replace(":1,", ":2,")] {
        second.restore(ignored.as_bytes());
        assert_eq!(second.report().items, Items::default());
    }
    second.restore(SAVED.as_bytes());
    third.restore(&summarize(second.report().items));
    let overdue = Item::new("daily", UNKNOWN, Level::Problem).with_detail("last reported: overdue");
    let items = third.report().items;
    assert_eq!(items.backups, std::slice::from_ref(&overdue));
    assert_eq!(
        (&*items.hooks[0].state, items.hooks[0].level),
        (UNKNOWN, Level::Warning)
    );
    for mut items in [hooks("up to date", Level::Ok), Items::default()] {
        push(&third, items.clone());
        items.backups.push(overdue.clone());
        assert_eq!(third.report().items, items);
    }
}

#[test]
fn a_heartbeat_carries_any_name() {
    let name = "a b=&%ü+".to_owned();
    let heartbeat = Heartbeat {
        name,
        digest: u64::MAX,
    };
    let text = heartbeat.to_string();
    assert!(text.is_ascii());
    assert_eq!(Heartbeat::parse(text.as_bytes()), Some(heartbeat));
    for invalid in ["", "w1", "w1=xyz"] {
        assert_eq!(Heartbeat::parse(invalid.as_bytes()), None);
    }
}

#[test]
fn an_ended_process_is_listed_until_another_replaces_it() {
    let (mut statuses, start) = (Statuses::default(), Instant::now());
    let push = |source: &str| Push {
        source: source.to_owned(),
        ttl: 10,
        retired: Vec::new(),
        items: Items {
            services: vec![Item::new("web", "announced", Level::Ok).with_key("/web")],
            locks: vec![Item::new("/job", "holding", Level::Ok)],
            ..hooks("up to date", Level::Ok)
        },
    };
    statuses.push(push("first"), start);
    assert_eq!(statuses.collect(start + 9 * SECOND), push("").items);
    let later = start + 10 * SECOND;
    let ended = statuses.collect(later);
    assert_eq!(ended.locks, []);
    let states = [&ended.hooks[0], &ended.services[0]].map(|item| (&*item.state, item.level));
    assert_eq!(
        states,
        [(DEAD, Level::Problem), (NOT_RUNNING, Level::Warning)]
    );
    assert_eq!(statuses.collect(later + 3600 * SECOND), Items::default());
    statuses.push(push("second"), later);
    assert_eq!(statuses.collect(later), push("").items);
    statuses.push(push("third"), later);
    let both = statuses.collect(later);
    assert_eq!(
        (both.hooks.len(), both.services.len(), both.locks.len()),
        (1, 2, 2)
    );
}

#[test]
fn only_a_retired_service_ends_without_a_warning() {
    let mut statuses = Statuses::default();
    let now = Instant::now();
    let to_push = |name: &str, ttl: u16| Push {
        source: name.to_owned(),
        ttl,
        retired: Vec::new(),
        items: Items {
            services: vec![Item::new(name, "starting", Level::Warning).with_key(name)],
            ..Items::default()
        },
    };
    for (name, ttl) in [("crashed", 0), ("retired", 0), ("running", 10)] {
        statuses.push(to_push(name, ttl), now);
    }

    let notice = r#"{"source":"hook","ttl":0,"retired":["retired","running"]}"#;
    statuses.push(serde_json::from_str(notice).expect("a push"), now);

    let services = statuses.collect(now).services;
    assert_eq!(
        Vec::from_iter(
            services
                .iter()
                .map(|item| (item.state.as_str(), item.level))
        ),
        [
            (NOT_RUNNING, Level::Warning),
            (NOT_RUNNING, Level::Ok),
            ("starting", Level::Warning)
        ]
    );
}

/// Returns the statuses of hooks in `directory`. If `is_complete`, that directory has no others.
fn hooks_in(directory: &str, names: &[&str], is_complete: bool) -> Items {
    let mut items = Items::default();
    for name in names {
        items.hooks.push(Item {
            directory: Some(directory.to_owned()),
            ..Item::new(*name, UP_TO_DATE, Level::Ok)
        });
    }

    if is_complete {
        let names = names.iter().map(ToString::to_string).collect();
        items.hook_names.insert(directory.to_owned(), names);
    }
    items
}

fn list_hook_names(items: &Items) -> Vec<&str> {
    items.hooks.iter().map(|hook| hook.name.as_str()).collect()
}

#[test]
fn a_complete_list_drops_the_removed_hooks_of_its_own_directory() {
    let (mut statuses, now) = (Statuses::default(), Instant::now());
    let mut push = |source: &str, ttl: u16, items: Items| {
        let push = Push {
            source: source.to_owned(),
            ttl,
            retired: Vec::new(),
            items,
        };
        statuses.push(
            serde_json::from_slice(&to_json(&push)).expect("a push"),
            now,
        );
        statuses.collect(now)
    };
    push("ended", 0, hooks_in("/etc", &["gone", "kept"], true));
    push("files", 120, hooks_in("/etc", &["stopped"], false));
    push("other", 0, hooks_in("/srv", &["other"], true));

    push("undirected", 0, hooks(UP_TO_DATE, Level::Ok));

    let starting = push("current", 10, hooks_in("/etc", &["kept"], false));
    assert_eq!(
        list_hook_names(&starting),
        ["app", "gone", "kept", "other", "stopped"]
    );

    let started = push("current", 10, hooks_in("/etc", &["kept"], true));
    assert_eq!(list_hook_names(&started), ["app", "kept", "other"]);
    assert_eq!(started.hook_names["/etc"], ["kept"]);
}

#[test]
fn a_restarted_host_inherits_no_hook_that_its_complete_list_omits() {
    let mut before = hooks_in("/etc", &["gone"], true);
    before
        .hooks
        .extend(hooks_in("/srv", &["other"], false).hooks);

    for (is_complete, expected) in [(false, &["gone", "other"][..]), (true, &["other"])] {
        let pushed = hooks_in("/etc", &[], is_complete);

        // A worker's earlier statuses are on the members.
        let (mut table, now) = (Table::default(), Instant::now());
        store(&mut table, report("w1", before.clone()), now);
        let restarted = Report {
            started: 200,
            is_starting: true,
            ..report("w1", pushed.clone())
        };
        store(&mut table, restarted, now);
        assert_eq!(
            list_hook_names(&table.list_heard(now)[0].report.items),
            expected
        );

        // A member has saved its own.
        let reporter = Reporter::new(report("n1", Items::default()), || None);
        reporter.restore(&summarize(before.clone()));
        reporter.push(Push {
            source: "hooks".to_owned(),
            ttl: 600,
            retired: Vec::new(),
            items: pushed,
        });
        assert_eq!(list_hook_names(&reporter.report().items), expected);
    }
}

#[test]
fn a_list_of_names_that_does_not_fit_is_dropped_before_any_status() {
    let mut items = hooks_in("/etc", &["app", "web"], true);
    items.shrink_to(to_json(&items.hooks).len());
    assert_eq!(items, hooks_in("/etc", &["app", "web"], false));
}

#[test]
fn a_restarted_host_has_one_source_of_hooks() {
    let to_items = |key: &str| Items {
        hooks: vec![HookSource::default().into_item().with_key(key)],
        ..Items::default()
    };

    let mut items = to_items("site live");
    items.inherit(&mut to_items("/sites/live/hooks"));
    assert_eq!(items, to_items("site live"));
}

#[test]
fn a_silent_host_is_never_healthy() {
    let (mut table, start) = (Table::default(), Instant::now());
    let heartbeat = store(
        &mut table,
        report("w1", hooks("up to date", Level::Ok)),
        start,
    );
    let fresh = &list(&[], &table, start + SILENCE - SECOND)[0];
    assert_eq!((fresh.state, fresh.level), (Presence::Reporting, Level::Ok));
    let silent = &list(&[], &table, start + SILENCE)[0];
    assert_eq!(
        (silent.state, silent.level),
        (Presence::Silent, Level::Problem)
    );
    assert_eq!(
        silent.items.hooks[0].describe(),
        "unknown (last reported: up to date)"
    );

    let mut recorded = Host::new("w1", view::Role::Unknown);
    let unheard = &list(&[recorded.clone()], &Table::default(), start)[0];
    assert_eq!(
        (unheard.state, unheard.level, unheard.seen),
        (Presence::Silent, Level::Warning, None)
    );
    recorded.drain = Some(Drain {
        reason: String::new(),
    });
    assert_eq!(
        list(&[recorded], &table, start + SILENCE)[0].level,
        Level::Warning
    );

    let changed = Heartbeat {
        name: "w1".to_owned(),
        digest: 0,
    };
    assert!(!table.confirm(&changed, false, start + SILENCE));
    assert_eq!(
        list(&[], &table, start + SILENCE)[0].state,
        Presence::Silent
    );
    assert!(table.confirm(&heartbeat, false, start + SILENCE));
    assert_eq!(
        list(&[], &table, start + SILENCE)[0].state,
        Presence::Reporting
    );
    table.expire(start + SILENCE + RETENTION);
    assert!(list(&[], &table, start).is_empty());
}

#[test]
fn members_pass_on_changes_only_and_keep_no_host_alive() {
    let (mut one, mut other, start) = (Table::default(), Table::default(), Instant::now());
    store(
        &mut one,
        report("w1", hooks("up to date", Level::Ok)),
        start,
    );
    assert_eq!(gather(&mut other, &one, start), 1);
    for round in 1..20 {
        let now = start + round * SECOND;
        assert_eq!(
            gather(&mut one, &other, now) + gather(&mut other, &one, now),
            0
        );
    }
    let now = start + 20 * SECOND;
    assert_eq!(list(&[], &one, now)[0].seen, Some(20));

    store(
        &mut other,
        report("w1", hooks("failing", Level::Problem)),
        now,
    );
    assert_eq!(gather(&mut other, &one, now), 0);
    assert_eq!(gather(&mut one, &other, now), 1);
    assert_eq!(
        list(&[], &one, now)[0].problems[0].text,
        "hook app: failing"
    );

    let now = now + 5 * SECOND;
    one.forget("w1", now);
    gather(&mut one, &other, now);
    gather(&mut other, &one, now);
    assert!(list(&[], &one, now).is_empty() && list(&[], &other, now).is_empty());
}

#[test]
fn a_second_daemon_is_noticed_and_a_restart_is_not() {
    let (mut table, now) = (Table::default(), Instant::now());
    let first = report("w1", Items::default());
    store(&mut table, first.clone(), now);
    store(
        &mut table,
        Report {
            started: 200,
            ..first.clone()
        },
        now,
    );
    assert_eq!(list(&[], &table, now)[0].level, Level::Ok);
    store(&mut table, first, now);
    let mut other = Table::default();
    gather(&mut other, &table, now);
    assert_eq!(list(&[], &other, now)[0].problems[0].check, Check::Name);
}

#[test]
fn the_membership_outdates_a_report() {
    let (mut table, now) = (Table::default(), Instant::now());
    for (name, role) in [("removed", Role::Member), ("joined", Role::Standby)] {
        store(
            &mut table,
            Report {
                role,
                ..report(name, Items::default())
            },
            now,
        );
    }
    let hosts = list(&[Host::new("joined", view::Role::Learner)], &table, now);
    let hosts: Vec<_> = hosts
        .iter()
        .map(|host| (&*host.name, host.role, host.state))
        .collect();
    assert_eq!(hosts, [("joined", view::Role::Learner, Presence::Silent)]);
}

#[test]
fn certificates_are_rated_by_the_days_left() {
    let now = Instant::now();
    for (days, level) in [
        (-1, Level::Problem),
        (6, Level::Problem),
        (29, Level::Warning),
        (30, Level::Ok),
    ] {
        let (mut table, mut own) = (Table::default(), report("w1", Items::default()));
        own.certificate_expiry = Some(days * 86_400);
        store(&mut table, own, now);
        assert_eq!(list(&[], &table, now)[0].level, level, "{days}");
    }
}

#[test]
fn a_full_table_takes_only_known_hosts_and_members() {
    let (mut table, now) = (Table::default(), Instant::now());
    for number in 0..HOSTS_MAX {
        store(
            &mut table,
            report(&format!("w{number}"), Items::default()),
            now,
        );
    }
    let new = report("new", Items::default());
    assert_eq!(table.store(1, new.clone(), None, false, now), Err(Full));
    store(
        &mut table,
        report("w1", hooks("failing", Level::Problem)),
        now,
    );
    table.forget("w2", now);
    store(&mut table, new, now);
    let member = Report {
        role: Role::Member,
        ..report("n1", Items::default())
    };
    store(&mut table, member, now);
}

#[test]
fn copies_that_report_to_different_members_are_found_and_a_restart_is_not() {
    let (mut first, mut second, now) = (Table::default(), Table::default(), Instant::now());
    let mut daemon = report("w1", Items::default());
    let earlier = store(&mut first, daemon.clone(), now);
    daemon.started += 1;
    let later = store(&mut second, daemon, now + SECOND);
    gather(&mut second, &first, now + 2 * SECOND);
    assert!(!second.is_contested("w1", now + 2 * SECOND));
    assert!(
        first.confirm(&earlier, false, now + 3 * SECOND)
            && second.confirm(&later, false, now + 4 * SECOND)
    );
    gather(&mut second, &first, now + 4 * SECOND);
    assert_eq!(
        list(&[], &second, now + 5 * SECOND)[0].level,
        Level::Problem
    );
}

#[test]
fn a_restart_after_the_clock_was_set_back_is_no_copy() {
    let (mut first, mut second, now) = (Table::default(), Table::default(), Instant::now());
    let mut daemon = report("w1", Items::default());
    store(&mut first, daemon.clone(), now);
    store(&mut second, daemon.clone(), now);
    daemon.started -= 1;
    let later = now + 2 * SECOND;
    assert_eq!(second.store(1, daemon, Some(SECOND), false, later), Ok(()));
    gather(&mut first, &second, later);
    assert!(!first.is_contested("w1", later) && !second.is_contested("w1", later));
}

/// Returns statuses of about 450 bytes each.
fn many_hooks(count: usize) -> Items {
    let hook = Item::new("app", "up to date", Level::Ok).with_detail("x".repeat(390));
    Items {
        hooks: vec![hook; count],
        ..Items::default()
    }
}

#[test]
fn a_report_that_an_older_member_has_cut_is_replaced_by_the_whole_one() {
    let now = Instant::now();
    let mut direct = Table::default();
    let heartbeat = store(&mut direct, report("w1", many_hooks(200)), now);

    let cut = Items {
        omitted: 130,
        ..many_hooks(70)
    };
    let relayed = serde_json::json!({
        "name": "w1", "age": 0, "digest": heartbeat.digest, "isProven": false, "report": report("w1", cut),
    });
    let mut table = Table::default();
    table.merge(serde_json::from_value(relayed).expect("an entry"), now);
    assert!(!table.confirm(&heartbeat, false, now));

    assert_eq!(gather(&mut direct, &table, now), 0);
    assert_eq!(gather(&mut table, &direct, now), 1);
    assert_eq!(table.list_heard(now)[0].report.items.hooks.len(), 200);
    assert!(table.confirm(&heartbeat, false, now));
}

#[test]
fn a_table_without_room_keeps_a_host_with_an_incomplete_report() {
    let now = Instant::now();
    let mut table = Table::default();
    for number in 0..80 {
        let report = report(&format!("w{number:02}"), many_hooks(1000));
        table.store(1, report, None, false, now).expect("room");
    }

    let heard = table.list_heard(now);
    let kept: usize = heard.iter().map(|host| host.report.items.hooks.len()).sum();
    assert!(kept * 450 <= 32 << 20);
    assert_eq!(
        [0, 79].map(|host| heard[host].report.items.omitted),
        [0, 1000]
    );
}

#[test]
fn hooks_never_displace_the_services_and_locks_that_a_drain_waits_for() {
    let mut service = Item::new("web", ANNOUNCED, Level::Ok);
    service.announcer = Some(AnnouncerFacts::default());
    let mut items = Items {
        hooks: vec![Item::new("app", "failing", Level::Problem); 100],
        services: vec![service],
        locks: vec![Item::new("/locks/job", HOLDING, Level::Ok)],
        ..Items::default()
    };

    items.shrink_to(1000);
    assert!(items.omitted > 0);
    assert_eq!((items.services.len(), items.locks.len()), (1, 1));
}
