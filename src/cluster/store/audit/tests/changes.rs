//! Tests of what cluster version 6 adds: the coordinator's view of the history, its undo, and secret prefixes.

use oxetcd_fleet::rollout::KeyScope;
use oxetcd_fleet::rollout::history::ChangeHistory;
use oxetcd_fleet::rollout::state::RecordUpdate;

use super::*;
use crate::FleetDecision;

fn to_wanted(api: Api, file: &str, prefix: &str, value: &str) -> WantedKeys {
    WantedKeys {
        api,
        prefixes: vec![prefix.to_owned()],
        keys: vec![(format!("{prefix}/a"), value.into())],
        file: file.to_owned(),
        hook_prefixes: Vec::new(),
    }
}

impl Site {
    /// Applies a secret value that is to be undone if it fails. Returns the ID of the change.
    fn apply_with_options(&mut self, value: &str) -> Result<u64, ChangeRefusal> {
        let applied = self.order(HistoryOperation::Apply(ApplyRequest {
            wanted: to_wanted(self.api, "site.yaml", "/s", value),
            undo_on_failure: true,
            secret: true,
            ..ApplyRequest::default()
        }))?;
        Ok(applied.id.expect("a change"))
    }

    /// Sends a decision with an undo. Returns the value of `/s/a` and the revision of the records after it.
    fn decide_undo(&mut self, id: u64, revision: u64) -> (String, u64) {
        self.send_without_author(codec::encode_decision(&FleetDecision {
            term: 1,
            required_announcements: Vec::new(),
            update: RecordUpdate {
                revision,
                documents: Vec::new(),
            },
            deltas: Vec::new(),
            action: None,
            undo: Some(id),
        }));
        (self.read()["/s/a"].clone(), self.store.records().revision())
    }
}

#[test]
fn a_decision_stores_its_records_and_its_undo_or_neither() {
    for api in APIS {
        let mut site = Site::at(ClusterVersion::V6, api);
        let unrequested = site
            .apply(&[("/s/a", "good")])
            .expect("applied")
            .id
            .expect("a change");
        assert_eq!(site.decide_undo(unrequested, 1), ("good".into(), 1));

        let bad = site.apply_with_options("bad").expect("applied");
        site.store =
            image::decode(&site.to_image(), HistoryLimits::default()).expect("a valid image");
        assert_eq!(site.decide_undo(bad, 7), ("bad".into(), 1));
        assert_eq!(site.decide_undo(bad, 1), ("good".into(), 2));
        assert_eq!(site.decide_undo(bad, 2), ("good".into(), 2));

        let undo = &site.list()[0];
        assert_eq!((undo.undoes, undo.by.as_str()), (Some(bad), "ci"));
        assert!(site.store.check_undo(undo.id).is_err());
    }
}

#[test]
fn a_secret_prefix_hides_earlier_and_later_values() {
    for api in APIS {
        let mut site = Site::at(ClusterVersion::V6, api);
        site.apply(&[("/s/a", "first")]).expect("applied");
        site.apply_with_options("second").expect("applied");
        site.put("/s/a", "third", None);
        site.store =
            image::decode(&site.to_image(), HistoryLimits::default()).expect("a valid image");

        let diffs = site.list().into_iter().flat_map(|entry| entry.keys);
        let values = Vec::from_iter(diffs.map(|diff| diff.before.or(diff.after)));
        assert_eq!(values, [None, None, None]);

        let unchanged = to_wanted(api, "site.yaml", "/s", "third");
        let preview = site
            .store
            .preview_change(&Principal::Root, &unchanged)
            .expect("a preview");
        assert!(preview.keys.is_empty() && preview.is_secret);
    }
}

#[test]
fn the_options_of_an_apply_need_cluster_version_6() {
    let refusal = Site::new(Api::V2)
        .apply_with_options("x")
        .expect_err("refused");
    assert!(refusal.to_string().contains("cluster version 6"));
}

#[test]
fn only_permanent_untracked_keys_count_as_untracked_changes() {
    for api in APIS {
        let mut site = Site::at(ClusterVersion::V6, api);
        site.store =
            image::decode(&site.to_image(), HistoryLimits::default()).expect("a valid image");
        let scope = KeyScope {
            api,
            keys: vec!["/s".into(), "/u".into()],
            recursive: true,
        };
        let mut is_noticed = |change: fn(&mut Site)| {
            let before = site.store.position_in(api);
            change(&mut site);
            site.store.has_untracked_change(&scope, before)
        };

        assert!(is_noticed(|site| site.put("/u/dir/a", "x", None)));
        assert!(is_noticed(|site| site.put("/u/b", "x", None)));
        assert!(!is_noticed(|site| assert!(
            site.apply(&[("/s/a", "x")]).is_ok()
        )));
        assert!(!is_noticed(|site| site.put("/u2", "x", None)));
        assert!(!is_noticed(|site| site.put("/u/leased", "x", TTL)));
        assert!(!is_noticed(|site| site.remove_all("/u/leased")));
        assert!(is_noticed(|site| site.remove_all("/u/b")));
        assert!(is_noticed(|site| site.remove_all("/u/dir")));
    }
}

#[test]
fn a_preview_knows_the_files_of_restored_keys_and_of_dropped_prefixes() {
    for api in APIS {
        let mut site = Site::new(api);
        site.apply(&[("/s/a", "good")]).expect("applied");
        let bad = site.apply(&[("/s/a", "bad")]).expect("applied");
        site.undo(bad.id.expect("a change")).expect("undone");
        let preview = |file, prefix| {
            site.store
                .preview_change(&Principal::Root, &to_wanted(api, file, prefix, "x"))
                .expect("a preview")
        };

        assert_eq!(
            preview("other.yaml", "/s").keys[0].other_file.as_deref(),
            Some("site.yaml")
        );
        assert_eq!(preview("site.yaml", "/s").keys[0].other_file, None);
        assert_eq!(
            preview("site.yaml", "/t").dropped_prefixes,
            [api.label("/s")]
        );
        assert!(preview("other.yaml", "/t").dropped_prefixes.is_empty());
    }
}

#[test]
fn only_one_of_the_applies_that_have_seen_the_same_queue_is_written() {
    for api in APIS {
        let mut site = Site::at(ClusterVersion::V7, api);
        let seen = site.apply(&[("/s/a", "first")]).expect("applied").id;
        site.put("/s/a", "by hand", None);

        // Send both entries unchecked, as two members do that have not yet applied the other's.
        for (token, prefix, is_written) in [([7, 1], "/t", true), ([7, 2], "/u", false)] {
            site.send(&codec::encode_history_command(&HistoryCommand {
                token,
                caller: Principal::Root,
                order: HistoryOperation::Apply(ApplyRequest {
                    wanted: to_wanted(api, "other.yaml", prefix, "x"),
                    after: seen,
                    ..ApplyRequest::default()
                }),
            }));
            let stored = site
                .store
                .find_stored(api, format!("{prefix}/a").as_bytes());
            assert_eq!(stored.is_some(), is_written, "{prefix}");
        }
    }
}

#[test]
fn a_temporary_key_is_an_unrecorded_change_if_its_value_differs() {
    for api in APIS {
        let mut site = Site::at(ClusterVersion::V6, api);
        site.store =
            image::decode(&site.to_image(), HistoryLimits::default()).expect("a valid image");
        let scope = KeyScope {
            api,
            keys: vec!["/s".into()],
            recursive: true,
        };
        let mut list = |change: fn(&mut Site)| {
            let before = site.store.position_in(api);
            change(&mut site);
            let until = site.store.position_in(api);
            site.put("/s/later", &until.to_string(), TTL);
            site.store
                .list_unrecorded_keys(&scope, before, until)
                .join(" ")
        };

        assert_eq!(
            list(|site| assert!(site.apply(&[("/s/d/a", "x")]).is_ok())),
            ""
        );
        assert_eq!(list(|site| site.put("/s/flag", "x", TTL)), "/s/flag");
        assert_eq!(list(|site| site.put("/s/flag", "x", TTL)), "");
        assert_eq!(list(|site| site.put("/s/flag", "y", TTL)), "/s/flag");
        assert_eq!(list(|site| site.remove_all("/s/flag")), "/s/flag");
        assert_eq!(list(|site| site.put("/s2", "x", TTL)), "");
        assert_eq!(
            list(|site| assert!(site.apply(&[("/s/b", "x")]).is_ok())),
            ""
        );
    }
}

#[test]
fn the_history_of_a_key_points_out_a_truncated_record_that_may_omit_it() {
    let mut site = Site::new(Api::V3);
    site.apply(&[("/s/a", "x"), ("/s/z/port", "x")])
        .expect("applied");
    for number in 0..17 {
        let put = Op::Put(mvcc::Put {
            key: format!("/s/m/{number}{}", "k".repeat(1 << 20)).into(),
            ..mvcc::Put::default()
        });
        site.send(&mvcc::encode(&Principal::Root, &Operation::Kv(put)));
    }
    site.remove_all("/s/");

    let read = |key: &str| {
        let query = HistoryQuery {
            key: Some(key.to_owned()),
            limit: Some(1),
            ..HistoryQuery::default()
        };
        site.store
            .read_history(&Principal::Root, &query, false)
            .may_omit_newer
    };
    assert!(read("/s/z"));
    assert!(!read("/s/a"));
    assert!(!read("/r"));
}

#[test]
fn a_conditional_apply_keeps_its_bytes() {
    let stored = include_bytes!("../../../../../tests/data/cluster-version-7/apply-after.command");
    let encoded = codec::encode_history_command(&HistoryCommand {
        token: [7, 1],
        caller: Principal::Root,
        order: HistoryOperation::Apply(ApplyRequest {
            wanted: to_wanted(Api::V3, "site.yaml", "/t", "x"),
            message: "why".to_owned(),
            undo_on_failure: true,
            after: Some(300),
            ..ApplyRequest::default()
        }),
    });
    assert_eq!(encoded.to_vec(), stored.to_vec());

    let mut site = Site::at(ClusterVersion::V7, Api::V3);
    site.send(stored);
    assert!(site.store.find_stored(Api::V3, b"/t/a").is_some());
}
