//! Encodes and decodes images. An image is the serialized form of the whole store, as used in
//! snapshots.
//!
//! It starts with magic bytes and the cluster version. Length-prefixed records follow in this
//! order:
//!
//! 1. The header, with cluster-wide state such as the index, members and access rules.
//! 2. One record per used idempotency key (a receipt), then one per cached response.
//! 3. One record per node of the v2 tree.
//! 4. The header of the event history, then one record per event.
//! 5. The audit log, from cluster version 5 on.
//! 6. The v3 state, from cluster version 3 on.

mod decode;
mod encode;
mod event;
mod hash;
mod idempotency;
mod outline;

pub use decode::{Decoder, ImageError, Inspector, decode, version_of};
pub use encode::{CHUNK_BYTES, encode};
pub(super) use hash::hash_request;
pub use outline::Outline;

const MAGIC: &[u8; 8] = b"oxestore";
