//! Tests of the audit log, through encoded entries.

mod changes;
mod entries;
mod notes;
mod proofs;
mod retention;
mod secrets;
mod single_key;
mod sites;
mod watched;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use data_encoding::HEXLOWER;
use proptest::prelude::*;

use oxetcd_base::access::ranges::KeyRange;
use oxetcd_base::access::{Author, Change, Principal};
use oxetcd_base::api::Api;
use oxetcd_base::cluster::{ClusterVersion, Member, MemberId, PublicKey};
use oxetcd_fleet::history::{
    AppliedChange, ApplyRequest, ChangeRefusal, HistoryEntry, HistoryQuery, TrackedPrefix,
    UndoRequest, WantedKeys,
};

use super::record::RECORD_BYTES_MAX;
use super::retention::RECORDS_MAX;
use super::{HistoryCommand, HistoryOperation};
use crate::mvcc::{self, Op, Operation};
use crate::{
    Absent, Alarm, AlarmChange, Check, ClusterTime, Command, Condition, Content, HistoryLimits,
    Path, Store, WallTime, codec, image,
};

const APIS: [Api; 2] = [Api::V2, Api::V3];
const TTL: Option<Duration> = Some(Duration::from_secs(60));
const LEASE: i64 = 7;

/// A store, and the keyspace that a test uses.
struct Site {
    store: Store,
    api: Api,
    now: ClusterTime,
    /// The bodies of its entries.
    sent: Vec<Bytes>,
}

fn path(key: &str) -> Path {
    Path::parse(key).expect("a key")
}

impl Site {
    fn at(version: ClusterVersion, api: Api) -> Self {
        let mut store = Store::new(HistoryLimits {
            events: 0,
            bytes: 0,
        });
        store.upgrade(version);
        let (now, sent) = (ClusterTime::ZERO, Vec::new());
        let mut site = Self {
            store,
            api,
            now,
            sent,
        };
        site.send(&mvcc::encode(
            &Principal::Root,
            &Operation::Grant { id: LEASE, ttl: 60 },
        ));
        site
    }

    /// Returns one that tracks `/s`.
    fn new(api: Api) -> Self {
        let mut site = Self::at(ClusterVersion::V5, api);
        site.apply(&[]).expect("applied");
        site
    }

    fn send_without_author(&mut self, body: Bytes) {
        let entry = codec::decode_entry(&codec::entry(self.now, None, &body)).expect("valid");
        // The tests look at the state.
        let _ = self.store.apply_entry(&entry, 1, &mut Vec::new());
        self.sent.push(body);
    }

    fn send(&mut self, body: &[u8]) {
        let author = Author {
            time: 86_400,
            by: "ci".to_owned(),
            claim: "ann".to_owned(),
            note: None,
        };
        self.send_without_author(codec::encode_authored(&author, body));
    }

    fn run(&mut self, command: &Command) {
        self.send(&codec::encode_command(command));
    }

    fn order(&mut self, order: HistoryOperation) -> Result<AppliedChange, ChangeRefusal> {
        let (token, caller) = ([self.sent.len() as u64, 1], Principal::Root);
        let command = HistoryCommand {
            token,
            caller,
            order,
        };
        let (checked, hash) = (self.store.check_order(&command), self.store.hash());
        self.send(&codec::encode_history_command(&command));
        assert_eq!(checked.is_err(), self.store.hash() == hash);
        checked.map(|()| self.store.find_order_result(token).expect("a result"))
    }

    fn apply(&mut self, keys: &[(&str, &str)]) -> Result<AppliedChange, ChangeRefusal> {
        let wanted = WantedKeys {
            api: self.api,
            prefixes: vec!["/s".to_owned()],
            keys: keys
                .iter()
                .map(|&(key, value)| (key.to_owned(), value.into()))
                .collect(),
            file: "site.yaml".to_owned(),
            hook_prefixes: Vec::new(),
        };
        let (expect, message) = (None, "why".to_owned());
        self.order(HistoryOperation::Apply(ApplyRequest {
            wanted,
            expect,
            message,
            ..ApplyRequest::default()
        }))
    }

    fn undo(&mut self, id: u64) -> Result<AppliedChange, ChangeRefusal> {
        let (force, message) = (true, String::new());
        self.order(HistoryOperation::Undo(UndoRequest { id, force, message }))
    }

    fn prefix(&self, prefix: &str) -> TrackedPrefix {
        TrackedPrefix {
            api: self.api,
            prefix: prefix.to_owned(),
        }
    }

    fn encode_write(&self, v2: &Command, v3: Op) -> Bytes {
        let check = Check {
            rules: self.store.access_hash(),
            absent: Absent::Nothing,
        };
        match self.api {
            Api::V2 => codec::encode_checked(check, None, v2),
            Api::V3 => mvcc::encode(&Principal::Root, &Operation::Kv(v3)),
        }
    }

    fn encode_put(&self, key: &str, value: &str, ttl: Option<Duration>) -> Bytes {
        let value = Bytes::from(value.to_owned());
        let set = Command::Set {
            path: path(key),
            content: Content::Value(value.clone()),
            ttl,
        };
        let (key, lease) = (key.to_owned().into(), ttl.map_or(0, |_| LEASE));
        self.encode_write(
            &set,
            Op::Put(mvcc::Put {
                key,
                value,
                lease,
                ..mvcc::Put::default()
            }),
        )
    }

    fn put(&mut self, key: &str, value: &str, ttl: Option<Duration>) {
        self.send(&self.encode_put(key, value, ttl));
    }

    fn remove_all(&mut self, key: &str) {
        let delete = Command::Delete {
            path: path(key),
            directory: true,
            recursive: true,
        };
        let (range, prev_kv) = (KeyRange::prefix(key.as_bytes()), false);
        self.send(&self.encode_write(&delete, Op::Delete(mvcc::Delete { range, prev_kv })));
    }

    /// Returns the permanent keys below `/s`.
    fn read(&self) -> BTreeMap<String, String> {
        let owned = self
            .store
            .list_owned(self.api, "/s", &mut 1000)
            .expect("few");
        (owned.iter())
            .map(|(key, stored)| (key.to_text().into(), stored.value.to_text().into()))
            .collect()
    }

    /// Returns all records, the newest first.
    fn list(&self) -> Vec<HistoryEntry> {
        let query = HistoryQuery {
            limit: Some(usize::MAX),
            values: true,
            ..HistoryQuery::default()
        };
        self.store
            .read_history(&Principal::Root, &query, false)
            .changes
    }

    fn to_image(&self) -> Vec<u8> {
        image::encode(&self.store).collect::<Vec<_>>().concat()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// The keys nest, so that values and directories take each other's places.
    #[test]
    fn the_records_replay_to_the_keys_and_an_undo_restores_them(
        api in prop::sample::select(&APIS[..]),
        steps in prop::collection::vec(
            (0..6, "/s2?(/[ab]){0,3}", prop::collection::btree_map("/s(/[ab]){1,3}", "[xy]?", 0..4), any::<bool>()),
            1..25,
        ),
    ) {
        let mut site = Site::new(api);
        for (verb, key, wanted, is_undone) in steps {
            let (before, last) = (site.read(), site.store.last_change_id());
            match verb {
                0 => site.put(&key, "x", None),
                1 => site.put(&key, "x", TTL),
                2 => site.remove_all(&key),
                _ => {
                    let keys: Vec<_> = wanted.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
                    if site.apply(&keys).is_ok() {
                        prop_assert_eq!(&site.read(), &wanted);
                        prop_assert_eq!(site.apply(&keys).map(|again| again.id), Ok(None));
                    }
                }
            }
            let is_changed = site.read() != before;
            prop_assert_eq!(site.store.last_change_id(), last + u64::from(is_changed));
            if is_changed && is_undone && !site.list()[0].keys.iter().any(|diff| diff.was_temporary) {
                prop_assert_eq!(site.undo(last + 1).map(|done| done.id), Ok(Some(last + 2)));
                prop_assert_eq!(site.read(), before);
            }
        }
        let mut replayed = BTreeMap::new();
        for diff in site.list().into_iter().rev().flat_map(|change| change.keys) {
            let key = diff.key.to_text().into_owned();
            let old = match diff.after.filter(|_| !diff.is_temporary) {
                Some(value) => replayed.insert(key, value.to_text().into_owned()),
                None => replayed.remove(&key),
            };
            prop_assert_eq!(old.map(Into::into), diff.before.filter(|_| !diff.was_temporary));
        }
        prop_assert_eq!(replayed, site.read());
    }
}

#[test]
fn a_write_from_before_the_tracking_waits_for_its_author() {
    for api in APIS {
        let mut site = Site::at(ClusterVersion::V5, api);
        let [inside, outside] = ["/s/a", "/s2/a"].map(|key| site.encode_put(key, "1", None));
        site.apply(&[]).expect("applied");
        site.send_without_author(inside.clone());
        site.send_without_author(outside);
        assert!(site.read().is_empty() && site.store.find_stored(api, b"/s2/a").is_some());
        site.send(&inside);
        assert_eq!((site.read().len(), &*site.list()[0].by), (1, "ci"));
    }
}

#[test]
fn a_new_ttl_and_the_expiry_of_a_directory_are_recorded() {
    let mut site = Site::new(Api::V2);
    let keys = [("/s/a", "1"), ("/s/d/b", "2")];
    site.apply(&keys).expect("applied");
    for key in ["/s/a", "/s/a", "/s/d", "/s/d"] {
        site.run(&Command::Refresh {
            path: path(key),
            condition: Condition::default(),
            ttl: TTL,
        });
    }
    assert!(
        matches!(site.apply(&keys), Err(ChangeRefusal::InvalidKey { key, .. }) if key == "/s/d")
    );
    site.now = site.now.plus(Duration::from_secs(61));
    site.send_without_author(codec::encode_command(&Command::Expire));
    let newest: Vec<_> = (site.list().iter().take(4))
        .map(|one| {
            format!(
                "{} {} {} of {}",
                one.by,
                one.action,
                one.keys[0].key.to_text(),
                one.key_count
            )
        })
        .collect();
    assert_eq!(
        newest,
        [
            "cluster expire /s/d/b of 1",
            "ci directory ttl /s/d/b of 1",
            "ci write /s/a of 1",
            "ci apply /s/a of 2"
        ]
    );
}

#[test]
fn a_repeated_order_changes_nothing() {
    let mut site = Site::new(Api::V3);
    site.apply(&[("/s/a", "1")]).expect("applied");
    let repeated = site.sent.last().expect("sent").clone();
    site.put("/s/a", "2", None);
    site.store = image::decode(&site.to_image(), HistoryLimits::default()).expect("valid");
    let hash = site.store.hash();
    site.send(&repeated);
    assert_eq!(site.store.hash(), hash);
}

#[test]
fn keys_are_bounded_and_push_out_no_administration() {
    let mut site = Site::new(Api::V2);
    for number in 0..RECORDS_MAX + 5 {
        site.put("/s/a", &number.to_string(), None);
    }
    assert_eq!(site.list().len(), RECORDS_MAX + 1);
    for (letter, mebibytes) in [("a", 6), ("b", 5), ("c", 5), ("d", 6), ("e", 8)] {
        site.put("/s/a", &letter.repeat(mebibytes << 20), None);
    }
    assert!(
        site.store
            .audit
            .to_image()
            .iter()
            .map(Bytes::len)
            .sum::<usize>()
            < 2 * RECORD_BYTES_MAX
    );
    assert!(site.store.count_audit_bytes() > RECORD_BYTES_MAX);
    let all = site.list();
    assert_eq!(all.last().expect("kept").action, "track");
    assert!(all[0].is_partial && all[0].key_count == 1 && !all[1].is_partial);
    assert!(matches!(
        site.undo(all[0].id),
        Err(ChangeRefusal::Invalid(_))
    ));
}

#[test]
fn untracking_drops_the_values_of_its_prefix_only() {
    let mut site = Site::new(Api::V2);
    site.order(HistoryOperation::Track(site.prefix("/s2")))
        .expect("tracked");
    for (key, value) in [
        ("/s/a", "leaked"),
        ("/s2/a", "kept"),
        ("/s/a", ""),
        ("/s2/a", ""),
    ] {
        site.put(key, value, None);
    }
    for prefix in ["/s/a", "/t"] {
        assert!(
            site.order(HistoryOperation::Untrack(site.prefix(prefix)))
                .is_err()
        );
    }
    site.order(HistoryOperation::Untrack(site.prefix("/s")))
        .expect("untracked");
    site.put("/s/a", "later", None);
    let image = String::from_utf8_lossy(&site.to_image()).into_owned();
    assert!(image.contains("kept") && !image.contains("leaked"));
    assert_eq!(site.list()[0].action, "untrack");
}

#[test]
fn a_full_quota_stops_the_whole_change_unless_it_frees_space() {
    for api in APIS {
        let mut site = Site::new(api);
        site.apply(&[("/s/a", "1"), ("/s/b", "1")])
            .expect("applied");
        let member = MemberId::new(1).expect("not zero");
        site.run(&Command::PutMember(Member {
            id: member,
            key: PublicKey::new([1; 32]),
            name: "n1".to_owned(),
            client_url: String::new(),
            peer_url: String::new(),
        }));
        site.run(&Command::SetAlarm(AlarmChange {
            member,
            alarm: Alarm::Quota,
            is_active: true,
        }));
        let grown = site.apply(&[("/s/a", "a longer value")]);
        assert!(matches!(grown, Err(ChangeRefusal::NoSpace(_))));
        assert_eq!(site.apply(&[("/s/a", "1")]).map(|done| done.removed), Ok(1));
    }
}

#[test]
fn a_restore_from_below_version_5_repeats_no_id() {
    let mut site = Site::at(ClusterVersion::V4, Api::V2);
    assert_eq!(site.apply(&[]), Err(ChangeRefusal::Unsupported));
    let now = WallTime::from_nanos(1_800_000_000_000_000_000);
    site.store.skip_to(now);
    assert_eq!(site.store.audit.hash(), None);
    site.store.upgrade(ClusterVersion::V5);
    assert!(site.apply(&[("/s/a", "1")]).expect("applied").id > Some(1_000_000_000_000));
}

#[test]
fn restores_with_an_old_clock_repeat_no_id() {
    const JUNE_2024: u64 = 1_717_200_000;

    for version in [ClusterVersion::V4, ClusterVersion::V6] {
        let ids = [60, JUNE_2024, JUNE_2024 + 60].map(|seconds| {
            let mut site = Site::at(version, Api::V2);
            let now = WallTime::from_nanos(seconds * 1_000_000_000);
            site.store.skip_to(now);
            site.store.record_restore("n1", now);
            site.store.upgrade(ClusterVersion::V7);
            site.apply(&[("/s/a", "1")])
                .expect("applied")
                .id
                .expect("an ID")
        });
        assert!(ids[0] > 1_000_000_000, "{ids:?}");
        assert!(
            ids.is_sorted_by(|earlier, later| earlier + 10_000 < *later),
            "{ids:?}"
        );
    }
}

#[test]
fn commands_and_the_image_keep_their_bytes() {
    let mut site = Site::new(Api::V2);
    for api in APIS {
        site.api = api;
        site.put("/s/a", "0", TTL);
        let applied = site
            .apply(&[("/s/a", "1"), ("/s/d/b", "")])
            .expect("applied");
        site.undo(applied.id.expect("a change")).expect("undone");
        site.order(HistoryOperation::Track(site.prefix("/t")))
            .expect("tracked");
        site.put("/t/a", "2", None);
    }
    site.order(HistoryOperation::Untrack(site.prefix("/t")))
        .expect("untracked");
    let (name, password, roles) = ("ann".to_owned(), "hash".to_owned(), [].into());
    site.run(&Command::ChangeAccess(Change::CreateUser {
        name,
        password,
        roles,
    }));
    assert!(site.sent.iter().all(|body| codec::is_forwardable(body)));

    let (image, hash, records) = (site.to_image(), site.store.hash(), site.list());
    let last = [image.clone().into(), hash.to_be_bytes().to_vec().into()];
    let text: String = (site.sent.iter().chain(&last))
        .map(|bytes| HEXLOWER.encode(bytes) + "\n")
        .collect();
    assert_eq!(
        text,
        include_str!("../../../../tests/data/cluster-version-5/history.hex")
    );
    site.store = image::decode(&image, HistoryLimits::default()).expect("valid");
    assert_eq!(
        (site.to_image(), site.store.hash(), site.list()),
        (image, hash, records)
    );
}
