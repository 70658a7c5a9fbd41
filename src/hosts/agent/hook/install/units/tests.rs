//! The planner's choices. The case `units` of tests/system runs them against real systemd.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use crate::hook::plan::units::UnitChange;
use crate::systemd::UnitState;

const DIRECTORY: &str = "/etc/systemd/system";

/// Returns a running, enabled unit of the service, except as `properties` say. Commas separate them.
fn unit(name: &str, properties: &str) -> UnitState {
    let defaults = format!(
        "Id={name},Names={name},ActiveState=active,UnitFileState=enabled,FragmentPath={DIRECTORY}/{name}"
    );
    UnitState::parse(&format!("{properties},{defaults}"))
}

fn listed(name: &str, properties: &str) -> UnitState {
    let mut unit = unit(name, properties);
    unit.is_listed = true;
    unit
}

/// Returns the calls for a change of the files `changed`, which are relative to the directory of units.
fn plan(units: &[UnitState], changed: &[&str], reloads: bool) -> String {
    let files = units.iter().flat_map(|unit| [&unit.fragment, &unit.source]);
    let change = UnitChange {
        listed: Vec::new(),
        shipped: files
            .filter(|file| file.starts_with("/etc"))
            .cloned()
            .collect(),
        changed: changed
            .iter()
            .map(|name| PathBuf::from(DIRECTORY).join(name))
            .collect(),
        reloads,
        enables: true,
        is_hand_written: false,
        droppable: BTreeSet::new(),
        ran_before: BTreeSet::from(["lost.service", "lost.socket"].map(String::from)),
        ..UnitChange::default()
    };

    let calls = change.plan(units).into_iter();
    let lines = calls.map(|call| format!("{} {}", call.verb.name(), call.units.join(" ")));
    Vec::from_iter(lines).join("; ").replace(".service", "")
}

#[test]
fn a_hand_written_hook_restarts_a_unit_in_a_crash_loop_instead_of_reloading_it() {
    let change = UnitChange {
        reloads: true,
        is_hand_written: true,
        ..UnitChange::default()
    };

    for (restarts, expected) in [(1, "restart"), (0, "reload-or-restart")] {
        let mut unit = listed("a.service", "Type=simple");
        unit.restarts = restarts;
        // Any later time than the present counts as a recent start.
        unit.active_at = Duration::from_secs(u32::MAX.into());
        assert_eq!(change.plan(&[unit])[0].verb.name(), expected);
    }
}

#[test]
fn listed_units_change_in_their_order() {
    let units = ["b.service", "a.service", "c.timer"].map(|name| listed(name, ""));
    assert_eq!(
        plan(&units, &["/etc/a.env"], false),
        "restart b; restart a; restart c.timer"
    );
}

#[test]
fn only_a_unit_that_can_be_enabled_is_enabled() {
    for (properties, expected) in [
        ("UnitFileState=disabled", "enable a; restart a"),
        ("UnitFileState=enabled-runtime", "enable a; restart a"),
        ("UnitFileState=enabled", "restart a"),
        ("UnitFileState=static", "restart a"),
        (
            "UnitFileState=generated,SourcePath=/etc/containers/systemd/a.container",
            "restart a",
        ),
        (
            "UnitFileState=generated,SourcePath=/etc/init.d/a",
            "enable a; restart a",
        ),
    ] {
        assert_eq!(
            plan(&[listed("a.service", properties)], &[], false),
            expected
        );
    }
}

#[test]
fn a_unit_with_a_changed_file_restarts_instead_of_reloading() {
    let units = [listed("a.service", ""), listed("b@1.service", "")];
    for (changed, expected) in [
        ("/etc/a.conf", "reload-or-restart a; reload-or-restart b@1"),
        (
            "a.service.d/removed.conf",
            "enable a; restart a; reload-or-restart b@1",
        ),
        ("b@.service", "enable b@1; reload-or-restart a; restart b@1"),
    ] {
        assert_eq!(plan(&units, &[changed], true), expected);
    }
}

#[test]
fn a_changed_socket_opens_again_while_its_service_is_stopped() {
    for service in [
        "TriggeredBy=a.socket",
        "TriggeredBy=a.socket,Requires=a.socket",
    ] {
        let units = [
            listed("a.service", service),
            unit("a.socket", "Triggers=a.service"),
        ];
        assert_eq!(
            plan(&units, &["a.socket"], false),
            "stop a.socket a; start a.socket; start a"
        );
        assert_eq!(plan(&units, &["/etc/a.env"], false), "restart a");
    }
}

#[test]
fn a_rollback_starts_what_the_change_has_left_stopped() {
    for state in ["ActiveState=failed", "ActiveState=inactive"] {
        let units = [
            listed("a.service", "ActiveState=inactive"),
            unit("lost.socket", &format!("Triggers=a.service,{state}")),
            unit("lost.service", &format!("Requires=a.service,{state}")),
            unit("off.service", "Requires=a.service,ActiveState=inactive"),
        ];
        assert_eq!(
            plan(&units, &["/etc/a.env"], false),
            "restart lost.socket; restart a; restart lost"
        );
    }
}

#[test]
fn a_file_counts_under_each_name_of_its_unit_but_not_in_another_directory() {
    let units = [listed(
        "ssh.service",
        "Names=ssh.service sshd.service,UnitFileState=static",
    )];
    assert_eq!(
        plan(&units, &["sshd.service.d/removed.conf"], true),
        "restart ssh"
    );
    assert_eq!(
        plan(&units, &["/etc/avahi/services/ssh.service"], true),
        "reload-or-restart ssh"
    );
}

#[test]
fn a_listed_socket_stays_open_while_its_service_restarts() {
    let socket = listed("a.socket", "Triggers=a.service");
    for (state, expected) in [("active", "restart a"), ("inactive", "")] {
        let service = unit(
            "a.service",
            &format!("ActiveState={state},Requires=a.socket"),
        );
        assert_eq!(
            plan(&[socket.clone(), service], &["/etc/a.env"], false),
            expected
        );
    }
}

#[test]
fn the_connections_of_an_accepting_socket_stay() {
    let units = [
        listed("a.socket", "Accept=yes,Triggers=a@0.service"),
        unit("a@0.service", ""),
    ];
    assert_eq!(
        plan(&units, &["a.socket"], false),
        "enable a.socket; restart a.socket"
    );
}

#[test]
fn an_unlisted_unit_restarts_only_for_its_own_file() {
    let main = listed("a.service", "Wants=b.service");
    for (properties, changed, expected) in [
        ("", "b.service", "restart b; restart a"),
        ("ActiveState=failed", "b.service", "restart b; restart a"),
        ("", "/etc/a.env", "restart a"),
        ("ActiveState=inactive", "b.service", "restart a"),
        ("TriggeredBy=b.timer", "b.service", "restart a"),
        (
            "FragmentPath=/usr/lib/systemd/system/b.service",
            "b.service.d/x.conf",
            "restart a",
        ),
    ] {
        let units = [main.clone(), unit("b.service", properties)];
        assert_eq!(plan(&units, &[changed], false), expected, "{properties}");
    }
}

#[test]
fn a_part_restarts_once_and_is_awaited() {
    let main = listed("a.service", "ConsistsOf=b.service");
    for (part, expected) in [
        (
            listed("b.service", "PartOf=a.service"),
            "restart a; start b",
        ),
        (unit("b.service", "PartOf=a.service"), "restart a; start b"),
        (
            unit("b.service", "PartOf=a.service,ActiveState=failed"),
            "restart a; restart b",
        ),
        (
            unit("b.service", "PartOf=a.service,ActiveState=inactive"),
            "restart a",
        ),
    ] {
        assert_eq!(
            plan(&[main.clone(), part], &["/etc/a.env"], false),
            expected
        );
    }
}

#[test]
fn a_unit_that_stops_with_a_socket_starts_again() {
    let units = [
        listed("a.service", "RequiredBy=other.service"),
        unit("a.socket", "Triggers=a.service"),
        unit(
            "other.service",
            "Requires=a.service,FragmentPath=/usr/lib/x",
        ),
    ];
    assert_eq!(
        plan(&units, &["a.socket"], false),
        "stop a.socket a; start a.socket; start a; start other"
    );
}

#[test]
fn the_limit_covers_a_stop_and_a_start() {
    for (properties, seconds) in [
        (
            "TimeoutStartUSec=90000000,TimeoutStopUSec=600000000",
            Some(690.0),
        ),
        (
            "TimeoutStartUSec=500000,TimeoutStopUSec=3601500000",
            Some(3602.0),
        ),
        ("TimeoutStartUSec=infinity,TimeoutStopUSec=3600000000", None),
        (
            "TimeoutStartUSec=infinity,TimeoutStopUSec=5000000,Type=oneshot",
            Some(5.0),
        ),
        ("TimeoutUSec=120000000", Some(120.0)),
    ] {
        let expected = seconds.map(Duration::from_secs_f64);
        assert_eq!(
            unit("a.service", properties).time_limit,
            expected,
            "{properties}"
        );
    }
}

#[test]
fn the_implicit_dependencies_of_a_service_are_not_queried() {
    let service = listed("a.service", "Requires=sysinit.target system.slice b.mount");
    let neighbors = UnitChange::default().list_neighbors(&[service]);
    assert_eq!(Vec::from_iter(neighbors), ["b.mount"]);
}

#[test]
fn a_hook_starts_only_a_unit_that_has_failed_or_that_it_has_stopped() {
    let change = UnitChange {
        is_hand_written: true,
        ran_before: BTreeSet::from([String::from("lost.service")]),
        ..UnitChange::default()
    };

    for (name, properties, calls) in [
        ("a.service", "UnitFileState=disabled", 1),
        ("a.service", "ActiveState=failed,Result=start-limit-hit", 1),
        ("a.service", "ActiveState=inactive,LoadState=not-found", 1),
        ("lost.service", "ActiveState=inactive", 1),
        ("a.service", "ActiveState=inactive", 0),
        ("a.service", "ActiveState=deactivating,Result=success", 0),
        ("a.socket", "ActiveState=inactive", 0),
    ] {
        let planned = change.plan(&[listed(name, properties)]);
        assert_eq!(planned.len(), calls, "{name} {properties}: {planned:?}");
    }
}
