//! Replays a member's log on its store while the member does not run.

use oxetcd_replication::consensus::command_of;
use oxetcd_replication::wal::{Entry, EntryKind};
use oxetcd_store::{Store, codec};
use oxetcd_system::host::Failure;

/// Applies all entries after the snapshot. It takes their payloads, so that the log and the store do not both hold the data.
pub(crate) fn replay(store: &mut Store, entries: &mut [Entry]) -> Result<(), Failure> {
    let mut events = Vec::new();
    for entry in entries {
        let data = std::mem::take(&mut entry.data);
        let command = match entry.kind {
            EntryKind::Command => Some(data),
            EntryKind::Membership => command_of(data),
        };
        let unreadable =
            || Failure::Directory(format!("entry {} of the log cannot be read", entry.index));
        let command = command.ok_or_else(unreadable)?;
        // A new leader's first entry is empty.
        if !command.is_empty() {
            let stamped = codec::decode_entry(&command).map_err(|_| unreadable())?;
            // Its result was sent to the client, if at all, before.
            let _ = store.apply_entry(&stamped, entry.term, &mut events);
            events.clear();
        }
    }
    Ok(())
}
