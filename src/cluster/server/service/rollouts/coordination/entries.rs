//! Converts a decision of the rollout coordinator into Raft log entries.
//!
//! A decision normally fits into one entry. It is split into several if it rewrites the records of
//! thousands of hosts.
//!
//! The records that grant a turn or halt a rollout go into the last entry. A decision that is cut
//! short by a change of leader therefore grants no turn.

use std::collections::BTreeSet;

use oxetcd_fleet::rollout::state::{FleetState, RecordName, RecordUpdate};
use oxetcd_fleet::rollout::{Change, FleetRequest, RebootRequest, Verdict};
use oxetcd_rollout::coordinator::Decision;
use oxetcd_store::{FleetDecision, Store};

/// The maximum total size of the rollout and drain records in one Raft log entry. It is well below
/// the size limits of the log and the peer protocol.
const ENTRY_BYTES_MAX: usize = 4 << 20;

/// Converts a decision of the rollout coordinator into Raft log entries. `store` is the state that
/// the decision was based on. Returns no entries if nothing changes.
pub(super) fn to_entries(
    store: &Store,
    term: u64,
    decision: &Decision,
    request: Option<&FleetRequest>,
) -> Vec<FleetDecision> {
    let table = store.records().table();
    let Some(state) = &decision.state else {
        return Vec::new();
    };

    // Require the service instances that take over traffic to stay announced. The store refuses the
    // decision if one of their keys is gone when the log entry is applied.
    let mut required_announcements = decision.required_announcements.clone();
    // Drop the keys that the store cannot find even now, because they would make every retry fail.
    // An example is a key with invalid UTF-8, which was altered when it was converted to a string.
    required_announcements.retain(|key| store.is_announced(key));

    let list_decisive = || list_decisive_records(state, request.and_then(find_host));
    let mut entries: Vec<_> = split(table.diff(state), list_decisive, ENTRY_BYTES_MAX)
        .into_iter()
        .map(|update| FleetDecision {
            term,
            required_announcements: required_announcements.clone(),
            update,
            deltas: Vec::new(),
            action: None,
            undo: None,
        })
        .collect();

    // Each record is in only one entry, so an earlier entry never alters the base of a later one.
    for entry in &mut entries {
        store.encode_deltas(entry);
    }

    if let Some(last) = entries.last_mut() {
        last.undo = decision.undo;
        if let Some(request) = request
            && decision.response.verdict == Verdict::Accepted
        {
            last.action = store.describe_fleet_request(request);
        }
    }
    entries
}

/// Splits an update of the rollout records into parts that fit in `bytes_max`. The parts get
/// consecutive revisions.
///
/// `list_decisive` names the records that must take effect together. They go into the last part.
fn split(
    mut update: RecordUpdate,
    list_decisive: impl FnOnce() -> BTreeSet<String>,
    bytes_max: usize,
) -> Vec<RecordUpdate> {
    if update.documents.iter().map(weigh).sum::<usize>() <= bytes_max {
        return vec![update];
    }

    let decisive = list_decisive();
    update
        .documents
        .sort_by_key(|(name, _)| decisive.contains(name));

    // The records that must take effect together (`decisive`) are now at the end. Fill the parts
    // from back to front, so that those records share the final part.
    let mut parts = Vec::new();
    let mut bytes = 0;
    for position in (0..update.documents.len()).rev() {
        let size = weigh(&update.documents[position]);
        if bytes > 0 && bytes + size > bytes_max {
            parts.push(update.documents.split_off(position + 1));
            bytes = 0;
        }
        bytes += size;
    }
    parts.push(update.documents);

    (update.revision..)
        .zip(parts.into_iter().rev())
        .map(|(revision, documents)| RecordUpdate {
            revision,
            documents,
        })
        .collect()
}

fn weigh((name, document): &(String, Option<String>)) -> usize {
    name.len() + document.as_ref().map_or(0, String::len)
}

/// Lists the records that must take effect together, even if the coordinator's update is split
/// across several Raft log entries:
///
/// - The fleet-wide record.
/// - The records of all key changes and rollouts.
/// - The records of `host`, if the update results from a request about one host.
fn list_decisive_records(state: &FleetState, host: Option<&String>) -> BTreeSet<String> {
    let mut names = vec![RecordName::Fleet];
    names.extend(host.cloned().map(RecordName::Host));
    names.extend(state.changes.keys().copied().map(RecordName::Change));
    for group in state.rollouts.keys() {
        names.push(RecordName::Rollout(group.clone()));
        names.extend(host.map(|host| RecordName::Participant(group.clone(), host.clone())));
    }
    names.iter().map(RecordName::encode).collect()
}

fn find_host(request: &FleetRequest) -> Option<&String> {
    match request {
        FleetRequest::ForcedDrain { host, .. } | FleetRequest::Override { host, .. } => Some(host),
        FleetRequest::Pause { .. } | FleetRequest::Restart(_) => None,
        FleetRequest::Change(change) => match &**change {
            Change::Step { host, .. }
            | Change::Release { host, .. }
            | Change::Drain { host, .. }
            | Change::Forget(host)
            | Change::Reboot(RebootRequest { host, .. })
            | Change::ReleaseHost { host, .. } => Some(host),
            Change::Resume { .. } | Change::Probe(_) => None,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an update with a record of ten bytes for each letter.
    fn update(revision: u64, letters: &str) -> RecordUpdate {
        let documents = letters
            .chars()
            .map(|name| (name.to_string(), Some("123456789".to_owned())));
        RecordUpdate {
            revision,
            documents: documents.collect(),
        }
    }

    #[test]
    fn a_large_update_is_split_with_the_decisive_records_in_the_last_part() {
        let decisive = || BTreeSet::from(["a", "c"].map(str::to_owned));

        assert_eq!(
            split(update(7, "abcde"), decisive, 50),
            [update(7, "abcde")]
        );
        assert_eq!(
            split(update(7, "abcde"), decisive, 20),
            [update(7, "b"), update(8, "de"), update(9, "ac")]
        );
        assert_eq!(
            split(update(7, "ab"), decisive, 5),
            [update(7, "b"), update(8, "a")]
        );
    }
}
