//! Defines v2 events. An event describes an operation on a node, and serves both as the response to
//! the client and as the notification to watchers.

use super::{ClusterTime, Path, Value};

/// The operation that produced an event, shown as `action` in v2 responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// An operation that changed nothing, such as a read in a transaction.
    Get,
    /// The node was created or replaced.
    Set,
    /// The node was created at a key that did not exist.
    Create,
    /// The value or TTL of an existing node was changed.
    Update,
    /// The node was removed by a request without `prevValue` or `prevIndex`.
    Delete,
    /// The key's value was replaced by a write whose `prevValue` or `prevIndex` condition matched.
    CompareAndSwap,
    /// The key was removed by a request whose `prevValue` or `prevIndex` condition matched.
    CompareAndDelete,
    /// The node was removed because its time to live ended.
    Expire,
}

/// A node as shown in an event, without the nodes below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    /// The node's absolute path, shown as `key` in responses.
    pub path: Path,
    /// The key's value; `None` for a directory or a removed node.
    pub value: Option<Value>,
    /// Whether the node is a directory. Also true for a directory that the event has removed.
    pub directory: bool,
    /// The time at which the node expires, on the cluster's clock.
    pub deadline: Option<ClusterTime>,
    /// The seconds until expiry at the time of the event, rounded up. Responses omit a TTL of 0. The TTL is negative if the
    /// deadline has passed and no leader has removed the node yet.
    pub ttl: i64,
    /// The store index of the node's last change.
    pub modified: u64,
    /// The store index at which the node was created.
    pub created: u64,
}

/// A change to a v2 key or directory, as sent to the writing client and to watchers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The operation that caused the event, such as `set` or `expire`.
    pub action: Action,
    /// The node after the change. Its `modified` field is the event's index.
    pub node: NodeView,
    /// The node before the change, if it existed. It is boxed to save memory, because most events have none.
    pub prev_node: Option<Box<NodeView>>,
    /// The keys below `node` that were removed with it, sorted. Watchers of these keys receive the event too.
    pub removed: Box<[Path]>,
}

impl Event {
    /// Returns the store index at which this change happened.
    pub fn index(&self) -> u64 {
        self.node.modified
    }

    /// Returns whether the event created a node, in which case the HTTP status is 201 instead of 200.
    pub fn created(&self) -> bool {
        match self.action {
            Action::Create => true,
            Action::Set => self.prev_node.is_none(),
            Action::Get
            | Action::Update
            | Action::Delete
            | Action::CompareAndSwap
            | Action::CompareAndDelete
            | Action::Expire => false,
        }
    }
}
