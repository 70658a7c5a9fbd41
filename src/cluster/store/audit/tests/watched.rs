//! Tests of what cluster version 11 adds: watched keys, whole records, and the last change of each key.

use oxetcd_base::access::Permissions;
use oxetcd_fleet::change_details::{EventEnd, EventStatus, OmissionCause, WatchedKey};
use oxetcd_fleet::rollout::KeyScope;
use oxetcd_fleet::rollout::history::ChangeHistory;

use super::super::WatchUpdate;
use super::super::retention::TRIMMED_MAX;
use super::*;

impl Site {
    /// Returns one in which a hook watches `/s/w` and the keys below it, and which keeps its events.
    pub(super) fn watching(api: Api) -> Self {
        let mut site = Self::at(ClusterVersion::V11, api);
        site.store = image::decode(&site.to_image(), HistoryLimits::default()).expect("valid");
        site.watch("/s/w", true);
        site
    }

    fn watch(&mut self, key: &str, recursive: bool) {
        let added = vec![WatchedKey {
            api: self.api,
            key: key.to_owned(),
            recursive,
        }];
        let removed = Vec::new();
        self.send_without_author(WatchUpdate { removed, added }.encode());
    }

    /// Returns a store that has started from a snapshot of this one.
    fn load_snapshot(&self) -> Store {
        let copy = image::decode(&self.to_image(), HistoryLimits::default()).expect("valid");
        assert_eq!(copy.hash(), self.store.hash());
        assert!(copy.audit.changes_by_keys == self.store.audit.changes_by_keys);
        copy
    }

    /// Returns what the newest change cannot restore, or has not restored.
    fn list_omissions(&self) -> Vec<(String, OmissionCause)> {
        let named = self.list().remove(0).not_restored.keys.into_iter();
        Vec::from_iter(named.map(|omission| (omission.key.to_text().into(), omission.cause)))
    }
}

#[test]
fn a_write_is_a_change_if_it_alters_a_watched_permanent_key() {
    for api in APIS {
        let mut site = Site::watching(api);
        site.watch("/s/one", false);
        site.store = site.load_snapshot();

        for (key, value, ttl, is_change) in [
            ("/s/w/a", "1", None, true),
            ("/s/w/a", "1", None, false),
            ("/s/w/a", "2", TTL, true),
            ("/s/w/a", "3", TTL, false),
            ("/s/w/a", "4", None, true),
            ("/s/w/b", "1", TTL, false),
            ("/s/one", "1", None, true),
            ("/s/one2", "1", None, false),
            ("/s/w2/a", "1", None, false),
        ] {
            let last = site.store.last_change_id();
            site.put(key, value, ttl);
            let added = site.store.last_change_id() - last;
            assert_eq!(added, u64::from(is_change), "{api:?} {key} {value}");
        }
    }
}

#[test]
fn an_apply_is_one_record_and_its_prefix_outlasts_a_restart() {
    for keys in [&[("/s/a", "1")][..], &[]] {
        let mut site = Site::at(ClusterVersion::V11, Api::V2);
        site.apply(keys).expect("applied");
        site.store = site.load_snapshot();

        site.put("/s/b", "1", None);
        assert_eq!(site.list().len(), 2);
    }
}

#[test]
fn cluster_version_10_ignores_watched_keys() {
    let mut site = Site::at(ClusterVersion::V10, Api::V2);
    site.watch("/s/w", true);
    site.put("/s/w/a", "1", None);
    assert!(site.store.audit.to_image().is_empty());
}

#[test]
fn an_undo_restores_all_permanent_keys_of_a_removal_and_names_the_rest() {
    for api in APIS {
        let mut site = Site::watching(api);
        for key in ["/s/w/a", "/s/w/again", "/s/w/same", "/s/unwatched/b"] {
            site.put(key, "old", None);
        }
        site.put("/s/w/fact", "1", TTL);
        let mut expected = vec![
            ("/s/w/again".to_owned(), OmissionCause::WrittenAgain),
            ("/s/w/fact".to_owned(), OmissionCause::Expiring),
        ];
        if api == Api::V2 {
            site.run(&Command::Set {
                path: path("/s/empty"),
                content: Content::Directory,
                ttl: None,
            });
            expected.push(("/s/empty".to_owned(), OmissionCause::EmptyDirectory));
        }

        let mut keys = site.read();
        site.remove_all("/s");
        let removal = site.store.last_change_id();
        site.put("/s/w/again", "new", None);
        site.put("/s/w/same", "old", None);
        site.store = site.load_snapshot();

        site.undo(removal).expect("undone");
        keys.insert("/s/w/again".to_owned(), "new".to_owned());
        assert_eq!(site.read(), keys);
        assert_eq!(site.list_omissions(), expected);

        let again = site.undo(removal);
        assert!(matches!(again, Err(ChangeRefusal::ChangedSince { .. })));
    }
}

#[test]
fn a_ttl_over_a_permanent_key_is_undone_before_and_after_its_expiry() {
    for api in APIS {
        for has_expired in [false, true] {
            let mut site = Site::watching(api);
            site.put("/s/w/a", "good", None);
            site.put("/s/w/a", "bad", TTL);

            if has_expired {
                site.now = site.now.plus(Duration::from_secs(61));
                site.send_without_author(codec::encode_command(&Command::Expire));
                site.send(&mvcc::encode(&Principal::Root, &Operation::Revoke(LEASE)));
                assert!(site.store.find_stored(api, b"/s/w/a").is_none());
            }
            site.undo(2).expect("undone");
            assert_eq!(site.read()["/s/w/a"], "good");
        }
    }
}

#[test]
fn a_ttl_over_a_permanent_key_is_undone_after_further_expiring_values() {
    for api in APIS {
        for (ttl, expected) in [(TTL, "base"), (None, "later")] {
            let mut site = Site::watching(api);
            site.put("/s/w/a", "base", None);
            site.put("/s/w/a", "trial", TTL);
            site.put("/s/w/a", "later", ttl);

            assert_eq!(site.undo(2).is_ok(), ttl.is_some());
            assert_eq!(site.read()["/s/w/a"], expected);
        }
    }
}

#[test]
fn an_undo_does_not_restore_the_keys_of_an_expiring_directory() {
    let mut site = Site::watching(Api::V2);
    site.put("/s/w/a", "1", None);
    site.run(&Command::Set {
        path: path("/s/w/host"),
        content: Content::Directory,
        ttl: TTL,
    });
    site.put("/s/w/host/deep/port", "80", None);
    site.remove_all("/s");

    let scope = KeyScope::below(Api::V2, ["/s/w"]);
    assert!(!(site.store).has_unrecorded_permanent_change(&scope, 0, u64::MAX));

    site.undo(site.store.last_change_id()).expect("undone");
    assert_eq!(Vec::from_iter(site.read().into_keys()), ["/s/w/a"]);
    let fact = ("/s/w/host/deep/port".to_owned(), OmissionCause::Expiring);
    assert_eq!(site.list_omissions(), [fact]);
}

#[test]
fn the_apply_of_one_key_does_not_end_its_opt_out() {
    for api in APIS {
        let mut site = Site::watching(api);
        site.order(HistoryOperation::Untrack(site.prefix("/s/w/private")))
            .expect("untracked");

        let id = site.change("/s/w/private", "1");
        site.put("/s/w/private", "hunter2", None);
        assert_eq!(site.store.last_change_id(), id);
    }
}

#[test]
fn untracking_opts_out_and_erases_the_values_until_the_key_is_tracked() {
    for api in APIS {
        let mut site = Site::watching(api);
        site.put("/s/w/a", "1", None);
        site.put("/s/w/private", "hunter2", None);
        site.remove_all("/s/w");
        let removal = site.store.last_change_id();

        let private = site.prefix("/s/w/private");
        site.order(HistoryOperation::Untrack(private.clone()))
            .expect("untracked");
        site.store = site.load_snapshot();

        let refusal = site.order(HistoryOperation::Undo(UndoRequest {
            id: removal,
            force: false,
            message: String::new(),
        }));
        let message = refusal.expect_err("a value is missing").to_string();
        assert!(message.contains("/s/w/private"), "{message}");

        let lost = [("/s/w/private".to_owned(), OmissionCause::ValueNotKept)];
        site.undo(removal).expect("forced");
        assert_eq!(Vec::from_iter(site.read().into_keys()), ["/s/w/a"]);
        assert_eq!(site.list_omissions(), lost);

        site.put("/s/w/private", "hunter2", None);
        site.remove_all("/s/w");
        assert_eq!(site.list_omissions(), lost);
        let records = site.store.audit.to_image().concat();
        assert!(!String::from_utf8_lossy(&records).contains("hunter2"));

        site.put("/s/w/private", "1", None);
        site.order(HistoryOperation::Track(private))
            .expect("tracked");
        site.put("/s/w/private", "2", None);
        assert_eq!(site.list()[0].keys[0].after, Some("2".into()));
    }
}

#[test]
fn a_note_overrides_an_opt_out_only_if_it_means_no_other_key() {
    for (removed, is_kept) in [("/s/w", false), ("/s/w/private", true)] {
        let mut site = Site::watching(Api::V2);
        site.order(HistoryOperation::Untrack(site.prefix("/s/w/private")))
            .expect("untracked");
        site.put("/s/w/a", "1", None);
        site.put("/s/w/private", "hunter2", None);

        let removal = codec::encode_command(&Command::Delete {
            path: path(removed),
            directory: false,
            recursive: true,
        });
        site.send_without_author([super::notes::NOTED, &removal].concat().into());

        let records = site.store.audit.to_image().concat();
        let has_value = String::from_utf8_lossy(&records).contains("hunter2");
        assert_eq!(has_value, is_kept, "{removed}");
    }
}

#[test]
fn a_note_on_the_ttl_of_a_directory_overrides_no_opt_out() {
    let mut site = Site::watching(Api::V2);
    site.order(HistoryOperation::Untrack(site.prefix("/s/w/private")))
        .expect("untracked");
    site.put("/s/w/a", "public", None);
    site.put("/s/w/private", "hunter2", None);

    let earlier = site.store.last_change_id();
    let update = codec::encode_command(&Command::Update {
        path: path("/s/w"),
        value: None,
        directory: true,
        ttl: TTL,
    });
    site.send_without_author([super::notes::NOTED, &update].concat().into());

    assert!(site.store.last_change_id() > earlier);
    let records = site.store.audit.to_image().concat();
    assert!(!String::from_utf8_lossy(&records).contains("hunter2"));
}

#[test]
fn only_a_writer_sees_the_values_that_nobody_has_asked_to_record() {
    let mut site = Site::watching(Api::V2);
    site.put("/s/w/a", "1", None);
    site.order(HistoryOperation::Track(site.prefix("/s")))
        .expect("tracked");
    site.put("/s/w/b", "2", None);

    let all = || ["/s/*".to_owned()].into();
    let mut changes = Vec::new();
    for (name, write) in [("reader", [].into()), ("writer", all())] {
        changes.push(Change::CreateRole {
            name: name.to_owned(),
            permissions: Permissions { read: all(), write },
        });
    }
    for change in changes {
        site.run(&Command::ChangeAccess(change));
    }
    let rules = std::sync::Arc::make_mut(&mut site.store.access);
    rules.enabled = true;

    for (role, expected) in [
        ("reader", [Some("2"), None]),
        ("writer", [Some("2"), Some("1")]),
    ] {
        let rules = std::sync::Arc::make_mut(&mut site.store.access);
        let permissions = rules.roles[role].clone();
        rules.roles.insert("guest".to_owned(), permissions);

        let query = HistoryQuery {
            values: true,
            secrets: true,
            ..HistoryQuery::default()
        };
        let page = site
            .store
            .read_history(&Principal::Anonymous, &query, false);
        let values = page
            .changes
            .iter()
            .map(|change| change.keys[0].after.clone());
        assert_eq!(
            Vec::from_iter(values),
            expected.map(|value| value.map(Into::into))
        );
        assert!(page.changes.iter().all(|change| !change.is_partial));
    }
}

#[test]
fn a_watched_key_leaves_no_proof_of_its_author() {
    let mut site = Site::watching(Api::V3);
    std::sync::Arc::make_mut(&mut site.store.access).enabled = true;
    site.put("/s/w/hook", "command: id", None);

    assert_eq!(site.store.last_change_id(), 1);
    assert_eq!(site.store.audit.proofs[Api::V3 as usize].iter().count(), 0);
}

#[test]
fn a_busy_key_displaces_its_own_changes_and_not_the_last_one_of_another_key() {
    let mut site = Site::watching(Api::V2);
    site.put("/s/w/a", "1", None);
    site.put("/s/w/a", "2", None);
    for number in 0..RECORDS_MAX + 50 {
        site.put("/s/w/busy", &number.to_string(), None);
    }
    site.store = site.load_snapshot();

    let ids = Vec::from_iter(site.store.list_changes(0).map(|change| change.id));
    assert_eq!((ids.len(), &ids[9_999..]), (10_001, &[53, 2][..]));
    site.undo(2).expect("undone");
    assert_eq!(site.read()["/s/w/a"], "1");
}

#[test]
fn the_last_changes_of_ever_new_keys_are_bounded() {
    let mut site = Site::watching(Api::V3);
    for number in 0..RECORDS_MAX + 5200 {
        site.put(&format!("/s/w/{number}"), "1", None);
    }

    // The trim has come with the 5,121st change beyond the window.
    let count = RECORDS_MAX + TRIMMED_MAX + 79;
    assert_eq!(site.store.list_changes(0).count(), count);
    assert_eq!(site.load_snapshot().audit.changes_by_keys.len(), count);
}

#[test]
fn a_change_of_an_expiring_key_is_no_unrecorded_permanent_change() {
    for api in APIS {
        let mut site = Site::watching(api);
        let scope = KeyScope::below(api, ["/s"]);
        site.put("/s/w/a", "1", None);
        site.put("/s/w/old", "1", TTL);
        let start = site.store.position_in(api);
        let has_unknown = |site: &Site| {
            site.store.has_untracked_change(&scope, start)
                || (site.store).has_unrecorded_permanent_change(&scope, start, u64::MAX)
        };

        site.put("/s/heartbeat", "1", TTL);
        site.put("/s/w/a", "2", TTL);
        assert!(!has_unknown(&site), "{api:?}");
        site.remove_all("/s/w");
        assert!(!has_unknown(&site), "{api:?}");

        site.put("/s/unwatched", "1", None);
        assert!((site.store).has_unrecorded_permanent_change(&scope, start, u64::MAX));
    }
}

#[test]
fn a_key_in_an_expiring_directory_is_a_fact() {
    let mut site = Site::watching(Api::V2);
    let scope = KeyScope::below(Api::V2, ["/s/w"]);
    site.run(&Command::Set {
        path: path("/s/w/host"),
        content: Content::Directory,
        ttl: TTL,
    });

    site.put("/s/w/host/port", "80", None);
    assert_eq!(site.store.last_change_id(), 0);
    assert!(!(site.store).has_unrecorded_permanent_change(&scope, 0, u64::MAX));

    site.now = site.now.plus(Duration::from_secs(61));
    site.send_without_author(codec::encode_command(&Command::Expire));
    assert!(!(site.store.list_changes(0)).any(|change| change.is_watched_by(&scope)));
    assert!(!(site.store).has_unrecorded_permanent_change(&scope, 0, u64::MAX));
}

fn status(host: &str, result: EventEnd, failure: &str) -> EventStatus {
    EventStatus {
        host: host.to_owned(),
        hook: "run".to_owned(),
        result,
        failure: failure.to_owned(),
    }
}

#[test]
fn the_first_result_of_an_event_hook_stays_in_the_record() {
    let mut site = Site::at(ClusterVersion::V11, Api::V2);
    let index = site.apply(&[("/s/a", "1")]).expect("applied").index;
    let mut report = |statuses: &[EventStatus]| {
        let change = site.store.find_whole_change(Api::V2, index).expect("whole");
        let entry = change.encode_statuses(statuses.to_vec());
        entry.map(|entry| site.send(&entry)).is_some()
    };

    let failed = status("a", EventEnd::Failed, "exit 3");
    let succeeded = status("b", EventEnd::Succeeded, "");
    assert!(report(&[
        status("b", EventEnd::NoResult, ""),
        failed.clone()
    ]));
    assert!(report(&[
        status("a", EventEnd::Succeeded, ""),
        succeeded.clone()
    ]));
    assert!(!report(&[status("b", EventEnd::NoResult, "")]));

    site.store = site.load_snapshot();
    assert_eq!(site.list()[0].events, [failed, succeeded]);
}

/// The lines are an update of the watched keys and the results of an event hook, as log entries. The
/// removal of `/a` with those results and the watched keys follow, as records of the image.
#[test]
fn the_formats_of_cluster_version_11_keep_their_bytes() {
    let stored = include_str!("../../../../../tests/data/cluster-version-11/history.hex");
    let lines = Vec::from_iter(stored.lines());
    let decode = |line: &str| HEXLOWER.decode(line.as_bytes()).expect("hex");

    let mut site = Site::at(ClusterVersion::V11, Api::V2);
    site.put("/a/b", "1", None);
    site.put("/a/t", "2", TTL);
    site.send(&decode(lines[0]));
    site.remove_all("/a");
    site.send(&decode(lines[1]));

    let image = site.store.audit.to_image();
    let records = Vec::from_iter(image[1..].iter().map(|record| HEXLOWER.encode(record)));
    assert_eq!(records, lines[2..]);
}
