//! Import of etcd's v2 tree and access rules into a new store. `mvcc/load.rs` imports the v3 keyspace.

use std::sync::Arc;

use oxetcd_base::access::Rules;
use oxetcd_base::access::ranges::Grants;

use super::tree::node::Node;
use super::{ClusterTime, Error, History, Path, Store, Value, reserved};

/// A v2 key or directory imported from etcd.
pub struct LoadedNode<'a> {
    /// The key's value; `None` for a directory.
    pub value: Option<&'a str>,
    pub created: u64,
    pub modified: u64,
    pub deadline: Option<ClusterTime>,
}

impl Store {
    /// Sets a new store's index to `index`, and resets its event history to start there.
    pub fn continue_at_index(&mut self, index: u64) {
        self.index = index;
        self.history = History::new(self.history.limits(), index);
    }

    /// Adds an imported node with its original indexes. Skips keys that are internal to the
    /// cluster.
    ///
    /// # Errors
    ///
    /// Fails if an ancestor of `path` holds a value instead of being a directory.
    pub fn load_node(&mut self, path: Path, node: &LoadedNode<'_>) -> Result<(), Error> {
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

    /// Replaces the users, the roles, and the roles' permissions on v3 key ranges.
    pub fn load_access(&mut self, rules: Rules, grants: Grants) {
        self.access = Arc::new(rules);
        self.v3.grants = Arc::new(grants);
        self.update_access_hash();
    }
}
