//! A continuous watch: every event from an index on, in order and once, across lost connections and members.
//!
//! A task watches at one member at a time and always resumes at the index after the last event it delivered.
//! A server of this project sends the events as one stream; other servers are polled, since they lose events
//! of a stream that starts in the past. One periodic request for all watches of a client detects a dead
//! member, and a member without a quorum.

pub(super) mod continuity;
mod follow;
mod split;
pub(super) mod status;
pub(super) mod task;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;

use oxetcd_base::cluster::Address;

use super::{Client, Error, Event};
pub use status::{fetch_progress, fetch_status, fetch_unfiltered_progress};
use task::{Item, Task};

/// The subject of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchSubject {
    /// The key.
    pub key: String,
    /// Include all keys below it.
    pub recursive: bool,
    /// The first index; none for the current one.
    pub since: Option<u64>,
}

/// A change, and its JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The event.
    pub event: Event,
    /// The JSON that the server sent.
    pub json: Bytes,
}

/// An item of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchEvent {
    /// A member accepted the watch. Each change from `since` on follows.
    Established {
        /// The member.
        member: Address,
        /// The index of its store. If it is below `since`, the member is behind or its store was replaced.
        index: u64,
        /// The first index that is watched.
        since: u64,
        /// The Raft index of the member, if it sends it.
        raft_index: Option<u64>,
        /// The Raft term of the member, if it sends it.
        raft_term: Option<u64>,
    },
    /// The next change.
    Change(Arc<Change>),
    /// There are no more changes up to this index.
    Progress {
        /// The index; the watch continues after it.
        index: u64,
    },
    /// No member can be watched; all are retried without end.
    Lost {
        /// The cause for each member.
        cause: String,
    },
}

impl Item for WatchEvent {
    type Error = Error;
    const QUEUE_MAX: usize = 1024;

    fn lost(cause: String) -> Self {
        Self::Lost { cause }
    }
}

/// A running watch. It ends when it is dropped.
pub struct Watch {
    task: Task<WatchEvent>,
}

impl Watch {
    /// Starts a watch; must be called in a runtime.
    ///
    /// At most 1,024 events or 8 MiB wait for [`Watch::next`]. Then no more is read from the server; if the
    /// server ends the watch meanwhile, it is resumed at its index.
    pub fn start(client: Arc<Client>, subject: WatchSubject) -> Self {
        Self::spawn(client, subject, false)
    }

    /// Starts a watch whose events have `valueBase64` in place of each value that would contain U+FFFD.
    /// Other servers send the ordinary events.
    #[doc(hidden)]
    pub fn start_exact(client: Arc<Client>, subject: WatchSubject) -> Self {
        Self::spawn(client, subject, true)
    }

    fn spawn(client: Arc<Client>, subject: WatchSubject, is_exact: bool) -> Self {
        let task = Task::spawn(Arc::clone(&client), |failover| {
            follow::follow(client, subject, is_exact, failover)
        });
        Self { task }
    }

    /// Returns whether the last item is an `Established` that certainly continues the same store, with no event left out.
    #[doc(hidden)]
    pub fn is_continuous(&self) -> bool {
        self.task.is_continuous
    }

    /// Returns the next item. Cancel safe.
    ///
    /// # Errors
    ///
    /// An error ends the watch, and each later call returns it again:
    /// - [`Error::NoMember`] if no member could be watched at the start. Later this is a
    ///   [`WatchEvent::Lost`] instead.
    /// - [`Error::Api`] if the server refused the watch. Code 401 means that the events are no longer in the
    ///   history ([`Error::is_history_cleared`]): read the key and watch from the index of that response.
    pub async fn next(&mut self) -> Result<WatchEvent, Error> {
        self.task.next().await
    }
}
