//! Random commands on few keys, so that they interact.

use proptest::prelude::*;

use oxetcd_base::access::{Change, Permissions};
use oxetcd_base::cluster::{Member, MemberId, PublicKey};

use super::transaction::{Comparison, Operation, Test};
use super::*;

/// A key of at most three parts; rarely the root, or a key of the cluster itself.
pub(super) fn key() -> impl Strategy<Value = Path> {
    let part = prop::sample::select(vec!["a", "b", "_h", "a-"]);
    let clients = prop::collection::vec(part, 0..=3).prop_map(|parts| path(&parts.join("/")));
    let clusters = prop::sample::select(vec!["/_etcd", "/_etcd/machines/a", "/_etcd/registry/x"]);
    prop_oneof![12 => clients, 1 => clusters.prop_map(path)]
}

fn text() -> impl Strategy<Value = Bytes> {
    prop::sample::select(vec!["", "1", "2", "three"])
        .prop_map(|text| Bytes::from_static(text.as_bytes()))
}

fn content() -> impl Strategy<Value = Content> {
    prop_oneof![4 => text().prop_map(Content::Value), 1 => Just(Content::Directory)]
}

fn ttl() -> impl Strategy<Value = Option<Duration>> {
    prop_oneof![
        2 => Just(None),
        1 => (0u64..6, prop::sample::select(vec![0, 1, 500_000_000]))
            .prop_map(|(seconds, nanos)| Some(Duration::new(seconds, nanos))),
    ]
}

fn wanted() -> impl Strategy<Value = Condition> {
    let index = prop::option::of(0u64..30);
    (prop::option::of(text()), index).prop_map(|(value, index)| Condition { value, index })
}

/// A command of a client.
pub(super) fn clients_command() -> impl Strategy<Value = Command> {
    let new = || (key(), content(), ttl());
    prop_oneof![
        6 => new().prop_map(|(path, content, ttl)| Command::Set { path, content, ttl }),
        2 => new().prop_map(|(path, content, ttl)| Command::Create { path, content, ttl }),
        1 => new().prop_map(|(directory, content, ttl)| Command::CreateInOrder { directory, content, ttl }),
        2 => (key(), prop::option::of(text()), any::<bool>(), ttl()).prop_map(
            |(path, value, directory, ttl)| Command::Update { path, value, directory, ttl }),
        1 => (key(), wanted(), ttl()).prop_map(
            |(path, condition, ttl)| Command::Refresh { path, condition, ttl }),
        2 => (key(), wanted(), text(), ttl()).prop_map(
            |(path, condition, value, ttl)| Command::CompareAndSwap { path, condition, value, ttl }),
        3 => (key(), any::<bool>(), any::<bool>()).prop_map(
            |(path, directory, recursive)| Command::Delete { path, directory, recursive }),
        1 => (key(), wanted()).prop_map(
            |(path, condition)| Command::CompareAndDelete { path, condition }),
    ]
}

/// A transaction, most of whose operations succeed.
pub(super) fn transaction() -> impl Strategy<Value = Command> {
    let test = prop_oneof![
        text().prop_map(Test::Value),
        (0u64..30).prop_map(Test::Index),
        any::<bool>().prop_map(Test::Exists),
    ];
    let comparison = (key(), test).prop_map(|(path, test)| Comparison { path, test });
    let new = || (key(), content(), ttl());
    let operation = prop_oneof![
        1 => key().prop_map(Operation::Get),
        4 => new().prop_map(|(path, content, ttl)| Operation::Set { path, content, ttl }),
        1 => new().prop_map(|(path, content, ttl)| Operation::Create { path, content, ttl }),
        1 => (key(), any::<bool>(), any::<bool>()).prop_map(
            |(path, directory, recursive)| Operation::Delete { path, directory, recursive }),
    ];
    let operations = || prop::collection::vec(operation.clone(), 0..4);
    (
        prop::collection::vec(comparison, 0..2),
        operations(),
        operations(),
    )
        .prop_map(|(compare, then, otherwise)| {
            Command::Transaction(Transaction {
                compare,
                then,
                otherwise,
            })
        })
}

/// A request with one of few idempotency keys, so that some are used again.
pub(super) fn repeatable() -> impl Strategy<Value = Command> {
    let key = prop::sample::select(vec!["k", "l", "m"]);
    let command = prop_oneof![
        1 => Just(post("/q")),
        1 => Just(delete("/a")),
        1 => clients_command().boxed(),
        1 => transaction().boxed(),
    ];
    (key, command).prop_map(|(key, command)| Command::Once {
        key: Bytes::from_static(key.as_bytes()),
        command: Box::new(command),
    })
}

fn member() -> impl Strategy<Value = Member> {
    (1u64..4, "[a-c]", "[a-z:/%&=]{0,9}").prop_map(|(id, name, url)| Member {
        id: MemberId::new(id).expect("not zero"),
        key: PublicKey::new([7; 32]),
        name,
        client_url: url.clone(),
        peer_url: url,
    })
}

/// A change of users and roles; few names, so that they interact.
fn access() -> impl Strategy<Value = Change> {
    let name = || prop::sample::select(vec!["root", "guest", "a", "b"]).prop_map(String::from);
    let names = move || prop::collection::btree_set(name(), 0..3);
    let permissions =
        move || (names(), names()).prop_map(|(read, write)| Permissions { read, write });
    prop_oneof![
        1 => Just(Change::Enable),
        1 => Just(Change::Disable),
        3 => (name(), name(), names()).prop_map(
            |(name, password, roles)| Change::CreateUser { name, password, roles }),
        2 => (name(), prop::option::of(name()), names(), names()).prop_map(
            |(name, password, grant, revoke)| Change::UpdateUser { name, password, grant, revoke }),
        1 => name().prop_map(Change::RemoveUser),
        2 => (name(), permissions()).prop_map(|(name, permissions)| Change::CreateRole { name, permissions }),
        2 => (name(), permissions(), permissions()).prop_map(
            |(name, grant, revoke)| Change::UpdateRole { name, grant, revoke }),
        1 => name().prop_map(Change::RemoveRole),
    ]
}

fn alarm() -> impl Strategy<Value = AlarmChange> {
    let alarm = prop::sample::select(Alarm::ALL.to_vec());
    (1u64..4, alarm, any::<bool>()).prop_map(|(id, alarm, is_active)| AlarmChange {
        member: MemberId::new(id).expect("not zero"),
        alarm,
        is_active,
    })
}

/// Any command.
pub(super) fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        // In boxes, since a test has little stack.
        12 => clients_command().boxed(),
        2 => transaction().boxed(),
        2 => repeatable().boxed(),
        2 => Just(Command::Expire),
        1 => Just(Command::Tick),
        1 => any::<u64>().prop_map(|zero| Command::SetWallClock { zero: WallTime::from_nanos(zero) }),
        1 => member().prop_map(Command::PutMember),
        1 => member().prop_map(|member| Command::RemoveMember { id: member.id, name: member.name }),
        1 => (1u64..4, member()).prop_map(|(old, member)| Command::ReplaceMember {
            old: MemberId::new(old).expect("not zero"),
            member,
        }),
        1 => text().prop_map(Command::PutSettings),
        2 => access().prop_map(Command::ChangeAccess),
        1 => alarm().prop_map(Command::SetAlarm),
    ]
}

/// An entry of the log; stamps may decrease, ids may repeat.
pub(super) fn entry() -> impl Strategy<Value = Stamped> {
    let id = (1u64..4, 1u64..200).prop_map(|(member, sequence)| CommandId {
        member: MemberId::new(member).expect("not zero"),
        sequence,
    });
    let stamp =
        (0u64..20).prop_map(|half_seconds| ClusterTime::from_nanos(half_seconds * 500_000_000));
    (stamp, prop::option::of(id), command()).prop_map(|(stamp, id, command)| Stamped {
        stamp,
        id,
        command,
    })
}

/// A log.
pub(super) fn log() -> impl Strategy<Value = Vec<Stamped>> {
    prop::collection::vec(entry(), 0..60)
}
