//! Stores and queries the records of rollouts and drains. The scheduling logic is in
//! `oxetcd_rollout`.

use std::sync::Arc;

use oxetcd_base::access::Author;
use oxetcd_base::access::ranges::KeyRange;
use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::presence::Announcement;
use oxetcd_fleet::rollout::state::RecordUpdate;

use crate::encoding::delta::{Delta, EXPANDED_BYTES_MAX};
use crate::migrate::Feature;
use crate::mvcc::{Lease, LeaseId};
use crate::{Action, ClusterTime, Code, Error, Event, FleetDecision, FleetRecords, Path, Store};

/// Maximum number of keys to examine below a directory when listing the instances of a service.
const INSTANCES_MAX: usize = 10_000;

impl Store {
    pub fn records(&self) -> &FleetRecords {
        &self.records
    }

    /// Lists the keys below `directory` that have a TTL or a lease, from both keyspaces. The
    /// returned keys have no leading slash.
    pub fn list_announced(&self, directory: &str) -> Vec<String> {
        let announcements = self.list_announcements(directory, |_, lease| lease.deadline);
        (announcements.into_iter())
            .map(|announcement| announcement.key)
            .collect()
    }

    /// Lists the v2 and v3 keys below `directory` that have a TTL or a lease, with their expiry
    /// deadlines. `find_deadline` returns the deadline of a lease, which the store may not know.
    pub fn list_announcements(
        &self,
        directory: &str,
        find_deadline: impl Fn(LeaseId, Lease) -> ClusterTime,
    ) -> Vec<Announcement> {
        let absolute = format!("/{directory}");
        let mut keys = Vec::new();

        let mut pending = Vec::from_iter(Path::parse(&absolute).ok());
        let mut left = INSTANCES_MAX;
        while let Some(parent) = pending.pop() {
            for (path, node) in self.tree.children(&parent).take(left) {
                left -= 1;
                // Skip hidden keys: load balancers do not see them, so they do not count as service instances.
                if path.is_hidden() {
                    continue;
                }
                if node.is_directory() {
                    pending.push(path.clone());
                } else if let Some(deadline) = node.deadline {
                    keys.push(Announcement {
                        key: path.text().trim_start_matches('/').to_owned(),
                        deadline: deadline.as_nanos(),
                    });
                }
            }
        }

        for prefix in [absolute.as_str(), directory] {
            let range = KeyRange::prefix(prefix.as_bytes());
            let leased = self.keyspace().list_leased(&range, INSTANCES_MAX);
            keys.extend(leased.map(|version| {
                let key = String::from_utf8_lossy(&version.key);
                let lease = self.leases().get(version.lease);
                Announcement {
                    key: key.trim_start_matches('/').to_owned(),
                    deadline: lease
                        .map_or(0, |lease| find_deadline(version.lease, lease).as_nanos()),
                }
            }));
        }
        keys
    }

    /// Returns whether a key, given without its leading slash, has a TTL or a lease in either keyspace.
    pub fn is_announced(&self, key: &str) -> bool {
        let absolute = format!("/{key}");
        [(Api::V2, &*absolute), (Api::V3, &*absolute), (Api::V3, key)]
            .into_iter()
            .any(|(api, key)| self.find_announcement_index(api, key).is_some())
    }

    /// Returns the index or revision at which `key` was created, if it has a TTL or a lease.
    pub fn find_announcement_index(&self, api: Api, key: &str) -> Option<u64> {
        match api {
            Api::V2 => {
                let path = Path::parse(key).ok()?;
                let node = self.tree.get(&path)?;
                let is_announcement = !node.is_directory() && node.deadline.is_some();
                is_announcement.then_some(node.created)
            }
            Api::V3 => {
                let range = KeyRange::single(key.to_owned().into());
                let version = self.keyspace().list_leased(&range, 1).next()?;
                Some(version.create_revision.unsigned_abs())
            }
        }
    }

    /// Replaces each document of `decision` by a delta, if this store has a base for that delta.
    pub fn encode_deltas(&self, decision: &mut FleetDecision) {
        for (name, document) in std::mem::take(&mut decision.update.documents) {
            if let Some(base) = self.find_delta_base(&name)
                && let Some(new) = &document
                && let Some(delta) = Delta::between(base, new)
                && delta.is_worthwhile(new)
            {
                decision.deltas.push((name, delta));
            } else {
                decision.update.documents.push((name, document));
            }
        }
    }

    /// Reverses [`Store::encode_deltas`]. Returns `None` if a base has changed since. The revision
    /// does not rule that out, because a member's renaming can edit a record without advancing it.
    fn expand_deltas(&self, decision: &FleetDecision) -> Option<RecordUpdate> {
        let mut documents = Vec::new();
        let mut bytes_left = EXPANDED_BYTES_MAX;
        for (name, delta) in &decision.deltas {
            let document = delta.apply_to(self.find_delta_base(name)?)?;
            bytes_left = bytes_left.checked_sub(document.len())?;
            documents.push((name.clone(), Some(document)));
        }

        documents.extend_from_slice(&decision.update.documents);
        Some(RecordUpdate {
            revision: decision.update.revision,
            documents,
        })
    }

    /// Returns the stored document of a record, if the cluster version supports deltas.
    fn find_delta_base(&self, name: &str) -> Option<&String> {
        if !self.accepts(Feature::DecisionDeltas) {
            return None;
        }
        self.records.table().documents().get(name)
    }

    /// Stores a decision of the rollout coordinator. `term` is the Raft term of the decision's log
    /// entry. Refuses an outdated decision, for example if it was made in another term, or if the
    /// rollout records have changed since.
    ///
    /// The store index advances only if the decision undoes a key change.
    pub(super) fn apply_decision(
        &mut self,
        decision: &FleetDecision,
        author: Option<&Author>,
        term: u64,
        events: &mut Vec<Arc<Event>>,
    ) -> Result<Event, Error> {
        let has_announcements = decision
            .required_announcements
            .iter()
            .all(|key| self.is_announced(key));
        let is_current = decision.term == term
            && self.accepts(Feature::Decisions)
            && decision.update.revision == self.records.revision();

        let decided_at = author.map(|author| author.time);

        // Keep `undo_automatically` after the checks, because it changes keys. A refused decision
        // must leave the keys untouched.
        if is_current
            && has_announcements
            && let Some(update) = self.expand_deltas(decision)
            && decision
                .undo
                .is_none_or(|id| self.undo_automatically(id, decided_at, events))
            && self.records.apply(&update)
        {
            return Ok(self.no_change_response(Action::Update));
        }
        Err(self.refuse_record_entry())
    }

    pub(crate) fn refuse_record_entry(&self) -> Error {
        Error {
            code: Code::TestFailed,
            cause: String::new(),
            index: self.index,
        }
    }
}
