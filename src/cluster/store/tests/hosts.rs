//! Enrolled hosts, and the first rules of managed TLS.

use data_encoding::HEXLOWER;

use oxetcd_base::access::hosts::{
    Enrolment, HOSTS_MAX, HostChange, HostIdentity, HostRefusal, KeyId, Terms, TokenValidity,
};
use oxetcd_base::access::{Change, GUEST, Need, Permissions, Principal};
use oxetcd_base::cluster::ClusterVersion;
use oxetcd_base::cluster::join_token::{P256Key, ShortId};

use super::*;
use crate::mvcc::{Op, Operation, Put};

const TOKEN: ShortId = ShortId([7; 8]);

fn key(number: usize) -> KeyId {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&(number as u64).to_le_bytes());
    KeyId(bytes)
}

fn identity(number: usize, role: &str) -> HostIdentity {
    let (key, role) = (key(number), role.to_owned());
    HostIdentity { key, role }
}

fn enrol(name: &str, number: usize, role: &str, replaces: Option<usize>) -> HostChange {
    HostChange::Enrol {
        name: name.to_owned(),
        enrolment: Enrolment {
            identity: identity(number, role),
            token: Some(TOKEN),
            cas: [ShortId([9; 8])].into(),
        },
        replaces: replaces.map(key),
        terms: None,
    }
}

fn secure() -> HostChange {
    HostChange::Secure(
        ["a", "b"]
            .map(|role| (role.to_owned(), Permissions::all()))
            .into(),
    )
}

/// Applies changes through their log entries.
fn apply(store: &mut Store, changes: &[HostChange]) {
    for change in changes {
        let body = codec::encode_host_change(change);
        assert!(codec::is_forwardable(&body));
        let entry =
            codec::decode_entry(&codec::entry(ClusterTime::ZERO, None, &body)).expect("valid");
        store
            .apply_entry(&entry, 1, &mut Vec::new())
            .expect("allowed");
    }
}

fn secured(changes: &[HostChange]) -> Store {
    secured_at(ClusterVersion::LATEST, changes)
}

fn secured_at(version: ClusterVersion, changes: &[HostChange]) -> Store {
    let mut store = Store::new(HistoryLimits::default());
    store.upgrade(version);
    apply(&mut store, &[secure()]);
    apply(&mut store, changes);
    store
}

fn all_changes() -> [HostChange; 7] {
    [
        enrol("w1", 1, "a", None),
        enrol("w1", 2, "a", Some(1)),
        enrol("w2", 3, "b", None),
        HostChange::Confirm(key(2), [ShortId([8; 8]), ShortId([9; 8])].into()),
        HostChange::Revoke("w1".to_owned()),
        HostChange::Forget("w2".to_owned()),
        HostChange::RevokeToken(TOKEN),
    ]
}

#[test]
fn securing_needs_version_4_and_acts_once() {
    let mut old = Store::new(HistoryLimits::default());
    assert_eq!(old.change_hosts(&secure()), Err(HostRefusal::NotManaged));
    let mut run = Run::new();
    run.store = secured(&[]);
    let rules = run.store.access();
    assert!(rules.enabled && rules.roles[GUEST].is_empty());
    assert!(!rules.allows(&Principal::Anonymous, Need::Read, "/a"));
    run.done(Command::ChangeAccess(Change::RemoveRole("a".to_owned())));
    let hash = run.store.hash();
    apply(&mut run.store, &[secure()]);
    assert_eq!(run.store.hash(), hash);
    run.done(Command::ChangeAccess(Change::Disable));
    apply(&mut run.store, &[secure()]);
    assert!(run.store.access().enabled, "it acts again");
}

#[test]
fn a_reinstalled_host_displaces_only_the_expected_key_of_its_role() {
    let mut store = secured(&[enrol("w1", 1, "a", None)]);
    let taken = Err(HostRefusal::NameTaken("w1".to_owned()));
    for (role, replaces) in [("a", None), ("a", Some(3)), ("b", Some(1))] {
        assert_eq!(store.change_hosts(&enrol("w1", 2, role, replaces)), taken);
    }
    apply(&mut store, &[enrol("w1", 2, "a", Some(1))]);
    let displaced = Err(HostRefusal::Displaced("w1".to_owned()));
    for name in ["w1", "w2"] {
        assert_eq!(store.change_hosts(&enrol(name, 1, "a", Some(2))), displaced);
    }
    apply(
        &mut store,
        &[
            HostChange::Forget("w1".to_owned()),
            enrol("w1", 1, "a", None),
        ],
    );
}

#[test]
fn a_key_keeps_the_role_and_the_token_that_enrolled_it() {
    let mut store = secured(&[enrol("w1", 1, "a", None)]);
    let refusal = HostRefusal::OtherRole("a".to_owned());
    assert_eq!(store.change_hosts(&enrol("w1", 1, "b", None)), Err(refusal));
    let other = ShortId([6; 8]);
    for (number, replaces, expected) in [(1, None, TOKEN), (2, Some(1), other)] {
        let mut change = enrol("w1", number, "a", replaces);
        if let HostChange::Enrol { enrolment, .. } = &mut change {
            enrolment.token = Some(other);
        }
        apply(&mut store, &[change]);
        let (_, enrolment) = store.hosts().find(key(number)).expect("enrolled");
        assert_eq!(enrolment.token, Some(expected));
    }
}

#[test]
fn a_write_in_the_log_behind_a_revocation_is_refused() {
    let mut store = secured(&[enrol("w1", 1, "a", None)]);
    let put = Put {
        key: Bytes::from_static(b"/a"),
        ..Put::default()
    };
    let caller = Principal::Host(Arc::new(identity(1, "a")));
    let body = mvcc::encode(&caller, &Operation::Kv(Op::Put(put)));
    let v3 = codec::decode_entry(&codec::entry(ClusterTime::ZERO, None, &body)).expect("valid");
    let v2 = Stamped {
        stamp: ClusterTime::ZERO,
        id: None,
        command: Command::Checked {
            check: Check {
                rules: store.access_hash(),
                absent: Absent::Nothing,
            },
            command: Box::new(set("/a", "1")),
        },
    };
    for (change, is_allowed) in [
        (enrol("w2", 2, "a", None), true),
        (HostChange::Revoke("w1".to_owned()), false),
    ] {
        apply(&mut store, &[change]);
        let revision = store.keyspace().revision();
        store
            .apply_entry(&v3, 1, &mut Vec::new())
            .expect("no v2 error");
        assert_eq!(store.keyspace().revision() > revision, is_allowed);
        assert_eq!(store.apply(&v2, &mut Vec::new()).is_ok(), is_allowed);
    }
}

#[test]
fn the_number_of_hosts_is_limited() {
    let mut store = secured(&[]);
    let mut add = |number| store.change_hosts(&enrol(&format!("w{number}"), number, "a", None));
    (0..HOSTS_MAX).try_for_each(&mut add).expect("allowed");
    assert_eq!(
        (add(HOSTS_MAX), add(0)),
        (Err(HostRefusal::TooMany), Ok(()))
    );
}

#[test]
fn a_revoked_key_outlasts_its_host_from_version_5() {
    let mut old = secured_at(ClusterVersion::V4, &all_changes()[..5]);
    let mut raised = old.clone().at_latest_version();
    let forget = [HostChange::Forget("w1".to_owned())];
    apply(&mut raised, &forget);
    for (name, number) in [("w1", 1), ("w1", 2), ("w9", 2)] {
        assert_eq!(
            raised.change_hosts(&enrol(name, number, "a", None)),
            Err(HostRefusal::RevokedKey)
        );
    }
    assert!(raised.hosts().used_tokens.contains_key(&TOKEN));
    apply(&mut raised, &[enrol("w1", 4, "a", None)]);
    apply(&mut old, &forget);
    apply(&mut old, &[enrol("w1", 2, "a", None)]);
    for change in changes_of_version_5() {
        assert_eq!(old.change_hosts(&change), Err(HostRefusal::OldVersion));
    }
}

fn changes_of_version_5() -> [HostChange; 5] {
    let [first, second, third] = [1, 2, 3].map(|byte| ShortId([byte; 8]));
    let public_key = P256Key([4; 65]);
    let enrol = |number, token: Option<ShortId>, cas: &[ShortId]| HostChange::Enrol {
        name: format!("h{number}"),
        enrolment: Enrolment {
            identity: identity(number, "a"),
            token,
            cas: cas.iter().copied().collect(),
        },
        replaces: None,
        terms: Some(Terms {
            time: 10,
            expiry: token.is_none().then_some(30),
            public_key: token.is_none().then_some(public_key),
            token: token.map(|_| TokenValidity {
                ca: first,
                expiry: Some(40),
            }),
        }),
    };
    [
        enrol(5, Some(ShortId([6; 8])), &[first]),
        enrol(6, None, &[first]),
        enrol(6, None, &[first, second, third]),
        HostChange::RecordCertificate(key(6), public_key, [second].into()),
        HostChange::RecordUse(vec![(key(5), 20), (key(9), 21)]),
    ]
}

#[test]
fn hosts_are_in_the_hash_and_keep_their_bytes() {
    let mut changes = all_changes().to_vec();
    let expected = include_str!("../../../../tests/data/cluster-version-4/hosts.hex");
    check_bytes(ClusterVersion::V4, &changes, expected);
    changes.extend(changes_of_version_5());
    changes.push(HostChange::Forget("w1".to_owned()));
    let expected = include_str!("../../../../tests/data/cluster-version-5/hosts.hex");
    check_bytes(ClusterVersion::V5, &changes, expected);
}

/// The hosts of `enrol` have the CA 9.
fn changes_of_version_8() -> [HostChange; 3] {
    let [first, second, third] = [9, 2, 3].map(|byte| ShortId([byte; 8]));
    [
        enrol("w1", 1, "a", None),
        HostChange::RecordCas(vec![first, second]),
        HostChange::ReplaceCas {
            current: third,
            dropped: [first, second].into(),
        },
    ]
}

#[test]
fn the_record_of_cas_needs_version_8_and_keeps_its_bytes() {
    let changes = changes_of_version_8();
    let mut old = secured_at(ClusterVersion::V7, &[]);
    for change in &changes[1..] {
        assert_eq!(old.change_hosts(change), Err(HostRefusal::OldVersion));
    }

    // The two commands, and the end of the hosts in the image.
    let stored = include_str!("../../../../tests/data/cluster-version-8/hosts.hex");
    let lines: Vec<&str> = stored.lines().collect();
    for (change, line) in changes[1..].iter().zip(&lines) {
        assert_eq!(HEXLOWER.encode(&codec::encode_host_change(change)), *line);
    }

    let store = secured_at(ClusterVersion::V8, &changes);
    let image = image::encode(&store).collect::<Vec<_>>().concat();
    assert!(HEXLOWER.encode(&image).contains(lines[2]));
    let decoded = image::decode(&image, HistoryLimits::default()).expect("valid");
    assert_eq!(decoded.hosts(), store.hosts());
}

#[test]
fn a_dropped_ca_admits_no_new_host_and_locks_out_no_enrolled_one() {
    let [dropped, current] = [9, 3].map(|byte| ShortId([byte; 8]));
    let mut store = secured(&changes_of_version_8());
    apply(&mut store, &[HostChange::Confirm(key(1), [dropped].into())]);
    let (_, enrolment) = store.hosts().find(key(1)).expect("it is enrolled");
    assert_eq!(enrolment.cas, [dropped, current].into());

    let back = HostChange::ReplaceCas {
        current: dropped,
        dropped: [current].into(),
    };
    for change in [enrol("w2", 2, "a", None), back] {
        assert_eq!(store.change_hosts(&change), Err(HostRefusal::DroppedSecret));
    }
}

fn check_bytes(version: ClusterVersion, changes: &[HostChange], expected: &str) {
    let mut store = secured_at(version, &[]);
    for change in changes.iter().cloned() {
        let hash = store.hash();
        apply(&mut store, &[change]);
        assert_ne!(store.hash(), hash);
    }
    // The commands, and the image after them.
    let commands = [secure()].into_iter().chain(changes.iter().cloned());
    let image = image::encode(&store).collect::<Vec<_>>().concat();
    let parts = commands
        .map(|change| codec::encode_host_change(&change).to_vec())
        .chain([image.clone()]);
    let text: String = parts.map(|bytes| HEXLOWER.encode(&bytes) + "\n").collect();
    let decoded = image::decode(&image, HistoryLimits::default()).expect("valid");
    assert_eq!(
        (decoded.hosts(), decoded.access_hash()),
        (store.hosts(), store.access_hash())
    );
    assert_eq!(text, expected);
}
