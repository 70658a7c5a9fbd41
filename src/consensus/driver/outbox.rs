//! The trait through which the driver sends to other members.

use crate::cluster::Member;
use crate::consensus::message::Message;

/// Sends messages to other members. Never blocks: a message that cannot be queued is dropped, which Raft
/// tolerates.
pub trait Outbox: Send + 'static {
    /// Queues a message, or drops it.
    fn send(&mut self, message: Message);

    /// Sets the current members; messages to any other id are dropped.
    fn set_members(&mut self, members: &[Member]);
}
