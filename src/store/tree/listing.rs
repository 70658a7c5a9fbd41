//! The result of a read: a node, and the listing of a directory.

use std::sync::Arc;

use imbl::OrdMap;

use super::node::Node;
use super::walk::Shown;
use crate::access::{Rules, Subject};
use crate::store::{ClusterTime, NodeView, Path, Step, Walk};

/// The node that a read found: a cheap handle, which is created under the lock and listed after it is released.
pub struct FoundNode {
    path: Path,
    node: Node,
    /// For a directory: the tree at that time.
    tree: Option<OrdMap<Path, Node>>,
    /// The keys that a listing shows.
    shown: Shown,
}

/// A node with the nodes below it, as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// The node.
    pub node: NodeView,
    /// Its children by name, hidden ones only if requested; empty for a file, and for the directories below the
    /// requested one unless the listing is recursive.
    pub nodes: Vec<Listing>,
}

impl FoundNode {
    /// The `node` at `path` in `tree`.
    pub(crate) fn new(path: &Path, node: &Node, tree: &OrdMap<Path, Node>) -> Self {
        Self {
            path: path.clone(),
            node: node.clone(),
            tree: node.is_directory().then(|| tree.clone()),
            shown: Shown::default(),
        }
    }

    /// The same node, with hidden keys in its listing if `hidden`.
    #[must_use]
    pub fn with_hidden(mut self, hidden: bool) -> Self {
        self.shown.hidden = hidden;
        self
    }

    /// The same node, with only those keys in its listing that `caller` may read; nothing below others is shown.
    #[must_use]
    pub(crate) fn visible_to<'a>(
        mut self,
        caller: impl Into<Subject<'a>>,
        rules: &Arc<Rules>,
    ) -> Self {
        let Subject { caller, host } = caller.into();
        self.shown.host = host.filter(|_| self.is_directory()).map(Box::from);
        self.shown.caller = rules.enabled.then(|| (rules.clone(), caller.clone()));
        self
    }

    /// Whether it is a directory.
    pub fn is_directory(&self) -> bool {
        self.node.is_directory()
    }

    /// The node at the time `now`.
    pub fn view(&self, now: ClusterTime) -> NodeView {
        self.node.view(&self.path, now)
    }

    /// The node with its children, or with all nodes below it if `recursive`, at the time `now`; one after the other.
    pub fn walk(self, recursive: bool, now: ClusterTime) -> Walk {
        let tree = self.tree.unwrap_or_default();
        Walk::new((self.path, self.node), tree, recursive, self.shown, now)
    }

    /// The same as [`FoundNode::walk`], as a whole.
    pub fn listing(self, recursive: bool, now: ClusterTime) -> Listing {
        let mut whole = Listing {
            node: self.view(now),
            nodes: Vec::new(),
        };
        // The nodes that have begun below it.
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
