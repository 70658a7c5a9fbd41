//! Stores the records of rollouts and drains as named JSON documents, in the Raft log and in
//! snapshots.
//!
//! Only the leader runs the rollout rules. Each member just checks an update's revision, and stores
//! the documents byte for byte. Members of different releases therefore reach the same state.

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use serde::Serialize;
use serde_json::{Value, json};

use super::{FleetState, Rollout};
use crate::rollout::Group;

/// The replicated state of rollouts, hosts and key changes. It is kept both as JSON documents and
/// decoded into a [`FleetState`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordTable {
    documents: OrdMap<String, String>,
    state: FleetState,
    /// The names of the entries in `documents` whose record type is known, but whose JSON cannot be
    /// decoded.
    unreadable: OrdSet<String>,
}

/// A batch of writes and removals of rollout and drain records, as decided by the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordUpdate {
    /// The revision of the rollout and drain records when the coordinator made its decision. The
    /// update is discarded if the records have changed since.
    pub revision: u64,
    /// Pairs of a record name and its new JSON document. `None` deletes the record.
    pub documents: Vec<(String, Option<String>)>,
}

/// The parsed name of a stored record. Documents with unrecognized names are preserved but not decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordName {
    Fleet,
    Host(String),
    Rollout(Group),
    Participant(Group, String),
    Change(u64),
}

impl RecordName {
    /// Encodes the name for storage as a JSON array, such as `["host","w1"]`.
    pub fn encode(&self) -> String {
        let parts = match self {
            Self::Fleet => json!(["fleet"]),
            Self::Change(id) => json!(["change", id.to_string()]),
            Self::Host(host) => json!(["host", host]),
            Self::Rollout(group) => json!(["rollout", group.api, group.key, group.hook]),
            Self::Participant(group, host) => {
                json!(["participant", group.api, group.key, group.hook, host])
            }
        };
        parts.to_string()
    }

    fn decode(name: &str) -> Option<Self> {
        let parts: Vec<String> = serde_json::from_str(name).ok()?;
        let (kind, parts) = parts.split_first()?;
        let to_group = |api, key, hook| {
            serde_json::from_value(json!({"api": api, "key": key, "hook": hook})).ok()
        };

        match (kind.as_str(), parts) {
            ("fleet", []) => Some(Self::Fleet),
            ("change", [id]) => Some(Self::Change(id.parse().ok()?)),
            ("host", [host]) => Some(Self::Host(host.clone())),
            ("rollout", [api, key, hook]) => Some(Self::Rollout(to_group(api, key, hook)?)),
            ("participant", [api, key, hook, host]) => {
                Some(Self::Participant(to_group(api, key, hook)?, host.clone()))
            }
            _ => None,
        }
    }
}

impl RecordTable {
    /// Creates the table from (record name, JSON document) pairs. They come from a snapshot, or
    /// from converting the old records when the cluster reaches version 6.
    pub fn load(revision: u64, documents: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut table = Self::default();
        table.state.revision = revision;
        for (name, document) in documents {
            table.store(&name, Some(&document));
        }
        table
    }

    pub fn state(&self) -> &FleetState {
        &self.state
    }

    pub fn documents(&self) -> &OrdMap<String, String> {
        &self.documents
    }

    /// Returns the name of a record that cannot be decoded, if any. The coordinator cannot safely decide anything while such
    /// a record exists, because the record may contain a turn or a halt.
    pub fn find_unreadable(&self) -> Option<&str> {
        self.unreadable.get_min().map(String::as_str)
    }

    /// Applies `update` if it is based on the current revision. Returns whether it was applied.
    pub fn apply(&mut self, update: &RecordUpdate) -> bool {
        if update.revision != self.state.revision {
            return false;
        }

        for (name, document) in &update.documents {
            self.store(name, document.as_deref());
        }
        self.state.revision = self.state.next_revision();
        true
    }

    /// Returns the update that turns the current state into `new`, preserving JSON fields unknown to this release.
    pub fn diff(&self, new: &FleetState) -> RecordUpdate {
        let old = &self.state;
        let mut documents = Vec::from_iter(self.rewrite(&RecordName::Fleet, Some(old), Some(new)));

        for (host, before, after) in list_differences(&old.hosts, &new.hosts) {
            documents.extend(self.rewrite(&RecordName::Host(host.clone()), before, after));
        }

        for (id, before, after) in list_differences(&old.changes, &new.changes) {
            documents.extend(self.rewrite(&RecordName::Change(*id), before, after));
        }

        let absent = Rollout::default();
        for (group, before, after) in list_differences(&old.rollouts, &new.rollouts) {
            documents.extend(self.rewrite(&RecordName::Rollout(group.clone()), before, after));

            let [before, after] =
                [before, after].map(|rollout| &rollout.unwrap_or(&absent).participants);
            for host in before.list_changed(after) {
                let name = RecordName::Participant(group.clone(), host.clone());
                documents.extend(self.rewrite(&name, before.get(host), after.get(host)));
            }
        }

        RecordUpdate {
            revision: old.revision,
            documents,
        }
    }

    /// Adjusts the state after a restore from backup (see [`FleetState::recover`]), and updates the
    /// stored JSON of each changed record.
    pub fn recover(&mut self, v2_index: u64, v3_revision: u64) {
        let mut recovered = self.state.clone();
        recovered.recover(v2_index, v3_revision);

        for (name, document) in self.diff(&recovered).documents {
            self.store(&name, document.as_deref());
        }
        self.state.revision = recovered.revision;
    }

    /// Transfers a member's records, including its turns and halts, from the name `old` to `new`.
    pub fn rename(&mut self, old: &str, new: &str) {
        let mut has_moved = false;
        // Edit the JSON as text, because every member must end up with identical bytes. Decoding
        // and re-encoding could give different bytes on different releases.
        for (name, document) in self.documents.clone() {
            let moved = match RecordName::decode(&name) {
                Some(RecordName::Host(host)) if host == old => RecordName::Host(new.to_owned()),
                Some(RecordName::Participant(group, host)) if host == old => {
                    RecordName::Participant(group, new.to_owned())
                }
                Some(RecordName::Rollout(_)) => {
                    let [old, new] = [old, new].map(|host| format!("\"host\":{}", json!(host)));
                    self.store(&name, Some(&document.replace(&old, &new)));
                    continue;
                }
                Some(_) | None => continue,
            };

            self.store(&name, None);
            self.store(&moved.encode(), Some(&document));
            has_moved = true;
        }

        if has_moved && old != new {
            self.state.revision = self.state.next_revision();
        }
    }

    /// Returns the entry for [`RecordUpdate::documents`] that changes a record from `before` to
    /// `after`:
    ///
    /// - `Some((name, Some(json)))` writes the record.
    /// - `Some((name, None))` removes the record.
    /// - `None` means that the record is unchanged.
    fn rewrite<T: Serialize>(
        &self,
        name: &RecordName,
        before: Option<&T>,
        after: Option<&T>,
    ) -> Option<(String, Option<String>)> {
        let name = name.encode();
        let Some(after) = after else {
            return Some((name, None));
        };

        let (known, mut document) = (to_json(&before), to_json(after));
        if document == known {
            return None;
        }

        // Only a document that this release has not written can have unknown fields.
        let foreign = self.documents.get(&name).filter(|stored| **stored != known);
        if let Some(Ok(stored)) = foreign.map(|stored| serde_json::from_str(stored)) {
            let plain = json!(after);
            let mut extended = plain.clone();
            copy_unknown_fields(&stored, &json!(before), &mut extended);
            if extended != plain {
                document = extended.to_string();
            }
        }
        Some((name, Some(document)))
    }

    fn store(&mut self, name: &str, document: Option<&str>) {
        self.unreadable.remove(name);
        let record = RecordName::decode(name);

        if let Some(document) = document {
            self.documents.insert(name.to_owned(), document.to_owned());
            if record.is_some_and(|record| self.decode_record(record, document).is_err()) {
                self.unreadable.insert(name.to_owned());
            }
        } else {
            self.documents.remove(name);
            if let Some(record) = record {
                self.remove_record(&record);
            }
        }
    }

    fn decode_record(&mut self, record: RecordName, document: &str) -> serde_json::Result<()> {
        let state = &mut self.state;

        match record {
            RecordName::Fleet => {
                // Keep the fields that are marked `#[serde(skip)]`, because `document` does not
                // contain them.
                *state = FleetState {
                    revision: state.revision,
                    rollouts: state.rollouts.clone(),
                    hosts: state.hosts.clone(),
                    changes: state.changes.clone(),
                    ..serde_json::from_str(document)?
                };
            }
            RecordName::Change(id) => {
                state.changes.insert(id, serde_json::from_str(document)?);
            }
            RecordName::Host(host) => {
                state.hosts.insert(host, serde_json::from_str(document)?);
            }

            RecordName::Rollout(group) => {
                let decoded = serde_json::from_str(document)?;
                let rollout = state.rollouts.entry(group).or_default();
                // Keep the participants, because each is stored in a document of its own.
                *rollout = Rollout {
                    participants: rollout.participants.clone(),
                    ..decoded
                };
            }
            RecordName::Participant(group, host) => {
                let decoded = serde_json::from_str(document)?;
                state
                    .rollouts
                    .entry(group)
                    .or_default()
                    .participants
                    .insert(host, decoded);
            }
        }

        Ok(())
    }

    fn remove_record(&mut self, record: &RecordName) {
        match record {
            RecordName::Fleet => {}
            RecordName::Change(id) => {
                self.state.changes.remove(id);
            }
            RecordName::Host(host) => {
                self.state.hosts.remove(host);
            }
            RecordName::Rollout(group) => {
                self.state.rollouts.remove(group);
            }
            RecordName::Participant(group, host) => {
                if let Some(rollout) = self.state.rollouts.get_mut(group) {
                    rollout.participants.remove(host);
                }
            }
        }
    }
}

/// Lists the keys whose values differ between two maps, each with its old and its new value.
fn list_differences<'a, K: Ord, V: PartialEq>(
    old: &'a OrdMap<K, V>,
    new: &'a OrdMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
    old.diff(new).map(|difference| match difference {
        DiffItem::Add(key, after) => (key, None, Some(after)),
        DiffItem::Update { old, new } => (old.0, Some(old.1), Some(new.1)),
        DiffItem::Remove(key, before) => (key, Some(before), None),
    })
}

fn to_json(record: &impl Serialize) -> String {
    serde_json::to_string(record).expect("all maps of a record have text or numbers as keys")
}

/// Copies the JSON fields that this release does not know from `stored` to `new`, recursively, so
/// that an update preserves them.
///
/// `known` is the stored record as this release would serialize it, so it lacks the unknown fields.
fn copy_unknown_fields(stored: &Value, known: &Value, new: &mut Value) {
    let (Value::Object(stored), Value::Object(known), Value::Object(new)) = (stored, known, new)
    else {
        return;
    };
    // Copy nothing if the object is an enum whose variant (`kind`) has changed, because the extra
    // fields in `stored` belong to the old variant.
    if known.get("kind") != new.get("kind") {
        return;
    }

    for (field, value) in stored {
        match (known.get(field), new.get_mut(field)) {
            (Some(known), Some(new)) => copy_unknown_fields(value, known, new),
            (None, None) => {
                new.insert(field.clone(), value.clone());
            }
            (Some(_), None) | (None, Some(_)) => {}
        }
    }
}
