use std::os::unix::ffi::OsStrExt;

use super::change;
use crate::hook::event_hook::values::decode;
use crate::hook::process::environment::{hook_variables, variables};

fn shown(json: &str) -> Vec<String> {
    let variables = variables(&change(json));
    let set = variables.set.iter();
    set.map(|(name, value)| {
        format!(
            "{}={}",
            name.trim_start_matches("ETCD_WATCH_"),
            value.display()
        )
    })
    .collect()
}

#[test]
fn all_variables_are_set() {
    let json = r#"{"action":"compareAndSwap","node":{"key":"/a","value":"2","ttl":30,"modifiedIndex":9,"createdIndex":3},
        "prevNode":{"key":"/a","value":"1","modifiedIndex":3,"createdIndex":3}}"#;
    assert_eq!(
        shown(json),
        [
            "ACTION=compareAndSwap",
            "KEY=/a",
            "VALUE=2",
            "MODIFIED_INDEX=9",
            "PREV_VALUE=1",
            "TTL=30",
            "DIR=false"
        ]
    );
}

/// A daemon that is started by a command does not warn about them.
#[test]
fn the_daemon_knows_all_variables() {
    let json = r#"{"action":"get","node":{"key":"/a","modifiedIndex":1,"createdIndex":1}}"#;
    let set = variables(&change(json)).set;
    let client = oxetcd_client::Client::new(Vec::new());
    let hook = hook_variables("proxy", &client);
    let mut names: Vec<&str> = set.into_iter().map(|(name, _)| name).collect();
    names.extend(hook.into_iter().map(|(name, _)| name));
    // etcdctl reads it, and etcd has no variables with this prefix.
    names.retain(|name| *name != "ETCDCTL_PEERS");
    names.sort_unstable();
    assert_eq!(names, oxetcd_system::config::sources::env::CHANGE_VARIABLES);
}

#[test]
fn missing_values_are_empty() {
    let json = r#"{"action":"delete","node":{"key":"/d","modifiedIndex":9,"createdIndex":3},
        "prevNode":{"key":"/d","dir":true,"modifiedIndex":3,"createdIndex":3}}"#;
    let all = [
        "ACTION=delete",
        "KEY=/d",
        "VALUE=",
        "MODIFIED_INDEX=9",
        "PREV_VALUE=",
        "TTL=",
        "DIR=true",
    ];
    assert_eq!(shown(json), all);
}

#[test]
fn invalid_values_are_left_out() {
    let long = "x".repeat(128 << 10);
    for value in [long.as_str(), r"a\u0000b"] {
        let json = format!(
            r#"{{"action":"set","node":{{"key":"/a","value":"{value}","modifiedIndex":9,"createdIndex":3}}}}"#
        );
        let variables = variables(&change(&json));
        assert_eq!(variables.set.len(), 6);
        assert_eq!(variables.left_out[0].0, "ETCD_WATCH_VALUE");
        assert!(variables.find_refusal().is_some());

        let correction = format!(
            r#"{{"action":"set","node":{{"key":"/a","value":"1"}},"prevNode":{{"key":"/a","value":"{value}"}}}}"#
        );
        assert_eq!(self::variables(&change(&correction)).find_refusal(), None);
    }
}

#[test]
fn values_keep_their_bytes() {
    // The new value is Latin-1, and the previous one is a true U+FFFD.
    let json = r#"{"action":"set","node":{"key":"/a","valueBase64":"Y2Fm6Q=="},"prevNode":{"key":"/a","valueBase64":"77+9"}}"#;
    let decoded = decode(change(json));

    let set = variables(&decoded).set;
    assert_eq!(set[2].1.as_bytes(), b"caf\xe9");
    assert_eq!(set[4].1.as_bytes(), b"\xef\xbf\xbd");

    let json: serde_json::Value = serde_json::from_slice(&decoded.json).expect("JSON");
    assert_eq!(
        json["node"],
        serde_json::json!({"key": "/a", "valueBase64": "Y2Fm6Q=="})
    );
    assert_eq!(
        json["prevNode"],
        serde_json::json!({"key": "/a", "value": "\u{fffd}"})
    );
    assert_eq!(decoded.event.node.value.as_deref(), Some("caf\u{fffd}"));
}
