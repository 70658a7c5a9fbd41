//! Commands that change the members or the cluster's settings, and write the corresponding keys below `/_etcd`.

use std::sync::Arc;

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use oxetcd_base::cluster::{Member, MemberId};

use super::super::{Action, Code, Content, Error, Event, Path, PathError, Store};
use super::create::Existing;
use crate::migrate::{Feature, Rule};
use crate::state::counters::Counter;
use crate::state::members::Entry;
use crate::tree::reserved::{CONFIG, MACHINES};

/// The bytes to percent-encode in the URLs stored at `/_etcd/machines/NAME`. Clients of etcd 0.4
/// expect this encoding.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

impl Store {
    /// Adds or updates a member, and writes its addresses to `/_etcd/machines/<name>`. This
    /// overwrites the key of any other member with the same name.
    ///
    /// If the member was renamed, its old key is removed in a separate event.
    pub(super) fn put_member(
        &mut self,
        member: &Member,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<Event, Error> {
        let path = self.member_key(&member.name)?;

        let before = self.members.get(member.id).cloned();
        if let Some(before) = &before
            && self.follows(Rule::RecordsFollowNames)
        {
            self.records.rename(&before.member.name, &member.name);
            self.unmigrated_records
                .rename(&before.member.name, &member.name);
        }
        if let Some(before) = before
            && before.member.name != member.name
            && let Some(event) = self.remove_member_key(&before)?
        {
            self.publish(event, events);
        }

        let event = self.write(&path, addresses(member))?;
        self.members.put(member.clone(), self.index);
        Ok(event)
    }

    /// Removes a member, or its permission to join. The member's in-flight commands will not be
    /// applied.
    ///
    /// Also removes the member's key below `/_etcd/machines`, unless another member has taken that
    /// key over.
    pub(super) fn remove_member(
        &mut self,
        id: MemberId,
        name: &str,
    ) -> Result<Option<Event>, Error> {
        self.applied.close(id);
        self.alarms.remove(id);
        self.v3.urls.remove(&id);
        let had_permit = self.permits.remove(id);

        match self.members.remove(id) {
            Some(entry) => self.remove_member_key(&entry),
            None if had_permit => Ok(None),
            None => Err(self.error(Code::KeyNotFound, &self.member_key(name)?)),
        }
    }

    /// Removes the member `old`, and adds its replacement, which usually has the same name.
    pub(super) fn replace_member(
        &mut self,
        old: MemberId,
        member: &Member,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<Event, Error> {
        // Validate the new member's name first, so that an invalid name leaves the store unchanged.
        self.member_key(&member.name)?;

        self.applied.close(old);
        self.alarms.remove(old);
        self.v3.urls.remove(&old);
        self.permits.transfer(old, member.id);
        // Keep the old capacity until the replacement has caught up and records its own. Otherwise
        // the store could outgrow a small host while that host repairs its data.
        let capacities = self.members.capacities();
        let capacity = capacities.get(&member.id).or(capacities.get(&old)).copied();
        if let Some(entry) = self.members.remove(old)
            && entry.member.name != member.name
            && let Some(event) = self.remove_member_key(&entry)?
        {
            self.publish(event, events);
        }

        let event = self.put_member(member, events)?;
        self.members.set_capacity(member.id, capacity.unwrap_or(0));
        Ok(event)
    }

    pub(super) fn set_client_urls(&mut self, id: MemberId, urls: &[String]) -> Event {
        if self.accepts(Feature::ClientUrls) {
            self.members.set_client_urls(id, urls.to_vec());
        }
        self.no_change_response(Action::Update)
    }

    pub(super) fn set_capacity(&mut self, id: MemberId, bytes: u64) -> Event {
        if self.accepts(Feature::Capacities) {
            self.members.set_capacity(id, bytes);
        }
        self.no_change_response(Action::Update)
    }

    /// Writes the cluster's settings to `/_etcd/config`.
    pub(super) fn put_settings(&mut self, settings: &Bytes) -> Result<Event, Error> {
        let path = Path::parse(CONFIG).map_err(|error| self.bad_name(error))?;
        self.write(&path, settings.clone())
    }

    /// Removes a member's key below `/_etcd/machines`. Keeps the key if another member with the
    /// same name has since overwritten it.
    fn remove_member_key(&mut self, entry: &Entry) -> Result<Option<Event>, Error> {
        let path = self.member_key(&entry.member.name)?;
        let key = self
            .tree
            .get(&path)
            .filter(|key| key.modified == entry.written);
        let Some(node) = key.cloned() else {
            return Ok(None);
        };

        self.counters.count(Counter::DeleteSuccess);
        Ok(Some(self.remove_node(Action::Delete, &path, &node)))
    }

    pub(crate) fn write(&mut self, path: &Path, value: Bytes) -> Result<Event, Error> {
        let content = Content::Value(value);
        let result = self.put_new(Action::Set, path, &content, None, Existing::Replace);
        self.counters
            .count_result(&result, Counter::SetsSuccess, Counter::SetsFail);
        result
    }

    fn member_key(&self, name: &str) -> Result<Path, Error> {
        let path = Path::parse(MACHINES).and_then(|machines| machines.child(name));
        path.map_err(|error| self.bad_name(error))
    }

    pub(crate) fn bad_name(&self, error: PathError) -> Error {
        Error {
            code: Code::InvalidForm,
            cause: error.to_string(),
            index: self.index,
        }
    }
}

/// Encodes a member's client and peer URLs as the value of the key `/_etcd/machines/NAME`.
fn addresses(member: &Member) -> Bytes {
    let client = utf8_percent_encode(&member.client_url, ESCAPED);
    let peer = utf8_percent_encode(&member.peer_url, ESCAPED);
    Bytes::from(format!("etcd={client}&raft={peer}"))
}
