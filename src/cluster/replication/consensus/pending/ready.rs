//! Tracks the `Ready`s (batches of work from the raft crate) whose writes are not on disk yet, and
//! the messages that must wait for those writes.
//!
//! `Ready`s are numbered, and each counts as persisted only once all earlier ones are. A `Ready`
//! with nothing to write therefore still waits for the writes before it.

use std::collections::VecDeque;

use crate::consensus::message::Message;

/// The batches of work from the raft crate (`Ready`s) whose writes are not on disk yet, oldest
/// first.
#[derive(Default)]
pub(crate) struct PendingReadies {
    pending: VecDeque<PendingReady>,
}

/// A batch of work from the raft crate (a `Ready`) that is waiting for the WAL to be synced.
pub(crate) struct PendingReady {
    /// The sequence number that the raft crate gave the `Ready`.
    pub(crate) number: u64,
    pub(crate) has_write: bool,
    /// Whether the `Ready` changes the term or vote. This member must not send messages in the new
    /// term until the `Ready` is synced.
    pub(crate) has_vote: bool,
    /// The messages that may be sent only after the `Ready` is synced.
    pub(crate) messages: Vec<Message>,
}

impl PendingReadies {
    /// Appends a `Ready`, which must be newer than all pending ones.
    pub(crate) fn add(&mut self, ready: PendingReady) {
        self.pending.push_back(ready);
    }

    /// Returns whether a change of term or vote is not on disk yet.
    pub(crate) fn has_vote(&self) -> bool {
        self.pending.iter().any(|ready| ready.has_vote)
    }

    /// Returns the sequence number of the oldest `Ready` whose write is not on disk yet.
    pub(crate) fn oldest_write(&self) -> Option<u64> {
        let mut writes = self.pending.iter().filter(|ready| ready.has_write);
        writes.next().map(|ready| ready.number)
    }

    /// Removes the `Ready` batches that no longer wait for the disk. `number` is the last batch
    /// that was synced, or 0 if nothing new was synced.
    ///
    /// Returns the number of the last removed batch, and the messages that can now be sent. Returns
    /// `None` if nothing was removed.
    pub(crate) fn take_persisted(&mut self, number: u64) -> Option<(u64, Vec<Message>)> {
        let mut reached = None;
        let mut messages = Vec::new();
        // A batch with nothing to write waits only for the batches before it.
        while let Some(ready) = self
            .pending
            .pop_front_if(|ready| ready.number <= number || !ready.has_write)
        {
            reached = Some(ready.number);
            messages.extend(ready.messages);
        }
        reached.map(|reached| (reached, messages))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ready(number: u64, has_write: bool) -> PendingReady {
        PendingReady {
            number,
            has_write,
            has_vote: has_write && number == 1,
            messages: Vec::new(),
        }
    }

    #[test]
    fn a_ready_without_a_write_waits_only_for_those_before_it() {
        let mut readies = PendingReadies::default();
        readies.add(ready(1, false));
        assert_eq!(readies.take_persisted(0).map(|(n, _)| n), Some(1));
        readies.add(ready(2, true));
        readies.add(ready(3, false));
        readies.add(ready(4, true));
        assert_eq!(readies.take_persisted(0).map(|(n, _)| n), None);
        assert_eq!(readies.take_persisted(2).map(|(n, _)| n), Some(3));
        assert_eq!(readies.take_persisted(4).map(|(n, _)| n), Some(4));
    }

    #[test]
    fn remembers_a_vote_that_is_not_on_disk() {
        let mut readies = PendingReadies::default();
        readies.add(ready(1, true));
        assert!(readies.has_vote());
        readies.take_persisted(1);
        assert!(!readies.has_vote());
    }
}
