//! Hosts that are rebuilt, change addresses, or have the name of another; `-force-new-cluster`.

use std::fs;

use oxetcd_testing::process::isolated;

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS, TIMEOUT};
use crate::http::request;

fn writes(member: &Member, key: &str) -> bool {
    let written = member.put(&format!("/v2/keys/{key}"), "value=x");
    written.is_ok_and(|answer| answer.status < 300)
}

fn has(member: &Member, key: &str) -> bool {
    let found = member.get(&format!("/v2/keys/{key}?quorum=true"));
    found.is_ok_and(|answer| answer.status == 200)
}

fn count_members(member: &Member) -> usize {
    let list = member.get("/v2/machines");
    list.map_or(0, |answer| answer.body.split(", ").count())
}

/// Wait until the leader sees three voters.
fn wait_until_three_vote(cluster: &Cluster) {
    cluster.wait_for(0, |member| {
        let log = member.log();
        let mut lines = log.lines();
        let last = lines.rfind(|line| line.contains("raft configuration changed"));
        last.is_some_and(|line| line.contains("voters=3 learners=0"))
    });
}

/// The host is rebuilt before its absence is noticed.
#[test]
fn a_rebuilt_member_is_a_voter_again() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    wait_until_three_vote(&cluster);
    assert!(writes(&cluster.members[0], "before"));
    cluster.members[2].kill();
    fs::remove_dir_all(cluster.directory().join("m2.etcd")).expect("it was there");
    cluster.members[2].start();
    cluster.wait_for(2, |member| has(member, "before"));
    for member in &cluster.members[..3] {
        assert_eq!(count_members(member), 3);
    }
    // Two of three voters are left if the rebuilt member is a voter.
    wait_until_three_vote(&cluster);
    cluster.members[1].kill();
    cluster.wait_for(0, |member| writes(member, "after"));
    cluster.wait_for(2, |member| has(member, "after"));
}

#[test]
fn a_member_that_moved_is_found() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    cluster.members[2].kill();
    let elsewhere = Cluster::prepare(1, &[]);
    let (client, peer) = (elsewhere.members[0].client, elsewhere.members[0].peer);
    cluster.members[2].add_argument(&format!("-addr={client}"));
    cluster.members[2].add_argument(&format!("-peer-addr={peer}"));
    (cluster.members[2].client, cluster.members[2].peer) = (client, peer);
    cluster.members[2].start();
    cluster.wait_for(2, |member| {
        let list = member.get("/v2/machines").map(|answer| answer.body);
        list.is_ok_and(|body| body.contains(&client.to_string()))
    });
    wait_until_three_vote(&cluster);
    cluster.members[1].kill();
    cluster.wait_for(2, |member| writes(member, "moved"));
    cluster.wait_for(0, |member| has(member, "moved"));
}

/// No leader can be elected while both members use old addresses.
#[test]
fn two_members_that_both_moved_find_each_other() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    wait_until_three_vote(&cluster);
    assert!(writes(&cluster.members[0], "before"));
    let elsewhere = Cluster::prepare(2, &[]);
    for (number, target) in [1, 2].into_iter().zip(&elsewhere.members) {
        let member = &mut cluster.members[number];
        member.kill();
        member.add_argument(&format!("-addr={}", target.client));
        member.add_argument(&format!("-peer-addr={}", target.peer));
        (member.client, member.peer) = (target.client, target.peer);
    }
    cluster.members[1].start();
    cluster.members[2].start();
    cluster.wait_for(1, |member| writes(member, "after"));
    let clients = [1, 2].map(|number| cluster.members[number].client.to_string());
    cluster.wait_for(0, |member| {
        let list = member.get("/v2/machines").map(|answer| answer.body);
        list.is_ok_and(|body| clients.iter().all(|client| body.contains(client)))
    });
    cluster.members[0].kill();
    cluster.wait_for(2, |member| writes(member, "later"));
}

/// No member knows an address of another one, except by its options.
#[test]
fn members_that_all_moved_find_each_other() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    wait_until_three_vote(&cluster);
    assert!(writes(&cluster.members[0], "before"));
    let elsewhere = Cluster::prepare(3, &[]);
    let first = elsewhere.members[0].peer;
    for (member, target) in cluster.members.iter_mut().zip(&elsewhere.members) {
        member.kill();
        member.move_to(target.client, target.peer);
        if target.peer != first {
            member.add_argument(&format!("-peers={first}"));
        }
    }
    for member in &mut cluster.members {
        member.start();
    }
    cluster.wait_for(1, |member| writes(member, "after"));
    let clients: Vec<_> = elsewhere
        .members
        .iter()
        .map(|member| member.client.to_string())
        .collect();
    cluster.wait_for(2, |member| {
        let list = member.get("/v2/machines").map(|answer| answer.body);
        list.is_ok_and(|body| clients.iter().all(|client| body.contains(client)))
    });
}

/// Each starts at an address that is on record as the other's.
#[test]
fn two_members_exchange_their_addresses() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    wait_until_three_vote(&cluster);
    let places =
        [1, 2].map(|number| (cluster.members[number].client, cluster.members[number].peer));
    for (number, (client, peer)) in [2, 1].into_iter().zip(places) {
        cluster.members[number].kill();
        cluster.members[number].move_to(client, peer);
    }
    cluster.members[1].start();
    cluster.members[2].start();
    cluster.wait_for(1, |member| writes(member, "after"));
    cluster.wait_for(0, |member| {
        let list = member.get_from_peer_port("/v2/admin/machines");
        let list = list.map(|answer| answer.json()).unwrap_or_default();
        let url_of = |name: &str| {
            let mut members = list.as_array().into_iter().flatten();
            let member = members.find(|member| member["name"] == name);
            member
                .map(|member| member["clientURL"].to_string())
                .unwrap_or_default()
        };
        url_of("m1").contains(&places[1].0.to_string())
            && url_of("m2").contains(&places[0].0.to_string())
    });
    for number in [1, 2] {
        assert!(
            cluster.members[number].is_running(),
            "{}",
            cluster.members[number].log()
        );
    }
}

/// The member goes on where it is, and the copy is told of both.
#[test]
fn a_copied_directory_is_refused() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    let original = (cluster.wait_for_leader(0) + 1) % 3;
    let (client, peer) = (
        cluster.members[original].client,
        cluster.members[original].peer,
    );
    cluster.members[original].kill();
    let directory = cluster.directory().join(format!("m{original}.etcd"));
    let copy = cluster.directory().join("copy.etcd");
    let copied = isolated("cp").arg("-a").args([&directory, &copy]).status();
    assert!(copied.expect("cp").success());
    cluster.members[original].start();
    cluster.wait_for_size(original, 3);
    let mut twin = Cluster::prepare(
        1,
        &[
            QUICK_ELECTIONS,
            &format!("-name=m{original}"),
            &format!("-data-dir={}", copy.display()),
        ],
    );
    let log = twin.members[0].start_failing(65);
    for at in [peer, twin.members[0].peer] {
        assert!(log.contains(&format!("at http://{at}")), "{log}");
    }
    assert!(cluster.members[original].is_running());
    let list = cluster.members[original]
        .get("/v2/machines")
        .expect("it serves");
    assert!(list.body.contains(&client.to_string()), "{list:?}");
}

#[test]
fn name_and_address_of_a_running_member_are_refused() {
    let cluster = Cluster::start_with(2, &[QUICK_ELECTIONS]);
    let peers = format!("-peers={}", cluster.members[0].peer);
    let mut namesake = Cluster::prepare(1, &["-name=m1", &peers]);
    let log = namesake.members[0].start_failing(1);
    assert!(
        log.contains("the name m1 belongs to a living member"),
        "{log}"
    );
    let address = format!("-peer-addr={}", cluster.members[1].peer);
    let bind = format!(
        "-peer-bind-addr=127.0.0.2:{}",
        cluster.members[1].peer.port()
    );
    let mut other = Cluster::prepare(1, &["-name=other", &peers, &address, &bind]);
    let log = other.members[0].start_failing(1);
    assert!(log.contains("other cannot use the peer address"), "{log}");
    assert!(log.contains("belongs to the member m1"), "{log}");
    assert_eq!(count_members(&cluster.members[0]), 2);
}

#[test]
fn one_of_three_continues_with_force_new_cluster() {
    let mut cluster = Cluster::start(3);
    assert!(writes(&cluster.members[0], "kept"));
    cluster.wait_for(2, |member| has(member, "kept"));
    for member in &mut cluster.members {
        member.kill();
    }
    cluster.members[2].add_argument("-force-new-cluster");
    cluster.members[2].start();
    cluster.wait_for(2, |member| writes(member, "alone"));
    let survivor = &cluster.members[2];
    assert!(has(survivor, "kept"));
    assert_eq!(count_members(survivor), 1);
    let log = survivor.log();
    for said in [
        "-force-new-cluster: m2 was",
        "are lost",
        "do not start m0, m1 with their old data",
    ] {
        assert!(log.contains(said), "{said} is not in:\n{log}");
    }
    // Left in the options, it does not act again, and a start without it works.
    cluster.members[2].kill();
    cluster.members[2].start();
    cluster.wait_for(2, |member| has(member, "alone"));
    let log = cluster.members[2].log();
    assert!(
        log.contains("has acted on this data directory before"),
        "{log}"
    );
    cluster.members[2].kill();
    cluster.members[2].add_argument("-force-new-cluster=false");
    cluster.members[2].start();
    cluster.wait_for(2, |member| has(member, "alone"));
    // A member of the old cluster is refused.
    cluster.members[1].start();
    cluster.wait_for(1, |member| member.log().contains("cluster id mismatch"));
    cluster.wait_for(2, |member| member.log().contains("cluster id mismatch"));
    assert_eq!(count_members(&cluster.members[2]), 1);
    // A rebuilt host joins.
    cluster.members[1].kill();
    fs::remove_dir_all(cluster.directory().join("m1.etcd")).expect("it was there");
    let peers = format!("-peers={}", cluster.members[2].peer);
    cluster.members[1].add_argument(&peers);
    cluster.members[1].start();
    cluster.wait_for(1, |member| {
        has(member, "alone") && count_members(member) == 2
    });
}

#[test]
fn force_new_cluster_needs_a_data_directory() {
    let mut cluster = Cluster::prepare(1, &["-force-new-cluster"]);
    let log = cluster.members[0].start_failing(78);
    assert!(log.contains("holds no data of a cluster"), "{log}");
}

#[test]
fn statistics_and_members_agree() {
    let cluster = Cluster::start(3);
    let listing = cluster.members[0].get("/v2/members").expect("an answer");
    let listing = listing.json();
    let members = listing["members"].as_array().expect("members");
    let is_member = |name: &serde_json::Value| members.iter().any(|member| member["name"] == *name);
    for member in &cluster.members {
        let own = member.get("/v2/stats/self").expect("an answer").json();
        assert!(is_member(&own["name"]) && is_member(&own["leaderInfo"]["leader"]));
    }
    let leader = &cluster.members[cluster.wait_for_leader(0)];
    // What 2.x does there is refused with the reason, which its clients show.
    for (method, target, reason) in [
        ("POST", "/v2/members", "-peers"),
        ("PUT", "/v2/members/1f", "-peer-addr"),
    ] {
        let refused = request(leader.client, method, target, "{}", TIMEOUT).expect("an answer");
        assert_eq!(refused.status, 409, "{refused:?}");
        let message = refused.json()["message"].to_string();
        assert!(message.contains(reason), "{message}");
    }
}
