//! Defines what a v2 node can be written as: a file with a value, or a directory.

use std::sync::Arc;

use bytes::Bytes;

/// A value in the tree or in an event. The handle is half the size of [`Bytes`]. It also has its own allocation, so it
/// cannot keep a larger buffer in memory.
pub type Value = Arc<[u8]>;

/// The kind of node that a write creates: a file with a value, or a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A file with this value: any bytes. JSON shows invalid UTF-8 with replacement characters.
    Value(Bytes),
    /// A directory, which has no value and starts out empty.
    Directory,
}
