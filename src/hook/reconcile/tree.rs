//! A copy of the keys at and below the key of a hook. Pure.

use std::sync::{Arc, OnceLock};

use imbl::OrdMap;

use super::digest::digest;
use crate::client::{Event, Node};
use crate::user_file::excerpt;

/// The keys at one index. A clone shares their structure.
#[derive(Clone, Debug)]
pub(in crate::hook) struct Tree {
    /// The key of the hook.
    root: String,
    /// The index of the store.
    pub(super) index: u64,
    /// The nodes by depth and key, so that the children of a directory are adjacent.
    nodes: OrdMap<(usize, Arc<str>), Arc<TreeNode>>,
    digest: OnceLock<String>,
}

/// A file or a directory.
#[derive(Debug)]
pub(in crate::hook) struct TreeNode {
    pub(in crate::hook) key: Arc<str>,
    /// The value of a file; none for a directory.
    pub(in crate::hook) value: Option<Arc<str>>,
}

/// A key that the hook does not watch, and the key of the hook.
#[derive(Debug, thiserror::Error)]
pub(in crate::hook) enum NotWatched {
    #[error("{0} is not below {1}, the key of the hook")]
    Outside(String, String),
    #[error(
        "{0} is hidden from {1}, the key of the hook, since a name in it begins with _; rename it, or give it a hook of its own"
    )]
    Hidden(String, String),
}

impl Tree {
    /// Builds it from a listing; `node` is none if the key does not exist.
    pub(in crate::hook) fn new(root: &str, index: u64, node: Option<Node>) -> Self {
        let mut tree = Self {
            root: clean(root),
            index,
            nodes: OrdMap::new(),
            digest: OnceLock::new(),
        };
        let mut rest = Vec::from_iter(node);
        while let Some(node) = rest.pop() {
            tree.insert(&clean(&node.key), value_of(&node));
            rest.extend(node.nodes);
        }
        tree
    }

    /// Applies an event of a recursive watch on the key of the hook.
    pub(super) fn apply(&mut self, event: &Event) {
        (self.index, self.digest) = (event.node.modified_index, OnceLock::new());
        let key = clean(&event.node.key);
        if !matches!(
            event.action.as_str(),
            "delete" | "compareAndDelete" | "expire"
        ) {
            // The store creates the directories above a key without events.
            for (end, _) in key.match_indices('/') {
                if end >= self.root.len()
                    && self
                        .find(&key[..end])
                        .is_none_or(|node| node.value.is_some())
                {
                    self.insert(&key[..end], None);
                }
            }
            self.insert(&key, value_of(&event.node));
        } else if is_within(&self.root, &key) {
            self.nodes.clear();
        } else {
            let below: Vec<_> = self
                .below(&key)
                .iter()
                .map(|node| Arc::clone(&node.key))
                .collect();
            for key in below.into_iter().chain([key.into()]) {
                self.nodes.remove(&(depth(&key), key));
            }
        }
    }

    fn insert(&mut self, key: &str, value: Option<Arc<str>>) {
        let key = Arc::<str>::from(key);
        self.nodes.insert(
            (depth(&key), Arc::clone(&key)),
            Arc::new(TreeNode { key, value }),
        );
    }

    /// Returns the clean form of a key that the hook watches.
    pub(in crate::hook) fn watched(&self, key: &str) -> Result<String, NotWatched> {
        let key = clean(key);
        if !is_within(&key, &self.root) {
            return Err(NotWatched::Outside(excerpt(&key), self.root.clone()));
        }
        if key[self.root.trim_end_matches('/').len()..].contains("/_") {
            return Err(NotWatched::Hidden(excerpt(&key), self.root.clone()));
        }
        Ok(key)
    }

    /// Returns the node of a clean key.
    pub(in crate::hook) fn find(&self, key: &str) -> Option<&Arc<TreeNode>> {
        self.nodes.get(&(depth(key), Arc::from(key)))
    }

    /// Returns the nodes of one depth whose keys begin with `prefix`, by key.
    pub(super) fn scan(
        &self,
        depth: usize,
        prefix: String,
    ) -> impl Iterator<Item = &Arc<TreeNode>> {
        let from = self.nodes.range((depth, Arc::from(prefix.as_str()))..);
        from.take_while(move |((own, key), _)| *own == depth && key.starts_with(&prefix))
            .map(|(_, node)| node)
    }

    /// Returns the nodes directly in a directory, by name.
    pub(in crate::hook) fn children<'t>(
        &'t self,
        key: &str,
    ) -> impl Iterator<Item = &'t Arc<TreeNode>> + use<'t> {
        self.scan(depth(key) + 1, format!("{}/", key.trim_end_matches('/')))
    }

    /// Returns all nodes below a directory, by key.
    pub(in crate::hook) fn below(&self, key: &str) -> Vec<&Arc<TreeNode>> {
        let mut all = Vec::new();
        for depth in depth(key) + 1.. {
            let count = all.len();
            all.extend(self.scan(depth, format!("{}/", key.trim_end_matches('/'))));
            if all.len() == count {
                break;
            }
        }
        all.sort_by(|one, other| one.key.cmp(&other.key));
        all
    }

    /// Returns the digest of all keys and values, as state files record it.
    pub(super) fn digest(&self) -> &str {
        self.digest.get_or_init(|| {
            let mut nodes: Vec<_> = self.nodes.values().collect();
            nodes.sort_by(|one, other| one.key.cmp(&other.key));
            digest(nodes.into_iter().flat_map(|node| {
                let kind = if node.value.is_some() { "file" } else { "dir" };
                [kind, &node.key, node.value.as_deref().unwrap_or_default()].map(str::as_bytes)
            }))
        })
    }
}

impl TreeNode {
    /// Returns the last component of its key.
    pub(in crate::hook) fn name(&self) -> &str {
        self.key.rsplit('/').next().unwrap_or_default()
    }
}

fn value_of(node: &Node) -> Option<Arc<str>> {
    (!node.dir).then(|| node.value.as_deref().unwrap_or_default().into())
}

/// Returns a key with a leading slash, and without empty components.
pub(in crate::hook) fn clean(key: &str) -> String {
    let components: Vec<&str> = key.split('/').filter(|part| !part.is_empty()).collect();
    format!("/{}", components.join("/"))
}

/// Whether a clean key is `directory` or below it.
pub(in crate::hook) fn is_within(key: &str, directory: &str) -> bool {
    let rest = key.strip_prefix(directory.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the number of components of a clean key.
fn depth(key: &str) -> usize {
    if key == "/" {
        0
    } else {
        key.matches('/').count()
    }
}
