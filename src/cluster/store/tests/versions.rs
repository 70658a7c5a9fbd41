//! The rules that depend on the cluster version.

use oxetcd_base::cluster::PublicKey;

use super::*;
use crate::transaction::Operation;

fn id() -> MemberId {
    MemberId::new(1).expect("not zero")
}

/// Returns a store of version 1 with one member.
fn one_member() -> Run {
    let mut run = Run::with(HistoryLimits {
        events: 1,
        bytes: 1 << 20,
    });
    run.done(Command::PutMember(Member {
        id: id(),
        key: PublicKey::new([1; 32]),
        name: "one".to_owned(),
        client_url: String::new(),
        peer_url: String::new(),
    }));
    run
}

fn raise_entry(version: u32, members: Vec<MemberId>) -> Result<LogEntry, Malformed> {
    let body = codec::encode_raise(&VersionRaise {
        version: ClusterVersion(version),
        members,
    });
    codec::decode_entry(&codec::entry(ClusterTime::ZERO, None, &body))
}

fn raise(run: &mut Run, version: u32) {
    let entry = raise_entry(version, vec![id()]).expect("supported");
    run.store
        .apply_entry(&entry, 1, &mut run.events)
        .expect("all members were asked");
}

fn alarm(run: &mut Run, alarm: Alarm) {
    run.done(Command::SetAlarm(AlarmChange {
        member: id(),
        alarm,
        is_active: true,
    }));
}

fn once(key: impl ToString, command: Command) -> Command {
    Command::Once {
        key: key.to_string().into(),
        command: Box::new(command),
    }
}

fn job() -> Command {
    once(
        "a",
        Command::CreateInOrder {
            directory: path("/jobs"),
            content: value("1"),
            ttl: None,
        },
    )
}

fn restart_from_image(run: &mut Run) {
    let image = image::encode(&run.store).collect::<Vec<_>>().concat();
    let store = image::decode(&image, run.store.history.limits()).expect("valid");
    assert_eq!(
        (store.hash(), store.version()),
        (run.store.hash(), run.store.version())
    );
    run.store = store;
}

#[test]
fn a_raise_needs_every_member_and_is_never_undone() {
    let mut run = one_member();
    let hash = run.store.hash();
    let unasked = raise_entry(2, Vec::new()).expect("supported");
    assert!(run.store.apply_entry(&unasked, 1, &mut run.events).is_err());
    assert_eq!(run.store.hash(), hash);
    raise(&mut run, 2);
    raise(&mut run, 1);
    assert_eq!(run.store.version(), ClusterVersion::V2);
    assert_ne!(run.store.hash(), hash);
    assert!(raise_entry(ClusterVersion::LATEST.0 + 1, vec![id()]).is_err());
}

#[test]
fn from_version_2_the_quota_refuses_only_growth() {
    let mut run = one_member();
    run.done(set("/a", "123"));
    alarm(&mut run, Alarm::Quota);
    assert_eq!(run.refused(set("/a", "123")).0, Code::Alarm);
    raise(&mut run, 2);
    run.done(set_for("/a", "456", 30));
    run.done(once("k", set("/a", "4")));
    assert_eq!(run.refused(create("/a", "longer")).0, Code::NodeExists);
    let rename = |to| {
        Command::Transaction(Transaction {
            then: vec![
                Operation::Set {
                    path: path(to),
                    content: value("4"),
                    ttl: None,
                },
                Operation::Delete {
                    path: path("/a"),
                    directory: false,
                    recursive: false,
                },
            ],
            ..Transaction::default()
        })
    };
    let before = (run.store.hash(), run.events.len());
    for growth in [set("/a", "45"), set("/b", ""), job(), rename("/bb")] {
        assert_eq!(run.refused(growth).0, Code::Alarm);
    }
    assert_eq!((run.store.hash(), run.events.len()), before);
    run.answer(rename("/b")).expect("no growth");
    alarm(&mut run, Alarm::Corrupt);
    assert!(run.refused(set("/b", "4")).1.starts_with("CORRUPT"));
}

#[test]
fn large_responses_evict_neither_a_key_nor_an_ordinary_response() {
    let big = set("/big", &"x".repeat(9_000_000));
    for version in [1, 2] {
        let mut run = one_member();
        let first = run.done(job());
        raise(&mut run, version);
        for key in 0..5 {
            run.done(once(key, big.clone()));
        }
        assert_eq!(run.done(job()) == first, version == 2);
        let repeated = run.apply(once(0, big.clone()));
        let is_refused = repeated.is_err_and(|error| error.cause.contains("no longer kept"));
        assert_eq!(is_refused, version == 2);
        let is_evicted = |command| run.store.has_evicted_response(&command);
        assert_eq!(is_evicted(once(0, big.clone())), version == 2);
        // Another request with that key, a response that is kept, and a new key.
        for command in [once(0, set("/other", "")), job(), once("new", big.clone())] {
            assert!(!is_evicted(command));
        }
    }
}

#[test]
fn a_key_is_kept_for_ten_minutes_however_many_follow() {
    let mut run = one_member();
    raise(&mut run, 2);
    let traffic = |run: &mut Run, keys: std::ops::Range<u32>, bytes| {
        let command = set("/k", &"x".repeat(bytes));
        for key in keys {
            run.done(once(key, command.clone()));
        }
    };
    traffic(&mut run, 0..1_500, 1);
    let first = run.done(job());
    traffic(&mut run, 1_500..11_600, 1);
    assert_eq!(run.done(job()), first);
    traffic(&mut run, 11_600..16_000, 1_500);
    restart_from_image(&mut run);
    run.wait(Duration::from_secs(600));
    assert!(
        run.refused(job())
            .1
            .contains(&format!("carried out at index {},", first.index()))
    );
    assert!(
        run.refused(once("a", set("/other", "")))
            .1
            .contains("another request")
    );
    // The key is free again before its receipt is freed, and freeing that keeps the new one.
    run.wait(Duration::from_secs(1));
    let second = run.done(job());
    traffic(&mut run, 0..20, 1);
    let receipts = run.store.idempotency.receipts.as_ref().expect("version 2");
    assert_eq!(receipts.all().len(), 21);
    assert_eq!(
        receipts
            .find(b"a", run.clock)
            .and_then(|receipt| receipt.index),
        Some(second.index())
    );
    restart_from_image(&mut run);
}

#[test]
fn from_version_2_queues_continue_after_imported_names_and_users_may_have_a_colon() {
    for (version, name) in [(1, "00000000000000000003"), (2, "00000000000000010127")] {
        let mut run = one_member();
        raise(&mut run, version);
        run.done(set("/jobs/00000000000000010126", ""));
        assert_eq!(run.done(job()).node.path.name(), name);
        let user = oxetcd_base::access::Change::CreateUser {
            name: "system:node".to_owned(),
            password: "hash".to_owned(),
            roles: Default::default(),
        };
        assert_eq!(run.apply(Command::ChangeAccess(user)).is_ok(), version == 2);
        restart_from_image(&mut run);
    }
}
