//! A host without data joins or refuses; it never founds a second cluster.

use std::fs;
use std::sync::Arc;

use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use oxetcd_testing::authority::Authority;

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS, TIMEOUT, exited_with, free_ports};
use crate::discovery_service::Service;
use crate::slow_links::relay;

/// Kills a member and deletes its data directory.
pub fn wipe(cluster: &mut Cluster, number: usize) {
    cluster.members[number].kill();
    fs::remove_dir_all(cluster.directory().join(format!("m{number}.etcd"))).expect("its data");
}

pub fn count_founded(cluster: &Cluster) -> usize {
    let count = |member: &Member| member.log().matches("cluster founded").count();
    cluster.members.iter().map(count).sum()
}

fn has_key(member: &Member) -> bool {
    member
        .get("/v2/keys/formed")
        .is_ok_and(|response| response.status == 200)
}

fn wait_for_log(cluster: &Cluster, number: usize, text: &str) {
    cluster.wait_for(number, |member| member.log().contains(text));
}

/// Forms the cluster, then wipes and restarts each host in turn.
pub fn reinstall_each(cluster: &mut Cluster) {
    form(cluster);
    for number in 0..cluster.members.len() {
        reinstall(cluster, number);
    }
    assert_eq!(count_founded(cluster), 1);
}

fn form(cluster: &mut Cluster) {
    cluster.members.iter_mut().for_each(Member::start);
    // The founder listens for other members first, which must not use up the time for joining.
    cluster.wait_for(0, |_| count_founded(cluster) > 0);
    cluster.wait_until_formed();
}

fn reinstall(cluster: &mut Cluster, number: usize) {
    wipe(cluster, number);
    cluster.members[number].start();
    cluster.wait_for(number, has_key);
    cluster.wait_until_formed();
}

/// Prepares hosts with a new token; returns its path too.
fn with_token(size: usize) -> (Cluster, Service, String) {
    let mut cluster = Cluster::prepare(size, &[QUICK_ELECTIONS, "-peers=", "-retry-interval=0.2"]);
    let service = Service::start(cluster.directory());
    let token = service.token(0);
    for member in &mut cluster.members {
        member.add_argument(&format!("-discovery=http://{}{token}", service.address));
    }
    (cluster, service, token)
}

#[test]
fn each_host_of_a_token_rejoins() {
    let (mut cluster, _service, _) = with_token(3);
    reinstall_each(&mut cluster);
}

#[test]
fn each_host_of_peers_rejoins_and_the_first_also_after_its_removal() {
    let mut cluster = Cluster::prepare(
        3,
        &[
            QUICK_ELECTIONS,
            "-retry-interval=0.2",
            "-max-retry-attempts=0",
        ],
    );
    form(&mut cluster);
    wipe(&mut cluster, 0);
    rejoin_first(&mut cluster);
    reinstall(&mut cluster, 1);
    reinstall(&mut cluster, 2);

    wipe(&mut cluster, 0);
    cluster.wait_for(1, |member| {
        let _ = member.request_peer("DELETE", "/v2/admin/machines/m0", "");
        member.members() == ["m1", "m2"]
    });
    rejoin_first(&mut cluster);
    assert_eq!(count_founded(&cluster), 1);
}

/// Starts the wiped first host, which learns of its cluster only from a call, and waits until it has rejoined.
fn rejoin_first(cluster: &mut Cluster) {
    // It listens for one heartbeat interval. With the default, load could make it found another cluster.
    let patience = [
        "-peer-heartbeat-interval=30000",
        "-peer-election-timeout=60000",
    ];
    for argument in patience {
        cluster.members[0].add_argument(argument);
    }
    cluster.members[0].start();
    cluster.wait_for(0, has_key);
    cluster.wait_until_formed();

    // Restore its timing, with which it can take part in elections.
    cluster.members[0].kill();
    for argument in patience {
        cluster.members[0].remove_argument(argument);
    }
    cluster.members[0].start();
    cluster.wait_until_formed();
}

#[test]
fn a_first_host_that_founded_while_all_were_down_yields_unless_it_has_keys() {
    for is_used in [false, true] {
        let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS, "-retry-interval=0.2"]);
        cluster.members.iter_mut().for_each(Member::kill);
        wipe(&mut cluster, 0);
        cluster.members[0].start();
        cluster.wait_for(0, Member::is_voter);
        if is_used {
            cluster.wait_for_size(0, 1);
        }
        cluster.members[1..].iter_mut().for_each(Member::start);
        if is_used {
            wait_for_log(&cluster, 0, "two clusters");
        } else {
            wait_for_log(&cluster, 0, "giving up this empty cluster");
        }
        cluster.wait_for(0, has_key);
    }
}

#[test]
fn an_unused_founder_yields_to_a_member_that_fails_the_first_probe() {
    let runtime = Runtime::new().expect("a runtime");
    let mut cluster = Cluster::prepare(2, &[]);
    let (advertised, bound) = (free_ports(1)[0], cluster.members[1].peer);
    let listen = || {
        runtime
            .block_on(TcpListener::bind(advertised))
            .expect("a port")
    };
    let first_relay = runtime.spawn(relay(listen(), bound, Arc::default()));
    cluster.members[1].add_argument(&format!("-peer-addr={advertised}"));
    cluster.members[1].add_argument(&format!("-peer-bind-addr={bound}"));
    for number in 0..2 {
        cluster.members[number].start();
        cluster.wait_for_size(number, number + 1);
    }
    cluster.wait_until_formed();
    cluster.members[1].kill();
    wipe(&mut cluster, 0);
    first_relay.abort();
    runtime.block_on(first_relay).expect_err("it was aborted");
    cluster.members[0].start();
    cluster.wait_for(0, Member::is_voter);

    let listener = listen();
    runtime.spawn(async move {
        drop(listener.accept().await);
        relay(listener, bound, Arc::default()).await;
    });
    cluster.members[1].start();
    wait_for_log(&cluster, 0, "giving up this empty cluster");
}

#[test]
fn a_token_without_its_state_joins_and_waits_for_members_that_are_down() {
    let (mut cluster, service, token) = with_token(3);
    let lose_state = || {
        assert_eq!(
            service.ask("DELETE", &format!("{token}/_state"), "").status,
            200
        )
    };
    cluster.members[0].start();
    cluster.wait_for_size(0, 1);
    lose_state();
    cluster.members[1].start();
    cluster.wait_for_size(1, 2);
    cluster.members[..2].iter_mut().for_each(Member::kill);
    lose_state();
    cluster.members[2].start();
    wait_for_log(&cluster, 2, "waiting for the other hosts");
    cluster.members[..2].iter_mut().for_each(Member::start);
    cluster.wait_until_formed();
    assert_eq!(count_founded(&cluster), 1);
}

#[test]
fn peers_are_asked_when_the_token_is_empty_or_unknown() {
    let mut cluster = Cluster::prepare(3, &[]);
    let service = Service::start(cluster.directory());
    cluster.members[0].start();
    cluster.wait_for_size(0, 1);
    let unknown = format!("http://{}/{}", service.address, "0".repeat(32));
    for (number, url) in [(1, service.url(0)), (2, unknown)] {
        cluster.members[number].add_argument(&format!("-discovery={url}"));
        cluster.members[number].start();
    }
    cluster.wait_until_formed();
    assert_eq!(count_founded(&cluster), 1);
}

#[test]
fn an_unused_cluster_of_one_counts_as_no_data() {
    let mut cluster = Cluster::prepare(1, &[]);
    for is_empty in [true, false] {
        if !is_empty {
            cluster.members[0].start();
            cluster.wait_for(0, Member::is_voter);
            cluster.members[0].kill();
        }
        let member = &mut cluster.members[0];
        for variable in [
            "ETCD_INITIAL_CLUSTER=a=b",
            "ETCD_PEER=a",
            "ETCD_INITIAL_CLUSTER_STATE=existing",
        ] {
            member.start_under(&["env", variable]);
            let status = member.end(TIMEOUT);
            assert!(
                status.is_some_and(|status| exited_with(status, 78)),
                "{variable}: {}",
                member.log()
            );
        }
    }
}

#[test]
fn members_recovered_separately_name_each_other() {
    let mut cluster = Cluster::start(2);
    for member in &mut cluster.members {
        member.kill();
        member.add_argument("-force-new-cluster");
        member.start();
    }
    let warning = format!("its peer {} belongs to", cluster.members[0].peer);
    wait_for_log(&cluster, 1, &warning);
    wait_for_log(&cluster, 0, "two clusters");

    let diagnose =
        |member: &Member| crate::etcdctl::run(&[], &format!("-C {} doctor", member.client));
    for number in 0..2 {
        let peer = cluster.members[1 - number].peer;
        cluster.wait_for(number, |member| {
            let (status, text) = diagnose(member);
            status == Some(5) && text.contains(&format!("another cluster at its peers {peer}"))
        });
    }

    wipe(&mut cluster, 1);
    cluster.members[1].remove_argument("-force-new-cluster");
    cluster.members[1].start();
    cluster.wait_until_formed();
    assert!(!diagnose(&cluster.members[0]).1.contains("another cluster"));
}

#[test]
fn a_rebuilt_host_with_another_name_is_told_what_to_remove() {
    let mut cluster = Cluster::start(3);
    wipe(&mut cluster, 2);
    cluster.members[2].add_argument("-name=rebuilt");
    let log = cluster.members[2].start_failing(1);
    assert!(log.contains("etcdctl member remove m2"), "{log}");
}

#[test]
fn a_standby_follows_the_change_to_tls() {
    let mut cluster = Cluster::prepare(
        4,
        &[
            QUICK_ELECTIONS,
            "-cluster-active-size=3",
            "-max-retry-attempts=0",
        ],
    );
    cluster.members[..3].iter_mut().for_each(Member::start);
    (0..3).for_each(|number| cluster.wait_for_size(number, 3));
    cluster.members[3].start();
    cluster.wait_for(3, Member::is_standby);
    cluster.members.iter_mut().for_each(Member::kill);
    let authority = Authority::new(&cluster.directory().join("tls"));
    for member in &mut cluster.members {
        // As with discovery, only the recorded URLs are known.
        member.add_argument("-peers=");
        equip(&authority, member, "peer-", &member.peer.port().to_string());
    }
    let has_status = |member: &Member, status| {
        member
            .get("/health")
            .is_ok_and(|response| response.status == status)
    };
    cluster.members[3].start();
    cluster.wait_for(3, |standby| has_status(standby, 503));
    cluster.members[..3].iter_mut().for_each(Member::start);
    cluster.wait_for(3, |standby| has_status(standby, 200));
}

/// Gives a member a certificate for `name`; `prefix` is empty for the client port.
pub fn equip(authority: &Authority, member: &mut Member, prefix: &str, name: &str) {
    let (cert, key) = authority.sign(name);
    for (kind, file) in [
        ("cert", cert),
        ("key", key),
        ("ca", authority.certificate()),
    ] {
        member.add_argument(&format!("-{prefix}{kind}-file={}", file.display()));
    }
}
