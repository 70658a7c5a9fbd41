//! Applying commands to the store, with one file per kind of command.

mod access;
mod alarm;
mod announcements;
mod compare;
mod create;
mod delete;
mod expire;
mod hosts;
mod membership;
mod once;
mod permits;
mod records;
mod set;
mod transaction;
mod update;
mod version;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use expire::EXPIRE_MAX;

use oxetcd_base::access::Author;

use super::tree::node::Node;
use super::tree::reserved;
use super::{
    Absent, Action, Check, ClusterTime, Code, Command, CommandId, Error, Event, LogEntry, Outcome,
    Path, Stamped, Store,
};

impl Store {
    /// Applies the next log entry: advances the clock to its timestamp (never backwards), and
    /// executes its command.
    ///
    /// The resulting events are added to the history, and appended to `events` for delivery to
    /// watchers.
    ///
    /// Returns the command's response, or `None` for:
    ///
    /// - [`Command::Expire`], [`Command::Tick`] and [`Command::SetWallClock`].
    /// - A [`Command::RemoveMember`] for a member that has no key of its own below
    ///   `/_etcd/machines`.
    /// - A duplicate of a command that was already applied.
    ///
    /// # Errors
    ///
    /// A v2 API error; see [`Code`]. A failed command still updates the clock, the counters and the
    /// set of applied command ids.
    pub fn apply(
        &mut self,
        entry: &Stamped,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<Option<Outcome>, Error> {
        self.apply_stamped(entry, None, events)
    }

    #[inline]
    fn apply_stamped(
        &mut self,
        entry: &Stamped,
        author: Option<&Author>,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<Option<Outcome>, Error> {
        if !self.begin_entry(entry.stamp, entry.id) {
            return Ok(None);
        }
        if self.is_tracked_command(&entry.command) || self.find_note(author).is_some() {
            return self.apply_tracked_command(entry, author, events);
        }
        self.apply_command(&entry.command, events)
    }

    /// Returns the error that tells the proposing member to authorize the write again and retry it.
    pub(super) fn rules_changed_error(&self) -> Error {
        Error {
            code: Code::RulesChanged,
            cause: "the request was not carried out; send it again".to_owned(),
            index: self.index,
        }
    }

    /// Executes a command, unless one of these applies:
    ///
    /// - Its authorization is no longer valid.
    /// - It would write a reserved key.
    /// - Its idempotency key has already been used.
    /// - An active alarm blocks it.
    pub(super) fn apply_command(
        &mut self,
        mut command: &Command,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<Option<Outcome>, Error> {
        if let Command::Checked {
            check,
            command: checked,
        } = command
        {
            if !self.still_allows(*check, checked) {
                return Err(self.rules_changed_error());
            }
            command = checked;
        }

        if let Some(path) = reserved::reserved_path(command) {
            return Err(self.error(Code::Reserved, path));
        }

        if let Command::Once { key, command } = command {
            return self.apply_once(key, command, events);
        }
        self.check_space(command)?;
        self.execute(command, events)
    }

    /// Applies a Raft log entry of any kind. `term` is the entry's Raft term.
    ///
    /// Discards the result of a v3 command. Use [`Store::apply_v3_entry`] instead to get it.
    pub fn apply_entry(
        &mut self,
        entry: &LogEntry,
        term: u64,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<Option<Outcome>, Error> {
        self.apply_entry_by(entry, None, term, events)
    }

    fn apply_entry_by(
        &mut self,
        entry: &LogEntry,
        author: Option<&Author>,
        term: u64,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<Option<Outcome>, Error> {
        match entry {
            LogEntry::Command(stamped) => self.apply_stamped(stamped, author, events),
            LogEntry::Authored { author, entry } => {
                let action = self.describe_entry(entry);
                let outcome = self.apply_entry_by(entry, Some(author), term, events)?;
                if let Some(action) = action {
                    self.record_action(action, Some(author), entry.id());
                }
                Ok(outcome)
            }
            LogEntry::History { stamp, id, command } => {
                if !self.begin_entry(*stamp, *id) {
                    return Ok(None);
                }
                self.apply_history_entry(command, author, *id, events);
                Ok(Some(self.no_change_response(Action::Update).into()))
            }
            LogEntry::Raise { stamp, id, raise } => {
                if !self.begin_entry(*stamp, *id) {
                    return Ok(None);
                }
                Ok(Some(self.raise_version(raise)?.into()))
            }
            LogEntry::V3 { stamp, id, command } => {
                self.apply_v3_entry(*stamp, *id, term, command, author);
                Ok(None)
            }
            LogEntry::Renewals {
                stamp,
                id,
                renewals,
            } => {
                self.apply_renewals(*stamp, *id, term, renewals);
                Ok(None)
            }
            LogEntry::KeyRenewals { stamp, id, command } => {
                if !self.begin_entry(*stamp, *id) {
                    return Ok(None);
                }
                self.apply_key_renewals(command, term).map(Some)
            }
            LogEntry::Permits { stamp, id, change } => {
                if self.begin_entry(*stamp, *id) {
                    self.change_permits(change);
                }
                Ok(None)
            }
            LogEntry::Hosts { stamp, id, change } => {
                if !self.begin_entry(*stamp, *id) {
                    return Ok(None);
                }
                Ok(Some(self.apply_host_change(change)?.into()))
            }
            LogEntry::Records { stamp, id, change } => {
                if !self.begin_entry(*stamp, *id) {
                    return Ok(None);
                }
                Ok(Some(self.replay_record_change(change)?.into()))
            }
            LogEntry::Decision {
                stamp,
                id,
                decision,
            } => {
                if !self.begin_entry(*stamp, *id) {
                    return Ok(None);
                }
                Ok(Some(
                    self.apply_decision(decision, author, term, events)?.into(),
                ))
            }
            LogEntry::ClientUrls {
                stamp,
                id,
                member,
                urls,
            } => {
                if !self.begin_entry(*stamp, *id) {
                    return Ok(None);
                }
                Ok(Some(self.set_client_urls(*member, urls).into()))
            }
            LogEntry::Capacity {
                stamp,
                id,
                member,
                bytes,
            } => {
                if !self.begin_entry(*stamp, *id) {
                    return Ok(None);
                }
                Ok(Some(self.set_capacity(*member, *bytes).into()))
            }
        }
    }

    /// Advances the clock to a log entry's timestamp, and marks `id` as applied. Returns false if `id` was already applied.
    pub(super) fn begin_entry(&mut self, stamp: ClusterTime, id: Option<CommandId>) -> bool {
        self.clock = self.clock.max(stamp);
        self.idempotency.expire(self.clock);
        self.drop_abandoned_uploads();
        id.is_none_or(|id| self.applied.insert(id))
    }

    /// Returns whether `id` is marked as applied, in which case a log entry with the same id would be skipped.
    pub fn has_applied(&self, id: CommandId) -> bool {
        self.applied.contains(id)
    }

    /// Returns whether the authorization of `command` is still valid when it is applied. Any change
    /// of the access rules invalidates it.
    fn still_allows(&self, check: Check, command: &Command) -> bool {
        let node = || command.path().and_then(|path| self.tree.get(path));
        // The authorization can also depend on the kind of node. For example, a TTL update was
        // authorized for a value, but the key is now a directory, which needs another permission.
        let is_absent = match check.absent {
            Absent::Nothing => true,
            Absent::Directory => !node().is_some_and(Node::is_directory),
            Absent::Value => node().is_none_or(Node::is_directory),
        };
        check.rules == self.access_hash && is_absent
    }

    pub(super) fn execute(
        &mut self,
        command: &Command,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<Option<Outcome>, Error> {
        let answer = |event: Event| Some(Outcome::from(event));
        let event = match command {
            Command::Set { path, content, ttl } => self.set(path, content, *ttl)?,
            Command::Create { path, content, ttl } => self.create(path, content, *ttl)?,
            Command::CreateInOrder {
                directory,
                content,
                ttl,
            } => self.create_in_order(directory, content, *ttl)?,
            Command::Update {
                path,
                value,
                directory,
                ttl,
            } => self.update(path, value.as_ref(), *directory, *ttl)?,
            Command::Refresh {
                path,
                condition,
                ttl,
            } => return self.refresh(path, condition, *ttl).map(answer),
            Command::CompareAndSwap {
                path,
                condition,
                value,
                ttl,
            } => self.compare_and_swap(path, condition, value, *ttl)?,
            Command::Delete {
                path,
                directory,
                recursive,
            } => self.delete(path, *directory, *recursive)?,
            Command::CompareAndDelete { path, condition } => {
                self.compare_and_delete(path, condition)?
            }
            Command::Transaction(transaction) => {
                let result = self.transact(transaction, events)?;
                return Ok(Some(Outcome::Transaction(Arc::new(result))));
            }
            Command::Once { key, command } => return self.apply_once(key, command, events),
            Command::Checked { command, .. } => return self.execute(command, events),
            Command::Expire => {
                self.expire(events);
                return Ok(None);
            }
            Command::Tick => return Ok(None),
            Command::SetWallClock { zero } => {
                self.wall_clock_zero = *zero;
                return Ok(None);
            }
            Command::PutMember(member) => self.put_member(member, events)?,
            Command::RemoveMember { id, name } => match self.remove_member(*id, name)? {
                Some(event) => event,
                None => return Ok(None),
            },
            Command::ReplaceMember { old, member } => self.replace_member(*old, member, events)?,
            Command::PutSettings(settings) => self.put_settings(settings)?,
            Command::SetAlarm(change) => return Ok(answer(self.set_alarm(*change))),
            Command::ChangeAccess(change) => return self.change_access(change).map(answer),
        };

        Ok(Some(Outcome::Event(self.publish(event, events))))
    }

    fn publish(&mut self, event: Event, events: &mut Vec<Arc<Event>>) -> Arc<Event> {
        let event = Arc::new(event);
        debug_assert_eq!(event.index(), self.index, "a change is the newest");
        self.history.push(Arc::clone(&event));
        events.push(Arc::clone(&event));
        event
    }

    /// Converts a TTL that starts now to a deadline on the cluster's clock.
    fn deadline(&self, ttl: Option<Duration>) -> Option<ClusterTime> {
        ttl.map(|ttl| self.clock.plus(ttl))
    }

    pub fn error(&self, code: Code, path: &Path) -> Error {
        Error::at(code, path, self.index)
    }
}
