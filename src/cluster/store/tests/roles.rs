//! Paths of roles that stand for v3 keys too.

use oxetcd_base::access::hosts::HostChange;
use oxetcd_base::access::{Change, Permissions};
use oxetcd_base::cluster::ClusterVersion;

use super::*;

#[test]
fn an_entry_changes_ranges_with_paths_only_from_version_5() {
    for (version, ranges) in [(ClusterVersion::V4, 1), (ClusterVersion::V5, 0)] {
        let mut store = Store::new(HistoryLimits::default());
        store.upgrade(version);
        let roles = [("web".to_owned(), Permissions::all())].into();
        store
            .change_hosts(&HostChange::Secure(roles))
            .expect("secured");
        let command = Command::ChangeAccess(Change::UpdateRole {
            name: "web".to_owned(),
            grant: Permissions::default(),
            revoke: Permissions::all(),
        });
        let entry = Stamped {
            stamp: ClusterTime::ZERO,
            id: None,
            command,
        };
        store.apply(&entry, &mut Vec::new()).expect("revoked");
        assert_eq!(store.grants().of_role("web").count(), ranges);
    }
}
