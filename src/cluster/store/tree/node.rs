//! A node of the v2 key tree: a directory, or a key with a value (a "file").

use crate::encoding::hash;
use crate::{ClusterTime, Content, NodeView, Path, Value};

/// A file or a directory of the v2 key tree.
///
/// Keep this struct small. The tree is copy-on-write, and changing one node in a cloned tree also
/// copies the nodes stored next to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    /// The key's value; `None` for a directory.
    pub(crate) value: Option<Value>,
    /// The store index at which the node was created.
    pub(crate) created: u64,
    /// The store index of the node's last change. A directory keeps its initial index, even if its
    /// TTL or its children change.
    pub(crate) modified: u64,
    pub(crate) deadline: Option<ClusterTime>,
}

impl Node {
    pub(crate) fn new(content: &Content, index: u64, deadline: Option<ClusterTime>) -> Self {
        let value = match content {
            Content::Value(value) => Some(Value::from(&value[..])),
            Content::Directory => None,
        };
        Self {
            value,
            created: index,
            modified: index,
            deadline,
        }
    }

    /// Creates a directory without a TTL. `index` becomes its `createdIndex` and `modifiedIndex`.
    pub(crate) fn directory(index: u64) -> Self {
        Self::new(&Content::Directory, index, None)
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.value.is_none()
    }

    /// Returns the hash of the node at `path`. Members compare store hashes, so changing the
    /// formula breaks the peer protocol.
    pub(crate) fn hash(&self, path: &Path) -> u64 {
        hash::numbers([
            hash::bytes(path.text().as_bytes()),
            self.value.as_ref().map_or(0, |value| hash::bytes(value)),
            self.deadline.map_or(u64::MAX, ClusterTime::as_nanos),
            self.created,
            self.modified,
        ])
    }

    /// Returns the node as shown in responses and events at the time `now`.
    pub(crate) fn view(&self, path: &Path, now: ClusterTime) -> NodeView {
        NodeView {
            path: path.clone(),
            value: self.value.clone(),
            directory: self.is_directory(),
            deadline: self.deadline,
            ttl: self
                .deadline
                .map_or(0, |deadline| seconds_left(deadline, now)),
            modified: self.modified,
            created: self.created,
        }
    }

    /// Returns the node as shown in the event that removed it at index `index`.
    pub(crate) fn view_removed(&self, path: &Path, index: u64) -> NodeView {
        NodeView {
            path: path.clone(),
            value: None,
            directory: self.is_directory(),
            deadline: None,
            ttl: 0,
            modified: index,
            created: self.created,
        }
    }
}

/// Returns the whole seconds from `now` to `deadline`, rounded up. The result is negative for an overdue deadline.
fn seconds_left(deadline: ClusterTime, now: ClusterTime) -> i64 {
    let left = deadline.since(now);
    let over = now.since(deadline);
    let left = left.as_secs() + u64::from(left.subsec_nanos() > 0);
    left.cast_signed() - over.as_secs().cast_signed()
}
