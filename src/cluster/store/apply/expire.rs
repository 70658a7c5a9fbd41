//! Removes v2 nodes whose TTL has run out. Expiry goes through the Raft log, so all members remove
//! the same nodes.

use std::sync::Arc;

use super::super::{Action, Event, Store};
use crate::state::counters::Counter;

/// Maximum number of expired nodes that one log entry removes. The leader proposes further entries for the rest.
pub(crate) const EXPIRE_MAX: usize = 1000;

impl Store {
    /// Removes up to `EXPIRE_MAX` nodes whose deadline has passed, the earliest first. Each removal
    /// produces its own event.
    pub(super) fn expire(&mut self, events: &mut Vec<Arc<Event>>) {
        for _ in 0..EXPIRE_MAX {
            let due = self.tree.next_deadline();
            let Some((_, path)) = due.filter(|(deadline, _)| *deadline <= self.clock).cloned()
            else {
                break;
            };
            let Some(node) = self.tree.get(&path).cloned() else {
                break;
            };

            let event = self.remove_node(Action::Expire, &path, &node);
            self.counters.count(Counter::ExpireCount);
            self.publish(event, events);
        }
    }
}
