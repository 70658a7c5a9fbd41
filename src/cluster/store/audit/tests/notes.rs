//! An ordinary write with a note.

use oxetcd_base::access::WriteNote;
use oxetcd_base::cluster::ClusterVersion;

use super::*;

/// The author `ci` at second 1 without a claim, and the note `why` of an awaited write that is not undone.
pub(super) const NOTED: &[u8] = b"\x2d\x01\x02ci\x00\x2f\x03why\x01\x00";

fn to_author() -> Author {
    let note = WriteNote {
        message: "why".to_owned(),
        is_awaited: true,
        undo_as: None,
    };
    Author {
        time: 1,
        by: "ci".to_owned(),
        claim: String::new(),
        note: Some(Box::new(note)),
    }
}

#[test]
fn a_note_keeps_its_bytes() {
    let encoded = [NOTED, b"\x0a"].concat();
    assert_eq!(codec::encode_authored(&to_author(), b"\x0a"), encoded);
    assert_eq!(
        codec::split_authored(&encoded),
        Some((to_author(), &b"\x0a"[..]))
    );
}

#[test]
fn a_note_records_an_unwatched_key_from_cluster_version_11_on() {
    for (version, expected) in [
        (ClusterVersion::V10, None),
        (ClusterVersion::V11, Some("why")),
    ] {
        let mut site = Site::at(version, Api::V2);
        site.put("/a", "1", None);
        let removal = codec::encode_command(&Command::Delete {
            path: Path::parse("/a").expect("a path"),
            directory: false,
            recursive: false,
        });
        site.send_without_author([NOTED, &removal].concat().into());

        let record = site.store.list_key_records(0).next();
        assert_eq!(
            record.as_ref().map(|record| record.message.as_str()),
            expected
        );
        assert!(record.is_none_or(|record| record.is_whole() && record.keys.len() == 1));
    }
}

impl Site {
    /// Removes `key` and the keys below it with a note. Returns the number of v2 events.
    fn remove_with_note(&mut self, key: &str, undo_as: Option<Principal>) -> usize {
        let mut author = to_author();
        author.note.as_mut().expect("a note").undo_as = undo_as;

        let delete = Command::Delete {
            path: path(key),
            directory: true,
            recursive: true,
        };
        let (range, prev_kv) = (KeyRange::prefix(key.as_bytes()), false);
        let body = self.encode_write(&delete, Op::Delete(mvcc::Delete { range, prev_kv }));
        let encoded = codec::entry(self.now, None, &codec::encode_authored(&author, &body));

        let mut events = Vec::new();
        let entry = codec::decode_entry(&encoded).expect("valid");
        let result = self.store.apply_entry(&entry, 1, &mut events);
        assert!(result.is_ok() || events.is_empty());
        events.len()
    }
}

#[test]
fn an_untrack_erases_the_values_that_a_note_has_recorded() {
    for api in APIS {
        let mut site = Site::at(ClusterVersion::V11, api);
        site.put("/private/token", "hunter2", None);
        site.remove_with_note("/private/token", None);
        let has_value = |site: &Site| {
            String::from_utf8_lossy(&site.store.audit.to_image().concat()).contains("hunter2")
        };
        assert!(has_value(&site));

        let untrack = HistoryOperation::Untrack(site.prefix("/private"));
        site.order(untrack.clone()).expect("untracked");
        assert!(!has_value(&site));
        assert!(site.order(untrack).is_err());
    }
}

#[test]
fn a_guarded_write_is_refused_unless_its_undo_can_restore_all_keys() {
    for api in APIS {
        for is_too_large in [false, true] {
            let mut site = Site::watching(api);
            site.put("/s/w/a", "1", None);
            if is_too_large {
                site.put("/s/other", &"x".repeat(13 << 20), None);
            } else {
                site.order(HistoryOperation::Untrack(site.prefix("/s/w/private")))
                    .expect("untracked");
                site.put("/s/w/private", "hunter2", None);
            }

            let state = |site: &Site| (site.store.position_in(api), site.store.last_change_id());
            let before = state(&site);
            assert_eq!(site.remove_with_note("/s", Some(Principal::Root)), 0);
            assert_eq!((state(&site), site.read().len()), (before, 2));

            site.remove_with_note("/s/w/a", Some(Principal::Root));
            let id = site.store.last_change_id();
            assert!(site.store.undo_automatically(id, None, &mut Vec::new()));
            assert_eq!(site.read().len(), 2);

            site.remove_with_note("/s", None);
            assert!(site.read().is_empty());
        }
    }
}
