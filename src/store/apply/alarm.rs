//! Alarms of members.

use super::super::{Action, Alarm, AlarmChange, Code, Command, Error, Event, Path, Store};
use crate::cluster::ClusterVersion;
use crate::store::tree::node::Node;

impl Store {
    /// Raise an alarm of a member, or end it. The alarm of a member that was removed is ignored.
    pub(super) fn set_alarm(&mut self, change: AlarmChange) -> Event {
        if self.members.get(change.member).is_some() {
            self.alarms.set(change);
        }
        self.answer_without_change(Action::Update)
    }

    /// Returns the reason of an alarm, with the command that frees old v3 versions if there are any.
    pub(crate) fn explain_alarm(&self, alarm: Alarm) -> String {
        let (total, keyspace) = (self.size().bytes, self.keyspace());
        if alarm != Alarm::Quota || keyspace.past_bytes() == 0 {
            return alarm.reason().to_owned();
        }
        // The quota is a setting of each member, and not known here.
        format!(
            "{}, and {} % of it are old v3 versions: run 'etcdctl v3 compact {}', and delete keys if that is not enough",
            alarm.reason(),
            (keyspace.past_bytes() as u64 * 100 / total as u64).max(1),
            keyspace.revision()
        )
    }

    /// Fails if an alarm stops the command.
    pub(super) fn check_space(&self, command: &Command) -> Result<(), Error> {
        let Some(mut alarm) = self.write_stop().filter(|_| command.needs_space()) else {
            return Ok(());
        };
        if alarm == Alarm::Quota && self.version >= ClusterVersion::V2 && !self.would_grow(command)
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

    /// Returns [`Store::write_stop`] as it would be without the ignored alarms.
    pub(crate) fn write_stop_ignoring(&self, is_ignored: impl Fn(Alarm) -> bool) -> Option<Alarm> {
        self.alarms
            .without(is_ignored)
            .stops_writes(self.members.entries().count())
    }

    /// Tries the command on a clone, which covers every verb, condition and transaction branch alike.
    fn would_grow(&self, command: &Command) -> bool {
        let mut trial = self.clone();
        trial.execute(command, &mut Vec::new()).is_ok() && trial.tree.bytes() > self.tree.bytes()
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
