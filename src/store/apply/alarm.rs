//! Alarms of members.

use super::super::{Action, AlarmChange, Event, Path, Store};
use crate::store::tree::node::Node;

impl Store {
    /// Raise an alarm of a member, or end it. The alarm of a member that was removed is ignored.
    pub(super) fn set_alarm(&mut self, change: AlarmChange) -> Event {
        if self.members.get(change.member).is_some() {
            self.alarms.set(change);
        }
        self.answer_without_change(Action::Update)
    }

    /// The event that answers a command which changes no key. Watchers and history do not show it, and the index stays.
    pub(super) fn answer_without_change(&self, action: Action) -> Event {
        Event {
            action,
            node: Node::directory(self.index).view(&Path::root(), self.clock),
            prev_node: None,
            removed: Box::default(),
        }
    }
}
