//! Defines the content of a v2 node, which either holds a value or is a directory.

use std::sync::Arc;

use bytes::Bytes;

/// A key's value in the tree or in an event. [`Bytes`] is not used, because its handle is twice as
/// large, and a small slice can keep a large buffer in memory.
pub type Value = Arc<[u8]>;

/// The kind of v2 node that a write creates: a key with a value (a "file" in etcd's terms), or a
/// directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A file, whose value may be any bytes. JSON responses show invalid UTF-8 as replacement
    /// characters.
    Value(Bytes),
    /// A directory, which has no value and starts out empty.
    Directory,
}
