//! One rollout, one drain and one enrolment. `tests/fleet/` has the other cases, which need root.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use crate::cluster::Cluster;
use crate::etcdctl::{at, expect};
use crate::exec_watch::{Watcher, lines, wait, wait_for_lines};
use crate::proxy::start_proxy;

/// A hook whose command logs its start and its end for all hosts, and waits between them while the file `hold` exists.
const HOOK: &str = r#"
key: /app
templates: [{dest: "FOLDER/app.conf", inline: "{{ get('/app/value') }}"}]
command: echo begins >>../log; while [ -e ../hold ]; do sleep 0.05; done; echo ends >>../log
wait: {min: 0}
rollout: {at-once: 1}
"#;

pub fn write_private(path: &Path, text: &str) {
    let file = OpenOptions::new()
        .create_new(true)
        .write(true)
        .mode(0o600)
        .open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .expect("written");
}

/// Starts a member and its worker `w1`.
fn start_hosts() -> (Cluster, Cluster) {
    let cluster = Cluster::start(1);
    let worker = start_proxy(&["-name=w1", &format!("-peers={}", cluster.members[0].peer)]);
    (cluster, worker)
}

#[test]
fn the_hosts_of_a_rollout_take_turns() {
    let (cluster, worker) = start_hosts();
    let member = &cluster.members[0];
    let [log, hold] = ["log", "hold"].map(|name| cluster.directory().join(name));
    member.set("/app/value", "old");
    let hosts = [("m0", member), ("w1", &worker.members[0])].map(|(name, daemon)| {
        let folder = cluster.directory().join(name);
        let made = fs::DirBuilder::new().mode(0o700).create(&folder);
        made.expect("a folder");
        let hook = HOOK.replace("FOLDER", &folder.to_string_lossy());
        write_private(&folder.join("app.yaml"), &hook);
        let arguments = ["hook", "run", "--dir=.", "--state-dir=state", "app"];
        let service = Watcher::start(&folder, &[daemon.client], &arguments);
        wait_for_lines(&folder.join("app.conf"), &["old"]);
        (folder.join("app.conf"), service)
    });
    let status = || at(member.client, "rollout status", 0, "");
    let values = || hosts.each_ref().map(|(file, _)| lines(file).concat());
    wait(|| status().matches(" applied ").count() == 2, status);

    for file in [&log, &hold] {
        fs::write(file, "").expect("written");
    }
    member.set("/app/value", "new");
    wait(|| status().contains(" waiting "), status);
    wait_for_lines(&log, &["begins"]);
    assert!(values() == ["new", "old"] || values() == ["old", "new"]);

    fs::remove_file(hold).expect("removed");
    at(member.client, "rollout wait /app", 0, "applied on 2 hosts");
    assert_eq!(values(), ["new", "new"]);
    assert_eq!(lines(&log), ["begins", "ends", "begins", "ends"]);
}

#[test]
fn a_drain_withdraws_the_service_of_its_host_until_it_is_resumed() {
    let (cluster, worker) = start_hosts();
    let member = &cluster.members[0];
    let announcers = [(&cluster, "/web/m0"), (&worker, "/web/w1")].map(|(host, key)| {
        let arguments = ["announce", key, "up", "--ttl=600"];
        let announcer = Watcher::start(host.directory(), &[host.members[0].client], &arguments);
        wait(|| member.has(key), || announcer.said());
        announcer
    });
    let hosts = || at(member.client, "host list", 0, "");
    wait(|| hosts().contains("\nw1 "), hosts);

    at(member.client, "host drain w1 --reason=repair", 0, "");
    announcers[1].wait_until_said("drained: repair");
    cluster.wait_for(0, |member| !member.has("/web/w1"));
    assert!(member.has("/web/m0"));

    at(member.client, "host resume w1", 0, "Host w1 resumed");
    cluster.wait_for(0, |member| member.has("/web/w1"));
}

#[test]
fn a_worker_enrols_with_a_token_and_then_needs_none() {
    let mut cluster = Cluster::prepare(1, &["-tls=managed"]);
    let [secret, roles, token] =
        ["secret", "roles", "token"].map(|name| cluster.directory().join(name));
    write_private(&secret, &expect(&[], "secret new", 0, ""));
    write_private(&roles, "worker: {read: [/app/*]}");
    let line = format!("token new --role worker --secret-file {}", secret.display());
    let printed = expect(&[], &line, 0, "");
    write_private(&token, printed.lines().next().expect("a token"));
    let member = &mut cluster.members[0];
    member.add_argument(&format!("-peer-secret-file={}", secret.display()));
    member.add_argument(&format!("-roles-file={}", roles.display()));
    member.start();

    let option = format!("-join-token-file={}", token.display());
    let mut worker = start_proxy(&["-name=w1", &format!("-peers={}", member.peer), &option]);
    cluster.wait_for(0, |member| member.log().contains("host enrolled name=w1"));
    let saved = worker.directory().join("m0.etcd/enrolment");
    worker.wait_for(0, |_| {
        let record = serde_json::from_str::<serde_json::Value>(&lines(&saved).concat());
        record.is_ok_and(|record| !record["endorsements"][0].is_null())
    });

    worker.members[0].kill();
    worker.members[0].remove_argument(&option);
    worker.members[0].start();
    // A member refuses an unknown key with 403, and the guest of an enrolled worker with 401.
    worker.wait_for(0, |worker| {
        let response = worker.get("/v2/keys/app/value");
        response.is_ok_and(|response| response.status == 401)
    });
}
