//! Entries with a v3 command, for readers of the log outside this crate.

use bytes::Bytes;

use crate::store::mvcc::Command;
use crate::store::{ClusterTime, CommandId, LogEntry};

/// Decodes an entry into its stamp, id and command; `None` unless it is a valid v3 entry.
pub fn decode_entry(entry: &Bytes) -> Option<(ClusterTime, Option<CommandId>, Command)> {
    match super::decode_entry(entry).ok()? {
        LogEntry::V3 { stamp, id, command } => Some((stamp, id, command)),
        LogEntry::Command(_)
        | LogEntry::Raise { .. }
        | LogEntry::Renewals { .. }
        | LogEntry::Permits { .. }
        | LogEntry::ClientUrls { .. } => None,
    }
}
