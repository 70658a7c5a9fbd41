//! The content of a node.

use std::sync::Arc;

use bytes::Bytes;

/// A value in the tree or in an event. It is half the size of [`Bytes`], and is never a part of a larger buffer, which it would
/// keep in memory.
pub type Value = Arc<[u8]>;

/// The content of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A file with this value: any bytes. JSON shows invalid UTF-8 with replacement characters.
    Value(Bytes),
    /// A directory.
    Directory,
}
