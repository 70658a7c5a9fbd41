//! A service whose data directory changes leaves no keys behind.

use crate::cluster::{Cluster, Member, TIMEOUT};
use crate::copies::succeed;

/// Restarts the member as `etcd.service` would, with this data directory.
fn restart(cluster: &mut Cluster, directory: &str) {
    let folder = cluster.directory().display().to_string();
    let member = &mut cluster.members[0];
    member.kill();
    member.add_argument(&format!("-data-dir={folder}/{directory}"));
    member.start_under(&["env", &format!("OXETCD_DATA_DIR_RECORD={folder}/record")]);
}

/// Waits until the service runs, which it has recorded by then.
fn assert_serves(cluster: &mut Cluster, directory: &str) {
    restart(cluster, directory);
    let path = cluster.directory().join(directory);
    cluster.wait_for(0, |member| {
        let recorded = std::fs::read_to_string(cluster.directory().join("record"));
        member.is_voter() && recorded.ok().map(Into::into) == path.canonicalize().ok()
    });
}

fn assert_refused(cluster: &mut Cluster, directory: &str, reason: &str) {
    restart(cluster, directory);
    let member = &mut cluster.members[0];
    let status = member.end(TIMEOUT).expect("it ends");
    let log = member.log();
    assert_eq!(status.code(), Some(65), "{log}");
    assert!(
        log.contains(&format!("{directory}, which {reason}")),
        "{log}"
    );
}

/// Starts a cluster of one member, with the key `/formed`, as a service in `m0.etcd`.
fn start_service() -> Cluster {
    let mut cluster = Cluster::start(1);
    assert_serves(&mut cluster, "m0.etcd");
    cluster
}

fn has_keys(member: &Member) -> bool {
    member.has("/formed?quorum=true")
}

#[test]
fn an_empty_directory_is_refused_until_the_earlier_one_has_no_keys() {
    let mut cluster = start_service();
    assert_refused(&mut cluster, "new", "has none");
    assert!(!cluster.directory().join("new").exists());

    succeed(&cluster, "mv m0.etcd elsewhere");
    assert_serves(&mut cluster, "new");
    assert!(!has_keys(&cluster.members[0]));

    // Nobody has used this cluster.
    assert_serves(&mut cluster, "another");
}

#[test]
fn a_link_a_copy_and_a_restore_continue_the_earlier_directory() {
    let mut cluster = start_service();
    succeed(&cluster, "ctl snapshot save backup");
    for (directory, script) in [
        ("link", "ln -s m0.etcd link"),
        ("copy", "cp -a m0.etcd copy"),
        (
            "restored",
            "ctl snapshot restore backup --data-dir restored --name m0",
        ),
    ] {
        cluster.members[0].kill();
        succeed(&cluster, script);
        assert_serves(&mut cluster, directory);
        cluster.wait_for(0, has_keys);
    }
    assert_refused(&mut cluster, "copy", "holds other data");
}

#[test]
fn an_older_copy_is_refused() {
    let mut cluster = start_service();
    cluster.members[0].kill();
    succeed(&cluster, "cp -a m0.etcd copy");
    assert_serves(&mut cluster, "copy");
    cluster.members[0].set("/later", "1");
    assert_refused(&mut cluster, "m0.etcd", "holds an older copy");
}

#[test]
fn a_record_that_cannot_be_written_is_written_later() {
    let mut cluster = Cluster::start(1);
    let record = cluster.directory().join("record");
    std::fs::create_dir(&record).expect("a directory in the place of the record");
    restart(&mut cluster, "m0.etcd");
    cluster.wait_for(0, |member| member.log().contains("not recorded yet"));
    cluster.wait_for(0, has_keys);

    std::fs::remove_dir(&record).expect("an empty directory");
    cluster.wait_for(0, |_| record.is_file());
    assert_refused(&mut cluster, "new", "has none");
}
