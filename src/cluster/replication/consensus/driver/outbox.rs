//! The trait through which the Raft event loop sends messages to other members.

use oxetcd_base::cluster::Member;

use crate::consensus::message::Message;

/// A non-blocking sender of messages to other members. It drops a message that cannot be queued, which Raft tolerates.
pub trait Outbox: Send + 'static {
    /// Queues a message for the member `message.to`. The caller is not told if the message is
    /// dropped.
    fn send(&mut self, message: Message);

    /// Sets the current members; messages to any other id are dropped.
    fn set_members(&mut self, members: &[Member]);
}
