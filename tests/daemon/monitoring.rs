//! Metrics and health checks of real members.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use oxetcd_base::metrics::TABLE;

use oxetcd_testing::authority::Authority;

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS, TIMEOUT, free_ports};
use crate::http::{Answer, request, request_with};

fn get(address: SocketAddr, path: &str) -> std::io::Result<Answer> {
    request(address, "GET", path, "", TIMEOUT)
}

/// The names of the metrics that have a value, in the names of the table.
fn names(page: &str) -> BTreeSet<&str> {
    let values = page.lines().filter(|line| !line.starts_with('#'));
    let name = |line: &str| line.find(['{', ' ']).unwrap_or(line.len());
    let names = values.map(|line| &line[..name(line)]);
    let endings = ["_bucket", "_sum", "_count"];
    let whole = |name| {
        endings
            .iter()
            .find_map(|ending| str::strip_suffix(name, ending))
    };
    names.map(|name| whole(name).unwrap_or(name)).collect()
}

/// The number of a metric without labels.
fn number(page: &str, name: &str) -> f64 {
    let mut lines = page.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    let value = value.unwrap_or_else(|| panic!("{name}:\n{page}"));
    value.parse().expect("a number")
}

#[test]
fn a_member_has_every_metric_of_the_table() {
    let mut cluster = Cluster::prepare(2, &[]);
    let ports = free_ports(2);
    let authority = Authority::new(&cluster.directory().join("tls"));
    let (cert, key) = authority.sign("m0");
    // Only the peer port has a certificate, so that the helpers can use the client port.
    for (member, port) in cluster.members.iter_mut().zip(&ports) {
        member.add_argument(&format!("-metrics-addr={port}"));
        member.add_argument(&format!("-peer-cert-file={}", cert.display()));
        member.add_argument(&format!("-peer-key-file={}", key.display()));
        member.add_argument(&format!(
            "-peer-ca-file={}",
            authority.certificate().display()
        ));
    }
    cluster.members[0].start();
    cluster.wait_for(0, |member| member.is_voter());
    cluster.members[1].start();
    cluster.wait_until_formed();
    let leads = |member: &Member| {
        let page = member.get("/metrics").expect("an answer").body;
        number(&page, "etcd_server_is_leader") > 0.0
    };
    let leader = cluster.members.iter().position(leads).expect("a leader");
    let member = &cluster.members[leader];
    assert_eq!(member.get("/v2/keys/none").expect("an answer").status, 404);
    let put = member
        .put("/v2/keys/brief", "value=x&ttl=1")
        .expect("an answer");
    assert_eq!(put.status, 201);
    let call = request(member.client, "POST", "/v3/auth/status", "{}", TIMEOUT);
    assert_eq!(call.expect("a response").status, 200);

    let expected: BTreeSet<&str> = TABLE.iter().map(|metric| metric.name).collect();
    cluster.wait_for(leader, |member| {
        let page = member.get("/metrics").expect("an answer").body;
        names(&page).is_superset(&expected)
    });
    let page = get(ports[leader], "/metrics").expect("an answer");
    assert!(page.head.contains("text/plain; version=0.0.4"), "{page:?}");
    // Only metrics with etcd's names may be missing from the documented table.
    let mut found = names(&page.body);
    found.retain(|name| expected.contains(name) || name.starts_with("oxetcd_"));
    assert_eq!(found, expected);
    for (name, least) in [
        ("etcd_server_has_leader", 1.0),
        ("etcd_server_is_leader", 1.0),
        ("etcd_server_proposals_applied_total", 4.0),
        ("etcd_disk_wal_fsync_duration_seconds_count", 3.0),
        ("oxetcd_store_keys", 3.0),
        ("oxetcd_wal_size_bytes", 1e6),
        ("process_open_fds", 5.0),
    ] {
        assert!(number(&page.body, name) >= least, "{name}:\n{}", page.body);
    }
    let accept = "Accept: application/openmetrics-text\r\n";
    let page = request_with(member.client, "GET", "/metrics", accept, "", TIMEOUT);
    let page = page.expect("an answer");
    assert!(
        page.head.contains("application/openmetrics-text"),
        "{}",
        page.head
    );
    assert!(page.body.ends_with("# EOF\n"));
    assert_eq!(get(ports[0], "/v2/keys/").expect("an answer").status, 404);
}

#[test]
fn a_member_without_a_leader_lives_and_is_not_ready() {
    let mut cluster = Cluster::start_with(2, &[QUICK_ELECTIONS]);
    let ready = cluster.members[0]
        .get("/readyz?verbose")
        .expect("an answer");
    let all = "[+]leader ok\n[+]disk ok\n[+]store ok\n[+]alarms ok\nok\n";
    assert_eq!((ready.status, ready.body.as_str()), (200, all));
    cluster.members[1].kill();
    cluster.wait_for(0, |member| {
        member
            .get("/readyz")
            .is_ok_and(|answer| answer.status == 503)
    });
    let ready = cluster.members[0].get("/readyz").expect("an answer");
    assert!(
        ready
            .body
            .starts_with("[-]leader failed: there is no leader\n"),
        "{ready:?}"
    );
    let live = cluster.members[0].get("/livez").expect("an answer");
    assert_eq!((live.status, live.body.as_str()), (200, "ok\n"));
    let page = cluster.members[0].get("/metrics").expect("an answer").body;
    assert!(number(&page, "etcd_server_has_leader") == 0.0);
}

#[test]
fn a_host_that_waits_for_a_cluster_has_metrics() {
    let mut cluster = Cluster::prepare(1, &[]);
    let port = free_ports(1)[0];
    let nobody = free_ports(1)[0];
    for argument in [
        format!("-metrics-addr={port}"),
        format!("-peers={nobody}"),
        "-max-retry-attempts=100".to_owned(),
    ] {
        cluster.members[0].add_argument(&argument);
    }
    cluster.members[0].start();
    cluster.wait_for(0, |_| {
        get(port, "/readyz").is_ok_and(|answer| answer.status == 503)
    });
    assert_eq!(get(port, "/livez").expect("an answer").status, 200);
    let page = get(port, "/metrics").expect("an answer").body;
    assert!(number(&page, "process_open_fds") > 3.0);
}
