//! The note with which a caller makes an ordinary write a change, from cluster version 11 on.
//!
//! The write keeps its own conditions and its response. It is recorded as an apply without prefixes, as the apply of a
//! single key is, and also if none of its keys is tracked or watched.

use oxetcd_base::access::{Author, WriteNote};
use oxetcd_fleet::history::WantedKeys;

use super::record::AuditRecord;
use crate::Store;
use crate::migrate::Feature;

impl Store {
    pub fn accepts_notes(&self) -> bool {
        self.accepts(Feature::WriteNotes)
    }

    /// Returns the note of a write's author, if the cluster version has notes.
    #[inline]
    pub(crate) fn find_note<'a>(&self, author: Option<&'a Author>) -> Option<&'a WriteNote> {
        author?.note.as_deref().filter(|_| self.accepts_notes())
    }

    /// Returns a copy of the store if `author` asks for an automatic undo. Only the record of a write
    /// tells whether it can be undone, so a refusal returns to this copy.
    pub(super) fn save_if_guarded(&self, author: Option<&Author>) -> Option<Self> {
        let note = self.find_note(author)?;
        note.undo_as.is_some().then(|| self.clone())
    }
}

impl AuditRecord {
    /// Gives the record of an ordinary write the terms of `note`.
    pub(super) fn add_note(&mut self, note: &WriteNote) {
        self.message.clone_from(&note.message);
        // The TTL of a directory changes no value, and cannot be undone.
        if !self.subject.is_empty() {
            return;
        }

        "apply".clone_into(&mut self.action);
        self.undo_as.clone_from(&note.undo_as);
        if note.is_awaited {
            WantedKeys::AWAITED.clone_into(&mut self.file);
        }
    }
}
