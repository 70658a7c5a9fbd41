//! Lazy, node-by-node iteration over a directory listing.

use std::sync::Arc;
use std::vec::IntoIter;

use imbl::OrdMap;

use oxetcd_base::access::site_grants::SiteGrants;
use oxetcd_base::access::{Need, Principal, Rules, Subject};

use super::children_after;
use super::node::Node;
use crate::{ClusterTime, NodeView, Path};

/// Number of a directory's children that are fetched from the tree in one batch.
const BATCH: usize = 256;

/// The filter that selects which nodes a directory listing shows. Excluding a directory also
/// excludes everything below it.
#[derive(Default)]
pub(crate) struct Shown {
    /// Whether to include hidden keys, whose names begin with `_`.
    pub(crate) hidden: bool,
    /// The access rules and the caller, used to hide the keys that the caller may not read. `None`
    /// disables this filter.
    pub(crate) caller: Option<(Arc<Rules>, Principal)>,
    /// Boxed, because every read moves this filter, and few reads are listings by a host.
    pub(crate) host: Option<Box<ListingHost>>,
}

/// The enrolled host that has requested a listing.
pub(crate) struct ListingHost {
    /// The name that `${host}` expands to in the caller's permissions.
    pub(crate) name: Box<str>,
    pub(crate) grants: Option<Arc<SiteGrants>>,
}

/// One step of a depth-first listing. A node's descendants come between its `Begin` and `End` steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The start of a node, before its children.
    Begin {
        /// The node, without its children.
        node: NodeView,
        /// Whether the node is the root of the listing, a first child, or a later child.
        place: Place,
    },
    /// The end of a node in the listing. It follows the node's children, like a closing bracket.
    End {
        /// Whether any children of the node were listed.
        has_nodes: bool,
        /// The store index of the node's last change.
        modified: u64,
        /// The store index at which the node was created.
        created: u64,
    },
    /// No output, because a whole batch of nodes was filtered out. Returning this step keeps one
    /// call to `next` from scanning an unbounded number of nodes.
    Skipped,
}

/// A node's position relative to its parent and siblings in a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The requested node, which is the root of the listing.
    Top,
    /// The first listed child of a directory.
    First,
    /// Any child of a directory after the first one in the listing.
    Later,
}

/// An iterator over the nodes of a directory listing. It holds a copy-on-write clone of the tree,
/// so later writes do not affect it. It buffers only one batch of nodes per directory level.
pub struct Walk {
    tree: OrdMap<Path, Node>,
    recursive: bool,
    shown: Shown,
    now: ClusterTime,
    /// The node at which the walk starts. `None` once its [`Step::Begin`] has been emitted.
    first: Option<(Path, Node)>,
    /// The stack of nodes whose [`Step::End`] is still to come, the deepest last.
    open: Vec<OpenNode>,
}

struct OpenNode {
    path: Path,
    modified: u64,
    created: u64,
    has_more: bool,
    /// The last fetched child, after which the next batch starts.
    last: Option<Path>,
    /// The children in the current batch that have not been emitted yet.
    next: IntoIter<(Path, Node)>,
    /// Whether any child has been listed.
    has_nodes: bool,
}

impl Walk {
    /// Starts a listing of `node`, which is at `path` in `tree`. Includes all descendants if `recursive`. TTLs are
    /// computed for the time `now`.
    pub(crate) fn new(
        (path, node): (Path, Node),
        tree: OrdMap<Path, Node>,
        recursive: bool,
        shown: Shown,
        now: ClusterTime,
    ) -> Self {
        Self {
            tree,
            recursive,
            shown,
            now,
            first: Some((path, node)),
            open: Vec::new(),
        }
    }

    /// Returns whether the walk is finished, so that `next` would return `None`.
    pub fn has_ended(&self) -> bool {
        self.first.is_none() && self.open.is_empty()
    }

    fn begin(&mut self, path: Path, node: Node, place: Place) -> Step {
        let is_listed = self.recursive || place == Place::Top;
        let view = node.view(&path, self.now);
        self.open.push(OpenNode {
            path,
            modified: node.modified,
            created: node.created,
            has_more: is_listed && node.is_directory(),
            last: None,
            next: Vec::new().into_iter(),
            has_nodes: false,
        });
        Step::Begin { node: view, place }
    }
}

impl Iterator for Walk {
    type Item = Step;

    fn next(&mut self) -> Option<Step> {
        if let Some((path, node)) = self.first.take() {
            return Some(self.begin(path, node, Place::Top));
        }

        let open = self.open.last_mut()?;
        if open.has_more && open.next.len() == 0 {
            open.look_up(&self.tree, &self.shown);
            if open.has_more && open.next.len() == 0 {
                return Some(Step::Skipped);
            }
        }

        if let Some((path, node)) = open.next.next() {
            let place = if std::mem::replace(&mut open.has_nodes, true) {
                Place::Later
            } else {
                Place::First
            };
            return Some(self.begin(path, node, place));
        }

        let ended = self.open.pop()?;
        Some(Step::End {
            has_nodes: ended.has_nodes,
            modified: ended.modified,
            created: ended.created,
        })
    }
}

impl OpenNode {
    /// Fetches and filters the next batch of this node's children.
    fn look_up(&mut self, tree: &OrdMap<Path, Node>, shown: &Shown) {
        let nodes = children_after(tree, &self.path, self.last.as_ref()).take(BATCH);
        let mut nodes: Vec<_> = nodes
            .map(|(path, node)| (path.clone(), node.clone()))
            .collect();
        self.has_more = nodes.len() == BATCH;
        self.last = nodes.last().map(|(path, _)| path.clone());

        nodes.retain(|(path, _)| shown.includes(path));
        self.next = nodes.into_iter();
    }
}

impl Shown {
    /// Returns whether a listing includes the node at `path`. If not, the node's descendants are
    /// omitted too.
    fn includes(&self, path: &Path) -> bool {
        let may_read = |(rules, caller): &(Arc<Rules>, Principal)| {
            let host = self.host.as_deref();
            let subject = Subject {
                caller,
                host: host.map(|host| &*host.name),
                grants: host.and_then(|host| host.grants.as_ref()),
            };
            rules.allows(subject, Need::Read, path.text())
        };
        (self.hidden || !path.is_hidden()) && self.caller.as_ref().is_none_or(may_read)
    }
}
