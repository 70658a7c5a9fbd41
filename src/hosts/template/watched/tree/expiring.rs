//! Tells permanent keys from expiring ones, which have a v2 TTL or a v3 lease.
//!
//! An expiring key states a present fact, such as who the primary is. Hooks therefore treat its
//! changes differently from a release, which changes permanent keys.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use oxetcd_client::Event;

use super::{Tree, TreeNode, clean, is_removal, is_within};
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

    /// Lists the expiring keys with their values. A key that an event has made permanent is listed
    /// with its last expiring value.
    pub fn list_facts(&self) -> BTreeMap<Arc<str>, Arc<[u8]>> {
        let mut facts = BTreeMap::new();
        for node in self.nodes.values() {
            if let Some(value) = &node.last_expiring {
                facts.insert(Arc::clone(&node.key), Arc::clone(value));
            }
        }

        for key in self.list_expiring_keys() {
            facts.extend(self.find_fact(key).map(|value| (key.into(), value)));
        }
        facts
    }

    /// Returns the value of `key` if it expires, and otherwise its last expiring value.
    pub(super) fn find_fact(&self, key: &str) -> Option<Arc<[u8]>> {
        let node = self.find(key)?;
        if self.is_permanent(key) {
            return node.last_expiring.clone();
        }
        node.bytes().map(Arc::from)
    }

    /// Notes the value that [`Self::find_fact`] has returned before an event, if the event has left `key` permanent.
    pub(super) fn keep_fact(&mut self, key: &str, before: Option<Arc<[u8]>>) {
        let last_expiring = if self.is_permanent(key) { before } else { None };
        if let Some(node) = self.find(key)
            && node.last_expiring != last_expiring
        {
            self.store(TreeNode {
                last_expiring,
                ..TreeNode::clone(node)
            });
        }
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

    /// Returns this tree with the permanent keys of `release`, the expiring keys `facts`, and no others.
    pub fn with_keys(&self, release: &Self, facts: &BTreeMap<Arc<str>, Arc<[u8]>>) -> Self {
        let mut wanted = BTreeMap::new();
        for (key, value) in facts {
            wanted.insert(&**key, (&**value, true));
        }
        for key in release.list_permanent_keys() {
            let value = release.find(key).and_then(|node| node.bytes());
            wanted.insert(key, (value.unwrap_or_default(), false));
        }

        let warnings = &mut Warnings::default();
        let mut parts = self.parts().to_vec();
        for (part, present) in parts.iter_mut().zip(self.parts()) {
            for node in present.nodes.values() {
                if node.has_value() && !wanted.contains_key(&*node.key) {
                    part.write(node.key.as_bytes(), None, false, warnings);
                }
            }

            for (&key, &(value, expires)) in &wanted {
                let found = present.find(key).and_then(|node| node.bytes());
                let is_in_place = found == Some(value) && present.is_permanent(key) != expires;
                if is_within(key, &present.root) && !is_in_place {
                    let value = Bytes::copy_from_slice(value);
                    part.write(key.as_bytes(), Some(&value), expires, warnings);
                }
            }
            part.digest = OnceLock::new();
        }
        Self::join(parts)
    }

    /// Returns the keys that have a value, but [are not permanent](Self::is_permanent).
    pub(crate) fn list_expiring_keys(&self) -> Vec<&str> {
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
            {"key": "/a/root", "value": "/srv"},
            {"key": "/a/leader", "value": "n1", "ttl": 9},
            {"key": "/a/expired", "value": "x", "ttl": 9},
        ]));
        let present = to_tree(json!([
            {"key": "/a/port", "value": "oops"},
            {"key": "/a/added", "value": "x"},
            {"key": "/a/root", "value": "/typo", "ttl": 9},
            {"key": "/a/leader", "value": "n2", "ttl": 9},
        ]));
        let expected = to_tree(json!([
            {"key": "/a/port", "value": "80"},
            {"key": "/a/removed", "value": "x"},
            {"key": "/a/root", "value": "/srv"},
            {"key": "/a/leader", "value": "n2", "ttl": 9},
        ]));

        let merged = present.with_keys(&past, &present.list_facts());
        assert_eq!(merged.digest(), expected.digest());
        assert_eq!(merged.list_expiring_keys(), ["/a/leader"]);
        assert_eq!(
            merged.without_expiring().to_state(),
            past.without_expiring().to_state()
        );
    }

    #[test]
    fn a_key_that_is_made_permanent_keeps_its_last_expiring_value_until_it_is_removed() {
        let mut tree = Tree::empty("/a", Api::V2, 0);
        for (action, node, expected) in [
            ("set", json!({"value": "n0"}), None),
            ("set", json!({"value": "n1", "ttl": 9}), Some("n1")),
            ("set", json!({"value": "n2", "ttl": 9}), Some("n2")),
            ("set", json!({"value": "n3"}), Some("n2")),
            ("set", json!({"value": "n4"}), Some("n2")),
            ("delete", json!({}), None),
            ("set", json!({"value": "n5"}), None),
        ] {
            let mut event: Event =
                serde_json::from_value(json!({"action": action, "node": node})).expect("an event");
            event.node.key = String::from("/a/leader");
            tree.apply(&event);

            let fact = tree.list_facts().remove("/a/leader");
            assert_eq!(fact.as_deref(), expected.map(str::as_bytes), "{node}");
        }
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
