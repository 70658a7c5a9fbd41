//! The exact bytes of v2 values.
//!
//! Events, and the listings of etcd, have U+FFFD for each byte that is not UTF-8. A
//! value with that character is therefore *ambiguous* until a listing has supplied its bytes.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use oxetcd_base::api::Api;
use oxetcd_base::util::digest::digest;
use oxetcd_base::util::lossy::lossy;
use oxetcd_client::Event;
use oxetcd_fleet::rollout::View;

use super::{Tree, TreeNode, clean};

/// Returns whether an event has a value whose bytes only a listing can tell.
pub fn has_ambiguous_value(event: &Event) -> bool {
    event.node.value.as_deref().is_some_and(is_ambiguous)
}

pub(super) fn is_ambiguous(text: &str) -> bool {
    text.contains(char::REPLACEMENT_CHARACTER)
}

impl Tree {
    /// Supplies the bytes of a key that the tree has.
    pub fn set_exact(&mut self, key: &str, value: &[u8]) {
        if let Some(node) = self.find(&clean(key)) {
            let mut node = TreeNode::clone(node);
            node.set_value(self.api, Some(value));
            self.store(node);
            self.digest = OnceLock::new();
        }
    }

    /// Returns a digest of the bytes that [`Tree::digest`] does not distinguish, if there are any.
    pub fn digest_binaries(&self) -> Option<String> {
        let mut parts: Vec<&[u8]> = Vec::new();
        for node in self.nodes.values() {
            if let (Some(_), Some(binary)) = (&node.value, &node.binary) {
                parts.extend([node.key.as_bytes(), &binary[..]]);
            }
        }
        (!parts.is_empty()).then(|| digest(parts))
    }

    /// Returns a state that differs whenever a byte does. Only hooks with copies use it, because
    /// other hooks must agree on [`Tree::to_state`] with the states that rollouts have stored.
    pub fn to_exact_state(&self) -> String {
        let Some(binaries) = self.digest_binaries() else {
            return self.to_state();
        };

        let texts = self.digest_nodes(TreeNode::has_value);
        View::to_state(
            &digest([texts.as_bytes(), binaries.as_bytes()]),
            self.digest(),
        )
    }
}

impl TreeNode {
    pub(super) fn set_value(&mut self, api: Api, value: Option<&[u8]>) {
        self.value = None;
        self.binary = None;
        self.is_ambiguous = false;
        self.encoded = OnceLock::new();
        let Some(value) = value else {
            return;
        };

        if let Ok(text) = str::from_utf8(value) {
            self.value = Some(Arc::from(text));
            return;
        }
        self.binary = Some(Bytes::copy_from_slice(value));
        if api == Api::V2 {
            self.value = Some(Arc::from(&*lossy(value)));
        }
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_client::Node;

    use super::*;

    #[test]
    fn exact_bytes_change_only_the_exact_state() {
        let node = Node {
            key: String::from("/k"),
            value: Some(String::from("a\u{fffd}\u{fffd}")),
            ..Node::default()
        };
        let listed = Tree::new("/k", 1, Some(node));
        assert!(listed.find("/k").expect("a node").is_ambiguous);

        let states = [b"a\xe6\x97", b"a\xff\xfe"].map(|value| {
            let mut tree = listed.clone();
            tree.set_exact("/k", value);

            let node = tree.find("/k").expect("a node");
            assert_eq!(node.bytes(), Some(&value[..]));
            assert!(!node.is_ambiguous);
            assert_eq!(tree.to_state(), listed.to_state());
            tree.to_exact_state()
        });
        assert_ne!(states[0], states[1]);
    }
}
