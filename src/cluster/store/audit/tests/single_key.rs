//! Tests of what cluster version 9 adds: the apply of a single key, and the time of an automatic undo.

use oxetcd_fleet::history::TrackedKey;
use oxetcd_fleet::rollout::KeyScope;
use oxetcd_fleet::rollout::history::ChangeHistory;
use oxetcd_fleet::rollout::state::RecordUpdate;

use super::super::log::PREFIXES_MAX;
use super::*;
use crate::FleetDecision;

fn to_wanted(api: Api, key: &str, value: &str) -> WantedKeys {
    WantedKeys {
        api,
        keys: vec![(key.to_owned(), value.into())],
        ..WantedKeys::default()
    }
}

impl Site {
    /// Applies one key, which is to be undone if it fails.
    fn set(&mut self, key: &str, value: &str) -> Result<AppliedChange, ChangeRefusal> {
        self.order(HistoryOperation::Apply(ApplyRequest {
            wanted: to_wanted(self.api, key, value),
            undo_on_failure: true,
            ..ApplyRequest::default()
        }))
    }

    /// Does the same, and returns the ID of the change.
    pub(super) fn change(&mut self, key: &str, value: &str) -> u64 {
        self.set(key, value).expect("applied").id.expect("a change")
    }

    fn get(&self, key: &str) -> Option<String> {
        let stored = self.store.find_stored(self.api, key.as_bytes())?;
        Some(stored.value.to_text().into_owned())
    }

    /// Sends the leader's decision to undo change `id`, made at the Unix time `time`.
    fn undo_as_leader(&mut self, id: u64, time: u64) {
        let decision = codec::encode_decision(&FleetDecision {
            term: 1,
            required_announcements: Vec::new(),
            update: RecordUpdate {
                revision: self.store.records().revision(),
                documents: Vec::new(),
            },
            deltas: Vec::new(),
            action: None,
            undo: Some(id),
        });
        self.send_without_author(codec::encode_authored(&Author::of_member(time), &decision));
    }

    fn list_tracked_keys(&self) -> Vec<String> {
        let query = HistoryQuery::default();
        let page = self.store.read_history(&Principal::Root, &query, false);
        Vec::from_iter(
            page.tracked_keys
                .into_iter()
                .map(|TrackedKey { key, .. }| key),
        )
    }
}

#[test]
fn the_undo_restores_the_key_and_leaves_its_siblings() {
    for api in APIS {
        for key in ["/message", "/s/port", "/s/_hidden"] {
            for before in [None, Some("good"), Some("")] {
                let mut site = Site::at(ClusterVersion::V9, api);
                site.put("/s/other", "kept", None);
                if let Some(value) = before {
                    site.put(key, value, None);
                }

                let id = site.change(key, "bad");
                assert_eq!(site.get(key).as_deref(), Some("bad"));

                site.reopen();
                site.undo_as_leader(id, 0);
                assert_eq!(site.get(key).as_deref(), before, "{api:?} {key}");
                assert_eq!(site.get("/s/other").as_deref(), Some("kept"));
            }
        }
    }
}

#[test]
fn the_undo_removes_only_the_empty_directories_that_the_change_has_created() {
    let mut site = Site::at(ClusterVersion::V9, Api::V2);
    site.put("/old/gone", "", None);
    site.remove_all("/old/gone");
    let exist =
        |site: &Site| ["/old", "/old/a", "/old/a/b"].map(|key| site.store.is_directory(&path(key)));

    let id = site.change("/old/a/b/key", "bad");
    site.reopen();
    site.undo_as_leader(id, 0);
    assert_eq!(exist(&site), [true, false, false]);

    let id = site.change("/old/a/b/key", "bad");
    site.put("/old/a/later", "kept", None);
    site.undo_as_leader(id, 0);
    assert_eq!(exist(&site), [true, true, false]);
}

#[test]
fn only_the_key_itself_becomes_tracked() {
    for api in APIS {
        let mut site = Site::at(ClusterVersion::V9, api);
        let scope = KeyScope::below(api, ["/s"]);
        let start = site.store.position_in(api);

        let id = site.change("/s/port", "1");
        assert!(!site.store.has_untracked_change(&scope, start));

        site.put("/s/port2", "1", None);
        assert!(site.store.has_untracked_change(&scope, start));
        assert_eq!(site.store.last_change_id(), id);

        site.reopen();
        site.put("/s/port", "2", None);
        site.remove_all("/s");
        let changes = site.list();
        let written = changes.iter().filter(|change| change.action == "write");
        let keys = Vec::from_iter(
            written
                .flat_map(|change| &change.keys)
                .map(|diff| diff.key.to_text()),
        );
        assert_eq!(keys, ["/s/port", "/s/port"], "{api:?}");
    }
}

#[test]
fn a_prefix_absorbs_its_single_keys_and_untracking_drops_them() {
    for api in APIS {
        let mut site = Site::at(ClusterVersion::V9, api);
        for key in ["/message", "/s/a", "/t/a"] {
            site.change(key, "1");
        }
        site.apply(&[("/s/a", "1")]).expect("applied");
        site.change("/s/b", "1");
        assert_eq!(site.list_tracked_keys(), ["/message", "/t/a"]);

        for prefix in ["/message", "/t"] {
            site.order(HistoryOperation::Untrack(site.prefix(prefix)))
                .expect("untracked");
        }
        assert!(site.list_tracked_keys().is_empty());

        let last = site.store.last_change_id();
        site.put("/message", "2", None);
        assert_eq!(site.store.last_change_id(), last);
    }
}

#[test]
fn a_keys_file_keeps_its_prefix() {
    for api in APIS {
        let mut site = Site::at(ClusterVersion::V9, api);
        site.apply(&[("/s/a", "1"), ("/s/b", "1"), ("/s/c", "1")])
            .expect("applied");

        // The value of `a` is the file's again, while that of `b` is from no file.
        let id = site.change("/s/a", "bad");
        site.undo_as_leader(id, 0);
        site.change("/s/b", "2");
        let id = site.change("/s/b", "bad");
        site.undo_as_leader(id, 0);

        let rival = WantedKeys {
            api,
            prefixes: vec!["/s".to_owned()],
            file: "rival.yaml".to_owned(),
            ..WantedKeys::default()
        };
        let preview = site
            .store
            .preview_change(&Principal::Root, &rival)
            .expect("a preview");
        let owners = Vec::from_iter(preview.keys.iter().map(|diff| diff.other_file.as_deref()));
        assert_eq!(owners, [Some("site.yaml"), None, Some("site.yaml")]);
    }
}

#[test]
fn a_key_that_an_ordinary_write_could_not_set_is_refused() {
    let mut site = Site::at(ClusterVersion::V9, Api::V2);
    site.put("/value", "", None);
    site.put("/empty/gone", "", None);
    site.remove_all("/empty/gone");

    let long = format!("/{}", "k".repeat(1024));
    for (key, reason) in [
        ("/", "a directory"),
        ("/empty", "a directory"),
        ("/value/below", "has a value"),
        ("/_etcd/config", "belong to the cluster"),
        ("/a//b", "write it as /a/b"),
        ("", "1 to 1024 bytes"),
        (&long, "1 to 1024 bytes"),
    ] {
        let refusal = site.set(key, "x").expect_err("refused").to_string();
        assert!(refusal.contains(reason), "{key}: {refusal}");
    }
}

#[test]
fn single_keys_have_a_limit_of_their_own() {
    let mut site = Site::at(ClusterVersion::V9, Api::V3);
    let tracked = &mut site.store.audit.prefixes_mut(Api::V3).tracked;
    for number in 1..PREFIXES_MAX {
        tracked.insert_key(&number.to_string());
    }

    site.change("last", "1");
    let refusal = site.set("further", "1").expect_err("refused");
    assert!(refusal.to_string().contains("at most 4096 single keys"));

    site.change("last", "2");
    site.apply(&[]).expect("applied");
    site.change("/s/further", "1");
}

#[test]
fn an_automatic_undo_has_the_time_of_the_leader_but_none_before_its_change() {
    // The changes are made at the second 86,400, and the store's own clock stays at 0.
    for (version, decided_at, expected) in [
        (ClusterVersion::V9, 86_403, "1970-01-02T00:00:03Z"),
        (ClusterVersion::V9, 86_398, "1970-01-02T00:00:00Z"),
        (ClusterVersion::V8, 86_403, "1970-01-01T00:00:00Z"),
    ] {
        let mut site = Site::at(version, Api::V2);
        let applied = site.order(HistoryOperation::Apply(ApplyRequest {
            wanted: WantedKeys {
                prefixes: vec!["/s".to_owned()],
                ..to_wanted(Api::V2, "/s/a", "bad")
            },
            undo_on_failure: true,
            ..ApplyRequest::default()
        }));
        let id = applied.expect("applied").id.expect("a change");

        site.undo_as_leader(id, decided_at);
        let undo = &site.list()[0];
        assert_eq!((undo.undoes, undo.time.as_str()), (Some(id), expected));
    }
}

/// The lines are the apply of `/a/b`, and the head and the change that a snapshot has after it.
#[test]
fn a_single_key_keeps_its_bytes_and_needs_version_9() {
    let stored = include_str!("../../../../../tests/data/cluster-version-9/history.hex");
    let lines = Vec::from_iter(stored.lines());
    let entry = HEXLOWER.decode(lines[0].as_bytes()).expect("hex");

    let mut old = Site::at(ClusterVersion::V8, Api::V2);
    let hash = old.store.hash();
    old.send(&entry);
    assert_eq!(old.store.hash(), hash);
    let refusal = old.set("/a/b", "1").expect_err("refused");
    assert!(refusal.to_string().contains("cluster version 9"));

    let mut site = Site::at(ClusterVersion::V9, Api::V2);
    site.send(&entry);
    assert_eq!(site.get("/a/b").as_deref(), Some("1"));
    let image = site.store.audit.to_image();
    let head_and_change = [&image[0], &image[2]].map(|record| HEXLOWER.encode(record));
    assert_eq!(head_and_change, lines[1..]);
}
