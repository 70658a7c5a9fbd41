//! Hooks and `exec-watch` on v3 keys.

use std::fs;
use std::net::SocketAddr;

use serde_json::{Value, json};

use oxetcd_testing::authority::Authority;

use super::proxy::Proxy;
use super::site::Site;
use super::{Watcher, wait, wait_for_lines};
use crate::cluster::{Cluster, QUICK_ELECTIONS};
use crate::etcdctl::{at, lock_down};
use crate::founding::wipe;
use crate::v3_keys::{Keys, encode};

const LOG: &str = "api: v3\nkey: /a\nrecursive: true\ncommand: echo $ETCD_WATCH_ACTION $ETCD_WATCH_KEY ${ETCD_WATCH_VALUE-unset}\n";

/// A template of all nodes: the name, the value, and the children in parentheses.
const ALL: &str = "{% for n in ls(KEY) recursive %}{{ n.name }}{{ n.value | default('') }}{{ '(' ~ loop(ls(n)) ~ ')' if n.dir }}{% endfor %}";

/// A state file of format 2, in the middle of revision 3.
const FORMAT_2: &str = r#"{"format":"etcdctl exec-watch 2","key":"/a","recursive":true}
{"handled":2}
{"handled":2,"key":"/a/y","at":3}
{"places":[[3,2]]}
"#;

const RUN: &str = "hook run --all --dir hooks.d --state-dir state";

/// A site whose keys are written through the gateway.
pub(super) fn start() -> (Site, Keys) {
    let site = Site::new(&[]);
    let keys = Keys::at(site.0.scene.cluster.members[0].client);
    (site, keys)
}

impl Site {
    /// Adds a hook on a v3 key that renders `text` to the file `name`.
    pub(super) fn v3_hook(&self, name: &str, key: &str, text: &str) {
        let text = text.replace("KEY", &format!("'{key}'"));
        let template = json!({"dest": self.path(name), "inline": text});
        let hook = format!("api: v3\nkey: {key}\nwait: {{min: 0}}\ntemplates: [{template}]\n");
        self.write(&format!("hooks.d/{name}.yaml"), &hook);
    }

    /// Runs an event hook and a template hook on `/a` at these members, and waits until they follow it.
    pub(super) fn follow(&self, members: &[SocketAddr], flags: &str) -> Watcher {
        self.write("hooks.d/log.yaml", LOG);
        self.v3_hook("all", "/a", ALL);
        let line = format!("{RUN} {flags}");
        let arguments: Vec<&str> = line.split_whitespace().collect();
        let watcher = Watcher::start(&self.path(""), members, &arguments);
        self.wait_for_status("2 up to date");
        watcher
    }

    pub(super) fn follow_own(&self, flags: &str) -> Watcher {
        self.follow(&[self.0.scene.cluster.members[0].client], flags)
    }

    pub(super) fn wait_for_log(&self, expected: &[&str]) {
        wait_for_lines(&self.path("out"), expected);
    }
}

#[test]
fn a_template_has_the_keys_as_a_tree() {
    let (site, keys) = start();
    site.put("/a/v2", "other keyspace");
    keys.put("/a/k", "1");
    keys.put("/a-b", "beside");
    keys.put("traefik/http/_tcp", "2");
    site.v3_hook("all", "/a/", ALL);
    site.v3_hook("own", "/a", "{{ get(KEY, '-') }}{{ exists('/a/k/l') }}");
    let relative = "{{ tree(KEY) | join }}={{ get('traefik/http/_tcp') }}";
    site.v3_hook("relative", "traefik", relative);
    let watcher = site.start();
    site.wait_for("all", "k1");
    site.wait_for("relative", "traefik/http/_tcp=2");
    keys.put("/a/k/l/m", "2");
    keys.put("/a", "3");
    site.wait_for("all", "k1(l(m2))");
    site.wait_for("own", "3true");
    keys.delete("/a/k");
    site.wait_for("all", "k(l(m2))");
    for key in [&b"/a//b"[..], b"/a/k/", b"/a/../b", b"/a/\xff"] {
        keys.write(&[(key, Some(b"unclean"))]);
    }
    keys.write(&[(b"/a/k/l/m", None), (b"/a/k", Some(b"4"))]);
    site.wait_for("all", "k4");
    site.wait_for("own", "3false");
    for key in ["/a//b", "/a/k/", "/a/../b", "/a/\\xff"] {
        watcher.wait_until_said(&format!(
            "all: warning: the key \"{key}\" is not a clean path"
        ));
    }
    assert!(!watcher.said().contains("/a-b"), "{}", watcher.said());
    site.wait_for_status("v3:traefik");
    let checked = site.shell("etcdctl hook check --dir hooks.d all");
    assert!(checked.code == Some(0) && checked.err.contains("/a//b"));
}

#[test]
fn a_long_range_is_read_whole() {
    let (site, keys) = start();
    for round in 0..3 {
        let names: Vec<_> = (0..100).map(|key| format!("/a/{round}-{key}")).collect();
        let puts = names.iter().map(|key| (key.as_bytes(), Some(&b"v"[..])));
        keys.write(&puts.collect::<Vec<_>>());
    }
    site.v3_hook("count", "/a", "{{ ls(KEY) | length }}");
    let _watcher = site.start();
    site.wait_for("count", "300");
}

#[test]
fn a_value_that_is_not_utf_8_is_never_altered() {
    let (site, keys) = start();
    site.write(
        "hooks.d/log.yaml",
        &LOG.replace("command:", "json: true\ncommand: cat >json;")
            .replace("unset}", "unset} | tr '\\377' F"),
    );
    site.v3_hook(
        "encoded",
        "/a",
        "{{ tree(KEY) | map(attribute='base64') | join }}",
    );
    site.v3_hook("text", "/a", "{{ get('/a/k', 'default') }}");
    let _watcher = site.start();
    site.wait_for_status("3 up to date");
    keys.write(&[(b"/a/k", Some(b"a\xffb"))]);
    site.wait_for_log(&["set /a/k aFb"]);
    let event: Value = serde_json::from_str(&site.read("json").expect("written")).expect("JSON");
    assert_eq!(event["node"]["valueBase64"], encode(b"a\xffb"));
    assert!(event["node"].get("value").is_none());
    site.wait_for("encoded", &encode(b"a\xffb"));
    site.wait_for_status("1 failing");
    assert_eq!(site.read("text").as_deref(), Some("default"));
}

#[test]
fn events_continue_after_a_restart_and_a_compaction() {
    let (site, keys) = start();
    keys.put("/a/old", "0");
    let mut watcher = site.follow_own("");
    keys.grant(1, 2);
    keys.call("kv/put", &json!({"key": encode("/a/leased"), "lease": 1}));
    let mut expected = vec!["set /a/leased", "delete /a/leased"];
    site.wait_for_log(&expected);
    watcher.stop(0);

    keys.put("/a/k", "1");
    keys.put("/a/k/below", "2");
    keys.delete("/a/k");
    let mut watcher = site.follow_own("");
    expected.extend(["set /a/k 1", "set /a/k/below 2", "delete /a/k"]);
    site.wait_for_log(&expected);
    watcher.stop(0);

    keys.put("/a/new", "3");
    keys.put("/a/new", "4");
    let revision = keys.delete("/a/old");
    keys.call("kv/compaction", &json!({ "revision": revision }));
    let watcher = site.follow_own("");
    watcher.wait_until_said("compacted; reading all keys");
    watcher.wait_until_said("2 changes");
    keys.put("/a/last", "5");
    expected.extend(["delete /a/old", "set /a/new 4", "set /a/last 5"]);
    site.wait_for_log(&expected);
    site.wait_for("all", "k(below2)last5new4");
}

#[test]
fn a_transaction_that_is_interrupted_continues_at_its_place() {
    let (site, keys) = start();
    // The command for /a/y blocks until the file `go` exists, or its hook was killed.
    let blocking = "command: >\n  if [ $ETCD_WATCH_KEY = /a/y ]; then touch blocked; until [ -e go ]; \
                    do kill -0 $PPID 2>>ended || exit; sleep 0.05; done; fi;";
    site.write("hooks.d/log.yaml", &LOG.replace("command:", blocking));
    keys.put("/a/gone", "0");
    let mut watcher = site.start();
    site.wait_for_status("1 up to date");
    keys.write(&[
        (b"/a/z", Some(b"1")),
        (b"/a-beside", Some(b"2")),
        (b"/a/gone", None),
        (b"/a", Some(b"3")),
        (b"/a/y", Some(b"4")),
        (b"/a/x", Some(b"5")),
    ]);
    site.wait_for("blocked", "");
    watcher.signal("-KILL");
    watcher.end();
    let ended = || site.read("ended").unwrap_or_default();
    wait(|| ended().contains("No such process"), ended);
    site.write("go", "");
    let _watcher = site.start();
    keys.put("/a/last", "6");
    site.wait_for_log(&[
        "set /a/z 1",
        "delete /a/gone",
        "set /a 3",
        "set /a/y 4",
        "set /a/x 5",
        "set /a/last 6",
    ]);
}

#[test]
fn a_state_file_is_read_for_its_own_api_only() {
    let (site, keys) = start();
    keys.put("/other", "revision 2");
    keys.write(&["/a/x", "/a/y", "/a/z"].map(|key| (key.as_bytes(), Some(&b"1"[..]))));
    fs::create_dir(site.path("state")).expect("made");
    site.write("state/log.state", FORMAT_2);
    let refused = site.shell("etcdctl exec-watch --recursive --state state/log.state /a -- true");
    assert!(
        refused
            .err
            .contains("a watch of v3:/a (recursive), not of /a")
    );
    let watcher = site.follow_own("");
    site.wait_for_log(&["set /a/x 1", "set /a/z 1"]);

    site.put("/a/before", "2");
    site.write("hooks.d/log.yaml", &LOG.replace("v3", "v2"));
    watcher.wait_until_said("starting from the current state");
    let state = || site.read("state/log.state").unwrap_or_default();
    wait(|| state().contains("exec-watch 1"), state);
    site.put("/a/after", "3");
    site.wait_for_log(&["set /a/x 1", "set /a/z 1", "set /a/after 3"]);
}

#[test]
fn exec_watch_and_the_tools_take_the_api() {
    let (site, keys) = start();
    keys.put("k", "1");
    keys.put("k", "2");
    let script =
        "sh -c 'echo $ETCD_WATCH_ACTION $ETCD_WATCH_MODIFIED_INDEX $ETCD_WATCH_PREV_VALUE; exit 7'";
    for (flag, out) in [("--initial", "get 3\n"), ("--after-index 2", "set 3 1\n")] {
        let ran = site.shell(&format!(
            "etcdctl exec-watch --api v3 --on-failure stop {flag} k -- {script}"
        ));
        assert_eq!((ran.code, &*ran.out), (Some(7), out), "{ran:?}");
    }
    assert_eq!(
        site.shell("etcdctl exec-watch --api v3 a//b -- true").code,
        Some(1)
    );

    keys.put("/services/_db/port", "5432");
    let dest = site.path("converted");
    let resource = format!("[template]\nsrc = 't'\ndest = {dest:?}\nkeys = ['/services']\n");
    site.write("r.toml", &resource);
    site.write("t", "{{getv \"/services/_db/port\"}}");
    site.ctl("hook convert --api v3 --templates . r.toml >hooks.d/c.yaml");
    assert!(
        site.ctl("hook run --once --dir hooks.d c")
            .contains("+5432")
    );
    site.ctl("hook new --api v3 --dir hooks.d n");
    assert!(
        site.ctl("hook list --dir hooks.d")
            .contains("n     v3:/config/n")
    );
    for (text, error) in [
        ("api: 3\nkey: /a", "2: error: `api`: expected v2 or v3"),
        ("api: v3\nkey: /a/../b", "3: error: `key`: expected"),
    ] {
        site.write("hooks.d/bad.yaml", &format!("command: a\n{text}\n"));
        let ran = site.shell("etcdctl hook check --dir hooks.d bad");
        assert!(ran.err.contains(error), "{ran:?}");
    }
}

#[test]
fn hooks_leave_a_member_that_is_silent_or_lost() {
    let (site, mut cluster) = (Site::new(&[]), Cluster::start_with(3, &[QUICK_ELECTIONS]));
    let leader = cluster.wait_for_leader(0);
    let [silent, last] = [1, 2].map(|offset| cluster.members[(leader + offset) % 3].client);
    let (proxy, keys) = (Proxy::start(silent), Keys::at(last));
    let _watcher = site.follow(&[proxy.address, cluster.members[leader].client, last], "");
    let mut expected = Vec::new();
    for round in 0..9 {
        match round {
            2 => proxy.cut(true),
            5 => {
                site.wait_for("all", "k4");
                cluster.members[leader].kill();
                let read = || keys.try_call("kv/range", &json!({"key": encode("/a")}));
                wait(|| read().is_ok(), || format!("{:?}", read()));
            }
            _ => {}
        }
        keys.put("/a/k", &round.to_string());
        expected.push(format!("set /a/k {round}"));
    }
    site.wait_for("all", "k8");
    site.wait_for_log(&expected.iter().map(String::as_str).collect::<Vec<_>>());

    // The last member is cut off.
    cluster.members[(leader + 1) % 3].kill();
    site.wait_for_status("2 waiting for the cluster");
}

#[test]
fn a_replaced_store_is_compared_with_what_was_handled() {
    let (site, mut cluster) = (Site::new(&[]), Cluster::start(1));
    let keys = Keys::at(cluster.members[0].client);
    let _watcher = site.follow(&[cluster.members[0].client], "");
    keys.put("/a/old", "1");
    site.wait_for_log(&["set /a/old 1"]);
    site.wait_for("all", "old1");
    wipe(&mut cluster, 0);
    cluster.members[0].start();
    cluster.wait_until_formed();
    keys.put("/a/new", "2");
    site.wait_for_log(&["set /a/old 1", "set /a/new 2"]);
    site.wait_for_status("1 held");
    site.ctl("hook accept --state-dir state");
    site.wait_for("all", "new2");
}

#[test]
fn after_a_restore_only_the_keys_that_differ_are_handled() {
    let (mut site, keys) = start();
    keys.put("/a/same", "1");
    keys.put("/a/k", "2");
    site.0.save();
    let _watcher = site.follow_own("");
    keys.put("/a/k", "3");
    keys.put("/a/lost", "4");
    site.wait_for("all", "k3lost4same1");
    site.wait_for_log(&["set /a/k 3", "set /a/lost 4"]);
    site.0.restore();
    site.wait_for("all", "k2same1");
    site.wait_for_log(&[
        "set /a/k 3",
        "set /a/lost 4",
        "delete /a/lost",
        "set /a/k 2",
    ]);
}

#[test]
fn after_a_restore_values_that_are_not_utf_8_are_compared_too() {
    let (mut site, keys) = start();
    keys.write(&[(b"/a/older", Some(b"\xffa"))]);
    let hook = LOG.replace("unset}", "unset} | tr '\\377' F");
    site.write("hooks.d/log.yaml", &hook);
    let _watcher = site.start();
    site.wait_for_status("1 up to date");
    keys.write(&[(b"/a/seen", Some(b"\xffb")), (b"/a/k", Some(b"\xff1"))]);
    site.0.save();
    keys.write(&[(b"/a/k", Some(b"\xff2"))]);
    let mut expected = vec!["set /a/seen Fb", "set /a/k F1", "set /a/k F2"];
    site.wait_for_log(&expected);
    site.0.restore();
    expected.push("set /a/k F1");
    site.wait_for_log(&expected);
    keys.put("/a/last", "1");
    expected.push("set /a/last 1");
    site.wait_for_log(&expected);
}

#[test]
fn a_trailing_slash_needs_recursive() {
    let (site, keys) = start();
    keys.put("/a/k", "1");
    let hook = LOG.replace("key: /a", "key: /a/");
    site.write("hooks.d/log.yaml", &hook.replace("true", "false"));
    let ran = site.shell("etcdctl hook check --dir hooks.d log");
    let error = "2: error: `key`: expected a key without / at its end, or `recursive: true`";
    assert!(ran.code == Some(1) && ran.err.contains(error), "{ran:?}");
    site.write("hooks.d/log.yaml", &hook);
    site.ctl("hook check --dir hooks.d log");

    let watch = "etcdctl exec-watch --api v3 --initial --on-failure stop";
    let script = "sh -c 'echo $ETCD_WATCH_KEY; exit 7'";
    let ran = site.shell(&format!("{watch} /a/ -- {script}"));
    assert!(
        ran.code == Some(1) && ran.err.contains("or --recursive"),
        "{ran:?}"
    );
    let ran = site.shell(&format!("{watch} --recursive /a/ -- {script}"));
    assert_eq!((ran.code, &*ran.out), (Some(7), "/a/k\n"), "{ran:?}");
}

#[test]
fn a_hook_that_may_not_read_names_the_remedy() {
    let (site, keys) = start();
    let member = site.0.scene.cluster.members[0].client;
    keys.add_user("hook", "READ", "/other");
    lock_down(member);
    site.write("hooks.d/log.yaml", LOG);
    site.v3_hook("all", "/a", ALL);
    let run = |flags: &str| {
        let line = format!("{RUN} {flags}");
        let arguments: Vec<&str> = line.split_whitespace().collect();
        Watcher::start(&site.path(""), &[member], &arguments)
    };
    let mut watcher = run("");
    watcher.wait_until_said("ETCDCTL_PASSWORD_FILE to a user who may read the prefix \"/a/\"");
    watcher.stop(0);
    let watcher = run("-u hook:pw");
    let grant = "v3 role grant-permission ROLE read /a/ --prefix";
    wait(
        || watcher.said().matches(grant).count() >= 2,
        || watcher.said(),
    );
    let grant = grant.replace("ROLE", "hook");
    site.ctl(&format!("-u root:pw {grant}"));
    site.wait_for_status("2 up to date");
}

#[test]
fn a_user_needs_the_prefix_only_and_survives_changes_of_access_control() {
    let (site, keys) = start();
    let member = site.0.scene.cluster.members[0].client;
    keys.add_user("hook", "READ", "/a");
    let watcher = site.follow_own("-u hook:pw --debug");
    keys.put("/a/k", "1");
    site.wait_for_log(&["set /a/k 1"]);
    lock_down(member);
    let root = keys.log_in("root", "pw");
    root.put("/a/k", "2");
    site.wait_for("all", "k2");

    // A new password ends the token.
    let password = |text| json!({"name": "hook", "password": text});
    root.call("auth/user/changepw", &password("other"));
    site.wait_for_status("2 waiting for the cluster");
    site.wait_for_status("authentication failed");
    root.put("/a/k", "3");
    root.call("auth/user/changepw", &password("pw"));
    site.wait_for("all", "k3");
    at(member, "-u root:pw auth disable", 0, "");
    keys.put("/a/k", "4");
    site.wait_for("all", "k4");
    site.wait_for_log(&["set /a/k 1", "set /a/k 2", "set /a/k 3", "set /a/k 4"]);

    // Hooks of both keyspaces ask for their order and their secrets at these routes, which need no right to a v2 key.
    let requests = watcher.said().replace("/v2/self/order", "");
    let requests = requests.replace("/v2/history", "");
    assert!(requests.contains("/v3/watch"));
    assert!(!requests.contains("/v2/"), "{requests}");
    assert!(!requests.contains("password\""));
}

#[test]
fn hooks_work_with_tls() {
    let (site, mut cluster) = (Site::new(&[]), Cluster::prepare(1, &[]));
    let authority = Authority::new(&cluster.directory().join("tls"));
    let (cert, key) = authority.sign("m0");
    let files = [
        ("cert", cert),
        ("key", key),
        ("ca", authority.certificate()),
    ];
    let flags = files.map(|(name, path)| format!("--{name}-file={}", path.display()));
    for flag in &flags {
        cluster.members[0].add_argument(flag);
    }
    cluster.members[0].start();
    let flags = format!(
        "-C https://{} {}",
        cluster.members[0].client,
        flags.join(" ")
    );
    let _watcher = site.follow(&[cluster.members[0].client], &flags);
    let put = site.shell(&format!("\"$0\" {flags} v3 put /a/k 1"));
    assert_eq!(put.code, Some(0), "{put:?}");
    site.wait_for_log(&["set /a/k 1"]);
    site.wait_for("all", "k1");
}

#[test]
fn hooks_work_through_the_proxy_of_a_worker() {
    let (site, keys) = start();
    let member = &site.0.scene.cluster.members[0];
    lock_down(member.client);
    let root = keys.log_in("root", "pw");
    root.add_user("hook", "READ", "/a");
    let mut proxy = Cluster::prepare(1, &["-proxy=on", &format!("-peers={}", member.peer)]);
    proxy.members[0].start();
    let _watcher = site.follow(&[proxy.members[0].client], "-u hook:pw");
    root.put("/a/k", "1");
    site.wait_for("all", "k1");
    proxy.members[0].kill();
    root.put("/a/k", "2");
    proxy.members[0].start();
    site.wait_for("all", "k2");
    site.wait_for_log(&["set /a/k 1", "set /a/k 2"]);
}
