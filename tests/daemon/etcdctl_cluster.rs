//! Commands that ask several members, or change the cluster.

use oxetcd::client::{Address, Client, Get, Put};

use oxetcd_testing::authority::Authority;

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS, free_ports};
use crate::etcdctl::{at, run};
use crate::exec_watch::wait;

const SURVEYS: [&str; 4] = ["cluster-health", "status", "member list", "doctor"];

fn cluster_id(member: &Member) -> String {
    let health = member.get("/health").expect("it serves").json();
    health["clusterId"].as_str().expect("an id").to_owned()
}

fn wait_until_healthy(peers: &str, size: usize) {
    let ask = |command| run(&[], &format!("-C {peers} {command}"));
    wait(
        || {
            ask("status").1.matches("follower").count() == size - 1
                && ask("cluster-health").0 == Some(0)
        },
        || ask("cluster-health").1,
    );
}

#[tokio::test]
async fn another_cluster_at_the_address_of_a_member_is_reported_and_not_used() {
    let mut cluster = Cluster::start(3);
    cluster.members[2].kill();
    let mut other = Cluster::prepare(1, &["-name=m2"]);
    other.members[0].move_to(cluster.members[2].client, free_ports(1)[0]);
    other.members[0].start();
    other.wait_until_formed();
    let (own, foreign) = (
        cluster_id(&cluster.members[0]),
        cluster_id(&other.members[0]),
    );
    for command in SURVEYS {
        at(
            cluster.members[0].client,
            command,
            5,
            &format!("cluster {foreign}, not to {own}"),
        );
    }
    let first = Address::parse(&cluster.members[0].client.to_string());
    let client = Client::new(vec![first.expect("an address")]);
    client.sync().await.expect("the members");
    cluster.members.iter_mut().for_each(Member::kill);
    for outcome in [
        client.get("/", &Get::default()).await,
        client.put("/a", &Put::default()).await,
    ] {
        let error = outcome.expect_err("no member is left").to_string();
        assert!(error.contains(&foreign), "{error}");
    }
    at(other.members[0].client, "get /a", 4, "Key not found");
}

#[test]
fn endpoints_of_two_clusters_are_reported_and_nothing_is_changed() {
    let clusters = [Cluster::start(1), Cluster::start(1)];
    let [one, other] = clusters.each_ref().map(|cluster| &cluster.members[0]);
    let both = format!("{},{}", one.client, other.client);
    let ids = format!("cluster {}, not to {}", cluster_id(other), cluster_id(one));
    for command in SURVEYS.iter().chain(&[
        "config set activeSize 4",
        "member remove m0",
        "--no-sync status",
    ]) {
        at(&both, command, 5, &ids);
    }
    at(one.client, "config get activeSize", 0, "9");
}

#[test]
fn a_member_does_not_respond_for_another() {
    let mut cluster = Cluster::start(3);
    cluster.members[2].kill();
    cluster.members[1].kill();
    let taken = cluster.members[2].client;
    cluster.members[1].add_argument(&format!("-bind-addr={taken}"));
    cluster.members[1].start();
    let ask = || {
        run(
            &[],
            &format!("-C {} cluster-health", cluster.members[0].client),
        )
    };
    wait(
        || ask().1.contains(&format!("{taken} is member ")),
        || ask().1,
    );
    assert_eq!(ask().0, Some(5));
}

#[test]
fn a_removal_that_was_not_carried_out_does_not_happen_later() {
    let cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    let signal = |name| {
        cluster.members[1..]
            .iter()
            .for_each(|member| member.signal(name))
    };
    signal("-STOP");
    cluster.wait_for(0, |member| member.leader().is_none());
    at(
        cluster.members[0].client,
        "member remove m2",
        4,
        "not carried out",
    );
    signal("-CONT");
    cluster.wait_until_formed();
    wait_until_healthy(&cluster.members[0].client.to_string(), 3);
}

#[test]
fn administration_works_where_the_advertised_urls_do_not() {
    let mut cluster = Cluster::prepare(3, &[]);
    for (member, closed) in cluster.members.iter_mut().zip(free_ports(3)) {
        member.add_argument(&format!("-bind-addr={}", member.client));
        member.add_argument(&format!("-addr={closed}"));
        member.start();
    }
    cluster.wait_until_formed();
    let peers = cluster.members[1].client.to_string();
    wait_until_healthy(&peers, 3);
    assert!(!at(&peers, "member list", 0, "leader").contains("no answer"));
    cluster.members[2].kill();
    at(&peers, "cluster-health", 5, "connection refused");
    at(&peers, "member remove m2", 0, "Removed");
}

#[test]
fn a_cluster_with_two_cas_is_administered_at_the_socket_and_the_client_port() {
    let mut cluster = Cluster::prepare(3, &[]);
    let directory = cluster.directory().to_owned();
    let authorities =
        ["", "peer-"].map(|port| (port, Authority::new(&directory.join(format!("{port}tls")))));
    let flags = |(port, authority): &(&str, Authority), name: &str| {
        let (cert, key) = authority.sign(name);
        let files = [
            ("cert", cert),
            ("key", key),
            ("ca", authority.certificate()),
        ];
        files.map(|(kind, path)| format!("--{port}{kind}-file={}", path.display()))
    };
    for (number, member) in cluster.members.iter_mut().enumerate() {
        for flag in authorities
            .iter()
            .flat_map(|one| flags(one, &format!("m{number}")))
        {
            member.add_argument(&flag);
        }
        member.add_argument(&format!(
            "-unix-socket={}/{number}.sock",
            directory.display()
        ));
        member.start();
    }
    let socket = format!("unix://{}/0.sock", directory.display());
    wait_until_healthy(&socket, 3);
    let (_, findings) = run(&[], &format!("-C {socket} doctor"));
    assert!(
        findings.contains("all members answer") && !findings.contains("only its Raft state"),
        "{findings}"
    );
    let url = format!("https://{}", cluster.members[0].client);
    at(&url, "--no-sync ls", 4, "certificate");
    let port = format!("{url} {}", flags(&authorities[0], "client").join(" "));
    at(&port, "config set activeSize 4", 0, "");
    at(&port, "config get activeSize", 0, "4");
    at(&port, "member remove m2", 0, "Removed");
}

#[test]
fn metrics_behind_tls_are_not_served_at_an_open_peer_port() {
    let mut cluster = Cluster::prepare(2, &[]);
    let (cert, key) = Authority::new(&cluster.directory().join("tls")).sign("m1");
    cluster.members[1].add_argument(&format!("-cert-file={}", cert.display()));
    cluster.members[1].add_argument(&format!("-key-file={}", key.display()));
    cluster.members.iter_mut().for_each(Member::start);
    let peers = cluster.members[0].client.to_string();
    wait_until_healthy(&peers, 2);
    at(&peers, "status", 0, "m1: only its Raft state is known");
}
