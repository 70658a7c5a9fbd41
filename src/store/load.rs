//! The tree and the access rules of a store that continues one of etcd. `mvcc/load.rs` has its keyspace.

use std::sync::Arc;

use super::tree::node::Node;
use super::{ClusterTime, Error, History, Path, Store, Value, reserved};
use crate::access::Rules;
use crate::access::ranges::Grants;

/// A file or a directory of etcd.
pub(crate) struct LoadedNode<'a> {
    /// None for a directory.
    pub(crate) value: Option<&'a str>,
    pub(crate) created: u64,
    pub(crate) modified: u64,
    pub(crate) deadline: Option<ClusterTime>,
}

impl Store {
    /// Sets the index of an unused tree. The events before it are not in the history.
    pub(crate) fn continue_at_index(&mut self, index: u64) {
        self.index = index;
        self.history = History::new(self.history.limits(), index);
    }

    /// Adds a node with its indexes, unless its key is one of the cluster itself.
    ///
    /// # Errors
    ///
    /// One of its parents is a file.
    pub(crate) fn load_node(&mut self, path: Path, node: &LoadedNode<'_>) -> Result<(), Error> {
        if !reserved::is_internal(&path) {
            let created = node.created.saturating_sub(1);
            self.tree.create_parents(&path, created)?;
            let node = Node {
                value: node.value.map(|value| Value::from(value.as_bytes())),
                created: node.created,
                modified: node.modified,
                deadline: node.deadline,
            };
            self.tree.put(path, node);
        }
        Ok(())
    }

    /// Replaces the users, the roles and their ranges.
    pub(crate) fn load_access(&mut self, rules: Rules, grants: Grants) {
        self.access = Arc::new(rules);
        self.v3.grants = Arc::new(grants);
        self.update_access_hash();
    }
}
