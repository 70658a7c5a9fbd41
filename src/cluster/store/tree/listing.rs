//! The result of a v2 read: the node that was found and, for a directory, the nodes below it.

use std::sync::Arc;

use imbl::OrdMap;

use oxetcd_base::access::{Rules, Subject};

use super::node::Node;
use super::walk::{ListingHost, Shown};
use crate::{ClusterTime, NodeView, Path, Step, Walk};

/// A cheap handle to the node that a read found. Create it under the store's lock, and call `walk`
/// or `listing` after releasing the lock.
pub struct FoundNode {
    path: Path,
    node: Node,
    /// A snapshot of the tree at the time of the read, if the node is a directory.
    tree: Option<OrdMap<Path, Node>>,
    /// The filter for the listing. It omits keys that the caller may not read, and includes hidden
    /// keys only on request.
    shown: Shown,
}

/// A v2 node with its children, built completely in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// The key or directory that was listed. Its children are in `nodes`.
    pub node: NodeView,
    /// The node's children, sorted by name. Hidden children, whose names start with `_`, are
    /// included only on request.
    ///
    /// Empty if the node is not a directory. A non-recursive listing fills this field only at the
    /// top level.
    pub nodes: Vec<Listing>,
}

impl FoundNode {
    pub(crate) fn new(path: &Path, node: &Node, tree: &OrdMap<Path, Node>) -> Self {
        Self {
            path: path.clone(),
            node: node.clone(),
            tree: node.is_directory().then(|| tree.clone()),
            shown: Shown::default(),
        }
    }

    /// Sets whether the listing includes hidden keys, whose names start with `_`.
    #[must_use]
    pub fn with_hidden(mut self, hidden: bool) -> Self {
        self.shown.hidden = hidden;
        self
    }

    /// Restricts the listing to the keys that `caller` may read. Nothing below an unreadable directory is shown.
    #[must_use]
    pub fn visible_to<'a>(mut self, caller: impl Into<Subject<'a>>, rules: &Arc<Rules>) -> Self {
        let Subject {
            caller,
            host,
            grants,
        } = caller.into();
        if let Some(name) = host
            && self.is_directory()
        {
            self.shown.host = Some(Box::new(ListingHost {
                name: name.into(),
                grants: grants.cloned(),
            }));
        }
        self.shown.caller = rules.enabled.then(|| (rules.clone(), caller.clone()));
        self
    }

    /// Returns whether the node was a directory at the time of the read.
    pub fn is_directory(&self) -> bool {
        self.node.is_directory()
    }

    /// Returns the node without its children, with the TTL that remains at `now`.
    pub fn view(&self, now: ClusterTime) -> NodeView {
        self.node.view(&self.path, now)
    }

    /// Iterates over the node and its children, or all its descendants if `recursive`. TTLs are computed for `now`.
    pub fn walk(self, recursive: bool, now: ClusterTime) -> Walk {
        let tree = self.tree.unwrap_or_default();
        Walk::new((self.path, self.node), tree, recursive, self.shown, now)
    }

    /// Collects the nodes of [`FoundNode::walk`] into a tree.
    pub fn listing(self, recursive: bool, now: ClusterTime) -> Listing {
        let mut whole = Listing {
            node: self.view(now),
            nodes: Vec::new(),
        };

        // Keep the nodes that have begun but not ended on a stack. Each `Step::End` pops one node
        // and attaches it to its parent.
        let mut open: Vec<Listing> = Vec::new();
        for step in self.walk(recursive, now).skip(1) {
            match step {
                Step::Begin { node, .. } => open.push(Listing {
                    node,
                    nodes: Vec::new(),
                }),
                Step::Skipped => {}
                Step::End { .. } => {
                    if let Some(ended) = open.pop() {
                        let above = open.last_mut().unwrap_or(&mut whole);
                        above.nodes.push(ended);
                    }
                }
            }
        }
        whole
    }
}
