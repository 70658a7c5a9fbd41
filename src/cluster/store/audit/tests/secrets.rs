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

#[test]
fn an_untrack_keeps_a_mark_unless_it_names_the_mark_and_has_nothing_else_to_do() {
    for api in APIS {
        for (version, prefix, expected) in [
            (ClusterVersion::V10, "/t", &[false][..]),
            (ClusterVersion::V11, "/t", &[true, true]),
            (ClusterVersion::V11, "/t/a", &[true, false]),
        ] {
            let mut site = Site::at(version, api);
            mark(&mut site).expect("marked");
            site.change("/t/a", "hunter2");

            for is_marked in expected {
                site.order(HistoryOperation::Untrack(site.prefix(prefix)))
                    .expect("untracked");
                assert_eq!(site.store.audit.is_marked(api, b"/t/a"), *is_marked);
            }
        }
    }
}

#[test]
fn the_opt_out_of_a_watched_key_keeps_its_mark() {
    for api in APIS {
        let mut site = Site::watching(api);
        let key = "/s/w/a".to_owned();
        site.order(HistoryOperation::MarkSecret(SecretKey { api, key }))
            .expect("marked");

        for is_marked in [true, false] {
            site.order(HistoryOperation::Untrack(site.prefix("/s/w/a")))
                .expect("untracked");
            site.reopen();
            assert_eq!(site.store.audit.is_marked(api, b"/s/w/a"), is_marked);
        }
    }
}
