//! Tests of the entries that hold only the edits of an apply, or a part of a command.

use oxetcd_fleet::history::ByteString;

use super::*;
use crate::audit::uploads::PART_BYTES_MAX;

/// Returns an apply of `keys` below `/s`, on the condition that the store stays as it is.
fn to_command(site: &Site, keys: Vec<(String, ByteString)>) -> HistoryCommand {
    let wanted = WantedKeys {
        api: site.api,
        prefixes: vec!["/s".to_owned()],
        keys,
        ..WantedKeys::default()
    };
    let planned = site.store.preview_change(&Principal::Root, &wanted);

    HistoryCommand {
        token: [site.sent.len() as u64, 2],
        caller: Principal::Root,
        order: HistoryOperation::Apply(ApplyRequest {
            wanted,
            expect: Some(planned.map(|planned| planned.state).unwrap_or_default()),
            ..ApplyRequest::default()
        }),
    }
}

/// Returns `count` keys whose values repeat `letter`.
fn fill(count: usize, bytes: usize, letter: u8) -> Vec<(String, ByteString)> {
    let to_key = |number| (format!("/s/{number:02}"), vec![letter; bytes].into());
    (0..count).map(to_key).collect()
}

impl Site {
    /// Commits an apply as a member does, and returns its result and the sizes of its entries.
    fn commit(&mut self, keys: Vec<(String, ByteString)>) -> (AppliedChange, Vec<usize>) {
        let command = to_command(self, keys);
        let entries = self.store.encode_order(&command);
        for entry in &entries {
            assert!(codec::is_forwardable(entry));
            self.send(entry);
        }

        let result = self.store.find_order_result(command.token);
        (
            result.expect("applied"),
            entries.iter().map(Bytes::len).collect(),
        )
    }

    fn restart(&mut self) {
        let hash = self.store.hash();
        self.store = image::decode(&self.to_image(), HistoryLimits::default()).expect("valid");
        assert_eq!(self.store.hash(), hash);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Some keys are hidden or temporary, and a write may come between the check and the entry.
    #[test]
    fn the_edits_have_the_effect_of_the_whole_apply(
        api in prop::sample::select(&APIS[..]),
        steps in prop::collection::vec(
            (
                prop::collection::btree_map("/s(/[ab_]){1,2}", "[xy]{0,4}", 0..4),
                prop::option::of(("/s(/[ab_]){1,2}", "[xy]{0,4}", prop::option::of(Just(Duration::from_secs(60))))),
            ),
            1..12,
        ),
    ) {
        let [mut whole, mut reduced] = [(); 2].map(|()| Site::at(ClusterVersion::V8, api));
        for (keys, write) in steps {
            let keys = keys.into_iter().map(|(key, value)| (key, value.into()));
            let command = to_command(&whole, keys.collect());
            let is_valid = reduced.store.check_order(&command).is_ok();
            let entries = reduced.store.encode_order(&command);

            if let Some((key, value, ttl)) = write {
                whole.put(&key, &value, ttl);
                reduced.put(&key, &value, ttl);
            }
            if is_valid {
                whole.send(&codec::encode_history_command(&command));
                reduced.send(&entries[0]);
            }
            prop_assert_eq!(whole.to_image(), reduced.to_image());
        }
    }
}

#[test]
fn the_log_grows_with_the_edit_and_not_with_the_keys() {
    for api in APIS {
        let mut site = Site::at(ClusterVersion::V8, api);
        let mut keys = fill(5, 200_000, b'a');
        site.commit(keys.clone());

        let (change, sizes) = site.commit(keys.clone());
        assert!(
            change.id.is_none() && sizes.iter().sum::<usize>() < 100,
            "{sizes:?}"
        );

        let edited = "a".repeat(70_000) + "edit" + &"a".repeat(129_000);
        keys[2].1 = edited.as_str().into();
        keys.pop();
        let (change, sizes) = site.commit(keys);
        assert!(sizes.iter().sum::<usize>() < 100, "{sizes:?}");
        assert_eq!((change.added, change.changed, change.removed), (0, 1, 1));
        assert!(site.read()["/s/02"] == edited);
    }
}

#[test]
fn a_large_apply_takes_effect_with_its_last_part() {
    let mut site = Site::at(ClusterVersion::V8, Api::V2);
    let command = to_command(&site, fill(3, PART_BYTES_MAX, b'a'));
    let entries = site.store.encode_order(&command);
    let (last, others) = entries.split_last().expect("entries");
    assert_eq!(others.len(), 3);

    // A part that comes too early or twice is ignored, and a snapshot keeps the others.
    for entry in others {
        site.send(last);
        site.send(entry);
        site.send(entry);
        site.restart();
        assert!(site.read().is_empty());
    }

    site.send(last);
    assert_eq!(site.read().len(), 3);
    assert_eq!(site.store.audit.uploads.hash(), None);
}

#[test]
fn a_write_between_the_parts_refuses_the_whole_apply() {
    let mut site = Site::at(ClusterVersion::V8, Api::V2);
    let command = to_command(&site, fill(2, PART_BYTES_MAX, b'a'));
    for entry in site.store.encode_order(&command) {
        site.send(&entry);
        site.put("/s/other", "1", None);
    }

    assert_eq!(Vec::from_iter(site.read().into_keys()), ["/s/other"]);
    assert_eq!(
        site.store.check_order(&command),
        Err(ChangeRefusal::Outdated)
    );
    assert_eq!(site.store.audit.uploads.hash(), None);
}

#[test]
fn abandoned_uploads_are_bounded_and_dropped() {
    let mut site = Site::at(ClusterVersion::V8, Api::V2);
    for letter in b'a'..b'h' {
        let command = to_command(&site, fill(1, PART_BYTES_MAX, letter));
        site.send(&site.store.encode_order(&command)[0]);
    }
    assert_eq!(site.to_image().len() / PART_BYTES_MAX, 4);

    site.now = site.now.plus(Duration::from_secs(600));
    site.put("/t", "1", None);
    assert!(site.to_image().len() < 1000);
}

#[test]
fn the_history_keeps_a_change_of_16_mib_beside_its_undo() {
    let mut site = Site::at(ClusterVersion::V8, Api::V2);
    // Each of the 32 keys has five bytes.
    let bytes = (512 << 10) - 5;
    let (_, sizes) = site.commit(fill(32, bytes, b'a'));
    assert!(sizes.iter().all(|size| *size < 300_000));

    let id = site.commit(fill(32, bytes, b'b')).0.id.expect("a change");
    let (force, message) = (false, String::new());
    site.order(HistoryOperation::Undo(UndoRequest { id, force, message }))
        .expect("undone");
    assert!(site.read().values().all(|value| value.starts_with('a')));
    assert!(site.store.audit.find(id).is_some());

    let command = to_command(&site, fill(32, bytes + 1, b'a'));
    assert!(matches!(
        site.store.check_order(&command),
        Err(ChangeRefusal::Invalid(_))
    ));
}

#[test]
fn version_7_keeps_its_limit() {
    let site = Site::at(ClusterVersion::V7, Api::V2);
    let command = to_command(&site, fill(3, 1 << 20, b'a'));
    assert!(site.store.check_order(&command).is_ok());

    let command = to_command(&site, fill(4, 1 << 20, b'a'));
    assert!(matches!(
        site.store.check_order(&command),
        Err(ChangeRefusal::Invalid(_))
    ));
}

/// The lines are an apply as edits, its two parts, and the record of a snapshot between those.
#[test]
fn edits_and_parts_keep_their_bytes_and_need_version_8() {
    let stored = include_str!("../../../../../tests/data/cluster-version-8/history.hex");
    let decode = |line: &str| HEXLOWER.decode(line.as_bytes()).expect("hex");
    let lines = Vec::from_iter(stored.lines().map(decode));
    let before = [
        ("/s/a", "one two three"),
        ("/s/b", "gone"),
        ("/s/c", "kept"),
    ];
    let after = [("/s/a", "one 2 three"), ("/s/c", "kept"), ("/s/d", "new")];

    let run = |version, entries: &[Vec<u8>]| {
        let mut site = Site::at(version, Api::V2);
        site.apply(&before).expect("applied");
        for entry in entries {
            site.send(entry);
        }
        site
    };
    let to_map = |keys: [(&str, &str); 3]| {
        BTreeMap::from(keys.map(|(key, value)| (key.to_owned(), value.to_owned())))
    };

    let site = run(ClusterVersion::V8, &[]);
    let keys = after.map(|(key, value)| (key.to_owned(), value.into()));
    let entries = site.store.encode_order(&to_command(&site, keys.into()));
    assert_eq!(HEXLOWER.encode(&entries[0]), HEXLOWER.encode(&lines[0]));

    for entries in [&lines[..1], &lines[1..3]] {
        assert_eq!(run(ClusterVersion::V8, entries).read(), to_map(after));
        assert_eq!(run(ClusterVersion::V7, entries).read(), to_map(before));
    }
    let image = run(ClusterVersion::V8, &lines[1..2]).store.audit.to_image();
    assert_eq!(image.last().expect("an upload").to_vec(), lines[3]);
}
