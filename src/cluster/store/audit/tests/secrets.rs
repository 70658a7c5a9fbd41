//! Tests of the marks on single secret keys.

use oxetcd_fleet::history::SecretKey;

use super::*;

fn mark(site: &mut Site) -> Result<AppliedChange, ChangeRefusal> {
    let secret = SecretKey {
        api: site.api,
        key: "/t/a".to_owned(),
    };
    site.order(HistoryOperation::MarkSecret(secret))
}

#[test]
fn a_mark_keeps_its_bytes_and_needs_version_7() {
    let stored = include_bytes!("../../../../../tests/data/cluster-version-7/mark-secret.command");

    for (version, is_marked) in [(ClusterVersion::V6, false), (ClusterVersion::V7, true)] {
        let mut site = Site::at(version, Api::V3);
        assert_eq!(mark(&mut site).is_ok(), is_marked);
        assert_eq!(site.sent[1].to_vec(), stored.to_vec());

        let store = image::decode(&site.to_image(), HistoryLimits::default()).expect("valid");
        assert_eq!(store.audit.is_marked(Api::V3, b"/t/a"), is_marked);
        assert!(!store.audit.is_marked(Api::V2, b"/t/a"));
    }
}

#[test]
fn a_mark_outside_the_tracked_prefixes_can_be_removed() {
    for (api, prefix) in [(Api::V2, "/t/a"), (Api::V3, "/t")] {
        let mut site = Site::at(ClusterVersion::V7, api);
        mark(&mut site).expect("marked");

        site.order(HistoryOperation::Untrack(site.prefix(prefix)))
            .expect("untracked");
        assert!(!site.store.audit.is_marked(api, b"/t/a"));
    }
}
