//! Adapters for the raft crate: its messages, storage and logger.

pub(super) mod convert;
pub(super) mod message_check;
pub(super) mod raft_log;
pub(super) mod raft_logger;
