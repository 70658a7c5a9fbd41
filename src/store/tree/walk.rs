//! A listing, node by node, as far as its reader takes it.

use std::sync::Arc;
use std::vec::IntoIter;

use imbl::OrdMap;

use super::children_after;
use super::node::Node;
use crate::access::{Need, Principal, Rules, Subject};
use crate::store::{ClusterTime, NodeView, Path};

/// Number of a directory's nodes that are looked up at once.
const BATCH: usize = 256;

/// The keys that a listing shows. Nothing below others is shown.
#[derive(Default)]
pub(crate) struct Shown {
    /// Hidden ones too.
    pub(crate) hidden: bool,
    /// Only those that this caller may read.
    pub(crate) caller: Option<(Arc<Rules>, Principal)>,
    /// The name that `${host}` stands for.
    pub(crate) host: Option<Box<str>>,
}

/// One step of a listing. The nodes below a node come between its beginning and its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// A node begins.
    Begin {
        /// The node.
        node: NodeView,
        /// Its place.
        place: Place,
    },
    /// The last node that began and has not ended ends.
    End {
        /// Whether nodes below it were listed.
        has_nodes: bool,
        /// The index of its last change.
        modified: u64,
        /// The index of its creation.
        created: u64,
    },
    /// Many nodes were looked up, and none of them is listed.
    Skipped,
}

/// The place of a node in a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The node that was read.
    Top,
    /// The first one listed below its directory.
    First,
    /// A later one.
    Later,
}

/// A listing of the tree as it was when its node was found. It holds a clone of the tree, which shares its structure,
/// and never more than a few nodes.
pub struct Walk {
    tree: OrdMap<Path, Node>,
    recursive: bool,
    shown: Shown,
    now: ClusterTime,
    /// The node that was found, until it begins.
    first: Option<(Path, Node)>,
    /// The nodes that have begun and not ended, the deepest last.
    open: Vec<OpenNode>,
}

struct OpenNode {
    path: Path,
    modified: u64,
    created: u64,
    /// Whether there may be more nodes below it to look up.
    has_more: bool,
    /// The last one that was looked up.
    last: Option<Path>,
    /// The nodes that were looked up and are not listed yet.
    next: IntoIter<(Path, Node)>,
    /// Whether one was listed.
    has_nodes: bool,
}

impl Walk {
    /// The listing of `node` at `path` in `tree`, with all levels below it if `recursive`, at the time `now`.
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

    /// Whether all nodes have ended.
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
    /// Look up the next nodes below this one.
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
    /// Whether a listing shows the node at `path`, and what is below it.
    fn includes(&self, path: &Path) -> bool {
        let may_read = |(rules, caller): &(Arc<Rules>, Principal)| {
            let host = self.host.as_deref();
            rules.allows(Subject { caller, host }, Need::Read, path.text())
        };
        (self.hidden || !path.is_hidden()) && self.caller.as_ref().is_none_or(may_read)
    }
}
