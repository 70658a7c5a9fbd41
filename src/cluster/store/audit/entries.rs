//! Converts a [`HistoryCommand`] to log entries, and executes it from them.
//!
//! From cluster version 8 on, the entries of an apply have only what differs, and none of them is large.

use std::sync::Arc;

use bytes::Bytes;

use oxetcd_base::access::Author;

use super::codec::{decode_history_entry, encode_edits, encode_history_command, encode_part};
use super::command::{HistoryCommand, HistoryOperation, LoggedCommand};
use super::uploads::{self, PART_BYTES_MAX};
use crate::encoding::binary::Reader;
use crate::migrate::Feature;
use crate::{CommandId, Event, Store};

impl Store {
    /// Returns the bodies of the log entries that execute `command`. The caller must have checked
    /// the command against this store, and must commit the entries one after the other.
    pub fn encode_order(&self, command: &HistoryCommand) -> Vec<Bytes> {
        let encoded = if let HistoryOperation::Apply(request) = &command.order
            && let Some((request, edits)) = self.reduce_apply(request)
        {
            encode_edits(command.token, &command.caller, &request, &edits)
        } else {
            encode_history_command(command)
        };

        if encoded.len() <= PART_BYTES_MAX {
            return vec![encoded];
        }
        let parts = uploads::split(&encoded);
        parts
            .map(|part| encode_part(&command.caller, &part))
            .collect()
    }

    /// Applies one of the entries from [`Store::encode_order`].
    pub(crate) fn apply_history_entry(
        &mut self,
        logged: &LoggedCommand,
        author: Option<&Author>,
        id: Option<CommandId>,
        events: &mut Vec<Arc<Event>>,
    ) {
        match logged {
            LoggedCommand::Whole(command) => self.apply_order(command, author, id, events),
            LoggedCommand::Watch(update) => self.update_watched_keys(update),
            LoggedCommand::Events { id, statuses } => self.add_event_statuses(*id, statuses),
            LoggedCommand::Edits { .. } | LoggedCommand::Part(_)
                if !self.accepts(Feature::LargeApplies) => {}

            LoggedCommand::Edits {
                token,
                caller,
                request,
                edits,
            } => {
                if let Some(request) = self.restore_apply(request, edits) {
                    let command = HistoryCommand {
                        token: *token,
                        caller: caller.clone(),
                        order: HistoryOperation::Apply(request),
                    };
                    self.apply_order(&command, author, id, events);
                }
            }

            LoggedCommand::Part(part) => {
                let now = self.read_wall_clock() / 1_000_000_000;
                let encoded = self.audit.uploads.add(part, now);
                let whole =
                    encoded.and_then(|bytes| decode_history_entry(Reader::new(&bytes)).ok());
                if let Some(whole) = whole {
                    self.apply_history_entry(&whole, author, id, events);
                }
            }
        }
    }

    /// Drops the parts of commands that their proposers have given up, since those may hold secrets.
    #[inline]
    pub(crate) fn drop_abandoned_uploads(&mut self) {
        if !self.audit.uploads.is_empty() {
            let now = self.read_wall_clock() / 1_000_000_000;
            self.audit.uploads.drop_abandoned(now);
        }
    }
}
