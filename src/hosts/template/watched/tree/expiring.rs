//! Tells permanent keys from expiring ones, which have a v2 TTL or a v3 lease.
//!
//! An expiring key states a present fact, such as who the primary is. Hooks therefore treat its
//! changes differently from a release, which changes permanent keys.

use std::sync::OnceLock;

use bytes::Bytes;

use oxetcd_client::Event;

use super::{Tree, clean, is_removal, is_within};
use crate::watched::v3::Warnings;

impl Tree {
    /// Returns the digest of the permanent keys and their values. It ignores directories, because
    /// the store creates permanent ones for an expiring key.
    pub fn digest_permanent(&self) -> String {
        let mut nodes = self.nodes.values();
        let has_expiring_directory = nodes.any(|node| node.is_dir && node.is_transient);

        self.digest_nodes(|node| {
            node.has_value()
                && !node.is_transient
                && (!has_expiring_directory || self.is_permanent(&node.key))
        })
    }

    /// Counts an event that gives `key` the value `written`, or removes it. Call this before applying it.
    pub(super) fn count_change(&mut self, key: &str, written: Option<&[u8]>, is_permanent: bool) {
        let is_renewal = self.find(key).is_some_and(|node| {
            let text = node.value.as_deref().unwrap_or_default();
            written == Some(node.binary.as_deref().unwrap_or(text.as_bytes()))
        });

        if is_permanent {
            self.permanent_changes += 1;
        } else if !is_renewal {
            self.expiring_changes += 1;
        }
    }

    /// Returns the digest of the expiring keys and their values, or an empty text if there are none.
    pub fn digest_expiring(&self) -> String {
        if self.list_expiring_keys().is_empty() {
            return String::new();
        }
        self.digest_nodes(|node| node.has_value() && !self.is_permanent(&node.key))
    }

    /// Returns a copy for computing digests, which lacks the expiring keys but keeps their directories.
    pub fn without_expiring(&self) -> Self {
        let mut tree = self.clone();
        for key in self.list_expiring_keys() {
            tree.nodes.remove(&(super::depth(key), key.into()));
            tree.digest = OnceLock::new();
        }
        tree
    }

    /// Returns a tree with the expiring keys of this one, and the permanent keys of `past`.
    ///
    /// A key that has become permanent since `past` still counts as expiring, with its value in force.
    /// That is its value in the first tree of `in_force` in which it is not permanent.
    pub fn with_permanent_keys_of(&self, past: &Self, in_force: &[&Self]) -> Self {
        let warnings = &mut Warnings::default();
        let mut parts = self.parts().to_vec();

        for (part, present) in parts.iter_mut().zip(self.parts()) {
            for key in present.list_permanent_keys() {
                if past.is_permanent(key) {
                    continue;
                }

                let written = present.find(key).and_then(|node| node.bytes());
                let earlier = past.find(key).and_then(|node| node.bytes());
                let held = match in_force.iter().find(|tree| !tree.is_permanent(key)) {
                    Some(tree) => tree.find(key).and_then(|node| node.bytes()),
                    None if written == earlier => written,
                    // The value in `past` may be outdated, such as a former primary.
                    None => None,
                };

                let value = held.map(Bytes::copy_from_slice);
                part.write(key.as_bytes(), value.as_ref(), value.is_some(), warnings);
                part.digest = OnceLock::new();
            }

            for key in past.list_permanent_keys() {
                let found = present.find(key).and_then(|node| node.bytes());
                let wanted = past.find(key).and_then(|node| node.bytes());
                let is_expiring = found.is_some() && !present.is_permanent(key);
                if is_within(key, &present.root) && found != wanted && !is_expiring {
                    part.assume(key, wanted, warnings);
                }
            }
        }
        Self::join(parts)
    }

    /// Returns the keys that have a value, but [are not permanent](Self::is_permanent).
    pub fn list_expiring_keys(&self) -> Vec<&str> {
        if !self.has_transient_keys() {
            return Vec::new();
        }

        let nodes = self.nodes.values().filter(|node| node.has_value());
        let keys = nodes.map(|node| &*node.key);
        keys.filter(|key| !self.is_permanent(key)).collect()
    }

    /// Returns whether a v2 event writes or removes a permanent node. Call this before applying it.
    pub(super) fn is_permanent_change(&self, event: &Event) -> bool {
        let key = clean(&event.node.key);
        let mut directories = key
            .match_indices('/')
            .filter_map(|(end, _)| self.find(&key[..end]));
        if directories.any(|directory| directory.is_transient) {
            return false;
        }

        // The removal of a directory also removes the keys in it.
        let replaces_permanent_key = self.is_permanent(&key)
            || self
                .below(&key)
                .iter()
                .any(|node| self.is_permanent(&node.key));
        if is_removal(event) {
            return replaces_permanent_key || self.find(&key).is_none();
        }
        replaces_permanent_key || event.node.ttl.is_none()
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_base::api::Api;
    use oxetcd_base::proto::{self, EventType, KeyValue};
    use serde_json::json;

    use super::*;
    use crate::watched::subject::Subject;

    #[test]
    fn only_a_v2_event_that_touches_a_permanent_key_counts_as_permanent() {
        let mut tree = Tree::empty("/a", Api::V2, 0);
        for (action, node, is_permanent) in [
            ("set", json!({"key": "/a/port", "value": "80"}), true),
            (
                "set",
                json!({"key": "/a/b/leader", "value": "n1", "ttl": 9}),
                false,
            ),
            (
                "update",
                json!({"key": "/a/b/leader", "value": "n2", "ttl": 9}),
                false,
            ),
            ("expire", json!({"key": "/a/b/leader"}), false),
            (
                "set",
                json!({"key": "/a/b/leader", "value": "n3", "ttl": 9}),
                false,
            ),
            ("delete", json!({"key": "/a/b", "dir": true}), false),
            (
                "set",
                json!({"key": "/a/bans", "dir": true, "ttl": 9}),
                false,
            ),
            ("set", json!({"key": "/a/bans/one", "value": "x"}), false),
            ("expire", json!({"key": "/a/bans", "dir": true}), false),
            (
                "set",
                json!({"key": "/a/port", "value": "81", "ttl": 9}),
                true,
            ),
            ("set", json!({"key": "/a/port", "value": "81"}), true),
            ("delete", json!({"key": "/a", "dir": true}), true),
        ] {
            let event: Event =
                serde_json::from_value(json!({"action": action, "node": node})).expect("an event");
            let before = tree.clone();
            tree.apply(&event);

            let has_other_digest = tree.digest_permanent() != before.digest_permanent();
            let was_counted = tree.permanent_changes > before.permanent_changes;
            assert_eq!(
                [has_other_digest, was_counted],
                [is_permanent; 2],
                "{action} {node}"
            );
        }
    }

    #[test]
    fn an_earlier_release_gets_the_present_expiring_keys() {
        let to_tree = |nodes: serde_json::Value| {
            let root = json!({"key": "/a", "dir": true, "nodes": nodes});
            Tree::new("/a", 1, Some(serde_json::from_value(root).expect("a node")))
        };
        let past = to_tree(json!([
            {"key": "/a/port", "value": "80"},
            {"key": "/a/removed", "value": "x"},
            {"key": "/a/leader", "value": "n1", "ttl": 9},
            {"key": "/a/expired", "value": "x", "ttl": 9},
        ]));
        let present = to_tree(json!([
            {"key": "/a/port", "value": "oops"},
            {"key": "/a/added", "value": "x"},
            {"key": "/a/leader", "value": "n2", "ttl": 9},
        ]));
        let expected = to_tree(json!([
            {"key": "/a/port", "value": "80"},
            {"key": "/a/removed", "value": "x"},
            {"key": "/a/leader", "value": "n2", "ttl": 9},
        ]));

        let merged = present.with_permanent_keys_of(&past, &[]);
        assert_eq!(merged.digest(), expected.digest());
        assert_eq!(merged.digest_expiring(), present.digest_expiring());
        assert_eq!(
            merged.without_expiring().to_state(),
            past.without_expiring().to_state()
        );
    }

    #[test]
    fn a_key_that_has_lost_its_ttl_still_expires_in_an_earlier_release() {
        let to_tree = |node: serde_json::Value| {
            let root = json!({"key": "/a", "dir": true, "nodes": [node]});
            Tree::new("/a", 1, Some(serde_json::from_value(root).expect("a node")))
        };
        let past = to_tree(json!({"key": "/a/ban", "value": "x", "ttl": 9}));

        let merged =
            to_tree(json!({"key": "/a/ban", "value": "x"})).with_permanent_keys_of(&past, &[]);
        assert_eq!(merged.list_expiring_keys(), ["/a/ban"]);

        // Another value is a release, and must wait.
        let present = to_tree(json!({"key": "/a/ban", "value": "z"}));
        let merged = present.with_permanent_keys_of(&past, &[]);
        assert!(merged.find("/a/ban").is_none());

        // Meanwhile the value in force stays, even after a failed trial of the release.
        let refreshed = to_tree(json!({"key": "/a/ban", "value": "y", "ttl": 9}));
        for in_force in [[&refreshed, &past], [&present, &refreshed]] {
            let merged = present.with_permanent_keys_of(&past, &in_force);
            assert_eq!(merged.digest(), refreshed.digest());
            assert_eq!(merged.list_expiring_keys(), ["/a/ban"]);
        }

        // A key that has expired does not come back.
        let expired = Tree::empty("/a", Api::V2, 1);
        let merged = present.with_permanent_keys_of(&past, &[&expired, &past]);
        assert!(merged.find("/a/ban").is_none());
    }

    #[test]
    fn only_a_v3_event_that_touches_a_key_without_a_lease_counts_as_permanent() {
        let subject = Subject {
            api: Api::V3,
            key: String::from("/a"),
            recursive: true,
        };
        let mut tree = Tree::empty("/a", Api::V3, 0);

        let events = [
            (EventType::Put, "/a/port", 0, true),
            (EventType::Put, "/a/leader", 7, false),
            (EventType::Delete, "/a/leader", 0, false),
            (EventType::Put, "/a/port", 7, true),
            (EventType::Put, "/a/port", 0, true),
            (EventType::Delete, "/a/port", 0, true),
        ];
        for ((kind, key, lease, is_permanent), mod_revision) in events.into_iter().zip(1..) {
            let event = proto::Event {
                r#type: kind as i32,
                kv: Some(KeyValue {
                    key: key.into(),
                    value: "x".into(),
                    lease,
                    mod_revision,
                    ..KeyValue::default()
                }),
                ..proto::Event::default()
            };
            let before = tree.clone();
            tree.apply_revisions(&subject, &[event], &mut Warnings::default());

            let has_other_digest = tree.digest_permanent() != before.digest_permanent();
            let was_counted = tree.permanent_changes > before.permanent_changes;
            assert_eq!(
                [has_other_digest, was_counted],
                [is_permanent; 2],
                "{mod_revision}"
            );
        }
    }
}
