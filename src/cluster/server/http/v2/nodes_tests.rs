use std::time::Duration;

use http_body_util::BodyExt;
use hyper::body::Body as _;
use proptest::prelude::*;

use oxetcd_store::{Command, Content, HistoryLimits, Path, Stamped, Store};

use super::*;

fn path(key: &str) -> Path {
    Path::parse(key).expect("a path")
}

fn node(key: &str, value: Option<Bytes>) -> NodeView {
    NodeView {
        path: path(key),
        directory: value.is_none(),
        value: value.as_deref().map(Value::from),
        deadline: None,
        ttl: 0,
        modified: 7,
        created: 5,
    }
}

/// The cluster was founded at 2014-01-01T15:26:14.5Z.
fn clock() -> Clock {
    Clock {
        now: ClusterTime::from_nanos(10_000_000_000),
        zero: WallTime::from_nanos(1_388_589_974_500_000_000),
    }
}

/// A store with these keys, created one after the other from index 1.
fn store(keys: impl IntoIterator<Item = (String, Bytes)>) -> Store {
    let mut store = Store::new(HistoryLimits::default());
    for (key, value) in keys {
        let command = Command::Set {
            path: path(&key),
            content: Content::Value(value),
            ttl: None,
        };
        let stamped = Stamped {
            stamp: ClusterTime::ZERO,
            id: None,
            command,
        };
        store.apply(&stamped, &mut Vec::new()).expect("applied");
    }
    store
}

async fn text(body: Body) -> String {
    let bytes = body.collect().await.expect("no error").to_bytes();
    String::from_utf8(bytes.to_vec()).expect("UTF-8")
}

#[tokio::test]
async fn fields_stand_in_their_order_and_empty_ones_are_left_out() {
    let lease = NodeView {
        deadline: Some(ClusterTime::from_nanos(70_250_000_000)),
        ttl: 61,
        ..node("/a", Some(Bytes::new()))
    };
    let overdue = NodeView {
        ttl: -3,
        ..node("/a", Some(Bytes::from("<")))
    };
    let event = Event {
        action: Action::CompareAndSwap,
        node: lease,
        prev_node: Some(Box::new(overdue)),
        removed: Box::default(),
    };
    let wanted = "{\"action\":\"compareAndSwap\",\"node\":{\"key\":\"/a\",\"value\":\"\",\
        \"expiration\":\"2014-01-01T15:27:24.75Z\",\"ttl\":61,\"modifiedIndex\":7,\"createdIndex\":5},\
        \"prevNode\":{\"key\":\"/a\",\"value\":\"\\u003c\",\"ttl\":-3,\"modifiedIndex\":7,\"createdIndex\":5}}";
    assert_eq!(
        text(super::event(&event, ValueForm::Lossy, &clock()).into_body(false)).await,
        wanted
    );
}

#[tokio::test]
async fn listings_nest() {
    let keys = ["/d/a", "/d/b", "/e/f/g", "/_hidden"];
    let store = store(keys.map(|key| (key.to_owned(), Bytes::from("1"))));
    let found = store.get(&Path::root()).expect("the root");
    let body = listing(found, true, ValueForm::Lossy, clock());
    assert!(body.size_hint().exact().is_some());
    let wanted = "{\"action\":\"get\",\"node\":{\"key\":\"/\",\"dir\":true,\"nodes\":[{\"key\":\"/d\",\"dir\":true,\
        \"nodes\":[{\"key\":\"/d/a\",\"value\":\"1\",\"modifiedIndex\":1,\"createdIndex\":1},\
        {\"key\":\"/d/b\",\"value\":\"1\",\"modifiedIndex\":2,\"createdIndex\":2}],\
        \"modifiedIndex\":1,\"createdIndex\":1},{\"key\":\"/e\",\"dir\":true,\"nodes\":[{\"key\":\"/e/f\",\"dir\":true,\
        \"nodes\":[{\"key\":\"/e/f/g\",\"value\":\"1\",\"modifiedIndex\":3,\"createdIndex\":3}],\
        \"modifiedIndex\":3,\"createdIndex\":3}],\"modifiedIndex\":3,\"createdIndex\":3}]}}";
    assert_eq!(text(body).await, wanted);
    let found = store.get(&path("/e")).expect("a directory");
    let wanted = "{\"action\":\"get\",\"node\":{\"key\":\"/e\",\"dir\":true,\"nodes\":[{\"key\":\"/e/f\",\"dir\":true,\
        \"modifiedIndex\":3,\"createdIndex\":3}],\"modifiedIndex\":3,\"createdIndex\":3}}";
    assert_eq!(
        text(listing(found, false, ValueForm::Lossy, clock())).await,
        wanted
    );
}

#[tokio::test]
async fn nodes_that_are_not_shown_are_passed_over_elsewhere() {
    let keys = |count: usize| (0..count).map(|number| (format!("/d/_{number:05}"), Bytes::new()));
    for (count, is_whole) in [(100, true), (5000, false)] {
        let store = store(keys(count).chain([("/d/x".to_owned(), Bytes::new())]));
        let body = listing(
            store.get(&path("/d")).expect("there"),
            true,
            ValueForm::Lossy,
            clock(),
        );
        assert_eq!(body.size_hint().exact().is_some(), is_whole, "{count}");
        let json: serde_json::Value = serde_json::from_str(&text(body).await).expect("JSON");
        assert_eq!(json["node"]["nodes"].as_array().map(Vec::len), Some(1));
    }
}

#[tokio::test]
async fn a_long_listing_comes_in_pieces() {
    let value = Bytes::from("v".repeat(100));
    let keys = (0..5000).map(|number| (format!("/d{}/k{number:04}", number % 3), value.clone()));
    let store = store(keys.chain([(
        "/d1/long".to_owned(),
        Bytes::from("\u{20ac}".repeat(100_000)),
    )]));
    let mut body = listing(
        store.get(&Path::root()).expect("the root"),
        true,
        ValueForm::Lossy,
        clock(),
    );
    assert_eq!(body.size_hint().exact(), None);
    let mut all = Vec::new();
    while let Some(frame) = body.frame().await {
        let piece = frame.expect("no error").into_data().expect("data");
        assert!(piece.len() < 2 * PIECE_BYTES, "{}", piece.len());
        all.extend_from_slice(&piece);
    }
    let json: serde_json::Value = serde_json::from_slice(&all).expect("JSON");
    let directories = json["node"]["nodes"].as_array().expect("a list");
    let nodes = directories
        .iter()
        .map(|node| node["nodes"].as_array().expect("a list"));
    let keys: Vec<_> = nodes
        .flatten()
        .map(|node| node["key"].as_str().expect("a key"))
        .collect();
    assert!(keys.len() == 5001 && keys.is_sorted());
    assert_eq!(
        directories[1]["nodes"][1667]["value"],
        "\u{20ac}".repeat(100_000)
    );
}

#[test]
fn deadlines_become_wall_time() {
    for (nanos, wall) in [
        (10_000_000_000, "2014-01-01T15:26:24.5Z"),
        (10_500_000_000, "2014-01-01T15:26:25Z"),
        (9_000_000_001, "2014-01-01T15:26:23.500000001Z"),
    ] {
        let mut out = BytesMut::new();
        time(&mut out, clock().wall(ClusterTime::from_nanos(nanos)));
        assert_eq!(out, format!("\"{wall}\""));
    }
    let far = ClusterTime::ZERO.plus(Duration::MAX);
    assert!(clock().wall(far) > clock().wall(ClusterTime::ZERO));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_long_value_is_the_same_in_pieces(
        part in prop_oneof![
            "[a\u{e4}\u{20ac}\u{1f600}\"]{1,9}".prop_map(String::into_bytes),
            proptest::collection::vec(any::<u8>(), 1..9),
        ],
    ) {
        let value = Bytes::from(part.repeat(3 * PIECE_BYTES / part.len()));
        let event = Event {
            action: Action::Set,
            node: node("/a", Some(value.clone())),
            prev_node: None,
            removed: Box::default(),
        };
        let mut document = super::event(&event, ValueForm::Lossy, &clock());
        let length = document.clone().into_body(true).size_hint().exact();
        let pieces: Vec<_> = std::iter::from_fn(|| document.next_piece()).collect();
        let mut whole = BytesMut::from("{\"action\":\"set\",\"node\":{\"key\":\"/a\",\"value\":");
        json::string(&mut whole, &value);
        whole.extend_from_slice(b",\"modifiedIndex\":7,\"createdIndex\":5}}");
        prop_assert!(pieces.concat() == whole, "{:?}", part);
        prop_assert_eq!(length, Some(whole.len() as u64));
    }
}
