//! Renewals of v3 leases that write nothing to the log.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::cluster::{Cluster, Member};
use crate::etcdctl::lock_down;
use crate::recovery::run;
use crate::v3_keys::{Keys, encode};
use crate::v3_transport::proxy_of;

/// The TTL of the leases, in seconds. It is long, so that none expires on a slow machine.
const TTL: i64 = 600;

fn to_number(field: &Value) -> i64 {
    // The gateway leaves out a number that is 0.
    field.as_str().unwrap_or("0").parse().expect("a number")
}

fn read_status(member: &Member) -> Value {
    Keys::at(member.client).call("maintenance/status", &json!({}))
}

fn renew(keys: &Keys, id: i64) -> Value {
    keys.call("lease/keepalive", &json!({"ID": id}))["result"]["TTL"].take()
}

fn read_time_to_live(address: SocketAddr, id: i64) -> i64 {
    to_number(&Keys::at(address).call("lease/timetolive", &json!({"ID": id}))["TTL"])
}

/// Renews lease 1 a hundred times at each address, and checks that the log does not grow with the
/// renewals. It may still get a few of the leader's own entries, such as a reading of its clock.
fn assert_renewals_write_nothing(member: &Member, addresses: &[SocketAddr]) {
    let count_entries = || to_number(&read_status(member)["raftIndex"]);
    for address in addresses {
        let (keys, before) = (Keys::at(*address), count_entries());
        for _ in 0..100 {
            assert_eq!(renew(&keys, 1), TTL.to_string());
        }
        let entries = count_entries() - before;
        assert!(entries < 10, "{entries} entries for renewals at {address}");
    }
}

#[test]
fn repeated_renewals_write_no_entry_and_every_member_knows_the_deadline() {
    let cluster = Cluster::start(3);
    let worker = proxy_of(&cluster, &[]);
    let members = cluster.members.iter().chain(&worker.members);
    let addresses = Vec::from_iter(members.map(|member| member.client));

    // Lease 1 expires before lease 2 by the log, and after it once it is renewed again.
    let keys = Keys::at(addresses[0]);
    keys.grant(1, TTL);
    assert_eq!(renew(&keys, 1), TTL.to_string());
    keys.grant(2, TTL);
    cluster.wait_for(0, |_| read_time_to_live(addresses[0], 2) < TTL - 2);
    assert_renewals_write_nothing(&cluster.members[0], &addresses);

    for address in &addresses {
        let [renewed, other] = [1, 2].map(|id| read_time_to_live(*address, id));
        assert!(renewed > other, "{renewed} s and {other} s at {address}");
        let listed = Keys::at(*address).call("lease/leases", &json!({}));
        assert_eq!(listed["leases"], json!([{"ID": "2"}, {"ID": "1"}]));
    }

    let successor = &cluster.members[(cluster.wait_for_leader(0) + 1) % 3];
    let target = json!({"targetID": read_status(successor)["header"]["member_id"]});
    keys.call("maintenance/transfer-leadership", &target);
    assert_renewals_write_nothing(successor, &addresses);

    keys.call("lease/revoke", &json!({"ID": 1}));
    for address in addresses {
        assert_eq!(renew(&Keys::at(address), 1), Value::Null);
        assert_eq!(read_time_to_live(address, 1), -1);
    }
}

#[test]
fn a_repeated_renewal_needs_the_permission_for_all_keys_of_the_lease() {
    let cluster = Cluster::start(2);
    let addresses = [0, 1].map(|number| cluster.members[number].client);
    lock_down(addresses[0]);
    let root = Keys::at(addresses[0]).log_in("root", "pw");
    root.add_user("app", "READWRITE", "app");
    root.grant(1, TTL);

    let users = addresses.map(|address| Keys::at(address).log_in("app", "pw"));
    for user in users.iter().cycle().take(4) {
        assert_eq!(renew(user, 1), TTL.to_string());
    }

    root.call("kv/put", &json!({"key": encode("secret"), "lease": 1}));
    for user in &users {
        let response = format!("{:?}", user.try_call("lease/keepalive", &json!({"ID": 1})));
        assert!(response.contains("permission denied"), "{response}");
    }
}

#[test]
fn a_lease_that_has_outlived_its_recorded_deadline_survives_a_restart_and_a_backup() {
    let mut cluster = Cluster::start(1);
    let keys = Keys::at(cluster.members[0].client);
    keys.grant(1, 6);
    keys.call("kv/put", &json!({"key": encode("lock/1"), "lease": 1}));
    assert_eq!(renew(&keys, 1), "6");

    // Lease 2 is granted later with the same TTL, so its end shows that the recorded deadline has passed.
    keys.grant(2, 6);
    cluster.wait_for(0, |member| {
        assert_eq!(renew(&keys, 1), "6");
        read_time_to_live(member.client, 2) == -1
    });

    run(&cluster, "etcdctl snapshot save backup.snap");
    assert_eq!(renew(&keys, 1), "6");
    let backup = oxetcd_lifecycle::backup::Backup::read(&cluster.directory().join("backup.snap"));
    let leases = Vec::from_iter(backup.expect("a backup").leases());
    assert!(
        matches!(leases[..], [(1, 6, left)] if left.as_secs() >= 6),
        "{leases:?}"
    );

    cluster.members[0].kill();
    cluster.members[0].start();
    cluster.wait_until_formed();
    assert_eq!(keys.list("lock"), ["lock/1"]);
    cluster.wait_for(0, |_| keys.list("lock").is_empty());
}
