//! The rights of callers without a user, once access control is enabled.

use crate::cluster::{Cluster, Member};
use crate::etcdctl::{at, run};

/// Returns the statuses with which a guest reads and writes a v2 key.
fn try_as_guest(member: &Member, key: &str) -> [u16; 2] {
    let path = format!("/v2/keys{key}");
    [member.get(&path), member.put(&path, "value=forged")]
        .map(|response| response.expect("a response").status)
}

#[test]
fn no_api_gives_guests_a_right_by_enabling_access_control() {
    let cluster = Cluster::start(1);
    let member = &cluster.members[0];
    member.set("/secret", "kept");
    at(member.client, "user add root:pw", 0, "");

    for enable in ["auth enable", "v3 auth enable"] {
        at(member.client, enable, 0, "Authentication Enabled");
        assert_eq!(try_as_guest(member, "/secret"), [401, 401], "{enable}");
        at(member.client, "-u root:pw get /secret", 0, "kept");

        // Each round must begin without the role.
        at(member.client, "-u root:pw role remove guest", 0, "");
        at(member.client, "-u root:pw auth disable", 0, "");
    }
}

#[test]
fn a_refused_switch_creates_no_role() {
    let cluster = Cluster::start(1);
    let client = cluster.members[0].client;
    at(client, "auth enable", 1, "needs a user root");
    assert_eq!(at(client, "role list", 0, ""), "root\n");
}

#[test]
fn guests_keep_what_an_administrator_has_granted() {
    let cluster = Cluster::start(1);
    let member = &cluster.members[0];
    member.set("/open/a", "1");
    for line in [
        "user add root:pw",
        "role add guest",
        "role grant guest --path /* --read",
        "role grant guest --path /open/* --write",
        "auth enable",
    ] {
        at(member.client, line, 0, "");
    }

    assert_eq!(try_as_guest(member, "/open/a"), [200, 200]);
    assert_eq!(try_as_guest(member, "/other"), [404, 401]);
    let (_, findings) = run(&[], &format!("-C {} doctor", member.client));
    assert!(!findings.contains("without a user"), "{findings}");

    at(
        member.client,
        "-u root:pw role grant guest --path /* --write",
        0,
        "",
    );
    at(member.client, "doctor", 5, "may write every v2 key");
}

#[test]
fn the_lockout_of_a_script_for_etcd_2_succeeds() {
    let cluster = Cluster::start(1);
    let client = cluster.members[0].client;
    at(client, "user add root:pw", 0, "");
    at(client, "auth enable", 0, "");

    let revoke = "-u root:pw role revoke guest --readwrite --path";
    at(client, &format!("{revoke} /*"), 0, "Role guest updated");

    // Another path must still fail, because a wider one may cover it.
    at(client, &format!("{revoke} /a/*"), 1, "does not change");
}
