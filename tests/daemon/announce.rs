//! `etcdctl announce`: the key follows the process, the check and the cluster.

use std::fs;

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::etcdctl::lock_down;
use crate::exec_watch::{Watcher, lines, wait};
use crate::v3_keys::{Keys, encode};

fn announce(cluster: &Cluster, arguments: &[&str]) -> Watcher {
    let arguments = [&["announce", "/web/a"], arguments].concat();
    Watcher::start(
        cluster.directory(),
        &[cluster.members[0].client],
        &arguments,
    )
}

/// Returns the key's modifiedIndex.
fn index(cluster: &Cluster) -> Option<u64> {
    cluster.members[0].get("/v2/keys/web/a").ok()?.json()["node"]["modifiedIndex"].as_u64()
}

#[test]
fn renewals_wake_no_watcher_and_a_stop_removes_the_key() {
    let cluster = Cluster::start(1);
    for value in ["10.0.0.1:80", ""] {
        let mut announcer = announce(&cluster, &[value, "--ttl=9"]);
        wait(|| index(&cluster).is_some(), || announcer.said());
        let written = index(&cluster).expect("announced");
        wait(|| index(&cluster) > Some(written), || announcer.said());
        announcer.stop(0);
        let watch = format!("/v2/keys/web/a?wait=true&waitIndex={}", written + 1);
        let event = cluster.members[0].get(&watch).expect("an event").json();
        assert!(
            matches!(
                event["action"].as_str(),
                Some("delete" | "compareAndDelete")
            ),
            "{event}"
        );
        assert_eq!(event["prevNode"]["value"], value);
    }
}

#[test]
fn the_key_follows_the_check() {
    let cluster = Cluster::start(1);
    let check = cluster.directory().join("check");
    let mut announcer = announce(
        &cluster,
        &["v", "--ttl=600", "--check=sh check", "--check-interval=1"],
    );
    announcer.wait_until_said("check failed");
    assert_eq!(index(&cluster), None);
    for script in [
        "true",
        "false",
        "true",
        "sleep 60 & echo $! >>pids; wait",
        "true",
    ] {
        fs::write(&check, script).expect("written");
        wait(
            || index(&cluster).is_some() == (script == "true"),
            || announcer.said(),
        );
    }
    for pid in lines(&cluster.directory().join("pids")) {
        assert!(!crate::lock_processes::is_running(&pid));
    }
    cluster.members[0]
        .put("/v2/keys/web/a", "value=successor")
        .expect("set");
    announcer.stop(0);
    assert!(index(&cluster).is_some());
    announcer.wait_until_said("left /web/a as it is: it has another value");
}

#[test]
fn the_key_returns_after_an_outage_and_expires_after_a_crash() {
    let mut cluster = Cluster::prepare(1, &[]);
    let announcer = announce(&cluster, &["v", "--ttl=2"]);
    announcer.wait_until_said("waiting for the cluster");
    cluster.members[0].start();
    wait(|| index(&cluster).is_some(), || announcer.said());
    cluster.members[0].kill();
    fs::remove_dir_all(cluster.directory().join("m0.etcd")).expect("removed");
    cluster.members[0].start();
    wait(|| index(&cluster).is_some(), || announcer.said());
    announcer.signal("-KILL");
    wait(|| index(&cluster).is_none(), || announcer.said());
}

#[test]
fn a_refusal_ends_the_command() {
    let cluster = Cluster::start(1);
    cluster.members[0]
        .put("/v2/keys/web/a", "dir=true")
        .expect("made");
    for (arguments, code, message) in [
        (&["v"][..], 4, "Not a file"),
        (&[], 4, "Value required"),
        (&["v", "--ttl=0"], 1, "expected 1 to"),
        (&["v", "--check-failures=0"], 1, "expected 1 to 1000"),
        (&["v", "--api=3"], 1, "v2, v3"),
        (&["v", "--check", ""], 1, "--check is empty"),
    ] {
        let mut announcer = announce(&cluster, arguments);
        assert_eq!(announcer.end().code(), Some(code));
        assert!(announcer.said().contains(message), "{}", announcer.said());
    }
}

#[test]
fn a_permanent_key_with_another_value_is_refused() {
    let cluster = Cluster::start(1);
    let member = &cluster.members[0];
    member.put("/v2/keys/web/a", "value=mine").expect("set");
    Keys::at(member.client).put("/web/a", "mine");

    for (api, remedy) in [
        ("--api=v2", "etcdctl rm /web/a"),
        ("--api=v3", "etcdctl v3 del /web/a"),
    ] {
        let written = last_write(&cluster, api);
        let mut announcer = start(&cluster, api, &[api]);
        assert_eq!(announcer.end().code(), Some(4));
        assert!(announcer.said().contains(remedy), "{}", announcer.said());
        assert!(!written.is_null() && last_write(&cluster, api) == written);
    }
}

#[test]
fn an_empty_variable_turns_the_check_off() {
    let cluster = Cluster::start(1);
    let mut announcer = Watcher::start_with(
        cluster.directory(),
        &[cluster.members[0].client],
        &["announce", "/web/a", "v"],
        &[("ETCD_ANNOUNCE_CHECK", "")],
    );
    announcer.wait_until_said("announcing /web/a");
    announcer.stop(0);
}

/// Starts an announcer of `/web/a` with the value `v`, in a directory of its own.
fn start(cluster: &Cluster, name: &str, arguments: &[&str]) -> Watcher {
    let directory = cluster.directory().join(name);
    fs::create_dir(&directory).expect("created");
    let arguments = [&["--debug", "announce", "/web/a", "v"], arguments].concat();
    Watcher::start(&directory, &[cluster.members[0].client], &arguments)
}

/// Returns the index or revision of the key's last write, which renewals keep.
fn last_write(cluster: &Cluster, api: &str) -> Value {
    let member = &cluster.members[0];
    if api == "--api=v2" {
        let response = member.get("/v2/keys/web/a").expect("a response");
        return response.json()["node"]["createdIndex"].clone();
    }
    let range = json!({"key": encode("/web/a")});
    Keys::at(member.client).call("kv/range", &range)["kvs"][0]["mod_revision"].clone()
}

#[test]
fn an_overlapping_restart_leaves_no_gap() {
    let cluster = Cluster::start(1);
    for (api, read) in [
        ("--api=v2", "/v2/keys/web/a?consistent"),
        ("--api=v3", "/v3/lease/timetolive"),
    ] {
        let start = |name, more: &[&str]| {
            start(&cluster, &format!("{name}{api}"), &[&[api], more].concat())
        };
        let mut old = start("old", &["--ttl=9"]);
        old.wait_until_said("announcing /web/a");
        let first = last_write(&cluster, api);
        assert!(!first.is_null());

        // The successor is not ready yet.
        let mut new = start("new", &["--ttl=600", "--check=test -e ready"]);
        new.wait_until_said("not announcing");
        assert_eq!(last_write(&cluster, api), first);
        fs::write(cluster.directory().join(format!("new{api}/ready")), "").expect("written");
        new.wait_until_said("\nannouncing /web/a");
        let second = last_write(&cluster, api);
        assert!(!second.is_null() && second != first);

        // Neither the next renewal of the predecessor nor its stop touches the key.
        let reads = || old.said().matches(read).count();
        let before = reads();
        wait(|| reads() > before, || old.said());
        old.stop(0);
        assert_eq!(last_write(&cluster, api), second);

        // A successor that gives up. The next renewal is 200 s away, so only the watch can bring the key back.
        let mut brief = start("brief", &["--ttl=600"]);
        brief.wait_until_said("announcing /web/a");
        brief.stop(0);
        wait(|| !last_write(&cluster, api).is_null(), || new.said());
        new.stop(0);
        assert!(last_write(&cluster, api).is_null());
    }
}

#[test]
fn a_key_that_stays_is_not_reported_as_withdrawn() {
    const LEFT: &str = "left /web/a to another announcer; it expires within ";
    let cluster = Cluster::start(1);
    for api in ["--api=v2", "--api=v3"] {
        let start = |name, check, line| {
            let announcer = start(
                &cluster,
                &format!("{name}{api}"),
                &[api, "--ttl=600", check],
            );
            announcer.wait_until_said(line);
            announcer
        };
        let mut first = start("first", "--check=true", "announcing /web/a");
        let mut crashed = start("crashed", "--check=true", "announcing /web/a");
        crashed.signal("-KILL");
        crashed.end();
        let written = last_write(&cluster, api);
        first.stop(0);
        let said = first.said();
        assert!(said.contains(LEFT) && !said.contains("withdrew"), "{said}");

        let mut failing = start("failing", "--check=false", LEFT);
        failing.wait_until_said(&format!("check failed (exit status: 1); {LEFT}"));
        failing.stop(0);
        assert!(!written.is_null() && last_write(&cluster, api) == written);

        let mut last = start("last", "--check=true", "announcing /web/a");
        last.stop(0);
        last.wait_until_said("withdrew /web/a");
    }
}

#[test]
fn thresholds_and_the_timeout_apply_and_the_output_is_the_reason() {
    let cluster = Cluster::start(1);
    // The first check outlasts the interval. The last one waits for the stop.
    let script = "echo >>runs; case $(wc -l <runs) in 1) sleep 1.2;; 3) echo blip; exit 1;; \
                  5|6) echo checking; echo disk full; echo see df >&2; exit 2;; 7) sleep 600;; esac";
    let variables = [
        ("ETCD_ANNOUNCE_KEY", "/web/a"),
        ("ETCD_ANNOUNCE_VALUE", "v  # web"),
        ("ETCD_ANNOUNCE_API", "v3"),
        ("ETCD_ANNOUNCE_TTL", "600"),
        ("ETCD_ANNOUNCE_CHECK", script),
        ("ETCD_ANNOUNCE_CHECK_INTERVAL", "1"),
        ("ETCD_ANNOUNCE_CHECK_TIMEOUT", "600"),
        ("ETCD_ANNOUNCE_CHECK_FAILURES", "2"),
        ("ETCD_ANNOUNCE_CHECK_SUCCESSES", "2"),
    ];
    let members = [cluster.members[0].client];
    let mut announcer =
        Watcher::start_with(cluster.directory(), &members, &["announce"], &variables);
    announcer.wait_until_said(
        "not announcing /web/a: check failed (exit status: 2): disk full; see df\n",
    );
    let said = announcer.said();
    for line in [
        "warning: ETCD_ANNOUNCE_VALUE includes the #",
        "\nsuccess 1 of 2: check passed\n",
        "\nfailure 1 of 2: check failed (exit status: 1): blip\n",
        "\nsee df\n",
    ] {
        assert!(said.contains(line), "{line}: {said}");
    }
    assert_eq!(said.matches("not announcing").count(), 1, "{said}");
    assert!(last_write(&cluster, "--api=v3").is_null());
    announcer.stop(0);
}

#[test]
fn a_v3_key_is_renewed_in_place_returns_after_an_outage_and_expires_after_a_crash() {
    let mut cluster = Cluster::start(1);
    let keys = Keys::at(cluster.members[0].client);
    let written = |cluster: &Cluster| last_write(cluster, "--api=v3");
    let mut steady = start(&cluster, "steady", &["--api=v3", "--ttl=9"]);
    steady.wait_until_said("announcing");
    let first = written(&cluster);
    steady.wait_until_said("/v2/self/renewal");
    assert!(!first.is_null() && written(&cluster) == first);
    assert_eq!(index(&cluster), None);
    steady.stop(0);
    assert!(steady.said().contains("/v3/lease/revoke"));

    let announcer = start(&cluster, "crashing", &["--api=v3", "--ttl=2"]);
    announcer.wait_until_said("announcing");
    cluster.members[0].kill();
    fs::remove_dir_all(cluster.directory().join("m0.etcd")).expect("removed");
    cluster.members[0].start();
    cluster.wait_until_formed();
    wait(|| keys.list("/web") == ["/web/a"], || announcer.said());
    announcer.signal("-KILL");
    wait(|| written(&cluster).is_null(), || announcer.said());
}

#[test]
fn a_v2_user_who_may_only_write_announces_and_a_v3_refusal_ends_the_command() {
    let cluster = Cluster::start(1);
    let member = cluster.members[0].client;
    let run = |name: &str, line: &str| {
        let directory = cluster.directory().join(name);
        fs::create_dir_all(&directory).expect("created");
        Watcher::start(&directory, &[member], &Vec::from_iter(line.split(' ')))
    };
    for line in [
        "user add web:pw",
        "role add web",
        "role grant web --path /web/* --write",
        "user grant web --roles web",
    ] {
        assert!(run("setup", line).end().success(), "{line}");
    }
    lock_down(member);
    let exists = || run("get", "-u root:pw get /web/a").end().success();
    let mut announcer = run("v2", "--debug -u web:pw announce /web/a v --ttl=9");
    announcer.wait_until_said("refresh=true");
    assert!(exists());
    announcer.stop(0);
    assert!(!exists());

    let mut refused = run("v3", "-u web:pw announce /other v --api=v3");
    assert_eq!(refused.end().code(), Some(4));
    assert!(
        refused.said().contains("permission denied"),
        "{}",
        refused.said()
    );
}
