//! A member whose data directory vanishes acknowledges nothing more, is not healthy, and stops with status 65.

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS, TIMEOUT, exited_with};
use crate::copies::succeed;
use crate::etcdctl::run;

const LOSSES: [&str; 6] = [
    "rm -r DIR",
    "rm -r DIR/*",
    "rm DIR/wal/*.wal",
    "mv DIR moved",
    "mv DIR moved; mkdir DIR",
    "cp -a DIR copy; mv DIR moved; mv copy DIR",
];

fn is_acknowledged(member: &Member, key: &str) -> bool {
    let written = member.put(&format!("/v2/keys/{key}"), "value=x");
    written.is_ok_and(|response| response.status < 300)
}

fn assert_stops(member: &mut Member) {
    let (status, log) = (member.end(TIMEOUT).expect("it ends"), member.log());
    assert!(exited_with(status, 65), "{status}:\n{log}");
    let said = "the data directory was deleted, emptied, moved or replaced";
    assert!(log.contains(said), "{log}");
}

#[test]
fn the_next_write_is_not_acknowledged() {
    for loss in LOSSES {
        let mut cluster = Cluster::start(1);
        succeed(&cluster, &loss.replace("DIR", "m0.etcd"));
        assert!(!is_acknowledged(&cluster.members[0], "lost"), "{loss}");
        assert_stops(&mut cluster.members[0]);
    }
}

#[test]
fn a_member_stops_when_only_its_log_remains() {
    for loss in [
        "find m0.etcd -maxdepth 1 -type f -delete",
        "rm -r m0.etcd/snap",
    ] {
        let mut cluster = Cluster::start(1);
        succeed(&cluster, loss);
        assert_stops(&mut cluster.members[0]);
    }
}

#[test]
fn an_idle_member_is_not_healthy_and_continues_once_its_directory_is_back() {
    let mut cluster = Cluster::start(1);
    crate::healing::wait_for_witness(&cluster, 0);
    succeed(&cluster, "mv m0.etcd moved");
    let member = &mut cluster.members[0];
    for path in ["/health", "/readyz"] {
        let status = member.get(path).map(|response| response.status);
        assert!(matches!(status, Ok(503) | Err(_)), "{path}: {status:?}");
    }
    for command in ["cluster-health", "doctor"] {
        let (status, text) = run(&[], &format!("-C {} {command}", member.client));
        assert_ne!(status, Some(0), "{command}: {text}");
    }
    assert_stops(member);
    succeed(&cluster, "mv -T moved m0.etcd");
    cluster.members[0].start();
    cluster.wait_for(0, |member| {
        let kept = member.get("/v2/keys/formed");
        kept.is_ok_and(|response| response.status == 200)
    });
}

#[test]
fn one_of_three_stops_and_joins_again_and_two_acknowledge_nothing() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    succeed(&cluster, "rm -r m2.etcd/*");
    assert!(!is_acknowledged(&cluster.members[2], "forwarded"));
    assert_stops(&mut cluster.members[2]);
    cluster.wait_for(0, |member| is_acknowledged(member, "kept"));
    cluster.members[2].start();
    cluster.wait_until_formed();

    let leader = cluster.wait_for_leader(0);
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    for number in others {
        succeed(&cluster, &format!("rm -r m{number}.etcd"));
    }
    let (leader, limit) = (
        cluster.members[leader].client,
        std::time::Duration::from_secs(1),
    );
    let written = crate::http::request(leader, "PUT", "/v2/keys/lost", "value=x", limit);
    assert!(!written.is_ok_and(|response| response.status < 300));
    for number in others {
        assert_stops(&mut cluster.members[number]);
    }
}

/// In etcd, removing `member` is the customary way to start afresh.
#[test]
fn the_log_names_the_way_to_reset_if_only_the_member_file_is_removed() {
    let mut cluster = Cluster::start(1);
    cluster.members[0].kill();
    assert!(!cluster.members[0].log().contains("to reset"));

    std::fs::remove_file(cluster.directory().join("m0.etcd/member")).expect("it exists");
    cluster.members[0].start();
    cluster.wait_for(0, |member| {
        member.has("/formed") && member.log().contains("start it once with -force")
    });

    cluster.members[0].kill();
    cluster.members[0].add_argument("-force");
    cluster.members[0].start();
    cluster.wait_for(0, |member| member.serves());
    assert!(!cluster.members[0].has("/formed"));
}
