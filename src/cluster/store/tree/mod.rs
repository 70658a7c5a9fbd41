//! The v2 key tree. It is stored as one flat copy-on-write ordered map, so cloning it takes constant time.

pub(super) mod content;
pub(super) mod listing;
pub(super) mod node;
pub mod path;
pub mod reserved;
pub(super) mod walk;

use std::ops::Bound;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};

use super::{ClusterTime, Code, Error, Path};
use node::Node;

/// The nodes of the v2 keyspace, by path. The root always exists, and every other node's parent is
/// an existing directory.
///
/// Cloning is cheap, because clones share their structure (copy-on-write).
#[derive(Clone)]
pub(super) struct Tree {
    nodes: OrdMap<Path, Node>,
    /// The nodes with a deadline, earliest first; derived from `nodes`.
    deadlines: OrdSet<(ClusterTime, Path)>,
    totals: Totals,
}

/// Sums over all nodes, kept up to date with each change.
#[derive(Clone, Copy, Default)]
struct Totals {
    /// The length of all keys and values, in bytes.
    bytes: usize,
    /// The sum of the nodes' hashes, which does not depend on their order.
    hash: u64,
}

impl Totals {
    fn add(&mut self, path: &Path, node: &Node) {
        self.bytes += length(path, node);
        self.hash = self.hash.wrapping_add(node.hash(path));
    }

    fn subtract(&mut self, path: &Path, node: &Node) {
        self.bytes = self.bytes.saturating_sub(length(path, node));
        self.hash = self.hash.wrapping_sub(node.hash(path));
    }
}

impl Tree {
    pub(super) fn new() -> Self {
        Self {
            nodes: OrdMap::unit(Path::root(), Node::directory(0)),
            deadlines: OrdSet::new(),
            totals: Totals::default(),
        }
    }

    /// Returns all nodes, parents before children.
    pub(super) fn nodes(&self) -> &OrdMap<Path, Node> {
        &self.nodes
    }

    /// Returns the length of all keys and values, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.totals.bytes
    }

    /// Returns a hash of the tree's nodes. The root node is left out, because it never changes.
    pub(super) fn hash(&self) -> u64 {
        self.totals.hash
    }

    pub(super) fn get(&self, path: &Path) -> Option<&Node> {
        self.nodes.get(path)
    }

    /// Returns the node at `path`. `index` is the store index to report in an error.
    ///
    /// # Errors
    ///
    /// - [`Code::KeyNotFound`]: the key or one of its parents is missing; names the first missing one.
    /// - [`Code::NotDirectory`]: one of its parents is a file; names that file.
    pub(super) fn find(&self, path: &Path, index: u64) -> Result<&Node, Error> {
        match self.nodes.get(path) {
            Some(node) => Ok(node),
            None => Err(self.find_error(path, index)),
        }
    }

    /// Returns the direct children of the directory `path`, ordered by name.
    pub(super) fn children(&self, path: &Path) -> impl Iterator<Item = (&Path, &Node)> {
        children_after(&self.nodes, path, None)
    }

    /// Inserts or replaces the node at `path`. The parent directory must exist.
    pub(super) fn put(&mut self, path: Path, node: Node) {
        let deadline = node.deadline;
        self.totals.add(&path, &node);
        let before = self.nodes.insert(path.clone(), node);
        self.account_for_replaced(&path, before.as_ref(), deadline);
    }

    /// Replaces the node at `path`, if it exists, with the result of `change`.
    ///
    /// Returns the stored path and the previous node. The path shares its allocation with the tree,
    /// which saves memory when an event holds it.
    ///
    /// # Errors
    ///
    /// The error of `change`; the node stays as it is.
    pub(super) fn replace<E>(
        &mut self,
        path: &Path,
        change: impl FnOnce(&Node) -> Result<Node, E>,
    ) -> Result<Option<(Path, Node)>, E> {
        let Some((key, node)) = self.nodes.get_key_value_mut(path) else {
            return Ok(None);
        };

        let new = change(node)?;
        let deadline = new.deadline;
        self.totals.add(path, &new);
        let key = key.clone();
        let before = std::mem::replace(node, new);
        self.account_for_replaced(path, Some(&before), deadline);
        Ok(Some((key, before)))
    }

    fn account_for_replaced(
        &mut self,
        path: &Path,
        before: Option<&Node>,
        deadline: Option<ClusterTime>,
    ) {
        if let Some(before) = before {
            self.totals.subtract(path, before);
        }

        let old = before.and_then(|before| before.deadline);
        if old != deadline {
            self.remove_deadline(old, path.clone());
            if let Some(deadline) = deadline {
                self.deadlines.insert((deadline, path.clone()));
            }
        }
    }

    /// Creates the missing directories above `path`. `index` is the store index before the write,
    /// so the new directories are created at `index + 1`.
    ///
    /// # Errors
    ///
    /// [`Code::NotDirectory`]: an ancestor of `path` holds a value instead of being a directory.
    /// The error reports that ancestor and `index`. Nothing is created.
    pub(super) fn create_parents(&mut self, path: &Path, index: u64) -> Result<(), Error> {
        let Some(parent) = path.parent() else {
            return Ok(());
        };
        if self.get(&parent).is_some_and(Node::is_directory) {
            return Ok(());
        }

        for directory in parent.ancestors_and_self() {
            match self.nodes.get(&directory) {
                Some(node) if node.is_directory() => {}
                Some(_) => return Err(Error::at(Code::NotDirectory, &directory, index)),
                None => {
                    let node = Node::directory(index + 1);
                    self.totals.add(&directory, &node);
                    self.nodes.insert(directory, node);
                }
            }
        }
        Ok(())
    }

    /// Removes the node at `path` and all its descendants. Returns the keys of the descendants, sorted.
    pub(super) fn remove(&mut self, path: &Path) -> Box<[Path]> {
        let below = self.below(path);
        for removed in below.iter().chain([path]) {
            if let Some(node) = self.nodes.remove(removed) {
                self.totals.subtract(removed, &node);
                self.remove_deadline(node.deadline, removed.clone());
            }
        }
        below
    }

    /// Returns the expiry time and the path of the node that expires first.
    pub(super) fn next_deadline(&self) -> Option<&(ClusterTime, Path)> {
        self.deadlines.get_min()
    }

    pub(super) fn count_deadlines(&self) -> usize {
        self.deadlines.len()
    }

    /// Lists the nodes that have expired at `now`, earliest first.
    pub(super) fn list_due(&self, now: ClusterTime) -> impl Iterator<Item = &Path> {
        let deadlines = self.deadlines.iter();
        deadlines.map_while(move |(deadline, path)| (*deadline <= now).then_some(path))
    }

    /// Returns the earliest time after `time` at which a node expires.
    pub(super) fn next_deadline_after(&self, time: ClusterTime) -> Option<ClusterTime> {
        // `deadlines` is sorted by time, and then by path. Start the search at the root path, which
        // sorts first, so that no node is skipped.
        let least = (time.plus(Duration::from_nanos(1)), Path::root());
        let (deadline, _) = self.deadlines.range(least..).next()?;
        Some(*deadline)
    }

    /// Returns all keys below `path`, sorted.
    pub(super) fn below(&self, path: &Path) -> Box<[Path]> {
        let mut below = Vec::new();
        if !self.get(path).is_some_and(Node::is_directory) {
            return below.into();
        }

        for levels in 1.. {
            let found = below.len();
            below.extend(level_below(&self.nodes, path, levels).map(|(path, _)| path.clone()));
            if below.len() == found {
                break;
            }
        }
        below.into()
    }

    /// Counts the descendants of `path`, stopping at `most`.
    pub(super) fn count_below(&self, path: &Path, most: usize) -> usize {
        let mut count = 0;
        for levels in 1.. {
            let level = level_below(&self.nodes, path, levels);
            let found = level.take(most - count).count();
            count += found;
            if found == 0 {
                break;
            }
        }
        count
    }

    fn remove_deadline(&mut self, deadline: Option<ClusterTime>, path: Path) {
        if let Some(deadline) = deadline {
            self.deadlines.remove(&(deadline, path));
        }
    }

    fn find_error(&self, path: &Path, index: u64) -> Error {
        for step in path.ancestors_and_self() {
            match self.nodes.get(&step) {
                Some(node) if node.is_directory() => {}
                Some(_) => return Error::at(Code::NotDirectory, &step, index),
                None => return Error::at(Code::KeyNotFound, &step, index),
            }
        }
        Error::at(Code::KeyNotFound, path, index)
    }
}

fn length(path: &Path, node: &Node) -> usize {
    path.text().len() + node.value.as_ref().map_or(0, |value| value.len())
}

/// Returns the direct children of the directory `path` in name order, starting after `last` if it is given.
pub(super) fn children_after<'a>(
    nodes: &'a OrdMap<Path, Node>,
    path: &Path,
    last: Option<&Path>,
) -> impl Iterator<Item = (&'a Path, &'a Node)> {
    let bound = path.lower_bound_below(1);
    let from = last.map_or(Bound::Included(&bound), Bound::Excluded);
    let rest = nodes.range::<_, Path>((from, Bound::Unbounded));
    let bound = bound.clone();
    rest.take_while(move |(path, _)| {
        path.depth() == bound.depth() && path.text().starts_with(bound.text())
    })
}

/// Returns the keys exactly `levels` levels below `path`, sorted.
fn level_below<'a>(
    nodes: &'a OrdMap<Path, Node>,
    path: &Path,
    levels: u16,
) -> impl Iterator<Item = (&'a Path, &'a Node)> {
    let bound = path.lower_bound_below(levels);
    nodes.range(bound.clone()..).take_while(move |(path, _)| {
        path.depth() == bound.depth() && path.text().starts_with(bound.text())
    })
}
