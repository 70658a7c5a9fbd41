//! Lookup of a key's last change in the watch history.

use oxetcd_base::api::Api;

use super::{Interest, Path, SCAN_MAX, Store};

impl Store {
    /// Returns the index or revision of a key's last write or removal at or before `limit`. Returns
    /// `None` if the watch history has no such change.
    ///
    /// If this store has not caught up to `limit`, it may lack the change. The result is then
    /// `limit`, as an upper bound.
    pub fn find_last_change(&self, api: Api, key: &str, limit: u64) -> Option<u64> {
        match api {
            Api::V2 if limit <= self.index => self.find_last_event(key, limit),
            Api::V3 if limit <= self.keyspace().revision().unsigned_abs() => {
                let keyspace = self.keyspace();
                let revision = keyspace.find_last_change(key.as_bytes(), limit.cast_signed())?;
                Some(revision.unsigned_abs())
            }
            Api::V2 | Api::V3 => Some(limit),
        }
    }

    fn find_last_event(&self, key: &str, limit: u64) -> Option<u64> {
        let interest = Interest {
            path: Path::parse(key).ok()?,
            recursive: false,
        };

        // Search the history backwards in chunks, because the event is usually recent.
        let dropped = self.history.dropped();
        let mut end = limit;
        while end > dropped {
            let before = end.saturating_sub(SCAN_MAX as u64).max(dropped);
            let window = self.history_since(&interest, before + 1, SCAN_MAX).ok()?;
            if let Some(event) = window.events.iter().rfind(|event| event.index() <= end) {
                return Some(event.index());
            }
            end = before;
        }
        None
    }
}
