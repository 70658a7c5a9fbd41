//! Keeps the result of each host's event hook in the record of a change for which a client has waited.
//! The output of the command is never stored.

use bytes::Bytes;

use oxetcd_base::api::Api;
use oxetcd_fleet::change_details::{EventEnd, EventStatus};

use super::codec::encode_events;
use super::record::RecordClass;
use crate::Store;
use crate::migrate::Feature;

/// The maximum number of results in one record.
const STATUSES_MAX: usize = 1024;

/// A change to which no further write belongs, so that a client can wait for it.
pub struct WholeChange {
    /// The index or revision just before the change.
    pub since: u64,
    pub keys: Vec<String>,
    id: u64,
    statuses: Vec<EventStatus>,
    accepts_statuses: bool,
}

impl WholeChange {
    /// Returns the body of the log entry that adds `statuses`, or `None` if they would add nothing.
    pub fn encode_statuses(&self, mut statuses: Vec<EventStatus>) -> Option<Bytes> {
        // Let the failures in first, in case not all hosts fit.
        statuses.sort_by_key(|status| status.result != EventEnd::Failed);
        let mut known = self.statuses.clone();
        statuses.retain(|status| merge(&mut known, status));

        if !self.accepts_statuses || statuses.is_empty() {
            return None;
        }
        Some(encode_events(self.id, &statuses))
    }
}

impl Store {
    /// Returns the whole change that has ended at `index`, if there is one.
    pub fn find_whole_change(&self, api: Api, index: u64) -> Option<WholeChange> {
        let record = self
            .list_key_records(0)
            .filter(|record| record.api == api)
            .take_while(|record| record.index >= index)
            .filter(|record| record.index == index && record.is_whole())
            .last()?;

        let keys = record.keys.iter();
        Some(WholeChange {
            since: record.since?,
            keys: keys.map(|diff| diff.key.to_text().into_owned()).collect(),
            id: record.id,
            statuses: record.events,
            accepts_statuses: self.accepts(Feature::EventStatuses),
        })
    }

    pub(super) fn add_event_statuses(&mut self, id: u64, statuses: &[EventStatus]) {
        if self.accepts(Feature::EventStatuses)
            && let Some(mut record) = self.audit.find(id)
            && record.class == RecordClass::Keys
        {
            for status in statuses {
                merge(&mut record.events, status);
            }
            self.audit.replace(&record);
            self.evict_records(RecordClass::Keys);
        }
    }
}

/// Adds `status` to the sorted `statuses`, and returns whether they have changed. The first result of
/// a hook stays, because it is the one that the client has got.
fn merge(statuses: &mut Vec<EventStatus>, status: &EventStatus) -> bool {
    let found = statuses
        .binary_search_by(|known| (&known.host, &known.hook).cmp(&(&status.host, &status.hook)));

    match found {
        Ok(position)
            if statuses[position].result == EventEnd::NoResult
                && status.result != EventEnd::NoResult =>
        {
            statuses[position] = status.clone();
            true
        }
        Err(position) if statuses.len() < STATUSES_MAX => {
            statuses.insert(position, status.clone());
            true
        }
        Ok(_) | Err(_) => false,
    }
}
