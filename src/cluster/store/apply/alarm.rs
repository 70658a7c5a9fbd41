//! Raising and clearing the alarms of members, and refusing the writes that an alarm blocks.

use super::super::{Action, Alarm, AlarmChange, Code, Command, Error, Event, Path, Store};
use crate::migrate::Rule;
use crate::tree::node::Node;

impl Store {
    /// Raises or ends an alarm of a member. Alarms of removed members are ignored.
    pub(super) fn set_alarm(&mut self, change: AlarmChange) -> Event {
        if self.members.get(change.member).is_some() {
            self.alarms.set(change);
        }
        self.no_change_response(Action::Update)
    }

    /// Describes an alarm for users. For a quota alarm, also suggests a compaction if there are old v3 versions to free.
    pub fn explain_alarm(&self, alarm: Alarm) -> String {
        let total = self.size().bytes;
        let keyspace = self.keyspace();
        if alarm != Alarm::Quota || keyspace.past_bytes() == 0 {
            return alarm.reason().to_owned();
        }

        // Report the old versions as a percentage of the store's size, not of the quota. The store
        // does not know the quota, which is a per-member setting.
        format!(
            "{}, and {} % of it are old v3 versions: run 'etcdctl v3 compact {}', and delete keys if that is not enough",
            alarm.reason(),
            (keyspace.past_bytes() as u64 * 100 / total as u64).max(1),
            keyspace.revision()
        )
    }

    /// Fails if the command needs storage space while an alarm, such as the quota alarm, blocks
    /// writes.
    pub(super) fn check_space(&self, command: &Command) -> Result<(), Error> {
        let Some(mut alarm) = self.write_stop().filter(|_| command.needs_space()) else {
            return Ok(());
        };

        // Ignore the quota alarm for a write that does not grow the v2
        // tree. Other alarms can still block the write.
        if alarm == Alarm::Quota
            && self.follows(Rule::QuotaRefusesOnlyGrowth)
            && !self.would_grow(command)
        {
            match self.write_stop_ignoring(|alarm| alarm == Alarm::Quota) {
                Some(other) => alarm = other,
                None => return Ok(()),
            }
        }

        Err(Error {
            code: Code::Alarm,
            cause: format!("{}: {}", alarm.name(), self.explain_alarm(alarm)),
            index: self.index,
        })
    }

    /// Returns the alarm that stops writes, if any, disregarding the alarms that satisfy
    /// `is_ignored`.
    pub fn write_stop_ignoring(&self, is_ignored: impl Fn(Alarm) -> bool) -> Option<Alarm> {
        self.alarms
            .without(is_ignored)
            .stops_writes(self.members.entries().count())
    }

    /// Returns whether the command would enlarge the tree. It does a dry run on a clone of the store, so that conditions and
    /// transaction branches are taken into account.
    fn would_grow(&self, command: &Command) -> bool {
        let mut trial = self.clone();
        trial.execute(command, &mut Vec::new()).is_ok() && trial.tree.bytes() > self.tree.bytes()
    }

    /// Returns a placeholder event, as the response to a command that changes no key. Watches do
    /// not receive this event, and the store index does not advance.
    pub(crate) fn no_change_response(&self, action: Action) -> Event {
        Event {
            action,
            node: Node::directory(self.index).view(&Path::root(), self.clock),
            prev_node: None,
            removed: Box::default(),
        }
    }
}
