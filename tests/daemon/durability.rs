//! Acknowledged writes are kept, however the members stop.

use std::time::{Duration, Instant};

use oxetcd_testing::effort::quick_or_full;

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS};
use crate::http::Answer;
use crate::wait::wait;
use crate::writers::Writers;

/// Number of writers.
const WRITERS: usize = 8;

#[test]
fn one_member_keeps_what_it_acknowledged() {
    let mut cluster = Cluster::start(1);
    for number in 0..50 {
        let answer = cluster.members[0]
            .put(&format!("/v2/keys/d/{number}"), "value=x")
            .expect("it serves");
        assert_eq!(answer.status, 201);
    }
    cluster.members[0].kill();
    cluster.members[0].start();
    cluster.wait_for(0, |member| member.has("/d"));
    let listing = cluster.members[0]
        .get("/v2/keys/d")
        .expect("it serves")
        .json();
    assert_eq!(listing["node"]["nodes"].as_array().map(Vec::len), Some(50));
}

/// Members that start together join one after the other; killed together, they form the same cluster again.
#[test]
fn five_killed_members_restart() {
    let mut cluster = Cluster::start_with(5, &[QUICK_ELECTIONS]);
    let answer = cluster.members[3].put("/v2/keys/kept", "value=x");
    assert_eq!(answer.expect("it serves").status, 201);
    cluster.members.iter_mut().for_each(Member::kill);
    cluster.members.iter_mut().for_each(Member::start);
    cluster.wait_until_formed();
    for member in &cluster.members {
        let answer = member.get("/v2/keys/kept?quorum=true");
        assert_eq!(answer.expect("it serves").status, 200);
    }
    check_hashes(&cluster);
}

/// A member that was down for longer than the log reaches back gets a snapshot.
#[test]
fn a_member_that_was_down_gets_a_snapshot() {
    let mut cluster = Cluster::start_with(3, &["-snapshot-count=100"]);
    cluster.members[2].kill();
    let value = "x".repeat(20_000);
    for number in 0..1_200 {
        let key = format!("/away/{}", number % 10);
        cluster.wait_for(0, |member| member.try_set(&key, &value));
    }
    cluster.members[2].start();
    cluster.wait_until_formed();
    check_hashes(&cluster);
    assert!(
        cluster.members[2]
            .log()
            .contains("installed a snapshot from the leader"),
        "{}",
        cluster.members[2].log()
    );
    // A restart after the snapshot works too.
    cluster.members[2].kill();
    cluster.members[2].start();
    cluster.wait_until_formed();
    check_hashes(&cluster);
}

/// Eight writers at full speed; a member is killed every two seconds, and once all of them.
/// `OXETCD_STORM_SECONDS` sets the duration.
#[test]
fn kills_under_load_lose_no_write() {
    let seconds = std::env::var("OXETCD_STORM_SECONDS")
        .ok()
        .and_then(|text| text.parse().ok());
    let length = Duration::from_secs(seconds.unwrap_or(quick_or_full(4, 8)));
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    let addresses = cluster.members.iter().map(|member| member.client);
    let writers = Writers::start(WRITERS, addresses.collect());

    let started = Instant::now();
    let mut victim = 0;
    let mut all_were_killed = false;
    while started.elapsed() < length || !all_were_killed {
        std::thread::sleep(Duration::from_millis(1_500));
        let all = !all_were_killed && started.elapsed() > length / 2;
        if all {
            all_were_killed = true;
            cluster.members.iter_mut().for_each(|member| member.kill());
        } else {
            victim = (victim * 7 + 1 + writers.answered()) % 3;
            cluster.members[victim].kill();
        }
        let before = writers.answered();
        // The downtime of the members.
        std::thread::sleep(Duration::from_millis(300));
        cluster
            .members
            .iter_mut()
            .filter(|member| !member.is_running())
            .for_each(|member| member.start());
        cluster.wait_for(0, |_| writers.answered() >= before + WRITERS);
    }
    cluster.wait_for(0, |_| writers.answered() > 100);
    let written = writers.stop();
    assert!(written.len() > 100, "only {} writes in all", written.len());
    for number in 0..3 {
        written.check_at(&cluster, number);
    }
    check_hashes(&cluster);
}

/// Check that all members have the same store at the same index.
fn check_hashes(cluster: &Cluster) {
    let hash = |member: &Member| member.get_from_peer_port("/hash").expect("it serves").body;
    let hashes = || cluster.members.iter().map(hash).collect::<Vec<_>>();
    wait(
        || hashes().windows(2).all(|pair| pair[0] == pair[1]),
        || format!("the stores differ: {:?}", hashes()),
    );
}

#[test]
fn statistics_continue_after_a_restart() {
    let mut cluster = Cluster::start(1);
    for value in 0..7 {
        cluster.members[0].set("/a", &value.to_string());
    }
    let sets = |member: &Member| {
        let answer = member.get("/v2/stats/store").ok()?;
        answer.json()["setsSuccess"].as_u64()
    };
    let before = sets(&cluster.members[0]);
    assert!(before >= Some(7), "{before:?}");
    cluster.members[0].kill();
    cluster.members[0].start();
    cluster.wait_for(0, |member| sets(member) == before);
}

#[test]
fn an_expiration_is_the_same_on_all_members_and_in_events() {
    let cluster = Cluster::start(3);
    let written = cluster.members[0].put("/v2/keys/lease", "value=1&ttl=100");
    let node = written.expect("written").json()["node"].clone();
    let expiration = |answer: std::io::Result<Answer>| {
        let answer = answer.ok().filter(|answer| answer.status == 200)?;
        Some(answer.json()["node"]["expiration"].clone())
    };
    let index = node["modifiedIndex"].as_u64().expect("an index");
    let event = format!("/v2/keys/lease?wait=true&waitIndex={index}");
    for number in 0..3 {
        cluster.wait_for(number, |member| {
            expiration(member.get("/v2/keys/lease")).is_some()
        });
        for path in ["/v2/keys/lease", "/v2/keys/lease", &event] {
            let found = expiration(cluster.members[number].get(path));
            assert_eq!(found.as_ref(), Some(&node["expiration"]), "{path}");
        }
    }
}
