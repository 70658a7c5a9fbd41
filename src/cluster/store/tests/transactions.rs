//! Transactions, and requests with an idempotency key.

use super::image::{decode, encode};
use super::transaction::{Comparison, Operation, Test, Transaction};
use super::*;

fn set_in(key: &str, text: &str) -> Operation {
    Operation::Set {
        path: path(key),
        content: value(text),
        ttl: None,
    }
}

fn create_in(key: &str) -> Operation {
    Operation::Create {
        path: path(key),
        content: value("new"),
        ttl: None,
    }
}

fn remove_in(key: &str) -> Operation {
    Operation::Delete {
        path: path(key),
        directory: false,
        recursive: false,
    }
}

fn test(key: &str, test: Test) -> Comparison {
    let path = path(key);
    Comparison { path, test }
}

fn transact(run: &mut Run, transaction: Transaction) -> Result<Arc<TransactionResult>, Error> {
    match run.answer(Command::Transaction(transaction))? {
        Some(Outcome::Transaction(result)) => Ok(result),
        other => panic!("{other:?}"),
    }
}

fn once(key: &str, command: Command) -> Command {
    Command::Once {
        key: Bytes::copy_from_slice(key.as_bytes()),
        command: Box::new(command),
    }
}

#[test]
fn operations_take_consecutive_indices_and_see_those_before() {
    let mut run = Run::new();
    run.done(set("/a", "1"));
    run.events.clear();
    let transaction = Transaction {
        compare: vec![test("/a", Test::Value(Bytes::from("1")))],
        then: vec![
            set_in("/a", "2"),
            create_in("/d/b"),
            Operation::Get(path("/a")),
            remove_in("/a"),
        ],
        otherwise: vec![remove_in("/none")],
    };
    let result = transact(&mut run, transaction).expect("it is applied");
    assert!(result.succeeded);
    let indices: Vec<u64> = result.results.iter().map(|event| event.index()).collect();
    assert_eq!(indices, [2, 3, 2, 4]);
    let read = &result.results[2];
    assert_eq!(read.action, Action::Get);
    assert_eq!(read.node.value.as_deref(), Some(&b"2"[..]));
    let published: Vec<u64> = run.events.iter().map(|event| event.index()).collect();
    assert_eq!((published, result.index), (vec![2, 3, 4], 4));
    assert_eq!(run.keys(), ["/d", "/d/b"]);
}

#[test]
fn a_transaction_is_applied_whole_or_not_at_all() {
    let mut run = Run::new();
    run.done(set("/a", "1"));
    let before = run.store.hash();
    run.events.clear();
    let then = vec![set_in("/b", "1"), remove_in("/a"), create_in("/b")];
    let transaction = Transaction {
        then,
        ..Transaction::default()
    };
    let error = transact(&mut run, transaction).expect_err("/b exists");
    assert_eq!(
        (error.code, error.cause.as_str(), error.index),
        (Code::NodeExists, "/b", 1)
    );
    assert_eq!((run.store.hash(), run.events.len()), (before, 0));
    // The keys of the cluster itself stay out of reach, whichever operations are chosen.
    let transaction = Transaction {
        otherwise: vec![Operation::Get(path("/")), set_in("/_etcd/config", "x")],
        ..Transaction::default()
    };
    let error = transact(&mut run, transaction).expect_err("reserved");
    assert_eq!(error.code, Code::Reserved);
}

#[test]
fn comparisons_choose_the_operations() {
    let mut run = Run::new();
    run.done(set("/d/a", "1"));
    for (key, wanted, holds) in [
        ("/d/a", Test::Value(Bytes::from("1")), true),
        ("/d/a", Test::Value(Bytes::new()), false),
        ("/d/a", Test::Index(1), true),
        ("/d/a", Test::Index(2), false),
        ("/d", Test::Value(Bytes::new()), false),
        ("/d", Test::Exists(true), true),
        ("/none", Test::Exists(false), true),
        ("/none", Test::Index(0), false),
        ("/none", Test::Value(Bytes::new()), false),
    ] {
        let transaction = Transaction {
            compare: vec![test("/d", Test::Exists(true)), test(key, wanted.clone())],
            then: vec![Operation::Get(path("/d/a"))],
            otherwise: Vec::new(),
        };
        let result = transact(&mut run, transaction).expect("it reads");
        assert_eq!(result.succeeded, holds, "{key} {wanted:?}");
        assert_eq!(result.results.len(), usize::from(holds));
        assert_eq!(result.index, 1);
    }
}

#[test]
fn a_repeated_request_is_answered_and_not_applied() {
    let mut run = Run::new();
    let first = run.answer(once("k", post("/q")));
    let refused = run.answer(once("l", delete("/none")));
    run.done(set("/none", "1"));
    run.events.clear();
    // A snapshot has what is remembered.
    let image: Vec<Bytes> = encode(&run.store).collect();
    let restored = decode(&image.concat(), HistoryLimits::default()).expect("an image");
    assert_eq!(restored.hash(), run.store.hash());
    for store in [run.store.clone(), restored] {
        run.store = store;
        assert_eq!(run.answer(once("k", post("/q"))), first);
        assert_eq!(run.answer(once("l", delete("/none"))), refused);
        assert_eq!((run.store.index(), run.events.len()), (2, 0));
        let error = run.answer(once("k", post("/r"))).expect_err("another one");
        assert_eq!(error.code, Code::InvalidField);
    }
    run.wait(Duration::from_secs(601));
    assert_ne!(run.answer(once("k", post("/q"))), first);
    assert_eq!(run.store.index(), 3);
}

#[test]
fn a_transaction_removes_few_keys_with_directories() {
    let mut run = Run::new();
    for number in 0..1_001 {
        run.done(set(&format!("/d/{}/{number}", number % 3), ""));
    }
    let remove = |key: &str| Operation::Delete {
        path: path(key),
        directory: true,
        recursive: true,
    };
    let transaction = |then: Vec<Operation>| Transaction {
        then,
        ..Transaction::default()
    };
    let error = transact(&mut run, transaction(vec![remove("/d")])).expect_err("too many");
    assert_eq!(
        (error.code, &error.cause[..]),
        (
            Code::Forbidden,
            "the transaction deletes more than 1000 keys and directories"
        )
    );
    let parts = ["/d/0", "/d/1", "/d/2"].map(remove);
    let error = transact(&mut run, transaction(parts.to_vec())).expect_err("too many in all");
    assert_eq!(error.code, Code::Forbidden);
    transact(&mut run, transaction(parts[..2].to_vec())).expect("few enough");
}
